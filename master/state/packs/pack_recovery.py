"""Applies the commands by which a state takes over what was packed or unpacked after its dump.

They do nothing once the search has ended (`master.state.packs.leftovers`). Only frozen chunks are
packed, so every recipe and every unpacked replica of a chunk has the same bytes, whatever its age.
"""

from itertools import islice

from msgspec.structs import replace

from dfs.layout import BLOCK_BYTES
from dfs.messages.common import Done
from dfs.messages.packs import Body, PackedChunk
from dfs.rules.chunk import item_sets
from dfs.rules.chunk.handles import BODY, PIECE, number_of
from dfs.rules.chunk.redundancy import Redundancy
from dfs.rules.namespace.records import key
from dfs.rules.namespace.storage_classes import key_of
from dfs.rules.namespace.tables import Tables
from master.state import recovery, snapshots
from master.state.chunks import references
from master.state.chunks.chunkmap import find_chunk
from master.state.commands import CloseEnd
from master.state.files import deferred_sizes
from master.state.packs import leftovers, pack_rows, packing, storage_classes
from master.state.packs.pack_commands import (
    AdoptBody,
    AdoptPacked,
    AdoptUnpacked,
    ChosenBody,
    EndSearch,
    NoteLeftovers,
)
from master.state.packs.pack_rows import NS, Pack
from master.state.records import Chunk
from master.state.transaction import Transaction
from master.tables import CHUNKS, SETTINGS


def note_leftovers(transaction: Transaction, command: NoteLeftovers) -> Done:
    """See `NoteLeftovers`."""
    tables, counters = transaction.tables, transaction.counters
    if leftovers.search(tables) is None:
        return Done()
    numbers = [number_of(n) for _, n in (*command.replicas, *command.objects)]
    counters.next_handle = max(counters.next_handle, max(numbers, default=0) + 1)
    recovery.hold_all(transaction)
    below = leftovers.held_below(tables)
    for server, handle in command.replicas:
        chunk = find_chunk(tables, handle)
        if number_of(handle) < below and (chunk is None or server not in chunk.servers):
            references.note_deletion(transaction, server, handle)
    for bucket, number in command.objects:
        if number < below:
            pack_rows.note_object(transaction, bucket, number)
    for found in command.bodies:
        if found.body.number < below:
            leftovers.note(tables, found)
    return Done()


def adopt_body(transaction: Transaction, command: AdoptBody) -> Done:
    """See `AdoptBody`."""
    pack = pack_rows.find(transaction.tables, command.old.pack)
    if leftovers.search(transaction.tables) and pack is not None and pack.body == command.old:
        rows = (find_chunk(transaction.tables, handle) for handle in pack.body.handles)
        before = {row.handle: row for row in rows if row}
        references.drop_body(transaction, pack.body)
        body = _add_body(transaction, command.new, before)
        about = {"dead": 0, "is_counted": False, "changes": pack.changes + 1}
        pack_rows.put(
            transaction.tables, replace(pack, body=body, items=command.new.items, **about)
        )
    return Done()


def _add_body(transaction: Transaction, chosen: ChosenBody, before: dict[int, Chunk]) -> Body:
    """Create the rows of a body. A piece that is missing gets one without a server."""
    tables, body, handles = transaction.tables, chosen.found.body, []
    bucket = ""
    while bucket := pack_rows.next_bucket(tables, bucket):  # one bucket may have several names
        tables.delete(SETTINGS, pack_rows.object_key(bucket, body.number))
    for piece in range(0 if body.bucket else body.k + body.m):
        parts = [part for part in chosen.found.parts if part.piece == piece]
        handles.append(parts[0].handle if parts else _new_handle(transaction, body))
        pack_rows.add_part(transaction, body, piece, handles[-1], tuple(p.server for p in parts))
        row, old = find_chunk(tables, handles[-1]), before.get(handles[-1])
        assert row is not None
        transaction.count_replica_set(row.redundancy, row.servers, -1)
        row.version = max((old.version if old else 1, *(part.version for part in parts)))
        row.redundancy = old.redundancy if old else row.redundancy.raised(chosen.copies)
        transaction.count_replica_set(row.redundancy, row.servers, 1)
        tables.put(CHUNKS, key(row.handle), row.encode())
    return replace(body, handles=tuple(handles))


def _new_handle(transaction: Transaction, body: Body) -> int:
    transaction.counters.next_handle += 1
    return (PIECE if body.m else BODY) | transaction.counters.next_handle - 1


def adopt_packed(transaction: Transaction, command: AdoptPacked) -> Done:
    """See `AdoptPacked`."""
    tables, new = transaction.tables, {one.found.body.pack: one for one in command.bodies}
    for version, packed in command.chunks if leftovers.search(tables) else ():
        chunk = find_chunk(tables, packed.handle)
        if chunk is None or chunk.version != version:
            continue
        holders = ((pack_rows.find(tables, n) or new.get(n), items) for n, items in packed.uses)
        if not all(holder and item_sets.has(holder.items, items) for holder, items in holders):
            continue
        number = storage_classes.adopt(tables, command.definition)
        for body in (new[n] for n, _ in packed.uses if pack_rows.find(tables, n) is None):
            pack = Pack(number, _add_body(transaction, body, {}), body.items)
            pack_rows.put(tables, replace(pack, released_s=transaction.now_ns // NS))
        _take_recipe(transaction, chunk, number, packed)
    return Done()


def _take_recipe(transaction: Transaction, chunk: Chunk, number: int, packed: PackedChunk) -> None:
    tables = transaction.tables
    if key_of(chunk.storage_class) in (0, key_of(number)):
        chunk.storage_class = number  # or the class of the dump would undo the packing
    chunk.shared = chunk.shared or chunk.handle >= snapshots.catalog(tables).frontier
    has_size = packing.has_deferred_size(tables, chunk)
    packing.take_recipe(transaction, chunk, number, packed)
    if has_size:  # the replicas had it, and are gone
        note = deferred_sizes.find(tables, chunk.inode)
        deferred_sizes.close_end(
            transaction,
            CloseEnd(
                inode=chunk.inode,
                note=note,
                index=chunk.index,
                end_bytes=packed.length_bytes,
                blocks=-(-packed.plain_bytes // BLOCK_BYTES),
            ),
        )


def adopt_unpacked(transaction: Transaction, command: AdoptUnpacked) -> Done:
    """See `AdoptUnpacked`."""
    tables = transaction.tables
    cuts = dict(command.cuts)
    for adoption in command.adoptions if leftovers.search(tables) else ():
        chunk = find_chunk(tables, adoption.handle)
        if chunk is None or adoption.version < chunk.version:
            continue
        if chunk.packing is not None:
            chunk.redundancy = Redundancy(command.copies)
        references.release_packs(transaction, chunk)
        references.drop_map(transaction, chunk)
        chunk.fresh, chunk.key_class = False, _another_key(tables, chunk)
        if length_bytes := cuts.get(chunk.handle):
            chunk.cut_bytes = min(length_bytes, chunk.cut_bytes or length_bytes)
            chunk.length_bytes = length_bytes
        tables.put(CHUNKS, key(chunk.handle), chunk.encode())
        recovery.adopt(transaction, adoption)
    return Done()


def _another_key(tables: Tables, chunk: Chunk) -> int:
    """The key of adopted replicas is unknown. With a wrong one in its row, it is packed anew."""
    if key_of(chunk.storage_class):
        return 0
    return storage_classes.key_class(tables, max(storage_classes.by_number(tables), default=0))


def end_search(transaction: Transaction, command: EndSearch) -> Done:
    """See `EndSearch`."""
    tables = transaction.tables
    if recovery.recovering(tables) is None:
        rows = tables.scan(SETTINGS, leftovers.FOUND, leftovers.FOUND + b"\xff")
        found = [at for at, _ in islice(rows, max(1, command.limit))]
        for at in found or [leftovers.SEARCH]:
            tables.delete(SETTINGS, at)
    return Done()
