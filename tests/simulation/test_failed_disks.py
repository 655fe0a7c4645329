"""A disk fails while nobody writes to its replicas. There are no spare servers."""

import errno
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest

from dfs.client import Client
from dfs.errors import Failure
from dfs.messages.cluster import (
    ClusterStatus,
    GetClusterStatus,
    GetRepairStatus,
    RepairStatus,
    ServerMode,
    SetServerMode,
)
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import Knobs, SimCluster
from tests.support import scenarios as whole
from tests.support.scenarios import content, read_file, write_file

SIZE = 100_000
FILES = [b"file %d" % n for n in range(8)]
SERVER, NAME, FAILING, BESIDE = 3, "chunkserver-3", "/disk-a", "/disk-b"
KNOBS = Knobs(rest_after_s=3.0)
REST_S = KNOBS.rest_after_s + 5  # until nothing is written any more, by the servers neither
PATIENCE_S = 200.0

Scenario = Callable[[SimCluster, Client, int], Awaitable[None]]


def simulate(directory: Path, scenario: Scenario) -> None:
    """With some files on three servers, of which the scenario is told how many are on `FAILING`."""

    async def main(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            for file in FILES:
                await write_file(client, file, content(1, SIZE), sync=True)
            await cluster.world.clock.sleep(REST_S)
            concerned = len(cluster.world.disk(NAME).files(f"{FAILING}/replicas/"))
            assert 0 < concerned < len(FILES)
            await scenario(cluster, client, concerned)

    whole.simulate(directory, main, knobs=KNOBS, masters=1)


async def until(
    cluster: SimCluster, holds: Callable[[], Awaitable[bool]], patience_s: float = PATIENCE_S
) -> None:
    until_s = cluster.world.clock.monotonic() + patience_s
    while not await holds():
        assert cluster.world.clock.monotonic() < until_s, "it did not come about"
        await cluster.world.clock.sleep(1)


def places(cluster: SimCluster) -> list[str]:
    """The disks of the replicas that the server has."""
    store = cluster.storing[NAME].store
    return [store.find(handle).directory.path for handle in store.handles()]


async def lacks(client: Client) -> tuple[int, int, int]:
    """Chunks with fewer copies than wanted, with one, with none."""
    status: ClusterStatus = await client.cluster_call(GetClusterStatus())
    return status.under_replicated, status.endangered, status.unreadable


async def repair(client: Client) -> RepairStatus:
    found: RepairStatus = await client.cluster_call(GetRepairStatus())
    return found


@pytest.mark.long_except("False-any", "True-sync")
@pytest.mark.parametrize("operation", ["any", "sync"])
@pytest.mark.parametrize("drained", [False, True])
def test_its_chunks_are_copied_to_the_disk_beside_it(
    tmp_path: Path, operation: str, drained: bool, expected_logs: ExpectedLogs
) -> None:
    expected_logs("no new epoch|cannot write|goes read-only")

    async def scenario(cluster: SimCluster, client: Client, concerned: int) -> None:
        cluster.world.disk(NAME).fail(FAILING, errno.EIO, operation)
        if drained:
            await client.cluster_call(SetServerMode(SERVER, ServerMode.DRAINING, FAILING))

        async def moved() -> bool:
            return places(cluster) == [BESIDE] * len(FILES) and await lacks(client) == (0, 0, 0)

        await until(cluster, moved)
        disks = cluster.storing[NAME].store.disk_reports()
        assert [(disk.replicas, disk.healthy) for disk in disks] == [(0, False), (8, True)]
        for other in (1, 2):
            cluster.world.crash(f"chunkserver-{other}")
        for file in FILES:
            assert await read_file(client, file) == content(1, SIZE)

    simulate(tmp_path, scenario)


@pytest.mark.parametrize("operation", ["any", "sync"])
def test_what_is_on_it_does_not_count_as_a_copy(
    tmp_path: Path, operation: str, expected_logs: ExpectedLogs
) -> None:
    """With the other servers dead it holds the last copy of some chunks, or none can be read."""
    expected_logs("no new epoch|cannot write|goes read-only|chain broken")

    async def scenario(cluster: SimCluster, client: Client, concerned: int) -> None:
        world = cluster.world
        for other in (1, 2):
            world.crash(f"chunkserver-{other}", power_loss=False)
        world.disk(NAME).fail(FAILING, errno.EIO, operation)
        unreadable = concerned if operation == "any" else 0
        expected = len(FILES), len(FILES) - unreadable, unreadable

        async def told() -> bool:
            return await lacks(client) == expected

        await until(cluster, told)

        async def assessed() -> bool:  # repair counts at intervals
            return (await repair(client)).unreadable == unreadable

        await until(cluster, assessed, patience_s=2)
        world.restart("chunkserver-1")

        async def copied() -> bool:
            return places(cluster) == [BESIDE] * len(FILES)

        await until(cluster, copied)

    simulate(tmp_path, scenario)


async def set_mode(client: Client, mode: ServerMode, *disks: str) -> None:
    for disk in disks:
        await client.cluster_call(SetServerMode(SERVER, mode, disk))


def test_a_drained_disk_is_emptied_by_its_server(tmp_path: Path) -> None:
    """No chunk has fewer copies meanwhile, and new ones get as many as always."""

    async def scenario(cluster: SimCluster, client: Client, concerned: int) -> None:
        await set_mode(client, ServerMode.DRAINING, FAILING)

        async def emptied() -> bool:
            status = await repair(client)
            assert (status.stuck, await lacks(client)) == ("", (0, 0, 0))
            return [disk.replicas for disk in status.servers] == [0]

        await until(cluster, emptied, 30)
        await write_file(client, b"new", content(2, SIZE), sync=True)
        assert places(cluster) == [BESIDE] * (len(FILES) + 1)
        await set_mode(client, ServerMode.IN_SERVICE, FAILING)
        for other in (1, 2):
            cluster.world.crash(f"chunkserver-{other}")
        for file in FILES:
            assert await read_file(client, file) == content(1, SIZE)
        assert await read_file(client, b"new") == content(2, SIZE)

    simulate(tmp_path, scenario)


def test_what_no_disk_can_take_from_a_drained_disk_is_told(tmp_path: Path) -> None:
    """The server has no other disk in service, and there is no further server."""

    async def scenario(cluster: SimCluster, client: Client, concerned: int) -> None:
        await set_mode(client, ServerMode.DRAINING, FAILING, BESIDE)

        async def told() -> bool:
            return f"{len(FILES)} chunks wait, and no further" in (await repair(client)).stuck

        await until(cluster, told)
        await set_mode(client, ServerMode.IN_SERVICE, FAILING, BESIDE)

        async def over() -> bool:
            return not (await repair(client)).stuck

        await until(cluster, over)

    simulate(tmp_path, scenario)


def test_a_drained_disk_that_is_taken_out_is_drained_no_more(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """Nobody could take its chunks. The copies on it are made again beside it."""
    expected_logs("has lost its replica")

    async def scenario(cluster: SimCluster, client: Client, concerned: int) -> None:
        await set_mode(client, ServerMode.DRAINING, FAILING, BESIDE)

        async def draining() -> int:
            return next(c.chunks for c in (await repair(client)).classes if c.name == "draining")

        async def told() -> bool:
            return await draining() == len(FILES)

        await until(cluster, told)
        await set_mode(client, ServerMode.IN_SERVICE, BESIDE)
        cluster.data_dirs[SERVER] = (BESIDE,)
        cluster.world.restart(NAME)

        async def over() -> bool:
            return await draining() == 0

        async def whole() -> bool:
            return await lacks(client) == (0, 0, 0)

        await until(cluster, over, 30)
        await until(cluster, whole)

    simulate(tmp_path, scenario)


def test_who_asks_for_a_replica_on_it_is_told_that_it_cannot_be_read(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("no new epoch|cannot write|goes read-only")

    async def scenario(cluster: SimCluster, client: Client, concerned: int) -> None:
        store = cluster.storing[NAME].store
        for other in (1, 2):  # else it would soon be copied to the other disk
            cluster.world.crash(f"chunkserver-{other}", power_loss=False)
        cluster.world.disk(NAME).fail(FAILING, errno.EIO)
        handle = next(h for h in store.handles() if store.find(h).directory.path == FAILING)

        async def refused() -> bool:
            try:
                await client.inspect(cluster.chunkservers[SERVER], handle)
            except Failure as failure:
                return "cannot be read" in failure.message
            return False

        await until(cluster, refused)

    simulate(tmp_path, scenario)
