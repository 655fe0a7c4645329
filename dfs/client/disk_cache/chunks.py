"""The disk cache as one open file uses it, with the checksum tables that vouch for its blocks.

Invariants:
- A table belongs to one `ChunkLocation` object. That is replaced when another client has changed
  the file, or may have, so the table lives no longer than the file's data in memory.
- Once this client has begun to change the open file, its unfrozen chunks bypass the cache. What is
  cached of them fails the next comparison, in this process or any other.
"""

from dataclasses import dataclass, field

from dfs.client.chunks.locations import ChunkLocations
from dfs.client.disk_cache.cache import DiskCache, is_current
from dfs.client.disk_cache.format import CHECKSUM_BYTES
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.metadata import ChunkLocation
from dfs.runtime.lock import Lock
from dfs.runtime.network import Buffer

TABLES_KEPT = 256  # for one open file; each has up to 8 KiB


@dataclass(slots=True)
class _Table:
    location: ChunkLocation
    checksums: bytes | None = None  # None: not fetched yet
    fetching: Lock = field(default_factory=Lock)


class CachedChunks:
    """Reads and stores ranges of one file's chunks, and of their bases."""

    def __init__(self, cache: DiskCache, locations: ChunkLocations) -> None:
        self._cache, self._locations = cache, locations
        self._tables: dict[int, _Table] = {}  # by handle

    def read_at_once(
        self, location: ChunkLocation, offset: int, length_bytes: int
    ) -> memoryview | None:
        """Like `read`, but None as well if that would have to wait."""
        if not length_bytes or self._bypasses(location):
            return None
        return self._cache.read_at_once(location, offset, length_bytes, self._known_table(location))

    async def read(
        self, location: ChunkLocation, offset: int, length_bytes: int
    ) -> memoryview | None:
        """Return that range of the chunk, or None if its servers have to be asked."""
        if self._bypasses(location):
            return None
        entries = await self._cache.find(location, offset, length_bytes)
        if entries is None:
            return None
        table = b"" if is_current(entries, location) else await self._table(location)
        if not is_current(entries, location, table):
            return None
        return await self._cache.read(entries, location, offset, length_bytes)

    async def load(self, location: ChunkLocation, offset: int, length_bytes: int) -> None:
        if not self._bypasses(location):
            await self._cache.load(location, offset, length_bytes)

    def range_to_fetch(self, location: ChunkLocation, start: int, stop: int) -> tuple[int, int]:
        """Widen a missed range to whole blocks, unless the chunk may still change.

        A file's last block is completed in any case: its checksum may cover bytes beyond the end.
        """
        if self._bypasses(location) or not self._cache.accepts(location):
            return start, stop
        block_stop = stop + -stop % BLOCK_BYTES
        if location.shared:
            return start - start % BLOCK_BYTES, block_stop
        return start, block_stop if self._ends_file(location, stop) else stop

    def store(self, location: ChunkLocation, offset: int, data: Buffer, checksums: bytes) -> None:
        """Offer a server's answer. Of an unfrozen chunk only whole blocks can be compared later."""
        if self._bypasses(location) or not self._cache.accepts(location):
            return
        stop = offset + len(data)
        ends_file = self._ends_file(location, stop)
        partial_bytes = 0 if location.shared or ends_file else min(stop % BLOCK_BYTES, len(data))
        if partial_bytes:
            self._cache.note_miss(partial_bytes)
            data, checksums = memoryview(data)[:-partial_bytes], checksums[:-CHECKSUM_BYTES]
        if data:
            self._cache.store(location, offset, data, checksums)

    def invalidate(self) -> None:
        """The file may have changed, or is closed."""
        self._tables.clear()

    def _bypasses(self, location: ChunkLocation) -> bool:
        return not location.shared and self._locations.changes > 0

    def _ends_file(self, location: ChunkLocation, offset: int) -> bool:
        return location.index * CHUNK_BYTES + offset >= self._locations.committed_bytes

    def _known_table(self, location: ChunkLocation) -> bytes:
        table = self._tables.get(location.handle)
        return table.checksums or b"" if table and table.location is location else b""

    async def _table(self, location: ChunkLocation) -> bytes:
        table = self._tables.get(location.handle)
        if table is None or table.location is not location:
            if len(self._tables) >= TABLES_KEPT:
                del self._tables[next(iter(self._tables))]
            table = self._tables[location.handle] = _Table(location)
        async with table.fetching:
            if table.checksums is None:
                [table.checksums] = await self._cache.tables([location])
        return table.checksums
