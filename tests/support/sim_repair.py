"""Repair scenarios on a whole simulated cluster."""

from collections.abc import Awaitable, Callable
from pathlib import Path

from dfs.client import Client
from dfs.messages.metadata import ChunkLocation
from tests.simulation.cluster import SYNC_CHUNKS, Knobs, SimCluster
from tests.simulation.world import World

Scenario = Callable[[SimCluster, Client], Awaitable[None]]


def simulate(
    directory: Path, servers: int, scenario: Scenario, seed: int = 1, knobs: Knobs = SYNC_CHUNKS
) -> None:
    """Run the scenario with one master. All data is in chunks, and committed once it is closed."""
    world = World(seed)

    async def main() -> None:
        cluster = SimCluster(world, directory, masters=1, chunkservers=servers, knobs=knobs)
        await cluster.start()
        await cluster.until_leader()
        async with cluster.client() as client:
            await cluster.until_registered(client, servers)
            await scenario(cluster, client)
            cluster.check_invariants()

    world.run(main)


async def located(client: Client, inodes: list[int]) -> list[ChunkLocation]:
    return [c for i in inodes for c in (await client.chunk_map(i, 0, 8)).chunks]
