"""Which reads are noted as access times."""

from pathlib import Path

from dfs.client.access_times import Policy
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import make, mkdir


def test_nodiratime_is_about_directories_alone(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as client:
            file, directory = await make(client, b"f"), await mkdir(client, b"d")
            times = client.access_times
            times.policy = Policy.STRICT
            noted = []
            for times.of_directories in (False, True):
                for inode in (file, directory):
                    before = await client.attributes(inode)
                    await cluster.world.clock.sleep(0.1)
                    times.note(inode)
                    noted.append((await client.attributes(inode)).atime_ns > before.atime_ns)
            assert noted == [True, False, True, True]

    simulate(tmp_path, scenario)
