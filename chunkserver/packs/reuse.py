"""Lets a new recipe take over segments from the recipes of its sources, without reading them (P16).

A *source* is a packed base of an overlay, or the chunk itself if it is packed again. A segment is
taken over only if all its bytes are read from that source, at the same place in the chunk. So it
holds nothing that was overwritten or truncated, and the new recipe reads those bytes from the same
item as the chunk does now. Everything else is a *gap*, which is read, cut and read back as usual.

Offsets are in the chunk's data: its blocks one after the other, without the holes.
"""

from collections import Counter
from collections.abc import Collection, Iterable, Iterator, Mapping

from chunkserver.packs.reader import PackReader
from dfs.layout import BLOCK_BYTES
from dfs.messages.metadata import ChunkLocation
from dfs.messages.packs import OLDER_PACKS_MAX
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.recipes import Part, Recipe, Shape

Placed = dict[int, Part]  # by offset


async def offered(reader: PackReader, chunk: ChunkLocation, shape: Shape) -> Placed:
    """Return the segments that a recipe with this shape may take over. Raises Failure."""
    sources = [(one.base, bitmaps.decode(one.blocks)) for one in chunk.bases]
    sources.append((chunk, bitmaps.ALL_BLOCKS & ~sum(blocks for _, blocks in sources)))
    found: Placed = {}
    for source, blocks in sources:
        if source.recipe is not None:
            found.update(_within(await reader.recipe(source.handle, source.recipe), blocks, shape))
    return found


def _within(source: Recipe, blocks: int, shape: Shape) -> Iterator[tuple[int, Part]]:
    """Yield the source's segments that lie wholly in these blocks, with their new offsets."""
    end_bytes = min(source.shape.length_bytes, shape.length_bytes)
    for first, last in bitmaps.runs(blocks) if source.adds_up else ():
        start, stop = first * BLOCK_BYTES, min(last * BLOCK_BYTES, end_bytes)
        has_other_holes = (source.shape.blocks ^ shape.blocks) & bitmaps.touched(start, stop)
        if start >= stop or has_other_holes:
            continue
        parts, skipped = source.covering(start, stop)
        begin, end = shape.data_before(start), shape.data_before(stop)
        for at, part in _placed(parts, begin - skipped):
            if begin <= at and at + part.length_bytes <= end:
                yield at, part


def _placed(parts: Iterable[Part], at: int) -> Iterator[tuple[int, Part]]:
    for part in parts:
        yield at, part
        at += part.length_bytes


def in_best_packs(parts: Placed, usable: Collection[int]) -> Placed:
    """Return those in the usable packs that have most of them. A chunk may use only a few packs."""
    gains = Counter[int]()
    for part in parts.values():
        if part.pack in usable:
            gains[part.pack] += part.length_bytes
    best = dict(gains.most_common(OLDER_PACKS_MAX))
    return {at: part for at, part in parts.items() if part.pack in best}


def taken_by(recipe: Recipe, offers: Mapping[int, Part]) -> Placed:
    """Return the offered segments that the recipe has at their place."""
    return {at: part for at, part in _placed(recipe.parts, 0) if offers.get(at) == part}


class Gaps:
    """The data of a chunk that is in none of the segments `taken`.

    `shape` is that of the chunk with only the blocks which have such data.
    """

    def __init__(self, whole: Shape, taken: Mapping[int, Part]) -> None:
        runs = bitmaps.runs(whole.blocks)
        self._numbers = [block for first, stop in runs for block in range(first, stop)]
        self._ranges: list[tuple[int, int]] = []
        end = blocks = 0
        for at in (*sorted(taken), whole.data_bytes):
            if end < at:
                self._ranges.append((end, at))
                blocks |= bitmaps.touched(self._in_chunk(end), self._in_chunk(at - 1) + 1)
            end = at + taken[at].length_bytes if at in taken else at
        self.shape = whole._replace(blocks=whole.blocks & blocks)

    def _in_chunk(self, at: int) -> int:
        """Return the offset in the chunk of a byte of its data."""
        return self._numbers[at // BLOCK_BYTES] * BLOCK_BYTES + at % BLOCK_BYTES

    def split(self, data: bytearray) -> Iterator[tuple[int, memoryview]]:
        """Yield offset and bytes of each gap, given the blocks of `shape`."""
        for start, stop in self._ranges:
            first = self.shape.data_before(self._in_chunk(start))
            yield start, memoryview(data)[first : first + stop - start]
