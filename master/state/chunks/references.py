"""Counts what refers to a chunk, and removes chunks that nothing needs.

Invariants:
- `Chunk.references` counts extents, of the present, of snapshots, and those that a mirror has
  staged. `Chunk.borrowers` counts the maps that name the chunk as a base. A chunk exists as
  long as either is above 0.
- Only a chunk with extents has a map. Nobody reads through the map of a base, and it would keep
  every older overlay alive. So removing one chunk removes at most its bases, and no chain.
- A map only shrinks, and only while its overlay is neither shared nor frozen, or is dropped whole.
"""

from dfs.messages.packs import Body
from dfs.rules.namespace.records import key, key2
from dfs.rules.namespace.tables import Readable
from master import tables as names
from master.state import records
from master.state.chunks.chunkmap import find_chunk
from master.state.mirror.records import forget_copy
from master.state.packs import leftovers, pack_rows
from master.state.records import Base, Chunk
from master.state.transaction import Transaction


def refer(transaction: Transaction, handle: int, change: int) -> None:
    """Add `change` to the number of extents that refer to the chunk."""
    chunk = find_chunk(transaction.tables, handle)
    if chunk is None:
        return  # the state is damaged: fsck reports extents without a chunk
    chunk.references += change
    chunk.shared = chunk.shared or chunk.references > 1
    if chunk.references <= 0:
        chunk.references = 0
        drop_map(transaction, chunk)
        forget_copy(transaction.tables, handle)
    _store_or_remove(transaction, chunk)


def borrow(transaction: Transaction, handle: int, change: int) -> None:
    """Add `change` to the number of maps that name the chunk."""
    base = find_chunk(transaction.tables, handle)
    if base is not None:  # else fsck reports the map
        base.borrowers = max(0, base.borrowers + change)
        _store_or_remove(transaction, base)


def drop_map(transaction: Transaction, chunk: Chunk) -> None:
    """Empty the chunk's map and release its bases. The caller stores or removes `chunk`."""
    stop_borrowing(transaction, chunk, chunk.borrowed)


def stop_borrowing(transaction: Transaction, chunk: Chunk, blocks: int) -> None:
    """Take blocks out of the map, and release unused bases. The caller stores `chunk`."""
    left = [Base(handle, lent & ~blocks) for handle, lent in chunk.bases]
    chunk.bases = tuple(base for base in left if base.blocks)
    for base in left:
        if not base.blocks:
            borrow(transaction, base.handle, -1)


def _store_or_remove(transaction: Transaction, chunk: Chunk) -> None:
    if chunk.references or chunk.borrowers:
        transaction.tables.put(names.CHUNKS, key(chunk.handle), chunk.encode())
    else:
        remove_chunk(transaction, chunk)


def remove_chunk(transaction: Transaction, chunk: Chunk) -> None:
    """Remove the row of a chunk that has no map, and record its replicas for deletion."""
    transaction.tables.delete(names.CHUNKS, key(chunk.handle))
    transaction.counters.chunks -= 1
    drop_replicas(transaction, chunk)
    release_packs(transaction, chunk)


def drop_replicas(transaction: Transaction, chunk: Chunk) -> None:
    """Record the chunk's replicas for deletion. The caller stores or removes `chunk`."""
    transaction.count_replica_set(chunk.redundancy, chunk.servers, -1)
    for server in chunk.servers:
        note_deletion(transaction, server, chunk.handle)
    chunk.servers = ()


def release_packs(transaction: Transaction, chunk: Chunk) -> None:
    """Drop the chunk's recipe, if it has one. The caller stores or removes `chunk`."""
    packing, chunk.packing = chunk.packing, None
    for body in pack_rows.release(transaction, chunk.handle, packing) if packing else ():
        drop_body(transaction, body)


def drop_body(transaction: Transaction, body: Body) -> None:
    """Remove the rows of a body that no pack has any more, and record it for deletion."""
    if body.number < leftovers.held_below(transaction.tables):
        leftovers.note(transaction.tables, leftovers.as_found(transaction.tables, body))
    if body.bucket:
        pack_rows.note_object(transaction, body.bucket, body.number)
    for handle in body.handles:
        refer(transaction, handle, -1)


def note_deletion(transaction: Transaction, server: int, handle: int) -> None:
    """Record that the server has to delete its replica."""
    value = records.encode_deletion(transaction.now_ns)
    transaction.tables.put(names.DELETIONS, key2(server, handle), value)


def freed_blocks(tables: Readable, chunk: Chunk, blocks: int) -> int:
    """Estimate how many blocks are freed if an extent of the chunk goes, which has `blocks`.

    No row says how large a base is, so the most that it can hold counts: too high an estimate only
    delays an eviction, while too low a one destroys history. An overlay begins by borrowing at
    least half of each base, and what it has overwritten since are its own blocks.
    """
    if chunk.references != 1:
        return 0
    own = max(1, blocks - chunk.borrowed.bit_count())
    last_lent = []  # of each base that only this chunk keeps
    for handle, lent in chunk.bases:
        base = find_chunk(tables, handle)
        if base is not None and (base.references, base.borrowers) == (0, 1):
            last_lent.append(lent.bit_count())
    of_bases = min(2 * (sum(last_lent) + own), len(last_lent) * blocks)
    return of_bases + (0 if chunk.borrowers else own)
