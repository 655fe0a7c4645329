"""The trash gives way when room is short or it is too large, and by no more than is needed."""

import errno
from dataclasses import replace
from pathlib import Path

import pytest
import trio

import master.history.trash_limits
from dfs.client import Client, snapshots
from dfs.client.restore import Restore
from dfs.config import ChunkserverLimits, Master, MasterLimits
from dfs.errors import Failure
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import Create, MakeDirectory, SetAttributes, Unlink
from dfs.messages.trash import Eviction
from master.chunks.servers import FREE_LEAST
from master.history.trash_limits import LOOK_S, SHORT_S
from master.state import trash
from master.state.activity import evictions
from tests.client.scene import MIB, Scene, play
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import content, write_file
from tests.support.short_waits import advance_wall_time
from tests.support.sim_snapshots import SLOW, intervals, overdue
from tests.support.sim_trash import ALICE, BOB

AGE_S = 30  # what is younger than 25 s is not kept when it is removed


async def make(client: Client, sizes: dict[bytes, int]) -> None:
    for name, size in sizes.items():
        if size:
            await write_file(client, name, content(1, size), sync=size >= MIB)
        else:
            await (await client.create_file(Create(1, name, 0o644, True, ROOT))).close()
    await client.commit()


async def remove(client: Client, *names: bytes, caller: Credentials = ROOT) -> None:
    for name in names:
        await client.perform(Unlink(client.root_inode, name, caller))
    await client.commit()


def lost(s: Scene) -> list[bytes]:
    return [name for name, _, _ in trash.in_directory(s.cluster.leading().tables, 1)]


async def squeeze(s: Scene, missing_bytes: int) -> None:
    """Shrink the chunkservers' disks until about so much is missing of a tenth of their room."""
    capacity = ChunkserverLimits().reserve_bytes + 16 * MIB
    for _ in range(8):
        for server in s.servers:
            s.world.disk(server).capacity_bytes = capacity
        await s.clock.sleep(2.5)  # until the servers have measured it, and then reported it
        total, free = s.cluster.leadership().chunkservers.space()
        capacity -= int(free + missing_bytes - FREE_LEAST * total) // 2


@pytest.mark.parametrize("is_one_away", [False, pytest.param(True, marks=pytest.mark.long)])
def test_only_files_go_that_free_room_and_no_more_than_are_needed(
    tmp_path: Path, expected_logs: ExpectedLogs, *, is_one_away: bool
) -> None:
    expected_logs("" if is_one_away else "1 names that uid 0 has removed left the trash early")

    async def main(s: Scene) -> None:
        async with s.mount() as client:
            await make(client, {b"held": MIB})
            await snapshots.create(client, b"mine")
            await make(client, {b"empty": 0})
            await advance_wall_time(s.clock, AGE_S)
            await make(client, {b"old": 2 * MIB, b"other": 2 * MIB})
            await remove(client, b"held", b"empty")
            await advance_wall_time(s.clock, 4 * AGE_S)
            await remove(client, b"old", b"other")
            await squeeze(s, MIB // 8)  # and 1.6 MiB more up to the high watermark
            await s.clock.sleep(SHORT_S / 2)  # servers with room may be away for so long
            if is_one_away:
                s.kill(s.servers[:1])
                await s.clock.sleep(SHORT_S)
                s.restart(s.servers[:1])
            assert len(lost(s)) == 4
            await s.clock.sleep(SHORT_S)
            assert len(lost(s)) == 3
            assert lost(s)[:2] == [b"empty", b"held"]
            assert not s.cluster.leadership().trash.lacks_space()
            [told] = evictions.recent(s.cluster.leading().tables, client.now_ns())
            assert (told.reason, told.names) == (Eviction.CHUNKSERVERS_FULL, 1)
            [gone] = {b"old", b"other"}.difference(lost(s))
            with pytest.raises(Failure, match="has left the trash early"):
                await Restore(client, ROOT).path(b"/" + gone)

    play(tmp_path, main, knobs=replace(SLOW, repair_grace_s=2 * SHORT_S))


def test_nothing_goes_for_a_writer_if_that_frees_nothing(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """One name has no chunks, and snapshots have the other one's. They do not put off ENOSPC."""
    expected_logs("No space left")

    async def main(s: Scene) -> None:
        async with s.mount() as client:
            await make(client, {b"empty": 0, b"held": MIB})
            await overdue(s, client, 3600, 5)
            await s.clock.sleep(AGE_S)
            await snapshots.create(client, b"mine")
            await remove(client, b"empty", b"held")
            for server in s.servers:
                s.world.disk(server).capacity_bytes = ChunkserverLimits().reserve_bytes
            await s.clock.sleep(2)
            with pytest.raises(Failure) as caught:
                await write_file(client, b"new", content(1, MIB), sync=True)
            assert caught.value.errno == errno.ENOSPC
            assert await intervals(client) == [3600, 0]
            assert lost(s) == [b"empty", b"held"]

    play(tmp_path, main, knobs=SLOW)


@pytest.mark.three_masters
def test_writers_wait_while_the_trash_makes_room_on_the_masters(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("left the trash early: the masters' disks were full")

    async def main(s: Scene) -> None:
        async with s.command() as client:
            await make(client, {b"f": 0})
            await advance_wall_time(s.clock, AGE_S)
            await remove(client, b"f")
            disks = [s.world.disk(name) for name in s.masters]
            for disk in disks:
                disk.capacity_bytes += MasterLimits().names_reserve_bytes // 2 - disk.free_bytes()
            await s.clock.sleep(2)  # clients are told once a second
            assert s.cluster.leadership().trash.lacks_space()

            async def free_with_the_trash() -> None:
                while lost(s):
                    await s.clock.sleep(0.5)
                await s.clock.sleep(2)
                for disk in disks:
                    disk.capacity_bytes *= 4

            async with trio.open_nursery() as nursery:
                nursery.start_soon(free_with_the_trash)
                await client.perform(MakeDirectory(client.root_inode, b"d", 0o755, ROOT))
            assert lost(s) == []

    play(tmp_path, main, knobs=SLOW)


def test_whoever_has_most_loses_names_and_small_files_beyond_the_limits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs
) -> None:
    expected_logs("uid 1001 has removed left the trash early: the trash had too many")
    usual = SimCluster._master_config

    def with_little_room(cluster: SimCluster, number: int) -> Master:
        config = usual(cluster, number)
        return replace(config, limits=replace(config.limits, contents_bytes=4 * 3500))

    monkeypatch.setattr(SimCluster, "_master_config", with_little_room)

    async def main(s: Scene) -> None:
        async with s.mount() as client:
            await client.perform(SetAttributes(client.root_inode, ROOT, mode=0o777))
            names, small = [b"n%d" % n for n in range(10)], [b"s0", b"s1", b"s2"]
            await make(client, {b"alice": 1000} | dict.fromkeys(small, 1000))
            await make(client, dict.fromkeys(names, 0))
            await advance_wall_time(s.clock, AGE_S)
            await remove(client, b"alice", caller=ALICE)
            for name in names + small:
                await s.clock.sleep(0.1)
                await remove(client, name, caller=BOB)
            await s.clock.sleep(2 * LOOK_S)
            assert lost(s) == [b"alice", *names, b"s1", b"s2"]
            monkeypatch.setattr(master.history.trash_limits, "NAMES_MAX", 7)  # two are notes
            await s.clock.sleep(2 * LOOK_S)
            assert lost(s) == [b"alice", b"n8", b"n9", b"s1", b"s2"]

    play(tmp_path, main, knobs=SLOW)


def test_nothing_goes_for_a_writer_in_a_cluster_that_has_room(tmp_path: Path) -> None:
    """The disks of its chunk are full, and others are not."""

    async def main(s: Scene) -> None:
        async with s.mount() as client:
            await make(client, {b"old": MIB})
            await advance_wall_time(s.clock, AGE_S)
            await remove(client, b"old")
            assert not s.cluster.leadership().trash.limits.frees_space()
            await s.clock.sleep(3 * LOOK_S)
            assert lost(s) == [b"old"]

    play(tmp_path, main, knobs=SLOW)
