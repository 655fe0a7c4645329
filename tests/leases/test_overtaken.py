"""What a client has learnt is not believed any longer than it is true, whatever came in between."""

import errno
from pathlib import Path

import pytest
import trio

from dfs.client.chunks.writer import ChunkWriter
from dfs.errors import Failure
from dfs.messages.chunks import Clearing, SyncChunk
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, SetAttributes
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support import scenarios
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.sim_leases import FewLeases
from tests.support.write_failures import Disks, opened

LENGTH = 100_000


async def cut_power(cluster: SimCluster) -> None:
    """Of all chunkservers: what they did not sync is gone."""
    for number in (1, 2, 3):
        cluster.world.crash(f"chunkserver-{number}")
    for number in (1, 2, 3):
        await cluster.start_chunkserver(number)
    await cluster.world.clock.sleep(10)


def test_who_writes_gets_a_lease_however_many_there_are(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(scenarios, "SimCluster", FewLeases)

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            for number in range(60):
                await write_file(one, b"%d" % number, b"x")
            await one.commit()
            await one.read_directory(one.root_inode, 0, 1000)
            await cluster.world.clock.sleep(2)
            file = await opened(two, b"59")
            with cluster.world.clock.move_on_after(10) as scope:
                await file.write(0, b"new")
            assert not scope.cancelled_caught
            await file.close()

    simulate(tmp_path, scenario)


@pytest.mark.three_masters
def test_an_fsync_that_waits_for_a_suspect_server_syncs_after_all(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs
) -> None:
    """Meanwhile the commit tells the masters that the chunk is written."""
    expected_logs(".")
    syncing = list[object]()
    original = ChunkWriter._call

    async def call(
        writer: ChunkWriter, location: object, message: object, payload: object = ()
    ) -> object:
        syncing.extend([message] * isinstance(message, SyncChunk))
        return await original(writer, location, message, payload)  # type: ignore[arg-type]

    monkeypatch.setattr(ChunkWriter, "_call", call)

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            other, file = [
                await one.create_file(Create(one.root_inode, name, 0o644, True, ROOT))
                for name in (b"other", b"f")
            ]
            await other.write(0, b"o" * LENGTH)
            await other.flush()
            await file.write(0, b"f" * LENGTH)
            one.send_all()
            await clock.sleep(0.3)  # it is on its replicas, and not committed
            async with trio.open_nursery() as nursery:
                nursery.start_soon(other.sync)
                while not syncing:
                    await clock.sleep(0.0001)
                for number in (1, 2, 3):
                    world.reset_links("a", f"chunkserver-{number}")
            await file.sync()
            await cut_power(cluster)
            async with cluster.client("b", sync=False) as two:
                assert await read_file(two, b"f") == b"f" * LENGTH
            await file.close()
            await other.close()

    simulate(tmp_path, scenario)


def test_fsync_covers_what_others_wrote_though_nobody_tells_of_them(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """The file's row came without a lease, for it was being changed."""
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
            cluster.client("c", sync=False) as three,
        ):
            await cluster.until_registered(two, 3)
            inode = await write_file(two, b"f", b"o" * LENGTH, sync=True)
            await three.lookup(three.root_inode, b"f")
            await two.commit()
            await clock.sleep(2)
            async with trio.open_nursery() as nursery:
                for master in cluster.masters:
                    world.partition("c", f"master-{master}")
                change = SetAttributes(inode, ROOT, mode=0o600)
                nursery.start_soon(two.set_attributes, change)  # waits for c
                await clock.sleep(0.2)
                file = await one.open_file(inode, ROOT, write=False)
                await file.sync()
                assert not one.shared.leases.knows(inode)
            world.heal()
            await clock.sleep(3)
            written = await two.open_file(inode, ROOT, write=True)
            await written.write(0, b"n" * LENGTH)
            await written.close()
            await two.flush_all()
            await file.sync()
            await cut_power(cluster)
            assert await read_file(two, b"f") == b"n" * LENGTH
            await file.close()

    simulate(tmp_path, scenario, masters=1)


def test_a_file_that_others_moved_to_chunks_takes_writes_again(
    tmp_path: Path, disks: Disks
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            await write_file(one, b"f", b"o" * 5000)
            file = await opened(one, b"f")
            disks.full = True
            await file.write(5000, b"1" * LENGTH)
            with pytest.raises(Failure) as caught:
                await file.sync()
            assert caught.value.errno == errno.ENOSPC
            disks.full = False
            there = await opened(two, b"f")
            await there.write(5000, b"2" * LENGTH)
            await there.close()
            await file.write(0, b"3" * 100)
            await file.sync()
            assert (await read_file(two, b"f"))[:101] == b"3" * 100 + b"o"
            await file.close()

    simulate(tmp_path, scenario)


def test_a_hole_in_a_hole_takes_no_room(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            operation = Create(one.root_inode, b"disk.img", 0o644, True, ROOT)
            file = await one.create_file(operation)
            await one.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=1 << 50))
            await file.clear(0, 1 << 50, Clearing.HOLE)
            await file.flush()
            found = await one.attributes(file.inode)
            assert (found.size_bytes, found.allocated_bytes) == (1 << 50, 0)
            await file.close()

    simulate(tmp_path, scenario)
