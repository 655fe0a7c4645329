"""Changes the replica sets of chunks, and the number of copies that chunks should have.

Every change of a set raises the chunk's version (`next_version`), so a replica that missed the
change is recognized as old. The replicas are resynced before any of them serves the new version
(`master.chunks.resync`). A replica that leaves the set stays recorded in `deletions` until its
server has deleted it. A server that joins the set is removed from there.
"""

from dfs.errors import Code, Failure
from dfs.messages.common import Done
from dfs.messages.metadata import ChunkMap
from dfs.messages.operations import DropReplicas
from dfs.rules.chunk.redundancy import PIECES_MAX
from dfs.rules.namespace import extents
from dfs.rules.namespace.records import key, key2
from dfs.rules.namespace.refusals import check_regular
from dfs.rules.namespace.tables import Tables
from master import tables as names
from master.state import records
from master.state.chunks import chunkmap, registry
from master.state.chunks.references import note_deletion
from master.state.commands import ChangeReplicas, RaiseCopies, ReplicaChange
from master.state.records import Chunk
from master.state.transaction import Transaction

LOSSES_MAX = 2**32 - 1


def next_version(tables: Tables, version: int) -> int:
    """Return the version of a chunk after its next change.

    This is one more than the present version, and above all versions that may have been given out
    before the masters were refounded. A server that was away then may hold a replica with such a
    version and other bytes.
    """
    stored = tables.get(names.SETTINGS, records.VERSIONS_KEY)
    return max(version, 0 if stored is None else records.decode_number(stored)) + 1


def check_servers(servers: tuple[int, ...]) -> None:
    """Raises BAD_MESSAGE for an impossible replica set."""
    valid = all(0 <= server < records.SERVER_END for server in servers)
    distinct = len(frozenset(servers)) == len(servers)
    if not (valid and distinct and 0 < len(servers) <= PIECES_MAX):
        raise Failure(Code.BAD_MESSAGE, f"{servers} cannot be the replicas of a chunk")


def drop_replicas(transaction: Transaction, operation: DropReplicas, least: int) -> ChunkMap:
    """Remove failed servers from a chunk's replica set.

    Nothing changes if the request is out of date or too few replicas would be left. `least`
    replicas must be left, or as many as the chunk should have if that is less. They must be on
    as many machines, if they were before.
    """
    tables = transaction.tables
    inode = transaction.rows().inode(operation.inode)
    check_regular(inode)
    for _, extent in extents.between(tables, inode.number, operation.index, 1):
        chunk = chunkmap.find_chunk(tables, extent.handle)
        if chunk is None or (chunk.handle, chunk.version) != (operation.handle, operation.version):
            continue
        remaining = tuple(s for s in chunk.servers if s not in operation.failed)
        enough = len(remaining) >= chunk.redundancy.least(least)
        machines = min(chunk.redundancy.least(least), _machines(tables, chunk.servers))
        enough = enough and _machines(tables, remaining) >= machines
        if enough and len(remaining) < len(chunk.servers):
            _change(transaction, chunk, remaining)
    return chunkmap.describe(tables, inode, operation.index, 1)


def _machines(tables: Tables, servers: tuple[int, ...]) -> int:
    return len({registry.machine_of(tables, server) or server for server in servers})


def change_replicas(transaction: Transaction, command: ChangeReplicas) -> Done:
    """Apply the changes that are still valid. Raises BAD_MESSAGE before anything is changed."""
    for change in command.changes:
        check_servers(change.servers)
    for change in command.changes:
        _apply(transaction, change)
    return Done()


def raise_copies(transaction: Transaction, command: RaiseCopies) -> Done:
    """Raise the number of copies that chunks should have. Their replica sets and versions stay."""
    if not 0 < command.copies <= PIECES_MAX:
        raise Failure(Code.BAD_MESSAGE, f"{command.copies} copies of a chunk are impossible")
    for handle in command.handles:
        chunk = chunkmap.find_chunk(transaction.tables, handle)
        if chunk is not None:
            transaction.count_replica_set(chunk.redundancy, chunk.servers, -1)
            chunk.redundancy = chunk.redundancy.raised(command.copies)
            transaction.count_replica_set(chunk.redundancy, chunk.servers, 1)
            transaction.tables.put(names.CHUNKS, key(handle), chunk.encode())
    return Done()


def _apply(transaction: Transaction, change: ReplicaChange) -> None:
    chunk = chunkmap.find_chunk(transaction.tables, change.handle)
    if chunk is not None and chunk.version == change.version and chunk.packing is None:
        chunk.losses = min(chunk.losses + change.lost, LOSSES_MAX)
        _change(transaction, chunk, change.servers)


def _change(transaction: Transaction, chunk: Chunk, servers: tuple[int, ...]) -> None:
    transaction.count_replica_set(chunk.redundancy, chunk.servers, -1)
    transaction.count_replica_set(chunk.redundancy, servers, 1)
    for server in chunk.servers:
        if server not in servers:
            note_deletion(transaction, server, chunk.handle)
    for server in servers:
        if server not in chunk.servers:
            transaction.tables.delete(names.DELETIONS, key2(server, chunk.handle))
    chunk.servers = servers
    chunk.version = next_version(transaction.tables, chunk.version)
    transaction.tables.put(names.CHUNKS, key(chunk.handle), chunk.encode())
