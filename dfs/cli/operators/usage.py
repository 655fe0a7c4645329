"""`dfs usage`: who fills the cluster, and when it will be full."""

import os
from collections.abc import Callable, Iterable, Mapping, Sequence
from functools import partial
from itertools import zip_longest
from typing import Any

import click
from msgspec.structs import asdict

from dfs.admin import disk_usage, usage
from dfs.cli import output
from dfs.cli.operators.accounts import registry_of
from dfs.cli.target import CommandSession, SilentShards, in_session, shard_filter
from dfs.messages.classes import UNLIMITED
from dfs.messages.disk_usage import DiskUsage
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

    The first table divides the chunkservers' disks into live data, trash, snapshots, dead parts,
    waiting work, overhead and the rest. Its sizes include all copies. If a new count takes longer
    than 30 s, the last one is shown with its age.

    The other sizes are those that `du` shows, before replication and compression. The columns for
    the trash and snapshots leave out what present files share. "waiting" is what was removed, and
    is still open or being freed. The leader reads all inodes for this.

    A class with --then also shows how many of its reads in the last 30 days were cold: they found a
    file that idleness had moved. A file counts once for each day on which it is used.
    """
    clock = session.env.clock
    reported_at = clock.monotonic()

    def report(text: str) -> None:
        nonlocal reported_at
        if clock.monotonic() >= reported_at + REPORT_S:
            reported_at = clock.monotonic()
            output.remark(text)

    def report_inodes(progress: UsageProgress) -> None:
        report(f"{progress.counted} of {progress.inodes} inodes are counted")

    def report_disks(files: int) -> None:
        report(f"{files} files of the chunkservers are counted")

    silent, counts, samples, disks = SilentShards(session), {}, {}, {}
    for shard in await session.client.clients(silent.add):
        found = await usage.fresh(shard, report_inodes)
        assert found.count is not None
        counts[shard], samples[shard.shard] = found.count, found.samples
        disks[shard.shard] = await disk_usage.fresh(shard, found.count.began_ns, report_disks)
    now_ns = max((one.samples[-1].at_ns for one in disks.values()), default=0)
    names = {}
    if session.client.first_client in counts:  # that shard has the accounts, and it answers
        names = {one.uid: one.name for one in await registry_of(session).accounts.all()}
    if list(counts) == [session.client.first_client] and len(session.client.shards) == 1:
        (count,), (own,) = counts.values(), samples.values()
        (answer,) = disks.values()
        lines = [usage.outlook(own), "", *_disk_lines(answer.disks, [answer], now_ns)]
        lines += _tables(count, names)
        found_json = _space(own) | _as_dict(count) | _disks_dict(answer.disks, now_ns)
        output.result(found_json, lines, as_json)
    elif counts:
        count = await usage.summed(session.client, counts)
        lines = [f"shard {number}: {usage.outlook(own)}" for number, own in samples.items()]
        of_all = disk_usage.summed({number: one.disks for number, one in disks.items()})
        lines += ["", *_disk_lines(of_all, disks.values(), now_ns), *_tables(count, names)]
        found_json = _space_of_all(samples) | _as_dict(count) | _disks_dict(of_all, now_ns)
        for one in found_json["shards"]:
            one.update(_disks_dict(disks[one["shard"]].disks, now_ns))
        output.result(found_json, lines, as_json)
    return silent.exit_code()


def _disk_lines(
    disks: DiskUsage | None, answers: Iterable[UsageProgress], now_ns: int
) -> list[str]:
    if disks is None:
        return list(dict.fromkeys(map(disk_usage.why_none, answers)))
    parts = disk_usage.parts(disks)
    every = [*parts, *disk_usage.beside_parts(disks)]
    rows = [["on the disks", "with all copies"]]
    rows += [[one.title, output.human_bytes(one.disk_bytes)] for one in every]
    rows.append(["total", output.human_bytes(sum(one.disk_bytes for one in every))])
    if any(one.bucket_bytes for one in parts):
        cells = ["in outside buckets", *(output.human_bytes(one.bucket_bytes) for one in parts)]
        rows = [[*row, cell] for row, cell in zip_longest(rows, cells, fillvalue="")]
    return [*output.table(rows, right=frozenset((1, 2))), *disk_usage.remarks(disks, now_ns)]


def _disks_dict(disks: DiskUsage | None, now_ns: int) -> dict[str, Any]:
    return {"disks": None if disks is None else disk_usage.as_json(disks, now_ns)}


def _tables(count: UsageCount, names: dict[int, str]) -> list[str]:
    rows = [["volume", "files", "size", "trash", "snapshots", "waiting"]]
    for one in count.volumes:
        sizes = one.size_bytes, one.trash_bytes, one.snapshot_bytes, one.waiting_bytes
        rows.append([usage.volume_label(one), str(one.files), *map(output.human_bytes, sizes)])
    lines = ["", *output.table(rows, right=frozenset(range(1, 6)))]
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
            | {"waiting_bytes": one.waiting_bytes}
            for one in count.volumes
        ],
        "owners": [amounts(one, uid=one.key if one.key >= 0 else None) for one in count.owners],
        "classes": [amounts(one, name=usage.class_label(one)) for one in count.classes],
        "ages": [amounts(one, up_to_days=(*AGES_DAYS, None)[one.key]) for one in count.ages],
        "tiers": [_tier_dict(one) for one in count.tiers],
    }
