"""A disk with one arm: requests wait for each other, and it keeps counters as the kernel does."""

from collections import deque

from dfs.runtime.disk import DeviceActivity


class Spindle:
    def __init__(self, clock, seek_s=0.008):
        self.seek_s = seek_s
        self._clock = clock
        self._queue = deque()  # when each request ends, and how long it takes
        self._requests, self._busy_s = 0, 0.0

    def queue(self, requests):
        """Add requests. Returns the seconds until the last one ends."""
        now = self._clock.monotonic()
        end = max(now, self._queue[-1][0]) if self._queue else now
        for _ in range(requests):
            end += self.seek_s
            self._queue.append((end, self.seek_s))
        return end - now

    def activity(self):
        now = self._clock.monotonic()
        while self._queue and self._queue[0][0] <= now:
            self._requests += 1
            self._busy_s += self._queue.popleft()[1]
        return DeviceActivity(self._requests, 0, self._busy_s, len(self._queue))
