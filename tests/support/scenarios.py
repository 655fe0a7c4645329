"""Running a scenario on a fresh simulated cluster, with whole files and its status."""

import random
from collections.abc import Awaitable, Callable
from pathlib import Path

from dfs.client import Client
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.common import ROOT
from dfs.messages.operations import Create
from tests import master_count
from tests.simulation.cluster import Knobs, SimCluster
from tests.simulation.world import World

Scenario = Callable[[SimCluster], Awaitable[None]]


def simulate(
    directory: Path,
    scenario: Scenario,
    seed: int = 1,
    knobs: Knobs | None = None,
    chunkservers: int = 3,
    masters: int | None = None,
    *,
    kind: type[SimCluster] | None = None,
) -> World:
    """Run the scenario on a fresh cluster; the world, for its trace.

    Without a `kind`, `SimCluster` is looked up at each call, since some tests replace it here.
    """
    world = World(seed)

    async def main() -> None:
        cluster = (kind or SimCluster)(
            world,
            directory,
            knobs=knobs or Knobs(),
            chunkservers=chunkservers,
            masters=masters or master_count.default,
        )
        await cluster.start(leader_first=masters is None and master_count.default == 1)
        await cluster.until_leader()
        await scenario(cluster)

    world.run(main)
    if masters is None:
        master_count.check_faults(world.chronicle)
    return world


def content(seed: int, length_bytes: int) -> bytes:
    return random.Random(seed).randbytes(length_bytes)


async def write_file(client: Client, name: bytes, data: bytes, *, sync: bool = False) -> int:
    file = await client.create_file(Create(client.root_inode, name, 0o644, False, ROOT))
    for at in range(0, len(data), 128 << 10):
        await file.write(at, data[at : at + (128 << 10)])
    if sync:
        await file.sync()
    await file.close()
    return file.inode


async def read_file(client: Client, name: bytes) -> bytes:
    attributes = await client.lookup(client.root_inode, name)
    file = await client.open_file(attributes.inode, ROOT, write=False)
    data = bytes(await file.read(0, attributes.size_bytes))
    await file.close()
    return data


async def names(client: Client) -> list[bytes]:
    page = await client.read_directory(client.root_inode, 0, 1000)
    assert page.complete
    return sorted(e.name for e in page.entries if e.name not in (b".", b".."))


async def until(
    cluster: SimCluster, client: Client, holds: Callable[[ClusterStatus], bool]
) -> ClusterStatus:
    """Ask the leader until it says so; what it said."""
    until_s = cluster.world.clock.monotonic() + 60.0
    while True:
        status: ClusterStatus = await client.cluster_call(GetClusterStatus())
        if status.leader == status.master and holds(status):
            return status
        assert cluster.world.clock.monotonic() < until_s, status
        await cluster.world.clock.sleep(0.1)
