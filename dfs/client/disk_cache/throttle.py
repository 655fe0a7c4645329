"""Keeps the cache from slowing down fast reads of data that is not frozen yet.

Storing a block costs processor time. That is free while a reader waits for a slow link, but not
when data arrives as fast as the client can take it. New data is mostly read once, and may change.
So if it arrives faster than a limit, storing pauses. What is stored thus forms long runs, which
keeps read-ahead working, and each further pass over the data adds more of them.
"""

BURST_S = 0.25  # so much time's worth of data is stored at any speed
PAUSE_S = 1.0


class Throttle:
    """A token bucket that stays closed for a while once it is empty."""

    def __init__(self, bytes_per_s: int) -> None:
        self._bytes_per_s = bytes_per_s
        self._paid_until_s = self._paused_until_s = float("-inf")

    def admits(self, length_bytes: int, now_s: float) -> bool:
        if now_s < self._paused_until_s:
            return False
        self._paid_until_s = max(self._paid_until_s, now_s) + length_bytes / self._bytes_per_s
        if self._paid_until_s > now_s + BURST_S:
            self._paused_until_s = now_s + PAUSE_S
        return True
