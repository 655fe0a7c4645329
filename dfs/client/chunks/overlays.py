"""The maps of overlays: which chunk has which block, and what a new overlay borrows.

Pure functions. An overlay borrows each block from at most one base, and only whole blocks. It has
all other blocks itself, be they data or holes. What its replicas hold in the place of a borrowed
block means nothing. A base's own map does not matter: a map names the chunk that has the bytes.
"""

from collections.abc import Mapping
from typing import NamedTuple

from msgspec.structs import replace

from dfs.layout import BLOCK_BYTES
from dfs.messages.metadata import Borrowed, ChunkLocation
from dfs.rules.chunk import bitmaps


class Part(NamedTuple):
    """The bytes [start, stop) of a chunk are those of `source`: 0 for itself, n for base n."""

    start: int
    stop: int
    number: int
    source: ChunkLocation


def borrowed(location: ChunkLocation) -> int:
    """Return the blocks that the chunk has from its bases."""
    return sum(bitmaps.decode(one.blocks) for one in location.bases)


def without(location: ChunkLocation, blocks: int) -> ChunkLocation:
    """Return the location as it is once these blocks are not borrowed any more."""
    if not borrowed(location) & blocks:
        return location
    left = ((bitmaps.decode(one.blocks) & ~blocks, one.base) for one in location.bases)
    bases = tuple(Borrowed(bitmaps.encode(kept), base) for kept, base in left if kept)
    return replace(location, bases=bases)


def sources(location: ChunkLocation) -> list[tuple[ChunkLocation, int]]:
    """Return the chunk and then its bases, each with the blocks that are read from it."""
    own = location, bitmaps.ALL_BLOCKS & ~borrowed(location)
    return [own, *((one.base, bitmaps.decode(one.blocks)) for one in location.bases)]


def parts(location: ChunkLocation, start: int, stop: int) -> list[Part]:
    """Split a range of the chunk by where its bytes are."""
    if not location.bases:
        return [Part(start, stop, 0, location)]
    wanted = bitmaps.touched(start, stop)
    return sorted(
        Part(max(start, first * BLOCK_BYTES), min(stop, last * BLOCK_BYTES), number, source)
        for number, (source, blocks) in enumerate(sources(location))
        for first, last in bitmaps.runs(blocks & wanted)
    )


def choose_bases(offered: Mapping[int, int], sizes: Mapping[int, int]) -> dict[int, int]:
    """Return those of the `offered` blocks, by chunk, that a new overlay borrows and does not copy.

    `sizes`: how many blocks of data each chunk holds. One that is needed for less than half of them
    is given up, so bases take at most twice the space of what is borrowed. If too many are left,
    small ones are merged in such a way that a block is copied only a few times in its life.
    """
    useful = [
        handle
        for handle, blocks in offered.items()
        if blocks and 2 * blocks.bit_count() >= sizes[handle]
    ]
    useful.sort(key=lambda handle: -offered[handle].bit_count())
    if len(useful) > bitmaps.BASES_MAX:
        copied = offered[useful.pop()].bit_count()
        while useful and offered[useful[-1]].bit_count() <= copied:
            copied += offered[useful.pop()].bit_count()
    return {handle: offered[handle] for handle in useful}
