"""Limits the scrub's read rate, and lowers it while clients use the disk.

After each read there is a pause. It is long enough for both of these rules:
- The average rate stays below the allowed one. That falls in proportion to the time in which the
  disk had other work, down to a minimum that lets every pass end.
- At most half of the time is spent reading. So clients have the other half, even if the disk is
  slow, or has many small replicas.
"""

from dfs.config import ChunkserverLimits

_WINDOW_S = 5.0  # seconds over which the busy time and the rate are measured


def allowed_rate(limits: ChunkserverLimits, busy_share: float) -> float:
    """The allowed bytes per second, if the disk had other work for that share of the time."""
    full = float(limits.scrub_bytes_per_s)
    least = min(full, float(limits.scrub_min_bytes_per_s))
    return max(least, full * (1.0 - min(1.0, max(0.0, busy_share))))


def pause_s(read_bytes: int, took_s: float, bytes_per_s: float) -> float:
    """How long to wait after a read."""
    return max(read_bytes / bytes_per_s - took_s, took_s)


class Throttle:
    """The scrub's speed on one disk: how much it has read lately, and how busy the disk was."""

    def __init__(self, limits: ChunkserverLimits, now: float, busy_s: float) -> None:
        self._limits = limits
        self._began_at, self._busy_s = now, busy_s
        self._read_bytes = 0
        self._share = 0.0
        self.bytes_per_s = 0.0  # lately

    def after(self, read_bytes: int, took_s: float, now: float, busy_s: float) -> float:
        """Note a read.

        Returns how long to wait after it. `busy_s` is the disk's total busy time.
        """
        self._read_bytes += read_bytes
        elapsed_s = now - self._began_at
        if elapsed_s >= _WINDOW_S:
            self._share = (busy_s - self._busy_s) / elapsed_s
            self.bytes_per_s = self._read_bytes / elapsed_s
            self._began_at, self._busy_s, self._read_bytes = now, busy_s, 0
        return pause_s(read_bytes, took_s, allowed_rate(self._limits, self._share))
