"""For which mounts the servers of a machine wait when it shuts down."""

import subprocess
from collections.abc import Awaitable, Callable, Sequence
from pathlib import Path

import pytest
import trio

from dfs.cli.operators.linger import GATHER_S, NO_LEADER_S, linger, settings_by_shard, settings_of
from dfs.client import open_client
from dfs.errors import Failure
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate

TIMEOUT_S, MOUNTED_S = 30.0, 15.0
REMOTE, LOCAL = "laptop pid 7 /mnt/dfs", "one pid 7 /mnt/a b"


async def nothing(_: SimCluster) -> None: ...


def waits(
    tmp_path: Path,
    client: str,
    hosts: Sequence[str] = ("one",),
    before: Callable[[SimCluster], Awaitable[None]] = nothing,
    mounted_s: float = MOUNTED_S,
) -> list[tuple[float, list[str]]]:
    """For each of the hosts, which shut down together: how long it waits, and for whom in vain."""
    found = []

    async def shut_down(cluster: SimCluster, host: str) -> None:
        env = cluster.world.env(host)
        began = env.clock.monotonic()
        left = await linger(env, cluster.client_config(), host, TIMEOUT_S)
        found.append((env.clock.monotonic() - began, left))

    async def scenario(cluster: SimCluster) -> None:
        env = cluster.world.env("client")
        async with (
            trio.open_nursery() as nursery,
            open_client(env, cluster.client_config(), client, sync=False) as mount,
        ):
            await cluster.until_registered(mount, 3)
            await before(cluster)
            for host in hosts:
                nursery.start_soon(shut_down, cluster, host)
            await env.clock.sleep(mounted_s)

    simulate(tmp_path, scenario)
    return found


def about(seconds: float) -> tuple[object, list[str]]:
    return pytest.approx(seconds, abs=1.5), []


@pytest.mark.three_masters
def test_a_single_machine_waits_only_for_its_own_mounts(tmp_path: Path) -> None:
    assert waits(tmp_path, REMOTE) == [about(GATHER_S)]
    assert waits(tmp_path, LOCAL) == [about(MOUNTED_S)]


def test_machines_that_shut_down_together_wait_for_all_mounts(tmp_path: Path) -> None:
    assert waits(tmp_path, REMOTE, ("one", "two")) == [about(MOUNTED_S)] * 2


def test_nobody_waits_for_a_gateway(tmp_path: Path) -> None:
    assert waits(tmp_path, "web gateway, pid 7, 0.0.0.0:443", ("one", "two")) == [about(0)] * 2


def test_a_mount_that_stays_is_named_when_the_time_is_over(tmp_path: Path) -> None:
    found = waits(tmp_path, LOCAL, mounted_s=2 * TIMEOUT_S)
    assert found == [(about(TIMEOUT_S)[0], [LOCAL])]


@pytest.mark.parametrize("lost", ["master-3", "chunkserver-3"])
def test_a_machine_waits_for_all_mounts_while_a_server_is_away(
    tmp_path: Path, lost: str, expected_logs: ExpectedLogs
) -> None:
    async def before(cluster: SimCluster) -> None:
        cluster.world.crash(lost)
        await cluster.world.clock.sleep(6)

    expected_logs("")
    assert waits(tmp_path, REMOTE, before=before) == [about(MOUNTED_S)]


def test_the_files_of_both_servers_name_the_cluster(tmp_path: Path) -> None:
    subprocess.run([Path(__file__).parents[3] / "packaging/configure", tmp_path], check=True)
    missing, *files = (f"{tmp_path}/{name}.toml" for name in ("no", "master-1", "chunkserver-1"))
    for file in files:
        settings = settings_of([missing, file])
        assert settings.masters == ("master-1:7001", "master-2:7001", "master-3:7001")
        assert settings.limits.retry_for_s == NO_LEADER_S
    with pytest.raises(Failure, match="no such file; name that of a master"):
        settings_of([missing])


def test_each_shard_of_the_machine_counts_once(tmp_path: Path) -> None:
    subprocess.run([Path(__file__).parents[3] / "packaging/configure", tmp_path], check=True)
    for name in ("master-2.toml", "chunkserver-2.toml"):
        (tmp_path / name).write_text("shard = 4\n" + (tmp_path / name).read_text())
    (tmp_path / "master-3.toml").write_text("half written")
    files = sorted(map(str, tmp_path.glob("*-?.toml")))
    assert [settings.shard for settings in settings_by_shard(files)] == [0, 4]
