"""Operations on a file that also change its chunks: allocation, replacement and committed writes.

The rules of `dfs.rules.namespace` change the file's rows. This module adds what those rules do not
know: handles, replicas, the maps of overlays, and whether a chunk was ever written.
"""

import errno

from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK
from dfs.messages.common import Done
from dfs.messages.metadata import ChunkMap
from dfs.messages.mirror import NewChunk
from dfs.messages.operations import AllocateChunks, CommitWrite, ReplaceChunk
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.redundancy import PIECES_MAX, Redundancy
from dfs.rules.levels import ENCRYPTED_REPLICAS
from dfs.rules.namespace import attributes, extents
from dfs.rules.namespace.records import Extent, Inode, key, key2
from dfs.rules.namespace.refusals import check_regular, refusal
from dfs.rules.namespace.rows import Rows
from master import tables as names
from master.state import snapshots
from master.state.chunks import chunkmap, references, replicas
from master.state.files import deferred_sizes, effects
from master.state.old_levels import AT_REST, FIRST_WRITES
from master.state.packs import storage_classes
from master.state.records import Base, Chunk, is_possible_map
from master.state.transaction import Transaction
from master.state.volumes import credentials

CHUNKS_PER_OPERATION = 4096
LONG_AGO_S = 1  # as `Chunk.made_s`, where 0 means unknown


def allocate_chunks(transaction: Transaction, rows: Rows, operation: AllocateChunks) -> ChunkMap:
    """Create the chunks that are missing in the range. Each gets the next entry of `replicas`.

    If the file has changed since the leader looked, `replicas` may have too few entries. Then this
    raises UNAVAILABLE. That answer is not stored, so the client can repeat the operation under the
    same number.
    """
    inode = rows.inode(operation.inode)
    check_regular(inode)
    first, count = operation.first_index, operation.count
    extents.check_range(first, count, CHUNKS_PER_OPERATION)
    for servers in operation.replicas:
        replicas.check_servers(servers)
    if not 0 <= operation.wanted <= PIECES_MAX:
        raise refusal(errno.EINVAL, f"{operation.wanted} replicas of a chunk")
    key_class = storage_classes.key_class(transaction.tables, operation.key_class)
    there = extents.between(rows, inode.number, first, count)
    for index, extent in there:  # all errors are raised before anything is changed
        chunkmap.chunk_behind(transaction.tables, inode, index, extent)
    present = frozenset(index for index, _ in there)
    missing = [index for index in range(first, first + count) if index not in present]
    if len(missing) > len(operation.replicas):
        text = f"inode {inode.number}: {len(missing)} chunks are missing, more than expected"
        raise Failure(Code.UNAVAILABLE, text)
    handles = _handles(transaction, operation.first_handle, len(missing))
    for index, servers, handle in zip(missing, operation.replicas, handles, strict=False):
        redundancy = Redundancy(max(operation.wanted, len(servers)))
        _new_chunk(transaction, handle, inode, index, redundancy, servers, key_class=key_class)
        extents.add(rows, inode, index, handle)
    effects.carry_out(transaction, rows)
    return chunkmap.describe(transaction.tables, inode, first, count)


def replace_chunk(transaction: Transaction, rows: Rows, operation: ReplaceChunk) -> ChunkMap:
    """Copy-on-write: replace a shared chunk by the file's own copy, unless it was replaced."""
    inode, index = rows.inode(operation.inode), operation.index
    check_regular(inode)
    extents.check_range(index, 1, 1)
    replicas.check_servers(operation.servers)
    if not 0 < operation.wanted <= PIECES_MAX or not 0 <= operation.blocks <= BLOCKS_PER_CHUNK:
        raise refusal(errno.EINVAL, f"a copy of chunk {operation.old_handle:x}")
    bases = _checked_map(transaction, operation.bases, operation.old_handle)
    key_class = storage_classes.key_class(transaction.tables, operation.key_class)
    if operation.contents_version and transaction.level >= ENCRYPTED_REPLICAS:
        _replace_contents(transaction, rows, operation, key_class)
    for _, extent in extents.between(rows, inode.number, index, 1):
        if (extent.handle, extent.generation) != (operation.old_handle, operation.generation):
            continue
        if not _can_lend(transaction, bases):
            continue
        if commits_write(transaction, operation):  # it may refuse, and changes only `rows`
            attributes.commit_write(rows, _commit_of(operation))
        [handle] = _handles(transaction, operation.handle, 1)
        redundancy = Redundancy(max(operation.wanted, len(operation.servers)))
        fresh = not operation.blocks  # without data, no replica has been made yet
        about = handle, inode, index, redundancy, operation.servers
        _new_chunk(transaction, *about, fresh, bases, key_class=key_class)
        blocks = operation.blocks + sum(base.blocks.bit_count() for base in bases)
        copy = Extent(handle, extent.generation, None, min(blocks, BLOCKS_PER_CHUNK))
        extents.replace(rows, inode, index, extent, copy)
    effects.carry_out(transaction, rows)
    return chunkmap.describe(transaction.tables, inode, index, 1)


def _replace_contents(
    transaction: Transaction, rows: Rows, operation: ReplaceChunk, key_class: int
) -> None:
    """A client that died while the file outgrew its row may have left a chunk there."""
    inode = rows.inode(operation.inode)
    if operation.index or operation.old_handle or operation.blocks != 1:
        raise refusal(errno.EINVAL, f"a copy of the contents of inode {inode.number}")
    if not inode.contents or inode.data_version != operation.contents_version:
        return
    [handle] = _handles(transaction, operation.handle, 1)
    redundancy = Redundancy(max(operation.wanted, len(operation.servers)))
    about = handle, inode, 0, redundancy, operation.servers
    _new_chunk(transaction, *about, fresh=False, key_class=key_class)
    left = dict(extents.between(rows, inode.number, 0, 1)).get(0)
    extents.replace(rows, inode, 0, left, Extent(handle, blocks=1))
    attributes.drop_contents(rows, inode)
    inode.clones = (inode.clones + 1) % 2**32  # those that have read the row have to ask again


def commits_write(transaction: Transaction, operation: ReplaceChunk) -> bool:
    """Whether the copy contains a write. Masters of earlier releases do not see these fields."""
    return operation.caller is not None and transaction.level >= FIRST_WRITES


def _commit_of(operation: ReplaceChunk) -> CommitWrite:
    assert operation.caller is not None
    return CommitWrite(
        inode=operation.inode,
        end_bytes=operation.end_bytes,
        caller=operation.caller,
        mtime_ns=operation.mtime_ns,
        written_ns=operation.written_ns,
    )


def add_copy(
    transaction: Transaction, handle: int, inode: Inode, index: int, new: NewChunk
) -> None:
    """Create a chunk that a mirror has written, and that nobody will change (M3).

    The caller refers to it. Raises ENOENT if a base has gone.
    """
    replicas.check_servers(new.servers)
    if not 0 < new.wanted <= PIECES_MAX or not handle:
        raise refusal(errno.EINVAL, f"chunk {handle:x} with {new.wanted} replicas")
    bases = _checked_map(transaction, new.bases, handle)
    if not _can_lend(transaction, bases):
        raise refusal(errno.ENOENT, f"a base of chunk {handle:x}")
    key_class = storage_classes.key_class(transaction.tables, new.key_class)
    _handles(transaction, handle, 1)
    redundancy = Redundancy(max(new.wanted, len(new.servers)))
    about = handle, inode, index, redundancy, new.servers
    _new_chunk(transaction, *about, not new.has_replicas, bases, shared=True, key_class=key_class)
    if new.is_due and (chunk := chunkmap.find_chunk(transaction.tables, handle)):
        chunk.made_s = LONG_AGO_S
        transaction.tables.put(names.CHUNKS, key(handle), chunk.encode())


def _checked_map(
    transaction: Transaction, lent: tuple[tuple[int, bytes], ...], about: int
) -> tuple[Base, ...]:
    """Return the new chunk's map. Raises EINVAL for an impossible one."""
    bases = tuple(Base(handle, bitmaps.decode(blocks)) for handle, blocks in lent)
    if bases and (transaction.level < AT_REST or not is_possible_map(bases)):
        raise refusal(errno.EINVAL, f"the map of an overlay of chunk {about:x}")
    return bases


def _can_lend(transaction: Transaction, bases: tuple[Base, ...]) -> bool:
    """Whether all bases still exist. Raises EINVAL for one that may change, or has no data."""
    for handle, blocks in bases:
        base = chunkmap.find_chunk(transaction.tables, handle)
        if base is None or not base.reaches(blocks.bit_length() * BLOCK_BYTES):
            return False
        if base.fresh or not _is_fixed(transaction, base):
            raise refusal(errno.EINVAL, f"chunk {handle:x} as the base of an overlay")
    return True


def _is_fixed(transaction: Transaction, chunk: Chunk) -> bool:
    """Whether the chunk is shared or frozen, so that its bytes must stay what they are."""
    return chunk.shared or chunk.handle < snapshots.catalog(transaction.tables).frontier


def _handles(transaction: Transaction, first: int, count: int) -> range:
    """Return the handles of new chunks: the next free ones if `first` is 0.

    Raises EINVAL for handles that were never reserved, or that are in use.
    """
    counters = transaction.counters
    if not first:
        first = counters.next_handle
        counters.next_handle = first + count
        return range(first, first + count)
    handles = range(first, first + count)
    taken = first > 0 and first + count <= counters.next_handle
    if not taken or any(chunkmap.find_chunk(transaction.tables, h) for h in handles):
        raise refusal(errno.EINVAL, f"chunks {first:x} and so on, {count} of them")
    return handles


def _new_chunk(
    transaction: Transaction,
    handle: int,
    inode: Inode,
    index: int,
    redundancy: Redundancy,
    servers: tuple[int, ...],
    fresh: bool = True,
    bases: tuple[Base, ...] = (),
    *,
    key_class: int,
    shared: bool = False,
) -> None:
    """Create a chunk to which no extent refers yet."""
    transaction.counters.chunks += 1
    chunk = Chunk(handle, 1, 0, 0, inode.number, index, fresh, redundancy, servers, shared)
    chunk.bases, chunk.key_class = bases, key_class
    if transaction.level >= AT_REST:
        chunk.storage_class, chunk.made_s = inode.storage_class, transaction.now_ns // 10**9
    for base in bases:
        references.borrow(transaction, base.handle, 1)
    transaction.tables.put(names.CHUNKS, key(handle), chunk.encode())
    transaction.count_replica_set(redundancy, servers, 1)
    for server in servers:  # a check may have ordered its early replicas to be deleted
        transaction.tables.delete(names.DELETIONS, key2(server, handle))


def commit_write(transaction: Transaction, rows: Rows, operation: CommitWrite) -> Done:
    """Make written data part of the file.

    The chunks that the client reports as written lose `fresh`. Overlays stop borrowing the blocks
    that were written or truncated.
    """
    if len(operation.written) % 2:
        raise refusal(errno.EINVAL, f"commit of {len(operation.written)} numbers as written")
    answer = attributes.commit_write(rows, operation)
    inode = rows.inode(operation.inode)
    for index, generation in zip(operation.cuts[::2], operation.cuts[1::2], strict=True):
        if _truncate_map(transaction, inode.number, index, generation):
            extents.finish_truncations(rows, inode, (index, generation))
    extents.note_blocks(rows, inode, operation.blocks)
    effects.carry_out(transaction, rows)
    deferred_sizes.note(transaction, inode, open_ended=operation.open_ended)
    for index, handle in zip(operation.written[::2], operation.written[1::2], strict=True):
        for _, extent in extents.between(transaction.tables, operation.inode, index, 1):
            if extent.handle == handle:
                _note_written(transaction, handle)
    for index, handle, blocks in operation.taken:
        for _, extent in extents.between(transaction.tables, operation.inode, index, 1):
            if extent.handle == handle:
                _note_taken(transaction, handle, bitmaps.decode(blocks))
    return answer


def _truncate_map(transaction: Transaction, inode: int, index: int, generation: int) -> bool:
    """Drop the borrowed blocks that a pending truncation removes. False: it has to stay pending."""
    for _, extent in extents.between(transaction.tables, inode, index, 1):
        if extent.generation != generation or extent.cut_bytes is None:
            continue
        chunk = chunkmap.find_chunk(transaction.tables, extent.handle)
        if chunk is not None and chunk.cut_bytes:
            return False
        if chunk is None or not chunk.borrowed & bitmaps.cut_off(extent.cut_bytes):
            continue
        if _is_fixed(transaction, chunk):
            return False
        if chunk.borrowed & bitmaps.split_at(extent.cut_bytes):
            chunk.fresh = False  # the writer has copied that block
        references.stop_borrowing(transaction, chunk, bitmaps.cut_off(extent.cut_bytes))
        transaction.tables.put(names.CHUNKS, key(chunk.handle), chunk.encode())
    return True


def _note_taken(transaction: Transaction, handle: int, blocks: int) -> None:
    """The map of a shared or frozen overlay stays: others read through it."""
    chunk = chunkmap.find_chunk(transaction.tables, handle)
    if chunk is not None and chunk.borrowed & blocks and not _is_fixed(transaction, chunk):
        chunk.fresh = False
        references.stop_borrowing(transaction, chunk, blocks)
        transaction.tables.put(names.CHUNKS, key(handle), chunk.encode())


def _note_written(transaction: Transaction, handle: int) -> None:
    """A frozen chunk stays as snapshots have it. Its writer knows that the data is lost."""
    chunk = chunkmap.find_chunk(transaction.tables, handle)
    if chunk and chunk.shared and credentials.of_session(transaction.tables, transaction.sender):
        return  # an old write token must not fill the holes of a clone
    if (
        chunk is not None
        and chunk.fresh
        and handle >= snapshots.catalog(transaction.tables).frontier
    ):
        chunk.fresh = False
        transaction.tables.put(names.CHUNKS, key(handle), chunk.encode())
