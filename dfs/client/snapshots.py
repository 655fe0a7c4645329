"""Snapshots as programs manage them: take, list, remove, schedule (`docs/use/snapshots.md`).

A snapshot's files are read like others, from `Snapshot.root` on. `dfs.client.diff` compares
snapshots. Every function raises Failure.
"""

from __future__ import annotations

import errno
from collections.abc import Callable
from typing import Any

from msgspec.structs import replace

from dfs.client import Client
from dfs.errors import Code, Failure, quoted
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.snapshots import (
    LEVEL,
    TOO_EARLY,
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
from dfs.rpc.codec import Message

LOOKS, LOOK_S = 40, 0.25  # while the level of a new cluster rises


async def create(
    client: Client, name: bytes = b"", on_step: Callable[[str], None] = lambda _: None
) -> Creating:
    """Take a snapshot, and return the answer that has it. `on_step` hears what takes long."""
    token, step = 1 + (int.from_bytes(client.shared.env.random.token(8)) >> 2), ""
    while True:
        answer: Creating = await _change(client, CreateSnapshot(token, name))
        if answer.snapshot is not None:
            return answer
        if answer.step != step:
            on_step(step := answer.step)


async def listed(client: Client) -> Snapshots:
    """Return all snapshots, the newest first, with the schedules."""
    if not await has_level(client, LEVEL):
        return Snapshots((), True, (), False, 0)
    found = await client.cluster_call(ListSnapshots(), Snapshots)
    while not found.ends:
        more = await client.cluster_call(ListSnapshots(found.snapshots[-1].number), Snapshots)
        found = replace(more, snapshots=found.snapshots + more.snapshots)
    return found


def named(found: Snapshots, name: bytes) -> Snapshot:
    """Return the snapshot with that name. Raises ENOENT."""
    for snapshot in found.snapshots:
        if snapshot.name == name:
            return snapshot
    text = f"there is no snapshot {quoted(name)}; `dfs snapshot list` shows all"
    raise Failure(Code.ERRNO, text, errno=errno.ENOENT)


async def remove(client: Client, snapshot: Snapshot) -> None:
    """Remove a snapshot. Its space is freed later."""
    await _change(client, RemoveSnapshot(snapshot.number))


async def schedule(client: Client, every_s: int, keep: int) -> None:
    """Add or change the schedule with that interval. `keep` 0 ends it."""
    await _change(client, SetSchedule(Schedule(every_s, keep)))


async def set_access(client: Client, *, root_only: bool) -> None:
    """Say whether only root gets into snapshots."""
    await _change(client, SetAccess(root_only))


async def _change(client: Client, message: Message) -> Any:
    if not await has_level(client, LEVEL):
        raise Failure(Code.ERRNO, TOO_EARLY, errno=errno.EBUSY)
    return await client.cluster_call(message)


async def has_level(client: Client, level: int) -> bool:
    """Whether the cluster has that level. Older masters do not know its messages."""
    if client.shared.sessions.level >= level:
        return True
    for _ in range(LOOKS):
        status = await client.cluster_call(GetClusterStatus(), ClusterStatus)
        if status.level >= level or status.release.level < level or status.level_awaits:
            break
        await client.shared.env.clock.sleep(LOOK_S)  # a new cluster is about to reach it
    return status.level >= level
