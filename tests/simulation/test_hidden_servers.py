"""Chunkservers that run but cannot be reached count as dead until they can be reached again."""

from pathlib import Path

import pytest

from dfs.admin.chunkservers import joined
from dfs.messages.cluster import ClusterStatus
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import Knobs, SimCluster
from tests.support.scenarios import content, read_file, simulate, until, write_file

DATA = content(1, 300_000)


@pytest.fixture(autouse=True)
def _lines_are_expected(expected_logs: ExpectedLogs) -> None:
    expected_logs("chunkserver")


def states(status: ClusterStatus) -> list[str]:
    return [server.state for server in joined(status, None)]


def test_a_server_behind_a_firewall_is_replaced_and_may_return(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 4)
            await write_file(client, b"before", DATA, sync=True)
            held = next(n for n in cluster.chunkservers if cluster.replicas(n))
            cluster.world.shut(f"chunkserver-{held}")
            status = await until(cluster, client, lambda s: "OUT OF REACH" in states(s))
            (hidden,) = (server for server in status.servers if not server.alive)
            assert hidden.id == held
            assert f"chunkserver-{held}:7000 did not accept a connection" in hidden.problem
            await write_file(client, b"meanwhile", DATA, sync=True)
            await until(cluster, client, lambda s: s.under_replicated == 0)
            cluster.world.reopen(f"chunkserver-{held}")
            await cluster.until_registered(client, 4)
            assert await cluster.until_redundant(60)
            for name in (b"before", b"meanwhile"):
                assert await read_file(client, name) == DATA

    simulate(tmp_path, scenario, knobs=Knobs(repair_grace_s=5.0), chunkservers=4)


def test_a_server_that_restarts_is_not_taken_for_a_hidden_one(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            for _ in range(20):
                cluster.world.restart("chunkserver-2")
                await cluster.world.clock.sleep(1.3)
            status = await until(cluster, client, lambda s: all(x.alive for x in s.servers))
            assert not any(server.problem for server in status.servers)

    simulate(tmp_path, scenario)


def test_a_leader_that_can_connect_to_no_server_blames_none(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            for n in cluster.chunkservers:
                cluster.world.shut(f"chunkserver-{n}")
            await cluster.world.clock.sleep(60)
            status = await until(cluster, client, lambda s: s.master > 0)
            assert all(server.alive for server in status.servers)

    simulate(tmp_path, scenario)
