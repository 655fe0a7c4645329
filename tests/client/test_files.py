"""Reading and writing through the client, nothing going wrong."""

import errno
from pathlib import Path

import pytest
import trio

from dfs.config import ClientLimits
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.chunks import ReadChunk, SyncChunk, WriteChunk
from dfs.messages.common import ROOT
from dfs.messages.metadata import Submit
from dfs.messages.operations import SetAttributes, Unlink
from tests.client.scene import Scene, create, pattern, play
from tests.simulation.cluster import CHUNKS, SYNC, SYNC_CHUNKS, Knobs


def test_what_was_written_is_read_back(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, b"hello")
            assert bytes(await file.read(0, 100)) == b"hello"  # unflushed
            assert (await client.lookup(client.root_inode, b"file")).size_bytes == 5
            await file.write(5, b" world")
            await file.flush()
            assert bytes(await file.read(3, 5)) == b"lo wo"
            await file.close()
            assert (await client.lookup(client.root_inode, b"file")).size_bytes == 11
        assert s.stored() == [b"hello world"]

    play(tmp_path, scene, knobs=CHUNKS)


@pytest.mark.parametrize("small", [False, True])
def test_a_write_of_nothing_changes_nothing(tmp_path: Path, small: bool) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(3, b"")
            assert (await client.attributes(file.inode)).size_bytes == 0
            await file.close()

    play(tmp_path, scene, knobs=Knobs(small_files=small))


def test_who_has_written_a_file_reads_it_without_asking_its_servers(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, pattern(70_000))
            await file.write(70_000, b"the end")
            await file.flush()
            await file.write(10, b"again")
            await file.flush()
            assert bytes(await file.read(70_000, 100)) == b"the end"
            assert bytes(await file.read(10, 5)) == b"again"
            assert s.doors.count(ReadChunk) == 0
            await file.close()

    play(tmp_path, scene)


def test_a_file_over_chunk_borders(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            start = CHUNK_BYTES - 1000
            await file.write(start, pattern(5000))
            await file.write(3 * CHUNK_BYTES, b"end")
            await file.flush()
            assert await file.read(0, 10) == bytes(10)
            assert bytes(await file.read(start - 5, 5010)) == bytes(5) + pattern(5000) + bytes(5)
            assert await file.read(2 * CHUNK_BYTES + 5, 10) == bytes(10)
            assert bytes(await file.read(3 * CHUNK_BYTES - 2, 100)) == b"\0\0end"
            await file.close()
            await client.commit()
            chunks = await client.chunk_map(file.inode, 0, 10)
            assert [c.index for c in chunks.chunks] == [0, 1, 3]

    play(tmp_path, scene)


def test_scattered_writes_travel_together(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file, data = await create(client), bytearray(pattern(8 * BLOCK_BYTES))
            await file.write(0, bytes(data))
            await file.sync()
            asked = s.doors.count(WriteChunk)
            for at in range(1000, len(data), BLOCK_BYTES):
                await file.write(at, b"new")
                data[at : at + 3] = b"new"
            await file.sync()
            assert s.doors.count(WriteChunk) - asked == len(s.servers)
            assert s.stored(synced=True) == [data]
            await file.close()

    play(tmp_path, scene)


def test_a_small_new_file_costs_two_changes_and_one_write(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.command() as client:
            before = s.doors.count(Submit)
            file = await create(client)
            await file.write(0, b"small")
            await file.close()
            assert s.doors.count(Submit) - before == 2
            assert s.doors.count(WriteChunk) == len(s.servers)

    play(tmp_path, scene, knobs=SYNC_CHUNKS)


@pytest.mark.parametrize("length", [7, 5 << 20])
def test_a_sync_is_one_on_every_replica(tmp_path: Path, length: int) -> None:
    """One packet brings it along: one round trip down the chain."""

    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, pattern(length))
            await file.sync()
            assert s.stored(synced=True) == [pattern(length)]
            assert (s.doors.count(SyncChunk) == 0) == (length == 7)
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_sync_covers_what_an_earlier_handle_wrote(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, b"first")
            await file.close()
            await client.flush_all()
            assert s.stored() == [b"first"]
            assert s.stored(synced=True) == [b""]
            again = await client.open_file(file.inode, ROOT, write=True)
            await again.sync()
            assert s.stored(synced=True) == [b"first"]
            await again.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_written_data_goes_out_without_a_flush_after_a_while(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, b"log line\n")
            await s.clock.sleep(5)
            assert s.stored() == [b"log line\n"]
            assert s.committed_bytes(file) == 9
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_truncate_orders_with_unflushed_writes(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client, s.command() as other:
            file = await create(client)
            seen = await other.open_file(file.inode, ROOT, write=False)
            await file.write(0, b"0123456789")
            cut = await client.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=4))
            assert cut.size_bytes == 4
            assert bytes(await file.read(0, 100)) == b"0123"
            await client.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=8))
            assert bytes(await file.read(0, 100)) == b"0123\0\0\0\0"
            assert bytes(await seen.read(0, 100)) == b"0123\0\0\0\0"
            await file.write(6, b"ab")
            await file.close()
            assert bytes(await seen.read(0, 100)) == b"0123\0\0ab"
            await seen.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_several_writers_go_on_after_a_change_that_holds_them_back(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as mount:
            file = await create(mount)
            await file.write(0, pattern(300_000))
            async with trio.open_nursery() as nursery:
                change = SetAttributes(file.inode, ROOT, mode=0o4755)
                nursery.start_soon(mount.set_attributes, change)
                while not file.state.writes._pausing.locked():
                    await trio.lowlevel.checkpoint()
                for offset in (0, 100_000, 200_000):
                    nursery.start_soon(file.write, offset, b"new")
            await file.close()
            got = await s.content(file)
            assert got[:3] == got[100_000:100_003] == got[200_000:200_003] == b"new"

    play(tmp_path, scene)


def test_times_set_after_a_write_stay(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, b"data")
            await client.set_attributes(SetAttributes(file.inode, ROOT, mtime_ns=12345))
            await file.close()
            await client.commit()
            async with s.command() as other:
                assert (await other.attributes(file.inode)).mtime_ns == 12345

    play(tmp_path, scene, knobs=CHUNKS)


def test_an_unlinked_open_file_stays_readable(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, b"kept")
            await client.perform(Unlink(client.root_inode, b"file", ROOT))
            await client.commit()
            await s.clock.sleep(2)  # in which orphans are reaped
            await file.flush()
            assert bytes(await file.read(0, 10)) == b"kept"
            await file.close()
            await s.cluster.until_clean()
            with pytest.raises(Failure) as caught:
                await client.attributes(file.inode)
            assert caught.value.errno == errno.ENOENT

    play(tmp_path, scene, knobs=CHUNKS)


def test_a_handle_opened_for_reading_refuses_writes(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            await (await create(client)).close()
            found = await client.lookup(client.root_inode, b"file")
            file = await client.open_file(found.inode, ROOT, write=False)
            with pytest.raises(Failure) as caught:
                await file.write(0, b"x")
            assert caught.value.errno == errno.EBADF
            await file.close()
            with pytest.raises(Failure):
                await file.read(0, 1)

    play(tmp_path, scene)


def test_leaving_the_client_flushes_what_is_open(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, b"left open")
        assert s.stored() == [b"left open"]
        assert s.committed_bytes(file) == 9
        assert not s.is_open(file)

    play(tmp_path, scene, knobs=CHUNKS)


def test_memory_stays_within_the_dirty_bound(tmp_path: Path) -> None:
    limits = ClientLimits(dirty_bytes=4 << 20, write_window_bytes=2 << 20)

    async def scene(s: Scene) -> None:
        async with s.mount(limits=limits) as client:
            files = [await create(client, b"%d" % i) for i in range(3)]
            budget = client.shared.dirty_budget
            most = 0
            for at in range(0, 4 << 20, 64 << 10):
                for file in files:
                    await file.write(at, pattern(64 << 10, at // 64))
                    most = max(most, budget.taken_bytes)
            assert most <= budget.limit_bytes + (64 << 10)
            for file in files:
                await file.close()
            await client.flush_all()
            assert budget.taken_bytes == 0

    play(tmp_path, scene)


def test_the_master_hears_of_the_last_close(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.command() as client:
            file = await create(client)
            second = await client.open_file(file.inode, ROOT, write=False)
            await file.close()
            await s.clock.sleep(3)
            assert s.is_open(file)
            assert client.is_open(file.inode)
            await second.close()
            await s.clock.sleep(1)
            assert not s.is_open(file)
            assert not client.is_open(file.inode)

    play(tmp_path, scene, knobs=SYNC)


@pytest.mark.three_masters
def test_no_flush_returns_before_the_data_it_waits_for_is_committed(tmp_path: Path) -> None:
    """Also when another handle's flush has the commit under way."""

    async def scene(s: Scene) -> None:
        async with s.command() as client:
            file = await create(client)
            await file.write(0, b"data")
            s.world.delay_link("command", s.cluster.leader(), 0.5)

            async def flush() -> None:
                await file.flush()
                assert s.committed_bytes(file) == 4

            async with trio.open_nursery() as nursery:
                for delay_s in (0.0, 0.2, 0.4, 0.6, 0.8, 1.0, 1.2, 1.4):
                    nursery.start_soon(flush)
                    await s.clock.sleep(delay_s)
            await file.close()

    play(tmp_path, scene, knobs=SYNC_CHUNKS)
