"""Computes for `dfs status` how far replicated chunks are from being unreadable.

It keeps no state: all comes from the chunk map and the servers' last heartbeats. Coded packs are
judged by `master.packs.upkeep`.
"""

from functools import reduce
from operator import and_

from dfs.rules.chunk import bitmaps
from dfs.rules.chunk.handles import is_piece
from dfs.rules.namespace.tables import Tables
from master.chunks.servers import Chunkservers
from master.state import queries


def damaged_blocks(chunkservers: Chunkservers) -> dict[int, dict[int, int]]:
    """Return the damaged blocks that live servers have named, by handle and server."""
    damage: dict[int, dict[int, int]] = {}
    for live in chunkservers.alive():
        for handle, blocks in (replica for disk in live.disks for replica in disk.damaged):
            damage.setdefault(handle, {})[live.id] = bitmaps.decode(blocks)
    return damage


def count_damaged(tables: Tables, chunkservers: Chunkservers) -> int:
    """Count the chunks with a block that is damaged in every live copy.

    Each disk names only some of its damaged replicas, so there may be more.
    """
    count = 0
    for handle, by_server in damaged_blocks(chunkservers).items():
        chunk = queries.readable_chunk(tables, handle)
        if chunk is None or is_piece(handle):
            continue
        notes = chunkservers.notes.of(handle)
        absent = [server for server, note in notes.items() if note.is_no_copy and not note.readable]
        holders = [s for s in chunk.servers if chunkservers.find(s) and s not in absent]
        if holders and reduce(and_, (by_server.get(server, 0) for server in holders)):
            count += 1
    return count


def spare_machines(tables: Tables, chunkservers: Chunkservers, new_copies: int) -> int:
    """Return how many machines may fail so that present and new chunks stay readable."""
    machines = {live.id: live.machine or live.id for live in chunkservers.alive()}
    fewest = min(new_copies, len(set(machines.values())))
    for holders, chunks in chunkservers.missing_replicas.apply(queries.replica_sets(tables)):
        if chunks and holders.servers and not holders.redundancy.is_piece:
            having = (s for s in holders.servers if s in machines and s not in holders.absent)
            fewest = min(fewest, len({machines[server] for server in having}))
    return max(0, fewest - 1)
