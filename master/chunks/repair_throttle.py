"""Limits and measures the rate at which repair copies data.

The limit for the whole cluster is `repair_bytes_per_s`. The counters in the heartbeats show whether
clients are busy. If they are, repair gets the share `repair_share` of all traffic, but at least
`repair_floor_bytes_per_s`. Chunks with a single replica left always get half of the limit. The
allowed rate is divided among the copies that may run at a time, so each copy throttles itself.
`repair_limits` lets the limit and the floor grow with the disks.
"""

from collections import deque

from dfs.config import MasterLimits
from master.chunks.repair_limits import RepairLimits

_SMOOTHING = 0.3  # weight of the latest interval between two heartbeats


class RepairThrottle:
    """The rate limit of repair. Times are seconds of boottime; `now` is when repair began."""

    def __init__(
        self, limits: MasterLimits, now: float, scaled: RepairLimits | None = None
    ) -> None:
        self._limits, self._scaled = limits, scaled or RepairLimits(limits)
        # server -> time and bytes for clients in its last heartbeat
        self._counters: dict[int, tuple[float, int]] = {}
        self._client_rates: dict[int, float] = {}
        self._copied: deque[tuple[float, int]] = deque()
        self._began = now
        self.copied_bytes = self.client_bytes = 0

    def heard(self, server: int, now: float, client_bytes: int) -> None:
        """Take the counter from a heartbeat.

        A lower one than before means that the server was restarted.
        """
        before = self._counters.get(server)
        self._counters[server] = (now, client_bytes)
        if before is None or now <= before[0] or client_bytes < before[1]:
            return
        self.client_bytes += client_bytes - before[1]
        rate = (client_bytes - before[1]) / (now - before[0])
        old = self._client_rates.get(server, rate)
        self._client_rates[server] = old + _SMOOTHING * (rate - old)

    def forget(self, server: int) -> None:
        """Remove a server that is gone."""
        self._counters.pop(server, None)
        self._client_rates.pop(server, None)

    def client_rate(self) -> float:
        """Bytes per second that clients transfer, counted for all replicas."""
        return sum(self._client_rates.values())

    def allowed(self, *, endangered: bool = False, reads: int = 1) -> int:
        """The allowed bytes per second for all copies together; 0: no limit.

        `reads` is the number of bytes that are read for each one written.
        """
        limits, bound = self._limits, self._scaled.bytes_per_s(reads)
        client_rate = self.client_rate()
        if client_rate < limits.repair_busy_bytes_per_s:
            return bound
        share = int(client_rate * limits.repair_share / max(0.01, 1.0 - limits.repair_share))
        allowed = max(share, self._scaled.floor_bytes_per_s(reads))
        if endangered:
            allowed = max(allowed, bound // 2) if bound else 0
        return min(allowed, bound) if bound else allowed

    # -- measuring

    def copied(self, now: float, size_bytes: int) -> None:
        """Note that a copy has ended."""
        self._copied.append((now, size_bytes))
        self.copied_bytes += size_bytes
        self._forget_old(now)

    def rate(self, now: float) -> float:
        """The recent rate of copies, in bytes per second."""
        self._forget_old(now)
        window_s = min(self._limits.repair_rate_window_s, now - self._began)
        return sum(size for _, size in self._copied) / max(1.0, window_s)

    def eta_s(self, now: float, left_bytes: int) -> float:
        """Seconds until so many bytes are copied; -1 if the rate is not known."""
        if left_bytes <= 0:
            return 0.0
        rate = self.rate(now)
        return left_bytes / rate if rate > 0 else -1.0

    def _forget_old(self, now: float) -> None:
        while self._copied and self._copied[0][0] < now - self._limits.repair_rate_window_s:
            self._copied.popleft()
