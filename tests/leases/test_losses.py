"""What is lost is told, and what was promised is not lost: disks that fail, calls that are off."""

import errno
from pathlib import Path

import pytest
import trio

from dfs.client import open_client
from dfs.client.chunks.writer import ChunkWriter
from dfs.config import ChunkserverLimits
from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, Rename, SetAttributes, Unlink
from dfs.runtime import Env
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import CHUNKS, SimCluster
from tests.support.scenarios import names, read_file, simulate, write_file
from tests.support.sim_files import create_nameless, link, make
from tests.support.write_failures import Disks, is_told, opened


@pytest.mark.parametrize("called_off", ["the recall", "the flush"])
def test_a_commit_called_off_while_a_file_moves_to_chunks_is_made_up_for(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs, called_off: str
) -> None:
    expected_logs(".")
    original, slow_s = ChunkWriter.sync, [1.5]

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock

        async def sync(writer: ChunkWriter, index: int) -> object:
            if slow_s:
                await clock.sleep(slow_s.pop())  # longer than a recall waits
            return await original(writer, index)

        monkeypatch.setattr(ChunkWriter, "sync", sync)
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            await write_file(one, b"f", b"o" * 5000)
            await one.commit()
            file = await opened(one, b"f")
            await file.write(5000, b"n" * 20_000)
            if called_off == "the flush":
                with clock.move_on_after(1):
                    await file.flush()
            else:
                assert len(await read_file(two, b"f")) == 25_000
            await file.sync()
            assert len(await read_file(two, b"f")) == 25_000
            await file.close()

    simulate(tmp_path, scenario)


def test_what_is_written_after_a_file_has_failed_to_move_is_not_dropped_in_silence(
    tmp_path: Path, disks: Disks
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            await write_file(one, b"f", b"o" * 5000)
            first = await opened(one, b"f")
            disks.full = True
            await first.write(5000, b"1" * (300 << 10))  # a packet goes out, the rest waits
            await cluster.world.clock.sleep(0.1)
            assert await is_told(lambda: first.write(0, b"x"))
            disks.full = False
            second = await opened(one, b"f")  # another program's
            await second.append(b"2" * 100)
            if await is_told(second.sync):
                await second.append(b"2" * 100)
                await second.sync()
            assert (await read_file(two, b"f")).count(b"2") == 100
            for file in (first, second):
                await is_told(file.close)

    simulate(tmp_path, scenario)


@pytest.mark.parametrize("later_s", [0.0, 0.2])
@pytest.mark.parametrize("by", ["rename", "sync"])
def test_who_relies_on_a_file_whose_data_was_lost_after_its_close_is_told(
    tmp_path: Path, disks: Disks, later_s: float, by: str
) -> None:
    good = b"good" * 30_000

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            root = one.root_inode
            await write_file(one, b"f", good, sync=True)
            disks.full = True
            new = await one.create_file(Create(root, b"new", 0o644, True, ROOT))
            await new.write(0, b"new" * 30_000)
            await new.leave()  # close(2), as a mount does it
            await new.close()
            await cluster.world.clock.sleep(later_s)
            if by == "rename":
                rename = Rename(root, b"new", root, b"f", 0, ROOT)
                assert await is_told(lambda: one.perform(rename))
            else:
                assert await is_told(one.sync_all)
            disks.full = False
            assert await read_file(one, b"f") == good

    simulate(tmp_path, scenario)


@pytest.mark.long_except("0", "1")
@pytest.mark.three_masters
@pytest.mark.parametrize("seed", range(5))
def test_a_late_answer_does_not_bring_old_bytes_back(
    tmp_path: Path, expected_logs: ExpectedLogs, seed: int
) -> None:
    """Of a small file that has moved to chunks while its bytes were asked for."""
    expected_logs(".")
    old, new = b"o" * 5000, b"n" * 25_000

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            await write_file(two, b"f", old)
            await two.commit()
            await cluster.world.clock.sleep(1)
            file = await opened(one, b"f")
            await one.set_attributes(SetAttributes(file.inode, ROOT, mode=0o600))  # it is ours now
            await one.commit()
            cluster.world.crash(cluster.leader())
            async with trio.open_nursery() as nursery:
                nursery.start_soon(file.read, 0, 5000)
                nursery.start_soon(file.write, 0, new)
            await file.sync()
            assert bytes(await file.read(0, 100_000)) == new
            await file.write(len(new), b"more")
            await file.sync()
            await file.close()
            assert await read_file(two, b"f") == new + b"more"

    simulate(tmp_path, scenario, seed)


def test_each_file_that_loses_changes_with_the_session_tells_so(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            for name in (b"x", b"y"):
                await write_file(one, name, b"old", sync=True)
            files = [await opened(one, name) for name in (b"x", b"y")]
            for master in cluster.masters:
                world.partition("a", f"master-{master}")
            for file in files:
                await file.write(0, b"new")
                await file.leave()
                await file.close()
            await clock.sleep(30)
            assert await read_file(two, b"x") == b"old"
            world.heal()
            await clock.sleep(3)
            for name in (b"x", b"y"):
                file = await opened(one, name)
                assert await is_told(file.sync), name
                await file.close()

    simulate(tmp_path, scenario, masters=1)


def test_who_has_read_a_file_does_not_keep_what_a_dying_writer_has_changed(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """Its data had come to the chunkservers, and its commit to no master."""
    expected_logs(".")
    length = 100_000

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            await write_file(one, b"f", b"o" * length, sync=True)
            await one.commit()
            assert len(await read_file(one, b"f")) == length
            inode, written = (await one.lookup(one.root_inode, b"f")).inode, trio.Event()

            async def work(
                env: Env, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
            ) -> None:
                config = cluster.client_config()
                async with open_client(env, config, "w", sync=False) as writer:
                    task_status.started("")
                    file = await writer.open_file(inode, ROOT, write=True)
                    await file.write(0, b"n" * length)
                    await file.leave()
                    await env.clock.sleep(0.2)
                    written.set()
                    await trio.sleep_forever()

            await cluster.world.start("w", work)
            await written.wait()
            cluster.world.crash("w")
            await cluster.world.clock.sleep(20)
            assert await read_file(one, b"f") == await read_file(two, b"f")

    simulate(tmp_path, scenario)


@pytest.mark.parametrize("gap_s", [0.0, 3e-4, 2e-3])
def test_lines_appended_by_one_program_after_the_other_are_all_there(
    tmp_path: Path, gap_s: float
) -> None:
    """Each opens the file, appends and closes it, while the last one's data is on its way."""

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            await write_file(one, b"log", b"")
            inode = (await one.lookup(one.root_inode, b"log")).inode
            for number in range(100):
                file = await one.open_file(inode, ROOT, write=True)
                await file.append(b"%07d\n" % number)
                await file.close()
                await clock.sleep(gap_s)
            await clock.sleep(3)
            lines = (await read_file(one, b"log")).split()
            assert lines == [b"%07d" % number for number in range(100)]

    simulate(tmp_path, scenario, knobs=CHUNKS)


@pytest.mark.parametrize("by", ["dfs sync", "fsync"])
def test_a_closed_file_whose_data_is_lost_with_the_session_tells_so(
    tmp_path: Path, expected_logs: ExpectedLogs, by: str
) -> None:
    """Its close waited for nobody, so it was still being written."""
    expected_logs("session|lost|is silent|peer was silent|could not be written|replica|chunk")

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            await make(one, b"first")  # while inode numbers are being fetched
            await cluster.world.clock.sleep(3)
            await write_file(one, b"f", b"o" * 100_000, sync=True)
            file = await opened(one, b"f")
            await file.write(0, b"n" * 100_000)
            await file.leave()
            await file.close()
            for server in (*cluster.running, *cluster.storing):
                cluster.world.partition("a", server)
            await make(two, b"x")  # waits until the other one's time is over
            cluster.world.heal()
            await cluster.world.clock.sleep(3)
            assert await read_file(two, b"f") == b"o" * 100_000
            if by == "fsync":
                file = await opened(one, b"f")
            with pytest.raises(Failure) as lost:
                await (file.sync() if by == "fsync" else one.sync_all())
            assert lost.value.errno == errno.EIO
            file = await opened(one, b"f")
            await file.sync()
            await one.sync_all()
            await file.close()

    simulate(tmp_path, scenario, masters=1)


def test_an_open_file_that_went_with_its_session_is_stale_and_not_absent(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """It had no name any more, so its masters removed it when the session was over."""
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            await write_file(one, b"f", b"o" * 100)
            file = await opened(one, b"f")
            await one.perform(Unlink(one.root_inode, b"f", ROOT))
            world.partition("a", "*")
            await world.clock.sleep(3 * cluster.knobs.session_ttl_s)
            world.heal(reset=True)
            with pytest.raises(Failure) as caught:
                await file.read(0, 1)
            assert caught.value.errno == errno.ESTALE

    simulate(tmp_path, scenario)


@pytest.mark.parametrize("full", [(0, 1), (1, 2)])
def test_a_write_without_room_leaves_equal_replicas(
    tmp_path: Path, expected_logs: ExpectedLogs, full: tuple[int, ...]
) -> None:
    """Others may read and remember what it left, each from another one."""
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as client:
            await cluster.until_registered(client, 3)
            inode = await write_file(client, b"f", b"old" * 100_000, sync=True)
            (chunk,) = (await client.chunk_map(inode, 0, 1)).chunks
            reserve_bytes = ChunkserverLimits().reserve_bytes
            for place in full:
                disk = cluster.world.disk(f"chunkserver-{chunk.replicas[place].server}")
                disk.capacity_bytes += reserve_bytes - disk.free_bytes()
            await cluster.world.clock.sleep(3)  # the servers look at their disks now and then
            file = await client.open_file(inode, ROOT, write=True)
            await file.write(0, b"new" * 200_000)
            with pytest.raises(Failure) as caught:
                await file.flush()
            assert caught.value.errno == errno.ENOSPC
            assert await cluster.check_replicas(client, inode, 1) == 1

    simulate(tmp_path, scenario)


@pytest.mark.parametrize("lost_with", ["the disks", "the session"])
def test_a_file_whose_data_is_lost_gets_no_first_name(
    tmp_path: Path, disks: Disks, lost_with: str
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            file = await create_nameless(one)
            disks.full = lost_with == "the disks"
            await file.write(0, b"x" * (300 << 10))
            if lost_with == "the session":
                one.shared.sessions.lose(one.shared.sessions.current)
            with pytest.raises(Failure):
                await link(one, file, b"f")
            assert await names(one) == []

    simulate(tmp_path, scenario)
