"""Changes of the wall clock do not prevent or delay timed work."""

from pathlib import Path

import pytest

from dfs.messages.cluster import ClusterStatus, GetClusterStatus, TransferLeadership
from dfs.messages.common import ROOT
from dfs.messages.operations import Unlink
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SYNC, SimCluster
from tests.support.scenarios import content, simulate, write_file
from tests.support.sim_files import make

pytestmark = pytest.mark.three_masters

DAY_S = 86_400.0


def set_clocks(cluster: SimCluster, seconds: float) -> None:
    for name in (*cluster.running, *cluster.storing):
        cluster.world.jump_wall(name, seconds)


@pytest.mark.parametrize("back_s", [0.0, -DAY_S])
def test_what_was_deleted_before_the_clocks_were_set_back_goes(
    tmp_path: Path, back_s: float
) -> None:
    """It was noted at a time that came a day later."""

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"file", content(1, 100_000), sync=True)
            await client.perform(Unlink(client.root_inode, b"file", ROOT))
            await cluster.world.clock.sleep(1.5)  # reaped, and not yet deleted
            set_clocks(cluster, back_s)
            await cluster.until_clean(timeout_s=30)

    simulate(tmp_path, scenario, knobs=SYNC, masters=1)


def test_a_server_that_was_dropped_before_the_clocks_were_set_back_is_taken_back(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """A moment ago, as it seemed for a whole day."""
    expected_logs("refused|chain broken at chunkserver-1")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"file", content(1, 100_000), sync=True)
            cluster.world.crash("chunkserver-1", power_loss=False)
            found = await client.lookup(client.root_inode, b"file")
            file = await client.open_file(found.inode, ROOT, write=True)
            await file.write(0, b"without it")
            await file.close()
            set_clocks(cluster, -DAY_S)
            cluster.world.restart("chunkserver-1")
            assert await cluster.until_redundant(60)

    simulate(tmp_path, scenario, knobs=SYNC)


@pytest.mark.parametrize("ahead_s", [DAY_S, -DAY_S])
def test_files_have_the_leaders_time_whatever_clock_a_client_is_set_to(
    tmp_path: Path, ahead_s: float
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("one", sync=False) as one, cluster.client() as two:
            await make(one, b"first")
            await cluster.world.clock.sleep(1)
            cluster.world.jump_wall("one", ahead_s)
            await make(one, b"second")
            await cluster.world.clock.sleep(5)
            await make(one, b"third")
            root, times = one.root_inode, []
            for name in (b"first", b"second", b"third"):
                times.append((await two.lookup(root, name)).mtime_ns / 1e9)
            assert [round(time - times[0]) for time in times] == [0, 1, 6]

    simulate(tmp_path, scenario)


@pytest.mark.long_except("start-259200.0", "later--34560000.0")
@pytest.mark.parametrize("ahead_s", [3 * DAY_S, -400 * DAY_S])
@pytest.mark.parametrize("at", ["start", "later"])
def test_a_leader_whose_clock_is_days_off_takes_the_others_time(
    tmp_path: Path, at: str, ahead_s: float, expected_logs: ExpectedLogs
) -> None:
    expected_logs("does not lead")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await make(client, b"first")
            leader = cluster.leader()
            cluster.world.jump_wall(leader, ahead_s)
            if at == "start":
                cluster.world.restart(leader)
                await cluster.until_leader()
                await cluster.until_registered(client, 3)
                await client.cluster_call(TransferLeadership(int(leader[-1])))
            await make(client, b"second")
            await cluster.world.clock.sleep(10)
            await make(client, b"third")
            assert cluster.leader() == leader
            status: ClusterStatus = await client.cluster_call(GetClusterStatus())
            off = {f"master-{m.id}": m.clock_ahead_s for m in status.masters}
            assert round(off.pop(leader)) == ahead_s
            assert max(map(abs, off.values())) < 1
            times = [
                (await client.lookup(client.root_inode, name)).mtime_ns / 1e9
                for name in (b"first", b"second", b"third")
            ]
            assert 0 <= times[1] - times[0] < 20
            assert round(times[2] - times[1]) == 10

    simulate(tmp_path, scenario, knobs=SYNC)
