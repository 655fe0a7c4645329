"""Fetches small files whole and in batches, mostly before a program reads them.

A predicted file goes through three steps: the leader sends its inline data or its chunk's location
with its row; a chunkserver or the disk cache supplies the chunk; the first read moves the bytes
into the read cache. After any failure the file is simply read in the ordinary way.

Invariants:
- Bytes are used only while `HeldRows` has the very location object with which they were fetched,
  under a valid lease (C2). It drops that object when the row changes or the lease is recalled.
- Nothing is fetched or kept of a file that is being written here.
- These locations never reach `ChunkLocations`. So nothing is written by one that a snapshot has
  outdated.
- No other client is recalled for a prediction, and no access is recorded.
- Unread data takes at most half of the read cache. If much of it is never read, predictions are
  ignored until enough other data has been read.
"""

import stat
from collections import OrderedDict
from collections.abc import Container, Sequence
from contextlib import suppress
from dataclasses import dataclass
from itertools import islice

import trio

from dfs.client.prefetch import whole_chunks
from dfs.client.prefetch.patterns import ReadPatterns
from dfs.client.shared import Shared
from dfs.errors import Failure
from dfs.layout import LOCATED_MAX_BYTES
from dfs.messages.common import Attributes
from dfs.messages.metadata import ChunkLocation
from dfs.messages.rows import Wanted

FILES_MAX = 1024  # that are predicted and not read yet
BATCH_FILES = 64
BATCHES_IN_FLIGHT = 3  # while no program waits for other data; else one
UNUSED_S = 30.0  # after so long a prediction counts as wrong
WAIT_S = 0.75  # for a request about other files, too, of which one may be slow
UPKEEP_S = 1.0
USED_MAX = 16_384  # chunks whose use is not reported yet
TOLERATED_BYTES = 4 << 20  # fetched in vain, before predictions are ignored
READ_PER_WASTED = 4  # so many bytes that are read make up for one that was fetched in vain


@dataclass(slots=True, eq=False)
class _File:
    inode: int
    predicted_at: float
    size_bytes: int = 0
    location: ChunkLocation | None = None
    data: memoryview | None = None
    reserved_bytes: int = 0  # in the read cache
    ahead_bytes: int = 0  # fetched before a program asked for them
    step: trio.Event | None = None  # set when the request in flight has ended


class Prefetcher:
    """The predicted files of one client. `now_open` is a live view of its open inodes."""

    def __init__(self, shared: Shared, now_open: Container[int]) -> None:
        self._shared = shared
        self._leases = shared.leases
        self._held = shared.leases.held
        self._now_open = now_open
        limits = shared.limits
        self._patterns = ReadPatterns(self._held, limits)
        self._budget_bytes = limits.cache_bytes // 2
        self._largest_bytes = min(
            LOCATED_MAX_BYTES, self._budget_bytes // 2, shared.rpc.max_payload_bytes // 2
        )
        self._files: OrderedDict[int, _File] = OrderedDict()  # the oldest first
        self._queue: OrderedDict[int, _File] = OrderedDict()  # located, and not requested yet
        self._reserved_bytes = 0
        self._batches = 0  # in flight
        self._wasted_bytes = 0  # that reads have not made up for
        self._used: list[ChunkLocation] = []
        self._has_upkeep = False

    # -- for the readers of files

    def note(self, inode: int) -> None:
        """A program begins to read the file, which is not being written here."""
        directory = self._held.directory_of(inode)
        if not directory or not self._shared.limits.contents_along:
            return
        is_cached = inode not in self._files and self._is_cached(inode)
        to_fetch, to_locate, to_enter = self._patterns.note(directory, inode, is_cached=is_cached)
        if self._wasted_bytes <= TOLERATED_BYTES:
            if to_fetch:
                self._predict([inode, *self._not_open(to_fetch)])
            for following in to_enter:
                self._shared.nursery.start_soon(self._enter, following)
        if unknown := [one for one in to_locate if self._lacks_location(one)]:
            self._shared.nursery.start_soon(self._ask_leader, unknown)

    def is_ready(self, inode: int) -> bool:
        """Whether `fetch` would have nothing to do."""
        file = self._files.get(inode)
        if file is None:
            return self._held.location(inode) is None
        return file.step is None and inode not in self._queue

    async def fetch(self, row: Attributes, offset: int) -> None:
        """Wait for the file if it is predicted. Otherwise fetch it, if that saves a request."""
        file = self._files.get(row.inode)
        if file is None:
            if offset or not self._has_one_slot(row.size_bytes) or self._is_cached(row.inode):
                return
            file = self._add(row.inode)
            self._located(file)
        while (step := file.step) is not None:
            if not await self._shared.env.clock.wait(step, WAIT_S):
                for late in [other for other in self._files.values() if other.step is step]:
                    self._discard(late)
                return
        if self._queue.get(file.inode) is file:
            del self._queue[file.inode]
            await self._fetch_chunks([file], _begin_step([file]), ahead=False)

    def take(self, inode: int) -> int:
        """Move the file's bytes into the read cache. Returns how many of them were read ahead.

        The caller has just looked at its row. Unless its data is inline, it has the file open.
        """
        file = self._files.get(inode)
        if file is None:
            return 0
        self._remove(file)
        if file.data is not None and self._is_valid(file):
            for slot, start, stop in self._shared.grid.pieces(0, len(file.data)):
                piece = (
                    file.data if stop - start == len(file.data) else bytes(file.data[start:stop])
                )
                self._shared.cache.put(inode, slot, start, piece)
            if file.ahead_bytes and file.location and len(self._used) < USED_MAX:
                self._used.append(file.location)
        elif file.location is not None:
            self._held.evict_location(inode)  # the chunk may be elsewhere by now
        self._start_batches()
        return file.ahead_bytes

    def closed(self, inode: int, *, ahead_bytes: int, read_bytes: int) -> None:
        """So much of the file was read ahead, and so much of it was read in the end."""
        is_done = 0 < ahead_bytes <= read_bytes or self._shared.disk_cache is not None
        if self._shared.kernel_caches and is_done:
            self._shared.cache.drop(inode)  # the kernel has it, and the next files need memory
        self._account(ahead_bytes=ahead_bytes, read_bytes=read_bytes)

    def _account(self, *, ahead_bytes: int, read_bytes: int) -> None:
        unused_bytes = max(0, ahead_bytes - read_bytes)
        self._shared.meter.prefetch_unused_bytes += unused_bytes
        balance = self._wasted_bytes + unused_bytes - read_bytes // READ_PER_WASTED
        self._wasted_bytes = max(0, balance)

    def drop(self, inode: int) -> None:
        """The file is about to be written here, or has been."""
        self._held.evict_location(inode)
        if file := self._files.get(inode):
            self._discard(file)

    # -- the disk cache

    def load_from_disk(self, inode: int) -> bool:
        """Copy a file that is not predicted into the read cache, if that needs no waiting."""
        disk_cache = self._shared.disk_cache
        if disk_cache is None or inode in self._files:
            return False
        location = self._held.location(inode)
        row = self._leases.attributes(inode)
        if not (location and row and self._has_one_slot(row.size_bytes)):
            return False
        if not whole_chunks.is_plain(location, row.size_bytes):
            return False
        data = disk_cache.read_at_once(location, 0, row.size_bytes)
        if data is not None:
            self._shared.cache.put(inode, 0, 0, data)
        return data is not None

    def _is_on_disk(self, file: _File) -> bool:
        disk_cache = self._shared.disk_cache
        if not (disk_cache and file.location and self._has_one_slot(file.size_bytes)):
            return False
        return disk_cache.has(file.location, 0, file.size_bytes)

    def _has_one_slot(self, size_bytes: int) -> bool:
        return 0 < size_bytes <= self._shared.grid.packet_bytes

    # -- predicted files

    def _is_valid(self, file: _File) -> bool:
        return self._held.location(file.inode) is file.location and self._leases.valid()

    def _is_cached(self, inode: int) -> bool:
        return self._held.has_contents(inode) or self._shared.cache.has(inode)

    def _is_wanted(self, inode: int) -> bool:
        if inode in self._files or self._is_cached(inode) or self._leases.is_changing(inode):
            return False
        row = self._held.attributes(inode)
        return row is None or (stat.S_ISREG(row.mode) and 0 < row.size_bytes <= self._largest_bytes)

    def _lacks_location(self, inode: int) -> bool:
        return self._held.location(inode) is None and self._is_wanted(inode)

    def _not_open(self, inodes: Sequence[int]) -> list[int]:
        return [inode for inode in inodes if inode not in self._now_open]

    async def _enter(self, directory: int) -> None:
        await self._shared.listings.fetch_beginning(directory)
        self._predict(self._not_open(self._patterns.first_files(directory)))

    def _predict(self, inodes: Sequence[int]) -> None:
        unlocated = []
        for inode in inodes:
            if len(self._files) < FILES_MAX and self._is_wanted(inode):
                file = self._add(inode)
                if self._held.location(inode) is None:
                    unlocated.append(file)
                else:
                    self._located_ahead(file)
        if unlocated:
            self._shared.nursery.start_soon(self._locate, unlocated, _begin_step(unlocated))
        self._start_batches()

    def _add(self, inode: int) -> _File:
        if not self._has_upkeep:
            self._has_upkeep = True
            self._shared.nursery.start_soon(self._upkeep)
        file = self._files[inode] = _File(inode, self._shared.env.clock.monotonic())
        return file

    def _remove(self, file: _File) -> None:
        del self._files[file.inode]
        self._queue.pop(file.inode, None)
        self._shared.cache.unreserve(file.reserved_bytes)
        self._reserved_bytes -= file.reserved_bytes

    def _discard(self, file: _File) -> None:
        self._remove(file)
        self._account(ahead_bytes=file.ahead_bytes, read_bytes=0)

    async def _upkeep(self) -> None:
        while self._files or self._used:
            await self._shared.env.clock.sleep(UPKEEP_S)
            self._expire()
            used, self._used = self._used, []
            await whole_chunks.report_use(self._shared, used)
        self._has_upkeep = False

    def _expire(self) -> None:
        limit = self._shared.env.clock.monotonic() - UNUSED_S
        while self._files and (oldest := next(iter(self._files.values()))).predicted_at < limit:
            self._discard(oldest)

    def _count_ahead(self, file: _File) -> None:
        file.ahead_bytes = file.size_bytes
        self._shared.meter.prefetched_bytes += file.size_bytes

    # -- asking the leader

    async def _locate(self, files: Sequence[_File], step: trio.Event) -> None:
        await self._ask_leader([file.inode for file in files], contents=True)
        _end_step(files, step)
        for file in files:
            if self._files.get(file.inode) is file:
                self._located_ahead(file)
        self._start_batches()

    async def _ask_leader(self, inodes: Sequence[int], *, contents: bool = False) -> None:
        wanted = [Wanted(inode, contents=contents, along=True, location=True) for inode in inodes]
        shared = self._shared
        with suppress(Failure), shared.env.clock.move_on_after(shared.limits.metadata_timeout_s):
            await shared.rows.fetch_along(wanted)

    def _located_ahead(self, file: _File) -> None:
        self._located(file)
        if self._is_on_disk(file):  # holding it in memory would gain little
            self._remove(file)

    def _located(self, file: _File) -> None:
        """Queue the file, if its chunk can simply be read."""
        row = self._leases.attributes(file.inode)
        if row is None or row.size_bytes > self._largest_bytes:
            return
        file.size_bytes = row.size_bytes
        file.location = self._held.location(file.inode)
        if self._held.has_contents(file.inode):
            self._count_ahead(file)
        elif file.location is not None and whole_chunks.is_plain(file.location, row.size_bytes):
            self._queue[file.inode] = file

    # -- asking chunkservers

    def _start_batches(self) -> None:
        most = 1 if self._shared.servers.awaited_reads else BATCHES_IN_FLIGHT
        while self._queue and self._batches < most and (batch := self._next_batch()):
            self._batches += 1
            self._shared.nursery.start_soon(self._run_batch, batch, _begin_step(batch))

    def _next_batch(self) -> list[_File]:
        """Take the first files of the queue, if there is space for them."""
        batch: list[_File] = []
        batch_bytes = 0
        for file in islice(self._queue.values(), BATCH_FILES):
            if batch and batch_bytes + file.size_bytes > self._largest_bytes // 2:
                break
            batch.append(file)
            batch_bytes += file.size_bytes
        is_over_budget = self._reserved_bytes + batch_bytes > self._budget_bytes
        if is_over_budget or not self._shared.cache.reserve(batch_bytes):
            return []
        self._reserved_bytes += batch_bytes
        for file in batch:
            del self._queue[file.inode]
            file.reserved_bytes = file.size_bytes
            self._count_ahead(file)
        return batch

    async def _run_batch(self, files: Sequence[_File], step: trio.Event) -> None:
        await self._fetch_chunks(files, step, ahead=True)
        self._batches -= 1
        self._start_batches()

    async def _fetch_chunks(self, files: Sequence[_File], step: trio.Event, *, ahead: bool) -> None:
        wanted = {
            file: whole_chunks.Chunk(file.location, file.size_bytes)
            for file in files
            if file.location is not None and self._is_valid(file)
        }
        try:
            await whole_chunks.fetch(self._shared, list(wanted.values()), ahead=ahead)
            for file, chunk in wanted.items():
                file.data = chunk.data
        finally:
            _end_step(files, step)


def _begin_step(files: Sequence[_File]) -> trio.Event:
    step = trio.Event()
    for file in files:
        file.step = step
    return step


def _end_step(files: Sequence[_File], step: trio.Event) -> None:
    for file in files:
        file.step = None
    step.set()
