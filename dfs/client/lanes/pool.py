"""Opens and closes the lanes of one mount, in all shards, and collects their counters.

Invariants:
- No read waits for a lane: it is opened in the background.
- Each lane's memory is taken from the read cache, of which lanes get at most half (C9).
- A lane that cannot be opened says nothing about its server. The next attempt waits, and so it does
  after a lane that has ended at once, as when either side cannot start a thread.
"""

import logging
from dataclasses import dataclass
from typing import cast

from dfs.client.chunks.hedging import ReadKind
from dfs.client.lanes.carrier import LaneThread, OpenReadLane, ReadLane
from dfs.client.lanes.meter import LaneMeter
from dfs.client.shared import Shared
from dfs.errors import Failure
from dfs.net.rpc import Connection
from dfs.net.rpc.server import connect

log = logging.getLogger(__name__)

LANE_BYTES = 4 << 20  # for an answer, its decompressed data, and zstd
IDLE_S = 30.0  # an unused lane is closed after one or two of these intervals
REPLACED_AFTER_S = 2.0  # without use, if another server needs the lane's place
AT_ONCE_S = 1.0  # a lane that ends within this time, without an answer, has failed
FAR_S = 0.001  # from this round trip on, the kernel's read-ahead is too short


@dataclass(slots=True, eq=False)
class ServerLane:
    """A lane to one server. It has a thread while it is open."""

    shared: Shared
    address: str
    is_second: bool
    used_at: float  # boottime
    connection: Connection | None = None
    thread: LaneThread | None = None
    has_answered: bool = False
    has_failed: bool = False

    @property
    def is_far(self) -> bool:
        return self.thread is not None and self.thread.round_trip_s() >= FAR_S


class LanePool:
    """One lane for each server, and a second one while there are plenty of places."""

    def __init__(self, open_lane: OpenReadLane, lanes_max: int, meter: LaneMeter) -> None:
        self._open_lane = open_lane
        self._lanes_max = lanes_max
        self.meter = meter
        self._lanes: dict[tuple[Shared, str, bool], ServerLane] = {}
        self.large_bytes = 0  # of all large reads that were collected

    @property
    def has_far_lanes(self) -> bool:
        return any(lane.is_far for lane in self._lanes.values())

    def get(
        self, shared: Shared, address: str, now_s: float, *, is_second: bool = False
    ) -> ServerLane | None:
        """Return the server's lane, which may not be open yet. None if it has none for now."""
        lane = self._lanes.get((shared, address, is_second))
        lane = lane or self._begin(ServerLane(shared, address, is_second, used_at=now_s))
        if lane is None or lane.has_failed:
            return None
        lane.used_at = now_s
        return lane

    def _begin(self, lane: ServerLane) -> ServerLane | None:
        shared, count = lane.shared, len(self._lanes) + 1
        if lane.is_second and not self._has_places(2 * count, shared):
            return None
        if not self._has_places(count, shared):
            self._close_oldest(lane.used_at)
            return None
        if not shared.cache.reserve(LANE_BYTES):
            return None
        self._lanes[shared, lane.address, lane.is_second] = lane
        shared.nursery.start_soon(self._keep, lane)
        return lane

    def _has_places(self, count: int, shared: Shared) -> bool:
        return count <= self._lanes_max and count * LANE_BYTES <= shared.limits.cache_bytes // 2

    def _close_oldest(self, now_s: float) -> None:
        oldest = min(self._lanes.values(), key=lambda lane: lane.used_at, default=None)
        if oldest and oldest.connection and now_s - oldest.used_at > REPLACED_AFTER_S:
            oldest.connection.close()

    async def _keep(self, lane: ServerLane) -> None:
        shared = lane.shared
        try:
            connection = await connect(
                shared.endpoint, lane.address, shared.nursery, _open_lane=self._open_lane
            )
            opened_at = shared.env.clock.boottime()
            await self._use_until_idle(lane, connection)
            if not lane.has_answered and shared.env.clock.boottime() - opened_at < AT_ONCE_S:
                raise OSError("it has ended at once")
        except (Failure, OSError) as error:
            log.info("%s: no lane to %s: %s", shared.env.name, lane.address, error)
            lane.has_failed = True
            await shared.env.clock.sleep(shared.limits.avoid_server_s)
        finally:
            del self._lanes[shared, lane.address, lane.is_second]
            shared.cache.unreserve(LANE_BYTES)

    async def _use_until_idle(self, lane: ServerLane, connection: Connection) -> None:
        clock = lane.shared.env.clock
        lane.connection = connection
        self.meter.lanes += 1
        try:
            if connection.lane is None:
                raise OSError("this kind of connection can have none")
            lane.thread = cast(ReadLane, connection.lane).thread
            while not connection.closed.is_set() and clock.boottime() - lane.used_at < IDLE_S:
                await clock.wait(connection.closed, IDLE_S)
        finally:
            connection.close()
            self.meter.lanes -= 1
            self._collect(lane)

    def collect(self) -> None:
        """Bring the counters up to date, including those of the clients."""
        for lane in self._lanes.values():
            self._collect(lane)

    def _collect(self, lane: ServerLane) -> None:
        if lane.thread is None:
            return
        meter = lane.shared.meter
        by_kind = zip((ReadKind.SMALL, ReadKind.LARGE), lane.thread.take_counts(), strict=True)
        for kind, (reads, read_bytes, fetched_bytes, seconds) in by_kind:
            if not reads:
                continue
            lane.has_answered = True
            if kind is ReadKind.LARGE:
                self.large_bytes += read_bytes
            self.meter.reads += reads
            self.meter.read_bytes += read_bytes
            self.meter.timings.observe_many(reads, seconds)
            meter.cache_misses += reads
            meter.read_bytes += read_bytes
            meter.fetched_bytes += fetched_bytes
            lane.shared.hedger.note_answered(kind, seconds / reads, count=reads)
