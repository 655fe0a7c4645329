"""`dfs usage`: who fills the cluster, and when it will be full."""

from __future__ import annotations

import os
from collections.abc import Callable, Mapping, Sequence
from functools import partial
from typing import Any

import click
from msgspec.structs import asdict

from dfs.admin import usage
from dfs.cli import output
from dfs.cli.operators.accounts import registry_of
from dfs.cli.target import CommandSession, SilentShards, in_session, shard_filter
from dfs.messages.classes import UNLIMITED
from dfs.messages.usage import (
    AGES_DAYS,
    TIER_DAYS,
    SpaceSample,
    TierUse,
    UsageCount,
    UsageGroup,
    UsageProgress,
)

OWNERS_SHOWN = 20
REPORT_S = 5.0


@click.command("usage")
@shard_filter
@in_session
@click.option("--json", "as_json", is_flag=True, help="As JSON: one object.")
async def command(session: CommandSession, as_json: bool) -> int:
    """Show space by volume, owner, storage class and age, and when the disks will be full.

    Sizes are those that `du` shows, before replication and compression. The columns for the trash
    and snapshots leave out what present files share. The leader reads all inodes for this.

    A class with --then also shows how many of its reads in the last 30 days were cold: they found a
    file that idleness had moved. A file counts once for each day on which it is used.
    """
    clock = session.env.clock
    reported_at = clock.monotonic()

    def report(progress: UsageProgress) -> None:
        nonlocal reported_at
        if clock.monotonic() >= reported_at + REPORT_S:
            reported_at = clock.monotonic()
            output.remark(f"{progress.counted} of {progress.inodes} inodes are counted")

    silent, counts, samples = SilentShards(session), {}, {}
    for shard in await session.client.clients(silent.add):
        found = await usage.fresh(shard, report)
        assert found.count is not None
        counts[shard], samples[shard.shard] = found.count, found.samples
    names = {}
    if session.client.first_client in counts:  # that shard has the accounts, and it answers
        names = {one.uid: one.name for one in await registry_of(session).accounts.all()}
    if list(counts) == [session.client.first_client] and len(session.client.shards) == 1:
        (count,), (own,) = counts.values(), samples.values()
        lines = [usage.outlook(own), *_tables(count, names)]
        output.result(_space(own) | _as_dict(count), lines, as_json)
    elif counts:
        count = await usage.summed(session.client, counts)
        lines = [f"shard {number}: {usage.outlook(own)}" for number, own in samples.items()]
        lines += _tables(count, names)
        output.result(_space_of_all(samples) | _as_dict(count), lines, as_json)
    return silent.exit_code()


def _tables(count: UsageCount, names: dict[int, str]) -> list[str]:
    rows = [["volume", "files", "size", "trash", "snapshots"]]
    for one in count.volumes:
        sizes = one.size_bytes, one.trash_bytes, one.snapshot_bytes
        rows.append([usage.volume_label(one), str(one.files), *map(output.human_bytes, sizes)])
    lines = ["", *output.table(rows, right=frozenset(range(1, 5)))]
    lines += _table("owner", count.owners[:OWNERS_SHOWN], partial(usage.owner_label, names=names))
    if len(count.owners) > OWNERS_SHOWN:
        lines.append("--json has more owners")
    lines += _table("class", count.classes, usage.class_label)
    lines += _tier_table(count.tiers) if count.tiers else []
    return lines + _table("since last change", count.ages, usage.age_label)


def _table(
    title: str, groups: Sequence[UsageGroup], label: Callable[[UsageGroup], str]
) -> list[str]:
    rows = [[label(one), str(one.files), output.human_bytes(one.size_bytes)] for one in groups]
    return ["", *output.table([[title, "files", "size"], *rows], right=frozenset((1, 2)))]


def _tier_table(tiers: Sequence[TierUse]) -> list[str]:
    reads = f"reads in {TIER_DAYS} days"
    rows = [["tiers of", "hot", "cold", reads, "cold reads", "returned", "budget a day"]]
    for one in tiers:
        sizes = map(output.human_bytes, (one.hot_bytes, one.cold_bytes))
        share = f"{100 * one.cold_reads / one.reads:.1f} %" if one.reads else "-"
        returned = output.human_bytes(one.returned_bytes)
        words = {0: "-", UNLIMITED: "unlimited"}
        budget = words.get(one.budget_bytes) or output.human_bytes(one.budget_bytes)
        rows.append([one.name, *sizes, str(one.reads), share, returned, budget])
    return ["", *output.table(rows, right=frozenset(range(1, 7)))]


def _tier_dict(one: TierUse) -> dict[str, Any]:
    return asdict(one) | {
        "budget_bytes": None if one.budget_bytes == UNLIMITED else one.budget_bytes,
        "cold_share": one.cold_reads / one.reads if one.reads else None,
    }


def _space(samples: Sequence[SpaceSample]) -> dict[str, Any]:
    trend = usage.forecast(samples)
    return {
        "total_bytes": samples[-1].total_bytes,
        "used_bytes": samples[-1].used_bytes,
        "bytes_per_day": trend and trend.bytes_per_day,
        "days_until_full": trend and trend.days_left,
        "samples": [
            {"time_ns": one.at_ns, "total_bytes": one.total_bytes, "used_bytes": one.used_bytes}
            for one in samples
        ],
    }


def _space_of_all(samples: Mapping[int, Sequence[SpaceSample]]) -> dict[str, Any]:
    """Each shard has its own samples. The one that is full first gives the forecast."""
    shards = [{"shard": number, **_space(own)} for number, own in samples.items()]

    def known(field: str) -> list[float]:
        return [one[field] for one in shards if one[field] is not None]

    return {
        "total_bytes": sum(known("total_bytes")),
        "used_bytes": sum(known("used_bytes")),
        "bytes_per_day": sum(known("bytes_per_day")) if known("bytes_per_day") else None,
        "days_until_full": min(known("days_until_full"), default=None),
        "samples": [],
        "shards": shards,
    }


def _as_dict(count: UsageCount) -> dict[str, Any]:
    def amounts(group: UsageGroup, **about: object) -> dict[str, object]:
        return {**about, "files": group.files, "bytes": group.size_bytes}

    return {
        "volumes": [
            amounts(one, path=os.fsdecode(one.name) or None, inode=one.key or None)
            | {"trash_bytes": one.trash_bytes, "snapshot_bytes": one.snapshot_bytes}
            for one in count.volumes
        ],
        "owners": [amounts(one, uid=one.key if one.key >= 0 else None) for one in count.owners],
        "classes": [amounts(one, name=usage.class_label(one)) for one in count.classes],
        "ages": [amounts(one, up_to_days=(*AGES_DAYS, None)[one.key]) for one in count.ages],
        "tiers": [_tier_dict(one) for one in count.tiers],
    }
