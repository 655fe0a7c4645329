"""Changes the cache file, in a worker thread and under the file's lock.

Invariants:
- The file never grows beyond its limit, and it shrinks while its disk lacks the reserve.
- Space is reused a segment at a time. Raising its generation ends all entries that lead there.
- Nothing is remembered between two updates, so any number of processes can take turns.

A full cache admits a block only at its second miss, and only if the least recently used segment
has been idle for much longer than lay between the two. So a scan displaces nothing, and a loop over
more data than fits keeps the part that it has. A segment that is idle for a day always gives way.
A segment counts as used when half of its size has been read: one hot block does not keep it.
"""

import logging
import struct
from collections import Counter
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass, field
from typing import NamedTuple

from msgspec.structs import replace

from dfs.client.disk_cache import format as formats
from dfs.client.disk_cache.file import CacheFile
from dfs.client.disk_cache.format import (
    BUCKET_BYTES,
    CHECKSUM_BYTES,
    ENTRY_BYTES,
    SEGMENT_ROW,
    UNFROZEN,
    Entry,
    Header,
    Layout,
)
from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK
from dfs.runtime.disk import DiskSpace
from dfs.runtime.network import Buffer

log = logging.getLogger(__name__)

RESERVE_FRACTION, RESERVE_MAX_BYTES = 0.1, 10 << 30  # of the disk, to be kept free
IDLE_MS = 86_400_000
IDLE_FACTOR = 4  # with less, a loop in random order evicts much of what it is about to read
SAME_USE_MS = 1000  # misses of a block within this time count as one
_EMPTY_ENTRY = bytes(ENTRY_BYTES)
_PADDING = memoryview(bytes(formats.PAGE_BYTES))
_GENERATION, _USED_MS, _READ_BYTES, _COLUMNS = range(4)  # of a segment's row


class Blocks(NamedTuple):
    """Consecutive blocks of a chunk, of which the last may be short."""

    key: bytes
    first: int
    stamp: bytes
    data: memoryview
    checksums: bytes


@dataclass(slots=True)
class Batch:
    """What one client has collected for its next update."""

    blocks: list[Blocks] = field(default_factory=list)
    data_bytes: int = 0
    erased: dict[bytes, None] = field(default_factory=dict)  # keys of chunks
    read_bytes: Counter[int] = field(default_factory=Counter)  # by segment
    hit_bytes: int = 0
    miss_bytes: int = 0


@contextmanager
def locked(cache: CacheFile) -> Iterator[None]:
    """Hold the file's lock. Raises BlockingIOError if another client has it."""
    cache.file.lock()
    try:
        yield
    finally:
        cache.file.unlock()


def empty(cache: CacheFile, limit_bytes: int) -> Header:
    """Drop all contents, for all processes at once. The caller holds the lock."""
    header = Header(limit_bytes)
    cache.file.truncate(0)
    cache.file.pwrite([header.encode()], 0)
    cache.layout = Layout(limit_bytes)
    return header


def used_bytes(header: Header) -> int:
    """Return the space that blocks take, including outdated ones."""
    return header.segments * Layout(header.limit_bytes).segment_bytes - header.head_free_bytes


def spare_bytes(space: DiskSpace) -> int:
    """Return by how much a cache may grow on that disk. Negative if it has to shrink."""
    return space.free_bytes - min(int(space.total_bytes * RESERVE_FRACTION), RESERVE_MAX_BYTES)


class Update:
    """One turn at the file. The caller holds the lock.

    With `warming_since_ms`, blocks displace whatever was not used since then.
    """

    def __init__(
        self,
        cache: CacheFile,
        header: Header,
        space: DiskSpace,
        now_ms: int,
        warming_since_ms: int = 0,
    ) -> None:
        self._cache, self._file, self.header = cache, cache.file, header
        self._layout = layout = cache.layout = Layout(header.limit_bytes)
        self._now_ms, self._warming_since_ms = now_ms, warming_since_ms
        self._has_space = spare_bytes(space) >= 0
        affordable = header.segments + spare_bytes(space) // layout.segment_bytes
        self._segments_max = max(0, min(layout.segments_max, affordable))
        self._rows: dict[int, list[int]] = {}  # those that were read
        self._changed_rows: dict[int, None] = {}
        self._used_ms: list[int] = []  # of all segments, once a victim is needed
        self._victim: int | None = None
        self._unwritten: list[Buffer] = []  # adjacent data, which one call will write
        self._unwritten_start = self._unwritten_stop = 0
        self.stored_bytes = self.skipped_bytes = 0

    def apply(self, batch: Batch) -> None:
        """Carry the batch out. Raises OSError."""
        header, before = self.header, self.header.encode()
        header.hit_bytes += batch.hit_bytes
        header.miss_bytes += batch.miss_bytes
        self._shrink()
        for segment, read_bytes in batch.read_bytes.items():
            self._note_use(segment, read_bytes)
        for blocks in batch.blocks:
            self._store(blocks)
        self._write_data()
        for key in batch.erased:
            self._erase(key)
        for segment in self._changed_rows:
            row = SEGMENT_ROW.pack(*self._rows[segment])
            self._file.pwrite([row], self._layout.row_offset(segment))
        if header.encode() != before:
            self._file.pwrite([header.encode()], 0)

    # -- segments

    def _row(self, segment: int) -> list[int]:
        if segment not in self._rows:
            offset = self._layout.row_offset(segment)
            data = self._cache.bytes_at(offset, SEGMENT_ROW.size, wait=True)
            self._rows[segment] = list(SEGMENT_ROW.unpack(data))
        return self._rows[segment]

    def _note_use(self, segment: int, read_bytes: int) -> None:
        if not 0 <= segment < self.header.segments:
            return
        row = self._row(segment)
        row[_READ_BYTES] += read_bytes
        if self._warming_since_ms or 2 * row[_READ_BYTES] >= self._layout.segment_bytes:
            row[_USED_MS], row[_READ_BYTES] = self._now_ms, 0
        self._changed_rows[segment] = None

    def _renew(self, segment: int) -> None:
        """End the entries of a segment."""
        generation = (self._row(segment)[_GENERATION] + 1) % formats.GENERATION_END
        self._rows[segment] = [generation, self._now_ms, 0]
        self._changed_rows[segment] = None
        self._victim = None

    def _shrink(self) -> None:
        header = self.header
        if header.segments <= self._segments_max:
            return
        self._file.truncate(self._layout.segment_offset(self._segments_max))
        for segment in range(self._segments_max, header.segments):
            self._renew(segment)
            header.evicted_bytes += self._layout.segment_bytes
        header.segments = self._segments_max
        if header.head >= header.segments:
            header.head_free_bytes = 0

    def _least_recently_used(self) -> int:
        """A time far in the future comes from damage or a wrong clock, and counts as long ago."""
        if self._victim is None:
            if not self._used_ms:
                count, offset = self.header.segments, self._layout.row_offset(0)
                table = self._cache.bytes_at(offset, count * SEGMENT_ROW.size, wait=True)
                numbers = struct.unpack(f"<{count * _COLUMNS}Q", table)
                self._used_ms = list(numbers[_USED_MS::_COLUMNS])
            times = self._used_ms
            for segment in self._changed_rows:
                if segment < len(times):
                    times[segment] = self._rows[segment][_USED_MS]
            latest = max(times)
            self._victim = times.index(latest if latest > self._now_ms + IDLE_MS else min(times))
        return self._victim

    def _append(self, data: memoryview) -> int:
        """Put a block at the head, and return its position."""
        header, layout = self.header, self._layout
        padded_bytes = formats.whole_pages(len(data))
        if header.head_free_bytes < padded_bytes:
            if header.segments < self._segments_max:
                header.head = header.segments
                header.segments += 1
            else:
                header.head = self._least_recently_used()
                header.evicted_bytes += layout.segment_bytes
            self._renew(header.head)
            header.head_free_bytes = layout.segment_bytes
        position = layout.segment_offset(header.head + 1) - header.head_free_bytes
        header.head_free_bytes -= padded_bytes
        if self._row(header.head)[_USED_MS] != self._now_ms:
            self._note_use(header.head, layout.segment_bytes)
            self._victim = None
        if position != self._unwritten_stop:
            self._write_data()
            self._unwritten_start = position
        # Whole pages, so that the kernel need not read the old ones.
        self._unwritten += data, _PADDING[: padded_bytes - len(data)]
        self._unwritten_stop = position + padded_bytes
        return position

    def _write_data(self) -> None:
        if self._unwritten:
            self._file.pwrite(self._unwritten, self._unwritten_start)
        self._unwritten = []
        self._unwritten_start = self._unwritten_stop

    # -- entries

    def _store(self, blocks: Blocks) -> None:
        if not (self._has_space and self._segments_max):  # even a ghost may take a page
            self.skipped_bytes += len(blocks.data)
            return
        count = len(blocks.checksums) // CHECKSUM_BYTES
        offset = self._layout.bucket_offset(blocks.key, blocks.first)
        buckets = self._cache.bytes_at(offset, count * BUCKET_BYTES, wait=True)
        for number in range(count):
            data = blocks.data[number * BLOCK_BYTES : (number + 1) * BLOCK_BYTES]
            ghost = Entry(
                key=blocks.key,
                block=blocks.first + number,
                length_bytes=0,
                generation=0,
                position=self._now_ms,
                stamp=blocks.stamp,
                checksum=blocks.checksums[number * CHECKSUM_BYTES : (number + 1) * CHECKSUM_BYTES],
            )
            slot = formats.find_slot(buckets, number, blocks.key)
            old = None if slot is None else formats.entry_at(buckets, slot)
            if slot is None:
                slot = self._free_slot(buckets, number)
            buckets[slot : slot + ENTRY_BYTES] = self._entry_for(ghost, data, old).encode()
        self._write_data()
        self._file.pwrite([buckets], offset)

    def _entry_for(self, ghost: Entry, data: memoryview, old: Entry | None) -> Entry:
        """Store the block if it is needed and admitted. Returns the entry that replaces `old`."""
        if old is not None and self._holds(old, data):
            if old.length_bytes == len(data):
                return replace(old, block=ghost.block, stamp=ghost.stamp)
            if old.stamp == ghost.stamp != UNFROZEN:  # the reader has fetched only its beginning
                return old
        missed_ms = old.position if old is not None and not old.length_bytes else None
        # A block that changes between two reads would cost each of them a vain comparison.
        is_changing = old is not None and ghost.stamp == UNFROZEN and old.checksum != ghost.checksum
        if (self._warming_since_ms or not is_changing) and self._admits(missed_ms):
            position = self._append(data)
            self.stored_bytes += len(data)
            generation = self._row(self.header.head)[_GENERATION] % formats.GENERATION_END
            return replace(ghost, length_bytes=len(data), generation=generation, position=position)
        self.skipped_bytes += len(data)
        if missed_ms is not None and 0 <= self._now_ms - missed_ms < SAME_USE_MS:
            return replace(ghost, position=missed_ms)
        return ghost

    def _admits(self, missed_ms: int | None) -> bool:
        """`missed_ms`: when the block was last missed, if that is known."""
        if self.header.segments < self._segments_max:
            return True
        used_ms = self._row(self._least_recently_used())[_USED_MS]
        idle_ms = self._now_ms - used_ms
        if self._warming_since_ms and idle_ms >= 0:
            return used_ms < self._warming_since_ms
        if abs(idle_ms) > IDLE_MS:
            return True
        if missed_ms is None:
            return False
        return SAME_USE_MS <= self._now_ms - missed_ms < idle_ms / IDLE_FACTOR

    def _is_live(self, entry: Entry) -> bool:
        segment = self._layout.segment_at(entry.position)
        if not (entry.length_bytes and 0 <= segment < self.header.segments):
            return False
        return self._row(segment)[_GENERATION] == entry.generation

    def _holds(self, entry: Entry, data: memoryview) -> bool:
        """Whether the entry's block is intact, and begins with these bytes."""
        if not self._is_live(entry):
            return False
        stored = bytearray(entry.length_bytes)
        try:
            is_intact = self._cache.read([entry], memoryview(stored), wait=True)
        except OSError as error:
            log.debug("an unreadable block of the cache is replaced: %s", error)
            return False
        return is_intact and stored.startswith(data)

    def _free_slot(self, buckets: bytearray, number: int) -> int:
        """Prefer an empty or dead entry, then the oldest ghost, then the least recently used."""
        empty_slot = formats.find_slot(buckets, number, _EMPTY_ENTRY)
        if empty_slot is not None:
            return empty_slot
        worth: dict[int, tuple[bool, int]] = {}
        for slot in range(number * BUCKET_BYTES, (number + 1) * BUCKET_BYTES, ENTRY_BYTES):
            entry = formats.entry_at(buckets, slot)
            if entry is not None and not entry.length_bytes:
                worth[slot] = False, entry.position
            elif entry is not None and self._is_live(entry):
                worth[slot] = True, self._row(self._layout.segment_at(entry.position))[_USED_MS]
            else:
                return slot
        return min(worth, key=worth.__getitem__)

    def _erase(self, key: bytes) -> None:
        """Remove a chunk's entries, and its bytes from the file."""
        offset = self._layout.bucket_offset(key, 0)
        buckets = self._cache.bytes_at(offset, BLOCKS_PER_CHUNK * BUCKET_BYTES, wait=True)
        for number in range(BLOCKS_PER_CHUNK):
            slot = formats.find_slot(buckets, number, key)
            if slot is None:
                continue
            entry = formats.entry_at(buckets, slot)
            self._file.pwrite([_EMPTY_ENTRY], offset + slot)
            if entry is not None and self._is_live(entry):
                self._file.punch(entry.position, formats.whole_pages(entry.length_bytes))
