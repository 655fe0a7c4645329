"""Trash and snapshots give way together: early, the oldest first, and no more than is needed."""

from collections.abc import Awaitable, Callable
from contextlib import asynccontextmanager
from dataclasses import replace
from functools import partial

import pytest

from dfs.client import Client
from dfs.config import Chunkserver, MasterLimits
from dfs.layout import BLOCK_BYTES
from dfs.messages.common import ROOT
from dfs.messages.operations import Rename, SetAttributes, Unlink
from dfs.messages.snapshots import Schedule
from master.access.space import FREE_FLOOR
from master.chunks.servers import FREE_LEAST
from master.history.trash_limits import FREED_LEAST, LOOK_S, SHORT_S, TrashLimits
from master.state import snapshots, trash
from master.state.activity import evictions
from master.state.commands import ProtectSnapshot, SetSchedule
from master.state.snapshots import occasions
from tests.master.history.expiring import eventually, next_hour
from tests.simulation.cluster import SimCluster
from tests.simulation.taps import Taps
from tests.support.scenarios import content, read_file, simulate, write_file
from tests.support.short_waits import advance_wall_time
from tests.support.sim_credentials import limited_client, make_credential, make_volume
from tests.support.sim_snapshots import SLOW
from tests.support.small_clusters import SmallCluster
from tests.volumes.rig import discard, outcome, put

KIB, DAY_S = 1 << 10, 86_400
KNOBS = replace(SLOW, clock_doubt_s=0.0)
FILE_BYTES = 256 * KIB
EVICTED = "removed early|left the trash early"


class OneDiskEach(SmallCluster):
    """Its servers keep no reserve, so that the size of a disk is the usable space."""

    def _chunkserver_config(self, n: int) -> Chunkserver:
        config = super()._chunkserver_config(n)
        limits = replace(config.limits, reserve_bytes=0)
        return replace(config, data_dirs=config.data_dirs[:1], limits=limits)


simulate_small = partial(simulate, chunkservers=1, masters=1, kind=OneDiskEach)


def leave_free(cluster: SimCluster, size_bytes: int) -> None:
    for server in cluster.storing:
        disk = cluster.world.disk(server)
        disk.capacity_bytes += size_bytes - disk.free_bytes()


def lost(cluster: SimCluster) -> list[bytes]:
    return [name for name, _, _ in trash.in_directory(cluster.leading().tables, 1)]


def kept(cluster: SimCluster) -> list[int]:
    return sorted(one.number for one in snapshots.up_to(cluster.leading().tables))


# -- steady work: each step replaces the data of the step one day earlier

Work = Callable[[Client, bytes, bytes], Awaitable[object]]


async def remove_and_create(client: Client, name: bytes, data: bytes) -> None:
    await client.perform(Unlink(client.root_inode, name, ROOT))
    await write_file(client, name, data, sync=True)


async def rename_over(client: Client, name: bytes, data: bytes) -> None:
    await write_file(client, b"new", data, sync=True)
    await client.perform(Rename(client.root_inode, b"new", client.root_inode, name, 0, ROOT))


async def truncate_and_write(client: Client, name: bytes, data: bytes) -> None:
    inode = (await client.lookup(client.root_inode, name)).inode
    await client.perform(SetAttributes(inode, ROOT, size_bytes=0))
    await write_file(client, name, data, sync=True)


async def write_in_place(client: Client, name: bytes, data: bytes) -> None:
    await write_file(client, name, data, sync=True)


WORKS = (remove_and_create, rename_over, truncate_and_write, write_in_place)


def replace_a_fifth_each_day(tmp_path, works: tuple[Work, ...], days: int, files: int, **cluster):
    """Schedules, the trash and the storage class have their defaults."""

    async def scenario(cluster: SimCluster) -> None:
        clock, model = cluster.world.clock, {}
        cluster.world.timeline.limit_s += days * files * 3 * LOOK_S
        leave_free(cluster, 5 * files * FILE_BYTES)
        async with cluster.client(hard=True) as client:
            for step in range(days * files):
                await advance_wall_time(clock, DAY_S / files)
                await clock.sleep(LOOK_S)  # for the snapshots that are due
                name, data = b"%d" % (step % files), content(step, FILE_BYTES)
                work = works[step % len(works)] if name in model else write_in_place
                began = clock.monotonic()
                await work(client, name, data)
                assert clock.monotonic() - began < 1, f"a write waits on day {step // files + 1}"
                model[name] = data
                await clock.sleep(LOOK_S)
            assert {name: await read_file(client, name) for name in model} == model
        tables, now_ns = cluster.leading().tables, clock.wall_ns()
        assert evictions.recent(tables, now_ns)
        assert min(one.taken_ns for one in snapshots.up_to(tables)) < now_ns - DAY_S * 10**9
        cluster.check_invariants()

    simulate_small(tmp_path, scenario, knobs=replace(KNOBS, pack_interval_s=60.0), **cluster)


def test_no_write_waits_in_five_days_of_steady_work(tmp_path, expected_logs):
    expected_logs(EVICTED, required=True)
    replace_a_fifth_each_day(tmp_path, WORKS, days=5, files=6)


@pytest.mark.long(covered_by="test_no_write_waits_in_five_days_of_steady_work")
@pytest.mark.parametrize("work", WORKS)
def test_no_write_waits_with_any_kind_of_work(tmp_path, expected_logs, work):
    expected_logs(EVICTED, required=True)
    replace_a_fifth_each_day(tmp_path, (work,), days=8, files=8)


@pytest.mark.long(covered_by="test_no_write_waits_in_five_days_of_steady_work")
@pytest.mark.timeout(900)
def test_no_write_waits_in_60_days_of_steady_work(tmp_path, expected_logs):
    expected_logs(EVICTED, required=True)
    replace_a_fifth_each_day(tmp_path, WORKS, days=60, files=8, chunkservers=3)


# -- the order, and the amount


async def fill_with_history(cluster: SimCluster, client: Client, hours: int) -> list[int]:
    """Each hourly snapshot has one file, which is removed after it. Returns their numbers."""
    await write_file(client, b"live", content(0, 40 * FILE_BYTES), sync=True)
    taken = [await next_hour(client)]  # the fallback
    for hour in range(hours):
        await write_file(client, b"%d" % hour, content(hour, FILE_BYTES), sync=True)
        taken.append(await next_hour(client))
        await advance_wall_time(cluster.world.clock, 30)  # younger files are not kept
        await client.perform(Unlink(client.root_inode, b"%d" % hour, ROOT))
    return [one.number for one in taken]


async def lack(cluster: SimCluster, size_bytes: float) -> None:
    """Shrink the disks until that much is missing below the low watermark, for a minute."""
    clock = cluster.world.clock
    [disk] = map(cluster.world.disk, cluster.storing)
    fitting_bytes = used_bytes(cluster) - size_bytes
    disk.capacity_bytes = int(fitting_bytes / (1 - FREE_LEAST - 1 / 50))  # for packs
    await clock.sleep(2 * LOOK_S)
    await advance_wall_time(clock, SHORT_S)


def test_the_oldest_go_at_once_and_what_is_being_deleted_counts_as_free(tmp_path, expected_logs):
    expected_logs(EVICTED, required=True)

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client() as client:
            fallback, *hourly = await fill_with_history(cluster, client, hours=5)
            await write_file(client, b"recent", content(9, FILE_BYTES), sync=True)
            await advance_wall_time(clock, 30)
            await client.perform(Unlink(client.root_inode, b"recent", ROOT))
            await lack(cluster, 2 * FILE_BYTES)
            await clock.sleep(LOOK_S)
            left = [fallback, *hourly[3:]], [b"3", b"4", b"recent"]
            assert (kept(cluster), lost(cluster)) == left
            assert cluster.leadership().trash.lacks_space()
            await clock.sleep(2 * cluster.knobs.deletion_grace_s + 2 * LOOK_S)
            assert (kept(cluster), lost(cluster)) == left
            assert not cluster.leadership().trash.lacks_space()

    simulate_small(tmp_path, scenario, knobs=replace(KNOBS, deletion_grace_s=10.0))


def used_bytes(cluster: SimCluster) -> int:
    [disk] = map(cluster.world.disk, cluster.storing)
    return disk.capacity_bytes - disk.free_bytes()


def leave_share_free(cluster: SimCluster, share: float) -> None:
    [disk] = map(cluster.world.disk, cluster.storing)
    disk.capacity_bytes = int(used_bytes(cluster) / (1 - share - 1 / 50))  # for packs


def test_a_chain_of_overlays_loses_no_more_than_is_needed(tmp_path, expected_logs):
    """Each hour rewrites most blocks of a file. So its overlay keeps the whole last one alive."""
    expected_logs(EVICTED, required=True)
    blocks, rewritten = 8, 7

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client() as client:
            await write_file(client, b"live", content(0, 40 * FILE_BYTES), sync=True)
            fallback = await next_hour(client)
            inode = await write_file(client, b"file", content(1, blocks * BLOCK_BYTES), sync=True)
            hourly = []
            for hour in range(9):
                hourly.append((await next_hour(client)).number)
                file = await client.open_file(inode, ROOT, write=True)
                first = hour % 2 * (blocks - rewritten)
                for block in range(first, first + rewritten):
                    await file.write(block * BLOCK_BYTES, content(hour, BLOCK_BYTES // 2))
                await file.sync()
                await file.close()
            await clock.sleep(2 * cluster.knobs.deletion_grace_s + LOOK_S)
            before = used_bytes(cluster)
            leave_share_free(cluster, FREE_LEAST - 0.01)
            await clock.sleep(2 * LOOK_S)
            total, free = cluster.leadership().chunkservers.space()
            needed = ((FREE_LEAST + FREED_LEAST) * total - free) / BLOCK_BYTES
            await advance_wall_time(clock, SHORT_S)
            await clock.sleep(2 * cluster.knobs.deletion_grace_s + 4 * LOOK_S)
            freed = (before - used_bytes(cluster)) / BLOCK_BYTES
            assert needed <= freed <= needed + blocks
            assert kept(cluster) == [fallback.number, *hourly[2:]]

    simulate_small(tmp_path, scenario, knobs=KNOBS)


@pytest.mark.parametrize("is_on_masters", [False, True])
def test_the_trash_is_read_once_however_many_snapshots_go(tmp_path, expected_logs, is_on_masters):
    expected_logs(EVICTED, required=True)
    hours, young, reads = 6, 30, []

    def count(real, limits: TrashLimits, at: bytes):
        reads.append(at)
        return real(limits, at)

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            fallback, *_, newest = await fill_with_history(cluster, client, hours=hours)
            for number in range(young):
                await write_file(client, b"young-%d" % number, content(number, 20 * KIB), sync=True)
                await discard(client, client.root_inode, b"young-%d" % number)
            if is_on_masters:
                disk = cluster.world.disk(cluster.leader())
                disk.capacity_bytes += (
                    int(1.12 * MasterLimits().names_reserve_bytes) - disk.free_bytes()
                )
            else:
                await lack(cluster, (hours - 2) * FILE_BYTES)
            await eventually(cluster.world, lambda: len(kept(cluster)) <= 2, within_s=60)
            assert kept(cluster) == [fallback, newest]
            assert not {b"0", b"1", b"2", b"3"} & set(lost(cluster))
            assert sum(name.startswith(b"young") for name in lost(cluster)) == young
            assert young <= len(reads) <= young + 2 * hours

    with Taps() as taps:
        taps.around(TrashLimits, "_readable", count)
        simulate_small(tmp_path, scenario, knobs=KNOBS)


def test_a_protected_snapshot_and_its_removed_files_stay(tmp_path, expected_logs):
    expected_logs(EVICTED, required=True)

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            fallback, target, _ = await fill_with_history(cluster, client, hours=2)
            await cluster.leadership().leases.propose(ProtectSnapshot(target, 0))
            assert target in occasions.protected(cluster.leading().tables, client.now_ns())
            await lack(cluster, 4 * FILE_BYTES)
            await cluster.world.clock.sleep(2 * LOOK_S)
            assert (kept(cluster), lost(cluster)) == ([fallback, target], [b"0"])

    simulate_small(tmp_path, scenario, knobs=KNOBS)


def test_history_leaves_the_masters_disks_before_names_are_refused(tmp_path, expected_logs):
    expected_logs("the masters' disks were full", required=True)

    async def scenario(cluster: SimCluster) -> None:
        disk, clock = cluster.world.disk(cluster.leader()), cluster.world.clock
        async with cluster.client() as client:
            fallback, _, newer = await fill_with_history(cluster, client, hours=2)
            await client.commit()
            disk.capacity_bytes += (
                int(1.03 * MasterLimits().names_reserve_bytes) - disk.free_bytes()
            )
            while b"0" in lost(cluster):
                assert not cluster.leadership().trash.lacks_space()
                await clock.sleep(0.5)
            assert b"1" in lost(cluster)
            assert kept(cluster) in ([fallback, newer], [fallback])
            await clock.sleep(3 * LOOK_S)
            assert (kept(cluster), lost(cluster)) == ([fallback], [])

    simulate_small(tmp_path, scenario, knobs=KNOBS)


@pytest.mark.parametrize("is_expiring", [False, True])
def test_a_snapshot_stays_if_it_is_protected_while_its_removal_waits_for_clients(
    tmp_path, expected_logs, monkeypatch, is_expiring
):
    expected_logs(EVICTED)

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            _, target, _ = await fill_with_history(cluster, client, hours=2)
            leases = cluster.leadership().leases
            clear, waits = leases.clear, []
            victim = snapshots.by_number(cluster.leading().tables, target)

            async def protect_meanwhile(*arguments, **options) -> None:
                if leases.closed_slots[victim.slot]:
                    waits.append(await leases.propose(ProtectSnapshot(target, 0)))
                await clear(*arguments, **options)

            monkeypatch.setattr(leases, "clear", protect_meanwhile)
            if is_expiring:
                await leases.propose(SetSchedule(Schedule(victim.every_s, keep=1)))
                await cluster.world.clock.sleep(SHORT_S)
            else:
                await lack(cluster, 4 * FILE_BYTES)
            await cluster.world.clock.sleep(2 * LOOK_S)
            assert len(waits) == 1
            assert target in kept(cluster)

    simulate_small(tmp_path, scenario, knobs=KNOBS)


# -- credentials


@asynccontextmanager
async def tenant_of(cluster: SimCluster, client: Client):
    """Yield a client with the credential of a new volume, and that volume."""
    volume = await make_volume(client, b"volume")
    await make_credential(cluster, client, "tenant", volume)
    async with limited_client(cluster, "tenant") as tenant:
        yield tenant, volume


def test_a_credential_is_refused_only_when_all_other_history_is_protected(tmp_path, expected_logs):
    expected_logs(f"{EVICTED}|cannot add data", required=True)

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client() as client, tenant_of(cluster, client) as (tenant, volume):
            fallback, target, *_ = await fill_with_history(cluster, client, hours=5)
            await cluster.leadership().leases.propose(ProtectSnapshot(target, 0))
            leave_share_free(cluster, 0.108)
            await clock.sleep(3)
            answers = []
            while "EDQUOT" not in answers:
                data = content(len(answers), FILE_BYTES // 2)
                answers.append(await outcome(put(tenant, volume, b"%d" % len(answers), data)))
                await clock.sleep(LOOK_S)
            assert answers.count("ok") >= 7  # nearly the space of four removed files
            assert (kept(cluster), lost(cluster)) == ([fallback, target], [b"0"])
            for _ in range(int(SHORT_S / LOOK_S) + 2):  # beyond the next attempt to evict
                assert await outcome(put(tenant, volume, b"more", data)) == "EDQUOT"
                await clock.sleep(LOOK_S)
            total, free = cluster.leadership().chunkservers.space()
            assert free + 2 * len(data) > FREE_LEAST * total  # the guard lags by two looks at most

    simulate_small(tmp_path, scenario, knobs=KNOBS)


def test_a_credential_writes_while_space_is_on_its_way_down_to_a_floor(tmp_path, expected_logs):
    expected_logs(f"{EVICTED}|cannot add data", required=True)

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client() as client, tenant_of(cluster, client) as (tenant, volume):
            await fill_with_history(cluster, client, hours=5)
            leave_share_free(cluster, 0.08)
            await clock.sleep(LOOK_S + 3)
            assert await outcome(put(tenant, volume, b"first")) == "ok"
            left, limits = kept(cluster), cluster.leadership().trash.limits
            assert limits.pending_bytes()
            assert cluster.leadership().chunkservers.frees_space()  # as for a full disk
            assert not limits._is_asked()
            leave_share_free(cluster, FREE_FLOOR - 0.01)
            await clock.sleep(LOOK_S)
            assert await outcome(put(tenant, volume, b"second")) == "EDQUOT"
            assert kept(cluster) == left

    simulate_small(tmp_path, scenario, knobs=replace(KNOBS, deletion_grace_s=60.0))
