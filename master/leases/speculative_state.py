"""The namespace as it will be once all changes in flight are applied.

The leader runs an operation on this state before it proposes it. So the leader knows which rows the
operation will change, whatever else is in flight. Operations are applied in the order in which they
were expected here. Once one is applied, the tables below contain its rows.
"""

import errno
from collections.abc import Collection, Iterator

from dfs.errors import Code, Failure
from dfs.messages.operations import Operation, named, reassigns
from dfs.rules.levels import PLAIN_NAMES
from dfs.rules.namespace.cloning import is_from_snapshot
from dfs.rules.namespace.operations import RULES
from dfs.rules.namespace.records import key_number
from dfs.rules.namespace.rows import Changes, Rows
from dfs.rules.namespace.tables import DENTRIES, Readable
from dfs.runtime.write_ahead_log import merged
from master.state.level import level_at_least
from master.state.snapshots.view import View

Touched = dict[int, frozenset[bytes]]  # inode -> its names that change


class SpeculativeState:
    """A `Readable`: the committed rows, covered by the expected ones."""

    def __init__(self, tables: Readable) -> None:
        self._tables = tables
        self._expected: dict[str, dict[bytes, tuple[int, bytes | None]]] = {}
        self._last = 0

    def get(self, table: str, key: bytes) -> bytes | None:
        expected = self._expected.get(table)
        if expected:
            found = expected.get(key)
            if found is not None:
                return found[1]
        return self._tables.get(table, key)

    def scan(
        self, table: str, start: bytes = b"", end: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        expected = self._expected.get(table)
        if not expected:
            return self._tables.scan(table, start, end)
        over = {k: v[1] for k, v in expected.items() if start <= k and (end is None or k < end)}
        return merged(self._tables.scan(table, start, end), sorted(over.items()))

    def run(
        self, operation: Operation, now_ns: int, number: int
    ) -> tuple[Changes, Collection[int]]:
        """The rows that the operation would change, and the inodes that it reads.

        An operation that would be refused changes no rows. For operations on a file's chunks the
        rows are not worked out, since they change only rows of the file. Raises Failure(DISK) if
        this master cannot read a row.

        It also raises EXDEV for a rename between quotas. That answer is always safe, so it needs
        no recalls. In the log the rename might succeed after all, with nothing recalled.
        """
        rule = RULES.get(type(operation))
        if rule is None:
            return {}, named(operation)
        looked = _Looked(View(self._tables, self) if is_from_snapshot(operation) else self)
        rows = Rows(looked, now_ns, number)
        rows.flags_odd_names = rows.refuses_plain_names = level_at_least(self._tables, PLAIN_NAMES)
        try:
            rule(rows, operation)
        except Failure as failure:
            if failure.code is Code.DISK or (reassigns(operation) and failure.errno == errno.EXDEV):
                raise
            return {}, looked.at
        return rows.changes(), looked.at

    def expect(self, changes: Changes) -> int:
        """Add changes that are in flight. Returns a number for `over`."""
        self._last += 1
        for table, rows in changes.items():
            expected = self._expected.setdefault(table, {})
            for key, value in rows.items():
                expected[key] = (self._last, value)
        return self._last

    def over(self, number: int, changes: Changes) -> None:
        """Remove changes that are applied, or will never be."""
        for table, rows in changes.items():
            expected = self._expected[table]
            for key in rows:
                found = expected.get(key)
                if found is not None and found[0] == number:
                    del expected[key]


class _Looked:
    """Notes which inodes are read."""

    def __init__(self, tables: Readable) -> None:
        self._tables = tables
        self.at: dict[int, None] = {}

    def get(self, table: str, key: bytes) -> bytes | None:
        self.at[key_number(key)] = None
        return self._tables.get(table, key)

    def scan(
        self, table: str, start: bytes = b"", end: bytes | None = None
    ) -> Iterator[tuple[bytes, bytes]]:
        self.at[key_number(start)] = None
        return self._tables.scan(table, start, end)


def touched(operation: Operation, changes: Changes) -> Touched:
    """The inodes whose rows will change, with the names that change."""
    names: dict[int, set[bytes]] = {}
    if not changes and type(operation) not in RULES:
        names = {inode: set() for inode in named(operation)}
    for table, rows in changes.items():
        for key in rows:
            found = names.setdefault(key_number(key), set())
            if table == DENTRIES:
                found.add(key[8:])
    return {inode: frozenset(found) for inode, found in names.items()}
