"""The rows of the search for packs, with which every recovery begins (`master.packs.search`).

A *leftover* is a body, piece or bucket object from before the recovery that no pack has now. The
state may be older than it, so a chunk may need it.

Invariants, as long as the search lasts:
- No body or piece with a number below `Search.below` is deleted, and no such pack loses an item.
- A leftover that the leader knows of has a record for its deletion, which waits for the end of the
  search. If it has a label, it is in a `FoundBody`, too.

Records are in `settings`, as in `master.state.packs.pack_rows`:
    "pack s"                              a `Search`; present until the search ends
    "pack f", # 2^63 - pack, # 2^63 - body    a `FoundBody`; the newest come first
"""

from collections.abc import Iterator

from msgspec.structs import replace

from dfs.messages.packs import Body, FoundBody, FoundPart
from dfs.net.rpc.codec import Message, encode
from dfs.rules.chunk.handles import is_of_pack, number_of
from dfs.rules.namespace.records import NUMBER_END, encode_blob, key, key2, key_number
from dfs.rules.namespace.tables import Readable, Tables
from master.state.chunks.chunkmap import find_chunk
from master.state.packs.storage_classes import decode_row
from master.tables import SETTINGS

SEARCH, FOUND = b"pack s", b"pack f"


class Search(Message, tag=591):
    """`dumped_s` is the time of the loaded state. `is_frozen`: the recovery froze all chunks."""

    below: int
    dumped_s: int
    is_frozen: bool = False

    def encode(self) -> bytes:
        return encode_blob(encode(self))


def search(tables: Readable) -> Search | None:
    """Return the search in progress, or None."""
    stored = tables.get(SETTINGS, SEARCH)
    return None if stored is None else decode_row(Search, stored)


def held_below(tables: Readable) -> int:
    """Return the number below which bodies and packs must stay as they are; 0 without a search."""
    found = search(tables)
    return 0 if found is None else found.below


def is_held(tables: Readable, handle: int) -> bool:
    """Whether this is the handle of a body or piece that must not be deleted yet."""
    return is_of_pack(handle) and number_of(handle) < held_below(tables)


def bodies(tables: Readable, pack: int) -> list[FoundBody]:
    """Return the bodies that were found of a pack, the newest first."""
    prefix = FOUND + key(NUMBER_END - pack)
    rows = tables.scan(SETTINGS, prefix, prefix + b"\xff")
    return [decode_row(FoundBody, value) for _, value in rows]


def packs_below(tables: Readable, number: int) -> Iterator[int]:
    """Yield the packs of which a body was found, downwards. It may repeat one."""
    rows = tables.scan(SETTINGS, FOUND + key(NUMBER_END - number + 1), FOUND + b"\xff")
    return (NUMBER_END - key_number(at, len(FOUND)) for at, _ in rows)


def as_found(tables: Readable, body: Body) -> FoundBody:
    """Return a pack's body with the parts that the chunk map has."""
    chunks = ((piece, find_chunk(tables, handle)) for piece, handle in enumerate(body.handles))
    parts = (
        FoundPart(piece, chunk.handle, server, chunk.version)
        for piece, chunk in chunks
        if chunk is not None
        for server in chunk.servers
    )
    return FoundBody(replace(body, handles=()), tuple(parts))


def note(tables: Tables, found: FoundBody) -> None:
    """Add the parts to those that are known of the body."""
    at = FOUND + key2(NUMBER_END - found.body.pack, NUMBER_END - found.body.number)
    stored = tables.get(SETTINGS, at)
    known = () if stored is None else decode_row(FoundBody, stored).parts
    parts = {(part.handle, part.server): part for part in (*known, *found.parts)}
    tables.put(SETTINGS, at, encode_blob(encode(FoundBody(found.body, tuple(parts.values())))))
