"""Makes the replicas of a new snapshot durable, as the leader orders (`SyncFrozen`).

Nobody writes to these replicas any more. So they are synced and marked clean now, and a server that
is killed later has no doubts about them. `master.history.snapshots.taking` has the protocol.

A server that is cut off misses that order. It may have a write that no other replica has, and that
is not part of a snapshot taken meanwhile. So it fences the replicas that may differ, as if it had
been killed. Then they serve nobody, and the others are preferred as the source of their resync.
"""

from contextlib import suppress
from functools import partial

import trio

from chunkserver.disk.store import Store
from chunkserver.writes.fence import Fence
from dfs.errors import Failure
from dfs.messages.snapshots import Frozen, SyncFrozen
from dfs.net.rpc import Request
from dfs.runtime import Env
from dfs.tasks.parallel import for_each

AT_ONCE = 4  # syncs
LOOK_S = 0.25  # while no leader confirms this server


async def sync_frozen(store: Store, fence: Fence, request: Request) -> Frozen:
    """Handle the order. A replica that cannot be synced is on a failed disk, and is no copy."""
    message: SyncFrozen = request.message
    fence.shut_out(message.away)
    skipped = await store.isolation.run(partial(_sync_all, store, request))
    stuck = [(handle, store.version_of(handle) or 0) for handle in skipped]
    differing = dict.fromkeys((*store.damage.differing(), *stuck))
    return Frozen(tuple((h, version) for h, version in differing if h < message.frontier))


async def _sync_all(store: Store, request: Request) -> list[int]:
    """Returns the replicas in use on stuck disks. A resync takes these out of their chunks."""
    stuck = list(filter(store.is_stuck, (*store.syncs.in_use(), *store.turns.handles())))
    frozen = (handle for handle in store.syncs.in_use() if handle < request.message.frontier)
    due = [handle for handle in frozen if not store.is_stuck(handle)]

    async def sync(handle: int) -> None:
        with suppress(Failure):
            await store.syncs.sync(handle, clean=True)
        request.is_at_work()
        await trio.lowlevel.checkpoint()  # a fast disk's syncs do not yield

    await for_each(due, sync, at_once=AT_ONCE)
    return stuck


async def fence_while_away(env: Env, store: Store, fence: Fence) -> None:
    """Fence replicas that may differ whenever no leader confirms this server. Runs for ever."""
    while True:
        await env.clock.sleep(max(LOOK_S, fence.confirmed_for_s()))
        if fence.confirmed_for_s() <= 0:
            await store.isolation.run(partial(_fence_differing, store))


async def _fence_differing(store: Store) -> None:
    for handle, version in store.damage.differing():
        if not store.is_stuck(handle):
            with suppress(Failure):  # it is gone, or on a failed disk
                await store.fence_until_resync(handle, version)
