"""Returns the checksums and holes of a chunk as a reader sees it, almost without reading data.

It makes no difference whether the chunk is an overlay, is packed, or has a pending truncation. So
two chunks have equal bytes in a block if their tables have equal entries there.
"""

from typing import NamedTuple

from dfs.client.chunks import overlays
from dfs.client.chunks.holes import ask_any, data_map
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.reader import ChunkReader
from dfs.client.shared import Shared
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import ReadTable, ReplicaTable
from dfs.messages.metadata import ChunkLocation
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.checksums import checksum, unpack_checksums

_ZEROS = checksum(bytes(BLOCK_BYTES))


class BlockTable(NamedTuple):
    """One checksum for each block, of which the last may be short; and the blocks with data."""

    checksums: tuple[int, ...]
    with_data: int  # a bitmap; the other blocks are holes


async def block_table(
    shared: Shared, locations: ChunkLocations, index: int, length_bytes: int
) -> BlockTable:
    """Return the table of a chunk's first `length_bytes`, which must lie within the file.

    What this client has written must be flushed. A block is read if no stored checksum covers
    exactly its bytes, or if no server sends a table. Raises EIO if that fails.
    """
    count = -(-length_bytes // BLOCK_BYTES)
    location = await locations.for_read(index)
    known, with_data = dict[int, int](), 0
    if location is not None:
        with_data = await data_map(shared, location) & bitmaps.span(0, count)
        cut_bytes = length_bytes if location.cut_bytes is None else location.cut_bytes
        whole = with_data & bitmaps.covered(0, min(cut_bytes, length_bytes))
        for source, blocks in overlays.sources(location):
            known |= await _stored(shared, source, blocks & whole)
    reader, checksums = ChunkReader(shared, locations), []
    try:
        for block in range(count):
            length = min(BLOCK_BYTES, length_bytes - block * BLOCK_BYTES)
            if block in known:
                checksums.append(known[block])
            elif with_data >> block & 1:
                checksums.append(checksum(await reader.read(index, block * BLOCK_BYTES, length)))
            else:
                checksums.append(_ZEROS if length == BLOCK_BYTES else checksum(bytes(length)))
    finally:
        reader.leave()
    return BlockTable(tuple(checksums), with_data)


async def _stored(shared: Shared, chunk: ChunkLocation, blocks: int) -> dict[int, int]:
    """Return the stored checksums of those of the `blocks` that are whole and sound."""
    question = ReadTable(chunk.handle, chunk.version, chunk.recipe, chunk.token)
    received = await ask_any(shared, chunk, question) if blocks else None
    if received is None:
        return {}
    table: ReplicaTable = received.message
    blocks &= bitmaps.covered(0, table.length_bytes) & ~bitmaps.decode(table.damaged)
    entries = enumerate(unpack_checksums(bytes(received.payload)))
    return {block: entry for block, entry in entries if blocks >> block & 1}
