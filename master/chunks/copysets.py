"""Keeps the chunks of a large cluster on few sets of servers (copysets). Pure.

Disks that fail together lose data only if they are the whole set of some chunk, so there should be
few sets. But each disk should share chunks with many others, since these repair it in parallel.

Every set has a pseudo-random rank, which depends only on its servers' ids. New chunks take sets of
such a low rank that a pair of servers is in about one. Repair and rebalancing complete the members
that stay with one of the `CHOICES` servers that give the lowest ranks. So the number of sets has a
bound, however many servers are replaced, and nothing has to be stored.

That bound grows with the square of the servers, so they are divided into cells. All this is only a
preference: callers fall back on any server rather than go without a copy or a zone. Each tier
counts as a cluster of its own here.
"""

import hashlib
import heapq
import math
from collections.abc import Iterable, Sequence
from functools import lru_cache
from typing import Protocol

from dfs.runtime import Random

SMALL_CLUSTER = 64  # up to so many servers, any set will do
CELL_MIN = 64  # servers in a cell, on average; it splits at twice as many
CHOICES = 3  # with fewer, single targets hold up the repair of a disk
COMPARED = 3  # sets of which a new chunk gets the one with most space
DRAWS_MAX = 32
_PAIR = 2
_RANKS = (1 << 61) - 1  # a prime


class Server(Protocol):
    @property
    def id(self) -> int: ...
    @property
    def zone(self) -> str: ...
    @property
    def machine(self) -> str: ...
    @property
    def free_bytes(self) -> int: ...


@lru_cache(maxsize=1 << 14)
def _token(server: int) -> int:
    return int.from_bytes(hashlib.sha256(b"%d" % server).digest()) % _RANKS


def _rank(servers: Iterable[Server]) -> int:
    return math.prod(_token(server.id) for server in servers) % _RANKS


def _cells(cluster_size: int) -> int:
    return 1 << max(0, (cluster_size // CELL_MIN).bit_length() - 1)


def cell_of(server: int, cluster_size: int) -> int:
    return _token(server) % _cells(cluster_size)


def _in_cell_of[S: Server](member: int, servers: Sequence[S], cluster_size: int) -> Sequence[S]:
    cells, cell = _cells(cluster_size), cell_of(member, cluster_size)
    return servers if cells == 1 else [s for s in servers if _token(s.id) % cells == cell]


def apart[S: Server](members: Sequence[S], servers: Sequence[S]) -> list[S]:
    """The servers on other machines than the members, and if possible in other zones."""
    machines, zones = {m.machine or m.id for m in members}, {m.zone for m in members}
    others = [server for server in servers if (server.machine or server.id) not in machines]
    return [server for server in others if server.zone not in zones] or others


def completing[S: Server](
    members: Sequence[S], candidates: Sequence[S], cluster_size: int
) -> Sequence[S]:
    """The candidates that should join these members. Not empty if there are any candidates."""
    if cluster_size <= SMALL_CLUSTER or not members:
        return candidates
    near = _in_cell_of(min(m.id for m in members), candidates, cluster_size) or candidates
    return near if len(members) < _PAIR else _lowest(members, near, CHOICES)


def _lowest[S: Server](members: Sequence[S], candidates: Sequence[S], count: int) -> list[S]:
    rank = _rank(members)
    return heapq.nsmallest(count, candidates, key=lambda server: rank * _token(server.id) % _RANKS)


def draw[S: Server](
    servers: Sequence[S], copies: int, cluster_size: int, random: Random
) -> list[S]:
    """A set for a new chunk, probably one with much free space. Empty if none is found."""
    found: list[list[S]] = []
    for _ in range(DRAWS_MAX if servers else 0):
        first = servers[random.randrange(len(servers))]
        if members := _set_with(
            first, _in_cell_of(first.id, servers, cluster_size), copies, random
        ):
            found.append(members)
        if len(found) == COMPARED:
            break

    def score(members: list[S]) -> float:
        return math.prod(member.free_bytes for member in members) * (0.5 + random.random())

    return max(found, key=score, default=[])


def _set_with[S: Server](first: S, cell: Sequence[S], copies: int, random: Random) -> list[S]:
    """The second member is any, the third gives a low rank, and these three determine the rest."""
    members = [first]
    while len(members) < copies:
        candidates = apart(members, cell)
        if len(members) == _PAIR and candidates:
            rank, low = _rank(members), _RANKS // len(candidates)
            candidates = [c for c in candidates if rank * _token(c.id) % _RANKS <= low]
        elif len(members) > _PAIR:
            candidates = _lowest(members, candidates, 1)
        if not candidates:
            return []
        members.append(candidates[random.randrange(len(candidates))])
    return members
