"""The past: old values of rows, kept for the snapshots that have them.

**Recording.** Before a row changes, its value is recorded under the number of its *holder*: the
newest snapshot in which the row's inode has a name. That is skipped if the row has a record with
this number or a higher one. A row that did not exist is recorded as absent, until it is absent
again. Inodes without a holder cannot be reached in any snapshot, so nothing is recorded of them.
Only an inode's own row is recorded whenever the inode gets a name, since it determines the holder.

**Reading.** A row as of snapshot s is its first record numbered s or higher. Without one, it is the
row as it is now.

**Sweeping.** Each record stands in an index under the newest snapshot that needs it. When that
snapshot is removed, the record goes to its next holder t, unless the row has another record from t
on with a lower number: that one serves t and all older snapshots. Otherwise it is dropped.

An extent in the past refers to its chunk like one in the present. Access times are written without
this module (`master.state.files.access_times`), so they mean nothing in a snapshot.

Records are in `settings`. `#` is a number of 64 bits, and a *row* is the number of its table in
`ROW_TABLES` (one byte), its key, and NUL:

    "snap p", row, # number               the byte of the format, 1, then the value; none: absent
    "snap i", # holder, row, # number     the byte of the format
"""

import heapq
from collections import defaultdict
from collections.abc import Iterator
from itertools import groupby, islice, pairwise, takewhile
from operator import itemgetter
from typing import NamedTuple

from dfs.rules.namespace.records import (
    FORMAT,
    NUMBER_END,
    Extent,
    Inode,
    check_format,
    key,
    key_number,
)
from dfs.rules.namespace.rows import Changes
from dfs.rules.namespace.tables import CONTENTS, EXTENTS, INODES, ROW_TABLES, Readable, Tables
from master.state import snapshots
from master.tables import SETTINGS

PAST, INDEX = b"snap p", b"snap i"
_CODES = {table: bytes([code]) for code, table in enumerate(ROW_TABLES)}
_ABSENT = bytes([FORMAT])

FEW = 4  # records of a row that a scan reads; if there are more, it seeks
_RECORDED, _PRESENT, _ONLY_OLDER = range(3)  # ranks of a row's values: the lowest one counts

Pair = tuple[bytes, bytes]
Step = tuple[bytes, bytes | None]


class Old(NamedTuple):
    """Names one record: a row, and the number under which its value was recorded."""

    table: str
    row_key: bytes
    number: int

    def encode(self) -> bytes:
        return _encoded(self.table, self.row_key, self.number)

    @staticmethod
    def decode(encoded: bytes) -> Old:
        return Old(ROW_TABLES[encoded[0]], encoded[1:-9], key_number(encoded, len(encoded) - 8))


def _encoded(table: str, row_key: bytes, number: int) -> bytes:
    return _CODES[table] + row_key + b"\0" + key(number)


def value_of(stored: bytes) -> bytes | None:
    """Return the value of the row in a record; None if the row was absent."""
    check_format(stored, "settings")
    return stored[1:] or None


# -- reading


class AsOf:
    """A `Readable`: the rows as a snapshot has them. Only what its root leads to is reliable."""

    def __init__(self, tables: Readable, number: int) -> None:
        self._tables, self.number = tables, number

    def get(self, table: str, key: bytes) -> bytes | None:
        if table not in _CODES:  # it has no history
            return None
        for _, value in _records(self._tables, table, key, self.number):
            return value
        return self._tables.get(table, key)

    def scan(self, table: str, start: bytes = b"", end: bytes | None = None) -> Iterator[Pair]:
        return ((at, value) for at, value in self.steps(table, start, end) if value is not None)

    def steps(self, table: str, start: bytes, end: bytes | None) -> Iterator[Step]:
        """Like `scan`, but each step is short: a row that only other times have comes as None."""
        present = ((k, _PRESENT, value) for k, value in self._tables.scan(table, start, end))
        both = heapq.merge(self._recorded(table, start, end), present, key=itemgetter(0, 1))
        for row_key, values in groupby(both, key=itemgetter(0)):
            yield row_key, next(values)[2]

    def _recorded(
        self, table: str, start: bytes, end: bytes | None
    ) -> Iterator[tuple[bytes, int, bytes | None]]:
        """Yield key, rank and value of each row that has records."""
        for row_key, records in _by_row(self._tables, table, start, end):
            values = (value for number, value in records if number >= self.number)
            if len(records) > FEW:
                values = (v for _, v in _records(self._tables, table, row_key, self.number))
            yield next(((row_key, _RECORDED, v) for v in values), (row_key, _ONLY_OLDER, None))


def _by_row(
    tables: Readable, table: str, start: bytes, end: bytes | None
) -> Iterator[tuple[bytes, list[tuple[int, bytes | None]]]]:
    """Yield the recorded rows in a range, with number and value of up to FEW + 1 records each."""
    prefix = PAST + _CODES[table]
    at, stop = prefix + start, prefix + (end or b"") + b"\xff"  # keys are longer than their rows'
    while at:
        found, at = tables.scan(SETTINGS, at, stop), b""
        for row_key, pairs in groupby(found, key=lambda pair: pair[0][len(prefix) : -9]):
            if end is not None and row_key >= end:
                return
            few = [(key_number(k, len(k) - 8), value_of(v)) for k, v in islice(pairs, FEW + 1)]
            if row_key >= start:
                yield row_key, few
            if len(few) > FEW:
                at = prefix + row_key + b"\0\xff"
                break


def _records(
    tables: Readable, table: str, row_key: bytes, first: int
) -> Iterator[tuple[int, bytes | None]]:
    """Yield number and value of a row's records from that number on, in rising order."""
    row = PAST + _CODES[table] + row_key + b"\0"
    for at, stored in tables.scan(SETTINGS, row + key(first), row + b"\xff"):
        yield key_number(at, len(row)), value_of(stored)


def values_of(
    tables: Readable, table: str, row_key: bytes, first: int = 0, last: int = NUMBER_END
) -> list[tuple[int, bytes | None]]:
    """Return number and value of a row's records from `first` to `last`, in rising order."""
    return list(takewhile(lambda one: one[0] <= last, _records(tables, table, row_key, first)))


def range_of_inode(table: str, inode: int) -> Pair:
    """Return start and end of the keys under which an inode's rows of that table are recorded."""
    return PAST + _CODES[table] + key(inode), PAST + _CODES[table] + key(inode + 1)


def of_inode(tables: Readable, table: str, inode: int) -> Iterator[Old]:
    """Yield the records of an inode's rows in that table."""
    found = tables.scan(SETTINGS, *range_of_inode(table, inode))
    return (Old.decode(at[len(PAST) :]) for at, _ in found)


def held_by(tables: Readable, holder: int, after: bytes = b"") -> Iterator[Old]:
    """Yield the records that stand under that snapshot, from those after an encoded one on."""
    start = INDEX + key(holder)
    found = tables.scan(SETTINGS, start + after + b"\0" * bool(after), INDEX + key(holder + 1))
    return (Old.decode(at[len(start) :]) for at, _ in found)


def range_of_table(table: str) -> Pair:
    """Return start and end of the keys under which that table's rows are recorded."""
    return PAST + _CODES[table], PAST + _CODES[table] + b"\xff"


def of_table(tables: Readable, table: str) -> Iterator[Pair]:
    """Yield all records of that table's rows: an encoded `Old`, and what is stored."""
    found = tables.scan(SETTINGS, *range_of_table(table))
    return ((at[len(PAST) :], stored) for at, stored in found)


def newest_with(tables: Readable, old: Old) -> snapshots.Record | None:
    """Return the newest snapshot that has this record; None if only removed ones do."""
    inode = key_number(old.row_key)
    for record in snapshots.up_to(tables, old.number):
        if not serves(tables, old, record.number) or inode >= record.next_inode:
            break
        is_lost = old.table == INODES and tables.get(SETTINGS, PAST + old.encode()) is None
        if is_lost or is_named(AsOf(tables, record.number), inode):
            return record
    return None


def serves(tables: Readable, old: Old, number: int) -> bool:
    """Whether that snapshot reads this record, or would if damage had not removed it."""
    first = next(_records(tables, old.table, old.row_key, number), None)
    return first is None or first[0] >= old.number


def is_named(rows: Readable, inode: int) -> bool:
    """Whether the inode exists there, and has a name."""
    return _has_name(rows.get(INODES, key(inode)))


def has_changed(tables: Readable, inode: int) -> bool:
    """Whether a snapshot has the inode with another row than the present one."""
    return any(_has_name(row) for _, row in _records(tables, INODES, key(inode), 0))


def is_in_a_snapshot(tables: Readable, inode: int, catalog: snapshots.Catalog) -> bool:
    """A low number is not enough: clients reserve numbers long before they use them."""
    if inode >= catalog.next_inode:
        return False
    return has_changed(tables, inode) or is_named(AsOf(tables, catalog.newest), inode)


def _has_name(row: bytes | None) -> bool:
    return row is not None and Inode.links_of(row) > 0


def _holder_before(tables: Readable, inode: int, number: int) -> int:
    """Return the newest snapshot before that one in which the inode has a name; 0 for none."""
    records = [(0, None), *_records(tables, INODES, key(inode), 0)]
    for (before, _), (at, row) in reversed(list(pairwise(records))):
        if at < number and _has_name(row):
            holder = next(snapshots.up_to(tables, at), None)
            if holder and holder.number > before:  # otherwise only removed snapshots had this row
                return holder.number if inode < holder.next_inode else 0
    return 0


# -- changing


class Past:
    """Changes the past in one step. `references` is by how much those of chunks have changed."""

    def __init__(self, tables: Tables, catalog: snapshots.Catalog) -> None:
        self.tables, self._catalog = tables, catalog
        self._holders: dict[int, int] = {}  # inode -> its holder
        self._contents_bytes = 0
        self.dropped: list[int] = []  # inodes whose own row has lost a record
        self.references: dict[int, int] = defaultdict(int)

    def follow(self, changes: Changes) -> None:
        """Record what an operation's changes replace. They are not written yet."""
        for table, rows in changes.items():
            for row_key, after in rows.items():
                if (inode := key_number(row_key)) < self._catalog.next_inode:
                    self._follow_row(inode, table, row_key, after)
        self.count_contents()

    def frontier_of(self, inode: int) -> int:
        """Return the handle below which a snapshot has this inode's chunks; 0 if none has it."""
        holder = self._holder(inode) if inode < self._catalog.next_inode else 0
        return next(snapshots.up_to(self.tables, holder)).frontier if holder else 0

    def _holder(self, inode: int) -> int:
        if inode not in self._holders:
            newest = self._catalog.newest
            stored = self._from(INODES, key(inode), newest)
            row = self.tables.get(INODES, key(inode)) if stored is None else value_of(stored)
            holder = newest if _has_name(row) else _holder_before(self.tables, inode, newest)
            self._holders[inode] = holder
        return self._holders[inode]

    def _from(self, table: str, row_key: bytes, number: int) -> bytes | None:
        """Return the row's first record with that number or a higher one, as it is stored."""
        if number == self._catalog.last:  # so there is no higher one
            return self.tables.get(SETTINGS, PAST + _encoded(table, row_key, number))
        for _, value in _records(self.tables, table, row_key, number):
            return _ABSENT + (value or b"")
        return None

    def _follow_row(self, inode: int, table: str, row_key: bytes, after: bytes | None) -> None:
        if table == INODES and (after is None or _has_name(after)):
            holder = self._catalog.newest
        elif not (holder := self._holder(inode)):
            return
        stored = self._from(table, row_key, holder)
        if stored is None:
            before = self.tables.get(table, row_key)
            is_needed = table != INODES or _has_name(before) or _has_name(after)
            if before != after and is_needed:
                self.record(Old(table, row_key, holder), before)
        elif after is None and stored == _ABSENT:
            old = Old(table, row_key, holder)
            if self._is_last(old):
                self.drop(old, holder)  # what programs make and remove again leaves nothing

    def _is_last(self, old: Old) -> bool:
        """Whether the row's records from that number on are exactly this one. There is one."""
        later = old._replace(number=old.number + 1)
        return old.number == self._catalog.last or self._from(*later) is None

    def record(self, old: Old, value: bytes | None) -> None:
        encoded = old.encode()
        self.tables.put(SETTINGS, PAST + encoded, _ABSENT + (value or b""))
        self.tables.put(SETTINGS, INDEX + key(old.number) + encoded, _ABSENT)
        self._count(old.table, value, 1)

    def drop(self, old: Old, holder: int) -> None:
        stored = self.tables.get(SETTINGS, PAST + old.encode())
        self.tables.delete(SETTINGS, PAST + old.encode())
        self.tables.delete(SETTINGS, INDEX + key(holder) + old.encode())
        self._count(old.table, stored and value_of(stored), -1)
        if old.table == INODES:
            self.dropped.append(key_number(old.row_key))

    def _count(self, table: str, value: bytes | None, change: int) -> None:
        if value and table == EXTENTS:
            self.references[Extent.decode(value).handle] += change
        elif value and table == CONTENTS:
            self._contents_bytes += change * len(value)

    def count_contents(self) -> None:
        if self._contents_bytes:
            contents_bytes = max(0, self._catalog.contents_bytes + self._contents_bytes)
            self._catalog = self._catalog._replace(contents_bytes=contents_bytes)
            snapshots.put_catalog(self.tables, self._catalog)
            self._contents_bytes = 0

    def sweep(self, deleting: int, limit: int) -> None:
        """Hand on or drop up to `limit` records of a removed snapshot. It ends with the last."""
        tables = self.tables
        found = list(islice(held_by(tables, deleting), limit))
        older = next(snapshots.up_to(tables, deleting), None)
        for old in found:
            holder = 0 if older is None else self._next_holder(old, older)
            if holder and serves(tables, old, holder):
                tables.delete(SETTINGS, INDEX + key(deleting) + old.encode())
                tables.put(SETTINGS, INDEX + key(holder) + old.encode(), _ABSENT)
            else:
                self.drop(old, deleting)
        if len(found) < limit:
            tables.delete(SETTINGS, snapshots.DELETING + key(deleting))
        self.count_contents()

    def _next_holder(self, old: Old, older: snapshots.Record) -> int:
        inode = key_number(old.row_key)
        if inode >= older.next_inode:
            return 0
        if old.table == INODES or is_named(AsOf(self.tables, older.number), inode):
            return older.number
        return _holder_before(self.tables, inode, older.number)
