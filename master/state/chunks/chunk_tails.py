"""Gives up the end of a packed chunk that all its extents have truncated. From level 9 on.

The truncation of a frozen chunk stays pending (`dfs.rules.namespace.extents`). Once no extent and
no overlay reads beyond some offset, the chunk's row gets that offset as `cut_bytes`. The chunk is
then packed without its tail, whose items die.

Invariant: nothing that reads beyond `cut_bytes` comes to refer to the chunk. Clones and snapshots
take over the truncation of their extent, which never ends now, and a mirror has to copy anew. Only
an old dump can break this. Then `master.state.chunks.chunkmap` answers EIO. A recovery learns of
the cut from the chunk's recipe, or from its unpacked replicas (`master.state.packs.pack_recovery`).
"""

from dfs.layout import CHUNK_BYTES
from dfs.messages.common import Done
from dfs.rules.namespace.records import Extent, key
from dfs.rules.namespace.tables import Readable
from master.state.chunks.chunkmap import find_chunk
from master.state.mirror.records import forget_copy
from master.state.packs.pack_commands import CutTail
from master.state.snapshots import past
from master.state.transaction import Transaction
from master.tables import CHUNKS, EXTENTS, SETTINGS

EXTENT_KEY_BYTES = 16  # inode and index
PAST_KEY_BYTES = EXTENT_KEY_BYTES + 9  # then NUL, and the number of the record


def extent_at(tables: Readable, position: bytes) -> Extent | None:
    """`position` is the key of an extent, or that of its record in the past without the prefix."""
    value = None
    if len(position) == EXTENT_KEY_BYTES:
        value = tables.get(EXTENTS, position)
    elif len(position) == PAST_KEY_BYTES:
        stored = tables.get(SETTINGS, past.range_of_table(EXTENTS)[0] + position)
        value = None if stored is None else past.value_of(stored)
    return None if value is None else Extent.decode(value)


def cut_tail(transaction: Transaction, command: CutTail) -> Done:
    """See `CutTail`."""
    tables = transaction.tables
    chunk = find_chunk(tables, command.handle)
    if chunk is None or chunk.borrowers or chunk.packing is None:
        return Done()
    extents = (extent_at(tables, position) for position in dict.fromkeys(command.positions))
    cuts = [
        one.cut_bytes for one in extents if one and one.handle == chunk.handle and one.cut_bytes
    ]
    if not cuts or len(cuts) != chunk.references:
        return Done()
    chunk.length_bytes = chunk.length_bytes or max(1, min(command.length_bytes, CHUNK_BYTES))
    if max(cuts) < (chunk.cut_bytes or chunk.length_bytes):
        chunk.cut_bytes = max(cuts)
        forget_copy(tables, chunk.handle)
    tables.put(CHUNKS, key(chunk.handle), chunk.encode())
    return Done()
