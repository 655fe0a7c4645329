"""Snapshots as programs manage them: take, list, remove, schedule (`docs/use/snapshots.md`).

A snapshot's files are read like others, from `Snapshot.root` on. `dfs.client.diff` compares
snapshots. Every function raises Failure.

A change goes to all shards, under the same name (S9). Shard 0 takes and removes a snapshot last.
So it shows none that others have yet to take, and a removal that has ended early can be repeated.
"""

import errno
from collections.abc import Callable, Sequence
from contextlib import suppress
from itertools import count

from msgspec.structs import replace

from dfs.client import Client
from dfs.client.shards.clients import naming_shard, with_each
from dfs.errors import Code, Failure, quoted
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.snapshots import (
    CreateSnapshot,
    Creating,
    ListSnapshots,
    RemoveSnapshot,
    Schedule,
    SetAccess,
    SetSchedule,
    Snapshot,
    Snapshots,
)
from dfs.rules.namespace.shared_settings import name_at, schedule_terms


async def create(
    client: Client, name: bytes = b"", on_step: Callable[[str], None] = lambda _: None
) -> Creating:
    """Take a snapshot, and return the answer that has it. `on_step` hears what takes long.

    If a shard fails, the snapshot is removed from the others.
    """
    first, *others = await client.clients()
    if not others:
        return await _create(first, name, on_step)
    name = name or await _unused_name(first, others)
    made: dict[Client, Creating] = {}

    async def create_in(shard: Client) -> None:
        with naming_shard(shard):
            made[shard] = await _create(shard, name, on_step)

    try:
        await with_each(others, create_in)
        await create_in(first)
    except Failure:
        for shard in made:
            with suppress(Failure):
                await _remove_named(shard, name)
        raise
    silent = dict.fromkeys(who for answer in made.values() for who in answer.silent)
    unended = [inode for answer in made.values() for inode in answer.unended]
    return replace(made[first], silent=tuple(silent), unended=tuple(unended))


async def _unused_name(first: Client, others: Sequence[Client]) -> bytes:
    taken = {one.name for shard in (first, *others) for one in (await listed(shard)).snapshots}
    stem = name_at(first.now_ns())
    names = (stem + b"-%d" % number if number > 1 else stem for number in count(1))
    return next(name for name in names if name not in taken)


async def _create(client: Client, name: bytes, on_step: Callable[[str], None]) -> Creating:
    token, step = 1 + (int.from_bytes(client.shared.env.random.token(8)) >> 2), ""
    while True:
        answer: Creating = await client.cluster_call(CreateSnapshot(token, name))
        if answer.snapshot is not None:
            return answer
        if answer.step != step:
            on_step(step := answer.step)


async def listed(client: Client) -> Snapshots:
    """Return all snapshots, the newest first, with the schedules."""
    found = await client.cluster_call(ListSnapshots(), Snapshots)
    while not found.ends:
        more = await client.cluster_call(ListSnapshots(found.snapshots[-1].number), Snapshots)
        found = replace(more, snapshots=found.snapshots + more.snapshots)
    return found


async def missing_shards(
    client: Client, found: Snapshots, on_failure: Callable[[Failure], None]
) -> dict[bytes, list[int]]:
    """Return, by name, the shards that lack a snapshot of shard 0 although they are older."""
    missing = {one.name: list[int]() for one in found.snapshots}
    for shard in await client.clients(on_failure) if len(client.shards) > 1 else ():
        if known := client.shared.sessions.shards.find(shard.shard):
            own = {one.name for one in (await listed(shard)).snapshots}
            for one in found.snapshots:
                if one.name not in own and known.born_ns < one.taken_ns:
                    missing[one.name].append(shard.shard)
    return missing


def named(found: Snapshots, name: bytes) -> Snapshot:
    """Return the snapshot with that name. Raises ENOENT."""
    for snapshot in found.snapshots:
        if snapshot.name == name:
            return snapshot
    text = f"there is no snapshot {quoted(name)}; `dfs snapshot list` shows all"
    raise Failure(Code.ERRNO, text, errno=errno.ENOENT)


async def remove(client: Client, snapshot: Snapshot) -> None:
    """Remove a snapshot. Its space is freed later."""
    first, *others = await client.clients()
    for shard in others:
        await _remove_named(shard, snapshot.name)
    await first.cluster_call(RemoveSnapshot(snapshot.number))


async def _remove_named(client: Client, name: bytes) -> None:
    for one in (await listed(client)).snapshots:
        if one.name == name:
            await client.cluster_call(RemoveSnapshot(one.number))


async def schedule(client: Client, every_s: int, keep: int, *, if_changed: bool = False) -> None:
    """Add or change the schedule with that interval. `keep` 0 ends it."""
    first, *others = await client.clients()
    await first.cluster_call(SetSchedule(Schedule(every_s, keep, if_changed=if_changed)))
    for shard in others:
        await copy_settings(first, shard)


async def set_access(client: Client, *, root_only: bool) -> None:
    """Say whether only root gets into snapshots."""
    for shard in await client.clients():
        await shard.cluster_call(SetAccess(root_only))


async def copy_settings(source: Client, target: Client) -> None:
    """Give a shard the schedules of another, due at the same times, and the same access."""
    wanted, own = await listed(source), await listed(target)
    intervals = [one.every_s for one in wanted.schedules]
    for one in own.schedules:
        if one.every_s not in intervals:
            await target.cluster_call(SetSchedule(Schedule(one.every_s, 0)))
    for one in wanted.schedules:
        if schedule_terms(one) not in map(schedule_terms, own.schedules):
            await target.cluster_call(SetSchedule(one))
    if wanted.root_only != own.root_only:
        await target.cluster_call(SetAccess(wanted.root_only))


async def has_level(client: Client, level: int) -> bool:
    """Whether the cluster has that level. The leader is asked, since heartbeats may be behind."""
    if client.shared.sessions.level >= level:
        return True
    status = await client.cluster_call(GetClusterStatus(), ClusterStatus)
    return status.level >= level
