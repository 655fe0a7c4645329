"""What fsync promises, and that no write error is dropped on the way to whoever must hear of it."""

import errno
from collections.abc import Awaitable
from pathlib import Path

import pytest
import trio
import trio.testing

from dfs.client import Client, OpenFile
from dfs.client.file.dirty import FOLD, Uncommitted
from dfs.config import ClientLimits
from dfs.errors import Code, Failure
from dfs.layout import CHUNK_BYTES, FILE_MAX_BYTES
from dfs.messages.chunks import CutChunk, SyncChunk, WriteChunk
from dfs.messages.common import ROOT
from dfs.messages.metadata import SubmitDone
from dfs.messages.operations import AllocateChunks, SetAttributes
from tests.client.scene import Scene, create, pattern, play
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import CHUNKS, SYNC_CHUNKS
from tests.support.short_waits import short_retries

KIB = 1 << 10
FULL = Failure(Code.DISK, "the disk is full", errno=errno.ENOSPC)
BROKEN = Failure(Code.DISK, "the disk is broken", errno=errno.EIO)


@pytest.fixture(autouse=True)
def _failures_are_logged(expected_logs: ExpectedLogs) -> None:
    expected_logs("chunk")


async def fails(call: Awaitable[object], expected: int = errno.EIO) -> None:
    with pytest.raises(Failure) as caught:
        await call
    assert caught.value.errno == expected


async def written(client: Client, data: bytes = b"data") -> OpenFile:
    file = await create(client)
    await file.write(0, data)
    await file.flush()
    return file


# -- what a sync covers


def test_fsync_covers_what_another_client_wrote(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount("one") as one, s.mount("two") as two:
            file = await create(one, exclusive=True)
            await file.write(0, b"theirs")
            await file.write(2 * CHUNK_BYTES, b"more")
            await file.close()
            again = await two.open_file(file.inode, ROOT, write=False)
            assert s.stored(synced=True) == [b"", b""]
            await again.sync()
            assert sorted(s.stored(synced=True)) == [b"more", b"theirs"]
            asked = s.doors.count(SyncChunk)
            await again.sync()
            assert s.doors.count(SyncChunk) == asked  # what is known to be durable is left alone
            await again.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_fsync_covers_all_that_another_client_wrote_to_a_very_long_file(tmp_path: Path) -> None:
    limits = ClientLimits(sync_chunks=2)

    async def scene(s: Scene) -> None:
        async with s.mount("one") as one, s.mount("two", limits=limits) as two:
            file = await create(one, exclusive=True)
            await file.write(0, b"theirs")
            await file.write(2000 * CHUNK_BYTES, b"more")
            await one.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=FILE_MAX_BYTES))
            await file.close()
            again = await two.open_file(file.inode, ROOT, write=False)
            await again.sync()
            assert sorted(s.stored(synced=True)) == [b"more", b"theirs"]
            await again.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_fsync_covers_what_was_written_elsewhere_between_two_looks(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount("one") as one, s.mount("two") as two:
            file = await create(one)
            await file.write(0, b"mine")
            await file.sync()
            theirs = await two.open_file(file.inode, ROOT, write=True)
            await theirs.write(4, b" theirs")
            await theirs.close()
            assert (await one.attributes(file.inode)).size_bytes == 11
            await file.sync()
            assert s.stored(synced=True) == [b"mine theirs"]
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_fsync_asks_masters_and_replicas_at_once_unless_the_file_grows(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr("dfs.client.file.deferred_size.OFTEN_S", 0.0)
    data = pattern(100 * KIB)

    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await written(client, data)
            await file.sync()
            on_their_way: list[int] = []  # packets, when the masters heard of the write

            def note(_: str, message: object) -> None:
                if isinstance(message, SubmitDone):
                    on_their_way.append(client.shared.meter.in_flight_packets)

            s.doors.fault = note
            for offset, packets in ((5, 1), (len(data), 0), (70 * KIB, 1)):
                before = await client.attributes(file.inode)
                await file.write(offset, b"new")
                await file.sync()
                assert on_their_way == [packets]
                after = await client.attributes(file.inode)
                assert after.mtime_ns > before.mtime_ns
                assert after.data_version == before.data_version + 1
                on_their_way.clear()
            await file.close()
            assert await s.content(file) == data[:5] + b"new" + data[8 : 70 * KIB] + b"new" + (
                data[70 * KIB + 3 :] + b"new"
            )

    play(tmp_path, scene)


def test_fsync_skips_a_chunk_that_nobody_wrote(tmp_path: Path) -> None:
    """It has no replicas yet, which is no loss."""

    async def scene(s: Scene) -> None:
        async with s.command("one") as one, s.mount("two") as two:
            file = await create(one)
            await one.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=100))
            await one.perform(AllocateChunks(file.inode, 0, 1))
            again = await two.open_file(file.inode, ROOT, write=True)
            await again.sync()
            await again.close()
            assert len(await s.chain(two, file)) == 3
            await file.close()

    play(tmp_path, scene, knobs=SYNC_CHUNKS)


@pytest.mark.parametrize("by_a_reader", [False, True])
def test_a_failed_sync_leaves_the_chunk_unsynced(tmp_path: Path, by_a_reader: bool) -> None:
    """Who opened the file for reading is told as well."""

    async def scene(s: Scene) -> None:
        async with s.mount(limits=ClientLimits(retry_for_s=2)) as client:
            file = await written(client)
            handle = await client.open_file(file.inode, ROOT, write=not by_a_reader)
            await file.close()
            s.doors.refuse(BROKEN, SyncChunk)
            await fails(handle.sync())
            s.doors.refuse(BROKEN)
            await handle.sync()
            s.servers = await s.chain(client, file)
            assert s.stored(synced=True) == [b"data"]
            await handle.close()

    play(tmp_path, scene, knobs=CHUNKS)


@short_retries
def test_a_sync_that_would_succeed_where_one_has_failed_is_not_believed(tmp_path: Path) -> None:
    """A kernel reports a page that it could not write once, and then forgets it."""

    async def scene(s: Scene) -> None:
        async with s.mount() as client, trio.open_nursery() as nursery:
            file = await written(client)
            disks = [s.world.disk(server) for server in s.servers]
            for disk in disks:
                disk.fail("/disk-", errno.EIO, "sync")

            async def repair() -> None:
                while not all(map(has_failed, s.servers)):
                    await s.clock.sleep(0.0005)
                for disk in disks:
                    disk.repair()

            def has_failed(server: str) -> bool:
                return not all(d.writable for d in s.cluster.storing[server].store.directories)

            nursery.start_soon(repair)
            await fails(file.sync())
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_writers_wait_while_many_closed_files_are_yet_to_be_synced(tmp_path: Path) -> None:
    limits = ClientLimits(remembered_files=1, max_in_flight=2)
    files, most_unsynced = 12, 1 + 2 + 1  # what is remembered, what is being synced, and one more

    async def scene(s: Scene) -> None:
        async def write_all(client: Client) -> None:
            for number in range(files):
                file = await create(client, b"%d" % number)
                await file.write(0, b"data")
                await file.close()

        s.doors.refuse(Failure(Code.UNAVAILABLE, "not now"), SyncChunk)
        async with s.command(limits=limits) as client, trio.open_nursery() as nursery:
            nursery.start_soon(write_all, client)
            await s.clock.sleep(10)
            assert len(s.stored()) == most_unsynced
            s.doors.refuse(BROKEN)
        assert len(s.stored()) == files

    play(tmp_path, scene, knobs=SYNC_CHUNKS)


# -- who hears of an error


def test_write_flush_and_fsync_each_tell_of_an_error(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            s.doors.refuse(FULL, WriteChunk)
            await file.write(0, b"lost")
            await s.clock.sleep(5)  # written behind, in vain
            s.doors.refuse(FULL)
            await fails(file.write(4, b"not taken"), errno.ENOSPC)
            await file.write(4, b"taken")
            await fails(file.flush(), errno.ENOSPC)  # one descriptor of several is closed
            await fails(file.flush(), errno.ENOSPC)  # another one
            await fails(file.sync(), errno.ENOSPC)
            await file.flush()
            await file.sync()
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_close_tells_of_an_error_that_nothing_else_has_told(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            second = await client.open_file(file.inode, ROOT, write=True)
            reader = await client.open_file(file.inode, ROOT, write=False)
            s.doors.refuse(FULL, WriteChunk)
            await file.write(0, b"lost")
            await fails(second.sync(), errno.ENOSPC)
            await second.close()
            await fails(file.close(), errno.ENOSPC)
            await fails(reader.sync(), errno.ENOSPC)
            await reader.sync()
            await reader.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_an_error_after_the_last_close_is_left_to_the_next_fsync(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, b"lost")
            s.doors.refuse(FULL, WriteChunk)
            with trio.CancelScope() as scope:
                scope.cancel()
                await file.close()
            await s.clock.sleep(5)
            assert not client.is_open(file.inode)
            s.doors.refuse(FULL)
            another = await client.open_file(file.inode, ROOT, write=True)
            await another.write(0, b"again")  # by a program that does not ask
            await another.flush()
            await another.close()
            again = await client.open_file(file.inode, ROOT, write=True)
            await fails(again.sync(), errno.ENOSPC)
            await again.close()
            again = await client.open_file(file.inode, ROOT, write=True)
            await again.sync()
            await again.close()

    play(tmp_path, scene, knobs=CHUNKS)


@pytest.mark.three_masters
def test_a_cancelled_flush_loses_neither_data_nor_error(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, b"data")
            s.world.delay_link("mount", s.cluster.leader(), 0.5)
            with s.clock.move_on_after(0.6):
                await file.sync()
            await file.sync()
            assert s.stored(synced=True) == [b"data"]
            assert s.committed_bytes(file) == 4
            s.doors.refuse(FULL, WriteChunk)
            await file.write(4, b"lost")
            with trio.CancelScope() as scope:
                scope.cancel()
                await file.flush()
            await fails(file.sync(), errno.ENOSPC)
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


# -- power losses of all replicas


async def lose_power(s: Scene) -> None:
    """That of all chunkservers at once; returns when the chunks have settled."""
    for server in s.servers:
        s.world.crash(server)
    s.restart(s.servers)
    await s.clock.sleep(1)
    assert await s.cluster.until_redundant(60)


def test_what_was_not_synced_before_a_loss_is_an_error_once(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await written(client)
            await lose_power(s)
            await fails(file.sync())
            await file.write(0, b"anew")
            await file.sync()
            assert s.stored(synced=True) == [b"anew"]
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_the_packet_that_carries_the_sync_finds_the_loss_too(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await written(client)
            await lose_power(s)
            await file.write(4, b" more")
            await fails(file.sync())
            assert s.doors.count(SyncChunk) == 0
            await file.write(0, b"data")
            await file.sync()
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_a_write_after_the_loss_does_not_cover_it_up(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await written(client)
            await lose_power(s)
            await file.write(4, b" more")
            await file.flush()
            await file.close()
            again = await client.open_file(file.inode, ROOT, write=True)
            await fails(again.sync())
            await again.sync()
            await again.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_a_loss_of_what_was_synced_is_none(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await written(client)
            await file.sync()
            await lose_power(s)
            await file.write(4, b" more")
            await file.sync()
            assert s.stored(synced=True) == [b"data more"]
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_a_cut_outlives_a_loss(tmp_path: Path) -> None:
    """It is durable before the masters forget it, or carried out again."""

    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await written(client, pattern(100 * KIB))
            await file.sync()
            await client.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=1000))
            while not s.doors.count(CutChunk):
                await s.clock.sleep(0.001)
            await lose_power(s)
            await file.write(50 * KIB, b"x")
            await file.flush()
            await lose_power(s)
            found = await s.content(file)
            assert found[: 50 * KIB] == pattern(1000) + bytes(50 * KIB - 1000)
            await fails(file.sync())
            await file.close()

    play(tmp_path, scene)


# -- the order of what survives


def test_a_commit_does_not_run_ahead_of_an_unfinished_write(tmp_path: Path) -> None:
    """Were the client to die now, the file would have a hole where its second write was."""
    step = 64 * KIB
    limits = ClientLimits(packet_bytes=step)

    async def scene(s: Scene) -> None:
        async with s.command(limits=limits) as client:
            file = await written(client, b"x")
            held = [0, step]
            refused: list[int] = []

            def fault(_: str, message: object) -> Failure | None:
                if not isinstance(message, WriteChunk) or message.offset not in held:
                    return None
                refused.append(message.offset)
                if message.offset == 0 and refused.count(0) == 3:
                    held.remove(0)
                return Failure(Code.UNAVAILABLE, "not now")

            s.doors.fault = fault
            async with trio.open_nursery() as nursery:
                await file.write(0, pattern(step))
                nursery.start_soon(file.flush)
                await trio.testing.wait_all_tasks_blocked()
                await file.write(step, pattern(step))
                await file.write(2 * step, pattern(step))
                while 0 in held:
                    await s.clock.sleep(0.01)
                await s.clock.sleep(0.2)
                assert s.committed_bytes(file) == step
                held.clear()
            await file.close()
            assert s.committed_bytes(file) == 3 * step

    play(tmp_path, scene, knobs=SYNC_CHUNKS)


def test_packets_without_number_are_folded() -> None:
    oldest = 1
    packets = Uncommitted(lambda: oldest)
    for number in range(1, 10 * FOLD):
        packets.add(number, number * 100)
        oldest = number + 1
        assert len(packets._packets) < 2 * FOLD
    assert packets.end() == (10 * FOLD - 1) * 100
    oldest = 5
    packets.clear()
    packets.add(7, 700)
    packets.add(3, 300)
    assert packets.take() == 300
    assert packets.take() is None
    assert packets
