"""Changes that concern both a replica and its disk: free space, the file's name, the quarantine.

They may block, and raise OSError. `store` and `syncs` run them in the disk's lane.
"""

from collections.abc import Sequence
from typing import NamedTuple

from chunkserver.disk.datadir import DataDir
from chunkserver.disk.deferred_size import End
from chunkserver.disk.format import blocks_in
from chunkserver.disk.replica import Replica
from dfs.layout import BLOCK_BYTES


class Part(NamedTuple):
    """Data for one range of a chunk. `checksums` are packed as in `dfs.rules.chunk.checksums`."""

    offset: int
    data: memoryview
    checksums: bytes


def span(parts: Sequence[Part]) -> tuple[int, int]:
    """Return the offset and the length of the range from the first part to the last."""
    return parts[0].offset, parts[-1].offset + len(parts[-1].data) - parts[0].offset


def datasync(directory: DataDir, handle: int, replica: Replica, number: int) -> None:
    if number:
        replica.datasync()
    directory.sync_entry(handle)


def truncate(directory: DataDir, generation: int, length_bytes: int, replica: Replica) -> None:
    replica.truncate(generation, length_bytes)
    directory.sync_entry(replica.handle)


def set_blocks_aside(directory: DataDir, blocks: int, replica: Replica) -> None:
    for block in blocks_in(blocks):
        directory.quarantine_block(replica.handle, block, replica.salvage(block))


def put_zeros(directory: DataDir, first: int, stop: int, replica: Replica) -> None:
    more = stop * BLOCK_BYTES - replica.length_bytes
    if more > 0:
        directory.take(min(more, (stop - first) * BLOCK_BYTES))
    replica.put_zeros(first, stop)


def write(directory: DataDir, parts: Sequence[Part], end: End, replica: Replica) -> None:
    for offset, data, checksums in parts if len(parts) == 1 else _patch(parts, replica):
        more = offset + len(data) - replica.length_bytes
        if more > 0:
            directory.take(min(more, len(data)), replica.handle)
        replica.write(offset, data, checksums)
    if end.note:
        replica.store_deferred_size(end)


def _patch(parts: Sequence[Part], replica: Replica) -> list[Part]:
    """Write the small overwrites together. Returns the other parts."""
    pieces, others, whole = [], [], replica.length_bytes // BLOCK_BYTES
    for part in parts:
        (block, within), length = divmod(part.offset, BLOCK_BYTES), len(part.data)
        if block < whole and length < BLOCK_BYTES and within + length <= BLOCK_BYTES:
            pieces.append((part.offset, part.data))
        else:
            others.append(part)
    if pieces:
        replica.patch(pieces)
    return others
