"""One client's use of the disk cache: which blocks it trusts, and which it stores.

The cache knows chunks, not files. Callers apply overlay maps and pending truncations first, from a
chunk map that is current under their lease.

Invariants:
- A block is used only if it has the stamp that its chunk has now, or if it agrees with a checksum
  table that the caller has fetched under its present lease (C2). Its bytes are verified (C5).
- Nothing is stored that is not the chunk's own: no borrowed block, no byte beyond a pending
  truncation, no zeros for what lies beyond a replica's end.
- No call raises an error of the disk, or lets the event loop wait for it.
- A sick disk is not read at all (`health`).
"""

import logging
from collections.abc import Callable, Sequence
from contextlib import suppress
from functools import partial

import trio

from dfs import config as configuration
from dfs.client.chunks import overlays
from dfs.client.disk_cache import format as formats
from dfs.client.disk_cache import validation
from dfs.client.disk_cache.format import CHECKSUM_BYTES, UNFROZEN, Entry
from dfs.client.disk_cache.updater import Updater
from dfs.client.disk_cache.validation import TableFetcher
from dfs.client.disk_cache.writing import Blocks
from dfs.layout import BLOCK_BYTES
from dfs.messages.metadata import ChunkLocation
from dfs.net.rpc.buffers import BufferPool
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.checksums import piece_checksums
from dfs.runtime import Env
from dfs.runtime.network import Buffer

log = logging.getLogger(__name__)


ERASED_MAX = 1024  # chunks in one batch


def is_current(entries: list[Entry], location: ChunkLocation, table: bytes = b"") -> bool:
    """Whether the chunk has these blocks now, by their stamps or else by its checksum table."""
    stamp = formats.stamp_of(location)
    if stamp != UNFROZEN and all(entry.stamp == stamp for entry in entries):
        return True
    return bool(table) and validation.agree(entries, table)


class DiskCache:
    """The cache of a client that has a `cache_dir`. Ranges are within a chunk, and not empty."""

    def __init__(
        self,
        env: Env,
        config: configuration.Client,
        nursery: trio.Nursery,
        tables: TableFetcher,
        buffers: BufferPool,
    ) -> None:
        self._env, self._config, self._tables, self._buffers = env, config, tables, buffers
        self.updater = Updater(env, config, nursery)
        self.meter = self.updater.meter
        self._health = self.updater.health

    def accepts(self, location: ChunkLocation) -> bool:
        """Whether blocks of that chunk may be in the cache."""
        return location.founding > 0 and (not location.has_key or self._config.cache_dir_encrypted)

    # -- without waiting

    def has(self, location: ChunkLocation, offset: int, length_bytes: int) -> bool:
        """Whether a read of that range will probably need no server. This is a hint."""
        entries = self._find_at_once(location, offset, length_bytes) if location.shared else None
        return entries is not None and is_current(entries, location)

    def _find_at_once(
        self, location: ChunkLocation, offset: int, length_bytes: int
    ) -> list[Entry] | None:
        """Like `find`, but None as well if that would have to wait."""
        file = self.updater.file
        if file is None or not self.accepts(location) or self._health.is_sick():
            return None
        try:
            return file.find(formats.key_of(location), offset, offset + length_bytes, wait=False)
        except OSError:  # `find` waits, or counts the error
            return None

    def read_at_once(
        self, location: ChunkLocation, offset: int, length_bytes: int, table: bytes = b""
    ) -> memoryview | None:
        """Return that range if it is cached and current, and if that needs no waiting."""
        if not (location.shared or table):
            return None
        entries = self._find_at_once(location, offset, length_bytes)
        if entries is None or not is_current(entries, location, table):
            return None
        file, buffer = self.updater.file, self._buffer_for(entries)
        try:
            if file is None or not file.read(entries, buffer, wait=False):
                return None
        except OSError:  # `read` waits, or counts the error
            return None
        return self._hit(entries, buffer, location, offset, length_bytes)

    def store(self, location: ChunkLocation, offset: int, data: Buffer, checksums: bytes) -> None:
        """Offer verified bytes of a server's answer, which must not change afterwards.

        `location` is the one that the request named. The part before the first block's beginning is
        ignored. A short last block should be the end of the chunk or of the file.
        """
        if not self.accepts(location):
            return
        self.updater.start()
        view = memoryview(data)
        self.note_miss(len(view))
        if location.cut_bytes is not None and location.cut_bytes < offset + len(view):
            view = view[: max(0, location.cut_bytes - offset)]
            checksums = piece_checksums(view, offset)
        if partial_bytes := -offset % BLOCK_BYTES:
            view, checksums = view[partial_bytes:], checksums[CHECKSUM_BYTES:]
            offset += partial_bytes
        if view and not overlays.borrowed(location) & bitmaps.touched(offset, offset + len(view)):
            self._add(location, offset // BLOCK_BYTES, view, checksums)

    def note_miss(self, length_bytes: int) -> None:
        """Count bytes that came from a server. `store` does so by itself."""
        self.meter.miss_bytes += length_bytes
        self.updater.batch.miss_bytes += length_bytes

    def _add(self, location: ChunkLocation, first: int, data: memoryview, checksums: bytes) -> None:
        key, stamp = formats.key_of(location), formats.stamp_of(location)
        self.updater.add(Blocks(key, first, stamp, data, checksums))

    # -- with waiting

    async def find(
        self, location: ChunkLocation, offset: int, length_bytes: int
    ) -> list[Entry] | None:
        """Return the entries for all of that range, whether they are current or not.

        If the chunk has got a key since they were stored, it is erased from the cache instead.
        """
        if location.founding <= 0:
            return None
        if not self.updater.has_tried.is_set():
            await self._open()
        file, key = self.updater.file, formats.key_of(location)
        if file is None:
            return None
        stop = offset + length_bytes
        if self.accepts(location):
            return await self._on_disk(partial(file.find, key, offset, stop))
        is_cached = await self._on_disk(partial(file.has_any, key, offset, stop))
        if is_cached and len(self.updater.batch.erased) < ERASED_MAX:
            self.updater.batch.erased[key] = None
            self.updater.changed()
        return None

    async def tables(self, chunks: Sequence[ChunkLocation]) -> list[bytes]:
        """Return the chunks' present checksum tables, for `is_current`."""
        self.meter.validations += len(chunks)
        return await self._tables.fetch(chunks)

    async def read(
        self, entries: list[Entry], location: ChunkLocation, offset: int, length_bytes: int
    ) -> memoryview | None:
        """Return the range for which these entries were found. They must be current."""
        file, buffer = self.updater.file, self._buffer_for(entries)
        if file is None:
            return None
        is_intact = await self._on_disk(partial(file.read, entries, buffer), is_data=True)
        self.meter.errors += is_intact is False
        return self._hit(entries, buffer, location, offset, length_bytes) if is_intact else None

    async def read_many(
        self, wanted: Sequence[tuple[ChunkLocation, int, int]]
    ) -> list[memoryview | None]:
        """Return each (chunk, offset, length) that is cached and current. Validates all at once.

        The result is as good as an answer of the chunks' servers to a request of this moment.
        """
        found = [await self.find(*one) for one in wanted]
        doubtful = {
            number: wanted[number][0]
            for number, entries in enumerate(found)
            if entries and not is_current(entries, wanted[number][0])
        }
        tables = dict(zip(doubtful, await self.tables(list(doubtful.values())), strict=True))
        results: list[memoryview | None] = [None] * len(wanted)
        for number, entries in enumerate(found):
            if entries and is_current(entries, wanted[number][0], tables.get(number, b"")):
                results[number] = await self.read(entries, *wanted[number])
        return results

    async def load(self, location: ChunkLocation, offset: int, length_bytes: int) -> None:
        """Bring what is cached of that range into the page cache. This is a hint."""
        file, stop = self.updater.file, offset + length_bytes
        if file is None or not self.accepts(location):
            return
        last = self._find_at_once(location, stop - 1, 1)
        with suppress(OSError):  # the read will meet it, too
            if last is None or not file.is_loaded(last):
                await self._in_thread(partial(file.load, formats.key_of(location), offset, stop))

    # -- inside

    def _buffer_for(self, entries: list[Entry]) -> memoryview:
        return self._buffers.lend((len(entries) - 1) * BLOCK_BYTES + entries[-1].length_bytes)

    def _hit(
        self,
        entries: list[Entry],
        blocks: memoryview,
        location: ChunkLocation,
        offset: int,
        length_bytes: int,
    ) -> memoryview:
        """Count a hit, and return its part of the blocks."""
        updater, batch = self.updater, self.updater.batch
        self.meter.hit_bytes += length_bytes
        batch.hit_bytes += length_bytes
        if (file := updater.file) is not None:
            for entry in entries:
                batch.read_bytes[file.layout.segment_at(entry.position)] += entry.length_bytes
        updater.changed()
        if location.shared and not is_current(entries, location):
            # A table has vouched for them. With the present stamp they need none next time.
            stop = entries[0].block * BLOCK_BYTES + len(blocks)
            if location.cut_bytes is None or stop <= location.cut_bytes:
                checksums = b"".join([entry.checksum for entry in entries])
                self._add(location, entries[0].block, blocks, checksums)
        start = offset % BLOCK_BYTES
        return blocks[start : start + length_bytes].toreadonly()

    async def _open(self) -> None:
        self.updater.start()
        with self._env.clock.move_on_after(self._config.limits.cache_dir_timeout_s):
            await self.updater.has_tried.wait()
        self.updater.has_tried.set()  # no further read waits for it

    async def _on_disk[T](self, call: Callable[..., T], *, is_data: bool = False) -> T | None:
        """Make a call of `CacheFile`, in a thread if it has to wait. None if it fails."""
        if self._health.is_sick():
            return None
        try:
            with suppress(BlockingIOError):
                return call(wait=False)
            began = self._env.clock.monotonic()
            result = await self._in_thread(partial(call, wait=True))
            self._health.note_read(self._env.clock.monotonic() - began, is_data=is_data)
            return result
        except OSError as error:
            self.meter.errors += 1
            self._health.note_bad_read(error.strerror or str(error))
            log.debug("%s: the disk cache cannot be read: %s", self._env.name, error)
            return None

    async def _in_thread[T](self, work: Callable[[], T]) -> T | None:
        """Return None if the disk is too slow, or has lately been."""
        clock = self._env.clock
        if self._health.is_sick():
            return None
        timeout_s = self._config.limits.cache_dir_timeout_s
        with clock.move_on_after(timeout_s):
            return await self._env.run_abandonable(work, self._config.cache_dir)
        self.meter.errors += 1
        self._health.condemn(f"a read has not ended for {timeout_s:g} s")
        return None
