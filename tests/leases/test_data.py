"""What is written through one client is read through another at once, and appends lose nothing."""

from contextlib import suppress
from pathlib import Path

import pytest
import trio

from dfs.client import Client, OpenFile, open_client
from dfs.errors import Failure
from dfs.layout import CHUNK_BYTES, CONTENTS_MAX_BYTES
from dfs.messages.common import ROOT
from dfs.messages.operations import AllocateChunks, Create, Rename, SetAttributes, Unlink
from dfs.messages.rows import Changing, Recall
from dfs.runtime import Env
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import CHUNKS, Knobs, SimCluster
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.short_waits import short_retries


async def opened(client: Client, name: bytes) -> OpenFile:
    return await client.create_file(Create(client.root_inode, name, 0o644, False, ROOT))


@pytest.mark.parametrize("by", ["fsync", "dfs sync"])
def test_what_is_synced_outlives_its_client(
    tmp_path: Path, expected_logs: ExpectedLogs, by: str
) -> None:
    """Of a file that is no small one, too: its size is told to the masters after its data."""
    expected_logs("is silent|session not closed|not everything|not all changes")
    data = b"x" * (CONTENTS_MAX_BYTES + 1)

    async def scenario(cluster: SimCluster) -> None:
        synced = trio.Event()

        async def work(
            env: Env, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
        ) -> None:
            config = cluster.client_config()
            async with open_client(env, config, "a", sync=False) as one:
                await cluster.until_registered(one, 3)
                task_status.started("")
                await opened(one, b"first")  # while inode numbers are being fetched
                await env.clock.sleep(1)
                file = await opened(one, b"f")
                await file.write(0, data)
                await (file.sync() if by == "fsync" else one.sync_all())
                synced.set()
                await trio.sleep_forever()

        await cluster.world.start("a", work)
        await synced.wait()
        cluster.world.crash("a")
        async with cluster.client("b", sync=False) as two:
            assert await read_file(two, b"f") == data

    simulate(tmp_path, scenario)


@pytest.mark.parametrize("grows", [False, True])
def test_datasync_waits_for_the_masters_only_where_the_data_needs_them(
    tmp_path: Path, expected_logs: ExpectedLogs, grows: bool
) -> None:
    """fdatasync(2): the times may be lost with the client, the size may not."""
    expected_logs("is silent|session not closed|not everything|not all changes")

    async def scenario(cluster: SimCluster) -> None:
        synced = trio.Event()

        async def work(
            env: Env, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
        ) -> None:
            config = cluster.client_config()
            async with open_client(env, config, "a", sync=False) as one:
                await cluster.until_registered(one, 3)
                task_status.started("")
                await write_file(one, b"f", b"o" * 100_000, sync=True)
                file, behind = await opened(one, b"f"), one.shared.sessions.commits
                for number in range(3):
                    await file.write(100_000 + 3 * number if grows else 0, b"new")
                    await file.sync(only_data=True)
                    assert (behind.uncommitted == 0) is grows
                synced.set()
                await trio.sleep_forever()

        await cluster.world.start("a", work)
        await synced.wait()
        cluster.world.crash("a")
        async with cluster.client("b", sync=False) as two:
            data, old = await read_file(two, b"f"), b"o" * 99_997
            assert data == (old + b"ooonewnewnew" if grows else b"new" + old)

    simulate(tmp_path, scenario)


def test_no_chunk_of_a_new_file_is_asked_for(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            for name in (b"first", b"f"):  # while inode numbers and places are being fetched
                file = await opened(one, name)
                await file.write(0, b"x" * 20_000)
                await file.close()
                await cluster.world.clock.sleep(1)
            before = one.shared.meter.operations["AllocateChunks"].count
            file = await one.create_file(Create(one.root_inode, b"large", 0o644, True, ROOT))
            for index in (0, 1, 2, 4, 3):
                await file.write(index * CHUNK_BYTES, b"%d" % index * 20_000)
                await file.flush()
            assert one.shared.meter.operations["AllocateChunks"].count == before
            await file.close()
            there = await opened(two, b"large")
            for index in range(5):
                assert (
                    bytes(await there.read(index * CHUNK_BYTES, 20_000)) == b"%d" % index * 20_000
                )
            await there.close()

    simulate(tmp_path, scenario)


def test_a_small_file_outlives_who_was_moving_it_to_chunks(tmp_path: Path) -> None:
    """Its masters keep it until the commit; what came to its chunks until then never was there."""
    small, end = b"x" * 5000, 2 * CONTENTS_MAX_BYTES

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            await write_file(one, b"f", small)
            inode = (await one.lookup(one.root_inode, b"f")).inode
            await one.perform(AllocateChunks(inode, 0, 1))
            assert await read_file(two, b"f") == small
            file = await two.open_file(inode, ROOT, write=True)
            await file.write(3, b"y")
            await file.write(end, b"end")
            await file.close()
            expected = b"xxxy" + small[4:].ljust(end - 4, b"\0") + b"end"
            assert await read_file(one, b"f") == expected

    simulate(tmp_path, scenario)


def test_bytes_at_hand_are_those_that_a_reader_would_get(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            inode = await write_file(two, b"f", b"old")
            assert one.known_contents(inode) is None  # nothing is known of it here
            assert await read_file(one, b"f") == b"old"
            assert one.known_contents(inode) == b"old"
            file = await opened(two, b"f")
            await file.write(0, b"new")
            assert one.known_contents(inode) is None
            assert two.known_contents(inode) is None  # it is open there
            await file.close()
            await two.set_attributes(SetAttributes(inode, ROOT, size_bytes=5))
            assert await read_file(one, b"f") == b"new\0\0"
            assert one.known_contents(inode) == b"new\0\0"
            await two.set_attributes(SetAttributes(inode, ROOT, size_bytes=1 << 40))
            await one.attributes(inode)
            assert one.known_contents(inode) is None

    simulate(tmp_path, scenario)


def test_small_files_that_are_read_in_turn_come_along(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("settled|resync|version")

    async def scenario(cluster: SimCluster) -> None:
        names = [b"%d" % number for number in range(30)]
        async with cluster.client("a", sync=False) as one:
            for name in names:
                await write_file(one, name, name)
        async with cluster.client("b", sync=False) as two:
            await two.read_directory(two.root_inode, 0, 100)
            before = two.shared.meter.row_misses
            for name in names:
                assert await read_file(two, name) == name
            assert two.shared.meter.row_misses - before <= 3

    simulate(tmp_path, scenario)


@pytest.mark.parametrize("behind", [False, True])
@pytest.mark.parametrize("small", [False, True])
def test_written_and_not_closed_data_is_read_elsewhere(
    tmp_path: Path, behind: bool, small: bool
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=not behind) as one,
            cluster.client("b", sync=not behind) as two,
        ):
            await cluster.until_registered(one, 3)
            await write_file(one, b"f", b"")
            files = [await opened(client, b"f") for client in (one, two)]
            expected = b""
            for round in range(12):
                writer, reader = files[round % 2], files[(round // 3) % 2]
                piece = b"%d," % round
                await writer.write(len(expected), piece)
                expected += piece
                assert bytes(await reader.read(0, 1000)) == expected
                attributes = await (one, two)[round % 2].attributes(reader.inode)
                assert attributes.size_bytes == len(expected)
            for file in files:
                await file.close()

    simulate(tmp_path, scenario, knobs=Knobs(small_files=small))


@pytest.mark.three_masters
@pytest.mark.parametrize("behind", [False, True])
@pytest.mark.parametrize("small", [False, True])
def test_appends_from_three_clients_are_all_there(
    tmp_path: Path, behind: bool, small: bool
) -> None:
    records = 25

    async def scenario(cluster: SimCluster) -> None:
        async def append(client: Client, who: int) -> None:
            file = await opened(client, b"log")
            for number in range(records):
                await file.append(b"%d %02d\n" % (who, number))
                if number % 10 == who:
                    await cluster.world.clock.sleep(0.01)
            await file.close()

        async with (
            cluster.client("a", sync=not behind) as one,
            cluster.client("b", sync=not behind) as two,
            cluster.client("c", sync=not behind) as three,
        ):
            await cluster.until_registered(one, 3)
            async with trio.open_nursery() as nursery:
                for who, client in enumerate((one, two, three)):
                    nursery.start_soon(append, client, who)
            file = await opened(two, b"log")
            lines = bytes(await file.read(0, 1 << 20)).splitlines()
            await file.close()
            assert sorted(lines) == [b"%d %02d" % (w, n) for w in range(3) for n in range(records)]
            for who in range(3):
                mine = [line for line in lines if line.startswith(b"%d " % who)]
                assert mine == sorted(mine)

    simulate(tmp_path, scenario, knobs=Knobs(small_files=small))


@pytest.mark.parametrize("small", [False, True])
def test_a_file_cut_short_by_another_has_that_size(tmp_path: Path, small: bool) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            file, other = await opened(one, b"f"), await opened(two, b"f")
            for round in range(10):
                await file.write(0, b"0123456789")
                await two.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=round))
                assert bytes(await file.read(0, 100)) == b"0123456789"[:round]
                await other.append(b"x")
                assert bytes(await file.read(0, 100)) == b"0123456789"[:round] + b"x"
            await file.close()
            await other.close()

    simulate(tmp_path, scenario, knobs=Knobs(small_files=small))


@pytest.mark.three_masters
def test_a_file_renamed_over_another_is_whole_after_a_loss_of_all_power(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("chunkserver-|session|chunk")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            root = one.root_inode
            for round in range(5):
                file = await opened(one, b"new")
                await file.write(0, b"%d" % round * 100_000)
                await file.close()
                await one.perform(Rename(root, b"new", root, b"f", 0, ROOT))
            await one.commit()
            for node in (*cluster.running, *cluster.storing):
                cluster.world.crash(node, power_loss=True)
            for node in (*cluster.running, *cluster.storing):
                cluster.world.restart(node)
            await cluster.until_leader()
        async with cluster.client("b", sync=False) as two:
            await cluster.until_registered(two, 3)
            file = await opened(two, b"f")
            assert bytes(await file.read(0, 1 << 20)) == b"4" * 100_000
            await file.close()

    simulate(tmp_path, scenario)


@short_retries
@pytest.mark.parametrize("closed", [False, True])
def test_a_file_whose_data_is_lost_takes_no_other_ones_place(
    tmp_path: Path, expected_logs: ExpectedLogs, closed: bool
) -> None:
    expected_logs("chunk|was lost|servers|inode")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            root = one.root_inode
            await write_file(one, b"old", b"old", sync=True)
            new = await opened(one, b"new")
            for server in cluster.chunkservers:
                cluster.world.partition("a", f"chunkserver-{server}")
            await new.write(0, b"new")
            if closed:
                with suppress(Failure):
                    await new.close()
            with pytest.raises(Failure):
                await one.perform(Rename(root, b"new", root, b"old", 0, ROOT))
            cluster.world.heal()
            assert await read_file(one, b"old") == b"old"
            with suppress(Failure):
                await new.close()

    simulate(tmp_path, scenario, masters=1, knobs=CHUNKS)


@pytest.mark.long_except("0", "3", "6")
@pytest.mark.parametrize("seed", range(7))
def test_a_client_that_slept_cannot_write_what_others_have_taken_over(
    tmp_path: Path, seed: int, expected_logs: ExpectedLogs
) -> None:
    """Its packets come late, when the file is somebody else's: the chunkservers refuse them."""
    expected_logs("is silent|session|lost|peer was silent|not all changes|chunk|write")

    async def scenario(cluster: SimCluster) -> None:
        size = 100_000

        async def write(
            env: Env, task_status: trio.TaskStatus[str] = trio.TASK_STATUS_IGNORED
        ) -> None:
            async with open_client(env, cluster.client_config(), "a", sync=False) as one:
                await cluster.until_registered(one, 3)
                file = await opened(one, b"f")
                await file.write(0, b"a" * size)
                await file.sync()
                task_status.started("")
                with suppress(Failure):  # it is told that it has lost the file
                    while True:
                        await file.write(0, b"a" * size)
                        await file.flush()

        await cluster.world.start("a", write)
        async with cluster.client("b", sync=False) as two:
            await cluster.world.clock.sleep(seed / 7 * 0.01)
            cluster.world.pause("a")
            file = await opened(two, b"f")
            await file.write(0, b"b" * size)
            await file.flush()
            cluster.world.resume("a")
            await cluster.world.clock.sleep(5)
            assert bytes(await file.read(0, size)) == b"b" * size
            await file.close()

    simulate(tmp_path, scenario, seed)


@pytest.mark.parametrize("behind", [False, True])
def test_a_file_that_lost_its_name_elsewhere_is_written_on(tmp_path: Path, behind: bool) -> None:
    """By everybody who has it open; what one writes the other reads."""

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=not behind) as one,
            cluster.client("b", sync=not behind) as two,
        ):
            await cluster.until_registered(one, 3)
            await write_file(one, b"f", b"")
            files = [await opened(client, b"f") for client in (one, two)]
            await two.perform(Unlink(two.root_inode, b"f", ROOT))
            with trio.fail_after(10):
                for round in range(20):
                    data = b"%d," % round * (1, 30_000)[round > 10]
                    await files[round % 2].write(0, data)
                    assert bytes(await files[(round + 1) % 2].read(0, len(data))) == data
            for file in files:
                await file.close()

    simulate(tmp_path, scenario)


def test_a_recall_that_was_broken_off_gives_nothing_up(tmp_path: Path) -> None:
    """Its connection ended while the data was written out: the next recall waits for it, too."""

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            await write_file(one, b"first", b"")
            await one.commit()
            file = await opened(one, b"f")
            await one.commit()
            await file.write(0, bytes(60_000))
            leases, inodes = one.shared.leases, [file.inode]
            recall = Recall((Changing(file.inode, read=True),))
            with trio.CancelScope() as broken_off:
                broken_off.cancel()
                await leases._committed(recall, inodes)
            assert (await two.lookup(two.root_inode, b"f")).size_bytes == 60_000
            await file.close()

    simulate(tmp_path, scenario)


def test_each_fsync_that_waits_is_told_of_a_loss(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs(".")
    names_ = (b"one", b"two", b"three")

    async def scenario(cluster: SimCluster) -> None:
        clock, synced = cluster.world.clock, list[bytes]()
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            await (await opened(one, b"first")).close()
            await clock.sleep(2)
            files = {name: await opened(one, name) for name in names_}
            for name, file in files.items():
                await file.write(0, name)
            for master in cluster.masters:
                cluster.world.partition("a", f"master-{master}")

            async def sync(name: bytes) -> None:
                with suppress(Failure):
                    await files[name].sync()
                    synced.append(name)

            async with trio.open_nursery() as nursery:
                for name in names_:
                    nursery.start_soon(sync, name)
                await clock.sleep(8)
                await opened(two, b"other")  # waits until the other one's session is over
                cluster.world.heal(reset=True)
            assert not synced

    simulate(tmp_path, scenario, masters=1)


@pytest.mark.parametrize("small", [True, False])
def test_an_open_file_is_not_read_from_memory_once_the_right_has_run_out(
    tmp_path: Path, expected_logs: ExpectedLogs, small: bool
) -> None:
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            await write_file(two, b"f", b"old")
            file = await one.open_file(
                (await one.lookup(one.root_inode, b"f")).inode, ROOT, write=False
            )
            assert bytes(await file.read(0, 10)) == b"old"
            for master in cluster.masters:
                world.partition("a", f"master-{master}")
            await write_file(two, b"f", b"new")
            with world.clock.move_on_after(1):
                assert bytes(await file.read(0, 10)) == b"new"
            world.heal(reset=True)

    simulate(tmp_path, scenario, knobs=Knobs(small_files=small), masters=1)


def test_a_file_without_a_name_is_written_to_without_asking(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            file = await opened(one, b"f")
            await one.perform(Unlink(one.root_inode, b"f", ROOT))
            await file.write(0, b"first")  # the leader has to tell the row again
            await one.commit()
            asked = one.shared.meter.row_misses
            await file.write(5, b" and last")
            assert one.shared.sessions.commits.uncommitted == 1
            assert await file.read(0, 100) == b"first and last"
            assert one.shared.meter.row_misses == asked
            await file.sync()
            await file.close()

    simulate(tmp_path, scenario)


def test_who_gives_up_a_write_still_reads_what_others_read(tmp_path: Path) -> None:
    """Whether or not it was written."""

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            file, clock = await opened(one, b"f"), one.shared.env.clock
            began = clock.monotonic()
            await file.write(0, b"00")
            took_s = clock.monotonic() - began
            for tenth in range(1, 12):
                with clock.move_on_after(took_s * tenth / 10):
                    await file.write(0, b"%02d" % tenth)
                assert await file.read(0, 100) == await read_file(two, b"f")
            await file.close()

    simulate(tmp_path, scenario)


async def write_out(file: OpenFile, data: bytes) -> None:
    await file.write(0, data)
    await file.flush()


@short_retries
@pytest.mark.parametrize("small", [True, False])
def test_who_waits_for_each_commit_does_not_wait_for_ever(
    tmp_path: Path, expected_logs: ExpectedLogs, small: bool
) -> None:
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        async with cluster.client("a", sync=True) as one:
            await cluster.until_registered(one, 3)
            file = await opened(one, b"f")
            await file.write(0, b"old")
            await file.flush()
            for master in cluster.masters:
                world.partition("a", f"master-{master}")
            with trio.fail_after(2 * one.shared.limits.retry_for_s), pytest.raises(Failure):
                await write_out(file, b"new")
            world.heal(reset=True)
            with suppress(Failure):
                await file.close()

    simulate(tmp_path, scenario, knobs=Knobs(small_files=small), masters=1)


@pytest.mark.three_masters
def test_small_files_do_not_fill_the_disks_of_the_masters(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as client:
            await cluster.until_registered(client, 3)
            early = await write_file(client, b"early", b"x" * 1000)
            assert not (await client.chunk_map(early, 0, 1)).chunks
            media = cluster.world.disk(cluster.leader())
            media.capacity_bytes = media.capacity_bytes - media.free_bytes() + (200 << 20)
            await cluster.world.clock.sleep(2)  # signs of life are answered
            late = await write_file(client, b"late", b"x" * 1000, sync=True)
            assert (await client.chunk_map(late, 0, 1)).chunks
            assert await read_file(client, b"early") == await read_file(client, b"late")

    simulate(tmp_path, scenario)
