"""A recipe: how a packed chunk is put together from segments. Pure.

The segments, one after the other, are the chunk's blocks with data; holes are left out. The recipe
is an item of a pack itself. Its format, big-endian:

    8   magic "dfsrecip"
    4   format version (1)
    8   the chunk's handle
    4   its length in bytes
    1   number of packs
    4   number of segments
    …   the blocks with data: a bitmap with one bit for each block, rounded up to whole bytes
    …   the writer's checksum of each block, as in `checksums`; for a hole that of zeros
    …   the numbers of the packs, 8 bytes each
    …   for each segment: 32 fingerprint, 4 length, 1 place in the list of packs, 2 item
"""

import struct
from bisect import bisect_right
from collections.abc import Iterator, Sequence
from itertools import accumulate
from typing import NamedTuple

from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, runs_in
from dfs.runtime.network import Buffer

MAGIC, FORMAT_VERSION = b"dfsrecip", 1
CHECKSUM_BYTES = 8
_HEAD = struct.Struct(">8sIQIBI")
_PART = struct.Struct(">32sIBH")


class Shape(NamedTuple):
    """All about a chunk's contents but the bytes. `blocks` is the bitmap of those with data."""

    length_bytes: int
    blocks: int
    checksums: bytes

    @property
    def data_bytes(self) -> int:
        return self.data_before(self.length_bytes)

    def data_before(self, offset: int) -> int:
        """Return how many bytes before that offset are in no hole."""
        block, within = divmod(offset, BLOCK_BYTES)
        whole = (self.blocks & (1 << block) - 1).bit_count()
        return whole * BLOCK_BYTES + within * (self.blocks >> block & 1)

    def ranges(self, blocks: int = -1) -> Iterator[tuple[int, int]]:
        """Yield start and stop of the data within these blocks, in bytes."""
        for first, stop in runs_in(self.blocks & blocks):
            yield first * BLOCK_BYTES, min(stop * BLOCK_BYTES, self.length_bytes)

    def checksums_of(self, start: int, stop: int) -> bytes:
        """Return the checksums of the blocks that this range touches."""
        first, end = start // BLOCK_BYTES, -(-stop // BLOCK_BYTES)
        return self.checksums[first * CHECKSUM_BYTES : end * CHECKSUM_BYTES]


class Part(NamedTuple):
    """A segment, and where it is stored."""

    fingerprint: bytes
    length_bytes: int
    pack: int
    item: int


class Recipe:
    """One chunk's recipe."""

    def __init__(self, handle: int, shape: Shape, parts: Sequence[Part]) -> None:
        self.handle, self.shape, self.parts = handle, shape, parts
        self._starts = [0, *accumulate(part.length_bytes for part in parts)]

    @property
    def adds_up(self) -> bool:
        """Whether the segments are as long as the data. If not, their positions may be wrong."""
        return self._starts[-1] == self.shape.data_bytes

    def covering(self, start: int, stop: int) -> tuple[Sequence[Part], int]:
        """Return the parts with the data of a range, and how many bytes they have before it."""
        begin, end = self.shape.data_before(start), self.shape.data_before(stop)
        if begin == end:
            return (), 0
        first, last = bisect_right(self._starts, begin) - 1, bisect_right(self._starts, end - 1)
        return self.parts[first:last], begin - self._starts[first]

    def uses(self) -> dict[int, int]:
        """Return the items of the segments as bitmaps, by pack."""
        found: dict[int, int] = {}
        for part in self.parts:
            found[part.pack] = found.get(part.pack, 0) | 1 << part.item
        return found

    def encode(self) -> bytes:
        packs = {pack: at for at, pack in enumerate(self.uses())}
        length, blocks, checksums = self.shape
        return b"".join(
            (
                _HEAD.pack(MAGIC, FORMAT_VERSION, self.handle, length, len(packs), len(self.parts)),
                blocks.to_bytes(_bitmap_bytes(length), "big"),
                checksums,
                struct.pack(f">{len(packs)}Q", *packs),
                *(_PART.pack(mark, size, packs[pack], n) for mark, size, pack, n in self.parts),
            )
        )

    @staticmethod
    def decode(data: Buffer) -> Recipe:
        """Raises Failure CORRUPT."""
        try:
            magic, version, handle, length, packs, parts = _HEAD.unpack_from(data)
            if (magic, version) != (MAGIC, FORMAT_VERSION):
                raise Failure(Code.CORRUPT, f"an item is no recipe of format {FORMAT_VERSION}")
            table_bytes = -(-length // BLOCK_BYTES) * CHECKSUM_BYTES
            rest = f">{_bitmap_bytes(length)}s{table_bytes}s{packs}Q{parts * _PART.size}s"
            blocks, checksums, *numbers, rows = struct.unpack(rest, data[_HEAD.size :])
            found = [Part(a, size, numbers[at], n) for a, size, at, n in _PART.iter_unpack(rows)]
        except (struct.error, IndexError) as error:
            raise Failure(Code.CORRUPT, f"a recipe is malformed: {error}") from None
        return Recipe(handle, Shape(length, int.from_bytes(blocks, "big"), checksums), found)


def _bitmap_bytes(length_bytes: int) -> int:
    return -(-length_bytes // (8 * BLOCK_BYTES))
