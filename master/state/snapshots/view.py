"""Shows the rows of snapshots under the inode numbers of `namespace.snapshot_inodes`. Pure.

Clients see only snapshots that are shown. These rows differ from what was stored:

- Files have no set-id bits and no `security.capability`: an old program may have known holes.
  A regular file has the bits in `rdev` instead, so that a copy can warn of their loss.
- A directory whose history is private is closed to all but its owner.
- No inode counts against a quota. The access time is the time of the last change.
- `clones` is the number of the snapshot. It distinguishes inodes when a slot is used again.

The lists of snapshots have no stored rows. A snapshot's cookie follows from its number. The target
of a link in such a list is the snapshot's name, and the client puts the path around it.
"""

from __future__ import annotations

import stat
from collections.abc import Iterator
from functools import partial
from typing import TYPE_CHECKING, NamedTuple, Protocol

from dfs.layout import ROOT_INODE
from dfs.rules.namespace import private_history, queries, records, snapshot_inodes
from dfs.rules.namespace.records import FIRST_COOKIE, Inode, key, key2, key_number
from dfs.rules.namespace.tables import (
    DENTRIES,
    DIRINDEX,
    INODES,
    ROW_TABLES,
    SYMLINKS,
    XATTRS,
    Readable,
)
from master.state import snapshots
from master.state.level import level_at_least
from master.state.snapshots import Record
from master.state.snapshots.past import AsOf, Pair, is_named

if TYPE_CHECKING:
    from master.state.snapshots.scans import Scans

CAPABILITY = b"security.capability"
_OF_OTHERS = stat.S_IRWXG | stat.S_IRWXO
_FIRST_KEY = key(snapshot_inodes.HISTORY)


class Subtree(NamedTuple):
    """The directory that is shown as the root of each snapshot with a number above `after`."""

    top: int = ROOT_INODE
    after: int = 0


WHOLE = Subtree()


def showing(tables: Readable, inode: int, scans: Scans | None = None) -> Readable:
    """Return tables that have the inode. Those of the present need no view."""
    return View(tables, scans=scans) if snapshot_inodes.is_history(inode) else tables


class _Part(Protocol):
    """Rows of some history inodes. `rest` is what follows the inode's number in a key."""

    def get(self, table: str, inode: int, rest: bytes) -> bytes | None: ...

    def scan(self, table: str, inode: int, start: bytes, end: bytes) -> Iterator[Pair]: ...


class View:
    """A `Readable`: the present and all snapshots. It is good until the tables change.

    A scan of history rows has to stay within one inode. `present` may be a speculative state over
    `tables`. With `scans`, a long scan raises Unfinished.
    """

    def __init__(
        self,
        tables: Readable,
        present: Readable | None = None,
        scans: Scans | None = None,
        subtree: Subtree = WHOLE,
    ) -> None:
        self._subtree = subtree
        self._tables, self._present, self._scans = tables, present or tables, scans
        self._parts: dict[int, _Part | None] = {}  # by the bits above `INODE_BITS`

    def get(self, table: str, key: bytes) -> bytes | None:
        if key < _FIRST_KEY or table not in ROW_TABLES:
            return self._present.get(table, key)
        inode = key_number(key)
        part = self._part(inode)
        return None if part is None else part.get(table, inode, key[8:])

    def scan(self, table: str, start: bytes = b"", end: bytes | None = None) -> Iterator[Pair]:
        if start < _FIRST_KEY or table not in ROW_TABLES:
            return self._present.scan(table, start, end)
        inode = key_number(start)
        part = self._part(inode)
        return iter(()) if part is None else part.scan(table, inode, start, end or key(inode + 1))

    def _part(self, inode: int) -> _Part | None:
        kind = inode >> snapshot_inodes.INODE_BITS
        if kind not in self._parts:
            self._parts[kind] = _part(self._tables, inode, self._scans, self._subtree)
        return self._parts[kind]


def _part(tables: Readable, inode: int, scans: Scans | None, subtree: Subtree) -> _Part | None:
    if inode >= records.NUMBER_END or not level_at_least(tables, snapshots.LEVEL):
        return None
    if not snapshot_inodes.slot_of(inode):
        return None if snapshot_inodes.is_link(inode) else _Lists(tables, subtree)
    record = snapshots.by_slot(tables, snapshot_inodes.slot_of(inode))
    if record is None or not _is_shown(tables, record, subtree):
        return None
    if snapshot_inodes.is_link(inode):
        return _Links(record)
    return _Snapshot(tables, record, scans, subtree.top)


def _is_shown(tables: Readable, record: Record, subtree: Subtree) -> bool:
    if not record.shown or record.number <= subtree.after:
        return False
    return subtree.top == ROOT_INODE or is_named(AsOf(tables, record.number), subtree.top)


class _Snapshot:
    """The inodes of one snapshot."""

    def __init__(self, tables: Readable, record: Record, scans: Scans | None, top: int) -> None:
        self._top, self._present = top, tables
        self._rows, self._record = AsOf(tables, record.number), record
        self._scan = self._rows.scan if scans is None else partial(scans.scan, self._rows)
        self._first = snapshot_inodes.in_slot(record.slot, 0)

    def get(self, table: str, inode: int, rest: bytes) -> bytes | None:
        number = inode - self._first
        if number >= self._record.next_inode:
            return None
        value = self._rows.get(table, key(number) + rest)
        return None if value is None else self._shown(table, inode, rest, value)

    def scan(self, table: str, inode: int, start: bytes, end: bytes) -> Iterator[Pair]:
        first, last = (key(key_number(at) - self._first) + at[8:] for at in (start, end))
        for row_key, value in self._scan(table, first, last):
            shown = self._shown(table, inode, row_key[8:], value)
            if shown is not None:
                yield key(inode) + row_key[8:], shown

    def _shown(self, table: str, inode: int, rest: bytes, value: bytes) -> bytes | None:
        if table == INODES:
            return self._inode(Inode.decode(inode, value))
        if table == DENTRIES:
            number, cookie = records.decode_entry(value)
            return records.encode_entry(self._first + number, cookie)
        if table == DIRINDEX:
            number, name = records.decode_index(value)
            return records.encode_index(self._first + number, name)
        return None if table == XATTRS and rest == CAPABILITY else value

    def _inode(self, row: Inode) -> bytes | None:
        if not row.nlink:
            return None
        if not stat.S_ISDIR(row.mode):
            bits = row.mode & (stat.S_ISUID | stat.S_ISGID)
            row.mode, row.rdev = row.mode & ~bits, bits if stat.S_ISREG(row.mode) else row.rdev
        else:
            is_top = row.number == self._first + self._top
            row.parent = snapshot_inodes.SNAPSHOTS if is_top else row.parent + self._first
            if row.mode & _OF_OTHERS and self._is_private(row):
                row.mode, row.acl = row.mode & ~_OF_OTHERS, b""
        row.atime_ns, row.quota, row.clones = row.mtime_ns, 0, self._record.number % 2**32
        return row.encode()

    def _is_private(self, directory: Inode) -> bool:
        states = (self._present, self._rows) if directory.xattr_names_bytes else (self._present,)
        return private_history.closes_snapshots(directory.number - self._first, *states)


class _Links:
    """The symbolic links that lead into one snapshot. Their size is 0, as in /proc."""

    def __init__(self, record: Record) -> None:
        self._record = record

    def get(self, table: str, inode: int, rest: bytes) -> bytes | None:
        if table != INODES:
            return records.encode_blob(self._record.name) if table == SYMLINKS else None
        row = records.new_inode(inode, stat.S_IFLNK | 0o777, 0, 0, self._record.taken_ns)
        row.nlink, row.clones = 1, self._record.number % 2**32
        return row.encode()

    def scan(self, table: str, inode: int, start: bytes, end: bytes) -> Iterator[Pair]:
        return iter(())


class _Lists:
    """The directories that list the snapshots. Hidden snapshots change none of their rows."""

    def __init__(self, tables: Readable, subtree: Subtree) -> None:
        self._tables = tables
        self._subtree = subtree

    def get(self, table: str, inode: int, rest: bytes) -> bytes | None:
        if table == INODES:
            return self._inode(inode).encode() if snapshot_inodes.present_of(inode) else None
        record = snapshots.by_name(self._tables, rest) if table == DENTRIES else None
        if record is None or not _is_shown(self._tables, record, self._subtree):
            return None
        return _entry(inode, record, self._subtree.top)[1]

    def scan(self, table: str, inode: int, start: bytes, end: bytes) -> Iterator[Pair]:
        if table not in (DENTRIES, DIRINDEX):
            return iter(())
        row_of = _entry if table == DENTRIES else _indexed
        rows = (row_of(inode, record, self._subtree.top) for record in self._shown())
        return iter(sorted(row for row in rows if start <= row[0] < end))

    def _shown(self) -> Iterator[Record]:
        every = snapshots.up_to(self._tables)
        return (record for record in every if _is_shown(self._tables, record, self._subtree))

    def _count(self) -> int:
        if self._subtree == WHOLE:
            return snapshots.count_shown(self._tables)
        return sum(1 for _ in self._shown())

    def _inode(self, inode: int) -> Inode:
        catalog = snapshots.catalog(self._tables)
        born_ns = queries.inode_record(self._tables, ROOT_INODE).btime_ns
        mode = 0o500 if catalog.root_only else 0o555
        row = records.new_directory(inode, mode, 0, 0, born_ns, snapshot_inodes.present_of(inode))
        if inode == snapshot_inodes.SNAPSHOTS:
            row.parent = self._subtree.top
        for record in snapshots.up_to(self._tables):
            if record.shown:
                row.entries = self._count()
                row.next_cookie = _cookie(record) + 1
                # NFS clients read a directory again only if its time has changed.
                row.atime_ns = row.mtime_ns = row.ctime_ns = record.taken_ns + row.entries
                break
        row.nlink += row.entries if inode == snapshot_inodes.SNAPSHOTS else 0
        return row


def _cookie(record: Record) -> int:
    return FIRST_COOKIE + record.number


def _entry(listing: int, record: Record, top: int) -> Pair:
    listed = snapshot_inodes.listed_in(listing, record.slot, top)
    return key(listing) + record.name, records.encode_entry(listed, _cookie(record))


def _indexed(listing: int, record: Record, top: int) -> Pair:
    listed = snapshot_inodes.listed_in(listing, record.slot, top)
    return key2(listing, _cookie(record)), records.encode_index(listed, record.name)
