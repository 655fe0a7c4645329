"""Keeps the records of two-way tiers at the leader: uses, the learned table and the budget.

Each change reads records and commits new ones, so they take turns. A payment enters the file's
record and the class's ledger in one command. So a new leader neither pays twice nor exceeds the
budget. `master.packs.idleness` moves the files. At a mirror nothing is recorded.
"""

import struct
from collections import Counter, defaultdict
from collections.abc import Iterator, Mapping, Sequence
from contextlib import suppress
from functools import cache, partial

from msgspec.structs import replace

from dfs.errors import Failure
from dfs.messages.classes import StorageClass
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Inode, key, key_number
from dfs.rules.namespace.tables import Tables
from dfs.runtime.lock import Lock
from master.leases.leases import Leases
from master.packs.tiering import learning, ledgers, returning
from master.packs.tiering.census import Census, counting_class, heat_of
from master.packs.tiering.heat import after_use
from master.packs.tiering.returning import Candidate, Payment, Round
from master.packs.walks import PAGE, walk
from master.shared import Shared
from master.state.mirror.records import is_mirror
from master.state.packs import tiering_records as records
from master.state.packs.idleness import NS, grain_s, may_return
from master.state.packs.tiering_records import DEMANDS, Demand, Heat, Ledger, PutUses
from master.state.volumes import volume_rows
from master.tables import SETTINGS


class Tiering:
    """The records of two-way tiers, in one leadership."""

    def __init__(self, shared: Shared, leases: Leases) -> None:
        self._shared = shared
        self._tables = shared.tables
        self._leases = leases
        self._turn = Lock()

    def _is_active(self) -> bool:
        return not is_mirror(self._tables)

    def _now_s(self) -> float:
        return self._shared.retention_ns() / NS

    async def note_uses(self, numbers: Sequence[int], classes: Mapping[int, StorageClass]) -> None:
        """Record a use of each of these files. `classes` are those with `then`."""
        if not self._is_active():
            return
        async with self._turn:
            uses = _Uses(self._tables, self._now_s())
            for number in dict.fromkeys(numbers):
                with suppress(Failure, struct.error):  # a damaged row, which fsck reports
                    inode = find_inode(self._tables, number)
                    if inode and (one := counting_class(inode, classes)):
                        uses.add(inode, one)
            if (command := uses.command(classes)) != PutUses():
                await self._leases.propose(command)

    async def learn(self, census: Census) -> dict[int, learning.Surplus]:
        """Add a census to the tables. Returns what has to leave the classes that are too full."""
        surpluses, now_s = {}, census.now_ns / NS
        for one in (one for one in census.classes.values() if one.hot_bytes):
            tally = census.tallies[one.number]
            async with self._turn:
                ledger = records.ledger_of(self._tables, one.number)
                table = learning.usable(ledger.table, now_s)
                table = learning.with_census(table, tally.cells, now_s, grain_s(one))
                ledger = replace(ledger, table=table)
                await self._leases.propose(PutUses(ledgers=((one.number, ledger),)))
            surplus = learning.Surplus(table, tally.cells, tally.hot_bytes, one.hot_bytes)
            if not surplus.is_empty:
                surpluses[one.number] = surplus
        return surpluses

    # -- returning

    async def pay_for_returns(self, census: Census) -> list[int]:
        """Spend the budgets on the cold files that are in use. Returns those that are paid."""
        paid = list[int]()
        if not self._is_active():
            return paid
        for number, round in (await self._rounds(census)).items():
            now_s = self._now_s()
            today = ledgers.today(records.ledger_of(self._tables, number), now_s)
            payments = list(round.payments(census.tallies[number].cold_bytes, today.spent_bytes))
            for first in range(0, len(payments), PAGE):
                await self._pay(number, payments[first : first + PAGE], now_s)
            paid += (payment.file.inode for payment in payments if payment.is_last)
        return paid

    async def _rounds(self, census: Census) -> dict[int, Round]:
        """Walk through the demands, and remove those that no longer matter."""
        tables, now_s, outdated = self._tables, self._now_s(), list[int]()
        volume_of = cache(partial(volume_rows.nearest, tables))
        rounds = {
            number: Round(one.returns, census.tallies[number].cold_files, now_s)
            for number, one in census.classes.items()
            if one.returns is not None
        }

        async def visit(inode_key: bytes) -> None:
            number = key_number(inode_key)
            inode = find_inode(tables, number)
            demand = records.demand_of(tables, number)
            if inode is None or inode.home_class is None or returning.has_faded(demand, now_s):
                outdated.append(number)
            elif may_return(inode, census.classes.get(inode.home_class)):
                file = Candidate(number, inode.allocated_bytes, demand)
                rounds[inode.home_class].add(volume_of(inode.quota), file)
            if len(outdated) >= PAGE:
                await self._drop_demands(outdated)

        await walk(self._shared.env, self._demands_after, visit)
        await self._drop_demands(outdated)
        return rounds

    def _demands_after(self, after: int) -> Iterator[tuple[int, bytes]]:
        for at, _ in self._tables.scan(SETTINGS, DEMANDS + key(after + 1), DEMANDS + b"\xff"):
            yield key_number(at, len(DEMANDS)), at.removeprefix(DEMANDS)

    async def _drop_demands(self, inodes: list[int]) -> None:
        """Empties the list."""
        removals = tuple((inode, None) for inode in inodes)
        inodes.clear()
        if removals:
            await self._leases.propose(PutUses(demands=removals))

    async def _pay(self, home: int, payments: Sequence[Payment], now_s: float) -> None:
        async with self._turn:
            demands = []
            for file, amount_bytes in payments:
                demand = records.demand_of(self._tables, file.inode)
                demands.append((file.inode, Demand(demand.heat, demand.paid_bytes + amount_bytes)))
            spent_bytes = sum(payment.amount_bytes for payment in payments)
            ledger = records.ledger_of(self._tables, home)
            ledger = ledgers.added(ledger, now_s, spent_bytes=spent_bytes)
            await self._leases.propose(PutUses(demands=tuple(demands), ledgers=((home, ledger),)))


class _Uses:
    """The records that follow from some uses at one moment."""

    def __init__(self, tables: Tables, now_s: float) -> None:
        self._tables = tables
        self._now_s = now_s
        self._heats: dict[int, Heat] = {}
        self._demands: dict[int, Demand] = {}
        self._cells = defaultdict[int, Counter[int]](Counter)  # uses by class and cell
        self._cold = Counter[int]()  # uses by class

    def add(self, inode: Inode, one: StorageClass) -> None:
        is_cold = inode.storage_class != one.number
        before = heat_of(self._tables, inode, one)
        if heat := after_use(before, self._now_s, grain_s(one)):
            self._heats[inode.number] = heat
            self._cells[one.number][learning.cell_of(before, self._now_s, grain_s(one))] += 1
            self._cold[one.number] += is_cold
        if is_cold and may_return(inode, one):
            demand = records.demand_of(self._tables, inode.number)
            if heat := after_use(demand.heat, self._now_s, returning.gap_s(one)):
                self._demands[inode.number] = Demand(heat, demand.paid_bytes)

    def command(self, classes: Mapping[int, StorageClass]) -> PutUses:
        return PutUses(
            heats=tuple(self._heats.items()),
            demands=tuple(self._demands.items()),
            ledgers=tuple((number, self._ledger(classes[number])) for number in self._cells),
        )

    def _ledger(self, one: StorageClass) -> Ledger:
        cells, now_s = self._cells[one.number], self._now_s
        ledger = records.ledger_of(self._tables, one.number)
        ledger = ledgers.added(ledger, now_s, uses=cells.total(), cold_uses=self._cold[one.number])
        if not one.hot_bytes:
            return replace(ledger, table=None)
        table = learning.with_uses(learning.usable(ledger.table, now_s), cells)
        return replace(ledger, table=table)
