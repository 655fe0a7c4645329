"""Planted faults: each takes away one protection of the real code, and the simulator must find it.

`CATALOGUE` has them all by name. A mutant that no run finds shows a property that no check states.
Their own modules, by area, register them when they are imported.
"""

from __future__ import annotations

from tests.simulation.mutants import (
    agreement,
    busy_peers,
    chunks,
    clients,
    disk_cache,
    durability,
    fan_out,
    frames,
    leases,
    locks,
    lost_sessions,
    machines,
    metadata,
    mount_lanes,
    overlays,
    packs,
    prefetching,
    processes,
    raft,
    replicas,
    seeks,
    sessions,
    shards,
    sick_chunkservers,
    sick_masters,
    sick_reads,
    snapshots,
    tenants,
    writing,
)
from tests.simulation.mutants.kinds import CATALOGUE, Mutant

__all__ = [
    "CATALOGUE",
    "Mutant",
    "agreement",
    "busy_peers",
    "chunks",
    "clients",
    "disk_cache",
    "durability",
    "fan_out",
    "frames",
    "leases",
    "locks",
    "lost_sessions",
    "machines",
    "metadata",
    "mount_lanes",
    "overlays",
    "packs",
    "prefetching",
    "processes",
    "raft",
    "replicas",
    "seeks",
    "sessions",
    "shards",
    "sick_chunkservers",
    "sick_masters",
    "sick_reads",
    "snapshots",
    "tenants",
    "writing",
]
