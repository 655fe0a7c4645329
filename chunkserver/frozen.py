"""Makes the replicas of a new snapshot durable, as the leader orders (`SyncFrozen`).

Nobody writes to these replicas any more. So they come to rest now, and a server that is killed
later has no doubts about them. `master.snapshots.taking` has the protocol.
"""

from __future__ import annotations

from collections.abc import Iterator
from contextlib import suppress

import trio

from chunkserver.disk.store import Store
from dfs.errors import Failure
from dfs.messages.snapshots import Frozen, SyncFrozen
from dfs.rpc import Request

AT_ONCE = 4  # syncs


async def sync_frozen(store: Store, request: Request) -> Frozen:
    """Handle the order. A replica that cannot be synced is on a failed disk, and is no copy."""
    message: SyncFrozen = request.message
    due = iter([handle for handle in store.in_use() if handle < message.frontier])
    async with trio.open_nursery() as nursery:
        for _ in range(AT_ONCE):
            nursery.start_soon(_sync_some, store, due, request)
    differing = store.damage.differing()
    return Frozen(tuple((h, version) for h, version in differing if h < message.frontier))


async def _sync_some(store: Store, due: Iterator[int], request: Request) -> None:
    for handle in due:
        with suppress(Failure):
            await store.sync(handle, clean=True)
        request.is_at_work()
