"""Applies the access times that clients report. This is no operation and needs no lease."""

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.rules.namespace.records import TIME_MAX_NS
from dfs.rules.namespace.rows import Rows, write
from master.state.commands import NoteAccesses
from master.state.transaction import Transaction


def note_accesses(transaction: Transaction, command: NoteAccesses) -> Done:
    """Set later access times on inodes that have not changed since they were read.

    Nothing else in the row changes, so a client that still caches the old row is wrong only about
    the access time.
    """
    numbers = command.accesses
    if len(numbers) % 3:
        raise Failure(Code.BAD_MESSAGE, f"{len(numbers)} numbers of access times")
    rows = Rows(transaction.tables, transaction.now_ns)
    for number, atime_ns, ctime_ns in zip(numbers[::3], numbers[1::3], numbers[2::3], strict=True):
        inode = rows.find_inode(number)
        if inode is None or inode.ctime_ns != ctime_ns:
            continue
        if inode.atime_ns < atime_ns <= TIME_MAX_NS:
            inode.atime_ns = atime_ns
            rows.changed(inode)
    write(transaction.tables, rows.changes())
    return Done()
