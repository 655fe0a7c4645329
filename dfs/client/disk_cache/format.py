"""The format of the cache file, `blocks.1` in the cache directory. Pure.

The file is sparse, and has four parts. Each begins at a page. Numbers are little-endian.

    header    "DFSCACHE", u32 version 1, the fields of `Header` as u64, xxh3_64 of all that
    segments  a row of three u64 for each segment: its generation, which rises when it is emptied;
              when it last counted as used (ms since 1970); the bytes read from it since then
    index     a hash table: buckets of 16 entries. A chunk's blocks have consecutive buckets
    data      the segments. Blocks are appended to one of them, each beginning at a page

An entry has 64 bytes: the chunk's key (u64 id of the founding, u64 handle), u16 block, u32 length,
u32 generation of the segment, u64 position in the file, the stamp (u64 version, u48 losses), the
writer's checksum, and xxh3_64 of all that. It stands for the first `length` bytes of the block.
A *ghost* has length 0: the block was missed and not stored, at the time in `position`.

Invariant: nothing is ever synced, and no part relies on another. An entry checks itself and its
data. So any mixture of old, new and damaged bytes gives either the right block or none.
Another version of the format has another file name.
"""

import struct
from dataclasses import astuple, dataclass

import msgspec
from xxhash import xxh3_64_digest, xxh3_64_intdigest

from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK
from dfs.messages.metadata import ChunkLocation

FILE_NAME = "blocks.1"
MAGIC, VERSION = b"DFSCACHE", 1
PAGE_BYTES = 4096
CHECKSUM_BYTES = 8
ENTRY_BYTES = 64
BUCKET_BYTES = 16 * ENTRY_BYTES
DATA_BYTES_PER_BUCKET = 128 << 10  # so files of 20 kB fill less than half of the index
SEGMENT_BYTES = 4 << 20  # unless that gives too few segments, or too many
SEGMENTS_MIN, SEGMENTS_MAX = 64, 16_384
GENERATION_END = 1 << 32

SEGMENT_ROW = struct.Struct("<3Q")
_HEADER = struct.Struct("<8sI7Q")
_KEY = struct.Struct("<QQ")
_ENTRY = struct.Struct("<16sHIIQ14s8s")
HEADER_BYTES = _HEADER.size + CHECKSUM_BYTES

# A stamp says in which state a chunk was when a block was fetched.
UNFROZEN, PACKED = bytes(14), b"\xff" * 14


def key_of(location: ChunkLocation) -> bytes:
    """Return what identifies the chunk among those of all clusters."""
    return _KEY.pack(location.founding, location.handle)


def stamp_of(location: ChunkLocation) -> bytes:
    """Return the chunk's stamp. Equal stamps mean equal bytes, except for `UNFROZEN`.

    A frozen chunk that is not synced yet can still change by a resync, which raises its version.
    """
    if location.recipe is not None:
        return PACKED
    if not location.shared:
        return UNFROZEN
    return location.version.to_bytes(8, "little") + location.losses.to_bytes(6, "little")


def whole_pages(length_bytes: int) -> int:
    """Round a length up to a multiple of the page size."""
    return length_bytes + -length_bytes % PAGE_BYTES


@dataclass(slots=True)
class Header:
    """The state of the file. The counters are those of all processes since it was last emptied."""

    limit_bytes: int
    segments: int = 0  # how many are in use; the file ends with the last of them
    head: int = 0  # the segment to which blocks are appended
    head_free_bytes: int = 0
    hit_bytes: int = 0
    miss_bytes: int = 0
    evicted_bytes: int = 0

    def encode(self) -> bytes:
        fields = _HEADER.pack(MAGIC, VERSION, *astuple(self))
        return fields + xxh3_64_digest(fields)

    @staticmethod
    def decode(data: bytearray) -> Header | None:
        """Return None if the header is missing or damaged."""
        if xxh3_64_digest(data[: _HEADER.size]) != data[_HEADER.size :]:
            return None
        magic, version, *fields = _HEADER.unpack_from(data)
        return Header(*fields) if (magic, version) == (MAGIC, VERSION) else None


class Layout:
    """Where the parts are in a file of at most `limit_bytes`."""

    def __init__(self, limit_bytes: int) -> None:
        self.limit_bytes = limit_bytes
        wanted_bytes = min(SEGMENT_BYTES, limit_bytes // SEGMENTS_MIN)
        wanted_bytes = max(wanted_bytes, limit_bytes // SEGMENTS_MAX, BLOCK_BYTES)
        self.segment_bytes = wanted_bytes + -wanted_bytes % BLOCK_BYTES
        self._first_buckets = 1 + limit_bytes // DATA_BYTES_PER_BUCKET
        self._index_offset = whole_pages(self.row_offset(limit_bytes // self.segment_bytes))
        index_bytes = (self._first_buckets + BLOCKS_PER_CHUNK) * BUCKET_BYTES
        self.data_offset = self._index_offset + whole_pages(index_bytes)
        self.segments_max = max(0, limit_bytes - self.data_offset) // self.segment_bytes

    def row_offset(self, segment: int) -> int:
        return PAGE_BYTES + segment * SEGMENT_ROW.size

    def bucket_offset(self, key: bytes, block: int) -> int:
        bucket = xxh3_64_intdigest(key) % self._first_buckets + block
        return self._index_offset + bucket * BUCKET_BYTES

    def segment_offset(self, segment: int) -> int:
        return self.data_offset + segment * self.segment_bytes

    def segment_at(self, position: int) -> int:
        return (position - self.data_offset) // self.segment_bytes


class Entry(msgspec.Struct, frozen=True, gc=False):
    """One entry of the index."""

    key: bytes
    block: int
    length_bytes: int
    generation: int
    position: int
    stamp: bytes
    checksum: bytes

    def encode(self) -> bytes:
        fields = _ENTRY.pack(*msgspec.structs.astuple(self))
        return fields + xxh3_64_digest(fields)


def entry_at(buckets: bytearray, slot: int) -> Entry | None:
    """Decode the entry at that offset. None if it is empty or damaged."""
    end = slot + _ENTRY.size
    if xxh3_64_digest(buckets[slot:end]) != buckets[end : slot + ENTRY_BYTES]:
        return None
    return Entry(*_ENTRY.unpack_from(buckets, slot))


def find_slot(buckets: bytearray, number: int, key: bytes) -> int | None:
    """Return the offset of the first entry in the bucket `number` that begins with the key."""
    start = number * BUCKET_BYTES
    end = start + BUCKET_BYTES
    while (found := buckets.find(key, start, end)) >= 0:
        if found % ENTRY_BYTES == 0:
            return found
        start = found + -found % ENTRY_BYTES
    return None
