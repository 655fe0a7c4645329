"""Chooses the scheduled snapshots to delete. Manual snapshots are never chosen.

A schedule keeps its newest ones. If a writer finds no free space and the trash cannot free enough,
old scheduled snapshots are evicted, one after the other, as far as that frees something. That
includes those of schedules that have ended.

A program that destroys files by rewriting them fills the disks, too. So it must not be able to
evict the snapshots from before it began. These are *protected*: all of the last day, the newest one
before that, and the newest one of each schedule.
"""

from __future__ import annotations

import math
from itertools import islice, takewhile

from dfs.messages.trash import Eviction
from dfs.namespace.records import Extent
from dfs.namespace.tables import EXTENTS
from master.history.trash_limits import TrashLimits
from master.shared import Shared
from master.state import past, queries, snapshots
from master.state.mirror import records as mirror
from master.state.references import freed_blocks
from master.state.snapshots import Record

FREED_S = 15.0  # until deleted replicas show as free space
PROTECTED_NS = 86_400 * 10**9
LOOKS_AT = 4096  # old extents, to see whether a snapshot frees chunks
KNOWN_S = 1.0  # for how long that answer is used: each waiting writer asks


class Retention:
    """The choice of one leadership."""

    def __init__(self, shared: Shared, trash: TrashLimits) -> None:
        self._clock, self._tables, self._limits = shared.env.clock, shared.tables, shared.limits
        self._trash, self._retention_ns = trash, shared.retention_ns
        self._scheduled: dict[int, list[Record]] = {}
        self._read_at: object = None  # what the catalog was when they were read
        self._evicted_at = -math.inf  # monotonic
        self._evictable: dict[Eviction, tuple[float, Record | None]] = {}  # with when it was found

    def scheduled(self) -> dict[int, list[Record]]:
        """Return the scheduled snapshots by their interval, the newest first."""
        now = snapshots.catalog(self._tables).kept, next(snapshots.up_to(self._tables), None)
        if now != self._read_at:
            self._scheduled, self._read_at, self._evictable = {}, now, {}
            for record in snapshots.up_to(self._tables):
                if record.shown and record.every_s:
                    self._scheduled.setdefault(record.every_s, []).append(record)
        return self._scheduled

    def next(self) -> Record | None:
        """Return a snapshot that its schedule does not keep any more, or None."""
        scheduled = self.scheduled()
        for schedule in snapshots.schedules(self._tables):
            if len(scheduled.get(schedule.every_s, ())) > schedule.keep:
                return scheduled[schedule.every_s][-1]
        return None

    def to_evict(self) -> tuple[Record, Eviction] | None:
        """Return a snapshot that has to go now for lack of space, or None."""
        reason = self._trash.shortage()
        record = None if reason is None or not self._is_due() else self.evictable(reason)
        if reason is None or record is None:
            return None
        self._evicted_at = self._clock.monotonic()
        return record, reason

    def note_evicted(self) -> None:
        """Something else has gone for lack of space, and may free enough."""
        self._evicted_at = self._clock.monotonic()

    def _is_due(self) -> bool:
        """Whether the trash has failed to free enough since the last eviction took effect."""
        servers = queries.servers(self._tables)
        is_deleting = any(queries.deletions(self._tables, id, 1) for id, _, _ in servers)
        wait_s = FREED_S + self._limits.deletion_grace_s * is_deleting
        return self._trash.spent_at >= self._evicted_at + wait_s

    def staying(self) -> list[Record]:
        """Return the snapshots that are never evicted, the newest first."""
        evictable = {record.number for record in self._unprotected()}
        named = (one for one in snapshots.up_to(self._tables) if one.name)
        return [one for one in named if one.number not in evictable]

    def _unprotected(self) -> list[Record]:
        """Return the scheduled snapshots that may be evicted, the oldest first."""
        if mirror.is_mirror(self._tables):
            return []  # a source must not be able to erase its history by flooding it (M5)
        scheduled = self.scheduled().values()
        before_ns = self._retention_ns() - PROTECTED_NS
        old = sorted(one for its in scheduled for one in its if one.taken_ns < before_ns)
        newest = {its[0].number for its in scheduled}
        return [record for record in old[:-1] if record.number not in newest]

    def evictable(self, reason: Eviction) -> Record | None:
        """Return the oldest snapshot that may be evicted, and frees that kind of space."""
        unprotected, now = self._unprotected(), self._clock.monotonic()
        found_at, found = self._evictable.get(reason, (-math.inf, None))
        if now > found_at + KNOWN_S:
            staying = self.staying() if unprotected else []
            found = next((one for one in unprotected if self._frees(one, staying, reason)), None)
            self._evictable[reason] = now, found
        return found

    def _frees(self, record: Record, staying: list[Record], reason: Eviction) -> bool:
        if reason == Eviction.MASTERS_FULL:
            return next(past.held_by(self._tables, record.number), None) is not None
        frontier = max((one.frontier for one in staying if one.number < record.number), default=0)
        held = past.held_by(self._tables, record.number, past.Old(EXTENTS, b"", 0).encode())
        for old in islice(takewhile(lambda old: old.table == EXTENTS, held), LOOKS_AT):
            value = past.AsOf(self._tables, old.number).get(EXTENTS, old.row_key)
            handle = 0 if value is None else Extent.decode(value).handle
            chunk = queries.readable_chunk(self._tables, handle) if handle >= frontier else None
            if chunk is not None and freed_blocks(self._tables, chunk, 0):
                return True
        return False
