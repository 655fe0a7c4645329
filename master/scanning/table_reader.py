"""Reads tables in order, one inode at a time, so that a check never has a whole table in memory."""

import stat
from collections.abc import Iterator
from functools import partial

from dfs.rules.namespace.records import Inode, key, key_number
from dfs.rules.namespace.tables import Readable, Tables
from master import tables as names
from master.scanning.findings import Unreadable, decoded

NUMBER_BYTES = 8
END = 2**64


class Rows:
    """The records of one table whose keys begin with a number. They are taken number by number.

    `at` is the number of the next record, or `END`.
    """

    def __init__(self, tables: Tables, table: str) -> None:
        self.table = table
        self._scan = tables.scan(table)
        self._next, self.at = (b"", b""), END
        self._advance()

    @property
    def number(self) -> int | None:
        """Like `at`, but None at the end."""
        return None if self.at == END else self.at

    def _advance(self) -> None:
        if (found := next(self._scan, None)) is None:
            self.at = END
        else:
            self._next, self.at = found, key_number(found[0].ljust(NUMBER_BYTES, b"\0"))

    def take(self, number: int) -> Iterator[tuple[bytes, bytes]]:
        """Yield the records of that number, if they are next: (rest of the key, value)."""
        while self.at == number:
            key_bytes, value = self._next
            yield key_bytes[NUMBER_BYTES:], value
            self._advance()


def find_inode(tables: Readable, number: int) -> Inode | None:
    """Return the inode, or None if it is missing or unreadable."""
    stored = tables.get(names.INODES, key(number)) if 0 < number < 2**63 else None
    if stored is None:
        return None
    try:
        return decoded(partial(Inode.decode, number), stored)
    except Unreadable:
        return None  # reported by the check of that table


def is_directory(inode: Inode | None) -> bool:
    return inode is not None and stat.S_ISDIR(inode.mode)
