"""Chooses the snapshots to delete. Manual snapshots are never chosen.

A schedule keeps its newest ones. If free space is low and the trash cannot free enough,
old scheduled snapshots are evicted, one after the other, as far as that frees something. That
includes those of schedules that have ended.

A program that destroys files by rewriting them fills the disks, too. So it must not be able to
evict the snapshots from before it began. These stay: all of the last day, the newest one
before that, and of each schedule the newest one and the *fallback* (`_fallbacks`).

Snapshots of a schedule with `if_changed` are an extra for which nobody has planned space. All but
the fallback are evicted first, however young (*thinning*). They expire by age, too, as do those
with an occasion.
A snapshot that a rewind or an alert protects is never chosen (`master.state._occasions`).
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from itertools import islice, takewhile

from dfs.messages.trash import Eviction
from dfs.namespace.records import Extent
from dfs.namespace.tables import EXTENTS
from master.history.snapshots._fallbacks import fallbacks
from master.history.trash_limits import TrashLimits
from master.shared import Shared
from master.state import _occasions, past, queries, snapshots
from master.state.mirror import records as mirror
from master.state.references import freed_blocks
from master.state.snapshots import Record

FREED_S = 15.0  # until deleted replicas show as free space
PROTECTED_NS = 86_400 * 10**9
OCCASIONS_NS = 7 * 86_400 * 10**9  # until an alert, or a snapshot with an occasion, expires
LOOKS_AT = 4096  # old extents, to see whether a snapshot frees chunks
ASKED_S = 5.0  # for how long a request for thinning counts
KNOWN_S = 1.0  # for how long that answer is used: each waiting writer asks


class Retention:
    """The choice of one leadership."""

    def __init__(self, shared: Shared, trash: TrashLimits) -> None:
        self._clock, self._tables, self._limits = shared.env.clock, shared.tables, shared.limits
        self._trash, self._retention_ns = trash, shared.retention_ns
        self._scheduled: dict[int, list[Record]] = {}
        self._occasional: dict[_occasions.Occasion, list[Record]] = {}
        self._chunks_at_thinning = -1  # how many there were, if the last eviction was one
        self._thinning_asked_at = -math.inf  # monotonic
        self._read_at: object = None  # what the catalog was when they were read
        self._evicted_at = -math.inf  # monotonic
        self._evictable: dict[Eviction, tuple[float, Record | None]] = {}  # with when it was found

    def scheduled(self) -> dict[int, list[Record]]:
        """Return the scheduled snapshots by their interval, the newest first."""
        now = snapshots.catalog(self._tables).kept, next(snapshots.up_to(self._tables), None)
        if now != self._read_at:
            self._scheduled, self._read_at, self._evictable = {}, now, {}
            self._occasional = {}
            for record in snapshots.up_to(self._tables):
                if record.shown and record.every_s:
                    self._scheduled.setdefault(record.every_s, []).append(record)
                elif record.shown and (occasion := _occasions.find(self._tables, record.number)):
                    self._occasional.setdefault(occasion, []).append(record)
        return self._scheduled

    def occasional(self) -> dict[_occasions.Occasion, list[Record]]:
        """Return the snapshots that have an occasion, the newest first."""
        self.scheduled()
        return self._occasional

    def next(self) -> Record | None:
        """Return a snapshot that has expired, or is one too many; or None."""
        now_ns = self._retention_ns()
        protected = _occasions.protected(self._tables, now_ns)
        for records, keep, kept_ns in self._series():
            for place, record in reversed(list(enumerate(records))):
                is_over = place >= keep or now_ns - record.taken_ns > kept_ns
                if is_over and record.number not in protected:
                    return record
        return None

    def _series(self) -> Iterator[tuple[list[Record], int, float]]:
        """Yield snapshots that are counted together, how many of them stay, and for how long."""
        for one in snapshots.schedules(self._tables):
            kept_ns = one.keep * one.every_s * 10**9 if one.if_changed else math.inf
            yield self.scheduled().get(one.every_s, []), one.keep, kept_ns
        for occasion, records in self.occasional().items():
            yield records, _occasions.limit_of(occasion.volume), OCCASIONS_NS

    def _thinned_intervals(self) -> list[int]:
        return [one.every_s for one in snapshots.schedules(self._tables) if one.if_changed]

    def to_evict(self) -> tuple[Record, Eviction] | None:
        """Return a snapshot that has to go now for lack of space, or None."""
        reason = self._trash.low_space()
        record = self.evictable(reason) if reason and self._is_due(self._trash.spent_at) else None
        if reason is None or record is None:
            return None
        self.note_evicted()
        if reason == Eviction.CHUNKSERVERS_FULL and record.every_s in self._thinned_intervals():
            self._chunks_at_thinning = queries.counts(self._tables).chunks
        return record, reason

    def thins(self) -> bool:
        """Ask for thinning, since a volume would be blocked. Returns whether space is coming."""
        self._thinning_asked_at = self._clock.monotonic()
        is_freeing = self._chunks_at_thinning >= 0 and not self._is_due(self._thinning_asked_at)
        return is_freeing or self._thinnable() is not None

    def to_thin(self) -> Record | None:
        """Return a snapshot that has to go now because `thins` was asked, or None."""
        now = self._clock.monotonic()
        is_wanted = now < self._thinning_asked_at + ASKED_S and self._is_due(now)
        record = self._thinnable() if is_wanted else None
        if record is not None:
            self._evicted_at, self._chunks_at_thinning = now, queries.counts(self._tables).chunks
        return record

    def _thinnable(self) -> Record | None:
        record = self.evictable(Eviction.CHUNKSERVERS_FULL)
        return record if record and record.every_s in self._thinned_intervals() else None

    def note_evicted(self) -> None:
        """Something else has gone for lack of space, and may free enough."""
        self._evicted_at, self._chunks_at_thinning = self._clock.monotonic(), -1

    def _is_due(self, short_at: float) -> bool:
        """Whether the last eviction had taken effect when space was found short."""
        if self._chunks_at_thinning == queries.counts(self._tables).chunks:
            return True  # others have the same chunks, and a writer cannot wait for each of them
        servers = queries.servers(self._tables)
        is_deleting = any(queries.deletions(self._tables, id, 1) for id, _, _ in servers)
        wait_s = FREED_S + self._limits.deletion_grace_s * is_deleting
        return short_at >= self._evicted_at + wait_s

    def staying(self) -> list[Record]:
        """Return the snapshots that are never evicted, the newest first."""
        evictable = {record.number for record in self._unprotected()}
        named = (one for one in snapshots.up_to(self._tables) if one.name)
        return [one for one in named if one.number not in evictable]

    def _unprotected(self) -> list[Record]:
        """Return the snapshots that may be evicted, in the order in which they go."""
        if mirror.is_mirror(self._tables):
            return []  # a source must not be able to erase its history by flooding it (M5)
        now_ns, thinned = self._retention_ns(), self._thinned_intervals()
        scheduled = [its for every_s, its in self.scheduled().items() if every_s not in thinned]
        before_ns = now_ns - PROTECTED_NS
        old = sorted(one for its in scheduled for one in its if one.taken_ns < before_ns)
        newest = {its[0].number for its in scheduled}
        occasional = (one for its in self.occasional().values() for one in its)
        found = sorted(one for every_s in thinned for one in self.scheduled().get(every_s, ()))
        found += sorted((*old[:-1], *(one for one in occasional if one.taken_ns < before_ns)))
        staying = newest | _occasions.protected(self._tables, now_ns)
        every = (one for its in self.scheduled().values() for one in its)
        staying |= {one.number for one in fallbacks(every, now_ns)}
        return [record for record in found if record.number not in staying]

    def evictable(self, reason: Eviction) -> Record | None:
        """Return the first snapshot that may be evicted, and frees that kind of space."""
        unprotected, now = self._unprotected(), self._clock.monotonic()
        found_at, found = self._evictable.get(reason, (-math.inf, None))
        if now > found_at + KNOWN_S or (found and found not in unprotected):
            staying = self.staying() if unprotected else []
            found = next((one for one in unprotected if self._frees(one, staying, reason)), None)
            self._evictable[reason] = now, found
        return found

    def _frees(self, record: Record, staying: list[Record], reason: Eviction) -> bool:
        if reason == Eviction.MASTERS_FULL:
            return next(past.held_by(self._tables, record.number), None) is not None
        frontier = max((one.frontier for one in staying if one.number < record.number), default=0)
        # Overlays of successive hours borrow from each other, so they may be freed only together.
        is_thinned = record.every_s in self._thinned_intervals()
        held = past.held_by(self._tables, record.number, past.Old(EXTENTS, b"", 0).encode())
        for old in islice(takewhile(lambda old: old.table == EXTENTS, held), LOOKS_AT):
            value = past.AsOf(self._tables, old.number).get(EXTENTS, old.row_key)
            handle = 0 if value is None else Extent.decode(value).handle
            chunk = queries.readable_chunk(self._tables, handle) if handle >= frontier else None
            if chunk is not None and (is_thinned or freed_blocks(self._tables, chunk, 0)):
                return True
        return False
