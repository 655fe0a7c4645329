"""What a client that has ended had still sent to chunkservers."""

from pathlib import Path

import pytest
import trio

from dfs.client import Client, OpenFile
from dfs.messages.common import ROOT
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import read_file, simulate
from tests.support.sim_files import make
from tests.support.write_failures import is_told, opened

SIZE = 1 << 20
OLD, NEW = b"old" * 1000, b"new" * 1000


async def synced(client: Client) -> OpenFile:
    """A large file, which stays open."""
    file = await client.open_file(await make(client, b"f"), ROOT, write=True)
    await file.write(0, bytes(SIZE))
    await file.sync()
    return file


async def write_late(cluster: SimCluster, client: Client, file: OpenFile) -> None:
    """Have data on its way from client b to chunkservers that it does not reach."""
    for name in cluster.storing:
        cluster.world.partition("b", name)
    await file.write(0, OLD)
    client.send_all()


async def stays_new(cluster: SimCluster, file: OpenFile) -> None:
    """What is synced now is still there when the late data has come."""
    await file.sync()
    cluster.world.heal()
    await cluster.world.clock.sleep(5)
    async with cluster.client("c", sync=False) as reader:
        assert (await read_file(reader, b"f"))[: len(NEW)] == NEW
    await file.close()


def test_late_data_of_a_client_that_gave_up_does_not_replace_what_others_have_synced_since(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """Somebody has unmounted it while its network was down, and did not wait."""
    expected_logs("flushed in time|peer was silent|data was lost|not all changes|silent|ended")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            async with cluster.client("b", sync=False) as two:
                await write_late(cluster, two, await synced(two))
                await cluster.world.clock.sleep(0.1)
                two.give_up()
            file = await opened(one, b"f")
            await file.write(0, NEW)
            await stays_new(cluster, file)

    simulate(tmp_path, scenario)


def test_late_data_of_a_session_given_up_by_its_client_does_not_replace_what_others_have_synced(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """A chunkserver has said that it is over. The masters think otherwise: their leader had died
    while he ended it, and the new one has heard of the client again."""
    expected_logs("peer was silent|data was lost|silent|ended|has expired|not written|heartbeat")

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            late = await synced(two)
            await write_late(cluster, two, late)
            await cluster.world.clock.sleep(0.1)
            two.shared.sessions.lose(two.shared.sessions.current)
            file = await opened(one, b"f")
            await file.write(0, NEW)
            await stays_new(cluster, file)
            await is_told(late.close)

    simulate(tmp_path, scenario)


@pytest.mark.long_except("2.4")
@pytest.mark.three_masters
@pytest.mark.parametrize("after_s", [2.2, 2.4, 2.6])
def test_late_data_does_not_replace_anything_though_its_session_is_lost_while_it_is_asked_for_it(
    tmp_path: Path, expected_logs: ExpectedLogs, after_s: float
) -> None:
    """The client is writing out what somebody waits for; then there is nothing left to write."""
    expected_logs("peer was silent|data was lost|silent|ended|has expired|inode .* chunk|heartbeat")

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            late = await synced(two)
            file = await opened(one, b"f")
            await write_late(cluster, two, late)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(file.write, 0, NEW)
                await cluster.world.clock.sleep(after_s)
                two.shared.sessions.lose(two.shared.sessions.current)
            await stays_new(cluster, file)
            await is_told(late.close)

    simulate(tmp_path, scenario)
