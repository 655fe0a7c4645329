"""Changes the storage class of an inode together with that of its chunks, from level 4 on.

A chunk follows a file only if it was made for that file, or if nothing else needs it. Otherwise
anybody who may read a file could clone it, and then give its data a weaker code or take its key.
From level 9 on it also follows several files that agree (`master.packs.following`).
"""

from msgspec.structs import replace

from dfs.messages.classes import NEVER
from dfs.messages.common import Done
from dfs.messages.metadata import ClassSet
from dfs.messages.operations import SetClass
from dfs.rules.namespace import extents
from dfs.rules.namespace import storage_classes as rules
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import key
from dfs.rules.namespace.rows import Rows
from master.state.chunks.chunkmap import find_chunk
from master.state.files import effects
from master.state.old_levels import TWO_WAY_TIERS
from master.state.packs import storage_classes
from master.state.packs.pack_commands import FollowClasses, SetChunkClasses
from master.state.records import Chunk
from master.state.transaction import Transaction
from master.tables import CHUNKS

CHUNKS_AT_ONCE = 1024


def set_class(transaction: Transaction, rows: Rows, operation: SetClass) -> ClassSet:
    """See `SetClass`."""
    storage_classes.must_exist(transaction.tables, operation.storage_class)
    if transaction.level < TWO_WAY_TIERS:  # older masters do not see the field
        operation = replace(operation, home_class=None)
    if operation.home_class is not None:
        storage_classes.must_exist(transaction.tables, operation.home_class)
    rules.set_class(rows, operation)
    about = operation.inode, operation.storage_class, operation.first_index
    return ClassSet(change(transaction, rows, *about))


def change(
    transaction: Transaction,
    rows: Rows,
    inode: int,
    storage_class: int,
    first_index: int = 0,
    limit: int = CHUNKS_AT_ONCE,
) -> int:
    """Give the class to an inode, and to at most `limit` of its chunks from `first_index` on.

    Returns the index at which to go on, or 0 if no chunk is left. The caller has checked the class
    and the permission, and has recalled the leases on the inode. Raises ENOENT.
    """
    change_inode(transaction, rows, inode, storage_class)
    return change_chunks(transaction, inode, storage_class, first_index, limit)


def change_inode(transaction: Transaction, rows: Rows, number: int, storage_class: int) -> None:
    """The first half of `change`. In a class with `then` it counts as a use (`idleness`)."""
    inode, one = rows.inode(number), storage_classes.find(transaction.tables, storage_class)
    stored = find_inode(transaction.tables, number)  # `rows` may have the new class already
    if one and one.then != NEVER and stored and stored.storage_class != storage_class:
        inode.atime_ns = max(inode.atime_ns, transaction.now_ns)
    if inode.storage_class != storage_class:
        rules.assign(rows, inode, storage_class)
    effects.carry_out(transaction, rows)


def change_chunks(
    transaction: Transaction,
    inode: int,
    storage_class: int,
    first_index: int,
    limit: int = CHUNKS_AT_ONCE,
) -> int:
    """The second half of `change`."""
    found = extents.some(transaction.tables, inode, min(first_index, extents.INDEX_END), limit + 1)
    for _, extent in found[:limit]:
        chunk = find_chunk(transaction.tables, extent.handle)
        if chunk is not None and may_follow(chunk, inode, storage_class):
            chunk.storage_class = storage_class
            transaction.tables.put(CHUNKS, key(chunk.handle), chunk.encode())
    return found[limit][0] if len(found) > limit else 0


def may_follow(chunk: Chunk, inode: int, storage_class: int) -> bool:
    """Whether a chunk of that file has another class, and may take the file's."""
    is_own = chunk.inode == inode or (chunk.references, chunk.borrowers) == (1, 0)
    return is_own and chunk.storage_class != storage_class


def follow_classes(transaction: Transaction, command: FollowClasses) -> Done:
    """See `FollowClasses`."""
    for number, index in command.extents:
        inode = find_inode(transaction.tables, number)
        if inode is not None:
            change_chunks(transaction, number, inode.storage_class, index, limit=1)
    return Done()


def set_chunk_classes(transaction: Transaction, command: SetChunkClasses) -> Done:
    """See `SetChunkClasses`."""
    tables = transaction.tables
    for agreed in command.chunks:
        chunk = find_chunk(tables, agreed.handle)
        if chunk is None or storage_classes.find(tables, agreed.storage_class) is None:
            continue
        if (chunk.references, chunk.borrowers) == (agreed.references, agreed.borrowers):
            chunk.storage_class = agreed.storage_class
            tables.put(CHUNKS, key(chunk.handle), chunk.encode())
    return Done()
