"""Creates small replicas with their data, so that all batches that wait for a disk share its seeks.

One group is committed at a time. Batches that arrive meanwhile form the next one, so nothing waits
for a timer. The steps:

1. Each file is written as DIR/arriving/HANDLE, with all blocks in its intent.
2. All files are written out. The file system puts them side by side.
3. Each gets a datasync. The first one commits the journal for all.
4. They are renamed into DIR/replicas, and the directories are synced.

So DIR/replicas never has data without a durable header, which would count as damage. After a stop,
`incoming` deletes what has no header. It takes the rest for replicas whose write was interrupted.

A batch is created as a whole or not at all. One that finds no space does not fail the others.
"""

from collections import deque
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial
from typing import NamedTuple

import trio

from chunkserver.disk import changes
from chunkserver.disk.changes import Part
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.deferred_size import NO_END
from chunkserver.disk.format import Header
from chunkserver.disk.incoming import IncomingReplicas
from chunkserver.disk.replica import Replica
from dfs.errors import Failure
from dfs.net.rpc.calls import copy_of
from dfs.runtime import Env

GROUP_BATCHES = 8  # this bounds the open files, and how long others wait for the disk


class NewReplica(NamedTuple):
    header: Header
    data: Part


@dataclass(slots=True, eq=False)
class _Batch:
    wanted: Sequence[NewReplica]
    syncs: dict[Replica, int] = field(default_factory=dict)  # the numbers from `begin_sync`
    renamed: list[Replica] = field(default_factory=list)
    failure: Failure | None = None


class GroupCommit:
    """The batches of new replicas for one disk."""

    def __init__(self, env: Env, directory: DataDir) -> None:
        self._directory = directory
        self._incoming = IncomingReplicas(env, directory)
        self._waiting: deque[_Batch] = deque()
        self._committing = trio.StrictFIFOLock()

    async def create(self, wanted: Sequence[NewReplica]) -> dict[Replica, int]:
        """Create replicas durably. Returns each with the number of its sync. Raises Failure DISK.

        The caller holds their turns. This cannot be cancelled, as it may work for other callers.
        """
        batch = _Batch(wanted)
        self._waiting.append(batch)
        with trio.CancelScope(shield=True):
            async with self._committing:
                while batch in self._waiting:
                    await self._commit_group()
            if batch.failure is not None:
                await self._directory.run(partial(self._discard, batch), waits=True)
                raise batch.failure
        return batch.syncs

    async def _commit_group(self) -> None:
        group: list[_Batch] = []
        while self._waiting and len(group) < GROUP_BATCHES:
            group.append(self._waiting.popleft())
            await self._step(self._write, group[-1:])
        await self._step(self._await_write_out, group)
        async with trio.open_nursery() as nursery:  # the kernel merges concurrent cache flushes
            for batch in group:
                nursery.start_soon(self._step, self._sync, [batch])
        await self._step(self._rename, group)

    async def _step(self, work: Callable[[list[_Batch]], None], batches: list[_Batch]) -> None:
        """Run work for those batches that have not failed. If it fails, they all do."""
        sound = [batch for batch in batches if batch.failure is None]
        try:
            self._directory.must_be_writable()
            await self._directory.run(partial(work, sound), waits=True)
        except Failure as failure:
            for batch in sound:
                batch.failure = copy_of(failure)

    # -- in the disk's threads

    def _write(self, batches: list[_Batch]) -> None:
        for batch in batches:
            for header, data in batch.wanted:
                replica = self._directory.create_at(self._incoming.path(header.handle), header)
                batch.syncs[replica] = 0  # so that it is discarded after an error
                changes.write(self._directory, (data,), NO_END, replica)
                batch.syncs[replica] = replica.begin_sync(clean=True)
        for replica in _replicas_of(batches):
            replica.write_out(wait=False)

    def _await_write_out(self, batches: list[_Batch]) -> None:
        for replica in _replicas_of(batches):
            replica.write_out(wait=True)

    def _sync(self, batches: list[_Batch]) -> None:
        for replica in _replicas_of(batches):
            replica.datasync()

    def _rename(self, batches: list[_Batch]) -> None:
        directory = self._directory
        for batch in batches:
            for replica in batch.syncs:
                directory.set_aside_conflict(replica.handle)
                directory.rename_to_replica(self._incoming.path(replica.handle), replica.handle)
                batch.renamed.append(replica)
        directory.sync_entries([replica.handle for replica in _replicas_of(batches)])

    def _discard(self, batch: _Batch) -> None:
        for replica in batch.syncs:
            replica.close()
        self._directory.discard_new(batch.renamed)
        for replica in batch.syncs:
            self._incoming.drop(replica.handle)


def _replicas_of(batches: list[_Batch]) -> list[Replica]:
    return [replica for batch in batches for replica in batch.syncs]
