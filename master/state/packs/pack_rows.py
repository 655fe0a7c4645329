"""The rows of packs, from level 4 on: which packs exist, and which chunks use their items.

Invariants:
- A packed chunk has a `uses` row for each of its packs, and one `hooks` row for each of its hooks.
- Every item that a chunk uses is in its pack. A pack goes with its last `uses` row.
- Each handle of a pack's body has a row in `chunks`, with one reference. Its `inode` is the pack's
  number, and its `index` that of the piece. So reports, repair and deletion treat it as any chunk.

Records are in `settings`, and begin with the byte of their format, 1. `#` is a number of 64 bits:
    "pack p", # pack                      a `Pack`, encoded as a message
    "pack u", # pack, # chunk             the items that it uses (`dfs.rules.chunk.item_sets`)
    "pack h", u32 class, hook, # 2^63 - chunk     nothing; the newest chunk comes first
    "pack x", bucket, NUL, # body         i64 time in ns since when that body is to be deleted
    "pack f", "pack s"                    see `master.state.packs.leftovers`
    "pack l"                              see `master.state.packs.unreadable_packs`
    "pack c"                              see `master.state.packs.storage_classes`
"""

from collections.abc import Iterator

from msgspec.structs import replace

from dfs.messages.packs import Body, PackedChunk, Place
from dfs.net.rpc.codec import Message, encode
from dfs.rules.chunk import item_sets
from dfs.rules.chunk.redundancy import ONE_PIECE, Redundancy
from dfs.rules.namespace.records import NUMBER_END, decode_blob, encode_blob, key, key2, key_number
from dfs.rules.namespace.tables import Readable, Tables
from master.state import records
from master.state.packs.storage_classes import decode_row
from master.state.records import Chunk, Packing
from master.state.transaction import Transaction
from master.tables import CHUNKS, DELETIONS, SETTINGS

PACKS, USES, HOOKS, OBJECTS = b"pack p", b"pack u", b"pack h", b"pack x"
NS = 10**9


class Pack(Message, tag=590):
    """One pack. `changes` rises whenever a chunk begins or ends to use it.

    `dead` items are used by no chunk; the leader counts them after changes, until `is_counted`.
    `released_s` is when the first of them may have died; 0 if none has.
    """

    storage_class: int
    body: Body
    items: bytes
    users: int = 0
    changes: int = 0
    dead: int = 0
    is_counted: bool = False
    released_s: int = 0
    made_s: int = 0  # when a job committed it; 0 if a recovery has found it

    @property
    def number(self) -> int:
        return self.body.pack


# -- looking


def find(tables: Readable, number: int) -> Pack | None:
    stored = tables.get(SETTINGS, PACKS + key(number)) if 0 < number < NUMBER_END else None
    return None if stored is None else decode_row(Pack, stored)


def after(tables: Readable, number: int = 0) -> Iterator[tuple[int, bytes]]:
    """Yield number and record of the packs above that number."""
    found = tables.scan(SETTINGS, PACKS + key(number + 1), PACKS + b"\xff")
    return ((key_number(at, len(PACKS)), value) for at, value in found)


def users(tables: Readable, pack: int, after_handle: int = 0) -> Iterator[tuple[int, int]]:
    """Yield the chunks that use a pack, each with the bitmap of its items."""
    found = tables.scan(SETTINGS, USES + key2(pack, after_handle + 1), USES + key(pack + 1))
    for at, value in found:
        yield key_number(at, len(USES) + 8), item_sets.decode(decode_blob(value))


def with_hook(tables: Readable, storage_class: int, hook: bytes) -> Iterator[int]:
    """Yield the chunks of a class that have the hook, the newest first."""
    prefix = _hook_prefix(storage_class, hook)
    found = tables.scan(SETTINGS, prefix, prefix + b"\xff")
    return (NUMBER_END - key_number(at, len(prefix)) for at, _ in found)


def hook_keys(handle: int, packing: Packing) -> list[bytes]:
    end = key(NUMBER_END - handle)
    return [_hook_prefix(packing.storage_class, hook) + end for hook in packing.hooks]


def _hook_prefix(storage_class: int, hook: bytes) -> bytes:
    return HOOKS + storage_class.to_bytes(4, "big") + hook


def object_key(bucket: str, number: int) -> bytes:
    return OBJECTS + bucket.encode() + b"\0" + key(number)


def next_bucket(tables: Readable, after: str) -> str:
    """Return the next bucket by name that has bodies to delete; "" after the last."""
    found = tables.scan(SETTINGS, OBJECTS + after.encode() + b"\1", OBJECTS + b"\xff")
    return next((at[len(OBJECTS) : -9].decode() for at, _ in found), "")


def unneeded_in(tables: Readable, bucket: str, first: int = 0) -> Iterator[int]:
    """Yield the bodies that are to be deleted from a bucket, from that number on."""
    found = tables.scan(SETTINGS, object_key(bucket, first), object_key(bucket, NUMBER_END))
    return (key_number(at, len(at) - 8) for at, _ in found)


def is_unneeded(tables: Readable, bucket: str, number: int) -> bool:
    return tables.get(SETTINGS, object_key(bucket, number)) is not None


def servers_of(tables: Readable, body: Body) -> list[tuple[int, ...]]:
    """Return the servers of each of the body's handles."""
    stored = (tables.get(CHUNKS, key(handle)) for handle in body.handles)
    return [() if value is None else Chunk.decode(value).servers for value in stored]


# -- changing


def put(tables: Tables, pack: Pack) -> None:
    tables.put(SETTINGS, PACKS + key(pack.number), encode_blob(encode(pack)))


def add_body(transaction: Transaction, place: Place) -> None:
    """Give a body its rows in `chunks`, and keep it from being deleted."""
    body = place.body
    transaction.tables.delete(SETTINGS, object_key(body.bucket, body.number))
    for index, (handle, replicas) in enumerate(zip(body.handles, place.replicas, strict=True)):
        add_part(transaction, body, index, handle, tuple(one.server for one in replicas))


def add_part(
    transaction: Transaction, body: Body, index: int, handle: int, servers: tuple[int, ...]
) -> None:
    """Create the row of a whole body, or of one piece."""
    redundancy = ONE_PIECE if body.m else Redundancy(len(servers))
    chunk = Chunk(handle, 1, 1, 0, body.pack, index, False, redundancy, servers)
    transaction.counters.chunks += 1
    transaction.tables.put(CHUNKS, key(handle), chunk.encode())
    transaction.count_replica_set(redundancy, servers, 1)
    for server in servers:
        transaction.tables.delete(DELETIONS, key2(server, handle))


def note_object(transaction: Transaction, bucket: str, number: int) -> None:
    value = records.encode_deletion(transaction.now_ns)
    transaction.tables.put(SETTINGS, object_key(bucket, number), value)


def use(transaction: Transaction, storage_class: int, chunk: PackedChunk) -> Packing:
    """Add the rows of a packed chunk, except its own. Its packs exist, and have its items."""
    tables = transaction.tables
    for number, items in chunk.uses:
        pack = find(tables, number)
        assert pack is not None, "the caller has looked"
        is_counted = pack.is_counted and not pack.dead
        counts = {"users": pack.users + 1, "changes": pack.changes + 1, "is_counted": is_counted}
        put(tables, replace(pack, **counts))
        tables.put(SETTINGS, USES + key2(number, chunk.handle), encode_blob(items))
    numbers = tuple(number for number, _ in chunk.uses)
    packing = Packing(
        chunk.pack, chunk.item, storage_class, chunk.plain_bytes, chunk.hooks, numbers
    )
    for at in hook_keys(chunk.handle, packing):
        tables.put(SETTINGS, at, encode_blob(b""))
    return packing


def release(transaction: Transaction, handle: int, packing: Packing) -> list[Body]:
    """Undo `use`. Returns the bodies of the packs that have gone, for the caller to drop."""
    tables, gone = transaction.tables, []
    for at in hook_keys(handle, packing):
        tables.delete(SETTINGS, at)
    for number in packing.packs:
        tables.delete(SETTINGS, USES + key2(number, handle))
        pack = find(tables, number)
        if pack is None:
            continue  # the state is damaged, which fsck reports
        if pack.users > 1 or next(users(tables, number), None):
            released_s = pack.released_s or transaction.now_ns // NS
            counts = {"users": pack.users - 1, "changes": pack.changes + 1, "is_counted": False}
            put(tables, replace(pack, released_s=released_s, **counts))
        else:
            tables.delete(SETTINGS, PACKS + key(number))
            gone.append(pack.body)
    return gone
