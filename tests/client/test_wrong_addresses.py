"""Configurations that name another cluster, or addresses where no master serves."""

from dataclasses import replace
from functools import partial
from pathlib import Path

import pytest

from dfs.client import open_client
from dfs.config import Master
from dfs.errors import Failure
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.simulation.world import World
from tests.support.scenarios import simulate


def test_a_client_of_another_cluster_is_told_both_names(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """It works all the same, as it did before names were compared."""
    expected_logs("belongs to the cluster")

    async def scenario(cluster: SimCluster) -> None:
        env, config = cluster.world.env("b"), replace(cluster.client_config(), cluster="home")
        async with open_client(env, config, "b") as client:
            told = client.shared.sessions.other_cluster
            assert "belongs to the cluster 'sim', the configuration says 'home'" in told

    simulate(tmp_path, scenario)


def test_a_chunkserver_among_the_masters_is_named_or_skipped(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        env, config = cluster.world.env("b"), cluster.client_config()
        wrong = cluster.chunkservers[2]
        with pytest.raises(Failure, match=f"{wrong} is no master but chunkserver-2"):
            async with open_client(env, replace(config, masters=(wrong,)), "b"):
                pass
        for _ in range(4):  # in another order each time
            async with open_client(env, replace(config, masters=(wrong, *config.masters)), "b"):
                pass

    simulate(tmp_path, scenario)


def test_a_chunkserver_says_that_its_master_is_none(
    tmp_path: Path, expected_logs: ExpectedLogs, caplog: pytest.LogCaptureFixture
) -> None:
    expected_logs("is no master but chunkserver-2")

    async def scenario(cluster: SimCluster) -> None:
        cluster.chunkservers[4] = "chunkserver-4:7000"
        cluster._configured[4] = (cluster.chunkservers[2],)
        await cluster.world.start("chunkserver-4", partial(cluster._run_chunkserver, 4))
        await cluster.world.clock.sleep(5)

    simulate(tmp_path, scenario)
    assert caplog.text.count("is no master") == 1


class Misnamed(SimCluster):
    """Its third master has the name of another cluster in its configuration."""

    def _master_config(self, n: int) -> Master:
        config = super()._master_config(n)
        return replace(config, cluster="smi") if n == 3 else config


def test_a_master_of_another_name_is_pointed_out(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("configuration names the cluster")
    expected_logs("belongs to cluster")  # the misnamed one may lead
    world = World(1)

    async def main() -> None:
        cluster = Misnamed(world, tmp_path)
        await cluster.start()
        await world.clock.sleep(5)
        assert cluster.leader()

    world.run(main)
