"""Leaves a version in the trash when a credential restores a file. From level 11 on.

Otherwise it could empty the trash by restoring each file and overwriting it. The version shares the
file's chunks, and ends when the record would have ended.
"""

from __future__ import annotations

import stat

from msgspec.structs import replace

from dfs.messages.trash import How
from dfs.namespace.records import key, range_of
from dfs.namespace.tables import CONTENTS, EXTENTS, INODES, XATTRS
from master.state import effects, volumes
from master.state.transaction import Transaction
from master.state.trash import Lost, records

CHUNKS_MAX = 16_384  # that one command shares: 1 TiB


def leave(transaction: Transaction, place: bytes, lost: Lost, number: int) -> None:
    """Record a clone of the restored inode under `place`: the directory and name that it had."""
    tables, rows = transaction.tables, transaction.rows()
    file = rows.inode(number)
    is_other_link = file.nlink > 1 and lost.how != How.EMPTIED  # the trash had only a name
    if not stat.S_ISREG(file.mode) or is_other_link or file.extents > CHUNKS_MAX:
        return
    clone = replace(file, number=transaction.take_number(), nlink=0, quota=0, clones=0)
    rows.put(INODES, key(clone.number), clone.encode())
    for table in (EXTENTS, CONTENTS, XATTRS):
        for at, value in tables.scan(table, *range_of(number)):
            rows.put(table, key(clone.number) + at[8:], value)
    file.clones = (file.clones + 1) % 2**32
    rows.changed(file)
    effects.carry_out(transaction, rows, has_trash=False)
    volumes.note_kept(transaction, clone.number, file.quota)
    how = How.EMPTIED if lost.how == How.EMPTIED else How.REPLACED
    version = lost._replace(how=how, inode=clone.number, is_final=False)
    records.put(tables, place + b"\0" + key(transaction.take_number()), version)
