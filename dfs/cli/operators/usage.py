"""`dfs usage`: who fills the cluster, and when it will be full."""

from __future__ import annotations

import os
from collections.abc import Callable, Sequence
from typing import Any

import click

from dfs.admin import usage
from dfs.cli import output
from dfs.cli.target import CommandSession, in_session
from dfs.messages.usage import AGES_DAYS, SpaceSample, UsageCount, UsageGroup, UsageProgress

OWNERS_SHOWN = 20
REPORT_S = 5.0


@click.command("usage")
@in_session
@click.option("--json", "as_json", is_flag=True, help="As JSON: one object.")
async def command(session: CommandSession, as_json: bool) -> None:
    """Show space by volume, owner, storage class and age, and when the disks will be full.

    Sizes are those that `du` shows, before replication and compression. The columns for the trash
    and snapshots leave out what present files share. The leader reads all inodes for this.
    """
    clock = session.env.clock
    reported_at = clock.monotonic()

    def report(progress: UsageProgress) -> None:
        nonlocal reported_at
        if clock.monotonic() >= reported_at + REPORT_S:
            reported_at = clock.monotonic()
            output.remark(f"{progress.counted} of {progress.inodes} inodes are counted")

    found = await usage.fresh(session.client, report)
    assert found.count is not None
    lines = [usage.outlook(found.samples), *_tables(found.count)]
    output.result(_as_dict(found.count, found.samples), lines, as_json)


def _tables(count: UsageCount) -> list[str]:
    rows = [["volume", "files", "size", "trash", "snapshots"]]
    for one in count.volumes:
        sizes = one.size_bytes, one.trash_bytes, one.snapshot_bytes
        rows.append([usage.volume_label(one), str(one.files), *map(output.human_bytes, sizes)])
    lines = ["", *output.table(rows, right=frozenset(range(1, 5)))]
    lines += _table("owner", count.owners[:OWNERS_SHOWN], usage.owner_label)
    if len(count.owners) > OWNERS_SHOWN:
        lines.append("--json has more owners")
    lines += _table("class", count.classes, usage.class_label)
    return lines + _table("since last change", count.ages, usage.age_label)


def _table(
    title: str, groups: Sequence[UsageGroup], label: Callable[[UsageGroup], str]
) -> list[str]:
    rows = [[label(one), str(one.files), output.human_bytes(one.size_bytes)] for one in groups]
    return ["", *output.table([[title, "files", "size"], *rows], right=frozenset((1, 2)))]


def _as_dict(count: UsageCount, samples: Sequence[SpaceSample]) -> dict[str, Any]:
    def amounts(group: UsageGroup, **about: object) -> dict[str, object]:
        return {**about, "files": group.files, "bytes": group.size_bytes}

    trend = usage.forecast(samples)
    return {
        "total_bytes": samples[-1].total_bytes,
        "used_bytes": samples[-1].used_bytes,
        "bytes_per_day": trend and trend.bytes_per_day,
        "days_until_full": trend and trend.days_left,
        "volumes": [
            amounts(one, path=os.fsdecode(one.name) or None, inode=one.key or None)
            | {"trash_bytes": one.trash_bytes, "snapshot_bytes": one.snapshot_bytes}
            for one in count.volumes
        ],
        "owners": [amounts(one, uid=one.key if one.key >= 0 else None) for one in count.owners],
        "classes": [amounts(one, name=usage.class_label(one)) for one in count.classes],
        "ages": [amounts(one, up_to_days=(*AGES_DAYS, None)[one.key]) for one in count.ages],
        "samples": [
            {"time_ns": one.at_ns, "total_bytes": one.total_bytes, "used_bytes": one.used_bytes}
            for one in samples
        ],
    }
