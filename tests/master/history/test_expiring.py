"""Hourly snapshots, and those before rewinds: when they are taken, and when they go."""

import errno

import pytest

from dfs.admin.health import master_health, service_health
from dfs.client import snapshots
from dfs.client.trash import TrashCan
from dfs.config import ChunkserverLimits
from dfs.errors import Failure
from dfs.layout import ROOT_INODE
from dfs.messages.alerts import Alert, DismissAlert
from dfs.messages.cluster import GetClusterStatus
from dfs.messages.common import ROOT
from dfs.messages.snapshots import BEFORE_REWIND, SetSchedule
from dfs.rules.namespace.paths import HIDDEN
from master.access import space
from master.history import trash_limits
from master.history.snapshots import retention, service
from master.history.snapshots.fallbacks import fallbacks
from master.state import snapshots as state
from master.state.commands import ProtectSnapshot, RaiseLevel, SkipSnapshot, TakeSnapshot
from master.state.old_levels import REWIND, SHARDS
from master.state.snapshots import occasions
from tests.client.scene import MIB
from tests.master.history.expiring import before_rewind, eventually, listed, next_hour
from tests.master.state.machine_driver import Driver
from tests.shards import rig as sharded
from tests.support.scenarios import content
from tests.support.sim_credentials import make_volume
from tests.support.sim_snapshots import SLOW, take
from tests.volumes.rig import LARGE, Rig, case, discard, get, mkdir, outcome, play, put


@pytest.mark.parametrize(
    ("before", "is_new", "wanted"),
    [
        (SHARDS, True, [3600, 86_400]),
        (SHARDS, False, [86_400]),
        (REWIND - 1, False, [86_400]),
        (REWIND - 1, True, [86_400]),
    ],
)
def test_only_a_cluster_born_with_this_release_gets_hourly_ones(before, is_new, wanted):
    driver = Driver()
    driver.command(RaiseLevel(before, is_new=True))
    driver.command(RaiseLevel(REWIND, is_new))
    assert [one.every_s for one in state.schedules(driver.tables)] == wanted


@pytest.mark.parametrize("level", [REWIND - 1, REWIND])
def test_nothing_new_is_stored_below_the_level(level):
    driver, has_level = Driver(), level == REWIND
    driver.command(RaiseLevel(level))
    driver.command(SetSchedule(state.HOURLY))
    assert state.schedules(driver.tables)[0].if_changed == has_level
    taken = driver.command(TakeSnapshot(b"a", 0, 0, occasion=BEFORE_REWIND))
    assert bool(taken.occasion) == has_level
    alert = Alert(0, 1, "client", 0, 0, ROOT_INODE, 50, 1, 1, 0)
    for command in (ProtectSnapshot(1, 0), SkipSnapshot(3600), alert, DismissAlert(1)):
        assert (getattr(driver.command(command), "errno", 0) != errno.EBUSY) == has_level


@case(knobs=SLOW)
async def test_an_hour_is_skipped_unless_peoples_files_have_changed(rig: Rig):
    client = rig.client
    records = await mkdir(client, await mkdir(client, ROOT_INODE, HIDDEN), b"records")
    await put(client, records, b"old")
    assert await next_hour(client)
    await get(client, b"/theirs/secret")
    await put(client, records, b"new")
    await discard(client, records, b"old")
    await put(client, rig.ours, HIDDEN + b"-upload")
    assert not await next_hour(client)
    history = (await client.cluster_call(GetClusterStatus())).history
    assert (history.late_s, history.problem) == (0, "")
    await put(client, rig.theirs, b"secret", b"in place")
    await take(client, b"a person may remove this one")
    assert await next_hour(client)
    await discard(client, rig.theirs, b"secret")
    assert await next_hour(client)
    assert not await next_hour(client)


@case(play=sharded.play)
async def test_shards_share_the_schedule_and_skip_no_hour(rig: sharded.Rig):
    home, other, *_ = await rig.client.clients()
    schedules = (await snapshots.listed(home)).schedules
    assert schedules[0].if_changed
    assert (await snapshots.listed(other)).schedules == schedules
    await snapshots.schedule(other, 3600, 24)
    await snapshots.copy_settings(home, other)
    assert (await snapshots.listed(other)).schedules == schedules
    for shard in (home, home, other, other):
        assert await next_hour(shard)


def test_they_expire_by_age_unless_a_rewind_protects_them(tmp_path):
    async def scenario(rig: Rig):
        target = await next_hour(rig.client)
        await put(rig.client, rig.ours, b"file")
        await next_hour(rig.client)
        undo = await before_rewind(rig.client, target.number)
        assert (undo.occasion, undo.name[:9]) == (BEFORE_REWIND, b"rewind-20")
        choice = rig.cluster.leadership().snapshots._retention
        day_ns = occasions.TARGET_NS
        last_hour_ns = (await listed(rig.client))[1].taken_ns
        for now_ns, left in (
            (last_hour_ns + day_ns + 1, [target, undo]),
            (undo.taken_ns + day_ns, [undo]),
            (undo.taken_ns + retention.OCCASIONS_NS + 1, []),
        ):
            choice._retention_ns = lambda now_ns=now_ns: now_ns
            await eventually(rig, lambda: choice.next() is None)
            assert await listed(rig.client) == left
        assert not occasions.targets(rig.tables, 0)

    play(tmp_path, scenario, knobs=SLOW)


@case(constants=((occasions, "KEPT_MAX", 2),), knobs=SLOW)
async def test_the_oldest_one_of_too_many_goes_unless_it_is_protected(rig: Rig):
    first = await before_rewind(rig.client, 0, b"same")
    for _ in range(3):
        await before_rewind(rig.client, first.number, b"same")
    await eventually(rig, lambda: state.count_shown(rig.tables) == 3)
    assert [one.name for one in await listed(rig.client)] == [b"same", b"same-3", b"same-4"]
    assert await outcome(before_rewind(rig.client, 99)) == "ENOENT"


@case(constants=((occasions, "OF_VOLUME_MAX", 1),), knobs=SLOW)
async def test_a_volume_takes_only_those_before_rewinds_and_waits_for_its_turn(rig: Rig):
    target = (await take(rig.client, b"target")).number
    ours, theirs = await rig.honest(), await rig.honest(rig.theirs)
    late = await rig.honest(await make_volume(rig.client, b"late"))
    for client, arguments, error in (
        (ours, (None,), "EPERM"),
        (ours, (0,), "EPERM"),
        (ours, (target, b"name"), "EPERM"),
        (late, (target,), "ENOENT"),
        (await rig.honest(read_only=True), (target,), "EROFS"),
    ):
        assert await outcome(before_rewind(client, *arguments)) == error
    other = await before_rewind(theirs, target)
    first, second = await before_rewind(ours, target), await before_rewind(ours, target)
    assert first.taken_ns - other.taken_ns < service.VOLUME_GAP_S * 1e9
    assert second.taken_ns - first.taken_ns >= service.VOLUME_GAP_S * 1e9
    await eventually(rig, lambda: state.count_shown(rig.tables) == 3)
    assert [one.number for one in await listed(ours)] == [target, other.number, second.number]
    assert (await listed(ours))[-1] == second


async def hold_in_hourly_ones(rig: Rig, size_bytes: int, hours: int) -> None:
    await put(rig.client, rig.ours, b"old", content(1, size_bytes))
    for hour in range(hours):
        await put(rig.client, rig.ours, b"%d" % hour)
        await next_hour(rig.client, keep=25)
    await discard(rig.client, rig.ours, b"old")
    await TrashCan(rig.client, ROOT).empty(None)


FULL = "No space left|the request names|removed early|to be resynced|has no replica|cannot add data"


@case(logs=FULL, knobs=SLOW)
async def test_a_days_snapshots_are_thinned_before_a_writer_is_refused(rig: Rig):
    fallback = await next_hour(rig.client, keep=25)
    await hold_in_hourly_ones(rig, 4 * MIB, 24)
    rig.cluster.leadership().access.space.thins_snapshots = bool  # only the writer asks
    for server in rig.cluster.storing:
        rig.cluster.world.disk(server).capacity_bytes = ChunkserverLimits().reserve_bytes + 4 * MIB
    await eventually(rig, rig.cluster.leadership().trash.lacks_space)
    await put(rig.client, ROOT_INODE, b"new", content(2, MIB))
    [note] = master_health._evictions(await rig.client.cluster_call(GetClusterStatus()))
    assert "24 snapshots" in note.text
    assert await listed(rig.client) == [fallback]


@case(logs=FULL, knobs=SLOW)
async def test_snapshots_are_thinned_when_space_is_low_before_any_writer_waits(rig: Rig):
    fallback = await next_hour(rig.client, keep=25)
    await hold_in_hourly_ones(rig, 4 * MIB, 24)
    rig.cluster.leadership().access.space.thins_snapshots = bool  # no volume's limit asks
    for server in rig.cluster.storing:
        rig.cluster.world.disk(server).capacity_bytes = ChunkserverLimits().reserve_bytes + 4 * MIB
    await eventually(rig, rig.cluster.leadership().trash.lacks_space)
    await rig.clock.sleep(trash_limits.SHORT_S / 2)
    assert len(await listed(rig.client)) == 25
    await rig.clock.sleep(trash_limits.SHORT_S)
    assert await listed(rig.client) == [fallback]


@case(logs=FULL, knobs=SLOW)
async def test_a_writer_is_refused_before_the_last_good_one_goes(rig: Rig):
    await hold_in_hourly_ones(rig, 4 * MIB, 2)
    fallback, _ = await listed(rig.client)
    for server in rig.cluster.storing:
        rig.cluster.world.disk(server).capacity_bytes = ChunkserverLimits().reserve_bytes + 4 * MIB
    await eventually(rig, rig.cluster.leadership().trash.lacks_space)
    with pytest.raises(Failure) as refused:
        await put(rig.client, ROOT_INODE, b"new", content(2, MIB))
    assert refused.value.errno == errno.ENOSPC
    assert (await listed(rig.client))[0] == fallback
    [note] = service_health.of_alerts(await rig.client.cluster_call(GetClusterStatus()))
    assert note.code == "SNAPSHOTS_KEPT"
    assert fallback.name.decode() in note.text


def test_the_fallback_is_the_newest_one_of_an_hour_ago_or_else_the_oldest():
    def chosen(*minutes_ago: int, every_s: int = 60) -> list[int]:
        records = [
            state.Record(ago, -ago * 60 * 10**9, 0, 0, every_s, 0, True, b"n")
            for ago in minutes_ago
        ]
        return [one.number for one in fallbacks(records, now_ns=0)]

    assert chosen(1, 59, 60, 61) == [60]
    assert chosen(1, 30, 59) == [59]
    assert chosen(90, 200) == [90]
    assert chosen(1, 90, every_s=0) == []


@case(constants=((occasions, "KEPT_MAX", 1), (service, "_OF_PEOPLE_MAX", 3)), knobs=SLOW)
async def test_only_a_persons_own_rewinds_displace_their_undo(rig: Rig):
    hers, names = await before_rewind(rig.client, 0, person=1), []
    for _ in range(3):
        names.append((await before_rewind(rig.client, 0, person=2)).name)
        await eventually(rig, lambda: state.count_shown(rig.tables) == 2)
    assert [one.name for one in await listed(rig.client)] == [hers.name, names[-1]]
    assert len(set(names)) == 3
    await before_rewind(rig.client, 0, person=3)
    assert await outcome(before_rewind(rig.client, 0, person=4)) == "EBUSY"
    await before_rewind(rig.client, 0, person=1)


def test_they_block_no_volume(tmp_path, expected_logs, monkeypatch):
    expected_logs("removed early", required=True)

    async def scenario(rig: Rig):
        leadership = rig.cluster.leadership()
        await next_hour(rig.client)  # the fallback
        await take(rig.client, b"lasting")
        await discard(rig.client, rig.theirs, b"secret")
        await hold_in_hourly_ones(rig, len(LARGE), 2)
        while (found := await leadership.usage.retention.count())[rig.ours].trash_files or (
            found[rig.ours].waiting_bytes
        ):
            await rig.clock.sleep(1)
        assert found[rig.ours].thinnable_bytes == found[rig.ours].total_bytes > 0
        assert found[rig.theirs].thinnable_bytes == 0 < found[rig.theirs].total_bytes
        monkeypatch.setattr(space.SpaceGuard, "_size_max", lambda _: 1)
        await eventually(rig, lambda: state.count_shown(rig.tables) == 2)
        assert not leadership.access.space.blocked_count()

    play(tmp_path, scenario, knobs=SLOW)
