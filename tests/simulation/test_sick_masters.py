"""A slow, hung or unsteady master does not lead, is named, and is taken back. Busy ones stay."""

import itertools
from collections.abc import Callable
from pathlib import Path

import pytest

from chunkserver.writes.fence import Fence
from dfs.admin.health import master_health
from dfs.client import Client
from dfs.errors import Code, Failure
from dfs.messages.cluster import GetClusterStatus
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeDirectory
from master.raft import RaftNode
from master.state.commands import AdjustCounts
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SYNC, SimCluster
from tests.simulation.faults.sick_masters import (
    ILLNESSES,
    NOTICE_MAX_S,
    ill,
    set_sync_time,
    suspects,
    works_without,
)
from tests.simulation.mutants.directed_runs import check_found, names_in
from tests.simulation.taps import Taps
from tests.support.scenarios import content, simulate, write_file

FAILOVER = "gone silent|heartbeat to|cannot be reached"


class Load:
    """A client that commits changes, while a test waits."""

    def __init__(self, cluster: SimCluster, client: Client) -> None:
        self.cluster, self.client, self.clock = cluster, client, cluster.world.clock
        self.first = cluster.leader()
        self.followers = [name for name in cluster.running if name != self.first]
        self._numbers = itertools.count()

    async def commit_s(self) -> float:
        began = self.clock.monotonic()
        name = b"%d" % next(self._numbers)
        await self.client.perform(MakeDirectory(self.client.root_inode, name, 0o755, ROOT))
        return self.clock.monotonic() - began

    async def until(self, holds: Callable[[], object], seconds: float = NOTICE_MAX_S) -> bool:
        end = self.clock.monotonic() + seconds
        while not holds() and self.clock.monotonic() < end:
            await self.commit_s()
            await self.clock.sleep(0.3)
        return bool(holds())

    def elections(self) -> int:
        return sum(server.raft.meter.elections for server in self.cluster.running.values())


def run(directory: Path, scenario, masters: int = 3, seed: int = 1) -> None:
    async def main(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            await scenario(cluster, Load(cluster, client))

    simulate(directory, main, seed=seed, knobs=SYNC, masters=masters)


def test_all_leave_a_leader_whose_disk_hangs(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs(FAILOVER)

    async def scenario(cluster: SimCluster, load: Load) -> None:
        old = cluster.leading()
        async with ill(cluster, load.first, "hung disk"):
            await load.clock.sleep(3.0)
            assert old.leadership is None
            assert old.raft.leader_id() == cluster.leading().raft.id
            assert await load.until(lambda: works_without(cluster, load.first), 2.0)
            await write_file(load.client, b"new", content(1, 100_000), sync=True)
        await cluster.until_agreed()

    run(tmp_path, scenario)


def test_a_server_that_counts_as_dead_takes_no_writes(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """It reaches only the old leader, which can neither step down nor hear of its successor."""
    expected_logs(FAILOVER)

    async def scenario(cluster: SimCluster, load: Load) -> None:
        async with ill(cluster, load.first, "hung disk"):
            for other in load.followers:
                cluster.world.partition(other, load.first)
                cluster.world.partition(other, "chunkserver-1")
            while not (cluster.leader() and cluster.leadership().chunkservers.dead_for_s(1)):
                await load.clock.sleep(0.05)
            assert fences["chunkserver-1"].confirmed_for_s() < 0

    def note_fence(original, fence: Fence, env, *more) -> None:
        original(fence, env, *more)
        fences[env.name] = fence

    fences: dict[str, Fence] = {}
    with Taps() as taps:
        taps.around(Fence, "__init__", note_fence)
        run(tmp_path, scenario)


def test_a_short_lapse_of_the_lease_ends_no_registration(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    async def scenario(cluster: SimCluster, load: Load) -> None:
        servers, raft = cluster.leadership().chunkservers, cluster.leading().raft
        await load.clock.sleep(2.0)
        live = servers.registration(1)
        heard_at = live.heard_at
        while live.heard_at == heard_at:
            await load.clock.sleep(0.01)
        await load.clock.sleep(0.4)  # so that the next heartbeat comes during the lapse
        for other in load.followers:
            cluster.world.partition(other, load.first, one_way=True)
        await load.clock.sleep(0.7)
        assert not raft.may_read()
        cluster.world.heal()
        await load.clock.sleep(2.0)
        assert cluster.leadership().chunkservers.registration(1) is live

    run(tmp_path, scenario)


def _check_hand_over(directory: Path, illness: str, masters: int = 3) -> None:
    async def scenario(cluster: SimCluster, load: Load) -> None:
        address = cluster.masters[cluster.leading().raft.id]
        async with ill(cluster, load.first, illness):
            assert await load.until(lambda: works_without(cluster, load.first))
            assert await load.until(lambda: cluster.leading().raft.health.suspects)
            status = await load.client.cluster_call(GetClusterStatus())
            texts = {one.code: one.text for one in master_health.of_leader([], status)}
            assert address in texts["MASTER_SUSPECT"]
            assert ("disk" in texts["MASTER_SUSPECT"]) == ("disk" in illness)
            assert suspects(cluster) == {load.first}
            times_s = sorted([await load.commit_s() for _ in range(20)])
            assert times_s[-3] < 0.015
        await load.clock.sleep(25.0)  # an idle master has to prove itself, too
        assert not suspects(cluster)

    run(directory, scenario, masters)


def test_a_leader_with_a_slow_disk_hands_over(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs(FAILOVER)
    _check_hand_over(tmp_path, "slow disk")


def test_a_leader_without_large_frames_hands_over(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs(FAILOVER)
    _check_hand_over(tmp_path, "small frames")


@pytest.mark.long(covered_by="test_a_leader_with_a_slow_disk_hands_over")
@pytest.mark.parametrize(
    ("illness", "masters"),
    [
        (one, 5 if one in ("slow disk", "small frames") else 3)
        for one in ILLNESSES
        if one != "hung disk"
    ],
)
def test_an_ill_leader_hands_over(
    tmp_path: Path, expected_logs: ExpectedLogs, illness: str, masters: int
) -> None:
    expected_logs(FAILOVER)
    _check_hand_over(tmp_path, illness, masters)


def test_a_suspect_master_is_passed_over(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs(FAILOVER)

    async def scenario(cluster: SimCluster, load: Load) -> None:
        sick = cluster.running["master-1"].raft  # of equal successors it would be the first
        async with ill(cluster, "master-1", "slow disk"):
            assert await load.until(
                lambda: suspects(cluster) and works_without(cluster, "master-1")
            )
            elections = sick.meter.elections
            for _ in range(3):
                await load.clock.sleep(3.0)
                await cluster.leading().raft.transfer(0)
                await load.clock.sleep(3.0)
                leader = await cluster.until_leader()
                cluster.world.pause(leader)
                await load.clock.sleep(1.5)
                cluster.world.resume(leader)
                assert sick.meter.elections == elections

    run(tmp_path, scenario)


def test_a_suspect_master_completes_a_majority(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs(FAILOVER)

    async def scenario(cluster: SimCluster, load: Load) -> None:
        cluster.world.crash(load.followers[0])
        async with ill(cluster, load.first, "slow disk"):
            assert await load.until(lambda: load.first in suspects(cluster))
            assert not await load.until(lambda: cluster.leader() != load.first, 3.0)

    run(tmp_path, scenario)


def test_failed_hand_overs_become_rare(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    attempts = []

    async def fail(original, node: RaftNode, id: int) -> None:
        attempts.append(id)
        raise Failure(Code.UNAVAILABLE, "the successor lags behind")

    async def scenario(cluster: SimCluster, load: Load) -> None:
        async with ill(cluster, load.first, "slow disk"):
            assert await load.until(lambda: attempts)
            await load.clock.sleep(12.0)
        assert len(attempts) == 3  # after pauses of 2 s and 4 s

    with Taps() as taps:
        taps.around(RaftNode, "transfer", fail)
        run(tmp_path, scenario)


def test_equally_slow_disks_start_no_election(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    """In the end each flush takes longer than an election timeout."""

    async def scenario(cluster: SimCluster, load: Load) -> None:
        elections, session = load.elections(), load.client.shared.sessions.id
        for sync_s in (0.016, 0.2, 1.2):
            for name in cluster.running:
                set_sync_time(cluster.world, name, sync_s)
            for _ in range(16):
                await load.clock.sleep(0.5)
                assert cluster.leader() == load.first
                assert not suspects(cluster)
                cluster.leading().raft.submit(AdjustCounts())
        assert (load.elections(), load.client.shared.sessions.id) == (elections, session)
        for name in cluster.running:
            set_sync_time(cluster.world, name, 0.0)

    run(tmp_path, scenario)


def test_a_slow_link_between_two_masters_blames_neither(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    async def scenario(cluster: SimCluster, load: Load) -> None:
        cluster.world.delay_link(load.first, load.followers[0], 0.2)
        assert not await load.until(lambda: suspects(cluster), 15.0)

    run(tmp_path, scenario)


@pytest.mark.long
@pytest.mark.parametrize("name", names_in("sick_masters"))
def test_a_mutant_is_found(name: str, tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    check_found(name, globals(), tmp_path, expected_logs)
