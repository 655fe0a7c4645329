"""Syncs replicas while much data is being written to them.

The kernel keeps written data in memory for half a minute. A program that writes a large file and
then syncs it would first keep the processors busy, and then wait for the disks. So a replica is
synced whenever it has got `sync_ahead_bytes`, and the disk works while more data arrives.

Each disk has one such sync at a time. A slow disk gets fewer and larger ones. No writer waits for
them, and they guarantee nothing: a client's own sync is still needed.

On a spinning disk each sync costs about five seeks, for header, checksums and journal. There only
the data is written out, which needs none, and in smaller portions, so that the disk is never idle.
"""

import logging
from contextlib import closing, suppress
from functools import partial

import trio

from chunkserver.disk import sectors
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.format import DATA_OFFSET
from chunkserver.disk.store import Store
from dfs.config import ChunkserverLimits
from dfs.errors import Code, Failure
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast

log = logging.getLogger(__name__)

_WRITE_OUTS_PER_SYNC = 8


class Streams:
    """The replicas of one server that have much data to be synced."""

    def __init__(self, env: Env, limits: ChunkserverLimits, store: Store) -> None:
        self._env, self._limits, self._store = env, limits, store
        self._due: dict[str, dict[int, None]] = {d.path: {} for d in store.directories}
        self._queued = Broadcast()

    def written(self, entry: ReplicaEntry, length_bytes: int) -> None:
        """Count data that a client has written to the replica."""
        entry.unsynced_bytes += length_bytes
        due_bytes = self._limits.sync_ahead_bytes
        is_write_out_due = entry.unsynced_bytes >= due_bytes // _WRITE_OUTS_PER_SYNC
        if is_write_out_due and (
            entry.unsynced_bytes >= due_bytes or entry.directory.seems_to_spin
        ):
            self._due[entry.directory.path][entry.handle] = None
            self._queued.notify_all()

    async def run(self) -> None:
        """Sync the replicas that are due, until cancelled."""
        async with trio.open_nursery() as nursery:
            for due in self._due.values():
                nursery.start_soon(self._serve, due)

    async def _serve(self, due: dict[int, None]) -> None:
        while True:
            while not due:
                await self._queued.wait()
            handle = next(iter(due))
            del due[handle]
            await self._sync(handle)

    async def _sync(self, handle: int) -> None:
        try:
            entry = self._store.find(handle)
            if entry.directory.seems_to_spin:
                entry.unsynced_bytes = 0
                await entry.directory.run(partial(_write_out, entry.directory, handle), waits=True)
            else:
                await self._store.syncs.sync(handle)
        except Failure as error:  # the disk counts as failed, so the client's own sync fails, too
            if error.code is not Code.NO_REPLICA:
                log.error("%s: replica %x not synced: %s", self._env.name, handle, error)


def _write_out(directory: DataDir, handle: int) -> None:
    """With a descriptor of its own, this needs no turn, and hides no error from the next sync."""
    with suppress(FileNotFoundError), closing(directory.open_apart(handle)) as file:
        sectors.write_out(file, DATA_OFFSET, wait=True)
