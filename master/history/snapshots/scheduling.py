"""Decides when each schedule's next snapshot is due, even if the clocks were set.

Usually the state says it. After a clock jump forward that time is postponed
(`master.state.clock_jumps`). While the state's time is far ahead of the clocks, its due times are,
too, and taking a snapshot does not move them. Then this leader counts the intervals by itself, on a
clock that nobody can set.
"""

from msgspec.structs import replace

from dfs.messages.snapshots import Schedule
from dfs.rules.namespace.tables import Tables
from master.shared import Shared
from master.state import clock_jumps, snapshots

NS = 10**9


def late_s(tables: Tables, now_ns: int, doubt_s: float) -> float:
    """Return for how long a scheduled snapshot has been due. Any master can compute it."""
    due = (one.due_ns for one in snapshots.schedules(tables))
    first_ns = min(
        (clock_jumps.postponed(tables, ns, now_ns, doubt_s) for ns in due), default=now_ns
    )
    return max(0, now_ns - first_ns) / NS


class Timetable:
    """The due times during one leadership."""

    def __init__(self, shared: Shared) -> None:
        self._clock, self._raft, self._tables = shared.env.clock, shared.raft, shared.tables
        self._limits = shared.limits
        self._counted: dict[int, float] = {}  # by interval: when it is due (boottime)

    def schedules(self) -> tuple[Schedule, ...]:
        """Return the schedules, each with the time of the masters' clocks at which it is due."""
        tables, now_ns = self._tables, self._raft.clock.now_ns()
        if clock_jumps.is_ahead(tables, now_ns):
            return tuple(self._counting(one, now_ns) for one in snapshots.schedules(tables))
        self._counted, doubt_s = {}, self._limits.clock_doubt_s
        return tuple(
            replace(one, due_ns=clock_jumps.postponed(tables, one.due_ns, now_ns, doubt_s))
            for one in snapshots.schedules(tables)
        )

    def due(self) -> list[Schedule]:
        """Return the schedules that want a snapshot now."""
        return [one for one in self.schedules() if one.due_ns <= self._raft.clock.now_ns()]

    def _counting(self, schedule: Schedule, now_ns: int) -> Schedule:
        now, left_s = self._clock.boottime(), (schedule.due_ns - now_ns) / NS % schedule.every_s
        due = self._counted.setdefault(schedule.every_s, now + left_s)
        return replace(schedule, due_ns=now_ns + int((due - now) * NS))

    def taken(self, every_s: int) -> None:
        """That schedule has got its snapshot."""
        if every_s in self._counted:
            late_s = max(0.0, self._clock.boottime() - self._counted[every_s])
            self._counted[every_s] += (late_s // every_s + 1) * every_s
