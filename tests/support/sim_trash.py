"""Users and waiting, for tests of the trash on a simulated cluster."""

from dfs.client import Client
from dfs.messages.common import Credentials
from tests.simulation.cluster import SimCluster

ALICE, BOB = Credentials(1000, 1000), Credentials(1001, 1001)


async def until_kept(cluster: SimCluster, client: Client) -> None:
    await cluster.until_registered(client, min(len(cluster.chunkservers), 3))
