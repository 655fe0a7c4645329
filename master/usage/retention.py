"""Counts the bytes that only the trash and snapshots hold, by volume.

A chunk counts once, and only if no file with a name refers to it. It counts for the same claimant
as in the division of the disks (`disks.claims`). Blocks that an overlay borrows count for their
base, unless the present file still uses them. Removed files that are in no trash, and removed
snapshots, count as waiting until they are freed. A volume's limit includes that, since no quota
covers it either.

Counters in the state would cost every write. So the leader walks through the history again and
again while volumes have credentials, and a limit takes effect after the next walk.
"""

import struct
from bisect import bisect_right
from collections import defaultdict
from dataclasses import dataclass
from functools import cache, partial
from typing import NamedTuple

from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import NUMBER_END, Extent, key_number, range_of
from dfs.rules.namespace.tables import CONTENTS, EXTENTS
from master.periodic import LeaderJob
from master.shared import Shared
from master.state import snapshots
from master.state.chunks.chunkmap import find_chunk
from master.state.snapshots import occasions, past
from master.state.volumes import credentials, volume_rows
from master.tables import ORPHANS, SETTINGS
from master.usage.disks.claims import claimant_of, claimant_of_past
from master.usage.disks.kinds import CLAIMANTS, Kind
from master.usage.walking import walk

FEW_EXTENTS = 8
PAUSE_S = 10.0  # between two walks, at least
PAUSE_TIMES = 10  # as long as the last walk took


@dataclass(slots=True)
class Retained:
    trash_files: int = 0
    trash_bytes: int = 0
    snapshot_bytes: int = 0
    thinnable_bytes: int = 0  # the part of those that only schedules with `if_changed` hold
    waiting_bytes: int = 0

    @property
    def total_bytes(self) -> int:
        return self.trash_bytes + self.snapshot_bytes + self.waiting_bytes

    def add(self, other: Retained) -> None:
        self.trash_files += other.trash_files
        self.trash_bytes += other.trash_bytes
        self.snapshot_bytes += other.snapshot_bytes
        self.thinnable_bytes += other.thinnable_bytes
        self.waiting_bytes += other.waiting_bytes


class _Claimant(NamedTuple):
    """Who refers to some bytes. The lesser one gets those that both refer to."""

    rank: int  # the place of its kind in `CLAIMANTS`
    volume: int

    @property
    def kind(self) -> Kind:
        return CLAIMANTS[self.rank]


class Retention:
    """The newest count of one leadership, and the job that renews it."""

    def __init__(self, shared: Shared) -> None:
        self._shared = shared
        self._with_inner: dict[int, Retained] = {}
        self._took_s = 0.0
        self.job = LeaderJob(
            shared.env,
            "retention",
            self._count_if_needed,
            lambda: max(PAUSE_S, PAUSE_TIMES * self._took_s),
            expected=(Failure, struct.error),
        )

    def of(self, volume: int) -> Retained:
        """Return what is retained of the volume and of those inside of it."""
        return self._with_inner.get(volume) or Retained()

    async def _count_if_needed(self) -> None:
        active = (
            one.credential for one in credentials.records(self._shared.tables) if one.is_active
        )
        if any(one.volume and not one.read_only for one in active):
            await self.count()
        else:
            self._with_inner = {}

    async def count(self) -> dict[int, Retained]:
        """Return what is retained by innermost volume. 0 stands for all that is outside."""
        clock = self._shared.env.clock
        began = clock.monotonic()
        found = await _Count(self._shared).run()
        self._took_s = clock.monotonic() - began
        with_inner = defaultdict[int, Retained](Retained)
        for volume, retained in found.items():
            for tag in volume_rows.tags_from(self._shared.tables, volume):
                with_inner[tag].add(retained)
        self._with_inner = with_inner
        return found


class _Count:
    """One walk."""

    def __init__(self, shared: Shared) -> None:
        self._shared = shared
        self._tables = shared.tables
        self._found = defaultdict[int, Retained](Retained)
        # Of chunks with further references: how many were seen, and the first claimant of those.
        self._references: dict[int, tuple[int, _Claimant]] = {}
        self._large: list[tuple[int, _Claimant]] = []  # files that need a walk of their own
        self._nearest = cache(partial(volume_rows.nearest, shared.tables))
        thinned = [one.every_s for one in snapshots.schedules(self._tables) if one.if_changed]
        protected = occasions.protected(self._tables, shared.retention_ns())
        every = sorted(snapshots.up_to(self._tables)) if thinned else []
        self._lasting = [s for s in every if s.every_s not in thinned or s.number in protected]
        self._has_thinnable = len(self._lasting) < len(every)

    async def run(self) -> dict[int, Retained]:
        await walk(self._shared, ORPHANS, self._visit_orphan)
        for inode, claimant in self._large:
            await walk(self._shared, EXTENTS, partial(self._visit_kept, claimant), *range_of(inode))
        for table in (EXTENTS, CONTENTS):
            await walk(self._shared, SETTINGS, self._visit_past, *past.range_of_table(table))
        return dict(self._found)

    def _visit_orphan(self, at: bytes, _: bytes) -> None:
        inode = find_inode(self._tables, key_number(at) % NUMBER_END)
        if inode is None:
            return
        volume = self._nearest(volume_rows.tag_of(self._tables, inode.number))
        kind = claimant_of(self._tables, inode.number)
        claimant = _Claimant(CLAIMANTS.index(kind), volume)
        self._found[volume].trash_files += kind is Kind.TRASH
        if inode.contents:
            self._add(claimant, inode.allocated_bytes)
        if inode.extents > FEW_EXTENTS:
            self._large.append((inode.number, claimant))
        elif inode.extents:
            for pair in self._tables.scan(EXTENTS, *range_of(inode.number)):
                self._visit_kept(claimant, *pair)

    def _visit_kept(self, claimant: _Claimant, _: bytes, value: bytes) -> None:
        first, blocks = self._refer(claimant, Extent.decode(value))
        self._add(first, blocks * BLOCK_BYTES)

    def _visit_past(self, at: bytes, stored: bytes) -> None:
        value = past.value_of(stored)
        if value is None:
            return
        old = past.Old.decode(at[len(past.PAST) :])
        claimant, size_bytes = self._claimant_of_past(old), len(value)
        if old.table == EXTENTS:
            extent = Extent.decode(value)
            claimant, blocks = self._refer(claimant, extent)
            size_bytes = (blocks - self._still_borrowed(old.row_key, extent.handle)) * BLOCK_BYTES
        if size_bytes > 0:
            self._add(claimant, size_bytes)
            is_of_snapshots = claimant.kind in (Kind.SNAPSHOTS, Kind.DELETIONS)
            if is_of_snapshots and self._has_thinnable and not self._lasts(old):
                self._found[claimant.volume].thinnable_bytes += size_bytes

    def _claimant_of_past(self, old: past.Old) -> _Claimant:
        then = past.AsOf(self._tables, old.number)
        tags = volume_rows.tags_from(then, volume_rows.tag_of(then, key_number(old.row_key)))
        volume = next((tag for tag in tags if self._nearest(tag) == tag), 0)
        return _Claimant(CLAIMANTS.index(claimant_of_past(self._tables, old)), volume)

    def _add(self, claimant: _Claimant, size_bytes: int) -> None:
        retained = self._found[claimant.volume]
        if claimant.kind is Kind.TRASH:
            retained.trash_bytes += size_bytes
        elif claimant.kind is Kind.SNAPSHOTS:
            retained.snapshot_bytes += size_bytes
        else:
            retained.waiting_bytes += size_bytes

    def _lasts(self, old: past.Old) -> bool:
        """Whether a snapshot that is not thinned has this record."""
        place = bisect_right(self._lasting, old.number, key=lambda one: one.number)
        if not place:
            return False
        record, inode = self._lasting[place - 1], key_number(old.row_key)
        is_read = inode < record.next_inode and past.serves(self._tables, old, record.number)
        return is_read and past.is_named(past.AsOf(self._tables, record.number), inode)

    def _refer(self, claimant: _Claimant, extent: Extent) -> tuple[_Claimant, int]:
        """Note a reference to a chunk. Returns its first claimant so far, and the blocks to count.

        Those are the blocks that the chunk stores if this is the last reference, and else none.
        """
        chunk = find_chunk(self._tables, extent.handle)
        seen, first = self._references.pop(extent.handle, (0, claimant))
        seen, first = seen + 1, min(first, claimant)
        if chunk is None:
            return first, 0
        if seen < chunk.references:
            self._references[extent.handle] = seen, first
            return first, 0
        return first, max(0, extent.blocks - chunk.borrowed.bit_count())

    def _still_borrowed(self, extent_key: bytes, handle: int) -> int:
        """Return how many of a chunk's blocks the present file borrows in its place."""
        stored = self._tables.get(EXTENTS, extent_key)
        if stored is None or not past.is_named(self._tables, key_number(extent_key)):
            return 0
        overlay = find_chunk(self._tables, Extent.decode(stored).handle)
        return 0 if overlay is None else dict(overlay.bases).get(handle, 0).bit_count()
