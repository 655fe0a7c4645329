"""All masters can be replaced while clients and chunkservers run with old configurations."""

from pathlib import Path

import pytest

from dfs.client import Client
from dfs.messages.cluster import AddMaster, RemoveMaster
from dfs.rules.levels import HIGHEST
from master.raft import formats
from master.store import META
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import content, read_file, simulate, write_file

DATA = content(1, 100_000)
LEARNT_S = 12.0  # clients ask four times in the life of a session, chunkservers more often


async def exchange_all(cluster: SimCluster, operator: Client) -> None:
    """Add three masters, remove and stop the first three."""
    for number in list(cluster.masters):
        new = await cluster.start_master()
        await operator.cluster_call(AddMaster(new, cluster.masters[new]))
        await operator.cluster_call(RemoveMaster(number))
        cluster.forget_master(number)
        await cluster.world.clock.sleep(LEARNT_S)
        cluster.world.crash(f"master-{number}")
        await cluster.until_leader()


@pytest.mark.seeds(0)
def test_clients_and_servers_follow_masters_that_their_configuration_does_not_name(
    tmp_path: Path, seed: int, expected_logs: ExpectedLogs
) -> None:
    expected_logs("chunkserver-|operator: |master-")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("operator") as operator:
            await cluster.until_registered(operator, 3)
            await write_file(operator, b"before", DATA, sync=True)
            await exchange_all(cluster, operator)
            for number in cluster.chunkservers:
                cluster.world.restart(f"chunkserver-{number}")
            await cluster.until_registered(operator, 3)
            await write_file(operator, b"after", DATA, sync=True)
            for name in (b"before", b"after"):
                assert await read_file(operator, name) == DATA
            for server in cluster.running.values():  # they got the level with the state
                assert server.tables.get(META, b"format") == formats.format_at(HIGHEST)

    simulate(tmp_path, scenario, seed)


@pytest.mark.seeds(0)
def test_clients_and_servers_follow_masters_that_move(
    tmp_path: Path, seed: int, expected_logs: ExpectedLogs
) -> None:
    """One after the other. Nobody but the master itself is told its new address."""
    expected_logs("chunkserver-|client|master-")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"before", DATA, sync=True)
            for number in list(cluster.masters):
                cluster.world.crash(f"master-{number}")
                cluster.masters[number] = f"master-{number}:7100"
                cluster.world.restart(f"master-{number}")
                await cluster.world.clock.sleep(12)
            await write_file(client, b"after", DATA, sync=True)
            await cluster.until_registered(client, 3)
            for name in (b"before", b"after"):
                assert await read_file(client, name) == DATA

    simulate(tmp_path, scenario, seed)
