"""Reads pages of a mark's rows: all of them, or those that differ from an earlier mark. Pure.

Only inodes with a name count. The leader keeps nothing between two pages, and each takes a bounded
number of steps.

A row of an inode that is named in both marks differs only if the past has a record of it. That
stands in the index under the base, or under a snapshot in between. The index is read from the
newest of these down, as in `master.history.snapshots.diff`: the cursor has the `holder`, and the
last record as `after`. An inode without a name in the base comes with all its rows, from `at` on.
The past has no records of inodes from the base's `next_inode` on, so these are read last.
"""

from collections.abc import Callable, Iterator
from dataclasses import dataclass
from itertools import islice

from dfs.messages.mirror import Cursor, Phase, Row, RowPage
from dfs.rules.namespace import site_rows
from dfs.rules.namespace.records import Inode, key, key_number
from dfs.rules.namespace.site_rows import LIMITS, TRASH_DAYS, position
from dfs.rules.namespace.snapshot_inodes import INODE_END
from dfs.rules.namespace.tables import (
    CONTENTS,
    DENTRIES,
    DIRINDEX,
    EXTENTS,
    INODES,
    ROW_TABLES,
    SYMLINKS,
    XATTRS,
    Readable,
)
from master.history.snapshots.diff import holder_below
from master.state.quotas.quota_use import Quota
from master.state.snapshots import Record, past
from master.state.snapshots.past import AsOf, Old
from master.state.trash.records import KEEPS
from master.tables import QUOTAS, SETTINGS

STEPS, PAGE_BYTES, EXTENTS_MAX = 2000, 256 << 10, 256  # of one page
NEW_INODES = -1  # as a holder: the index is read

Step = tuple[Cursor, Row | None]  # where to go on after it, and what it has found
_OF_PHASE = {
    Phase.ROWS: tuple(table for table in ROW_TABLES if table != EXTENTS),
    Phase.EXTENTS: (EXTENTS,),
}


@dataclass(frozen=True)
class Moment:
    """The rows of a mark, or of the present."""

    rows: Readable
    steps: Callable[[str, bytes, bytes], Iterator[tuple[bytes, bytes | None]]]
    number: int
    next_inode: int
    with_access_times: bool = False

    @staticmethod
    def of(tables: Readable, snapshot: Record | None) -> Moment:
        if snapshot is None:
            return Moment(tables, tables.scan, 0, INODE_END)
        rows = AsOf(tables, snapshot.number)
        return Moment(rows, rows.steps, snapshot.number, snapshot.next_inode)

    def inode_row(self, number: int, value: bytes) -> bytes:
        """Return an inode's row as it travels."""
        return site_rows.common(number, value, with_access_time=self.with_access_times)

    def has(self, inode: int) -> bool:
        return inode < self.next_inode and past.is_named(self.rows, inode)


def all_rows(tables: Readable, mark: Moment, cursor: Cursor, end: bytes) -> RowPage:
    """Return a page of the rows at positions from `cursor.at` to `end`, or of the limits."""
    if cursor.phase == Phase.LIMITS:
        return _page(_limits(tables, mark, cursor.at))
    if cursor.phase == Phase.TRASH_DAYS:
        return _page(_trash_days(tables, mark, cursor.at))
    steps = _from(mark, cursor.at, site_rows.inode_of(end) + 1, ROW_TABLES)
    return _page((Cursor(at=at), row) for at, row in _below(steps, end))


def changed_rows(tables: Readable, base: Moment, mark: Moment, cursor: Cursor) -> RowPage:
    """Return a page of the rows that differ, phase by phase."""

    def steps() -> Iterator[Step]:
        for phase in _OF_PHASE:
            if phase >= cursor.phase:
                start = cursor if phase == cursor.phase else Cursor(phase)
                yield from _changed(tables, base, mark, start)
        yield from _limits(tables, mark, cursor.at if cursor.phase == Phase.LIMITS else b"")

    return _page(steps())


def has_changed(tables: Readable, base: int) -> bool:
    """Whether a row may differ from that snapshot. A new inode changes its directory."""
    holder = holder_below(tables, 2**63)
    while holder >= base and next(past.held_by(tables, holder), None) is None:
        holder = holder_below(tables, holder)
    return holder >= base


def _page(steps: Iterator[Step]) -> RowPage:
    rows, size_bytes, extents = list[Row](), 0, 0
    for count, (cursor, row) in enumerate(steps, 1):
        if row is not None:
            rows.append(row)
            size_bytes += len(row[0]) + len(row[1] or b"")
            extents += site_rows.table_of(row[0]) == EXTENTS
        if count >= STEPS or size_bytes >= PAGE_BYTES or extents >= EXTENTS_MAX:
            return RowPage(tuple(rows), cursor)
    return RowPage(tuple(rows), None)


def _below(
    steps: Iterator[tuple[bytes, Row | None]], end: bytes
) -> Iterator[tuple[bytes, Row | None]]:
    for at, row in steps:
        if (at if row is None else row[0]) >= end:
            return
        yield at, row


def _from(
    mark: Moment, start: bytes, end_inode: int, tables: tuple[str, ...]
) -> Iterator[tuple[bytes, Row | None]]:
    """Yield the rows from a position on, each with the position after it."""
    first, end = site_rows.inode_of(start), min(end_inode, mark.next_inode)
    for inode_key, value in mark.steps(INODES, key(first), key(max(first, end))):
        number = key_number(inode_key)
        if value and Inode.links_of(value):
            for table in _used(Inode.decode(number, value), tables):
                yield from _of_table(mark, table, number, value, start)
        yield key(number + 1), None


def _used(inode: Inode, tables: tuple[str, ...]) -> Iterator[str]:
    uses = {
        INODES: True,
        DENTRIES: inode.entries,
        DIRINDEX: inode.entries,
        XATTRS: inode.xattr_names_bytes,
        SYMLINKS: True,  # any inode may have an identity there
        EXTENTS: inode.extents,
        CONTENTS: inode.contents,
    }
    return (table for table in tables if uses[table])


def _of_table(
    mark: Moment, table: str, number: int, inode_row: bytes, start: bytes
) -> Iterator[tuple[bytes, Row | None]]:
    first = position(table, key(number))
    if first < start[:9]:
        return
    if table == INODES:
        if first >= start:
            yield first + b"\0", (first, mark.inode_row(number, inode_row))
        return
    for row_key, value in mark.steps(table, site_rows.key_of(max(first, start)), key(number + 1)):
        at = position(table, row_key)
        yield at + b"\0", None if value is None else (at, value)


def _changed(tables: Readable, base: Moment, mark: Moment, cursor: Cursor) -> Iterator[Step]:
    phase, at, after = cursor.phase, cursor.at, cursor.after
    holder = cursor.holder or holder_below(tables, mark.number)
    while holder >= base.number:
        for old in past.held_by(tables, holder, after):
            if not past.serves(tables, old, base.number):
                pass  # the row has an earlier record
            elif base.has(inode := key_number(old.row_key)):
                if old.table in _OF_PHASE[phase] and (row := _difference(base, mark, old)):
                    yield Cursor(phase, b"", holder, old.encode()), row
            elif old.table == INODES and inode < base.next_inode:
                for reached, row in _from(mark, max(at, key(inode)), inode + 1, _OF_PHASE[phase]):
                    yield Cursor(phase, reached, holder, after), row
            at, after = b"", old.encode()
            yield Cursor(phase, at, holder, after), None
        holder, at, after = holder_below(tables, holder), b"", b""
    start = max(at if cursor.holder == NEW_INODES else b"", key(base.next_inode))
    for reached, row in _from(mark, start, INODE_END, _OF_PHASE[phase]):
        yield Cursor(phase, reached, NEW_INODES), row


def _difference(base: Moment, mark: Moment, old: Old) -> Row | None:
    """Return a row of an inode that the base has, if the mirror needs it."""
    at, number = position(old.table, old.row_key), key_number(old.row_key)
    if not mark.has(number):
        return (at, None) if old.table in (INODES, DENTRIES, DIRINDEX) else None
    value = mark.rows.get(old.table, old.row_key)
    if value == base.rows.get(old.table, old.row_key):
        return None
    return at, mark.inode_row(number, value) if value and old.table == INODES else value


def _limits(tables: Readable, mark: Moment, start: bytes) -> Iterator[Step]:
    """Snapshots do not keep the limits of quotas, so these are the present ones."""
    for at, value in islice(tables.scan(QUOTAS, key(site_rows.inode_of(start))), STEPS):
        quota = Quota.decode(key_number(at), value)
        limits = site_rows.encode_limits(quota.state, quota.files_max, quota.bytes_max)
        row = (position(LIMITS, at), limits) if mark.has(quota.directory) else None
        yield Cursor(Phase.LIMITS, key(quota.directory + 1)), row


def _trash_days(tables: Readable, mark: Moment, start: bytes) -> Iterator[Step]:
    """Like the limits of quotas, these are the present ones."""
    first = KEEPS + key(site_rows.inode_of(start))
    for at, value in tables.scan(SETTINGS, first, KEEPS + site_rows.END):
        directory = key_number(at, len(KEEPS))
        row = (position(TRASH_DAYS, key(directory)), value) if mark.has(directory) else None
        yield Cursor(Phase.TRASH_DAYS, key(directory + 1)), row
