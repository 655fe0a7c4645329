"""Gives changes that are made here the leader's time, as far as heartbeats have shown it.

Invariant: that time rises with each call, unless the masters' clocks are set back by more than
`SET_BACK_NS`. It counts from this machine's boottime, since people may set the wall clock.
"""

from dfs.runtime import Clock

SET_BACK_NS = 60 * 10**9


class ClusterTime:
    """The time of one client."""

    def __init__(self, clock: Clock) -> None:
        self._boottime = clock.boottime
        self._ahead_ns = clock.wall_ns() - _in_ns(self._boottime())  # of the leader's clock
        self._last_ns = 0

    def now_ns(self, at_s: float = 0.0) -> int:
        """`at_s` is the boottime of a change that was answered a moment ago."""
        at_ns = round((at_s or self._boottime()) * 1e9)
        self._last_ns = max(self._last_ns + 1, at_ns + self._ahead_ns)
        return self._last_ns

    def set(self, now_ns: int, sent_at: float) -> None:
        """The leader's clock showed `now_ns` at some time between the heartbeat and now.

        If what this client knows already agrees with that, it stays: a slow answer would set the
        clock back, and changes made here would seem older than earlier changes by others.
        """
        least = now_ns - _in_ns(self._boottime())
        self._ahead_ns = min(max(self._ahead_ns, least), now_ns - _in_ns(sent_at))
        if self._last_ns - (_in_ns(self._boottime()) + self._ahead_ns) > SET_BACK_NS:
            self._last_ns = 0


def _in_ns(seconds: float) -> int:
    return round(seconds * 1e9)
