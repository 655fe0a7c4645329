"""The leader keeps schedules, gives up scheduled snapshots for room, and takes each one once."""

import errno
from datetime import UTC, datetime
from pathlib import Path

import pytest

from dfs.client import Client, snapshots
from dfs.client.trash import TrashCan
from dfs.config import ChunkserverLimits
from dfs.errors import Failure
from dfs.messages.cluster import GetClusterStatus
from dfs.messages.common import ROOT
from dfs.messages.operations import Unlink
from dfs.messages.snapshots import CreateSnapshot
from master.history.snapshots import retention
from master.history.snapshots.summary import summary
from master.state import snapshots as state
from master.state.activity import evictions
from master.state.commands import RaiseLevel, ShowSnapshot, TakeSnapshot
from master.state.snapshots import LEVEL
from tests.client.scene import MIB, Scene, play
from tests.conftest import ExpectedLogs
from tests.master.state.machine_driver import Driver
from tests.support.scenarios import content, write_file
from tests.support.short_waits import advance_wall_time
from tests.support.sim_snapshots import SLOW, intervals, overdue

DAY_S = 86_400


@pytest.mark.parametrize(("age_s", "wanted"), [(3, [(DAY_S, 7)]), (DAY_S, [])])
def test_only_a_new_cluster_has_a_schedule_unasked(age_s: int, wanted: list[object]) -> None:
    driver = Driver()
    driver.now_ns += age_s * 10**9
    for level in range(1, LEVEL + 1):
        driver.command(RaiseLevel(level))
    assert [(one.every_s, one.keep) for one in state.schedules(driver.tables)] == wanted
    late_s = summary(driver.tables, driver.now_ns + (DAY_S + 9) * 10**9).late_s
    assert late_s == (9 if wanted else 0)


async def into_the_next_minute(s: Scene) -> None:
    """Skip the time in which nothing is due, and wait until 15 s of the next minute are over."""
    left_s = 60 - s.cluster.leading().raft.clock.now_ns() / 1e9 % 60
    if left_s > 10:
        await advance_wall_time(s.clock, left_s - 5)
        left_s = 5
    await s.clock.sleep(left_s + 15)


@pytest.mark.three_masters
def test_schedules_go_on_side_by_side_and_with_the_next_leader(tmp_path: Path) -> None:
    async def main(s: Scene) -> None:
        async with s.command() as client:
            await snapshots.create(client, b"mine")
            await snapshots.schedule(client, 60, 2)
            await snapshots.schedule(client, 120, 1)
            for _ in range(2):
                await into_the_next_minute(s)
                await s.change_leader()
            now_ns = s.cluster.leading().raft.clock.now_ns()
            await into_the_next_minute(s)
            found = (await snapshots.listed(client)).snapshots
            assert sorted(one.every_s for one in found) == [0, 60, 60, 120]
            minutes = [one.taken_ns // (60 * 10**9) for one in found if one.every_s == 60]
            assert minutes == [now_ns // (60 * 10**9) + 1, now_ns // (60 * 10**9)]
            for one in found[:-1]:
                taken = datetime.fromtimestamp(one.taken_ns // 10**9, UTC)
                assert one.name.decode().removesuffix("-2") == f"{taken:%Y-%m-%dT%H.%MZ}"
                assert taken.timestamp() % one.every_s < 15

    play(tmp_path, main, knobs=SLOW)


@pytest.mark.three_masters
def test_overdue_schedules_take_one_each_and_an_ended_one_keeps_its_own(tmp_path: Path) -> None:
    async def main(s: Scene) -> None:
        async with s.command() as client:
            for hours in (1, 2, 3):
                await overdue(s, client, hours * 3600, 5)
            await s.clock.sleep(10)
            await snapshots.schedule(client, 3600, 0)
            await s.clock.sleep(10)
            assert sorted(await intervals(client)) == [3600, 7200, 10800]
            history = (await client.cluster_call(GetClusterStatus())).history
            assert (history.snapshots, history.schedules, history.late_s) == (3, 3, 0)
            dumps = s.world.disk(s.cluster.leader()).files("/data/snapshots/after-")
            assert not list(dumps), "scheduled snapshots are left to the regular dumps"

    play(tmp_path, main, knobs=SLOW)


@pytest.mark.three_masters
def test_a_request_that_the_next_leader_gets_again_takes_no_second_one(tmp_path: Path) -> None:
    async def main(s: Scene) -> None:
        async with s.command() as client:
            while (first := (await client.cluster_call(CreateSnapshot(7, b"a"))).snapshot) is None:
                pass
            await s.change_leader()
            assert (await client.cluster_call(CreateSnapshot(7, b"a"))).snapshot == first
            for name, number in ((b"a", errno.EEXIST), (b"a/b", errno.EINVAL)):
                with pytest.raises(Failure) as caught:
                    await snapshots.create(client, name)
                assert caught.value.errno == number
            assert await intervals(client) == [0]

    play(tmp_path, main)


async def take_scheduled(s: Scene, client: Client) -> None:
    before = len(await intervals(client))
    await overdue(s, client, 3600, 9)
    while len(await intervals(client)) == before:
        await s.clock.sleep(1)


def test_old_snapshots_make_room_for_a_writer_and_the_newest_never_do(
    tmp_path: Path, expected_logs: ExpectedLogs, monkeypatch: pytest.MonkeyPatch
) -> None:
    """Of three scheduled ones, the first frees nothing, and the last is protected."""
    expected_logs(
        "No space left|the request names|is removed early: the chunkservers were nearly full"
    )
    expected_logs("is yet to be resynced here")  # a write that is repeated after a full disk
    expected_logs("has no replica of chunk")  # a full disk could not create it
    monkeypatch.setattr(retention, "PROTECTED_NS", 0)
    size = 4 * MIB

    async def main(s: Scene) -> None:
        async with s.mount() as client:
            await snapshots.create(client, b"mine")
            await take_scheduled(s, client)
            for name in (b"old", b"precious"):
                await write_file(client, name, content(1, size), sync=True)
                await take_scheduled(s, client)
                await client.perform(Unlink(client.root_inode, name, ROOT))
                await TrashCan(client, ROOT).empty(None)
            await snapshots.create(client, b"later")
            for server in s.servers:
                room = ChunkserverLimits().reserve_bytes + 2 * size + MIB // 2
                s.world.disk(server).capacity_bytes = room
            await s.clock.sleep(2)
            assert s.cluster.leadership().trash.lacks_space()
            before = (await snapshots.listed(client)).snapshots
            assert len(before) == 5  # space has not been low for long, and no writer has asked
            # The reserve for packs takes a third of what one snapshot frees.
            await write_file(client, b"new", content(2, size // 2), sync=True)
            with pytest.raises(Failure) as caught:
                await write_file(client, b"more", content(3, 4 * size), sync=True)
            assert caught.value.errno == errno.ENOSPC
            assert (await snapshots.listed(client)).snapshots == before[:2] + before[3:]
            [told] = evictions.recent(s.cluster.leading().tables, client.now_ns())
            assert (told.snapshots, told.snapshot) == (1, before[2].name.decode())

    play(tmp_path, main, knobs=SLOW)


def test_a_rewrite_that_does_not_fit_ends_at_once_and_the_snapshot_stays(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """The servers still have some space, but less than the new data needs."""
    expected_logs("No space left")

    async def main(s: Scene) -> None:
        async with s.mount() as client:
            inode = await write_file(client, b"file", content(1, 2 * MIB), sync=True)
            await take_scheduled(s, client)
            for server in s.servers:
                usable = ChunkserverLimits().reserve_bytes + 3 * MIB
                s.world.disk(server).capacity_bytes = usable * 50 // 49  # with the packs' reserve
            await s.clock.sleep(2)
            file = await client.open_file(inode, ROOT, write=True)
            await file.write(0, content(2, 2 * MIB))
            began = s.clock.monotonic()
            with pytest.raises(Failure) as caught:
                await file.sync()
            assert (caught.value.errno, await intervals(client)) == (errno.ENOSPC, [3600])
            assert s.clock.monotonic() < began + 5
            await file.close()

    play(tmp_path, main, knobs=SLOW)


@pytest.mark.three_masters
def test_a_dump_follows_the_removal_of_a_snapshot(tmp_path: Path) -> None:
    async def main(s: Scene) -> None:
        async with s.command() as client:
            leases = s.cluster.leadership().leases
            async with s.cluster.leadership().snapshots.turn:  # no dump follows this one
                taken = await leases.propose(TakeSnapshot(b"a", 0, 0))
                await leases.propose(ShowSnapshot(taken.number))
            await snapshots.remove(client, taken)
            await s.clock.sleep(2.0)
            assert list(s.world.disk(s.cluster.leader()).files("/data/snapshots/after-"))

    play(tmp_path, main)
