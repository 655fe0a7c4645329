"""Applies the commands that pack and unpack chunks, and that give packs new bodies or pieces.

Invariants:
- A chunk is either packed or replicated. Its old form is dropped in the step that adds the new one,
  and its version rises, so that clients and repair notice.
- A packed chunk is frozen. It has no map, no servers, and lacks none. Its `losses` stay, so that a
  late fsync still reports an error.
- An overlay gives up its bases only after it uses their packs' items itself.
"""

from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.packs import NewBody, PackedChunk
from dfs.rules.chunk import item_sets
from dfs.rules.chunk.handles import is_of_pack
from dfs.rules.chunk.redundancy import NO_COPIES, Redundancy
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import key, key2
from dfs.rules.namespace.tables import Tables
from master.state import snapshots
from master.state.chunks import references
from master.state.chunks.chunkmap import find_chunk
from master.state.chunks.replicas import check_servers, next_version
from master.state.files import deferred_sizes
from master.state.packs import pack_rows
from master.state.packs.pack_commands import (
    BeginUnpacking,
    CommitPacked,
    CommitUnpacked,
    CountDead,
    ForgetObjects,
    NoteBusy,
    PlanReplicas,
    ReplaceBody,
    ReplacePiece,
    Unpacking,
)
from master.state.packs.pack_rows import NS, Pack
from master.state.records import Chunk
from master.state.transaction import Transaction
from master.tables import CHUNKS, DELETIONS, SETTINGS


def may_pack(tables: Tables, chunk: Chunk, storage_class: int) -> bool:
    """Whether a frozen chunk can go into that class's packs.

    A chunk without extents has no map any more, so its recipe would have holes for borrowed blocks.
    One that stores a deferred size has appends that the masters do not know yet.
    """
    is_there = chunk.packing is not None and chunk.packing.storage_class == storage_class
    is_there = is_there and not chunk.has_tail
    is_empty = chunk.fresh and not chunk.bases
    if is_there or is_empty or not chunk.references or chunk.storage_class != storage_class:
        return False
    return not has_deferred_size(tables, chunk)


def has_deferred_size(tables: Tables, chunk: Chunk) -> bool:
    inode = find_inode(tables, chunk.inode) if deferred_sizes.find(tables, chunk.inode) else None
    return inode is not None and deferred_sizes.end_chunk(inode.size_bytes) == chunk.index


def plan_replicas(transaction: Transaction, command: PlanReplicas) -> Done:
    """See `PlanReplicas`."""
    for server, handle in command.replicas:
        references.note_deletion(transaction, server, handle)
    for bucket, number in command.objects:
        pack_rows.note_object(transaction, bucket, number)
    return Done()


def commit_packed(transaction: Transaction, command: CommitPacked) -> Done:
    """See `CommitPacked`. Raises BAD_MESSAGE before anything is changed."""
    tables, new = transaction.tables, {one.place.body.pack: one for one in command.bodies}
    for one in command.bodies:
        _check_body(one)
    frontier = snapshots.catalog(tables).frontier
    for packed in command.chunks:
        chunk = find_chunk(tables, packed.handle)
        if chunk is None or chunk.version != packed.version or chunk.handle >= frontier:
            continue
        is_possible = may_pack(tables, chunk, command.storage_class)
        if is_possible and _has_items(tables, packed, command.storage_class, new):
            for number, _ in packed.uses:
                if pack_rows.find(tables, number) is None:
                    add_pack(transaction, command.storage_class, new[number])
            take_recipe(transaction, chunk, command.storage_class, packed)
    return Done()


def _check_body(new: NewBody) -> None:
    body, replicas = new.place.body, new.place.replicas
    count = 0 if body.bucket else body.k + body.m
    if not (len(body.handles) == len(replicas) == count and all(map(is_of_pack, body.handles))):
        raise Failure(Code.BAD_MESSAGE, f"body {body.number:x} has impossible handles")
    for servers in replicas:
        check_servers(tuple(one.server for one in servers))


def _has_items(
    tables: Tables, packed: PackedChunk, storage_class: int, new: dict[int, NewBody]
) -> bool:
    """Whether each item is in a pack of the class. A rewrite may have dropped one since."""
    for number, items in packed.uses:
        pack = pack_rows.find(tables, number)
        if pack is None and number in new:
            pack = Pack(storage_class, new[number].place.body, new[number].items)
        if pack is None or pack.storage_class != storage_class:
            return False
        if item_sets.decode(items) & ~item_sets.decode(pack.items):
            return False
    return True


def add_pack(transaction: Transaction, storage_class: int, new: NewBody) -> None:
    """Create a pack. A chunk has to use it in the same step."""
    pack_rows.add_body(transaction, new.place)
    now_s = transaction.now_ns // NS
    pack = Pack(storage_class, new.place.body, new.items, released_s=now_s, made_s=now_s)
    pack_rows.put(transaction.tables, pack)


def take_recipe(
    transaction: Transaction, chunk: Chunk, storage_class: int, packed: PackedChunk
) -> None:
    """Replace the chunk's present form. The recipe's packs exist."""
    _keep_common_packs(transaction, chunk, packed)
    if packed.cut_bytes and chunk.reaches(packed.cut_bytes):
        chunk.cut_bytes = packed.cut_bytes
    if chunk.cut_bytes:
        chunk.length_bytes = packed.length_bytes
    references.release_packs(transaction, chunk)
    chunk.packing = pack_rows.use(transaction, storage_class, packed)
    references.drop_map(transaction, chunk)
    references.drop_replicas(transaction, chunk)
    chunk.redundancy, chunk.fresh, chunk.busy_s, chunk.key_class = NO_COPIES, False, 0, 0
    chunk.version = next_version(transaction.tables, max(chunk.version, packed.version))
    _put(transaction, chunk)


def _keep_common_packs(transaction: Transaction, chunk: Chunk, packed: PackedChunk) -> None:
    """Release the packs that both recipes use in such a way that they do not go in between."""
    if chunk.packing is None:
        return
    common = [number for number, _ in packed.uses if number in chunk.packing.packs]
    for pack in filter(None, (pack_rows.find(transaction.tables, number) for number in common)):
        released = replace(pack, users=pack.users - 1, is_counted=False)
        if packed.cut_bytes and not pack.released_s:
            released = replace(released, released_s=transaction.now_ns // NS)
        pack_rows.put(transaction.tables, released)
    others = tuple(number for number in chunk.packing.packs if number not in common)
    chunk.packing = chunk.packing._replace(packs=others)


def replace_body(transaction: Transaction, command: ReplaceBody) -> Done:
    """See `ReplaceBody`."""
    _check_body(command.new)
    body = command.new.place.body
    pack = pack_rows.find(transaction.tables, body.pack)
    if pack is None or (pack.body.number, pack.changes) != (command.old, command.changes):
        raise Failure(Code.STALE_VERSION, f"pack {body.pack:x} has changed during its rewrite")
    references.drop_body(transaction, pack.body)
    pack_rows.add_body(transaction, command.new.place)
    about = {"dead": 0, "is_counted": False, "changes": pack.changes + 1}
    pack_rows.put(transaction.tables, replace(pack, body=body, items=command.new.items, **about))
    return Done()


def replace_piece(transaction: Transaction, command: ReplacePiece) -> Done:
    """See `ReplacePiece`."""
    check_servers((command.server,))
    pack = pack_rows.find(transaction.tables, command.pack)
    if pack is None or command.old not in pack.body.handles:
        raise Failure(Code.STALE_VERSION, f"pack {command.pack:x} has changed during its repair")
    handles = tuple(command.handle if h == command.old else h for h in pack.body.handles)
    body = replace(pack.body, handles=handles)
    references.refer(transaction, command.old, -1)
    pack_rows.add_part(
        transaction, body, handles.index(command.handle), command.handle, (command.server,)
    )
    pack_rows.put(transaction.tables, replace(pack, body=body))
    return Done()


def count_dead(transaction: Transaction, command: CountDead) -> Done:
    """See `CountDead`."""
    for number, changes, dead in command.counts:
        pack = pack_rows.find(transaction.tables, number)
        if pack is not None and pack.changes == changes:
            released_s = pack.released_s if dead else 0
            counted = replace(pack, dead=dead, is_counted=True, released_s=released_s)
            pack_rows.put(transaction.tables, counted)
    return Done()


def begin_unpacking(transaction: Transaction, command: BeginUnpacking) -> Unpacking:
    """See `BeginUnpacking`."""
    chunk = _packed(transaction, command)
    chunk.version = next_version(transaction.tables, chunk.version)
    _put(transaction, chunk)
    for server in command.servers:
        references.note_deletion(transaction, server, chunk.handle)
    return Unpacking(chunk.version)


def commit_unpacked(transaction: Transaction, command: CommitUnpacked) -> Done:
    """See `CommitUnpacked`."""
    chunk = _packed(transaction, command)
    references.release_packs(transaction, chunk)
    chunk.servers, chunk.key_class = command.servers, command.key_class
    chunk.redundancy = Redundancy(len(command.servers)).raised(command.wanted)
    transaction.count_replica_set(chunk.redundancy, chunk.servers, 1)
    for server in chunk.servers:
        transaction.tables.delete(DELETIONS, key2(server, chunk.handle))
    _put(transaction, chunk)
    return Done()


def _packed(transaction: Transaction, command: BeginUnpacking | CommitUnpacked) -> Chunk:
    check_servers(command.servers)
    chunk = find_chunk(transaction.tables, command.handle)
    if chunk is None or chunk.packing is None or chunk.version != command.version:
        raise Failure(Code.STALE_VERSION, f"chunk {command.handle:x} has changed meanwhile")
    return chunk


def note_busy(transaction: Transaction, command: NoteBusy) -> Done:
    """See `NoteBusy`."""
    for handle in command.handles:
        chunk = find_chunk(transaction.tables, handle)
        if chunk is not None and not is_of_pack(handle):
            chunk.busy_s = transaction.now_ns // NS
            _put(transaction, chunk)
    return Done()


def forget_objects(transaction: Transaction, command: ForgetObjects) -> Done:
    """See `ForgetObjects`."""
    for number in command.numbers:
        transaction.tables.delete(SETTINGS, pack_rows.object_key(command.bucket, number))
    return Done()


def _put(transaction: Transaction, chunk: Chunk) -> None:
    transaction.tables.put(CHUNKS, key(chunk.handle), chunk.encode())
