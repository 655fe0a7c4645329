"""The dumps on the disk of a simulated leader, and the space there."""

from tests.simulation.cluster import SimCluster
from tests.support.scenarios import content, write_file

KIB = 1 << 10
DIRECTORY = "/data/snapshots"
DELETED = "dumps are deleted"


def finished(cluster: SimCluster, kind: str = "") -> list[str]:
    names = cluster.world.env(cluster.leader()).disk.list_directory(DIRECTORY)
    return [name for name in names if name.startswith(kind) and name.endswith(".dump")]


async def store_small_files(cluster: SimCluster, seeds: range) -> None:
    async with cluster.client() as client:
        for seed in seeds:
            await write_file(client, b"%d" % seed, content(seed, 15 * KIB), sync=True)


def leave_free(cluster: SimCluster, size_bytes: int) -> None:
    disk = cluster.world.disk(cluster.leader())
    disk.capacity_bytes += size_bytes - disk.free_bytes()
