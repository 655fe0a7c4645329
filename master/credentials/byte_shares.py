"""Divides a credential's bytes a second among the chunkservers, by their recent use.

A server may use what the others leave, and at least an equal share among the busy ones. So the sum
exceeds the limit for a few seconds when the load moves to other servers.
"""

import math

MEMORY_S = 2.0  # the time constant of the average
BUSY_PART = 0.01  # of the limit


class ByteShares:
    """The use of one credential."""

    def __init__(self) -> None:
        self._rates: dict[int, tuple[float, float]] = {}  # server -> bytes a second, and when

    def report(self, server: int, used_bytes: int, now: float) -> None:
        """Take the bytes that a server has carried since its last report."""
        rate, reported_at = self._rates.get(server, (0.0, now - 1.0))
        elapsed_s = max(now - reported_at, 0.001)
        kept = math.exp(-elapsed_s / MEMORY_S)
        self._rates[server] = (kept * rate + (1 - kept) * used_bytes / elapsed_s, now)

    def share(self, server: int, limit: int, now: float) -> int:
        others = [
            rate
            for other, (rate, reported_at) in self._rates.items()
            if other != server and now - reported_at < MEMORY_S
        ]
        busy = 1 + sum(rate > BUSY_PART * limit for rate in others)
        return math.ceil(max(limit - sum(others), limit / busy))
