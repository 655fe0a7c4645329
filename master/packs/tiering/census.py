"""Counts the hot and cold files of the classes with `then`, during a walk through all inodes.

A file is *hot* in the class that it has, and *cold* for its home class. Its uses count for its home
class if it has one, and otherwise for its own.
"""

import stat
from collections import Counter
from collections.abc import Mapping
from dataclasses import dataclass, field
from functools import cache, partial

from dfs.messages.classes import NEVER, StorageClass
from dfs.messages.usage import TierUse
from dfs.rules.namespace.records import Inode
from dfs.rules.namespace.tables import Tables
from master.packs.tiering import learning, ledgers, returning
from master.state.packs import idleness
from master.state.packs import tiering_records as records
from master.state.packs.idleness import NS, grain_s
from master.state.packs.tiering_records import Heat
from master.state.volumes import volume_rows


@dataclass(slots=True)
class Tally:
    """One class. Only with `--idle auto` does it have the counts by cell."""

    hot_bytes: int = 0
    cold_bytes: int = 0
    cold_files: Counter[int] = field(default_factory=Counter)  # by volume
    cells: learning.Occupancy = field(default_factory=learning.Occupancy)


def counting_class(inode: Inode, classes: Mapping[int, StorageClass]) -> StorageClass | None:
    """Return the one among `classes` for which the file's uses count."""
    if not inode.nlink or not stat.S_ISREG(inode.mode):
        return None
    home = None if inode.home_class is None else classes.get(inode.home_class)
    return home or classes.get(inode.storage_class)


def heat_of(tables: Tables, inode: Inode, one: StorageClass) -> Heat:
    """A file without a use is idle since its birth, or since uses are recorded."""
    unused = Heat(used_s=max(inode.btime_ns / NS, one.then_since_s))
    return records.find_heat(tables, inode.number) or unused


class Census:
    """The counts of one walk. `tallies` and `classes` are by number."""

    def __init__(self, tables: Tables, classes: Mapping[int, StorageClass], now_ns: int) -> None:
        self._tables = tables
        self._volume_of = cache(partial(volume_rows.nearest, tables))
        self.now_ns = now_ns
        self.classes = {number: one for number, one in classes.items() if one.then != NEVER}
        self.tallies = {number: Tally() for number in self.classes}

    def add(self, inode: Inode) -> None:
        counting = counting_class(inode, self.classes)
        if counting is None:
            return
        if counting.hot_bytes:
            heat = heat_of(self._tables, inode, counting)
            cells = self.tallies[counting.number].cells
            cells.add(self._cell(heat, counting), inode.allocated_bytes)
        if counting.number != inode.storage_class:
            self._add_cold(inode, counting.number)
        if (own := self.tallies.get(inode.storage_class)) is not None:
            own.hot_bytes += inode.allocated_bytes
            if (cell := self.movable_cell(inode)) is not None:
                own.cells.movable_bytes[cell] += inode.allocated_bytes

    def note_leaving(self, inode: Inode) -> None:
        """A file that has been added is passed on."""
        if idleness.next_home(self._tables, inode) != inode.home_class:
            self._add_cold(inode, inode.storage_class)

    def movable_cell(self, inode: Inode) -> int | None:
        """Return the cell of a file that may leave a class with `--idle auto`.

        A change of its attributes or its class makes it younger, as with a fixed time.
        """
        one = self.classes.get(inode.storage_class)
        if one is None or not one.hot_bytes or not idleness.is_idle(inode, one, self.now_ns):
            return None
        heat = heat_of(self._tables, inode, one)
        return self._cell(Heat(idleness.used_ns(inode) / NS, heat.count), one)

    def report(self) -> tuple[TierUse, ...]:
        """Return the lines for `dfs usage`."""
        return tuple(map(self._use_of, self.classes.values()))

    def _use_of(self, one: StorageClass) -> TierUse:
        tally = self.tallies[one.number]
        days = ledgers.recent(records.ledger_of(self._tables, one.number), self.now_ns / NS)
        budget_bytes = returning.budget_bytes(one.returns, tally.cold_bytes) if one.returns else 0
        return TierUse(
            name=one.name,
            hot_bytes=tally.hot_bytes,
            cold_bytes=tally.cold_bytes,
            reads=sum(day.uses for day in days),
            cold_reads=sum(day.cold_uses for day in days),
            returned_bytes=sum(day.spent_bytes for day in days),
            budget_bytes=budget_bytes,
        )

    def _add_cold(self, inode: Inode, home: int) -> None:
        self.tallies[home].cold_bytes += inode.allocated_bytes
        self.tallies[home].cold_files[self._volume_of(inode.quota)] += 1

    def _cell(self, heat: Heat, one: StorageClass) -> int:
        return learning.cell_of(heat, self.now_ns / NS, grain_s(one))
