"""Programs that ask for free space all the time do not have the leader asked each time."""

from pathlib import Path

from dfs.client.client import SPACE_S
from dfs.layout import ROOT_INODE
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate


def test_free_space_is_looked_up_once_a_second(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as client:
            await cluster.until_registered(client, 3)
            first = await client.stat_fs(ROOT_INODE)
            assert await client.stat_fs(ROOT_INODE) is first
            await cluster.world.clock.sleep(SPACE_S)
            later = await client.stat_fs(ROOT_INODE)
            assert later is not first
            assert later.total_bytes == first.total_bytes

    simulate(tmp_path, scenario)
