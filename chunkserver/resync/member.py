"""The member's part of a resync: the source fences and updates a replica on this server.

A fenced replica has the version under which it will be resynced, and serves nobody until then:
`chain` refuses requests of clients and other servers. Invariant: the fence is durable before it is
answered. So a delayed request with an older version is never applied after it, not even after a
crash.

This module answers `FenceReplica`, `SettleBlocks`, `EndSettling`, `ReadFenced` and `ReadTable` (see
`dfs.messages.chunks`), each in the chunk's turn. `source` decides what to send, and `copy` does so
for new replicas. It also answers the leader's `FenceFresh`, for a chunk that has no replicas yet.
"""

import errno
from functools import partial

from chunkserver.disk import format as layout
from chunkserver.disk.deferred_size import End
from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.replica import Replica
from chunkserver.disk.store import Store
from chunkserver.writes.chain import check_version
from dfs.errors import Code, Failure
from dfs.messages.chunks import (
    ChunkData,
    EndSettling,
    FenceReplica,
    ReadFenced,
    ReadTable,
    ReplicaState,
    ReplicaTable,
    SettleBlocks,
)
from dfs.messages.cluster import FenceFresh, ReplicaReport
from dfs.messages.common import Done
from dfs.net.rpc import Handlers, Reply, Request
from dfs.rules.chunk.checksums import unpack_checksums, verify


class ResyncMember:
    """The handlers with which other servers resync the replicas here.

    `address` is used in errors.
    """

    def __init__(self, store: Store, address: str) -> None:
        self._store, self._address = store, address

    def handlers(self) -> Handlers:
        return {
            FenceReplica: self._fence,
            SettleBlocks: self._blocks,
            EndSettling: self._end,
            ReadFenced: self._read,
            ReadTable: self._table,
        }

    async def fence(
        self, handle: int, version: int, *, joining: bool, key_digest: bytes = b""
    ) -> Reply:
        """Handle `FenceReplica`. The source also calls this for its own replica."""
        async with self._store.turns.enter(handle):
            entry = await self._to_fence(handle, version, joining, key_digest)
            if not entry.directory.vouched:
                await self._store.run(entry, lambda r: r.doubt())  # no server may copy from it
            if entry.version > version:
                raise self._stale(entry, version)
            if entry.version < version or entry.state is not ReplicaState.SETTLED:
                state = max(entry.state, ReplicaState.UNSETTLED)
                state = ReplicaState.JOINING if joining else state
                await self._store.change(entry, lambda r: r.fence(version, state), waits=True)
            return await self._store.run(entry, describe)

    async def fence_fresh(self, request: Request) -> ReplicaReport:
        """Handle `FenceFresh`."""
        message: FenceFresh = request.message
        handle, version, joining = message.handle, message.version, ReplicaState.JOINING
        async with self._store.turns.enter(handle):
            if not self._store.has(handle):
                await self._store.create(handle, version, 0, joining, is_fence=True)
            entry = self._store.find(handle)
            if entry.state is joining and entry.version < version:
                await self._store.change(entry, lambda r: r.fence(version, joining), waits=True)
            return self._store.reports([handle])[0]

    async def _to_fence(
        self, handle: int, version: int, joining: bool, key_digest: bytes
    ) -> ReplicaEntry:
        """An empty replica, or one from before the chunk was packed, may have another key."""
        store = self._store
        if joining:
            await self._remove_unusable(handle)
        if not joining or store.has(handle):
            entry = store.find(handle)
            is_outside = entry.version <= version and (
                joining or entry.state is ReplicaState.JOINING
            )
            if not is_outside or await store.key_digest(entry) == key_digest:
                return entry
            await store.delete(handle)
        return await store.create(handle, version, 0, ReplicaState.JOINING, key_digest)

    async def _remove_unusable(self, handle: int) -> None:
        """Remove an unreadable replica, since a new one could not be created beside it.

        This also applies to a replica on a read-only disk.
        """
        if not self._store.has(handle):
            return
        entry = self._store.find(handle)
        if self._store.leave(entry):
            return
        try:
            await self._store.run(entry, describe)
        except Failure as error:
            if self._store.has(handle):
                if error.errno != errno.EIO or not entry.directory.writable:
                    raise
                await self._store.lose(entry, error.message)

    async def _fence(self, request: Request) -> Reply:
        message: FenceReplica = request.message
        return await self.fence(
            message.handle, message.version, joining=message.joining, key_digest=message.key_digest
        )

    async def _blocks(self, request: Request) -> Done:
        message: SettleBlocks = request.message
        about = f"{self._address}: blocks of chunk {message.handle:x}"
        verify(request.payload, message.offset, message.checksums, about)
        async with self._store.turns.enter(message.handle):
            entry = self._fenced(message.handle, message.version)
            if entry.length_bytes > message.length_bytes:
                length = message.length_bytes
                await self._store.change(entry, lambda r: r.shrink(length), waits=True)
            self._store.repair_bytes += len(request.payload)
            await self._store.overwrite(entry, message.offset, request.payload, message.checksums)
        return Done()

    async def _end(self, request: Request) -> Done:
        message: EndSettling = request.message
        damaged = layout.blocks_in(layout.unpack_bitmap(message.damaged))
        entries = unpack_checksums(bytes(request.payload))
        if len(entries) != len(damaged):
            raise Failure(Code.BAD_MESSAGE, f"chunk {message.handle:x}: {len(entries)} checksums")
        async with self._store.turns.enter(message.handle):
            entry = self._store.find(message.handle)
            if entry.version != message.version or entry.state is not ReplicaState.SETTLED:
                entry = self._fenced(message.handle, message.version)
                marks = list(zip(damaged, entries, strict=True))
                end = End(message.note, message.end_bytes)
                work = partial(_end, message.length_bytes, marks, end)
                await self._store.change(entry, work, waits=True)
            await self._serve(entry, message)
        return Done()

    async def _serve(self, entry: ReplicaEntry, message: EndSettling) -> None:
        """Serve again, if the contents equal those of the source."""
        length, digest = await self._store.run(entry, lambda r: (r.length_bytes, r.blocks.digest()))
        if (length, digest) != (message.length_bytes, message.digest):
            text = (
                f"{self._address}: chunk {entry.handle:x} differs from the source after the resync"
            )
            raise Failure(Code.CORRUPT, text, detail=self._address)
        if entry.state is not ReplicaState.SETTLED:
            await self._store.change(entry, lambda r: r.serve(message.generation), waits=True)
            await self._store.syncs.sync_name(entry)

    async def _read(self, request: Request) -> Reply:
        message: ReadFenced = request.message
        async with self._store.turns.enter(message.handle):
            entry = self._store.find(message.handle)
            if entry.version != message.version:
                raise self._stale(entry, message.version)
            answer = await self._store.run(
                entry, lambda r: r.blocks.read(message.offset, message.length_bytes), waits=True
            )
        assert answer is not None  # only cached reads return None
        return Reply(ChunkData(answer[1]), (answer[0],) if len(answer[0]) else ())

    async def _table(self, request: Request) -> Reply:
        return await self.table(request.message)

    async def table(self, message: ReadTable) -> Reply:
        """Return the answer to that message. Raises Failure."""
        async with self._store.turns.enter(message.handle):
            entry = self._store.find(message.handle)
            if entry.state is ReplicaState.JOINING:  # perhaps only the fence of a fresh chunk
                text = f"{self._address} has no complete replica of chunk {entry.handle:x}"
                raise Failure(Code.NO_REPLICA, text, detail=self._address)
            check_version(entry, message.version)
            return await self._store.run(entry, describe)

    # -- inside

    def _fenced(self, handle: int, version: int) -> ReplicaEntry:
        entry = self._store.find(handle)
        if entry.version != version or entry.state is ReplicaState.SETTLED:
            raise self._stale(entry, version)
        return entry

    def _stale(self, entry: ReplicaEntry, version: int) -> Failure:
        text = (
            f"chunk {entry.handle:x} is {entry.state.name.lower()} at version {entry.version}"
            f" on {self._address}, not to be resynced at {version}"
        )
        return Failure(Code.STALE_VERSION, text, detail=self._address)


def describe(replica: Replica) -> Reply:
    """Return the `ReplicaTable` of a replica."""
    note, end_bytes = replica.deferred_size
    table = ReplicaTable(
        generation=replica.generation,
        length_bytes=replica.length_bytes,
        state=replica.state,
        damaged=layout.pack_bitmap(replica.blocks.damaged),
        doubtful=layout.pack_bitmap(replica.blocks.doubtful),
        note=note,
        end_bytes=end_bytes,
        key_digest=replica.key_digest,
    )
    packed = replica.blocks.packed_table()
    return Reply(table, (packed,) if packed else ())


def _end(length_bytes: int, damaged: list[tuple[int, int]], end: End, replica: Replica) -> None:
    replica.shrink(length_bytes)
    replica.take_end(end)
    for block, entry in damaged:
        if block < layout.block_count(length_bytes):
            replica.blocks.mark_damaged(block, entry)
