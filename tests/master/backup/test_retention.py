"""So many dumps stay that they cover a day, and old ones give way."""

from collections.abc import Iterator

import pytest

from dfs.config import MasterLimits
from dfs.errors import Code, Failure
from dfs.messages.cluster import GetClusterStatus
from dfs.runtime import Env
from master.backup import format as dump_format
from master.backup import retention
from master.backup.dumps import ASKED, BY_CLOCK
from tests.simulation.cluster import SimCluster
from tests.support.short_waits import with_defaults
from tests.support.sim_dumps import DELETED, DIRECTORY, finished, leave_free, store_small_files
from tests.support.sim_snapshots import SLOW
from tests.support.small_clusters import simulate_small

KIB, MIB, GIB, HOUR_S = 1 << 10, 1 << 20, 1 << 30, 3600


@pytest.mark.parametrize(
    ("continued_hours", "kept"),
    [
        ([0] * 30, 24),
        ([2] * 30, 9),
        ([167] * 3, 2),
        ([167, 167, 0], 2),
        ([167, 167, 0, 0, 0], 4),
        ([-10_000] * 30, 24),
    ],
)
def test_the_dumps_that_stay_cover_a_day(continued_hours, kept):
    continued_s = [hours * HOUR_S for hours in continued_hours]
    assert retention.count_kept(MasterLimits(), continued_s) == kept


@pytest.mark.parametrize(
    ("limits", "dump_bytes", "budget_bytes"),
    [
        (MasterLimits(), 4 * MIB, 0),
        (MasterLimits(), GIB, GIB),
        (MasterLimits(dump_delay_max_s=0), GIB, 0),
        (MasterLimits(snapshot_interval_s=0), GIB, 0),
    ],
)
def test_only_a_large_dump_is_continued(limits, dump_bytes, budget_bytes):
    assert retention.budget_bytes(limits, dump_bytes) == budget_bytes


@pytest.mark.parametrize(
    ("dump_bytes", "hours"), [(4 * MIB, 1), (10 * MIB, 3), (96 * MIB, 24), (100 * GIB, 168)]
)
def test_the_larger_a_quiet_state_the_rarer_its_dumps(dump_bytes, hours):
    def is_due(hour):
        return retention.is_dump_due(MasterLimits(), dump_bytes=dump_bytes, age_s=hour * HOUR_S)

    assert next(filter(is_due, range(1000))) == hours
    assert is_due(-1)  # the clock was set back


async def make_dumps(cluster: SimCluster, count: int) -> list[str]:
    await store_small_files(cluster, range(10))
    await cluster.world.clock.sleep(10)  # until the state has stopped growing
    for _ in range(count):
        assert await cluster.leading()._dumps._make_one(BY_CLOCK)
    return finished(cluster)


def test_a_new_dump_never_fails_because_of_old_ones(tmp_path, expected_logs):
    expected_logs(f"{DELETED}|no asked-")

    async def scenario(cluster: SimCluster) -> None:
        old, dumps = await make_dumps(cluster, 3), cluster.leading()._dumps
        size_bytes = len(cluster.world.env("master-1").disk.read_file(f"{DIRECTORY}/{old[0]}"))

        async def dump_while_lacking(lacking_bytes: int) -> bool:
            needed = 2 * dumps._store.used_bytes() + dumps._limits.snapshot_reserve_bytes
            leave_free(cluster, needed - lacking_bytes)
            async with cluster.client() as client:
                lacks = (await client.cluster_call(GetClusterStatus())).disk.dump_lacks_bytes
            is_made = await dumps._make_one(ASKED)
            assert is_made == (not lacks)
            return is_made

        assert not await dump_while_lacking(4 * size_bytes)
        assert finished(cluster) == old
        assert await dump_while_lacking(size_bytes // 2)
        assert finished(cluster, BY_CLOCK) == old[1:]
        assert await dump_while_lacking(5 * size_bytes // 2)
        assert not finished(cluster, BY_CLOCK)

    simulate_small(tmp_path, scenario, knobs=SLOW)


def test_the_copy_of_a_shrunken_state_never_takes_the_reserve(tmp_path, expected_logs):
    expected_logs("no asked-", required=True)

    async def scenario(cluster: SimCluster) -> None:
        [old], dumps = await make_dumps(cluster, 1), cluster.leading()._dumps
        larger = bytes(4 * dumps._store.used_bytes())
        cluster.world.env(cluster.leader()).disk.write_file(f"{DIRECTORY}/{old}", larger)
        leave_free(cluster, dumps._limits.snapshot_reserve_bytes + KIB)
        assert not await dumps._make_one(ASKED)
        assert finished(cluster) == [old]

    simulate_small(tmp_path, scenario, knobs=SLOW)


@pytest.mark.parametrize("is_readable", [True, False])
def test_the_newest_dump_goes_only_for_the_dump_of_a_readable_state(
    tmp_path, expected_logs, monkeypatch, is_readable
):
    expected_logs(DELETED if is_readable else "no asked-", required=True)

    def unreadable(*_: object) -> Iterator[bytes]:
        yield b"a first frame"
        raise Failure(Code.DISK, "the state is damaged")

    async def scenario(cluster: SimCluster) -> None:
        old, dumps = await make_dumps(cluster, 1), cluster.leading()._dumps
        copy_to = dumps._store.copy_to

        async def copy_and_fill_the_disk(env: Env, path: str) -> None:
            await copy_to(env, path)
            leave_free(cluster, dumps._limits.snapshot_reserve_bytes + 10 * KIB)

        monkeypatch.setattr(dumps._store, "copy_to", copy_and_fill_the_disk)
        if not is_readable:
            monkeypatch.setattr(dump_format, "frames", unreadable)
        assert await dumps._make_one(ASKED) == is_readable
        assert finished(cluster, BY_CLOCK) == ([] if is_readable else old)

    simulate_small(tmp_path, scenario, knobs=SLOW)


def test_old_dumps_go_before_the_state_lacks_space_but_not_the_newest(tmp_path, expected_logs):
    expected_logs(DELETED, required=True)

    async def scenario(cluster: SimCluster) -> None:
        old, reserve_bytes = await make_dumps(cluster, 4), MasterLimits().snapshot_reserve_bytes
        for lacking_bytes, left in ((KIB, old[1:]), (MIB, old[-1:])):
            leave_free(cluster, reserve_bytes - lacking_bytes)
            await cluster.world.clock.sleep(11)
            assert finished(cluster) == left

    simulate_small(tmp_path, scenario, knobs=SLOW)


def test_the_newest_dump_stays_if_its_space_would_not_be_enough(
    tmp_path, expected_logs, monkeypatch
):
    expected_logs("no asked-.* with its reserve", required=True)

    async def scenario(cluster: SimCluster) -> None:
        old, dumps = await make_dumps(cluster, 1), cluster.leading()._dumps
        copy_to = dumps._store.copy_to

        async def copy_and_fill_the_disk(env: Env, path: str) -> None:
            await copy_to(env, path)
            leave_free(cluster, 100 * MIB)

        monkeypatch.setattr(dumps._store, "copy_to", copy_and_fill_the_disk)
        assert not await dumps._make_one(ASKED)
        assert finished(cluster) == old

    simulate_small(tmp_path, scenario, knobs=SLOW)


@pytest.mark.parametrize("kind", [BY_CLOCK, ASKED])
@with_defaults(MasterLimits, snapshots_kept=2)
def test_dumps_of_a_clock_that_was_ahead_never_displace_a_new_one(tmp_path, expected_logs, kind):
    expected_logs(DELETED, required=True)

    async def scenario(cluster: SimCluster) -> None:
        [first], dumps = await make_dumps(cluster, 1), cluster.leading()._dumps
        disk = cluster.world.env(cluster.leader()).disk
        ahead = [f"{kind}-2200010{day}T000000.000Z.dump" for day in (1, 2, 3)]
        for name in ahead:
            disk.write_file(f"{DIRECTORY}/{name}", disk.read_file(f"{DIRECTORY}/{first}"))
        await cluster.world.clock.sleep(2)
        assert await dumps._make_one(kind)
        [new] = set(finished(cluster)) - {first, *ahead}
        assert ahead[0] not in finished(cluster)
        leave_free(cluster, dumps._limits.snapshot_reserve_bytes - 10 * MIB)
        await cluster.world.clock.sleep(11)
        assert finished(cluster) == [new]

    simulate_small(tmp_path, scenario, knobs=SLOW)
