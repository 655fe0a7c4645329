"""Counts the disks when somebody asks, and keeps the newest result of one leadership.

A count looks at every replica's file. So after one that took long, the next has to wait.
"""

import math
import struct

import trio

from dfs.errors import Failure
from dfs.messages.disk_usage import DiskUsage
from master.chunks.servers import Chunkservers
from master.periodic import LeaderJob
from master.shared import Shared
from master.usage.disks.counting import Count

LONG_S = 30.0
PAUSE_TIMES = 10  # as long as a long count took
LOOK_S = 600.0


class DiskCounter:
    def __init__(self, shared: Shared, chunkservers: Chunkservers) -> None:
        self._shared = shared
        self._clock = shared.env.clock
        self._chunkservers = chunkservers
        self._count: Count | None = None  # that is wanted, or runs
        self._finished = trio.Event()
        self._rests_until = -math.inf  # monotonic
        self.newest: DiskUsage | None = None
        self.job = LeaderJob(
            shared.env, "disk-usage", self._work, lambda: LOOK_S, expected=(Failure, struct.error)
        )

    @property
    def progress(self) -> int | None:
        """The files that the present count has seen; None if there is no count."""
        return None if self._count is None else self._count.files

    async def renew(self, since_ns: int, *, wait_s: float) -> None:
        """Have the disks counted, unless the newest count has begun at that time or later."""
        since_ns = min(since_ns, self._shared.raft.clock.now_ns())
        self._ask(since_ns)
        if self._count is not None:
            await self._clock.wait(self._finished, wait_s)
            self._ask(since_ns)  # that count may have begun earlier

    def _ask(self, since_ns: int) -> None:
        is_fresh = self.newest is not None and self.newest.began_ns >= since_ns
        if self._count is None and not is_fresh and self._clock.monotonic() >= self._rests_until:
            self._count = Count(self._shared, self._chunkservers)
            self.job.wake()

    async def _work(self) -> None:
        if self._count is None:
            return
        while self._chunkservers.gathering():
            await self._clock.sleep(self._shared.limits.heartbeat_s)
        began = self._clock.monotonic()
        try:
            self.newest = await self._count.run()
        finally:
            self._count = None
            self._finished.set()
            self._finished = trio.Event()
        took_s = self._clock.monotonic() - began
        if took_s > LONG_S:
            self._rests_until = self._clock.monotonic() + PAUSE_TIMES * took_s
