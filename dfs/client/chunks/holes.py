"""Which parts of a file have data, and which are holes: for lseek(2), fsync and copies.

A chunk that does not exist is a hole. Inside a chunk the chunkservers know which blocks were never
written, or were punched. If none of them answers, the chunk counts as full of data: that is never
wrong. The blocks that an overlay borrows are data.
"""

import errno
import logging
import os
from collections.abc import AsyncIterator, Collection

from dfs.client.chunks import overlays
from dfs.client.chunks.probes import SILENT
from dfs.client.shared import Shared
from dfs.errors import Failure, os_failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.chunks import GetDataMap
from dfs.messages.common import Attributes
from dfs.messages.metadata import CHUNKS_MAX, ChunkLocation, ChunkMap, GetChunks
from dfs.net.rpc.calls import Received
from dfs.net.rpc.codec import Message
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.bitmaps import runs
from dfs.rules.namespace.extents import INDEX_END

log = logging.getLogger(__name__)

ALL_DATA = bitmaps.ALL_BLOCKS

Range = tuple[int, int]


async def data_map(shared: Shared, chunk: ChunkLocation) -> int:
    """Return a bitmap of the chunk's blocks that have data."""
    reported = await reported_data_map(shared, chunk)
    return _before_truncation(chunk) if reported is None else reported


def _before_truncation(chunk: ChunkLocation) -> int:
    return ALL_DATA if chunk.cut_bytes is None else (1 << -(-chunk.cut_bytes // BLOCK_BYTES)) - 1


async def reported_data_map(shared: Shared, chunk: ChunkLocation) -> int | None:
    """As `data_map`, but None if no replica answers."""
    own = await stored_blocks(shared, chunk)
    return None if own is None else visible_blocks(chunk, own)


def visible_blocks(chunk: ChunkLocation, stored: int) -> int:
    """Return the blocks in which readers find data, given those that the chunk itself stores."""
    return (stored | overlays.borrowed(chunk)) & _before_truncation(chunk)


async def stored_blocks(shared: Shared, chunk: ChunkLocation) -> int | None:
    """Return the blocks for which the chunk itself stores data; None if no replica answers."""
    if chunk.fresh:
        return 0
    received = await ask_any(
        shared, chunk, GetDataMap(chunk.handle, chunk.version, chunk.recipe, chunk.token)
    )
    return None if received is None else bitmaps.decode(received.message.blocks)


async def ask_any(shared: Shared, chunk: ChunkLocation, question: Message) -> Received | None:
    """Return the answer of the first of the chunk's servers that has one."""
    timeout_s = shared.limits.read_timeout_s
    for replica in shared.servers.order(chunk.replicas, chunk.handle):
        try:
            return await shared.pool.call(
                replica.address, question, timeout_s=timeout_s, silence_s=timeout_s
            )
        except Failure as failure:
            log.debug("chunk %x: %s: %s", chunk.handle, replica.address, failure.message)
            if failure.code in SILENT:
                shared.servers.failed(replica.server)
    return None


def seek(ranges: list[Range], offset: int, whence: int, size_bytes: int) -> int:
    """Return where the next data or hole begins from `offset` on. `ranges` are those with data.

    Raises ENXIO behind the end, and where no data follows.
    """
    if not 0 <= offset < size_bytes:
        raise os_failure(errno.ENXIO, f"offset {offset} of {size_bytes}")
    for start, stop in ranges:
        if stop <= offset:
            continue
        if whence == os.SEEK_DATA:
            return max(start, offset)
        if start > offset:
            return offset
        offset = stop
    if whence == os.SEEK_DATA:
        raise os_failure(errno.ENXIO, f"no data from {offset} on")
    return min(offset, size_bytes)


async def seek_in_chunks(
    shared: Shared, inode: int, offset: int, whence: int, size_bytes: int
) -> int:
    """As `seek`, in a file whose data is in chunks. Asks for no more of them than it needs."""
    found: list[Range] = []
    reached = offset  # the end of the data that begins at `offset`
    async for start, stop in _data_from(shared, inode, max(offset, 0), size_bytes):
        if offset < stop and start < size_bytes:
            found.append((start, stop))
            if whence == os.SEEK_DATA or start > reached:
                break
            reached = stop
    return seek(found, offset, whence, size_bytes)


async def _data_from(
    shared: Shared, inode: int, offset: int, size_bytes: int
) -> AsyncIterator[Range]:
    """Yield the file's ranges with data in order, beginning with the chunk of `offset`."""
    index = offset // CHUNK_BYTES
    while index * CHUNK_BYTES < size_bytes:
        found, index = await next_chunks(shared, inode, index)
        for chunk in found.chunks:
            start = chunk.index * CHUNK_BYTES
            for first, stop in runs(await data_map(shared, chunk)):
                yield start + first * BLOCK_BYTES, min(start + stop * BLOCK_BYTES, size_bytes)


async def next_chunks(shared: Shared, inode: int, index: int) -> tuple[ChunkMap, int]:
    """Return some chunks from that index on, and the index at which to continue."""
    asked = GetChunks(inode, index, CHUNKS_MAX, skips_hole=True)
    found = await shared.leader.call(asked, ChunkMap)
    index = found.chunks[0].index if found.chunks else INDEX_END
    return found, index + CHUNKS_MAX


async def chunks_with_data(shared: Shared, row: Attributes) -> Collection[int]:
    """Return the indexes of the file's chunks, perhaps with some holes, to sync all of its data.

    In a very long file the search ends with as many blocks as the file has: the hole behind them
    may be nearly endless.
    """
    count = -(-row.size_bytes // CHUNK_BYTES)
    if count <= shared.limits.sync_chunks:
        return range(count)
    found: list[int] = []
    blocks = -(-row.allocated_bytes // BLOCK_BYTES)
    index = 0
    while index < count and blocks > 0:
        page, index = await next_chunks(shared, row.inode, index)
        found += [chunk.index for chunk in page.chunks]
        blocks -= sum(chunk.blocks for chunk in page.chunks)
    return found
