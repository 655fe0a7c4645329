"""Removes erased names from the present: entries, records of the trash, and notes.

The leader has chosen them some time ago, so each is checked again (X3).
"""

import stat

from msgspec.structs import replace

from dfs.errors import Code, ignoring
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT, Done, Refused
from dfs.messages.operations import RemoveDirectory, Unlink
from dfs.net.rpc.codec import decode, encode
from dfs.rules.namespace import removal
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import decode_blob, decode_entry, encode_blob, key
from dfs.rules.namespace.tables import DENTRIES, Readable
from master.state import trash
from master.state.erasure.commands import DropTraces, RemoveNames
from master.state.files import effects, expiring_notes
from master.state.transaction import Transaction
from master.state.trash import fates, name_ages
from master.state.volumes import volume_rows
from master.tables import ANSWERS

ERASED_TEXT = "an operation of this session was refused"


def remove_names(transaction: Transaction, command: RemoveNames) -> Done:
    """See `RemoveNames`."""
    if is_within(transaction.tables, command.directory, command.top):
        for name, inode in command.entries:
            with ignoring(Code.ERRNO):
                _remove(transaction, command.directory, name, inode)
    return Done()


def is_within(tables: Readable, directory: int, top: int) -> bool:
    while directory not in (top, ROOT_INODE):
        row = find_inode(tables, directory)
        if row is None or not row.nlink:
            return False
        directory = row.parent
    return directory == top


def _remove(transaction: Transaction, directory: int, name: bytes, inode: int) -> None:
    tables, rows = transaction.tables, transaction.rows()
    entry = tables.get(DENTRIES, key(directory) + name)
    if entry is None or decode_entry(entry)[0] != inode:
        return
    if not stat.S_ISDIR(rows.inode(inode).mode):
        removal.unlink(rows, Unlink(directory, name, ROOT))
    elif trash.holds_names(tables, inode) or volume_rows.find(tables, inode):
        return
    else:
        removal.remove_directory(rows, RemoveDirectory(directory, name, ROOT))
    effects.carry_out(transaction, rows, has_trash=False)
    name_ages.drop(tables, key(directory) + name)


def drop_traces(transaction: Transaction, command: DropTraces) -> Done:
    """See `DropTraces`."""
    tables = transaction.tables
    for at in command.lost:
        trash.forget(transaction, at)
    for at in command.ages:
        name_ages.drop(tables, at)
        fates.forget_name(tables, at)
    for at in command.notes:
        expiring_notes.drop(tables, at)
    for at in command.answers:
        if refused := quoting_refusal(tables.get(ANSWERS, at)):
            tables.put(ANSWERS, at, encode_blob(encode(replace(refused, message=ERASED_TEXT))))
    return Done()


def quoting_refusal(stored: bytes | None) -> Refused | None:
    """Return a stored answer if its text may quote a name."""
    answer = None if stored is None else decode(decode_blob(stored))
    return answer if isinstance(answer, Refused) and answer.message != ERASED_TEXT else None
