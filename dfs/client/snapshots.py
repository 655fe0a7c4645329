"""Snapshots as programs manage them: take, list, remove, schedule (`docs/snapshots.md`).

A snapshot's files are read like others, from `Snapshot.root` on. Every function raises Failure.
"""

from __future__ import annotations

from collections.abc import Callable

from msgspec.structs import replace

from dfs.client import Client
from dfs.messages.snapshots import CreateSnapshot, Creating, ListSnapshots, Snapshots


async def create(
    client: Client, name: bytes = b"", on_step: Callable[[str], None] = lambda _: None
) -> Creating:
    """Take a snapshot, and return the answer that has it. `on_step` hears what takes long."""
    token = 1 + (int.from_bytes(client.shared.env.random.token(8)) >> 2)
    while True:
        answer: Creating = await client.cluster_call(CreateSnapshot(token, name))
        if answer.snapshot is not None:
            return answer
        on_step(answer.step)


async def listed(client: Client) -> Snapshots:
    """Return all snapshots, the newest first, with the schedules."""
    found: Snapshots = await client.cluster_call(ListSnapshots())
    while not found.ends:
        more: Snapshots = await client.cluster_call(ListSnapshots(found.snapshots[-1].number))
        found = replace(more, snapshots=found.snapshots + more.snapshots)
    return found
