"""Lists the names below one folder that differ between two snapshots, as one user may see them.

It reads the same records as `master.history.snapshots.diff`, and likewise keeps nothing between two
requests. The index of names must be whole. No answer has a name from a directory that is closed to
the caller, not even in its cursor.
"""

import errno
import stat
from itertools import islice

from dfs.layout import NAME_MAX_BYTES, ROOT_INODE
from dfs.messages.common import Credentials
from dfs.messages.rewind import Change, Difference, Differences, ListDifferences
from dfs.rules.namespace import private_history
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.records import NUMBER_END, Inode, decode_entry, key, key_number
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rewinding import can_list
from dfs.rules.namespace.tables import DENTRIES, EXTENTS, INODES, ROW_TABLES, Readable
from master.history.snapshots import diff
from master.state import trash
from master.state.files import name_index
from master.state.snapshots import past

LINKS_MAX = 1024  # names of one changed file
_CURSOR_BYTES_MIN = len(past.Old(INODES, key(0), 0).encode())
_LAST_NAME = b"\xff" * (NAME_MAX_BYTES + 1)


class OpenTree:
    """The directories at and below `top` that a user can list, in one snapshot or the present."""

    def __init__(self, tables: Readable, number: int, top: int, caller: Credentials) -> None:
        self._tables, self._top, self._caller = tables, top, caller
        self._side, self._is_snapshot = diff.Side(tables, number), bool(number)
        self.inode = self._side.inode
        self._known: dict[int, bool] = {0: False}

    def has(self, directory: int) -> bool:
        passed = dict[int, None]()
        while directory not in self._known:
            inode = None if directory in passed else self.inode(directory)
            passed[directory] = None
            if inode is None or not self._is_open(inode):
                self._known[directory] = False
            elif directory in (self._top, ROOT_INODE):
                self._known[directory] = directory == self._top
            else:
                directory = inode.parent
        self._known.update(dict.fromkeys(passed, self._known[directory]))
        return self._known[directory]

    def _is_open(self, inode: Inode) -> bool:
        names = name_index.names_of(self._tables, inode.number, 1)
        is_hidden = any(name.startswith(HIDDEN) for _, name in names)
        is_listable = stat.S_ISDIR(inode.mode) and can_list(inode, self._caller)
        return is_listable and not is_hidden and not self._has_private_past(inode)

    def _has_private_past(self, directory: Inode) -> bool:
        if not self._is_snapshot or self._caller.uid in (0, directory.uid):
            return False
        return private_history.closes_snapshots(directory.number, self._tables, self._side.rows)

    def directories(self) -> list[int]:
        """Return those for which `has` was true, and all above them."""
        return [number for number, is_in in self._known.items() if is_in]

    def at(self, directory: int, name: bytes) -> Inode | None:
        entry = self._side.rows.get(DENTRIES, key(directory) + name)
        return self.inode(decode_entry(entry)[0]) if entry and self.has(directory) else None


class Page:
    """The work on one request."""

    def __init__(self, tables: Readable, asked: ListDifferences) -> None:
        self._tables, self._asked = tables, asked
        self._older, self._newer, self._present = (
            OpenTree(tables, number, asked.top, asked.caller)
            for number in (asked.older, asked.newer, 0)
        )
        self._found: list[Difference] = []

    def answer(self) -> Differences:
        tables, asked = self._tables, self._asked
        if asked.files:
            for number in asked.files:
                self._add_inode(number)
            return self._page(holder=0, after=b"")
        holder = asked.holder or diff.holder_below(tables, asked.newer or NUMBER_END)
        records = list(islice(past.held_by(tables, holder, self._start()), diff.PAGE))
        for table, row_key, _ in records:
            if table == DENTRIES:
                self._add_entry(key_number(row_key), row_key[8:])
        # A writer that has died may have changed only an extent.
        of_files = (key_number(old.row_key) for old in records if old.table in (INODES, EXTENTS))
        for number in dict.fromkeys(of_files):
            self._add_inode(number)
        after = self._cursor(records[-1]) if len(records) == diff.PAGE else b""
        if not after:
            holder = diff.holder_below(tables, holder)
        return self._page(holder=holder if holder >= asked.older else 0, after=after)

    def _page(self, *, holder: int, after: bytes) -> Differences:
        passed = dict.fromkeys((*self._older.directories(), *self._newer.directories()))
        common = tuple(one for one in passed if self._older.has(one) and self._newer.has(one))
        return Differences(
            differences=tuple(self._found),
            folders=self._present_names(list(passed)),
            common=common,
            holder=holder,
            after=after,
            removed=self._removed_names(list(passed)),
        )

    def _removed_names(self, directories: list[int]) -> dict[int, tuple[int, bytes]]:
        removed = (one for one in directories if self._present.inode(one) is None)
        names = ((one, at) for one in removed for at in trash.lost_names(self._tables, one, 1))
        return {one: at for one, at in names if self._shows(at[0])}

    def _present_names(self, directories: list[int]) -> dict[int, tuple[int, bytes]]:
        for directory in directories:
            self._present.has(directory)
        below = (one for one in self._present.directories() if one != self._asked.top)
        return {one: at for one in below for at in name_index.names_of(self._tables, one, 1)}

    def _start(self) -> bytes:
        """A cursor with a guessed name must not show where that stands among closed ones."""
        after = self._asked.after
        if after and (len(after) < _CURSOR_BYTES_MIN or after[0] >= len(ROW_TABLES)):
            raise refusal(errno.EINVAL, "a cursor")
        return after and self._cursor(past.Old.decode(after))

    def _cursor(self, last: past.Old) -> bytes:
        """Pass over the rest of a table or a directory that does not count."""
        if last.table not in (INODES, DENTRIES, EXTENTS):
            last = last._replace(row_key=_LAST_NAME)
        elif last.table == DENTRIES and not self._shows(key_number(last.row_key)):
            last = last._replace(row_key=last.row_key[:8] + _LAST_NAME)
        return last.encode()

    def _shows(self, directory: int) -> bool:
        """A directory that has since been closed, or moved away, shows no earlier names."""
        if not (self._older.has(directory) or self._newer.has(directory)):
            return False
        return self._present.has(directory) or self._present.inode(directory) is None

    def _add_entry(self, directory: int, name: bytes) -> None:
        if not self._shows(directory):
            return
        before, after = self._older.at(directory, name), self._newer.at(directory, name)
        if before is not None and after is None:
            above = self._newer.inode(directory)
            self._add(directory, name, Change.REMOVED, above.ctime_ns if above else 0, before)
        elif after is not None and (before is None or before.number != after.number):
            change = Change.CHANGED if before else Change.ADDED
            self._add(directory, name, change, after.ctime_ns, after)

    def _add_inode(self, number: int) -> None:
        before, after = self._older.inode(number), self._newer.inode(number)
        if before is None or after is None:
            return
        if stat.S_ISDIR(after.mode):
            self._newer.has(number)  # a renamed directory is common, and need not be listed
        is_changed = diff.compared_fields(before) != diff.compared_fields(after)
        names = name_index.names_of(self._tables, number, LINKS_MAX)
        for directory, name in names or trash.lost_names(self._tables, number, 1):
            if self._shows(directory):
                change = Change.CHANGED if is_changed else Change.OTHER
                self._add(directory, name, change, after.ctime_ns, after)

    def _add(self, directory: int, name: bytes, change: Change, time_ns: int, file: Inode) -> None:
        if not name.startswith(HIDDEN):
            self._found.append(Difference(directory, name, change, time_ns, file.number))
