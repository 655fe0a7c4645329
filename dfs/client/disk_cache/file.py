"""Reads the cache file. It takes no lock, and keeps nothing of the index in memory.

Invariant: bytes are returned only if they match the checksum in an intact entry. Whether that entry
still describes the chunk is for the caller to decide.

Calls with `wait=False` are for the event loop. They raise BlockingIOError in place of waiting for
the disk. All calls may raise OSError.
"""

import logging
import weakref

from xxhash import xxh3_64_digest

from dfs.client.disk_cache import format as formats
from dfs.client.disk_cache.format import BUCKET_BYTES, SEGMENT_ROW, Entry, Header, Layout
from dfs.layout import BLOCK_BYTES
from dfs.runtime.disk import Disk, SharedFile

_log = logging.getLogger(__name__)


def _close(file: SharedFile, directory: str) -> None:
    """Lost writes become misses, as after a power loss."""
    try:
        file.close()
    except OSError as error:
        _log.info("the disk cache in %s may lack its latest blocks: %s", directory, error)


class CacheFile:
    """The open file. It is closed with the last reference, which a stuck thread may hold."""

    def __init__(self, disk: Disk, directory: str) -> None:
        self.file: SharedFile = disk.open_shared(directory, formats.FILE_NAME)
        weakref.finalize(self, _close, self.file, directory).atexit = False
        header = self.header()
        self.layout = Layout(header.limit_bytes if header else 0)

    def header(self) -> Header | None:
        return Header.decode(self.bytes_at(0, formats.HEADER_BYTES, wait=True))

    def bytes_at(self, offset: int, length_bytes: int, *, wait: bool) -> bytearray:
        """Return that range of the file, with zeros beyond its end."""
        data = bytearray(length_bytes)
        self._fill(memoryview(data), offset, wait)
        return data

    def find(self, key: bytes, start: int, stop: int, *, wait: bool) -> list[Entry] | None:
        """Return the entries of the blocks with a chunk's bytes [start, stop), if all are here."""
        layout = self.layout
        first = start // BLOCK_BYTES
        count = -(-stop // BLOCK_BYTES) - first
        buckets = self.bytes_at(layout.bucket_offset(key, first), count * BUCKET_BYTES, wait=wait)
        entries = []
        last_segment = generation = -1
        for number in range(count):
            slot = formats.find_slot(buckets, number, key)
            entry = None if slot is None else formats.entry_at(buckets, slot)
            if entry is None or entry.block != first + number:
                return None
            if entry.length_bytes < min(BLOCK_BYTES, stop - entry.block * BLOCK_BYTES):
                return None
            segment = layout.segment_at(entry.position)
            if segment != last_segment and segment >= 0:
                row = self.bytes_at(layout.row_offset(segment), SEGMENT_ROW.size, wait=wait)
                last_segment, generation = segment, SEGMENT_ROW.unpack(row)[0]
            if entry.generation != generation:
                return None
            entries.append(entry)
        return entries

    def has_any(self, key: bytes, start: int, stop: int, *, wait: bool) -> bool:
        """Whether the index names any of the blocks with a chunk's bytes [start, stop)."""
        first = start // BLOCK_BYTES
        count = -(-stop // BLOCK_BYTES) - first
        offset = self.layout.bucket_offset(key, first)
        return key in self.bytes_at(offset, count * BUCKET_BYTES, wait=wait)

    def read(self, entries: list[Entry], buffer: memoryview, *, wait: bool) -> bool:
        """Read the blocks into the buffer, one after another. Returns whether all are intact."""
        done = 0
        for position, length_bytes in _runs(entries):
            if self._fill(buffer[done : done + length_bytes], position, wait) < length_bytes:
                return False
            done += length_bytes
        return are_intact(entries, buffer)

    def is_loaded(self, entries: list[Entry]) -> bool:
        """Whether the last byte of the blocks is in the page cache, and so probably all of them."""
        last = entries[-1].position + entries[-1].length_bytes - 1
        return bool(self.file.pread_cached(memoryview(bytearray(1)), last))

    def load(self, key: bytes, start: int, stop: int) -> None:
        """Bring that range of a chunk into the page cache."""
        for position, length_bytes in _runs(self.find(key, start, stop, wait=True) or []):
            self.file.load(position, length_bytes)

    def _fill(self, buffer: memoryview, offset: int, wait: bool) -> int:
        if wait:
            return self.file.pread_into(buffer, offset)
        got = self.file.pread_cached(buffer, offset)
        if got is None:
            raise BlockingIOError
        return got


def are_intact(entries: list[Entry], data: memoryview) -> bool:
    """Whether the blocks, which follow each other in `data`, match their writers' checksums."""
    start = 0
    for entry in entries:
        stop = start + entry.length_bytes
        if xxh3_64_digest(data[start:stop]) != entry.checksum:
            return False
        start = stop
    return True


def _runs(entries: list[Entry]) -> list[list[int]]:
    """Return the position and length of each run of blocks that are adjacent in the file."""
    runs: list[list[int]] = []
    end = -1
    for entry in entries:
        if entry.position == end:
            runs[-1][1] += entry.length_bytes
        else:
            runs.append([entry.position, entry.length_bytes])
        end = entry.position + entry.length_bytes
    return runs
