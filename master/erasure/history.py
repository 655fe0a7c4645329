"""The stage of an erasure that changes snapshots. It follows from the taken inodes alone.

These have no names any more, so no snapshot can gain one of theirs. A new leader begins anew.
"""

from collections import defaultdict
from collections.abc import AsyncIterator, Collection
from contextlib import asynccontextmanager

from dfs.messages.erasure import Reason
from dfs.messages.mirror import Role
from dfs.rules.namespace.records import decode_entry, key_number
from dfs.rules.namespace.tables import DENTRIES, Readable
from master.erasure import planning
from master.erasure.ledger import Ledger
from master.erasure.names import History, Name, old_rows, paced
from master.leases.leases import ALL_SLOTS, Leases
from master.state.erasure.commands import EraseOldNames, EraseOldRows, MarkSnapshots
from master.state.erasure.history import has_old_rows
from master.state.erasure.records import Erasure
from master.state.mirror import records as mirror
from master.state.snapshots import past


@asynccontextmanager
async def without_snapshot_leases(leases: Leases) -> AsyncIterator[None]:
    """Have no client cache rows of any snapshot meanwhile (X8). Readers go on without leases."""
    leases.closed_slots[ALL_SLOTS] += 1
    try:
        await leases.until_reported()
        await leases.clear(leases.table.in_snapshots())
        yield
    finally:
        leases.closed_slots[ALL_SLOTS] -= 1


def mirror_needs(tables: Readable, snapshot: int) -> bool:
    """Whether a mirror may still read that snapshot, or the changes since it (X9).

    It may ask for any snapshot after its base, and for the changes since a base that is a mark.
    """
    site = mirror.site_of(tables)
    given = site.given if site.role == Role.SOURCE or site.is_demoted else ()
    return any(
        number < snapshot or (number == snapshot and mirror.is_marked(tables, number))
        for _, number in given
    )


class HistoryErasure:
    """The second stage of one erasure. `prepare` has to come before `erase`."""

    def __init__(self, ledger: Ledger, erasure: Erasure) -> None:
        self._ledger, self._erasure = ledger, erasure
        self._tables = ledger.shared.tables
        self._history = History(self._tables)
        self._going: dict[int, None] = {}
        self._changed: list[int] = []

    async def prepare(self) -> int:
        """Decide which inodes go. Returns the newest snapshot that will change; 0 for none."""
        taken = await planning.taken_by(self._tables, self._erasure.number)
        self._going = {
            one: None async for one in paced(taken) if not past.is_named(self._tables, one)
        }
        shells = await self._shells()
        await self._ledger.keep(self._erasure, dict.fromkeys(shells, Reason.DIRECTORY))
        for directory in shells:
            del self._going[directory]
        self._changed = [one.number for one in await self._history.snapshots_with(self._going)]
        return max(self._changed, default=0)

    async def _shells(self) -> Collection[int]:
        """Return the directories through which snapshots lead to an inode that stays (X7)."""
        parents, waiting = defaultdict[int, list[int]](list), list[Name]()
        async for directory in paced(self._going):
            rows = old_rows(self._tables, *past.range_of_inode(DENTRIES, directory))
            async for row_key, values in rows:
                for name in self._history.old_names(row_key, values):
                    parents[name.inode].append(directory)
                    if name.inode not in self._going:
                        waiting.append(name)
        shells, found = dict[int, None](), [name.directory for name in waiting]
        while found:
            if (directory := found.pop()) not in shells:
                shells[directory] = None
                found += parents[directory]
        return shells

    async def erase(self) -> None:
        ledger, number = self._ledger, self._erasure.number
        for some in ledger.batches(self._changed):
            await ledger.commit(MarkSnapshots(some))
        for rows in ledger.batches(await self._names()):
            async with without_snapshot_leases(ledger.leases):
                await ledger.commit(EraseOldNames(number, rows))
        for inodes in ledger.batches(list(self._going)):
            while left := tuple(one for one in inodes if self._has_rows_to_erase(one)):
                async with without_snapshot_leases(ledger.leases):
                    await ledger.commit(EraseOldRows(number, left, ledger.shared.limits.reap_batch))

    def _has_rows_to_erase(self, inode: int) -> bool:
        return has_old_rows(self._tables, inode) and not past.is_named(self._tables, inode)

    async def _names(self) -> list[bytes]:
        """Return the rows to erase. Trees are cut off first, so readers see no part of one."""
        outer, inner = list[bytes](), list[bytes]()
        async for row_key, values in old_rows(self._tables, *past.range_of_table(DENTRIES)):
            inodes = [decode_entry(value)[0] for _, value in values if value is not None]
            is_only_a_key = not inodes and self._tables.get(DENTRIES, row_key) is None
            if key_number(row_key) in self._going:
                inner.append(row_key)
            elif is_only_a_key or any(inode in self._going for inode in inodes):
                outer.append(row_key)
        return outer + inner
