"""Estimates whether something will still have an extent after some time.

It goes by the schedules and by the ends of the trash's records. An operator or an eviction may
change those, so an answer can be wrong in both directions. In doubt an extent lasts.
"""

import math
import struct
from bisect import bisect_right
from collections import Counter
from collections.abc import Iterator
from contextlib import suppress

from dfs.errors import Failure
from dfs.rules.namespace.records import NUMBER_END, key_number
from master.history.snapshots.retention import OCCASIONS_NS
from master.packs.chunk_uses import Use
from master.shared import Shared
from master.state import snapshots
from master.state.snapshots import Record, occasions, past
from master.state.trash import records as trash
from master.state.trash import trees

NS = 10**9
SNAPSHOTS_MAX = 8  # that are searched for one file
_UNREADABLE = Failure, struct.error  # from a damaged row, which `dfs fsck` reports


class Lifetimes:
    """The snapshots as they are at one moment."""

    def __init__(self, shared: Shared) -> None:
        self._tables = shared.tables
        self._now_ns = shared.retention_ns()
        self._snapshots: list[tuple[Record, float]] | None = None  # unless a row is unreadable
        with suppress(*_UNREADABLE):
            self._snapshots = sorted(self._times_left())
        self._lasting: dict[int, list[Record]] = {}  # by a time in seconds; the oldest first

    def lasts(self, use: Use, for_s: int) -> bool:
        """Whether the extent will probably exist for longer than that."""
        if use.is_current:
            return True
        try:
            if not use.is_past and self._left_in_trash_s(key_number(use.position)) > for_s:
                return True
            return self._is_in_lasting_snapshot(use, for_s)
        except _UNREADABLE:
            return True

    def _times_left(self) -> Iterator[tuple[Record, float]]:
        """Yield each snapshot, with the seconds for which it stays at most."""
        schedules = {one.every_s: one for one in snapshots.schedules(self._tables)}
        protected = occasions.protected(self._tables, self._now_ns)
        newer = Counter[int]()  # by interval
        for record in snapshots.up_to(self._tables):
            age_s = (self._now_ns - record.taken_ns) / NS
            if not record.name:  # a mark; the longer a mirror is behind, the longer that may go on
                left_s = age_s
            elif schedule := schedules.get(record.every_s):
                left_s = (schedule.keep - newer[record.every_s]) * record.every_s
                if schedule.if_changed:
                    left_s = min(left_s, schedule.keep * record.every_s - age_s)
                newer[record.every_s] += 1
            elif occasions.find(self._tables, record.number):
                left_s = OCCASIONS_NS / NS - age_s
            else:
                left_s = math.inf
            yield record, math.inf if record.number in protected else left_s

    def _left_in_trash_s(self, inode: int) -> float:
        """A file without a name and without records is open, for an unknown time."""
        ends_ns = [
            trees.kept_until(self._tables, at, lost)
            for at in trash.records_of(self._tables, inode, trash.LOOKS_AT)
            if (lost := trash.find(self._tables, at))
        ]
        return (max(ends_ns) - self._now_ns) / NS if ends_ns else math.inf

    def _is_in_lasting_snapshot(self, use: Use, for_s: int) -> bool:
        if self._snapshots is None:
            return True
        if for_s not in self._lasting:
            self._lasting[for_s] = [record for record, left_s in self._snapshots if left_s > for_s]
        lasting = self._lasting[for_s]
        last = key_number(use.position, len(use.position) - 8) if use.is_past else NUMBER_END
        first = bisect_right(lasting, use.chunk.handle, key=lambda record: record.frontier)
        stop = bisect_right(lasting, last, key=lambda record: record.number)
        if stop - first > SNAPSHOTS_MAX:
            return True
        views = (past.AsOf(self._tables, record.number) for record in lasting[first:stop])
        return any(past.is_named(view, key_number(use.position)) for view in views)
