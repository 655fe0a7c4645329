"""Separates a removed file that is still open from what the trash keeps of it. From level 12 on.

The trash gets a clone without a tag, which no credential can change. The clone takes over the
file's lost names, its earlier contents and its identity. Programs go on with the open inode, which
is freed when they close it.
"""

import stat

from dfs.messages.common import Done
from dfs.net.rpc.codec import Message
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import identity_key
from dfs.rules.namespace.tables import SYMLINKS, Readable
from master.state.files import effects
from master.state.transaction import Transaction
from master.state.trash import records, restored_versions

NAMES_MAX = 4096  # that one command moves; further hard links get another clone


class DetachFile(Message, tag=1301):
    """A command of the log. No client may hold a lease on the inode. Answers Done."""

    inode: int


def can_detach(tables: Readable, number: int) -> bool:
    """Whether this is a file of the trash that still has its tag, and can be cloned."""
    file = find_inode(tables, number)
    if file is None or file.nlink or not file.quota or not stat.S_ISREG(file.mode):
        return False
    return file.extents <= restored_versions.CHUNKS_MAX and records.leads_to(tables, number)


def detach_file(transaction: Transaction, command: DetachFile) -> Done:
    tables = transaction.tables
    file = command.inode
    if not can_detach(tables, file):
        return Done()
    clone = restored_versions.clone_for_trash(transaction, file)
    for at in records.records_of(tables, file, NAMES_MAX):
        if lost := records.find(tables, at):
            records.change(transaction, at, lost._replace(inode=clone))
    for id, emptied in records.of_name(tables, file, b"", notes=True):
        records.take_record(transaction, records.key_of(file, b"", id))
        records.put(tables, records.key_of(clone, b"", id), emptied)
    if identity := tables.get(SYMLINKS, identity_key(file)):
        rows = transaction.rows()
        rows.delete(SYMLINKS, identity_key(file))
        rows.put(SYMLINKS, identity_key(clone), identity)
        effects.carry_out(transaction, rows, has_trash=False)
    return Done()
