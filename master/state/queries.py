"""Reads the state: pure functions over the tables, for the leader's services.

Queries about the namespace alone are in `dfs.rules.namespace.queries`.
"""

import struct
from collections.abc import Callable, Container, Iterator
from dataclasses import dataclass
from itertools import islice

from dfs.errors import Failure
from dfs.layout import ROOT_INODE
from dfs.messages.metadata import ChunkMap
from dfs.rules.chunk.redundancy import Redundancy
from dfs.rules.namespace import extents
from dfs.rules.namespace import queries as namespace
from dfs.rules.namespace.records import NUMBER_END, TIME_MAX_NS, key, key2, key_number, range_of
from dfs.rules.namespace.refusals import check_regular
from dfs.rules.namespace.tables import Readable, Tables
from master import tables as names
from master.state import digest, records, snapshots
from master.state.chunks import chunkmap
from master.state.records import Chunk, Counters, Mode, SessionRecord
from master.tables import STATE_TABLES

DOT_COOKIE, DOTDOT_COOKIE = 1, 2

# -- chunks


def chunk_map(tables: Readable, inode: int, first_index: int, count: int) -> ChunkMap:
    """Return the chunks that exist in the range.

    Raises ENOENT, EISDIR, EINVAL (no regular file).
    """
    record = namespace.inode_record(tables, inode)
    check_regular(record)
    return chunkmap.describe(tables, record, first_index, count)


def next_chunk_index(tables: Readable, inode: int, index: int) -> int:
    """Return the file's first index with a chunk, from `index` on; `index` if there is none."""
    check_regular(namespace.inode_record(tables, inode))
    found = extents.some(tables, inode, index, 1) if 0 <= index < extents.INDEX_END else []
    return found[0][0] if found else index


def chunk_by_handle(tables: Tables, handle: int) -> Chunk | None:
    """Return the chunk, or None."""
    return chunkmap.find_chunk(tables, handle)


def readable_chunk(tables: Tables, handle: int) -> Chunk | None:
    """Like `chunk_by_handle`, but None for an unreadable record, so that the leader can go on."""
    try:
        return chunkmap.find_chunk(tables, handle)
    except Failure, struct.error:
        return None


def replica_version(tables: Tables, handle: int, server: int) -> int | None:
    """The version that the server's replica of the chunk should have.

    None: it should have no replica.
    """
    chunk = chunkmap.find_chunk(tables, handle)
    return None if chunk is None or server not in chunk.servers else chunk.version


def replica_sets(
    tables: Tables, without: Container[bytes] = ()
) -> Iterator[tuple[Redundancy, tuple[int, ...], int]]:
    """Yield (redundancy, sorted servers, number of chunks) for every replica set.

    An unreadable number counts as 1: the set has some chunks, and the leader goes on. `without` has
    the keys of sets to leave out.
    """
    for set_key, value in tables.scan(names.REPLICA_SETS):
        if set_key in without:
            continue
        count = _readable(records.decode_number, value)
        yield *records.decode_replica_set_key(set_key), 1 if count is None else count


def _readable[T](decode: Callable[[bytes], T], value: bytes) -> T | None:
    """Decode the record, or return None if it is unreadable. `dfs fsck` reports such records."""
    try:
        return decode(value)
    except Failure, struct.error:
        return None


def held(tables: Tables) -> dict[int, int]:
    """Return how many chunks should have a replica on each server.

    Servers without any are left out.
    """
    counts: dict[int, int] = {}
    for _, servers, chunks in replica_sets(tables):
        for server in servers:
            counts[server] = counts.get(server, 0) + chunks
    return counts


def chunks_after(tables: Tables, after: int, limit: int) -> tuple[Chunk, ...]:
    """Return up to `limit` readable chunks with handles above `after`, in order."""
    found = (
        _readable(Chunk.decode, value) for _, value in tables.scan(names.CHUNKS, key(after + 1))
    )
    return tuple(islice((chunk for chunk in found if chunk is not None), limit))


# -- bookkeeping


@dataclass(frozen=True, slots=True)
class Counts:
    """Numbers of records. `inodes` and `chunks` include orphans that are not freed yet."""

    inodes: int
    chunks: int
    sessions: int


def counts(tables: Tables) -> Counts:
    """The counters that the state keeps."""
    stored = tables.get(names.COUNTERS, records.COUNTERS_KEY)
    if stored is None:
        return Counts(0, 0, 0)
    counters = Counters.decode(stored)
    return Counts(counters.inodes, counters.chunks, counters.sessions)


def state_ns(tables: Tables) -> int:
    """The time of the last change."""
    stored = tables.get(names.COUNTERS, records.COUNTERS_KEY)
    return 0 if stored is None else records.Counters.decode(stored).now_ns


def next_handle(tables: Tables) -> int:
    """The first handle that was never given out. Every chunk has a lower one."""
    stored = tables.get(names.COUNTERS, records.COUNTERS_KEY)
    return 1 if stored is None else Counters.decode(stored).next_handle


def next_inode(tables: Tables) -> int:
    """The first inode number that was never given out; 0 for an empty state."""
    stored = tables.get(names.COUNTERS, records.COUNTERS_KEY)
    return 0 if stored is None else Counters.decode(stored).next_inode


def contents_bytes(tables: Tables) -> int:
    """The total size of the contents of small files, with those that only snapshots have."""
    stored = tables.get(names.COUNTERS, records.COUNTERS_KEY)
    present = 0 if stored is None else Counters.decode(stored).contents_bytes
    return present + snapshots.catalog(tables).contents_bytes


def sessions(tables: Tables) -> tuple[int, ...]:
    """Return the numbers of all sessions."""
    return tuple(key_number(k) for k, _ in tables.scan(names.SESSIONS))


def sessions_after(tables: Tables, after: int, limit: int) -> tuple[SessionRecord, ...]:
    """Return up to `limit` sessions with numbers above `after`, in order."""
    found = islice(tables.scan(names.SESSIONS, key(after + 1)), limit)
    return tuple(SessionRecord.decode(key_number(k), value) for k, value in found)


def session(tables: Tables, number: int) -> SessionRecord | None:
    """Return one session, or None."""
    if not 0 < number < NUMBER_END:
        return None
    stored = tables.get(names.SESSIONS, key(number))
    return None if stored is None else SessionRecord.decode(number, stored)


def is_silent(tables: Tables, number: int) -> bool:
    """Whether the session is recorded as having no leases, or is unknown."""
    found = session(tables, number)
    return found is None or found.silent


def is_answered(tables: Tables, number: int, sequence: int) -> bool:
    """Whether the session's operation has a final answer (it was applied or refused)."""
    if tables.get(names.ANSWERS, key2(number, sequence)) is not None:
        return True
    known = session(tables, number)
    return known is not None and sequence < known.answered_below


def orphans(tables: Tables, limit: int, after: int = 0) -> tuple[int, ...]:
    """Return up to `limit` orphans with numbers above `after`, in order."""
    found = tables.scan(names.ORPHANS, key(after + 1), key(NUMBER_END))
    return tuple(key_number(k) for k, _ in islice(found, limit))


def deletions(
    tables: Tables, server: int, limit: int, after: int = 0
) -> tuple[tuple[int, int], ...]:
    """Return up to `limit` replicas that the server should delete, with handles above `after`.

    Each is (handle, time in ns when the deletion was recorded), in order of handles. An unreadable
    time is returned as the latest possible one, so that no caller acts on it.
    """
    if not 0 <= server < records.SERVER_END:
        return ()
    found = tables.scan(names.DELETIONS, key2(server, after + 1), key(server + 1))
    return tuple((key_number(k, 8), _noted_ns(v)) for k, v in islice(found, limit))


def _noted_ns(value: bytes) -> int:
    noted_ns = _readable(records.decode_deletion, value)
    return TIME_MAX_NS if noted_ns is None else noted_ns


def deletion_noted(tables: Tables, server: int, handle: int) -> int | None:
    """When (in ns) the deletion of this replica was recorded. None: it is not to be deleted."""
    stored = tables.get(names.DELETIONS, key2(server, handle))
    return None if stored is None else _noted_ns(stored)


def modes(tables: Tables) -> dict[tuple[int, str], Mode]:
    """Return the readable modes that operators have set, by (server, path of the disk or "")."""
    found = ((k, _readable(Mode.decode, value)) for k, value in tables.scan(names.MODES))
    return {(key_number(k), k[8:].decode()): mode for k, mode in found if mode is not None}


def active_modes(tables: Tables, now_ns: int) -> dict[tuple[int, str], Mode]:
    """Return the modes that have not ended yet."""
    found = modes(tables)
    return {k: m for k, m in found.items() if not m.until_ns or now_ns < m.until_ns}


def born_ns(tables: Tables) -> int:
    """When the cluster was created. Dumps and recoveries keep this time. 0 for an empty state."""
    root = namespace.find_inode(tables, ROOT_INODE)
    return 0 if root is None else root.btime_ns


def servers(tables: Tables) -> tuple[tuple[int, str, str], ...]:
    """Return (id, address, zone) of all registered chunkservers, by id; "" if unreadable."""
    found = tables.scan(names.SERVERS)
    return tuple((key_number(k), *_address_and_zone(value)) for k, value in found)


def _address_and_zone(value: bytes) -> tuple[str, str]:
    return _readable(records.decode_server, value) or ("", "")


def server_entry(tables: Tables, server: int) -> tuple[str, str] | None:
    """Return (address, zone) of one server.

    If it is unreadable, the server's next registration repairs it.
    """
    known = 0 <= server < records.SERVER_END
    stored = tables.get(names.SERVERS, key(server)) if known else None
    return None if stored is None else _address_and_zone(stored)


def epochs(tables: Tables, server: int) -> dict[str, int]:
    """Return the highest known epochs of a chunkserver's data directories, by their identities."""
    start, end = (records.EPOCH_KEY + border for border in range_of(server))
    found = tables.scan(names.SETTINGS, start, end)
    epochs = ((k[len(start) :].decode(), _readable(records.decode_number, v)) for k, v in found)
    return {identity: epoch for identity, epoch in epochs if epoch is not None}


def state_digest(tables: Tables) -> str:
    """Return the hash of every key and value of every table, see `master.state.digest`."""
    state = digest.StateDigest()
    for table in STATE_TABLES:
        state.table(table)
        for k, value in tables.scan(table):
            state.records(digest.pack(k, value))
    return state.hex()
