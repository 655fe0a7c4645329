"""Reads the own cluster for a mirror or for its source: rows, chunks, and the hashes of both.

A mark's token says which moment; `PRESENT` is that of a mirror. Both sites hash with the same
functions, and without their own handles. So equal hashes mean equal rows and equal chunks.
"""

import errno
import hashlib
from collections.abc import AsyncGenerator, AsyncIterator
from contextlib import asynccontextmanager

from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.reader import ChunkReader
from dfs.client.chunks.tables import BlockTable, block_table
from dfs.client.shared import Shared
from dfs.errors import KEY_WITHHELD, Code, Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.metadata import ChunkMap
from dfs.messages.mirror import Cursor, Depth, LocateChunk, ReadRows, RowPage
from dfs.mirror.protocol import Place
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.checksums import checksum, pack_checksums
from dfs.rules.namespace import site_rows
from dfs.rules.namespace.tables import EXTENTS
from dfs.runtime.network import Buffer

PIECE_BYTES, DIGEST_BYTES = 1 << 20, 16
UNREADABLE = b"unreadable"  # in the place of a chunk's digest
_ZEROS = checksum(bytes(BLOCK_BYTES))


async def rows_between(
    shared: Shared, mark: int, start: bytes, end: bytes
) -> AsyncGenerator[tuple[bytes, bytes]]:
    """Yield position and value of the rows in a range."""
    cursor: Cursor | None = Cursor(at=start)
    while cursor is not None:
        page: RowPage = await shared.leader.call(ReadRows(mark, 0, cursor, end), RowPage)
        for at, value in page.rows:
            yield at, value or b""
        cursor = page.cursor


class _Locations(ChunkLocations):
    """Those of a file at a mark."""

    def __init__(self, shared: Shared, place: Place) -> None:
        super().__init__(shared, place.inode, 0)
        self._mark = place.mark

    async def _fetch(self, index: int, count: int) -> None:
        question = LocateChunk(self._mark, self.inode, index)
        try:
            self.take_answer(await self._shared.leader.call(question, ChunkMap), index, 1)
        except Failure as failure:
            if failure.code is Code.ERRNO and failure.errno == errno.EIO:  # the map has lost it
                raise Failure(Code.CORRUPT, failure.message) from None
            raise


class StoredChunk:
    """One chunk of a file. Methods raise CORRUPT if it cannot be read though the masters answer.

    A key that cannot be unwrapped is no damage (K4), so that failure stays as it is.
    """

    def __init__(self, shared: Shared, place: Place) -> None:
        self._shared, self._index = shared, place.index
        self.locations = _Locations(shared, place)

    async def table(self) -> BlockTable:
        async with self._reading():
            return await block_table(self._shared, self.locations, self._index, CHUNK_BYTES)

    async def read(self, offset: int, length_bytes: int) -> Buffer:
        async with self._reading() as reader:
            return await reader.read(self._index, offset, length_bytes)

    async def digest(self, blocks: int) -> bytes:
        """Return the SHA-256 of these blocks."""
        digest = hashlib.sha256()
        for offset, length in bitmaps.pieces(blocks, PIECE_BYTES):
            digest.update(await self.read(offset, length))
        return digest.digest()

    @asynccontextmanager
    async def _reading(self) -> AsyncIterator[ChunkReader]:
        location = await self.locations.for_read(self._index)
        reader = ChunkReader(self._shared, self.locations)
        try:
            yield reader
        except Failure as failure:
            if failure.detail == KEY_WITHHELD:
                raise
            if location is not None:  # raises if the mark is gone, or no leader answers
                await self.locations.refetch(self.locations.known(self._index) or location)
            raise Failure(Code.CORRUPT, failure.message) from None
        finally:
            reader.leave()


class Hasher:
    """Hashes ranges of rows. `work` counts rows, and chunks as the many that take as long."""

    def __init__(self, shared: Shared, mark: int, depth: Depth) -> None:
        self._shared, self._mark, self._depth = shared, mark, depth
        self._digest = hashlib.sha256()
        self.work = self.unreadable = 0

    async def add(self, at: bytes, value: bytes) -> None:
        self.work += 1 + len(value) // 1024
        if site_rows.table_of(at) == EXTENTS:
            value = site_rows.with_handle(value, 0) + await self._of_chunk(at)
        self._digest.update(b"%d %d " % (len(at), len(value)) + at + value)

    def finish(self) -> bytes:
        """Return the digest of the range, and begin the next."""
        digest, self._digest = self._digest, hashlib.sha256()
        return digest.digest()[:DIGEST_BYTES]

    async def _of_chunk(self, at: bytes) -> bytes:
        chunk = StoredChunk(self._shared, place_of(self._mark, at))
        self.work += 8
        try:
            checksums = (await chunk.table()).checksums
            if self._depth < Depth.DATA:
                return pack_checksums(checksums)
            blocks = sum(1 << block for block, one in enumerate(checksums) if one != _ZEROS)
            self.work += blocks.bit_count()
            return pack_checksums(checksums) + await chunk.digest(blocks)
        except Failure as failure:
            if failure.code is not Code.CORRUPT:
                raise
            self.unreadable += 1
            self.work += 1024
            return UNREADABLE


def place_of(mark: int, at: bytes) -> Place:
    """Return the chunk of the extent at that position."""
    return Place(mark, site_rows.inode_of(at), site_rows.index_of(at))
