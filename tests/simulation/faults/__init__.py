"""The kinds of faults: each strikes, lasts, and ends by itself.

`KINDS` has them by name: `await KINDS[name].strike(arena, chance)`, with all choices drawn from
`chance`. One module per family: what is struck.
"""

from tests.simulation.faults import (
    chunkservers,
    clients,
    clocks,
    cluster,
    disk_caches,
    disks,
    links,
    losses,
    masters,
    operations,
    packs,
    sick_chunkservers,
    sick_masters,
    sick_reads,
    snapshots,
)
from tests.simulation.faults.kinds import KINDS, Kind, of_families

__all__ = [
    "KINDS",
    "Kind",
    "chunkservers",
    "clients",
    "clocks",
    "cluster",
    "disk_caches",
    "disks",
    "links",
    "losses",
    "masters",
    "of_families",
    "operations",
    "packs",
    "sick_chunkservers",
    "sick_masters",
    "sick_reads",
    "snapshots",
]
