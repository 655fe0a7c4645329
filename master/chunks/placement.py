"""Chooses the servers for a new chunk's replicas.

This is one pure decision: which of the known chunkservers get the next chunk, in the order of the
chain. No machine gets two replicas, even if the chunk then has too few.

Different zones come first, then servers without a tier, then those that are not slow, then
free space and recent load. The caller knows which servers are alive, and remembers what they were
given. `repair_plan` chooses the place for a copy of an existing chunk. `capacity` computes how much
data can be placed at all; since chunks overflow into tiers, these count.
"""

from collections.abc import Collection, Iterable, Sequence
from dataclasses import dataclass

from dfs.layout import CHUNK_BYTES


@dataclass(frozen=True, slots=True)
class Candidate:
    """A chunkserver that could take a replica."""

    server: int
    zone: str
    free_bytes: int
    recent: int  # chunks that it was given lately
    is_slow: bool = False  # all its disks with free space are
    has_tier: bool = False  # it is meant for packs
    machine: str = ""  # "": one of its own


def score(candidate: Candidate, jitter: float) -> float:
    """Higher is better: free space, divided by the recently promised chunks, with a random factor.

    `jitter` is in [0, 1). Without it, equal servers would always have the same order, and one of
    them would be the primary of every chunk.
    """
    return candidate.free_bytes / (candidate.recent + 1) * (0.5 + jitter)


def choose(
    candidates: Sequence[Candidate],
    count: int,
    avoid: Collection[int],
    jitters: Sequence[float],
) -> tuple[int, ...]:
    """Up to `count` server ids, the primary first; fewer if there are not enough servers.

    `jitters` has a number in [0, 1) for each candidate. Servers in `avoid` are left out, because
    they have just failed the client.
    """
    has_slow, has_tiers = any(c.is_slow for c in candidates), any(c.has_tier for c in candidates)
    ranked = sorted(
        (c for c in zip(candidates, jitters, strict=True) if c[0].server not in avoid),
        key=lambda c: (
            has_tiers and (c[0].has_tier or c[0].free_bytes < CHUNK_BYTES),
            has_slow and _is_second_best(c[0]),
            -score(*c),
            c[0].server,
        ),
    )
    apart = one_per_machine(c for c, _ in ranked)
    chosen: list[Candidate] = []
    zones: list[str] = []
    for candidate in apart:
        if candidate.zone not in zones:
            chosen.append(candidate)
            zones.append(candidate.zone)
    chosen += [c for c in apart if c not in chosen]
    return tuple(c.server for c in chosen[:count])


def one_per_machine(candidates: Iterable[Candidate]) -> list[Candidate]:
    """The first one of each machine, in the same order."""
    first: dict[str | int, Candidate] = {}
    for candidate in candidates:
        first.setdefault(candidate.machine or candidate.server, candidate)
    return list(first.values())


def _is_second_best(candidate: Candidate) -> bool:
    """A slow server is no worse than one that is about to be full."""
    return candidate.is_slow or candidate.free_bytes < (candidate.recent + 1) * CHUNK_BYTES


def capacity(spaces: Collection[int], copies: int, fewest: int) -> int:
    """How many bytes of files fit into machines with these capacities.

    No machine takes two copies of a chunk. If too few have space for `copies`, chunks get fewer,
    but not less than `fewest`.
    """
    found, left = 0, list(spaces)
    for count in range(copies, fewest - 1, -1):
        size = _with_copies(left, count)
        found += size
        left = [max(0, space - size) for space in left]
    return found


def _with_copies(spaces: Collection[int], copies: int) -> int:
    """The same with exactly `copies` copies of each byte.

    The largest machines may have more space than the others have for the remaining copies.
    """
    largest = sorted(spaces, reverse=True)
    return min(sum(largest[full:]) // (copies - full) for full in range(copies))
