"""Reads the chunk map: which chunks a file has, and where they are.

Joins the file's extents with the chunks that they lead to. Pure functions over the tables, shared
by the operations and the queries.
"""

import errno
from itertools import chain
from typing import NamedTuple

from dfs.layout import BLOCK_BYTES
from dfs.messages.metadata import Borrowed, ChunkLocation, ChunkMap, Replica
from dfs.rules.chunk import bitmaps
from dfs.rules.namespace import extents, queries
from dfs.rules.namespace.records import NUMBER_END, Extent, Inode, key, key_number
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.storage_classes import key_of
from dfs.rules.namespace.tables import Readable
from master import tables as names
from master.state import founding, records, snapshots
from master.state.level import level_at_least
from master.state.old_levels import FLAT_MAPS
from master.state.packs import pack_rows, storage_classes
from master.state.records import Chunk

READERS_MAX = 8  # for a pack in a bucket, which any server can read
ERASED_TAIL = "was truncated after the loaded dump was made, and its end is erased"


class _Common(NamedTuple):
    """What the locations of one answer share."""

    addresses: dict[int, str]  # of the servers that were looked up so far
    founding: int = 0
    has_key: bool = False


def find_chunk(tables: Readable, handle: int) -> Chunk | None:
    """Return the chunk with that handle, or None."""
    stored = tables.get(names.CHUNKS, key(handle)) if 0 < handle < NUMBER_END else None
    return None if stored is None else Chunk.decode(stored)


def server_entry(tables: Readable, server: int) -> tuple[str, str] | None:
    """(address, zone) of a registered chunkserver."""
    if not 0 <= server < records.SERVER_END:
        return None
    stored = tables.get(names.SERVERS, key(server))
    return None if stored is None else records.decode_server(stored)


def chunk_behind(tables: Readable, inode: Inode, index: int, extent: Extent) -> Chunk:
    """Return the chunk that the extent refers to.

    Raises EIO if the state is damaged and has lost the chunk: a hole would be read as zeros (C5).
    """
    chunk = find_chunk(tables, extent.handle)
    if chunk is None:
        where = f"chunk {extent.handle:x} (chunk {index} of inode {inode.number})"
        raise refusal(errno.EIO, f"{where} is not in the chunk map")
    if not chunk.reaches(extent.cut_bytes):
        raise refusal(errno.EIO, f"{chunk.about} {ERASED_TAIL}")
    return chunk


def describe(tables: Readable, inode: Inode, first: int, count: int) -> ChunkMap:
    """Return the chunk map of that range. Raises as `chunk_behind`."""
    common = _Common({}, founding.id_of(tables), has_key=key_of(inode.storage_class) > 0)
    locations, frontier = [], snapshots.catalog(tables).frontier
    for index, extent in extents.between(tables, inode.number, first, count):
        chunk = chunk_behind(tables, inode, index, extent)
        chunk.shared = chunk.shared or chunk.handle < frontier  # a snapshot may have it
        locations.append(_location(tables, index, extent, chunk, common))
    return ChunkMap(inode.size_bytes, inode.data_version, tuple(locations))


def describe_in(tables: Readable, rows: Readable, number: int, index: int) -> ChunkMap:
    """As `describe`, for one chunk of a file in these rows. Raises ENOENT."""
    inode = queries.inode_record(rows, number)
    found = extents.between(rows, number, index, 1)
    chunks = (
        _location(tables, index, one, chunk_behind(tables, inode, index, one), _Common({}))
        for _, one in found
    )
    return ChunkMap(inode.size_bytes, inode.data_version, tuple(chunks))


def locate(tables: Readable, chunk: Chunk) -> ChunkLocation:
    """Return the location of a chunk as it is stored, without what any file's extent says."""
    extent = Extent(chunk.handle, cut_bytes=chunk.cut_bytes or None)
    return _location(tables, chunk.index, extent, chunk, _Common({}))


def _bases(tables: Readable, index: int, overlay: Chunk, common: _Common) -> tuple[Borrowed, ...]:
    found = []
    for handle, blocks in overlay.bases:
        extent = Extent(handle, blocks=blocks.bit_count())
        base = find_chunk(tables, handle)
        if base is None:
            text = f"base {handle:x} of chunk {overlay.handle:x} is not in the chunk map"
            raise refusal(errno.EIO, text)
        if not base.reaches(blocks.bit_length() * BLOCK_BYTES):
            raise refusal(errno.EIO, f"{base.about} {ERASED_TAIL}")
        base.shared = True
        # Nobody reads through a base's map, and with it an answer grows exponentially with the
        # snapshots. Answers are stored, so masters of all releases have to agree on them (C7).
        if base.bases and level_at_least(tables, FLAT_MAPS):
            base.bases = ()
        location = _location(tables, index, extent, base, common)
        found.append(Borrowed(bitmaps.encode(blocks), location))
    return tuple(found)


def _location(
    tables: Readable, index: int, extent: Extent, chunk: Chunk, common: _Common
) -> ChunkLocation:
    addresses = common.addresses
    servers = chunk.servers if chunk.packing is None else _readers(tables, chunk.packing.pack)
    for server in servers:
        if server not in addresses:
            entry = server_entry(tables, server)
            addresses[server] = "" if entry is None else entry[0]
    key_class = storage_classes.key_class(tables, chunk.stored_class)
    encrypting = storage_classes.find(tables, key_class) if key_class and chunk.fresh else None
    return ChunkLocation(
        index,
        chunk.handle,
        chunk.version,
        extent.generation,
        tuple(Replica(server, addresses[server]) for server in servers),
        extent.cut_bytes,
        chunk.fresh,
        chunk.losses,
        extent.blocks,
        chunk.shared,
        _bases(tables, index, chunk, common) if chunk.bases else (),
        None if chunk.packing is None else chunk.packing[:2],
        common.founding,
        common.has_key or key_of(chunk.storage_class) > 0,
        key_class=key_class,
        key_digest=encrypting.key_digest if encrypting else b"",
    )


def _readers(tables: Readable, number: int) -> tuple[int, ...]:
    """Return servers that a client asks for a chunk whose recipe is in that pack."""
    pack = pack_rows.find(tables, number)
    if pack is None:
        raise refusal(errno.EIO, f"pack {number:x} is not in the chunk map")
    return readers_of(tables, pack)


def readers_of(tables: Readable, pack: pack_rows.Pack) -> tuple[int, ...]:
    """Return the servers that have the pack, or some of all if it is in a bucket."""
    if not pack.body.bucket:
        return tuple(dict.fromkeys(chain(*pack_rows.servers_of(tables, pack.body))))
    everybody = [key_number(at) for at, _ in tables.scan(names.SERVERS)]
    first = pack.number % max(1, len(everybody))
    return tuple((everybody[first:] + everybody[:first])[:READERS_MAX])
