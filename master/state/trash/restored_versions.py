"""Leaves a version in the trash when a credential restores a file. From level 11 on.

Otherwise it could empty the trash by restoring each file and overwriting it. The version shares the
file's chunks, and ends when the record would have ended.
"""

import errno
import stat
from collections.abc import Mapping

from msgspec.structs import replace

from dfs.errors import INSUFFICIENT, Code, Failure
from dfs.messages.trash import How
from dfs.rules.namespace.records import Inode, key, range_of
from dfs.rules.namespace.tables import CONTENTS, EXTENTS, INODES, XATTRS
from master.state.files import effects
from master.state.transaction import Transaction
from master.state.trash import Lost, records
from master.state.volumes import volume_rows

CHUNKS_MAX = 16_384  # that one command shares: 1 TiB


def check_size(file: Inode) -> None:
    """Raise EPERM if no version of the file can be left."""
    if file.extents > CHUNKS_MAX:
        text = "a credential cannot restore a file above 1 TiB: that needs the cluster key"
        raise Failure(Code.ERRNO, text, errno=errno.EPERM, detail=INSUFFICIENT)


def leave(transaction: Transaction, kept: Mapping[bytes, Lost], number: int) -> None:
    """Record a clone of the restored inode in place of each of these records, by their keys."""
    tables = transaction.tables
    if not stat.S_ISREG(transaction.rows().inode(number).mode):
        return
    clone = clone_for_trash(transaction, number)
    for at, lost in kept.items():
        how = How.EMPTIED if lost.how == How.EMPTIED else How.REPLACED
        version = lost._replace(how=how, inode=clone, is_final=lost.has_moved_on)
        records.put(tables, at[:-8] + key(transaction.take_number()), version)


def clone_for_trash(transaction: Transaction, number: int) -> int:
    """Return a new orphan without a tag that shares the file's chunks."""
    tables, rows = transaction.tables, transaction.rows()
    file = rows.inode(number)
    clone = replace(file, number=transaction.take_number(), nlink=0, quota=0, clones=0)
    clone.data_version = 0  # with the file's, it would pass for a step of the next truncation
    rows.put(INODES, key(clone.number), clone.encode())
    for table in (EXTENTS, CONTENTS, XATTRS):
        for at, value in tables.scan(table, *range_of(number)):
            rows.put(table, key(clone.number) + at[8:], value)
    file.clones = (file.clones + 1) % 2**32
    rows.changed(file)
    effects.carry_out(transaction, rows, has_trash=False)
    volume_rows.note_kept(transaction, clone.number, file.quota)
    return clone.number
