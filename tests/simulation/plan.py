"""The plan of a run: everything that its seed decides before the run begins.

A `Plan` is only data. To shrink a failing run, `shrink` makes a smaller plan (fewer strikes, fewer
clients, less time) and runs that. A strike is a planned fault. Each has its own random source, so
that removing one does not change the others.
"""

import math
from dataclasses import dataclass

from tests.simulation.cluster import Knobs

# What the knobs of plans are made from. Recorded plans and the seeds of mutants depend on these
# values. Faults replace disks without an operator; a seed draws `small_files` and `sync` anew.
BASE_KNOBS = Knobs(raft_heartbeat_s=0.1, small_files=False, sync=True, accept_empty_disks=True)


@dataclass(frozen=True, slots=True)
class Strike:
    """One fault: `kind` (of `faults.KINDS`) begins at `at_s` after the workload did."""

    at_s: float
    kind: str
    chance: int  # seed of its own draws


@dataclass(frozen=True)
class Packing:
    """How a run packs. The operator (`archivist`) chooses among these forms."""

    codes: tuple[tuple[int, int], ...] = ((0, 0),)  # k and m; (0, 0) is `auto`
    tier: tuple[int, ...] = ()  # the chunkservers that have one
    key: bool = False
    bucket: bool = False  # only with a key
    orders_per_s: float = 0.3
    dump_at_s: float | None = None  # the cluster is at last founded anew from a dump of that time


@dataclass(frozen=True)
class Plan:
    """One run. `clients` work for `seconds` of virtual time, the strikes fall meanwhile."""

    seed: int
    profile: str
    masters: int = 3
    chunkservers: int = 3
    clients: int = 2
    seconds: float = 60.0
    knobs: Knobs = BASE_KNOBS
    workloads: tuple[str, ...] = ()
    strikes: tuple[Strike, ...] = ()
    stall_max_s: float = math.inf  # the longest allowed time for a call
    sessions_end: bool = False  # clients may be away for longer than their leases last
    packing: Packing | None = None
    mirror: bool = False  # whether a second site follows the cluster
    credential: str = ""  # clients work in a volume: as "root", as one "user", or "squashed"
    shards: int = 1  # the cluster is shard 0 of so many
    mount_lanes: bool = False  # whether the clients read as mounts do
