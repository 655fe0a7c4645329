"""The rows that one operation reads and changes.

An operation works on `Rows`. It reads from the tables, sees its own changes, and collects them. The
tables change only when the caller takes `changes` and writes them, all at once. If the operation
refuses, or a row is not available, the caller drops the `Rows`.

There is one object for each inode, so an operation that meets a directory twice changes it once. A
rule that changes an inode calls `changed`.
"""

import errno
import stat
from collections.abc import Iterator

from dfs.rules.namespace import records
from dfs.rules.namespace.records import Inode, key
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.tables import INODES, Readable, Tables

# table -> key -> new value; None: the row is removed
Changes = dict[str, dict[bytes, bytes | None]]


def write(tables: Tables, changes: Changes) -> None:
    """Write changed rows to the tables."""
    for table, changed in changes.items():
        for row_key, value in changed.items():
            if value is None:
                tables.delete(table, row_key)
            else:
                tables.put(table, row_key, value)


class Rows:
    """The rows as one operation sees them.

    All its changes have the time `now_ns`. `spare_number` is the number for a new inode.
    The masters may turn off the two parts of `dfs.rules.namespace.ciphertext`.
    """

    __slots__ = (
        *("_changed", "_inodes", "_spare_number", "_tables", "_written"),
        *("flags_odd_names", "now_ns", "refuses_plain_names"),
    )

    def __init__(self, tables: Readable, now_ns: int, spare_number: int = 0) -> None:
        self._tables = tables
        self.now_ns = now_ns
        self.flags_odd_names = self.refuses_plain_names = True
        self._spare_number = spare_number
        self._inodes: dict[int, Inode | None] = {}
        self._changed: dict[int, Inode] = {}
        self._written: Changes = {}

    # -- rows as they are

    def get(self, table: str, key: bytes) -> bytes | None:
        """The value, or None."""
        written = self._written.get(table)
        if written is not None and key in written:
            return written[key]
        return self._tables.get(table, key)

    def put(self, table: str, key: bytes, value: bytes) -> None:
        """Add or replace a row. Inodes are changed through `changed` instead."""
        self._written.setdefault(table, {})[key] = value

    def delete(self, table: str, key: bytes) -> None:
        """Remove a row, if it exists."""
        self._written.setdefault(table, {})[key] = None

    def scan(self, table: str, start: bytes, end: bytes) -> Iterator[tuple[bytes, bytes]]:
        """Pairs with start <= key < end, in the order of keys.

        The operation must not have changed the table.
        """
        assert table not in self._written, f"{table}: rules read before they write"
        return self._tables.scan(table, start, end)

    # -- inodes

    def find_inode(self, number: int) -> Inode | None:
        """The inode, or None. All callers get the same object."""
        if number in self._inodes:
            return self._inodes[number]
        in_range = 0 < number < records.NUMBER_END
        inode = self._inodes[number] = self._stored(number) if in_range else None
        return inode

    def _stored(self, number: int) -> Inode | None:
        """The inode as the tables have it, in a new object."""
        stored = self._tables.get(INODES, key(number))
        return None if stored is None else Inode.decode(number, stored)

    def inode(self, number: int) -> Inode:
        """The inode. Raises ENOENT."""
        inode = self.find_inode(number)
        if inode is None:
            raise refusal(errno.ENOENT, f"inode {number}")
        return inode

    def changed(self, inode: Inode) -> None:
        """Note that the inode is new or has changed."""
        self._inodes[inode.number] = self._changed[inode.number] = inode

    def new_inode(self, mode: int, uid: int, gid: int, rdev: int = 0) -> Inode:
        """A new inode without links. All its times are now. An operation can make only one."""
        assert self._spare_number, "no number was given for a new inode"
        number, self._spare_number = self._spare_number, 0
        inode = records.new_inode(number, mode, uid, gid, self.now_ns, rdev)
        self.changed(inode)
        return inode

    def drop_link(self, inode: Inode) -> None:
        """Remove one link. A directory has only one name."""
        inode.nlink = 0 if stat.S_ISDIR(inode.mode) else inode.nlink - 1
        inode.ctime_ns = self.now_ns
        self.changed(inode)

    def delete_inode(self, inode: Inode) -> None:
        """Remove the inode's row."""
        self._inodes[inode.number] = None
        self._changed.pop(inode.number, None)
        self.delete(INODES, key(inode.number))

    # -- the end

    def touched(self) -> list[Inode]:
        """The inodes whose rows have changed. Call it before `changes`.

        Every change of an inode changes its own row, too: at least its times.
        """
        return list(self._changed.values())

    def changes_beside_inodes(self) -> Changes:
        """All changes except those of the inodes' own rows, which `touched` returns."""
        return self._written

    def changes(self) -> Changes:
        """All changed rows with their new values."""
        if self._changed:
            inodes = self._written.setdefault(INODES, {})
            for number, inode in self._changed.items():
                inodes[key(number)] = inode.encode()
            self._changed = {}
        return self._written
