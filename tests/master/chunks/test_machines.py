"""Several chunkservers on each machine: real masters and fake servers, on the virtual clock."""

from pathlib import Path

import pytest

from dfs.config import MasterLimits
from dfs.errors import Failure
from dfs.layout import CHUNK_BYTES
from dfs.messages.cluster import GetClusterStatus
from dfs.rules.levels import OURS, Release
from master.state.level import level_at_least
from tests.conftest import ExpectedLogs
from tests.master.chunks.fake_servers import FakeCluster, FakeWriter, servers_of
from tests.simulation.world import World
from tests.support.fake_repair import DRAINING, Scenario, set_mode, status

LIMITS = MasterLimits(repair_grace_s=3.0, deletion_grace_s=2.0, repair_rejoin_s=1.0)


@pytest.fixture(autouse=True)
def _killed_servers(expected_logs: ExpectedLogs) -> None:
    expected_logs("during the handshake|lost the connection")


def simulate(directory: Path, scenario: Scenario, machines: str, release: Release = OURS) -> None:
    """A letter for each server's machine, "-" for none. All are in one zone."""
    world = World(1)

    async def main() -> None:
        cluster = FakeCluster(world, directory, "z" * len(machines), limits=LIMITS)
        for server, name in zip(cluster.servers.values(), machines, strict=True):
            server.machine, server.disk_bytes = name.strip("-"), 20 * CHUNK_BYTES
        cluster.servers[len(machines)].release = release
        await cluster.start()
        await cluster.until(lambda: level_at_least(cluster.leader().tables, release.level))
        async with cluster.client() as writer:
            await scenario(cluster, writer)

    world.run(main)


async def layouts(writer: FakeWriter) -> set[str]:
    """The machines of each chunk."""
    servers, chunks = writer.cluster.servers, await writer.chunks()
    return {"".join(sorted(servers[s].machine for s in servers_of(c))) for c in chunks}


async def rename(cluster: FakeCluster, machines: str) -> None:
    for server, name in zip(cluster.servers.values(), machines, strict=True):
        server.machine = name
        cluster.kill(server.id, power_loss=False)
        await cluster.back(server.id)


def test_the_copies_of_a_dead_machine_do_not_go_to_the_two_others(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        await writer.make(4)
        cluster.kill(5, 6)
        await cluster.world.clock.sleep(12)
        assert await layouts(writer) == {"abc"}
        assert (await status(writer)).stuck
        await writer.make(4)
        assert await layouts(writer) == {"ab"}
        await cluster.back(5, 6)
        await cluster.world.clock.sleep(5)
        assert await layouts(writer) == {"abc"}

    simulate(tmp_path, scenario, "aabbcc")


def test_one_machine_is_too_few_for_a_write(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster, _: FakeWriter) -> None:
        servers = cluster.leadership().chunkservers
        with pytest.raises(Failure, match='all 3 chunkservers have `machine = "a"`: ') as raised:
            servers.place(1, ())
        assert raised.value.retryable  # mounts keep their data until that is corrected
        assert servers.space() == (0, 0)

    simulate(tmp_path, scenario, "aaa")


def test_a_server_to_be_avoided_is_better_than_a_second_one_of_a_machine(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster, _: FakeWriter) -> None:
        servers = cluster.leadership().chunkservers
        assert {chain[1:] for chain in servers.place(10, (4,))} == {(4,)}
        assert not servers.can_place_without((4,))

    simulate(tmp_path, scenario, "aaab")


@pytest.mark.parametrize("how", ["drained", "dead"])
def test_a_server_is_replaced_within_its_machine(tmp_path: Path, how: str) -> None:
    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        assert any(1 in servers_of(chunk) for chunk in await writer.make(6))
        if how == "dead":
            cluster.kill(1)
        else:
            await set_mode(writer, 1, DRAINING)
        await cluster.world.clock.sleep(14)
        assert all(2 in servers_of(chunk) for chunk in await writer.chunks())
        assert await layouts(writer) == {"abc"}

    simulate(tmp_path, scenario, "aabbcc")


def test_an_empty_server_is_filled_from_its_own_machine(tmp_path: Path) -> None:
    """The fullest server is on another one, and has nothing that it may give."""

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        cluster.servers[2].disk_bytes, cluster.servers[4].disk_bytes = 0, 10 * CHUNK_BYTES
        await cluster.world.clock.sleep(2)
        await writer.make(8)
        cluster.servers[2].disk_bytes = 20 * CHUNK_BYTES
        await cluster.until(lambda: len(cluster.servers[1].replicas) <= 5)
        assert await layouts(writer) == {"abc"}

    simulate(tmp_path, scenario, "aabc")


def test_copies_are_parted_once_their_servers_name_a_machine(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        assert any({1, 2} < set(servers_of(chunk)) for chunk in await writer.make(6))
        await rename(cluster, "aabc")
        await cluster.world.clock.sleep(8)
        assert await layouts(writer) == {"abc"}

    simulate(tmp_path, scenario, "----")


def test_a_writer_cannot_drop_all_other_machines(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        await writer.make()
        await rename(cluster, "aab")
        assert sorted(servers_of(await writer.drop(await writer.chunk(), 3))) == [1, 2, 3]
        assert sorted(servers_of(await writer.drop(await writer.chunk(), 2))) == [1, 3]

    simulate(tmp_path, scenario, "---")


def test_a_resync_cannot_drop_all_other_machines(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("has lost its replica")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        await writer.make()
        await rename(cluster, "aab")
        cluster.kill(3)
        cluster.servers[3].replicas.clear()
        cluster.servers[3].disk_bytes = 0
        await cluster.back(3)
        await cluster.world.clock.sleep(8)
        assert await layouts(writer) == {"aab"}

    simulate(tmp_path, scenario, "---")


def test_replicas_on_one_machine_are_reported_as_one_copy(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        await writer.make()
        await rename(cluster, "aaa")
        await cluster.world.clock.sleep(3)
        told = await writer.client.cluster_call(GetClusterStatus())
        assert (told.under_replicated, told.endangered) == (1, 1)
        assert (await status(writer)).stuck.startswith("1 chunk waits,")

    simulate(tmp_path, scenario, "---")
