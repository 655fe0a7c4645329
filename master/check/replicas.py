"""Compares a chunk with the chunkservers' lists: missing, old, damaged and unwanted replicas.

These functions do no I/O. A `Row` has everything known about one handle at about one time, from the
chunk map and from the servers. On a live cluster both change, so a finding in one row is only a
suspicion. `confirmed` returns the findings that two later checks share while the chunk's version
stayed the same.
"""

from collections import Counter
from collections.abc import Iterator, Mapping
from dataclasses import dataclass, field, replace
from functools import reduce
from operator import and_

from dfs.admin.formatting import counted
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES, runs_in
from dfs.messages.chunks import ListedReplica, ReplicaState
from dfs.messages.cluster import DiskState
from dfs.rules.chunk.handles import is_of_pack, number_of
from master.scanning.findings import Discard, Found, Kind, ResyncChunk, about_chunk
from master.state.records import Chunk

_SERVES = (ReplicaState.SETTLED,)
_READABLE = (Kind.DAMAGED_REPLICA, Kind.FAILED_DISK)  # at least in part
_BEHIND = (Kind.STALE_REPLICA, Kind.UNSETTLED_REPLICA)  # bodies and pieces are read even so


@dataclass(frozen=True, slots=True)
class Row:
    """One handle: its chunk, if there is one, its replicas on the servers, and the servers asked.

    `doomed` are the servers that are to delete their replica anyway. `verified`: the servers have
    read their replicas from disk before they listed them.
    """

    handle: int
    chunk: Chunk | None
    listed: Mapping[int, ListedReplica]
    asked: frozenset[int]
    doomed: frozenset[int] = frozenset()
    verified: bool = False


@dataclass(frozen=True, slots=True)
class Servers:
    """The cluster, for the comparison: the zone of each live server, and the next handle.

    A server without a zone here is not alive.
    """

    zones: Mapping[int, str]
    next_handle: int
    tiers: Mapping[int, str] = field(default_factory=dict)
    machines: Mapping[int, str] = field(default_factory=dict)


def compare(row: Row, servers: Servers) -> Iterator[Found]:
    """Yield all problems of this handle."""
    if row.chunk is None:
        yield from _of_no_chunk(row, servers)
        return
    chunk = row.chunk
    good = serving(row)
    yield from filter(None, (_judge(row, chunk, server) for server in chunk.servers))
    yield from _redundancy(chunk, servers)
    if chunk.packing is None and not is_of_pack(chunk.handle):  # else see `master.check.bodies`
        if not good and not chunk.fresh:
            yield _about(chunk, Kind.LOST_CHUNK, "no replica of it can be read")
        yield from _damage(chunk, list(good.values()))
        yield from _differences(chunk, good)
    yield from _surplus(row, chunk)


def serving(row: Row) -> dict[int, ListedReplica]:
    """Return the replicas that can be read, at least in part, by their servers."""
    chunk, found = row.chunk, {}
    for server, replica in row.listed.items():
        if chunk is not None and server in chunk.servers:
            problem = _judge(row, chunk, server)
            is_unversioned = is_of_pack(row.handle) and replica.state != ReplicaState.JOINING
            is_readable = problem is None or problem.kind in _READABLE + _BEHIND * is_unversioned
            if is_readable and replica.state != ReplicaState.JOINING:
                found[server] = replica
    return found


def lost_blocks(replicas: list[ListedReplica]) -> int:
    """Return the blocks that are damaged in all these replicas."""
    return reduce(and_, (int.from_bytes(replica.damaged, "big") for replica in replicas))


def _about(chunk: Chunk, kind: Kind, text: str, server: int = 0, *, remedy: bool = False) -> Found:
    resync = ResyncChunk(chunk.handle, chunk.version, server) if remedy else None
    return about_chunk(kind, f"{chunk.about}: {text}", chunk, resync, server)


def _judge(row: Row, chunk: Chunk, server: int) -> Found | None:
    """Return the problem of the replica that this server should have, or None."""
    if server not in row.asked:
        text = f"chunkserver {server}, which has a replica, cannot be asked"
        return None if chunk.fresh else _about(chunk, Kind.UNREACHABLE_REPLICA, text, server)
    replica = row.listed.get(server)
    if replica is None:
        text = f"the replica on chunkserver {server} is missing"
        found = _about(chunk, Kind.MISSING_REPLICA, text, server, remedy=True)
        return None if chunk.fresh else found
    if chunk.fresh and replica.state == ReplicaState.JOINING:
        return None  # the first write replaces it
    if replica.disk_state == DiskState.DEAD or (row.verified and not replica.digest):
        text = f"the replica on chunkserver {server} cannot be read"
        return _about(chunk, Kind.MISSING_REPLICA, text, server, remedy=True)
    if replica.version > chunk.version:
        return _newer(chunk, replica, server)
    if replica.version < chunk.version:
        text = f"chunkserver {server} has version {replica.version} of {chunk.version}"
        return _about(chunk, Kind.STALE_REPLICA, text, server, remedy=True)
    if replica.state not in _SERVES:
        text = f"the replica on chunkserver {server} is {_state(replica)}"
        return _about(chunk, Kind.UNSETTLED_REPLICA, text, server, remedy=True)
    if replica.damaged_blocks:
        text = f"the replica on chunkserver {server} has {replica.damaged_blocks} damaged blocks"
        return _about(chunk, Kind.DAMAGED_REPLICA, text, server, remedy=True)
    if replica.disk_state != DiskState.WORKS:
        text = f"the replica on chunkserver {server} lies on a disk that has failed"
        return _about(chunk, Kind.FAILED_DISK, text, server)
    return None


def _newer(chunk: Chunk, replica: ListedReplica, server: int) -> Found:
    """The metadata are older than the data, so there is no repair."""
    text = f"chunkserver {server} has version {replica.version}, the map {chunk.version}"
    return _about(chunk, Kind.NEWER_REPLICA, text, server)


def _state(replica: ListedReplica) -> str:
    try:
        return ReplicaState(replica.state).name.lower()
    except ValueError:
        return f"in state {replica.state}"  # a state of a newer release


def _redundancy(chunk: Chunk, servers: Servers) -> Iterator[Found]:
    machines = len({servers.machines.get(s) or s for s in chunk.servers})
    if chunk.redundancy.lacks(machines):
        apart = f" on {counted(machines, 'machine')}" * (machines < len(chunk.servers))
        replicas = counted(len(chunk.servers), "replica")
        text = f"{replicas}{apart} where {chunk.redundancy.copies} are wanted"
        yield _about(chunk, Kind.TOO_FEW_COPIES, text)
    used = frozenset(servers.zones[s] for s in chunk.servers if s in servers.zones)
    living = sum(s in servers.zones for s in chunk.servers)
    tiers = [servers.tiers.get(s) for s in chunk.servers]
    eligible = (s for s in servers.zones if servers.tiers.get(s) in tiers)
    possible = min(living, len(frozenset(servers.zones[s] for s in eligible)))
    if len(used) < possible:
        text = f"its replicas are in {len(used)} zones where {possible} are possible"
        yield _about(chunk, Kind.SAME_ZONE, text)


def _damage(chunk: Chunk, serving: list[ListedReplica]) -> Iterator[Found]:
    """Report the ranges of blocks that are damaged on every serving replica, and so are lost."""
    if not serving:
        return
    longest = max(replica.length_bytes for replica in serving)
    for first, end in runs_in(lost_blocks(serving)):
        begin, stop = first * BLOCK_BYTES, min(end * BLOCK_BYTES, longest)
        yield Found(
            Kind.DAMAGED_RANGE,
            f"bytes {begin} to {stop} of chunk {chunk.handle:x} "
            f"(chunk {chunk.index} of inode {chunk.inode}) are damaged on every replica",
            inode=chunk.inode,
            offset=chunk.index * CHUNK_BYTES + begin,
            length_bytes=stop - begin,
            handle=chunk.handle,
        )


def _differences(chunk: Chunk, serving: Mapping[int, ListedReplica]) -> Iterator[Found]:
    """Report verified replicas of the same version with different contents.

    Their checksums all match; an old copy of a disk can cause this. If more than half of them
    agree, the others are wrong. Otherwise it is unknown which are right.
    """
    whole = {s: r for s, r in serving.items() if r.digest and not r.damaged_blocks}
    contents = Counter(map(_content, whole.values()))
    if len(contents) < 2:
        return
    [(most, count)] = contents.most_common(1)
    if 2 * count <= len(whole):
        text = f"its replicas have {len(contents)} different contents, and most of them none"
        yield _about(chunk, Kind.DIFFERING_REPLICA, text)
        return
    for server, replica in whole.items():
        if _content(replica) != most:
            text = f"the replica on chunkserver {server} has other contents than the {count} others"
            yield _about(chunk, Kind.DIFFERING_REPLICA, text, server, remedy=True)


def _content(replica: ListedReplica) -> tuple[int, int, str]:
    return replica.generation, replica.length_bytes, replica.digest


def _surplus(row: Row, chunk: Chunk) -> Iterator[Found]:
    """Report replicas on servers that should have none, except those that are still being made."""
    for server, replica in sorted(row.listed.items()):
        known = server in chunk.servers or server in row.doomed
        if known or replica.state == ReplicaState.JOINING:
            continue
        if replica.version > chunk.version:
            yield _newer(chunk, replica, server)
            continue
        text = f"chunkserver {server} has a replica (version {replica.version}) that is not wanted"
        found = _about(chunk, Kind.SURPLUS_REPLICA, text, server)
        yield _discarded(found, row.handle, server)


def _of_no_chunk(row: Row, servers: Servers) -> Iterator[Found]:
    for server, replica in sorted(row.listed.items()):
        if server in row.doomed:
            continue
        text = f"chunkserver {server} has a replica of chunk {row.handle:x}"
        if number_of(row.handle) >= servers.next_handle:
            text = f"{text}, a handle that was never given out: has the state gone back?"
            yield Found(Kind.FOREIGN_REPLICA, text, handle=row.handle, server=server)
            continue
        text = f"{text} ({replica.length_bytes} bytes), which is no part of any file"
        found = Found(Kind.UNKNOWN_REPLICA, text, handle=row.handle, server=server)
        yield _discarded(found, row.handle, server)


def _discarded(found: Found, handle: int, server: int) -> Found:
    return replace(found, remedy=Discard(handle, server))


# -- checking again


def same_moment(before: Row, after: Row) -> bool:
    """Whether the chunk and the versions of its replicas are the same in both checks."""
    return _signature(before) == _signature(after)


def _signature(row: Row) -> tuple[object, ...]:
    chunk = row.chunk
    replicas = [(s, r.version, r.state) for s, r in sorted(row.listed.items())]
    return (chunk and (chunk.version, chunk.servers, chunk.fresh), replicas, row.doomed)


def confirmed(before: Row, after: Row, servers: Servers) -> list[Found]:
    """Return the findings that both checks share, as the later one describes them."""
    seen = frozenset((f.kind, f.server, f.offset) for f in compare(before, servers))
    both = [f for f in compare(after, servers) if (f.kind, f.server, f.offset) in seen]
    written = _contents(before) != _contents(after)
    return [f for f in both if not (written and f.kind is Kind.DIFFERING_REPLICA)]


def _contents(row: Row) -> list[tuple[int, int, str]]:
    """Return the verified contents, which change while a client writes."""
    return [(s, r.length_bytes, r.digest) for s, r in sorted(row.listed.items())]
