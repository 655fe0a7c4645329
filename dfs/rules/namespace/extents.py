"""The chunks of a file: adding, truncating and dropping extents.

**Long files.** A truncate drops at most `DROPS_AT_ONCE` extents. From a longer file it drops the
last ones, and makes the file shorter by so much. The caller repeats the operation until the file
has the requested size (`attributes`). So each step is bounded, and nothing lies beyond the end of a
file but data that is being written.

**Pending truncations.** A truncate into the middle of a chunk is first only recorded: `cut_bytes`
says where, and readers take what lies beyond for zeros. The client that truncated shortens the
replicas soon afterwards, otherwise the next writer does. A CommitWrite reports that to the masters.
Before a file grows through `SetAttributes`, it is truncated at its old end. Beyond that may be data
that a client wrote and never committed, and it must not appear where zeros are expected.

**Generations** number the truncations of an extent. Replicas carry out each generation once, and
the masters ignore a report of an older one. Without them data is lost, although chunkservers refuse
ended sessions and replaced connections (`chunkserver.writes.fence`):
  1. A truncates the file. It is answered, and releases the file, before the replicas are truncated.
  2. B owns the file. It finds the truncation pending, carries it out, and appends.
  3. A's truncation arrives, in a live session and on its newest connection, and removes B's data.

**A simpler rule** would be that a client clears the bytes behind the end before it makes the file
longer. It does not replace pending truncations:
  - Those bytes may belong to others. `cp a b` shares the chunk; b is truncated and grows again.
    Clearing would destroy a, so the growing truncate would have to copy the chunk.
  - No record would say whether there is anything to clear. Each new owner would have to truncate
    the replicas, durably, before its first append: if a power loss takes the append, what was
    removed before must not be back.
  - Growing would wait for chunkservers. Now the masters do it alone.

Generations alone could go if clients finished and reported their truncations before they release a
file, and never repeated one. Replicas may rely on that only when every client of the cluster does
it. Nor may the masters' part change before all of them know the new rule: masters of two versions
would make different rows of one log entry.
"""

import errno
from itertools import islice

from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK, CHUNK_BYTES, FILE_MAX_BYTES
from dfs.messages.common import Done
from dfs.messages.operations import AllocateChunks
from dfs.rules.namespace.records import Extent, Inode, key2, key_number
from dfs.rules.namespace.refusals import check_regular, refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import EXTENTS, Readable

DROPS_AT_ONCE = 1024  # extents: 64 GiB of a file without holes
INDEX_END = FILE_MAX_BYTES // CHUNK_BYTES + 1
POINT_READS = 4  # up to so many extents, single reads are cheaper than a scan

Found = list[tuple[int, Extent]]  # (index, extent), in the order of indexes


def check_range(first: int, count: int, most: int) -> None:
    """Raise EINVAL for more than `most` extents, or EFBIG for extents beyond the largest file."""
    if first < 0 or not 0 <= count <= most:
        raise refusal(errno.EINVAL, f"chunks from {first}, {count} of them")
    if first + count > INDEX_END:
        raise refusal(errno.EFBIG, f"chunks from {first}, {count} of them")


def between(tables: Readable | Rows, inode: int, first: int, count: int) -> Found:
    """All extents in [first, first + count)."""
    first, end = max(first, 0), min(first + count, INDEX_END)
    if end - first > POINT_READS:
        found = tables.scan(EXTENTS, key2(inode, first), key2(inode, end))
        return [(key_number(k, 8), Extent.decode(value)) for k, value in found]
    stored = ((index, tables.get(EXTENTS, key2(inode, index))) for index in range(first, end))
    return [(index, Extent.decode(value)) for index, value in stored if value is not None]


def some(tables: Readable | Rows, inode: int, first: int, limit: int) -> Found:
    """At most `limit` extents, from the index `first` on."""
    found = islice(tables.scan(EXTENTS, key2(inode, first), key2(inode, INDEX_END)), limit)
    return [(key_number(k, 8), Extent.decode(value)) for k, value in found]


def allocate(rows: Rows, operation: AllocateChunks) -> Done:
    """Give the file chunks where it has none, with the handles from the operation.

    This is the client's part. The masters also create the chunks themselves.
    """
    inode = rows.inode(operation.inode)
    check_regular(inode)
    for place in range(operation.count):
        add(rows, inode, operation.first_index + place, operation.first_handle + place)
    return Done()


def add(rows: Rows, inode: Inode, index: int, handle: int) -> None:
    """Add a chunk where the file has none."""
    _put(rows, inode, index, Extent(handle))
    inode.extents += 1
    rows.changed(inode)


def replace(rows: Rows, inode: Inode, index: int, before: Extent | None, after: Extent) -> None:
    """Set the chunk at an index. `before` is the extent that is there now, if any."""
    _put(rows, inode, index, after)
    inode.extents += before is None
    inode.blocks += after.blocks - (0 if before is None else before.blocks)
    rows.changed(inode)


def _put(rows: Rows, inode: Inode, index: int, extent: Extent) -> None:
    rows.put(EXTENTS, key2(inode.number, index), extent.encode())


# -- truncation


def shorten(rows: Rows, inode: Inode, size_bytes: int) -> int:
    """Drop the file's bytes from `size_bytes` on. Returns the size that it has now.

    That is more than asked for if there are too many chunks for one step. The caller sets the
    inode's size.
    """
    index, within = divmod(size_bytes, CHUNK_BYTES)
    end = _drop_from(rows, inode, index + bool(within))
    if end is not None:
        return min(end * CHUNK_BYTES, inode.size_bytes)
    for _, extent in between(rows, inode.number, index, int(within > 0)):
        _truncate(rows, inode, index, extent, within)
    return size_bytes


def has_more(inode: Inode) -> bool:
    """Whether the file has space behind its end, reserved by fallocate(2)."""
    return inode.blocks > -(-inode.size_bytes // BLOCK_BYTES)


def clear_beyond_end(rows: Rows, inode: Inode) -> bool:
    """Drop what chunks hold beyond the file's end, before the file grows.

    Returns False if there are too many chunks for one step. Then the operation has to be repeated.
    """
    index, within = divmod(inode.size_bytes, CHUNK_BYTES)
    if _drop_from(rows, inode, index + bool(within)) is not None:
        return False
    for _, extent in between(rows, inode.number, index, int(within > 0)):
        if extent.cut_bytes is None or extent.cut_bytes > within:
            _truncate(rows, inode, index, extent, within)
    return True


def drop_all(rows: Rows, inode: Inode) -> bool:
    """Drop all extents of a small file, whose data is not there yet.

    Returns False if some are left.
    """
    return _drop_from(rows, inode, 0) is None


def _drop_from(rows: Rows, inode: Inode, index: int) -> int | None:
    """Drop the extents from an index on. If they are too many for one step, drop the last ones.

    Returns None if all are dropped, else the index from which on they are.
    """
    if not inode.extents:
        return None
    found = _some(rows, inode, index)
    if len(found) <= DROPS_AT_ONCE:
        drop(rows, inode, found)
        return None
    low, high = found[0], INDEX_END  # there are too many from `low` on, but not from `high` on
    while high - low > 1:
        middle = (low + high) // 2
        too_many = len(_some(rows, inode, middle)) > DROPS_AT_ONCE
        low, high = (middle, high) if too_many else (low, middle)
    drop(rows, inode, _some(rows, inode, high))
    return high


def _some(rows: Rows, inode: Inode, first: int, limit: int = DROPS_AT_ONCE + 1) -> list[int]:
    """The indexes of at most `limit` extents, from `first` on."""
    pairs = rows.scan(EXTENTS, key2(inode.number, first), key2(inode.number, INDEX_END))
    return [key_number(k, 8) for k, _ in islice(pairs, limit)]


def drop(rows: Rows, inode: Inode, indexes: list[int]) -> None:
    """Remove these extents, which leaves holes."""
    for index in indexes:
        stored = rows.get(EXTENTS, key2(inode.number, index))
        inode.blocks -= 0 if stored is None else Extent.decode(stored).blocks
        rows.delete(EXTENTS, key2(inode.number, index))
    inode.extents -= len(indexes)
    rows.changed(inode)


def _truncate(rows: Rows, inode: Inode, index: int, extent: Extent, within: int) -> None:
    extent.generation += 1
    extent.cut_bytes = within if extent.cut_bytes is None else min(within, extent.cut_bytes)
    blocks = min(extent.blocks, -(-within // BLOCK_BYTES))
    inode.blocks += blocks - extent.blocks
    extent.blocks = blocks
    _put(rows, inode, index, extent)


def finish_truncations(rows: Rows, inode: Inode, truncations: tuple[int, ...]) -> None:
    """Mark truncations as done: pairs of index and generation. Newer ones stay pending."""
    for index, generation in zip(truncations[::2], truncations[1::2], strict=True):
        for _, extent in between(rows, inode.number, index, 1):
            if extent.generation == generation and extent.cut_bytes is not None:
                extent.cut_bytes = None
                _put(rows, inode, index, extent)


def count_blocks(inode: Inode, counts: tuple[int, ...]) -> None:
    """Update the number of blocks. `counts`: for each chunk its index, its blocks, and the old
    number.

    Clients carry this out, too, and may not have the extents: see `note_blocks`.
    """
    if len(counts) % 3 or any(
        not 0 <= n <= BLOCKS_PER_CHUNK for n in (*counts[1::3], *counts[2::3])
    ):
        raise refusal(errno.EINVAL, f"counts of blocks of inode {inode.number}")
    inode.blocks = max(0, inode.blocks + sum(counts[1::3]) - sum(counts[2::3]))


def note_blocks(rows: Rows, inode: Inode, counts: tuple[int, ...]) -> None:
    """The masters' part of `count_blocks`. They know the old numbers from the extents."""
    for index, blocks, reported in zip(counts[::3], counts[1::3], counts[2::3], strict=True):
        for _, extent in between(rows, inode.number, index, 1):
            inode.blocks = max(0, inode.blocks + reported - extent.blocks)
            extent.blocks = blocks
            _put(rows, inode, index, extent)


def free_some(rows: Rows, inode: Inode, limit: int) -> int:
    """Drop up to `limit` extents of an inode that nobody can reach. Returns how many."""
    if not inode.extents or not limit:
        return 0
    found = _some(rows, inode, 0, limit)
    drop(rows, inode, found)
    return len(found)
