"""Clones files: the copy shares the chunks of its source, so no data is moved.

After that two extents refer to one chunk. Before a client writes to either file, that file gets a
chunk of its own (copy-on-write). So neither file shows changes of the other.
"""

import errno

from dfs.layout import CHUNK_BYTES, FILE_MAX_BYTES
from dfs.messages.common import Attributes
from dfs.messages.operations import CloneChunks, Operation
from dfs.rules.namespace import extents, flags, read_only, snapshot_inodes
from dfs.rules.namespace.attributes import data_changed
from dfs.rules.namespace.records import Extent, Inode
from dfs.rules.namespace.refusals import check_regular, refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.storage_classes import have_same_key

CHUNKS_AT_ONCE = 1024


def clone_chunks(rows: Rows, operation: CloneChunks) -> Attributes:
    """Share whole chunks with another file, for copy_file_range(2)."""
    source, target = rows.inode(operation.inode), rows.inode(operation.target)
    read_only.check_inode(target.number)
    check_regular(source)
    check_regular(target)
    first, at, count = operation.first, operation.at, operation.count
    extents.check_range(first, count, CHUNKS_AT_ONCE)
    extents.check_range(at, count, CHUNKS_AT_ONCE)
    about = f"clone of inode {source.number} to {target.number}"
    flags.check(target, flags.IMMUTABLE, about)
    if not 0 <= operation.end_bytes <= FILE_MAX_BYTES:
        raise refusal(errno.EFBIG, about)
    if source is target and abs(first - at) < count:
        raise refusal(errno.EINVAL, f"{about}: the ranges overlap")
    if source.contents or target.contents or not _fits(source, target, operation):
        raise refusal(errno.EOPNOTSUPP, f"{about}: data has to be copied")
    if not have_same_key(source, target):
        raise refusal(errno.EOPNOTSUPP, f"{about}: their storage classes have different keys")
    there = dict(extents.between(rows, target.number, at, count))
    found = {
        index - first + at: extent
        for index, extent in extents.between(rows, source.number, first, count)
    }
    old = there
    if target.size_bytes < at * CHUNK_BYTES:  # chunks behind its end are no part of the file
        if not extents.clear_beyond_end(rows, target):
            raise refusal(errno.EOPNOTSUPP, f"{about}: too much lies behind the end")
        there = {}
    for index, extent in found.items():
        before = old.get(index)
        # A late report about a truncation of the old chunk must not count for the new chunk.
        generation = max(extent.generation, 0 if before is None else before.generation) + 1
        shared = Extent(extent.handle, generation, extent.cut_bytes, extent.blocks)
        extents.replace(rows, target, index, there.get(index), shared)
    extents.drop(rows, target, [index for index in there if index not in found])
    if not snapshot_inodes.is_history(source.number):
        # Not for a snapshot: clients know that its chunks are shared.
        source.clones = (source.clones + 1) % 2**32  # those that know its chunks have to ask again
        rows.changed(source)
    target.size_bytes = max(target.size_bytes, operation.end_bytes)
    data_changed(rows, target, operation.caller)
    return target.attributes()


def is_from_snapshot(operation: Operation) -> bool:
    """Whether the operation needs the rows of a snapshot: it clones one of its files."""
    return type(operation) is CloneChunks and snapshot_inodes.is_history(operation.inode)


def _fits(source: Inode, target: Inode, operation: CloneChunks) -> bool:
    """Whether whole chunks can be shared. Other clients may have changed the files meanwhile."""
    length = operation.end_bytes - operation.at * CHUNK_BYTES
    stop = operation.first * CHUNK_BYTES + length
    if length % CHUNK_BYTES:
        return source.size_bytes == stop and target.size_bytes <= operation.end_bytes
    return source.size_bytes >= stop
