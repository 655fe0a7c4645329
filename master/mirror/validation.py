"""Checks that a mirror is a sound file system once a round has landed (M5). Pure.

The mirror's rows are sound now, so this reads only what the round changes: each count in an inode
must change by as much as its rows do, each name must stand in both tables, and each directory must
lead to the root. Memory grows with the changed inodes that have not been matched with a name yet.
"""

import stat
from collections import Counter
from collections.abc import Iterator

from dfs.errors import Code, Failure
from dfs.layout import ROOT_INODE
from dfs.rules.namespace import records as rows
from dfs.rules.namespace import site_rows
from dfs.rules.namespace.records import Extent, Inode, key, key2, key_number
from dfs.rules.namespace.site_rows import position
from dfs.rules.namespace.tables import (
    CONTENTS,
    DENTRIES,
    DIRINDEX,
    EXTENTS,
    INODES,
    SYMLINKS,
    XATTRS,
    Tables,
)
from master.state.mirror import records, staging
from master.state.snapshots import past

ROOTED_MAX = 65_536  # directories that are remembered as part of the tree

Counts = dict[tuple[int, str], int]  # by inode, and by what is counted


class Validation:
    """One check of a complete round. The state may change meanwhile, but not its named rows."""

    def __init__(self, tables: Tables, round: int, next_inode: int) -> None:
        self._tables, self._round, self._next_inode = tables, round, next_inode
        self._unmatched = Counter[tuple[int, str]]()  # what rows have more than inodes count
        self._rooted = {ROOT_INODE: None}
        self._moved: dict[int, None] = {}  # directories that have another parent
        self._renamed: dict[int, None] = {}  # those of the mirror that get a name in their parent

    def add(self, at: bytes, value: bytes | None) -> None:
        """Take a staged row. Raises BAD_MESSAGE."""
        number, table = key_number(at), site_rows.table_of(at)
        before, inode = staging.own_row(self._tables, at), self._inode(number)
        if value and (inode is None or number >= self._next_inode):
            raise _wrong(number, "has rows, but does not exist")
        if inode is None and table not in (INODES, DENTRIES, DIRINDEX):
            return  # the reaper removes these rows
        for row, sign in ((before, -1), (value, 1)):
            if row:
                self._count(_counts(table, at, row, is_kept=inode is not None), sign)
                self._check_name(table, at, row, is_there=sign > 0)
        if table == INODES and inode is not None:
            self._check_inode(inode, Inode.decode(number, before) if before else None)

    def finish(self) -> None:
        """All staged rows were added. Raises BAD_MESSAGE."""
        for number, what in self._unmatched:
            raise _wrong(number, f"has another number of {what} than it counts")
        for number in self._moved:
            if number not in self._renamed:
                raise _wrong(number, "has no name in its parent")

    def _count(self, counts: Counts, sign: int) -> None:
        for counted, count in counts.items():
            self._unmatched[counted] += sign * count
            if not self._unmatched[counted]:
                del self._unmatched[counted]

    def _after(self, table: str, row_key: bytes) -> bytes | None:
        return staging.row_after(self._tables, self._round, position(table, row_key))

    def _inode(self, number: int) -> Inode | None:
        row = self._after(INODES, key(number))
        return None if row is None else Inode.decode(number, row)

    def _check_name(self, table: str, at: bytes, row: bytes, *, is_there: bool) -> None:
        """A name's two rows come and go together."""
        directory = key_number(at)
        if table == DENTRIES:
            (child, cookie), name = rows.decode_entry(row), at[9:]
        elif table == DIRINDEX:
            (child, name), cookie = rows.decode_index(row), key_number(at, 9)
        else:
            return
        is_named = self._after(DENTRIES, key(directory) + name) == rows.encode_entry(child, cookie)
        is_listed = self._after(DIRINDEX, key2(directory, cookie)) == rows.encode_index(child, name)
        if (is_named, is_listed) != (is_there, is_there):
            raise _wrong(directory, "has a name that differs between look-ups and listings")
        if is_there:
            parent, inode = self._inode(directory), self._inode(child)
            if parent is None or cookie >= parent.next_cookie:
                raise _wrong(directory, "has a cookie that it has not given out")
            if inode is None or (stat.S_ISDIR(inode.mode) and inode.parent != directory):
                raise _wrong(directory, f"has a name for inode {child}, which is not there")
            if stat.S_ISDIR(inode.mode) and past.is_named(self._tables, child):
                self._renamed[child] = None

    def _check_inode(self, inode: Inode, before: Inode | None) -> None:
        has_data = inode.extents or _own_blocks(inode) or inode.contents
        if has_data and not stat.S_ISREG(inode.mode):
            raise _wrong(inode.number, "has data, but is no file")
        if not stat.S_ISDIR(inode.mode):
            if inode.entries:
                raise _wrong(inode.number, "has names, but is no directory")
            return
        was_directory = before is not None and stat.S_ISDIR(before.mode)
        if before and was_directory and inode.next_cookie < before.next_cookie:
            self._check_cookies(inode)
        if before and not was_directory and not self._has_name_of(inode):
            raise _wrong(inode.number, "has no name in its parent")
        if before and was_directory and before.parent != inode.parent:
            self._moved[inode.number] = None
        self._check_rooted(inode)

    def _check_cookies(self, directory: Inode) -> None:
        start, end = key2(directory.number, directory.next_cookie), key(directory.number + 1)
        if any(self._after(DIRINDEX, at) for at, _ in self._tables.scan(DIRINDEX, start, end)):
            raise _wrong(directory.number, "has a cookie that it has not given out")

    def _has_name_of(self, directory: Inode) -> bool:
        """For a number that was another file's: the source is not the one before."""
        entries = (self._after(DENTRIES, at) for at in self._names_in(directory.parent))
        return any(row and rows.decode_entry(row)[0] == directory.number for row in entries)

    def _names_in(self, number: int) -> Iterator[bytes]:
        yield from (at for at, _ in self._tables.scan(DENTRIES, *rows.range_of(number)))
        first = position(DENTRIES, key(number))
        for at, _ in records.staged(self._tables, self._round, first):
            if not at.startswith(first):
                return
            yield site_rows.key_of(at)

    def _check_rooted(self, directory: Inode) -> None:
        passed, at = dict[int, None](), directory
        while at.number not in self._rooted:
            passed[at.number] = None
            parent = self._inode(at.parent)
            if parent is None or not stat.S_ISDIR(parent.mode) or parent.number in passed:
                raise _wrong(directory.number, "is a directory that the root does not lead to")
            at = parent
        if len(self._rooted) > ROOTED_MAX:
            self._rooted = {ROOT_INODE: None}
        self._rooted |= passed


def _counts(table: str, at: bytes, row: bytes, *, is_kept: bool) -> Counts:
    """Return what a row adds to the counts of rows. An inode's own counts are negative."""
    number = key_number(at)
    if table == INODES:
        return _own_counts(Inode.decode(number, row), is_kept=is_kept)
    if table == DENTRIES:
        return {(number, "entries"): 1, (rows.decode_entry(row)[0], "names"): 1}
    if table == XATTRS:
        sizes = len(at[9:]) + 1, len(rows.decode_blob(row))
        return {(number, "attribute names"): sizes[0], (number, "attribute bytes"): sizes[1]}
    if table == SYMLINKS and not rows.is_identity_key(site_rows.key_of(at)):
        return {(number, "targets"): 1, (number, "target bytes"): len(rows.decode_blob(row))}
    if table == EXTENTS:
        return {(number, "chunks"): 1, (number, "blocks"): Extent.decode(row).blocks}
    return {(number, "contents"): 1} if table == CONTENTS else {}


def _own_counts(inode: Inode, *, is_kept: bool) -> Counts:
    number, is_link = inode.number, stat.S_ISLNK(inode.mode)
    counts = {(number, "entries"): -inode.entries, (number, "names"): -inode.nlink}
    if stat.S_ISDIR(inode.mode):
        counts[number, "names"], counts[number, "directories"] = 0, 2 - inode.nlink
        if number != ROOT_INODE:
            counts[number, "names"], counts[inode.parent, "directories"] = -1, 1
    if is_kept:
        counts[number, "attribute names"] = -inode.xattr_names_bytes
        counts[number, "attribute bytes"] = -inode.xattr_values_bytes
        counts[number, "targets"], counts[number, "contents"] = -is_link, -inode.contents
        counts[number, "target bytes"] = -inode.size_bytes * is_link
        counts[number, "chunks"], counts[number, "blocks"] = -inode.extents, -_own_blocks(inode)
    return counts


def _own_blocks(inode: Inode) -> int:
    """Those of a directory are only charged to it (`ChargeDirectory`)."""
    return 0 if stat.S_ISDIR(inode.mode) else inode.blocks


def _wrong(inode: int, what: str) -> Failure:
    return Failure(Code.BAD_MESSAGE, f"inode {inode} {what}")
