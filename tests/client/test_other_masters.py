"""A configured master that is none of this cluster's: replaced, or with another key."""

from dataclasses import replace
from pathlib import Path

import pytest
import trio

from dfs.client import open_client
from dfs.config import Rpc
from dfs.errors import Code, Failure
from dfs.net.rpc import Endpoint, Identity, serve
from dfs.runtime import Env
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import Knobs, SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import exists, make, mkdir

pytestmark = pytest.mark.three_masters

OTHER_KEY = b"the key of another cluster"
STRANGER = "stranger:7000"


async def run_stranger(
    env: Env, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
) -> None:
    endpoint = Endpoint(env, OTHER_KEY, Identity("master", 9, ""), Rpc())
    await serve(endpoint, STRANGER, {}, task_status=task_status)


def test_a_mount_goes_on_though_one_of_its_masters_does_not_take_its_key(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """It looks for the leader there, too, when the network fails for a moment."""
    expected_logs("refused|not kept alive|heartbeat|is silent")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        await world.start("stranger", run_stranger)
        config = cluster.client_config()
        config = replace(config, masters=(*config.masters, STRANGER))
        async with (
            cluster.client("a", sync=False) as one,
            open_client(world.env("b"), config, "b", sync=False) as two,
        ):
            directory = await mkdir(two, b"d")
            await clock.sleep(1)
            await make(two, b"first", directory)  # it is ours now
            for name in cluster.running:
                world.partition("b", name)
            await make(two, b"x", directory)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(two.commit)
                await clock.sleep(15)  # long enough to have been everywhere
                world.heal(reset=True)
            await make(two, b"y", directory)
            assert await exists(one, b"x", directory)

    simulate(tmp_path, scenario, knobs=Knobs(session_ttl_s=30))


@pytest.mark.long_except("2")
@pytest.mark.parametrize("seed", [2, 3, 4])
def test_a_busy_mount_waits_for_its_masters_though_one_address_has_another_key(
    tmp_path: Path, expected_logs: ExpectedLogs, seed: int
) -> None:
    """While all of its masters are down its calls take turns in moving on to the next address: one
    of them comes to that one each time."""
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        await world.start("stranger", run_stranger)
        config = cluster.client_config()
        config = replace(config, masters=(*config.masters, STRANGER))
        async with open_client(world.env("b"), config, "b", sync=False) as client:
            directory = await mkdir(client, b"d")
            await clock.sleep(1)
            await make(client, b"first", directory)  # it is ours now
            masters = list(cluster.running)
            for name in masters:
                world.crash(name)
            await make(client, b"x", directory)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(client.commit)
                for number in range(6):
                    nursery.start_soon(make, client, b"%d" % number)
                await clock.sleep(25)
                for name in masters:
                    world.restart(name)
            assert await exists(client, b"x", directory)

    simulate(tmp_path, scenario, seed, knobs=Knobs(session_ttl_s=60))


def test_who_has_the_wrong_key_is_told_so_at_once_though_a_master_is_down(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("refused|lost|peer was silent")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        world.crash("master-1")
        key_file = tmp_path / "other key"
        key_file.write_bytes(OTHER_KEY)
        config = replace(cluster.client_config(), key_file=str(key_file))
        began = clock.monotonic()
        with pytest.raises(Failure) as caught:
            async with open_client(world.env("b"), config, "b"):
                pass
        assert caught.value.code is Code.UNAUTHENTICATED
        assert clock.monotonic() - began < 5

    simulate(tmp_path, scenario)
