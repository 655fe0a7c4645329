"""Deferred sizes: a file's size is stored in its last chunk first, and committed here later.

A client that appends to a file and syncs it again and again need not wait for the masters each time
(`dfs.client.file.deferred_size`). `CommitWrite` with `open_ended` notes such a file. The note's
number is the `data_version` that the commit gave the file. It counts as long as the file has that
version. So every change of the file's data ends it: a truncate, and the next commit, which has the
size.

If the client dies, the leader asks the chunk for the size (`master.leases.size_recovery`), and
`CloseEnd` commits it. The file gets the time of this command, and loses its set-id bits: the
masters do not know who has written when. Quotas count the new bytes, but do not refuse them.

`settings` has the notes: the key is "open end" and the inode (#), the value the byte of the format,
1, then note (#) and the version with which it counts (#). They are equal, except after a recovery,
which raises all versions (`master.state.recovery`).
"""

import struct
from collections.abc import Iterator

from dfs.layout import BLOCKS_PER_CHUNK, CHUNK_BYTES
from dfs.messages.common import Credentials, Done
from dfs.rules import levels
from dfs.rules.namespace import attributes, extents
from dfs.rules.namespace.records import FORMAT, ID_END, Inode, check_format, key, key_number
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import INODES, Tables
from master.state import old_levels
from master.state.chunks import chunkmap
from master.state.commands import CloseEnd
from master.state.files import effects
from master.state.level import level_at_least
from master.state.transaction import Transaction
from master.tables import SETTINGS

LEVEL = old_levels.HISTORY  # from here on there are deferred sizes
PREFIX = b"open end"
_VALUE = struct.Struct(">BQQ")
_SOMEBODY = Credentials(ID_END - 1, ID_END - 1)  # has no right to keep set-id bits


def note(transaction: Transaction, inode: Inode, *, open_ended: bool) -> None:
    """Note a deferred size under the file's present version, or drop an older note."""
    tables, at = transaction.tables, PREFIX + key(inode.number)
    if open_ended and level_at_least(tables, LEVEL):
        tables.put(SETTINGS, at, _encode(inode.data_version, inode.data_version))
    elif tables.get(SETTINGS, at) is not None:
        tables.delete(SETTINGS, at)


def find(tables: Tables, inode: int) -> int:
    """Return the number under which the file's size is deferred; 0 for none."""
    stored = tables.get(SETTINGS, PREFIX + key(inode))
    row = None if stored is None else tables.get(INODES, key(inode))
    if stored is None or row is None:
        return 0
    found, version = _decode(stored)
    return found if Inode.decode(inode, row).data_version == version else 0


def noted(tables: Tables) -> Iterator[int]:
    """Yield all files with a deferred size."""
    for at, _ in tables.scan(SETTINGS, PREFIX, PREFIX + b"\xff"):
        inode = key_number(at, len(PREFIX))
        if find(tables, inode):
            yield inode


def forget(tables: Tables, inode: int) -> None:
    """The inode is gone."""
    if tables.get(SETTINGS, PREFIX + key(inode)) is not None:
        tables.delete(SETTINGS, PREFIX + key(inode))


def close_end(transaction: Transaction, command: CloseEnd) -> Done:
    """See `CloseEnd`."""
    tables = transaction.tables
    if not command.note or find(tables, command.inode) != command.note:
        return Done()
    if 0 <= command.end_bytes <= CHUNK_BYTES:
        _take_end(transaction, command)
    elif transaction.level >= levels.REMAINS:  # J7: the writer has to know the version
        rows = transaction.rows()
        inode = rows.inode(command.inode)
        inode.data_version += 1
        rows.changed(inode)
        effects.carry_out(transaction, rows)
    forget(tables, command.inode)
    return Done()


def _take_end(transaction: Transaction, command: CloseEnd) -> None:
    rows: Rows = transaction.rows()
    inode = rows.inode(command.inode)
    for index, extent in extents.between(rows, inode.number, command.index, 1):
        chunk = chunkmap.find_chunk(transaction.tables, extent.handle)
        blocks = command.blocks
        if chunk is not None and chunk.bases:  # its replicas do not count borrowed blocks
            blocks = min(blocks + chunk.borrowed.bit_count(), BLOCKS_PER_CHUNK)
        counts = index, blocks, extent.blocks
        extents.count_blocks(inode, counts)
        extents.note_blocks(rows, inode, counts)
    end = command.index * CHUNK_BYTES + command.end_bytes
    inode.size_bytes = max(inode.size_bytes, end)
    attributes.data_changed(rows, inode, _SOMEBODY)
    effects.carry_out(transaction, rows)


def after_jump(tables: Tables, jump: int) -> Iterator[tuple[int, int, bytes, bytes]]:
    """Yield what a recovery needs of each deferred size, before it raises all versions by `jump`.

    The file, the index of the chunk in which it ends, and the key and the new value of its note.
    """
    for inode in noted(tables):
        row = tables.get(INODES, key(inode))
        size_bytes = 0 if row is None else Inode.decode(inode, row).size_bytes
        number = find(tables, inode)
        at = PREFIX + key(inode)
        yield inode, end_chunk(size_bytes), at, _encode(number, number + jump)


def end_chunk(size_bytes: int) -> int:
    """Return the index of the chunk in which a file of that size ends."""
    return max(0, size_bytes - 1) // CHUNK_BYTES


def _encode(number: int, version: int) -> bytes:
    return _VALUE.pack(FORMAT, number, version)


def _decode(value: bytes) -> tuple[int, int]:
    check_format(value, "settings")
    _, number, version = _VALUE.unpack(value)
    return number, version
