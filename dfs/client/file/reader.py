"""The read side of one open file: cache, read-ahead, and this client's own unsent writes on top.

A read sees every write that returned before it began. So a fetch lays the writes that are unsent
when it begins over what the replicas answer. A later write evicts what it covers from the cache,
and ends the sharing of fetches in flight there. They still answer the readers that wait already,
whose reads began before that write returned. But they answer no later reader, and are not cached.
"""

from collections.abc import Callable
from dataclasses import dataclass, field
from functools import cached_property

import trio

from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.packet import Packet
from dfs.client.chunks.reader import ChunkReader
from dfs.client.file.dirty import Piece
from dfs.client.file.kept_blocks import KeptBlocks
from dfs.client.shared import Shared
from dfs.config import ClientLimits
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.runtime.network import Buffer

MOST_EVICTED = 64  # slots of the cache, beyond which all of the file is evicted
NEAR_SLOTS = 2  # by how much the reads of a stream may be out of order
NEAR_READS = 3  # in a row that begin a stream, although they skip more than they read


class ReadAhead:
    """How far to read ahead of one handle: nothing for random access, ever more for sequential.

    A kernel that reads ahead has several requests in flight, in no strict order. So an offset near
    the expected one counts as sequential. Random reads also fall there by chance, but rarely
    several in a row, and each false stream costs as much as a dozen of them.
    """

    def __init__(self, limits: ClientLimits) -> None:
        self._limits = limits
        self._near_bytes = NEAR_SLOTS * limits.packet_bytes
        self._expected = self._window_bytes = self._near_reads = 0
        self.loaded = 0  # up to there a replica on this machine was asked to load its data
        self._kernel_range = range(0)  # of offsets
        self._carried = (0, 0)  # the last read that went on a lane

    def is_stream(self, start: int, stop: int) -> bool:
        """Whether a read of [start, stop) would count as sequential."""
        gap_bytes = abs(start - self._expected)
        is_likely = self._near_reads + 1 >= NEAR_READS or gap_bytes <= NEAR_SLOTS * (stop - start)
        return gap_bytes <= self._near_bytes and (is_likely or self._window_bytes > 0)

    def leave_to_kernel(self, offset: int) -> None:
        """Fetch nothing ahead for reads near that offset: the kernel does it, through a lane."""
        self._kernel_range = range(offset - self._near_bytes, offset + self._near_bytes // 2)
        self._window_bytes = min(self._window_bytes, self._limits.packet_bytes)

    def is_left_to_kernel(self, offset: int) -> bool:
        return offset in self._kernel_range

    def note_carried(self, start: int, stop: int) -> None:
        """Note a read that a lane has taken. If it is returned, it does not count twice."""
        self.note(start, stop)
        self._carried = start, stop

    def note(self, start: int, stop: int) -> int:
        """Note a read of [start, stop). Returns how many bytes beyond `stop` to fetch."""
        if (start, stop) == self._carried:
            self._carried = (0, 0)
            return self._window_bytes
        is_near = abs(start - self._expected) <= self._near_bytes
        is_stream = is_near and self.is_stream(start, stop)
        self._near_reads = self._near_reads + 1 if is_near else 0
        if not is_stream:
            self._expected, self._window_bytes, self.loaded = stop, 0, 0
            return 0
        if stop > self._expected or not self._window_bytes:
            grown = max(2 * self._window_bytes, 2 * (stop - start), self._limits.packet_bytes)
            self._window_bytes = min(grown, self._limits.read_ahead_bytes)
        self._expected = max(self._expected, stop)
        return self._window_bytes


@dataclass(slots=True, eq=False)
class _Fetch:
    """A slot's data that is being fetched."""

    slot: int
    start: int
    stop: int
    done: trio.Event = field(default_factory=trio.Event)
    data: memoryview | None = None  # None as well if the fetch has failed


class FileReader:
    """Reads one file. `overlay` returns the unsent writes over a range."""

    def __init__(
        self,
        shared: Shared,
        inode: int,
        locations: ChunkLocations,
        overlay: Callable[[int, int], list[Piece]],
    ) -> None:
        self._shared = shared
        self._inode = inode
        self._locations = locations
        self._overlay = overlay
        self._has_chunk_reader = False
        self._fetches: dict[int, _Fetch] = {}  # by slot; later readers may wait for them, too
        self._is_left = False

    @cached_property
    def _chunks(self) -> ChunkReader:
        """Small files, and those that are only written, never need one."""
        self._has_chunk_reader = True
        return ChunkReader(self._shared, self._locations, uses_disk_cache=True)

    async def read(self, ahead: ReadAhead, start: int, stop: int, size_bytes: int) -> Buffer:
        """Return bytes [start, stop) of a file that has `size_bytes`. Raises Failure."""
        self._read_ahead(ahead, start, stop, size_bytes)
        grid = self._shared.grid
        if (slot := grid.slot_at(start)) == grid.slot_at(stop - 1):
            return await self._piece(slot, start, stop, size_bytes)
        return b"".join(
            [await self._piece(*piece, size_bytes) for piece in grid.pieces(start, stop)]
        )

    def read_at_once(
        self, ahead: ReadAhead, start: int, stop: int, size_bytes: int
    ) -> Buffer | None:
        """Like `read`, if this machine has the bytes. Nothing may be unsent."""
        if size_bytes <= self._shared.grid.packet_bytes:  # one slot, so nothing to read ahead
            cached = self._shared.cache.get(self._inode, 0, start, stop)
            if cached is not None:
                self._shared.meter.cache_hits += 1
                return cached
        index, within = divmod(start, CHUNK_BYTES)
        if not self._chunks.may_read_at_once or within + stop - start > CHUNK_BYTES:
            return None
        data = self._chunks.read_at_once(index, within, stop - start)
        if data is not None:
            self._shared.meter.cache_misses += 1
            self._read_ahead(ahead, start, stop, size_bytes)
        return data

    @property
    def is_local(self) -> bool:
        """Whether the last chunk was read from a file on this machine."""
        return self._chunks.is_cached

    def has(self, start: int, stop: int) -> bool:
        """Whether the range is cached or being fetched, as far as it lies in its first slot."""
        slot = self._shared.grid.slot_at(start)
        stop = min(stop, self._shared.grid.bounds(slot)[1])
        fetch = self._fetches.get(slot)
        if fetch is not None and fetch.start <= start and stop <= fetch.stop:
            return True
        return bool(self._shared.cache.parts(self._inode, slot, start, stop))

    def written(self, slot: int, start: int, stop: int) -> None:
        """A write to that range has been taken."""
        fetch = self._fetches.get(slot)
        if fetch is not None and fetch.start < stop and start < fetch.stop:
            del self._fetches[slot]
        self._shared.cache.evict(self._inode, slot, start, stop)

    def sent(self, packet: Packet) -> None:
        """A packet is on its replicas now. Caches it, unless it is one of a stream.

        The kernel does not keep a last page that is not full. And it drops all pages when it sees
        a new mtime, so a database reads again what it has just written.
        """
        is_newest = not self._overlay(packet.start, packet.stop)
        if is_newest and packet.length_bytes < self._shared.grid.packet_bytes:
            data = packet.buffers[0] if len(packet.buffers) == 1 else b"".join(packet.buffers)
            self._shared.cache.add(self._inode, packet.slot, packet.start, data)

    def changed(self, start: int, stop: int) -> None:
        """The file has other bytes there now, or none."""
        if stop - start > MOST_EVICTED * self._shared.grid.packet_bytes:
            self.invalidate()
            return
        for piece in self._shared.grid.pieces(start, stop):
            self.written(*piece)

    def leave(self) -> None:
        """The file is closed and sees no more writes: cache nothing that is still fetched."""
        self._is_left = True
        self._fetches.clear()
        if self._has_chunk_reader:
            self._chunks.leave()

    def invalidate(self) -> None:
        """All of the file's data may have changed."""
        self._fetches.clear()
        if self._has_chunk_reader:
            self._chunks.leave()
        self._shared.cache.drop(self._inode)

    async def _piece(self, slot: int, start: int, stop: int, size_bytes: int) -> Buffer:
        cached = await self._cached(slot, start, stop)
        if cached is not None:
            self._shared.meter.cache_hits += 1
            return cached
        self._shared.meter.cache_misses += 1
        location = self._locations.known(start // CHUNK_BYTES)
        if location is None or location.recipe is None or slot in self._fetches:
            return await self._fetched(start, stop)
        return await self._whole_blocks(slot, start, stop, size_bytes)

    @cached_property
    def _kept_blocks(self) -> KeptBlocks:
        return KeptBlocks(self._shared.cache, self._inode)

    async def _whole_blocks(self, slot: int, start: int, stop: int, size_bytes: int) -> Buffer:
        """Read a range of a packed chunk, and keep its blocks: they are decompressed anyway."""
        first, end = self._shared.grid.bounds(slot)
        low = max(first, start - start % BLOCK_BYTES)
        high = min(end, stop + -stop % BLOCK_BYTES, size_bytes)
        fetch = self._fetches[slot] = _Fetch(slot, low, high)
        try:
            data = fetch.data = memoryview(await self._fetched(low, high))
            if self._fetches.get(slot) is fetch and not self._is_left:
                self._kept_blocks.add(slot, low, data)
            return data[start - low : stop - low]
        finally:
            if self._fetches.get(slot) is fetch:
                del self._fetches[slot]
            fetch.done.set()

    async def _cached(self, slot: int, start: int, stop: int) -> Buffer | None:
        """Return the range if it is cached, unsent, or being fetched already."""
        cached = self._shared.cache.get(self._inode, slot, start, stop)
        if cached is not None:
            return cached  # no write has come since, and those before it are in it
        over = self._overlay(start, stop)
        if over and len(over[-1].data) == stop - start:
            return over[-1].data
        if over and _covers(over, start, stop):
            return _overlaid(bytearray(stop - start), over, start)
        fetch = self._fetches.get(slot)
        if fetch is not None and fetch.start <= start and stop <= fetch.stop:
            await fetch.done.wait()
            if fetch.data is not None:
                return fetch.data[start - fetch.start : stop - fetch.start]
        return None

    async def _fetched(self, start: int, stop: int) -> Buffer:
        """Read a range of one chunk, with the writes on top that are unsent when this begins."""
        over = self._overlay(start, stop)
        index, within = divmod(start, CHUNK_BYTES)
        data = await self._chunks.read(index, within, stop - start)
        return _overlaid(bytearray(data), over, start) if over else data

    # -- reading ahead

    def _read_ahead(self, ahead: ReadAhead, start: int, stop: int, size_bytes: int) -> None:
        window = ahead.note(start, stop)
        if not window:
            return
        if not self._chunks.is_cached:
            self._drop_behind(start, stop, size_bytes)
            if not ahead.is_left_to_kernel(start):
                self._fetch_ahead(start, min(stop + window, size_bytes), size_bytes)
        elif stop + window > ahead.loaded < size_bytes:
            first = max(stop, ahead.loaded)
            index, within = divmod(first, CHUNK_BYTES)
            length = min(window, CHUNK_BYTES - within, size_bytes - first)
            ahead.loaded = first + length
            if length > 0:
                self._shared.nursery.start_soon(self._load, index, within, length)

    def _drop_behind(self, start: int, stop: int, size_bytes: int) -> None:
        """Evict what a stream has passed, so that its buffers serve the next fetches.

        A file that fits into the cache stays, except in a mount, whose kernel caches it as well.
        """
        shared, grid = self._shared, self._shared.grid
        if shared.kernel_caches or size_bytes > shared.limits.cache_bytes:
            first = grid.slot_at(start)
            for passed in range(grid.slot_at(stop) - first):  # as many as this read will pass
                shared.cache.drop_slot(self._inode, first - NEAR_SLOTS - passed)

    async def _load(self, index: int, offset: int, length_bytes: int) -> None:
        """A replica on this machine is read ahead into the page cache, not into this process."""
        await self._chunks.load(index, offset, length_bytes)
        if self._is_left:
            self._chunks.leave()

    def _fetch_ahead(self, start: int, stop: int, size_bytes: int) -> None:
        grid, cache = self._shared.grid, self._shared.cache
        for slot in range(grid.slot_at(start), grid.slot_at(stop - 1) + 1):
            if slot in self._fetches:
                continue
            first, end = grid.bounds(slot)
            low = max(first, start - start % BLOCK_BYTES)
            high = min(end, size_bytes)
            if cache.parts(self._inode, slot, max(low, start), high):
                continue
            if not cache.reserve(high - low):
                return
            fetch = self._fetches[slot] = _Fetch(slot, low, high)
            self._shared.nursery.start_soon(self._run, fetch)

    async def _run(self, fetch: _Fetch) -> None:
        try:
            fetch.data = memoryview(await self._fetched(fetch.start, fetch.stop))
        except Failure:
            fetch.data = None  # a reader that needs the data tries by itself, and raises it
        finally:
            self._shared.cache.unreserve(fetch.stop - fetch.start)
        if self._is_left:
            self._chunks.leave()
        if self._fetches.get(fetch.slot) is fetch:
            del self._fetches[fetch.slot]
            if fetch.data is not None:
                self._shared.cache.put(self._inode, fetch.slot, fetch.start, fetch.data)
        fetch.done.set()


def _covers(pieces: list[Piece], start: int, stop: int) -> bool:
    """Whether the pieces have all of that range."""
    for piece in sorted(pieces, key=lambda piece: piece.start):
        if piece.start > start:
            return False
        start = max(start, piece.stop)
    return start >= stop


def _overlaid(data: bytearray, pieces: list[Piece], start: int) -> bytearray:
    """Return data that begins at `start`, with the pieces on top."""
    for piece in pieces:
        data[piece.start - start : piece.stop - start] = piece.data
    return data
