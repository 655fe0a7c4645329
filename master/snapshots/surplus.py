"""Chooses the scheduled snapshots that have to go. Those that a person has taken never do.

A schedule keeps its newest ones. When room is short and the trash has too little to give, the
oldest of all scheduled snapshots go, too, one after the other. That includes those of schedules
that have ended.
"""

from __future__ import annotations

import math

from master.clients.trash_limits import TrashLimits
from master.shared import Shared
from master.state import queries, snapshots
from master.state.snapshots import Record

FREED_S = 15.0  # until deleted replicas show as free room


class Surplus:
    """The choice of one leadership."""

    def __init__(self, shared: Shared, trash: TrashLimits) -> None:
        self._clock, self._tables, self._limits = shared.env.clock, shared.tables, shared.limits
        self._trash = trash
        self._scheduled: dict[int, list[Record]] = {}
        self._read_at: object = None  # what the catalog was when they were read
        self._gave_way_at = -math.inf  # monotonic

    def scheduled(self) -> dict[int, list[Record]]:
        """Return the scheduled snapshots by their interval, the newest first."""
        now = snapshots.catalog(self._tables).kept, next(snapshots.up_to(self._tables), None)
        if now != self._read_at:
            self._scheduled, self._read_at = {}, now
            for record in snapshots.up_to(self._tables):
                if record.shown and record.every_s:
                    self._scheduled.setdefault(record.every_s, []).append(record)
        return self._scheduled

    def next(self) -> Record | None:
        """Return a snapshot that has to go now, or None."""
        scheduled = self.scheduled()
        for schedule in snapshots.schedules(self._tables):
            if len(scheduled.get(schedule.every_s, ())) > schedule.keep:
                return scheduled[schedule.every_s][-1]
        if not scheduled or not self._is_short():
            return None
        self._gave_way_at = self._clock.monotonic()
        return min(its[-1] for its in scheduled.values())

    def _is_short(self) -> bool:
        """Whether the trash has just had too little, though the last snapshot's room was free."""
        if not self._trash.is_spent():
            return False
        servers = queries.servers(self._tables)
        is_deleting = any(queries.deletions(self._tables, id, 1) for id, _, _ in servers)
        wait_s = FREED_S + self._limits.deletion_grace_s * is_deleting
        return self._trash.spent_at >= self._gave_way_at + wait_s
