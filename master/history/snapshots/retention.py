"""Chooses the snapshots to delete. Manual snapshots are never chosen.

A schedule keeps its newest ones. If free space is low, `master.history.trash_limits` decides when
snapshots are evicted, and how many. They go by their age, but only those that hold something which
can be freed. That includes those of schedules that have ended.

A program that destroys files by rewriting them fills the disks, too. So it must not be able to
evict the snapshots from before it began. These stay: all of the last day, the newest one
before that, and of each schedule the newest one and the *fallback* (`fallbacks`).

Snapshots of a schedule with `if_changed` are an extra for which nobody has planned space. All but
the fallback may be evicted, however young. They also go before a volume is blocked (*thinning*).
They expire by age, too, as do those with an occasion.
A snapshot that a rewind or an alert protects is never chosen (`master.state.snapshots.occasions`).
"""

import math
import struct
from collections.abc import Iterator

from dfs.errors import Failure
from dfs.messages.trash import Eviction
from master.history.snapshots import holdings
from master.history.snapshots.fallbacks import fallbacks
from master.history.trash_limits import TrashLimits
from master.shared import Shared
from master.state import snapshots
from master.state.mirror import records as mirror
from master.state.snapshots import Record, occasions, past

PROTECTED_NS = 86_400 * 10**9
OCCASIONS_NS = 7 * 86_400 * 10**9  # until an alert, or a snapshot with an occasion, expires
LOOKS_AT = 4096  # old rows of a table, to see whether a snapshot frees chunks
ASKED_S = 5.0  # for how long a request for thinning counts
KNOWN_S = 1.0  # for how long that answer is used: each waiting writer asks


class Retention:
    """The choice of one leadership."""

    def __init__(self, shared: Shared, trash: TrashLimits) -> None:
        self._clock, self._tables = shared.env.clock, shared.tables
        self._trash, self._retention_ns = trash, shared.retention_ns
        self._scheduled: dict[int, list[Record]] = {}
        self._occasional: dict[occasions.Occasion, list[Record]] = {}
        self._thinning_asked_at = -math.inf  # monotonic
        self._read_at: object = None  # what the catalog was when they were read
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
                elif record.shown and (occasion := occasions.find(self._tables, record.number)):
                    self._occasional.setdefault(occasion, []).append(record)
        return self._scheduled

    def occasional(self) -> dict[occasions.Occasion, list[Record]]:
        """Return the snapshots that have an occasion, the newest first."""
        self.scheduled()
        return self._occasional

    def next(self) -> Record | None:
        """Return a snapshot that has expired, or is one too many; or None."""
        now_ns = self._retention_ns()
        protected = occasions.protected(self._tables, now_ns)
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
            yield records, occasions.limit_of(occasion.volume), OCCASIONS_NS

    def _thinned_intervals(self) -> list[int]:
        return [one.every_s for one in snapshots.schedules(self._tables) if one.if_changed]

    def thins(self) -> bool:
        """Ask for thinning, since a volume would be blocked. Returns whether space is coming."""
        self._thinning_asked_at = self._clock.monotonic()
        return bool(self._trash.pending_bytes()) or self._thinnable() is not None

    def to_thin(self) -> Record | None:
        """Return a snapshot that has to go now because `thins` was asked, or None."""
        is_asked = self._clock.monotonic() < self._thinning_asked_at + ASKED_S
        return self._thinnable() if is_asked and not self._trash.pending_bytes() else None

    def _thinnable(self) -> Record | None:
        """Files in the trash do not count here, since that is not evicted for a volume."""
        thinned, staying = self._thinned_intervals(), self.staying()
        for record in (one for one in self._unprotected() if one.every_s in thinned):
            if holdings.has_old_chunks(self._tables, record, staying, LOOKS_AT):
                return record
        return None

    def note_evicted(self) -> None:
        """Something else has gone for lack of space, and may free enough."""
        self._trash.note_evicted()

    def may_evict(self, record: Record) -> bool:
        return record in self._unprotected()

    def staying(self) -> list[Record]:
        """Return the snapshots that are never evicted and a mirror's marks, the newest first."""
        evictable = {record.number for record in self._unprotected()}
        marks = mirror.marks(self._tables)
        lasting = (one for one in snapshots.up_to(self._tables) if one.name or one.number in marks)
        return [one for one in lasting if one.number not in evictable]

    def _unprotected(self) -> list[Record]:
        """Return the snapshots that may be evicted, the oldest first."""
        if mirror.is_mirror(self._tables):
            return []  # a source must not be able to erase its history by flooding it (M5)
        now_ns, thinned = self._retention_ns(), self._thinned_intervals()
        scheduled = [its for every_s, its in self.scheduled().items() if every_s not in thinned]
        before_ns = now_ns - PROTECTED_NS
        old = sorted(one for its in scheduled for one in its if one.taken_ns < before_ns)
        newest = {its[0].number for its in scheduled}
        occasional = (one for its in self.occasional().values() for one in its)
        found = [one for every_s in thinned for one in self.scheduled().get(every_s, ())]
        found += (*old[:-1], *(one for one in occasional if one.taken_ns < before_ns))
        staying = newest | occasions.protected(self._tables, now_ns)
        every = (one for its in self.scheduled().values() for one in its)
        staying |= {one.number for one in fallbacks(every, now_ns)}
        return sorted(record for record in found if record.number not in staying)

    def evictable(self, reason: Eviction) -> Record | None:
        """Return the oldest snapshot that may be evicted, and holds that kind of space."""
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
        asked = self._tables, record, staying, LOOKS_AT
        try:
            return holdings.has_old_chunks(*asked) or holdings.has_removed_files(*asked)
        except Failure, struct.error:  # an unreadable row must not hold up other evictions
            return False
