"""Measures how one disk works, and holds the leader's verdict on it.

Two figures tell a busy disk from a broken one, and neither depends on the length of its queue:

    stall          for how long it has had work, and has completed nothing
    service time   its busy time without discards, divided by the requests that it has completed

Both come from the kernel's counters of the device, which also see the single requests of a long
sync. Without such counters, the work of the lane and timed probes take their place. Probes also
show a file system that is slow while its device is idle.

Work that a disk has begun is never abandoned, so it keeps its chunk's turn and its buffers. Others
ask `is_stuck`, and stay away. `master.health` decides whether the disk is suspect or hung.
"""

import math
from collections import deque

from chunkserver.disk.io_threads import Lane
from dfs.config import ChunkserverLimits
from dfs.messages.health import STUCK_S
from dfs.runtime import Env
from dfs.runtime.disk import DeviceActivity

REQUESTS_PER_SYNC = 8  # at most, for little data; converts times of syncs into service times
_REQUEST_BYTES = 1 << 20  # moving so much counts as one more request
_SAMPLES = 3  # the best of so many counts, so that one hiccup does not
_SAMPLE_S, _SAMPLE_REQUESTS = 0.9, 2  # a sample has at least so much of both
_RESOLUTION_S = 0.0001  # the counters may show no time at all
_SEEKING_S = 0.002  # a service time that even a busy SSD stays below
_SEEKING_COUNTS_S = 60.0  # sequential work is fast on a spinning disk, too
_BUSY_SHARE = 0.5
# The device may work for others while this file system is frozen, or one disk of an array hangs.
_DEVICE_COUNTS_S = 120.0


class _ServiceTime:
    """The best of the latest samples; 0 while it is unknown."""

    def __init__(self, limits: ChunkserverLimits) -> None:
        self._limits = limits
        self._samples_s: deque[float] = deque(maxlen=_SAMPLES)
        self.seconds = 0.0
        self.is_rising = False  # the latest sample was slow, and more are needed to confirm that

    def add(self, sample_s: float) -> None:
        self._samples_s.append(max(sample_s, _RESOLUTION_S))
        best_s, slow_from_s = min(self._samples_s), self._limits.slow_sync_s / REQUESTS_PER_SYNC
        if len(self._samples_s) == _SAMPLES or best_s <= slow_from_s:
            self.seconds = best_s
        self.is_rising = self.seconds <= slow_from_s < sample_s


class DiskHealth:
    """The health of one data directory. Any thread may read it."""

    def __init__(self, env: Env, limits: ChunkserverLimits, lane: Lane) -> None:
        self._env, self._limits, self._lane = env, limits, lane
        self.is_suspect = False
        self.is_hung = False  # its replicas do not count as copies
        self.is_stuck = False  # it gets no new work
        self.stuck_at = -math.inf  # when it was last seen so
        self.unwanted: dict[int, None] = {}  # replicas that were deleted while it hung
        self.unwanted_in_use: dict[int, int] = {}  # the same, still listed: handles and versions
        self._of_device, self._of_probes = _ServiceTime(limits), _ServiceTime(limits)
        self._sought_at = -math.inf
        self._last: tuple[float, DeviceActivity] | None = None
        self._sample_start: tuple[float, DeviceActivity] | None = None

    @property
    def stalled_s(self) -> float:
        since = self._lane.busy_since
        return 0.0 if since is None else max(0.0, self._env.clock.monotonic() - since)

    @property
    def is_stalled(self) -> bool:
        """Whether new replicas should go to other disks, because this one may hang."""
        return self.is_stuck or self.stalled_s > self._limits.hangs_after_s

    @property
    def service_s(self) -> float:
        return max(self._of_device.seconds, self._of_probes.seconds)

    @property
    def may_seek(self) -> bool:
        """False if the device's counters show that slow syncs only wait for other work."""
        is_recent = self._env.clock.monotonic() - self._sought_at < _SEEKING_COUNTS_S
        return is_recent or self._last is None

    @property
    def needs_probes(self) -> bool:
        """Whether its state seems to be changing."""
        return self.is_hung or self._of_device.is_rising or self._of_probes.is_rising

    def look(self, activity: DeviceActivity | None) -> None:
        """Take the device's counters, if it has any. Called about twice a second."""
        now = self._env.clock.monotonic()
        if activity is not None:
            self._note_progress(now, activity)
            self._sample(now, activity)
            if self._of_device.seconds >= _SEEKING_S:
                self._sought_at = now
        self._last = None if activity is None else (now, activity)
        self.is_stuck = self.is_hung or self.stalled_s >= STUCK_S
        if self.is_stuck:
            self.stuck_at = now

    def probed(self, took_s: float, *, beside: int) -> None:
        """Take the time of a small sync, less that in which the device is known to have been busy.

        It has shared the disk with `beside` other small tasks.
        """
        self._of_probes.add(took_s / (1 + beside) / REQUESTS_PER_SYNC)

    def _note_progress(self, now: float, activity: DeviceActivity) -> None:
        then, before = self._last or (now, activity)
        is_busy = activity.in_flight or activity.busy_s - before.busy_s > _BUSY_SHARE * (now - then)
        if is_busy and activity.requests != before.requests:
            self._lane.note_device_progress(at_most_s=_DEVICE_COUNTS_S)

    def _sample(self, now: float, activity: DeviceActivity) -> None:
        then, before = self._sample_start = self._sample_start or (now, activity)
        requests = activity.requests - before.requests
        requests += (activity.moved_bytes - before.moved_bytes) // _REQUEST_BYTES
        busy_s = activity.busy_s - before.busy_s
        if requests < 0 or busy_s < 0:  # a counter has wrapped around
            self._sample_start = None
        elif now - then >= _SAMPLE_S and requests >= _SAMPLE_REQUESTS:
            self._sample_start = now, activity
            discard_s = max(0.0, activity.discard_s - before.discard_s)  # long even on sound disks
            self._of_device.add((busy_s - discard_s) / requests)
