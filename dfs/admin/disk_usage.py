"""What the chunkservers' disks are used for: for `dfs usage` and the administrators' page.

Invariant: the parts, the space of others, the reserve and the free space add up to the disks' size.
"""

from __future__ import annotations

from collections import Counter
from collections.abc import Callable, Iterable, Mapping, Sequence
from typing import TYPE_CHECKING, Any, NamedTuple

from msgspec.structs import replace

from dfs.admin.formatting import counted, duration
from dfs.messages.disk_usage import Amount, DiskUsage, FileSystemUse, Part
from dfs.messages.usage import GetUsage, UsageProgress

if TYPE_CHECKING:
    from dfs.client import Client

NS = 10**9
WAIT_S = 30.0  # for a new count, until an older one has to do
_PARTS = {
    Part.LIVE: ("live data", "what present files need"),
    Part.TRASH: ("trash", "what only removed and replaced files need"),
    Part.SNAPSHOTS: ("snapshots", "what only snapshots need"),
    Part.DEAD: ("dead parts", "what nobody needs of chunks and packs that are still in use"),
    Part.WAITING: ("waiting work", "deletions, unfinished copies, and removed files that are open"),
    Part.OVERHEAD: ("overhead", "headers, checksums, rounding to disk blocks, and the quarantine"),
}


class Line(NamedTuple):
    """One part, or some of the space beside the parts, for people. `name` is as in JSON."""

    name: str
    title: str
    about: str
    disk_bytes: int
    bucket_bytes: int = 0


async def fresh(client: Client, since_ns: int, on_progress: Callable[[int], None]) -> UsageProgress:
    """Wait a while for a count of the disks that has begun at that time or later.

    `on_progress` gets the number of counted files.
    """
    clock = client.shared.env.clock
    until = clock.monotonic() + WAIT_S
    while True:
        answer: UsageProgress = await client.cluster_call(GetUsage(0, disks_since_ns=since_ns))
        if answer.counted_disk_files is None or clock.monotonic() > until:
            return answer
        since_ns = min(since_ns, answer.samples[-1].at_ns)  # a new leader's clock may be behind
        on_progress(answer.counted_disk_files)


def why_none(progress: UsageProgress) -> str:
    """Return why an answer has no count of the disks."""
    if progress.counted_disk_files is None:
        return "The leading master is older than dfs 0.20.0, and does not count the disks."
    return f"The disks are being counted: {counted(progress.counted_disk_files, 'file')} so far."


def distinct(file_systems: Iterable[FileSystemUse]) -> list[FileSystemUse]:
    """Return each once, though several data directories may be on it. The last measure counts.

    Its size is at least that of its files and its free space. A ZFS dataset reports less, since it
    leaves out the other datasets of its pool. Files may also have been deleted during the count.
    """
    found: dict[object, FileSystemUse] = {}
    for at, one in enumerate(file_systems):
        held_bytes = one.held_bytes + (found[one.name].held_bytes if one.name in found else 0)
        total_bytes = max(one.total_bytes, held_bytes + one.free_bytes + one.reserve_bytes)
        found[one.name or at] = replace(one, total_bytes=total_bytes, held_bytes=held_bytes)
    return list(found.values())


def merged(file_systems: Sequence[FileSystemUse]) -> FileSystemUse:
    return FileSystemUse(
        "",
        total_bytes=sum(one.total_bytes for one in file_systems),
        free_bytes=sum(one.free_bytes for one in file_systems),
        reserve_bytes=sum(one.reserve_bytes for one in file_systems),
        held_bytes=sum(one.held_bytes for one in file_systems),
    )


def summed(by_shard: Mapping[int, DiskUsage | None]) -> DiskUsage | None:
    """Add up the counts of several shards; None if none of them has one."""
    known = [one for one in by_shard.values() if one is not None]
    if not known:
        return None
    amounts: dict[tuple[str, str], Amount] = {}
    for one in (amount for usage in known for amount in usage.amounts):
        so_far = amounts.get((one.part, one.kind), Amount(one.part, one.kind, 0, 0))
        amounts[one.part, one.kind] = replace(
            so_far,
            disk_bytes=so_far.disk_bytes + one.disk_bytes,
            bucket_bytes=so_far.bucket_bytes + one.bucket_bytes,
        )
    uncounted = []
    for shard, usage in by_shard.items():
        missing = ("its disks are not counted",) if usage is None else usage.uncounted
        uncounted += [f"shard {shard}: {text}" for text in missing]
    return DiskUsage(
        began_ns=min(one.began_ns for one in known),
        ended_ns=max(one.ended_ns for one in known),
        amounts=tuple(amounts.values()),
        file_systems=tuple(distinct(each for one in known for each in one.file_systems)),
        uncounted=tuple(uncounted),
        estimated=sum(one.estimated for one in known),
    )


def parts(usage: DiskUsage) -> list[Line]:
    """Return the parts of what dfs holds, including those that only a newer leader knows."""
    on_disks, in_buckets = Counter[str](), Counter[str]()
    for one in usage.amounts:
        on_disks[one.part] += one.disk_bytes
        in_buckets[one.part] += one.bucket_bytes
    texts = {part.value: text for part, text in _PARTS.items()}
    texts |= {name: (name, "") for name in on_disks if name not in texts}
    return [Line(name, *text, on_disks[name], in_buckets[name]) for name, text in texts.items()]


def beside_parts(usage: DiskUsage) -> list[Line]:
    """Return the rest of the disks."""
    space = merged(usage.file_systems)
    other_bytes = space.total_bytes - space.held_bytes - space.reserve_bytes - space.free_bytes
    return [
        Line("other", "not of dfs", "other programs, and the file systems themselves", other_bytes),
        Line("reserve", "reserve", "free, but not for new files", space.reserve_bytes),
        Line("free", "free", "", space.free_bytes),
    ]


def age_s(usage: DiskUsage, now_ns: int) -> float:
    return max(0, now_ns - usage.began_ns) / NS


def remarks(usage: DiskUsage, now_ns: int) -> list[str]:
    """Return how old the count is, and what it lacks."""
    found = [f"The count of the disks began {duration(age_s(usage, now_ns))} ago."]
    found += [f"Not counted: {text}." for text in usage.uncounted]
    if usage.estimated:
        found.append(f"Chunks and packs that are only roughly divided: {usage.estimated}.")
    return found


def as_json(usage: DiskUsage, now_ns: int) -> dict[str, Any]:
    own = parts(usage)
    return {
        "counted_ns": usage.began_ns,
        "age_s": age_s(usage, now_ns),
        "total_bytes": merged(usage.file_systems).total_bytes,
        "held_bytes": sum(one.disk_bytes for one in own),
        **{f"{one.name}_bytes": one.disk_bytes for one in beside_parts(usage)},
        "parts": {one.name: one.disk_bytes for one in own},
        "parts_in_buckets": {one.name: one.bucket_bytes for one in own},
        "kinds": [
            {"part": a.part, "kind": a.kind, "bytes": a.disk_bytes, "bucket_bytes": a.bucket_bytes}
            for a in usage.amounts
        ],
        "uncounted": list(usage.uncounted),
        "estimated": usage.estimated,
    }
