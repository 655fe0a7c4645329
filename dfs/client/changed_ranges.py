"""Finds the bytes in which two files differ, such as the states of one file in two snapshots.

Chunks that both share are not read. The others are read on both sides, and compared by blocks.
"""

from __future__ import annotations

from contextlib import AsyncExitStack
from typing import TYPE_CHECKING, NamedTuple

from dfs.client.chunks.holes import next_chunks
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.common import ROOT

if TYPE_CHECKING:
    from dfs.client import Client, OpenFile

READ_BYTES = 4 << 20
Range = tuple[int, int]  # offset and length


class Delta(NamedTuple):
    """A copy of the old file becomes the new one if it gets this size, and these ranges of it."""

    size_bytes: int
    ranges: list[Range]


async def changed_ranges(client: Client, old: int, new: int) -> Delta:
    """Compare two inodes."""
    found = list[Range]()
    async with AsyncExitStack() as stack:
        files = []
        for inode in (old, new):
            files.append(await client.open_file(inode, ROOT, write=False))
            stack.push_async_callback(files[-1].close)
        size_bytes = files[1].size_bytes
        for index in await _other_chunks(client, old, new, size_bytes):
            stop = min(size_bytes, (index + 1) * CHUNK_BYTES)
            for start in range(index * CHUNK_BYTES, stop, READ_BYTES):
                length = min(READ_BYTES, stop - start)
                before, after = [await _read(file, start, length) for file in files]
                for at in range(0, length, BLOCK_BYTES):
                    if before[at : at + BLOCK_BYTES] != after[at : at + BLOCK_BYTES]:
                        _add(found, start + at, min(BLOCK_BYTES, length - at))
    return Delta(size_bytes, found)


async def _other_chunks(client: Client, old: int, new: int, size_bytes: int) -> list[int]:
    """The first chunk always counts if it has no handle, since the masters may have its bytes."""
    await client.commit()
    sides = dict[int, object](), dict[int, object]()
    for inode, side in zip((old, new), sides, strict=True):
        index = 0
        while index * CHUNK_BYTES < size_bytes:
            found, index = await next_chunks((await client.client_of(inode)).shared, inode, index)
            for one in found.chunks:
                length = min(CHUNK_BYTES, found.size_bytes - one.index * CHUNK_BYTES)
                side[one.index] = one.handle, one.cut_bytes, length
    indexes = sorted({0, *sides[0], *sides[1]})
    return [i for i in indexes if i not in sides[0] or sides[0][i] != sides[1].get(i)]


async def _read(file: OpenFile, offset: int, length: int) -> bytes:
    """What is beyond the end reads as zeros."""
    data = bytearray()
    while len(data) < length and (piece := await file.read(offset + len(data), length - len(data))):
        data += piece
    return bytes(data.ljust(length, b"\0"))


def _add(ranges: list[Range], offset: int, length: int) -> None:
    if ranges and sum(ranges[-1]) == offset:
        ranges[-1] = ranges[-1][0], ranges[-1][1] + length
    else:
        ranges.append((offset, length))
