"""Begins and ends a recovery, in which chunkservers may hold newer data than the state knows.

A state that was loaded from a dump, or from a single surviving master, may lack the last changes of
the old cluster. So it begins a recovery (`begin`), which lasts until an operator ends it
(`end_recovery`). Meanwhile `settings` has the key "recovering", and the leader updates the chunk
map from the chunkservers' reports (`adopt_replicas`, `master.chunks.disaster_recovery`).

`begin` changes the state so that clients and servers cannot confuse old and new numbers:

    sessions      end, with all their answers: it is unknown which answers their clients got
    inodes        the next one, and every `data_version`, go up by JUMP: an old client may
                  know a later file under the same number, or later data of the same version. In a
                  shard the next one goes up by less (`dfs.rules.namespace.shard_inodes`)
    chunks        the next handle goes up by JUMP: servers may hold later chunks; so does the next
                  version of each (`chunks.replicas.next_version`): they may hold later versions.
                  Both also go up with the time, since the dump may have been loaded before
    packs         the search for them begins, and may outlast the recovery (`packs.leftovers`)
    extents       each one's generation goes up by JUMP and a truncation to the size is pending:
                  what was written beyond it later must read as zeros when the file grows again.
                  None is pending for a chunk that stores a deferred size
    snapshots     the next number goes up by JUMP: an old client may know a later snapshot
    frontier      from level 4 on all chunks are frozen: the dump may be loaded again, and must then
                  find them as they are. Until the recovery ends, "writable from" in `settings`
                  has the frontier of the dump

Snapshots that share a row with the present see these changes. Their bytes stay the same: a file
that was longer in a snapshot has an extent of its own there, and frozen chunks are never truncated.
Old inodes get the same jump, so equal data keeps equal versions. The leader drops hidden snapshots
when the recovery has ended.

"recovering" (format 1): i64 when it began (ns since 1970 UTC), u64 versions adopted so far, then in
UTF-8 what the state came from.
"""

import struct
from collections.abc import Callable, Iterator
from dataclasses import dataclass, replace
from itertools import islice

from dfs.errors import Code, Failure
from dfs.layout import CHUNK_BYTES, RECOVERY_JUMP
from dfs.messages.common import Done
from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.handles import FILES_END
from dfs.rules.chunk.redundancy import PIECES_MAX
from dfs.rules.namespace import shard_inodes
from dfs.rules.namespace.records import (
    FORMAT,
    NUMBER_END,
    Extent,
    Inode,
    check_format,
    key,
    key2,
    key_number,
)
from dfs.rules.namespace.tables import Readable, Tables
from dfs.runtime import WriteBatch
from master import tables as names
from master.state import records, remains, snapshots
from master.state.chunks import chunkmap, references
from master.state.commands import Adoption, AdoptReplicas, EndRecovery
from master.state.digest import Pair
from master.state.files import deferred_sizes
from master.state.level import level_at_least
from master.state.old_levels import AT_REST
from master.state.packs import leftovers
from master.state.packs.leftovers import Search
from master.state.quotas.quota_use import without_promises
from master.state.records import Chunk, Counters, Orphan, OrphanKind
from master.state.snapshots import past
from master.state.transaction import Transaction
from master.state.volumes import reservations, shards

RECOVERING_KEY = b"recovering"
WRITABLE_KEY = b"writable from"
JUMP = RECOVERY_JUMP
HANDLES_PER_S = 1 << 16  # more than a cluster gives out, on average
PAGE = 4096  # records rewritten per transaction

_RECOVERING = struct.Struct(">BqQ")


@dataclass(frozen=True, slots=True)
class Recovering:
    """A recovery in progress."""

    since_ns: int
    adopted: int
    source: str

    def encode(self) -> bytes:
        head = _RECOVERING.pack(FORMAT, self.since_ns, self.adopted)
        return head + self.source.encode()


def recovering(tables: Readable) -> Recovering | None:
    """The recovery in progress, or None."""
    stored = tables.get(names.SETTINGS, RECOVERING_KEY)
    if stored is None:
        return None
    check_format(stored, "settings")
    _, since_ns, adopted = _RECOVERING.unpack_from(stored)
    return Recovering(since_ns, adopted, stored[_RECOVERING.size :].decode())


def was_writable(tables: Tables, chunk: Chunk) -> bool:
    """During a recovery: whether the old cluster may have changed the chunk since the dump."""
    stored = tables.get(names.SETTINGS, WRITABLE_KEY)
    return stored is not None and not chunk.shared and chunk.handle >= records.decode_number(stored)


# -- commands


def adopt_replicas(transaction: Transaction, command: AdoptReplicas) -> Done:
    """Raise chunks to the versions that servers report.

    Does nothing unless a recovery is in progress.
    """
    state = recovering(transaction.tables)
    if state is None:
        return Done()
    raised = sum(adopt(transaction, adoption) for adoption in command.adoptions)
    for handle, blocks in command.taken:
        _adopt_blocks(transaction, handle, bitmaps.decode(blocks))
    changed = replace(state, adopted=state.adopted + raised)
    transaction.tables.put(names.SETTINGS, RECOVERING_KEY, changed.encode())
    return Done()


def _adopt_blocks(transaction: Transaction, handle: int, blocks: int) -> None:
    chunk = chunkmap.find_chunk(transaction.tables, handle)
    if chunk is not None and chunk.borrowed & blocks and was_writable(transaction.tables, chunk):
        chunk.fresh = False
        references.stop_borrowing(transaction, chunk, blocks)
        transaction.tables.put(names.CHUNKS, key(handle), chunk.encode())


def adopt(transaction: Transaction, adoption: Adoption) -> bool:
    """Apply one adoption. Returns whether the chunk's version has risen."""
    tables, server = transaction.tables, adoption.server
    chunk = chunkmap.find_chunk(tables, adoption.handle)
    if chunk is None or not (0 <= server < records.SERVER_END and adoption.version < NUMBER_END):
        return False
    old, raised = chunk.servers, adoption.version > chunk.version
    if raised:
        chunk.version, chunk.servers = adoption.version, (server,)
    elif adoption.version == chunk.version and adoption.joins and server not in old:
        chunk.servers = (*old, server)[:PIECES_MAX]
    if chunk.servers != old or raised:
        transaction.count_replica_set(chunk.redundancy, old, -1)
        transaction.count_replica_set(chunk.redundancy, chunk.servers, 1)
        tables.put(names.CHUNKS, key(chunk.handle), chunk.encode())
        # An earlier order to delete this replica must not apply to it any more.
        tables.delete(names.DELETIONS, key2(server, chunk.handle))
    return raised


def end_recovery(transaction: Transaction, command: EndRecovery) -> Done:
    """End the recovery: the chunk map is authoritative again. Does nothing without a recovery."""
    if transaction.level >= AT_REST:
        hold_all(transaction)
        transaction.tables.delete(names.SETTINGS, WRITABLE_KEY)
    transaction.tables.delete(names.SETTINGS, RECOVERING_KEY)
    return Done()


def hold_all(transaction: Transaction) -> None:
    """During a recovery: count all numbers so far as old. The next handle may have risen."""
    tables, search = transaction.tables, leftovers.search(transaction.tables)
    if search is not None and recovering(tables) is not None:
        raised = Search(transaction.counters.next_handle, search.dumped_s, search.is_frozen)
        tables.put(names.SETTINGS, leftovers.SEARCH, raised.encode())


def freeze_late(transaction: Transaction) -> None:
    """The state has risen to level 4. If it recovers, freeze its chunks as `begin` would have."""
    tables, search = transaction.tables, leftovers.search(transaction.tables)
    if search is not None and recovering(tables) is not None:
        frontier = transaction.counters.next_handle
        catalog = snapshots.catalog(tables)._replace(frontier=frontier)
        tables.put(names.SETTINGS, snapshots.CATALOG, catalog.encode())
        tables.put(
            names.SETTINGS, leftovers.SEARCH, Search(frontier, search.dumped_s, True).encode()
        )


# -- the beginning, on a store that no master serves


def begin(tables: Tables, state: Recovering) -> Iterator[WriteBatch]:
    """Yield the changes in batches. The caller writes each batch before it asks for the next."""
    yield from _without_sessions(tables)
    notes = list(deferred_sizes.after_jump(tables, JUMP))
    ends = {key2(inode, index) for inode, index, _, _ in notes}
    yield WriteBatch({names.SETTINGS: {at: value for _, _, at, value in notes}})
    yield from _rewritten(tables, names.INODES, _fresh_inode)
    yield from _fresh_snapshots(tables)
    yield from _rewritten(
        tables, names.EXTENTS, lambda k, v: _fresh_extent(tables, k, v, is_cut=k not in ends)
    )
    stored = tables.get(names.COUNTERS, records.COUNTERS_KEY)
    assert stored is not None, "the state has no counters"
    counters = Counters.decode(stored)
    shard = shards.own(tables)
    counters.next_inode += shard_inodes.recovery_jump(shard)
    counters.next_handle += JUMP + max(0, state.since_ns) // 10**9 * HANDLES_PER_S
    counters.sessions = 0
    inode_end = shard_inodes.numbers(shard).stop if shards.is_one_of_several(tables) else NUMBER_END
    if counters.next_inode >= inode_end or counters.next_handle >= FILES_END:
        raise Failure(Code.CONFIG, "this cluster was refounded too often: numbers run out")
    batch = WriteBatch()
    batch.put(names.COUNTERS, records.COUNTERS_KEY, counters.encode())
    batch.put(names.SETTINGS, RECOVERING_KEY, state.encode())
    batch.put(names.SETTINGS, records.VERSIONS_KEY, _versions_given_out(tables, state.since_ns))
    if is_frozen := level_at_least(tables, AT_REST):
        _freeze(tables, batch, counters.next_handle)
    earlier = leftovers.search(tables)
    dumped_s = counters.now_ns // 10**9 if earlier is None else earlier.dumped_s
    search = Search(counters.next_handle, dumped_s, is_frozen)
    batch.put(names.SETTINGS, leftovers.SEARCH, search.encode())
    yield batch


def _freeze(tables: Tables, batch: WriteBatch, next_handle: int) -> None:
    catalog = snapshots.catalog(tables)
    if tables.get(names.SETTINGS, WRITABLE_KEY) is None:  # else the dump is of a recovery
        batch.put(names.SETTINGS, WRITABLE_KEY, records.encode_number(catalog.frontier))
    batch.put(names.SETTINGS, snapshots.CATALOG, catalog._replace(frontier=next_handle).encode())


def _versions_given_out(tables: Tables, now_ns: int) -> bytes:
    """Return a number above all versions given out.

    It contains the time, as a dump may be loaded twice.
    """
    stored = tables.get(names.SETTINGS, records.VERSIONS_KEY)
    known = 0 if stored is None else records.decode_number(stored)
    return records.encode_number(known + JUMP + now_ns // 10**9)


def _without_sessions(tables: Tables) -> Iterator[WriteBatch]:
    for table in (names.SESSIONS, names.ANSWERS, names.ROOMS):
        for page in _pages(tables, table):
            yield WriteBatch({table: dict.fromkeys(k for k, _ in page)})
    for prefix in (reservations.PREFIX, remains.PREFIX):
        for page in _pages(tables, names.SETTINGS, prefix, prefix + b"\xff"):
            yield WriteBatch({names.SETTINGS: dict.fromkeys(k for k, _ in page)})
    yield from _rewritten(tables, names.QUOTAS, lambda k, v: without_promises(key_number(k), v))
    for page in _pages(tables, names.ORPHANS):
        answers = [k for k, v in page if Orphan.decode(v).kind == OrphanKind.ANSWERS]
        yield WriteBatch({names.ORPHANS: dict.fromkeys(answers)})


def _fresh_snapshots(tables: Tables) -> Iterator[WriteBatch]:
    if level_at_least(tables, snapshots.LEVEL):
        catalog = snapshots.catalog(tables)
        jumped = catalog._replace(last=catalog.last + JUMP)
        yield WriteBatch({names.SETTINGS: {snapshots.CATALOG: jumped.encode()}})
    for page in _pages(tables, names.SETTINGS, *past.range_of_table(names.INODES)):
        rows = ((at, stored[:1], past.value_of(stored)) for at, stored in page)
        fresh = {at: head + _fresh_inode(key(0), row) for at, head, row in rows if row}
        yield WriteBatch({names.SETTINGS: dict(fresh)})


def _rewritten(
    tables: Tables, table: str, fresh: Callable[[bytes, bytes], bytes]
) -> Iterator[WriteBatch]:
    for page in _pages(tables, table):
        yield WriteBatch({table: {k: fresh(k, v) for k, v in page}})


def _fresh_inode(inode_key: bytes, value: bytes) -> bytes:
    inode = Inode.decode(key_number(inode_key), value)
    inode.data_version += JUMP
    return inode.encode()


def _fresh_extent(tables: Tables, extent_key: bytes, value: bytes, *, is_cut: bool) -> bytes:
    extent, stored = Extent.decode(value), tables.get(names.INODES, extent_key[:8])
    size_bytes = 0 if stored is None else Inode.decode(0, stored).size_bytes
    within = min(CHUNK_BYTES, max(0, size_bytes - key_number(extent_key, 8) * CHUNK_BYTES))
    extent.generation += JUMP
    if is_cut:
        extent.cut_bytes = within if extent.cut_bytes is None else min(within, extent.cut_bytes)
    return extent.encode()


def _pages(
    tables: Tables, table: str, start: bytes = b"", end: bytes | None = None
) -> Iterator[list[Pair]]:
    """Yield all records in pages.

    The caller may change a page's records before it asks for the next.
    """
    while page := list(islice(tables.scan(table, start, end), PAGE)):
        yield page
        start = page[-1][0] + b"\0"
