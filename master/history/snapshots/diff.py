"""Finds the rows that differ between two snapshots, and their names, for `dfs snapshot diff`.

`dfs.client.diff` makes paths of the answers. The leader keeps nothing between two requests, and
each reads a bounded number of records. So a comparison goes on with the next leader.

A row that differs between two snapshots has a record in `past`. That stands in the index under the
older snapshot, or under one in between, which may be in deletion. Sweeping moves records to older
snapshots only. So the index is read from the newest snapshot down, and no record is missed.
"""

import errno
import stat
from collections.abc import Iterator
from itertools import islice

from dfs.errors import Code, Failure
from dfs.messages.snapshots import (
    Entries,
    Entry,
    GetParents,
    ListTouched,
    Parents,
    ReadEntries,
    Touched,
)
from dfs.net.rpc import Handlers
from dfs.rules.namespace import queries
from dfs.rules.namespace.records import NUMBER_END, Inode, decode_entry, key_number, range_of
from dfs.rules.namespace.tables import DENTRIES, INODES, XATTRS, Readable
from master.state import snapshots
from master.state.snapshots import past
from master.tables import SETTINGS

PAGE = 500  # records that one request reads
_LAST = b"\xff"  # follows every key of a row


def handlers(tables: Readable) -> Handlers:
    """Return the handlers of a leader with that state."""
    return {
        ListTouched: lambda request: touched(tables, request.message),
        ReadEntries: lambda request: entries(tables, request.message),
        GetParents: lambda request: parents(tables, request.message),
    }


class Side:
    """What has a name in one snapshot, or in the present (0). Raises ENOENT if it is removed."""

    def __init__(self, tables: Readable, number: int) -> None:
        self.rows, self._next_inode = tables, NUMBER_END
        if number:
            record = snapshots.by_number(tables, number)
            if record is None or not record.shown:
                raise Failure(Code.ERRNO, "a snapshot was removed meanwhile", errno=errno.ENOENT)
            self.rows, self._next_inode = past.AsOf(tables, number), record.next_inode

    def inode(self, number: int) -> Inode | None:
        found = queries.find_inode(self.rows, number) if number < self._next_inode else None
        return found if found is not None and found.nlink else None

    def entry(self, row_key: bytes, value: bytes | None) -> Entry | None:
        directory = key_number(row_key)
        inode = self.inode(decode_entry(value)[0]) if value and self.inode(directory) else None
        return None if inode is None else Entry(directory, row_key[8:], inode.number, inode.mode)


def touched(tables: Readable, asked: ListTouched) -> Touched:
    """See `ListTouched`."""
    older, newer = Side(tables, asked.older), Side(tables, asked.newer)
    holder = asked.holder or holder_below(tables, asked.newer or NUMBER_END)
    found = list(islice(past.held_by(tables, holder, asked.after), PAGE)) if holder > 0 else []
    pairs = list(_other_entries(older, newer, found))
    lost, gained = (tuple(filter(None, (pair[side] for pair in pairs))) for side in (0, 1))
    changed = tuple(_changed_inodes(older, newer, found))
    if len(found) == PAGE:
        return Touched(lost, gained, changed, holder, found[-1].encode())
    following = holder_below(tables, holder)
    return Touched(lost, gained, changed, following if following >= asked.older else 0, b"")


def holder_below(tables: Readable, number: int) -> int:
    """Return the newest snapshot before that one, even if it is being deleted; 0 for none."""
    kept = [record.number for record in islice(snapshots.up_to(tables, max(0, number - 1)), 1)]
    return max((*kept, *(one for one in snapshots.deleting(tables) if one < number)), default=0)


def _other_entries(
    older: Side, newer: Side, found: list[past.Old]
) -> Iterator[tuple[Entry | None, Entry | None]]:
    for at in (old.row_key for old in found if old.table == DENTRIES):
        before, after = (side.entry(at, side.rows.get(DENTRIES, at)) for side in (older, newer))
        if (before and before.inode) != (after and after.inode):
            yield before, after


def _changed_inodes(older: Side, newer: Side, found: list[past.Old]) -> Iterator[int]:
    for table, at, _ in (old for old in found if old.table in (INODES, XATTRS)):
        before, after = older.inode(key_number(at)), newer.inode(key_number(at))
        if before is None or after is None:
            continue
        other_xattr = table == XATTRS and older.rows.get(table, at) != newer.rows.get(table, at)
        if other_xattr or compared_fields(before) != compared_fields(after):
            yield after.number


def compared_fields(inode: Inode) -> tuple[object, ...]:
    """Return what counts as a change. What follows from other names does not."""
    access = inode.mode, inode.uid, inode.gid, inode.acl, inode.default_acl, inode.flags
    data = inode.size_bytes, inode.mtime_ns, inode.data_version
    return access if stat.S_ISDIR(inode.mode) else access + data


def entries(tables: Readable, asked: ReadEntries) -> Entries:
    """See `ReadEntries`."""
    side, wanted = Side(tables, asked.snapshot), frozenset(asked.wanted)
    first, last = range_of(asked.directory) if 0 < asked.directory < NUMBER_END else (b"", _LAST)
    start = max(first, asked.start)
    end = _end_of_page(tables, start, last)
    rows = side.rows.scan(DENTRIES, start, end)
    found = [side.entry(*row) for row in rows if not wanted or decode_entry(row[1])[0] in wanted]
    return Entries(tuple(filter(None, found)), b"" if end == last else end)


def _end_of_page(tables: Readable, start: bytes, last: bytes) -> bytes:
    """Return the key up to which a page reads. Entries that a snapshot lacks take time, too."""
    prefix = past.PAST + past.Old(DENTRIES, b"", 0).encode()[:1]
    recorded = islice(tables.scan(SETTINGS, prefix + start, prefix + last), PAGE, PAGE + 1)
    keys = [past.Old.decode(at[len(past.PAST) :]).row_key for at, _ in recorded]
    keys += [at for at, _ in islice(tables.scan(DENTRIES, start, last), PAGE, PAGE + 1)]
    return min(keys) + b"\1" if keys else last  # no name contains NUL


def parents(tables: Readable, asked: GetParents) -> Parents:
    """See `GetParents`."""
    found = map(Side(tables, asked.snapshot).inode, asked.directories[:PAGE])
    return Parents(tuple(0 if inode is None else inode.parent for inode in found))
