"""Reads and writes the bodies and pieces on this server's disks, for other chunkservers.

They are replicas like any other, so scrub, disk drains and reports need not know them. They are
written once, from the beginning to the end, and never change. So a read needs no version: what a
replica has at all is right, and the reader verifies each item anyway.

Also describes replicas of files' chunks that are about to be packed.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from functools import partial

from chunkserver.disk.entries import TOGETHER
from chunkserver.disk.format import block_count, pack_bitmap
from chunkserver.disk.replica import Replica
from chunkserver.disk.store import Store
from chunkserver.writes.chain import check_version
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.chunks import ReplicaState
from dfs.messages.common import Done
from dfs.messages.packs import DescribeReplicas, ReadBody, ReplicaShape, ReplicaShapes, WriteBody
from dfs.net.rpc import Handlers, Reply, Request
from dfs.rules.chunk.checksums import piece_checksums, verify
from dfs.rules.chunk.handles import is_of_pack


class StoredBodies:
    """The handlers. `address` is used in errors."""

    def __init__(self, store: Store, address: str) -> None:
        self._store, self._address = store, address

    def handlers(self) -> Handlers:
        return {WriteBody: self._write, ReadBody: self._read, DescribeReplicas: self._describe}

    async def _write(self, request: Request) -> Done:
        message: WriteBody = request.message
        store, handle, offset = self._store, message.handle, message.offset
        _check_range(handle, offset, len(request.payload))
        verify(request.payload, offset, message.checksums, f"{self._address}: body {handle:x}")
        async with store.turns.enter(handle):
            if not offset and not store.has(handle):
                await store.create(handle, 1, 0)
            entry = store.find(handle)
            check_version(entry, 1)
            if offset != entry.length_bytes:
                text = f"body {handle:x} ends at {entry.length_bytes} on {self._address}"
                raise Failure(Code.STALE_VERSION, f"{text}, not at {offset}")
            await store.write(entry, offset, request.payload, message.checksums)
        if message.sync:
            await store.syncs.sync(handle, clean=True)
        return Done()

    def read_unverified(self, handle: int, offset: int, length_bytes: int) -> memoryview | None:
        """Return a range, if it is in the page cache.

        The caller verifies its items. If one is damaged it uses `ReadBody`, which reports that.
        """
        return self._at_once(handle, lambda one: one.blocks.read_unverified(offset, length_bytes))

    def _at_once(
        self, handle: int, read: Callable[[Replica], memoryview | None]
    ) -> memoryview | None:
        """Return None if the read would have to wait, or fails."""
        store = self._store
        if not store.has(handle) or store.turns.busy(handle):
            return None
        entry = store.find(handle)
        if entry.replica is None or entry.state is ReplicaState.JOINING:
            return None
        with suppress(Failure):
            entry.directory.must_be_readable()
            return store.run_inline(entry, entry.replica, read)
        return None

    def _read(self, request: Request) -> Reply | Awaitable[Reply]:
        message: ReadBody = request.message
        _check_range(message.handle, message.offset, message.length_bytes)
        data = self._at_once(message.handle, partial(_cached, message.offset, message.length_bytes))
        return Reply(Done(), (data,)) if data else self._read_from_disk(message)

    async def _read_from_disk(self, message: ReadBody) -> Reply:
        async with self._store.turns.enter(message.handle):
            entry = self._store.find(message.handle)
            entry.directory.must_be_readable()
            if entry.state is ReplicaState.JOINING:
                raise Failure(Code.NO_REPLICA, f"{self._address} is copying {entry.handle:x}")
            work = partial(_read, message.offset, message.length_bytes)
            data = await self._store.run(entry, work, waits=True)
        return Reply(Done(), (data,) if len(data) else ())

    async def _describe(self, request: Request) -> ReplicaShapes:
        message: DescribeReplicas = request.message
        shapes = []
        for at in range(0, len(message.replicas), TOGETHER):
            some = message.replicas[at : at + TOGETHER]
            await self._store.open_together(handle for handle, _ in some)
            shapes += [await self._shape(*one) for one in some]
        return ReplicaShapes(tuple(shapes))

    async def _shape(self, handle: int, version: int) -> ReplicaShape | None:
        with suppress(Failure):
            async with self._store.turns.enter(handle):
                entry = self._store.find(handle)
                check_version(entry, version)
                shape = await self._store.run(entry, _shape)
                check_version(entry, version)  # opening it may have shown an unclean stop
                return shape
        return None


def _check_range(handle: int, offset: int, length_bytes: int) -> None:
    if not is_of_pack(handle) or not 0 <= offset <= offset + length_bytes <= CHUNK_BYTES:
        raise Failure(Code.BAD_MESSAGE, f"{length_bytes} bytes at {offset} of body {handle:x}")


def _read(offset: int, length_bytes: int, replica: Replica) -> memoryview:
    """The blocks are verified here, so that this server learns of their damage."""
    before = offset % BLOCK_BYTES
    data, _ = replica.blocks.read_verified(offset - before, before + length_bytes)
    return data[before : before + length_bytes]


def _cached(offset: int, length_bytes: int, replica: Replica) -> memoryview | None:
    before = offset % BLOCK_BYTES
    start = offset - before
    whole_bytes = block_count(before + length_bytes) * BLOCK_BYTES
    data, checksums = replica.blocks.read(start, whole_bytes, cached=True) or (None, b"")
    if data is None or piece_checksums(data, start) != checksums:
        return None
    return data[before : before + length_bytes]


def _shape(replica: Replica) -> ReplicaShape | None:
    blocks = replica.blocks
    if blocks.damaged:
        return None
    return ReplicaShape(replica.length_bytes, pack_bitmap(blocks.written), blocks.packed_table())
