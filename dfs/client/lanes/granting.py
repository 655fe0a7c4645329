"""Decides for each read of a mount whether a lane carries it, and makes its grant.

Invariants:
- A grant is made in one step from a leased row, and ends with that lease (C2). `revocation.py`
  ends it earlier.
- It covers only bytes of the file that one chunk has: no hole, and nothing behind the file's end
  or a pending truncation.
- Lanes never retry, and judge no server. A returned read takes the ordinary path, which does both.
"""

import math
from contextlib import suppress
from typing import NamedTuple, NoReturn

from msgspec.structs import replace

from dfs.caches.lru import LruCache
from dfs.client.chunks import overlays
from dfs.client.chunks.batched_reads import OVERHANG_BYTES
from dfs.client.chunks.fetching import replicas_in_order
from dfs.client.chunks.hedging import LARGE_BYTES, kind_of
from dfs.client.lanes.carrier import READ_MAX_BYTES, Carrier, Cause, Grant, LaneThread, Turns
from dfs.client.lanes.pool import LanePool, ServerLane
from dfs.client.lanes.settled_file import SettledFile
from dfs.client.lanes.stream_speed import StreamSpeed
from dfs.client.shared import Shared
from dfs.errors import Failure
from dfs.layout import CHUNK_BYTES
from dfs.messages.metadata import ChunkLocation
from dfs.rules.chunk import bitmaps
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast
from dfs.tasks import backoff

REUSE_S = 1.0  # so runs follow a new verdict on a server within this time
WATCH_S = 0.025  # interval of the search for late reads
PAUSE_MIN_S = 0.02  # of a file's lanes after a failure; it doubles with each further one
PAUSE_MAX_S = 2.0
PAUSED_FILES_MAX = 1024
LOCATE_S = 1.0  # for which lanes wait for the location of a stream's first chunk


class Read(NamedTuple):
    """A request of the kernel."""

    request: bytes
    file_handle: int
    start: int
    stop: int
    is_far_ahead: bool  # if it is part of a stream, the kernel reads ahead in large steps
    permits_runs: bool  # the handle's further reads need not be offered


class _Source(NamedTuple):
    number: int
    location: ChunkLocation
    blocks: int
    stop: int  # in the file


class Granter:
    """Of one mount, for all its shards."""

    def __init__(self, env: Env, carrier: Carrier, pool: LanePool, stream_bytes_per_s: int) -> None:
        self._clock = env.clock
        self._carrier = carrier
        self._pool = pool
        self._streams = StreamSpeed(env, stream_bytes_per_s)
        # By inode: failures in a row, and until when it is paused.
        self._pauses = LruCache[int, tuple[int, float]](most_entries=PAUSED_FILES_MAX)
        self._submitted = Broadcast()

    def offer(self, file: SettledFile, read: Read) -> bool:
        """Returns whether a lane has taken the read."""
        now_s = self._clock.boottime()
        if not _may_use_lanes(file.shared) or now_s < self._pause_of(file.locations.inode)[1]:
            return False
        is_stream = file.ahead.is_stream(read.start, read.stop)
        is_far_ahead = read.is_far_ahead or file.ahead.is_left_to_kernel(read.start)
        are_streams_slow = now_s < self._streams.slow_until_s
        if is_stream and (not is_far_ahead or are_streams_slow):
            return False
        location = file.locations.known(read.start // CHUNK_BYTES)
        if location is None or not file.is_in_chunks:
            if read.is_far_ahead and not self._pool.has_far_lanes:
                file.ahead.leave_to_kernel(read.stop)  # a lane will probably take the next read
                file.shared.nursery.start_soon(self._open_when_located, file, read)
            return False
        source = _source_of(file, location, read)
        lane = self._lane_to(file, source.location, now_s) if source else None
        if source is None or lane is None:
            return False
        is_far = lane.is_far
        if is_far and (is_stream or source.location.recipe):
            return False  # the ordinary path fetches more at a time, which saves round trips
        if read.is_far_ahead:
            file.ahead.leave_to_kernel(read.stop)
        if lane.thread is None or file.reader.has(read.start, read.stop):
            return False
        second: LaneThread | None = lane.thread
        is_reusable = not is_stream
        if read.stop - read.start >= LARGE_BYTES:  # a run cannot tell whether these are a stream
            second = self._second_lane(lane, source.location, now_s).thread
            is_reusable = second is not None and not (is_far or are_streams_slow)
            self._open_ahead(file, file.locations.known(location.index + 1), now_s)
        threads = _in_turns(lane.thread, second or lane.thread, read)
        reuse_until_s = now_s + REUSE_S if read.permits_runs and is_reusable else 0.0
        grant = _grant(file, read, source, now_s=now_s, reuse_until_s=reuse_until_s)
        if not self._carrier.submit(read.request, threads, grant):
            return False
        file.shared.leases.granted.add(grant.inode, self._carrier)
        file.ahead.note_carried(read.start, read.stop)
        file.count_read(read.stop - read.start)
        self.note_submitted()
        return True

    def _second_lane(self, first: ServerLane, source: ChunkLocation, now_s: float) -> ServerLane:
        """One thread would decompress a packed stream too slowly. Otherwise `first` is enough."""
        if source.recipe is None:
            return first
        return self._pool.get(first.shared, first.address, now_s, is_second=True) or first

    async def _open_when_located(self, file: SettledFile, read: Read) -> None:
        """Later the handshakes would have to take turns with decoding the stream's data."""
        with suppress(Failure), self._clock.move_on_after(LOCATE_S):  # the read reports failures
            location = await file.locations.for_read(read.start // CHUNK_BYTES)
            self._open_ahead(file, location, self._clock.boottime())

    def _open_ahead(self, file: SettledFile, source: ChunkLocation | None, now_s: float) -> None:
        """Have the lanes ready for a stream that is about to read that chunk."""
        if source and (lane := self._lane_to(file, source, now_s)):
            self._second_lane(lane, source, now_s)

    def _lane_to(self, file: SettledFile, source: ChunkLocation, now_s: float) -> ServerLane | None:
        shared = file.shared
        replicas = replicas_in_order(shared, file.locations.inode, source)
        if not replicas or shared.servers.has_failed(replicas[0].server):
            return None
        reachable = replace(source, replicas=tuple(replicas))
        if source.recipe is None and shared.local_replicas.may_have(reachable):
            return None
        return self._pool.get(shared, replicas[0].address, now_s)

    def note_submitted(self) -> None:
        """Has to follow a run as well, so that its reads are watched."""
        self._submitted.notify_all()

    async def watch(self) -> NoReturn:
        """Have late reads returned. The ordinary path hedges them, and notices killed callers."""
        while True:
            await self._submitted.wait()
            is_awaiting = True
            while is_awaiting:
                await self._clock.sleep(WATCH_S)
                is_awaiting = self._carrier.return_late_reads() > 0
                self._pool.collect()
                self._streams.note(self._pool.large_bytes)

    def take_back(self) -> list[bytes]:
        """Return the requests that lanes will not answer. They must not be offered again."""
        requests = []
        for request, inode, cause in self._carrier.take_back():
            requests.append(request)
            self._pool.meter.returned_reads[Cause(cause).name.lower()] += 1
            if cause != Cause.REVOKED:
                self._pause(inode)
        return requests

    def _pause_of(self, inode: int) -> tuple[int, float]:
        return self._pauses.get(inode) or (0, -math.inf)

    def _pause(self, inode: int) -> None:
        """Otherwise each read of a bad or short replica would be made twice."""
        now_s = self._clock.boottime()
        failures, until_s = self._pause_of(inode)
        if now_s >= until_s:
            failures = failures + 1 if now_s - until_s < PAUSE_MAX_S else 1
            pause_s = backoff.delay_s(failures, first_s=PAUSE_MIN_S, most_s=PAUSE_MAX_S)
            self._pauses.put(inode, (failures, now_s + pause_s))
            self._carrier.revoke(inode)  # or a run would go on with its grants


def _may_use_lanes(shared: Shared) -> bool:
    """Under a rate limit servers delay reads on purpose, and a returned one would count twice."""
    if shared.sessions.rate_limits.bytes_per_s:
        return False
    return shared.rpc.max_payload_bytes >= READ_MAX_BYTES + OVERHANG_BYTES


def _in_turns(first: LaneThread, second: LaneThread, read: Read) -> Turns:
    return (second, first) if read.start // READ_MAX_BYTES % 2 else (first, second)


def _source_of(file: SettledFile, location: ChunkLocation, read: Read) -> _Source | None:
    """Return the one chunk that has the read's blocks. The carrier refuses a read beyond `stop`."""
    chunk_start = location.index * CHUNK_BYTES
    valid_bytes = CHUNK_BYTES if location.cut_bytes is None else location.cut_bytes
    stop = min(chunk_start + valid_bytes, file.size_bytes)
    wanted = bitmaps.touched(read.start - chunk_start, min(read.stop, stop) - chunk_start)
    for number, (source, blocks) in enumerate(overlays.sources(location)):
        if wanted & blocks == wanted and not file.locations.is_fresh(source):
            return _Source(number, source, blocks, stop)
    return None


def _grant(
    file: SettledFile, read: Read, source: _Source, *, now_s: float, reuse_until_s: float
) -> Grant:
    shared = file.shared
    late_s = shared.hedger.late_s(kind_of(read.stop - read.start))
    deadline_s = now_s + shared.leases.left_s()
    return Grant(
        inode=file.locations.inode,
        file_handle=read.file_handle,
        start=read.start - read.start % CHUNK_BYTES,
        stop=source.stop,
        source=source.number,
        blocks=bitmaps.encode(source.blocks),
        chunk=source.location.handle,
        version=source.location.version,
        recipe=source.location.recipe,
        token=source.location.token,
        patience_s=min(late_s, shared.limits.read_timeout_s),
        reuse_until_s=min(reuse_until_s, deadline_s),
        deadline_s=deadline_s,
    )
