"""Computes the time on which the masters agree, which all changes get.

Times in the log never go back. If a leader's clock were days ahead, all files would get its time,
and under the next leader the time would not advance for days. So the masters exchange their times.
A leader whose clock differs from most others uses theirs.
"""

from dfs.runtime import Env

NS = 1_000_000_000
AGREE_S = 5  # smaller differences are ignored


class GroupClock:
    """One master's view of the clocks.

    It remembers other masters' clocks as differences from this machine's boottime, which nobody can
    set.
    """

    def __init__(self, env: Env, id: int) -> None:
        self._clock, self._id = env.clock, id
        self._others: dict[int, int] = {}  # by master: its time minus this machine's boottime, ns

    def heard(self, peer: int, wall_ns: int) -> None:
        """Record the time of that master's clock."""
        self._others[peer] = wall_ns - self._boottime_ns()

    def now_ns(self) -> int:
        """Return the agreed time, in ns since 1970 UTC."""
        wall_ns = self._clock.wall_ns()
        own = wall_ns - self._boottime_ns()
        ahead_ns = own - self._most(own)
        return wall_ns if abs(ahead_ns) < AGREE_S * NS else wall_ns - ahead_ns

    def ahead_s(self, id: int) -> float:
        """How far that master's clock is ahead of most others; 0 if unknown."""
        known = {**self._others, self._id: self._own()}
        return (known[id] - self._most(known[self._id])) / NS if id in known else 0.0

    def _most(self, own: int) -> int:
        """Return the median clock, of two the earlier one.

        A time that does not advance does less harm than a jump forward.
        """
        known = sorted([*self._others.values(), own])
        return known[(len(known) - 1) // 2]

    def _own(self) -> int:
        return self._clock.wall_ns() - self._boottime_ns()

    def _boottime_ns(self) -> int:
        return int(self._clock.boottime() * NS)
