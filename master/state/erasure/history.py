"""Takes erased inodes out of the past (`snapshots.past`): first their names, then their rows.

An inode *goes* if its erasure takes it, and it has no name now. All other inodes read the same in
every snapshot as before, apart from the counts of the directories that lose names.
"""

import heapq
import stat
from itertools import islice

from dfs.messages.common import Done
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import (
    Inode,
    decode_entry,
    decode_index,
    encode_blob,
    key,
    key2,
    key_number,
)
from dfs.rules.namespace.tables import DENTRIES, DIRINDEX, INODES, ROW_TABLES, Readable, Tables
from master.state import snapshots
from master.state.chunks.references import refer
from master.state.erasure import records
from master.state.erasure.commands import BlankOldLists, EraseOldNames, EraseOldRows
from master.state.snapshots import past
from master.state.snapshots.past import INDEX, PAST, AsOf, Old, Past
from master.state.transaction import Transaction
from master.tables import SETTINGS

ROWS_MAX = 65536  # per command, whatever the command asks for
_EMPTY_LIST = encode_blob(b"[]")


def erase_old_names(transaction: Transaction, command: EraseOldNames) -> Done:
    """See `EraseOldNames`."""
    eraser = Eraser(transaction.tables, command.number)
    for row_key in command.rows:
        eraser.erase_name(row_key)
    return Done()


def erase_old_rows(transaction: Transaction, command: EraseOldRows) -> Done:
    """See `EraseOldRows`."""
    eraser, budget = Eraser(transaction.tables, command.number), min(command.limit, ROWS_MAX)
    for inode in command.inodes:
        if budget > 0 and eraser.goes(inode):
            budget -= eraser.erase_rows(inode, budget)
    for handle, change in eraser.references.items():
        refer(transaction, handle, change)
    return Done()


def blank_old_lists(transaction: Transaction, command: BlankOldLists) -> Done:
    """See `BlankOldLists`. With the same length, the inode's count of bytes stays right."""
    for old in command.olds:
        stored = transaction.tables.get(SETTINGS, PAST + old)
        if stored is not None and len(stored) > len(_EMPTY_LIST):
            transaction.tables.put(
                SETTINGS, PAST + old, encode_blob(_EMPTY_LIST).ljust(len(stored))
            )
    return Done()


def has_old_rows(tables: Readable, inode: int) -> bool:
    return any(next(past.of_inode(tables, table, inode), None) for table in ROW_TABLES)


class Eraser(Past):
    """Changes the past in one step, for the erasure with that number."""

    def __init__(self, tables: Tables, number: int) -> None:
        super().__init__(tables, snapshots.catalog(tables))
        self._number = number
        self._sweeping = sorted(snapshots.deleting(tables), reverse=True)

    def goes(self, inode: int) -> bool:
        tables = self.tables
        return records.is_taken(tables, self._number, inode) and not past.is_named(tables, inode)

    # -- names

    def erase_name(self, row_key: bytes) -> None:
        directory, before = key_number(row_key), 0
        is_going = self.goes(directory)
        for number, value in past.values_of(self.tables, DENTRIES, row_key):
            if value is not None:
                inode, cookie = decode_entry(value)
                if is_going or self.goes(inode):
                    self._mark_absent(Old(DENTRIES, row_key, number))
                    self._unlist(key2(directory, cookie), inode)
                    if not is_going:
                        self._uncount(directory, inode, after=before, last=number)
            before = number
        self._drop_if_never_there(DENTRIES, row_key)

    def _unlist(self, row_key: bytes, inode: int) -> None:
        for number, value in past.values_of(self.tables, DIRINDEX, row_key):
            if value is not None and decode_index(value)[0] == inode:
                self._mark_absent(Old(DIRINDEX, row_key, number))
        self._drop_if_never_there(DIRINDEX, row_key)

    def _mark_absent(self, old: Old) -> None:
        """Without the record, its snapshots would show the name's next file."""
        self.tables.put(SETTINGS, PAST + old.encode(), encode_blob(b""))

    def _drop_if_never_there(self, table: str, row_key: bytes) -> None:
        values = past.values_of(self.tables, table, row_key)
        if self.tables.get(table, row_key) is None and not any(value for _, value in values):
            for number, _ in values:
                self._drop_anywhere(Old(table, row_key, number))

    def _uncount(self, directory: int, child: int, *, after: int, last: int) -> None:
        """Take a name out of its directory's counts, in the snapshots after one up to another."""
        tables = self.tables
        newest, spared = (next(snapshots.up_to(tables, one), None) for one in (last, after))
        if newest is None or newest.number <= after:
            return  # only removed snapshots had the name
        for border in (newest, spared):
            if border is not None and directory < border.next_inode:
                self._separate(directory, border.number)
        row = find_inode(AsOf(tables, newest.number), child)
        is_directory = row is not None and stat.S_ISDIR(row.mode)
        for number, value in past.values_of(
            tables, INODES, key(directory), after + 1, newest.number
        ):
            if value is not None and (then := Inode.decode(directory, value)).nlink:
                then.entries = max(0, then.entries - 1)
                then.nlink = max(2, then.nlink - is_directory)
                old = Old(INODES, key(directory), number)
                tables.put(SETTINGS, PAST + old.encode(), encode_blob(then.encode()))

    def _separate(self, inode: int, snapshot: int) -> None:
        """Give an inode a record that serves this snapshot, and no later one."""
        old = Old(INODES, key(inode), snapshot)
        if self.tables.get(SETTINGS, PAST + old.encode()) is None:
            self.record(old, AsOf(self.tables, snapshot).get(INODES, key(inode)))

    # -- other rows

    def erase_rows(self, inode: int, budget: int) -> int:
        """Drop old rows of an inode, and return how many.

        All of its own go first. No snapshot has it then, so freeing it records nothing new.
        """
        olds = list(past.of_inode(self.tables, INODES, inode))
        for table in ROW_TABLES:
            if table != INODES and len(olds) < budget:
                olds += islice(past.of_inode(self.tables, table, inode), budget - len(olds))
        for old in olds:
            self._drop_anywhere(old)
        self.count_contents()
        return len(olds)

    def _drop_anywhere(self, old: Old) -> None:
        """Drop a record, under whichever snapshot it stands in the index."""
        tables, encoded = self.tables, old.encode()
        existing = (one.number for one in snapshots.up_to(tables, old.number))
        holders = heapq.merge(existing, self._sweeping, reverse=True)
        indexed = (one for one in holders if tables.get(SETTINGS, INDEX + key(one) + encoded))
        self.drop(old, next(indexed, old.number))
