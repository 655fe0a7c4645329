"""Makes the changes of replicas durable: when a client asks, and some time after they were made.

A replica is in use from its first change until a sync during which nothing was written. Then its
intent is empty, the replica is at rest, and it needs no recovery after a stop. Replicas are synced
one after another some time after their last sync or first change, even if no client requested it. A
sync takes the chunk's turn only at its beginning and end, so that writes can go on meanwhile.
"""

import logging
from collections import OrderedDict
from collections.abc import Sequence
from functools import partial
from typing import TYPE_CHECKING

import trio

from chunkserver.disk import changes
from chunkserver.disk.changes import Part
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.deferred_size import End
from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.format import block_count
from chunkserver.disk.indexing import update_index
from chunkserver.disk.replica import Replica
from dfs.config import ChunkserverLimits
from dfs.errors import Failure
from dfs.runtime import Env

if TYPE_CHECKING:
    from chunkserver.disk.store import Store

log = logging.getLogger(__name__)

FEW_BLOCKS = 16  # changed blocks that are synced without a thread while the disk is fast
_IDLE_MIN_S = 0.1  # between two looks for work, if `rest_after_s` is shorter


class Syncs:
    """Knows which replicas of a store are in use, and syncs them. Raises the store's errors."""

    def __init__(self, env: Env, limits: ChunkserverLimits, store: Store) -> None:
        self._env, self._limits, self._store = env, limits, store
        self._in_use: OrderedDict[int, float] = OrderedDict()  # handle -> since when
        self._resting: dict[int, None] = {}  # no longer in use, and being synced

    # -- the replicas in use

    def mark_in_use(self, handle: int) -> None:
        """The replica has changed, or was not at rest when it was found."""
        if handle not in self._in_use:
            self._in_use[handle] = self._env.clock.monotonic()

    def forget(self, handle: int) -> None:
        self._in_use.pop(handle, None)

    @property
    def in_use_count(self) -> int:
        return len(self._in_use)

    def in_use(self) -> list[int]:
        """Return the replicas that may have data which is not synced."""
        return [*self._in_use, *self._resting]

    def is_changing(self, handle: int) -> bool:
        """Whether the replica was written recently."""
        return handle in self._in_use

    # -- bringing them to rest

    async def bring_to_rest(self) -> None:
        """Sync each replica that has been in use for some time, and index it. Runs for ever."""
        async with trio.open_nursery() as nursery:
            for directory in self._store.directories:
                nursery.start_soon(self._rest_replicas, directory)
                nursery.start_soon(self._index_replicas, directory)

    async def _rest_replicas(self, directory: DataDir) -> None:
        clock = self._env.clock
        while True:
            handle = self._longest_in_use(directory)
            if handle is None:
                await clock.sleep(max(self._limits.rest_after_s, _IDLE_MIN_S))
                continue
            wait_s = self._in_use[handle] + self._limits.rest_after_s - clock.monotonic()
            if wait_s > 0:
                await clock.sleep(wait_s)
            else:
                await self._rest(handle)

    def _longest_in_use(self, directory: DataDir) -> int | None:
        index = self._store.index
        return next((h for h in self._in_use if index[h].directory is directory), None)

    async def _index_replicas(self, directory: DataDir) -> None:
        while True:
            await self._env.clock.sleep(max(self._limits.rest_after_s, _IDLE_MIN_S))
            at_least = self._limits.index_after_replicas
            await update_index(self._env, directory, self._store.turns, at_least=at_least)

    async def _rest(self, handle: int) -> None:
        del self._in_use[handle]
        self._resting[handle] = None
        try:
            await self.sync(handle, clean=True)
        except Failure as error:
            # The next write, or the next start, puts it in use again.
            text, extra = "%s: replica %x not synced: %s", {"chunk": f"{handle:x}"}
            log.error(text, self._env.name, handle, error, extra=extra)
        finally:
            self._resting.pop(handle, None)
        await trio.lowlevel.checkpoint()  # a fast disk's syncs do not yield, and many may follow

    async def stop(self) -> None:
        """Bring all replicas to rest, as far as the time limit allows."""
        with self._env.clock.move_on_after(self._limits.stop_sync_s):
            async with trio.open_nursery() as nursery:
                for directory in self._store.directories:
                    nursery.start_soon(self._stop_disk, directory)

    async def _stop_disk(self, directory: DataDir) -> None:
        while (handle := self._longest_in_use(directory)) is not None:
            await self._rest(handle)
        at_least = 1 if directory.index.has_records else self._limits.index_after_replicas
        await update_index(self._env, directory, self._store.turns, at_least=at_least)

    # -- syncing one replica

    async def sync(self, handle: int, *, clean: bool = False) -> None:
        """Make the replica durable: data, header, and the name of a new file.

        `clean`: the replica is then at rest, unless it was written meanwhile.
        """
        if not clean and self._is_durable(handle):
            return
        entry, replica, number = await self._begin_sync(handle, clean=clean)
        if not number and entry.directory.has_durable_name(handle):
            self._store.open_replicas.unpin(entry, replica)
            return
        is_small = replica.syncing_blocks <= FEW_BLOCKS
        try:
            work = partial(changes.datasync, entry.directory, handle, replica, number)
            took_s = await entry.directory.sync(work, is_small=is_small)
            # The kernel reports a failure to only one sync, so check the disk's state, too.
            entry.directory.must_be_writable()
        finally:
            self._store.open_replicas.unpin(entry, replica)
        self._store.meter.syncs[entry.directory.path].observe(took_s)
        if number:
            await self._end_sync(entry, replica, number, clean=clean)

    def _is_durable(self, handle: int) -> bool:
        entry, turns = self._store.index.get(handle), self._store.turns
        if entry is None or entry.replica is None or entry.replica.dirty or turns.busy(handle):
            return False
        return entry.directory.writable and entry.directory.has_durable_name(handle)

    def sync_at_once(self, entry: ReplicaEntry, *, is_alone: bool) -> bool:
        """Like `sync`, while nobody has the turn. False if that might take long."""
        store, replica, directory = self._store, entry.replica, entry.directory
        if replica is None or replica.pins or replica.changed_blocks > FEW_BLOCKS:
            return False
        is_fast = directory.lane.syncs_fast(is_alone=is_alone)
        if not (is_fast and directory.has_durable_name(entry.handle)):
            return False
        entry.unsynced_bytes = 0
        took_s = store.run_inline(entry, replica, lambda r: directory.lane.sync_inline(r.sync))
        directory.must_be_writable()
        store.meter.syncs[directory.path].observe(took_s)
        return True

    async def write_and_sync(
        self, entry: ReplicaEntry, parts: Sequence[Part], end: End, *, is_alone: bool
    ) -> None:
        """Like `Store.write_parts`, with a sync in the same trip to a thread.

        The caller has the turn, and has checked `fits_one_trip`. It still calls `sync`, which then
        finds nothing left to do.
        """
        directory, took_s = entry.directory, 0.0

        def work(replica: Replica) -> None:
            nonlocal took_s
            changes.write(directory, parts, end, replica)
            took_s = directory.lane.time_sync(replica.sync)

        entry.unsynced_bytes = 0
        is_short = directory.lane.has_short_syncs(is_alone=is_alone)
        await self._store.change(entry, work, waits=not is_short)
        self._store.meter.syncs[directory.path].observe(took_s)

    async def _begin_sync(self, handle: int, *, clean: bool) -> tuple[ReplicaEntry, Replica, int]:
        async with self._store.turns.enter(handle):
            entry = self._store.find(handle)
            entry.directory.must_be_writable()
            entry.unsynced_bytes = 0
            number = await self._store.run(entry, lambda r: r.begin_sync(clean=clean))
            assert entry.replica is not None
            entry.replica.pins += 1
            return entry, entry.replica, number

    async def _end_sync(
        self, entry: ReplicaEntry, replica: Replica, number: int, *, clean: bool
    ) -> None:
        if not clean and not self._store.turns.busy(entry.handle):
            if entry.replica is replica:
                replica.end_sync(number)  # writes nothing, so it needs neither turn nor lane
            return
        async with self._store.turns.enter(entry.handle):
            if entry.replica is replica:
                await self._store.run(entry, lambda r: r.end_sync(number, clean=clean))
                if clean and replica.intent:
                    self.mark_in_use(entry.handle)

    async def rest_after_sync(self, replica: Replica, number: int) -> None:
        """End a sync that the caller has done. The replica is at rest, unless it was written."""
        entry = self._store.index.get(replica.handle)
        if entry is not None:
            if replica.intent:
                await self._end_sync(entry, replica, number, clean=True)
            if entry.replica is replica and not replica.intent:
                self.forget(entry.handle)

    async def sync_name(self, entry: ReplicaEntry) -> None:
        """Make the name of the replica's file durable."""
        work = partial(entry.directory.sync_entry, entry.handle)
        await entry.directory.run(work, waits=True)


def fits_one_trip(entry: ReplicaEntry, parts: Sequence[Part]) -> bool:
    """Whether to use `write_and_sync`. On a fast disk, each trip costs more than the write.

    The chunk's turn is held during such a sync, so this is only done while syncs are quick.
    """
    replica = entry.replica
    if replica is None or replica.pins or not entry.directory.lane.joins_syncs_to_writes():
        return False
    new_blocks = sum(block_count(len(part.data)) for part in parts)
    is_small = replica.changed_blocks + new_blocks <= FEW_BLOCKS
    return is_small and not replica.must_announce(*changes.span(parts))
