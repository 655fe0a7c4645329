"""Servers and their disks work while a program goes on writing."""

import gc
import sys
import weakref
from pathlib import Path

import pytest
import trio

from dfs.config import ChunkserverLimits, ClientLimits
from dfs.messages.chunks import ReadChunk, SyncChunk
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from tests.client.scene import MIB, Scene, create, pattern, play

PATIENT = ClientLimits(write_behind_s=20.0)


def test_much_data_reaches_the_disks_before_anybody_asks(tmp_path: Path) -> None:
    data = pattern(ChunkserverLimits().sync_ahead_bytes)

    async def main(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, data[:-MIB])
            await file.flush()
            await s.clock.sleep(1.0)
            assert s.stored(synced=True) == [b""]
            await file.write(len(data) - MIB, data[-MIB:])
            await file.flush()
            await s.clock.sleep(1.0)
            assert s.stored(synced=True) == [data]
            assert s.doors.count(SyncChunk) == 0
            await file.close()

    play(tmp_path, main)


def test_only_simple_writes_are_taken_at_once(tmp_path: Path) -> None:
    async def main(s: Scene) -> None:
        async with s.mount(limits=PATIENT) as client, s.mount("other") as other:
            file = await create(client)
            assert not file.write_at_once(0, b"a small file is a row")
            await file.write(0, pattern(100_000))
            assert file.write_at_once(100_000, b"end")
            assert not file.write_at_once(MIB - 1, b"two packets")
            await other.perform(SetAttributes(file.inode, ROOT, mode=0o600))
            assert not file.write_at_once(0, b"not its owner any more")
            await file.close()
            assert await s.content(file) == pattern(100_000) + b"end"

    play(tmp_path, main)


def test_data_that_was_sent_is_freed_without_the_garbage_collector(tmp_path: Path) -> None:
    """It counts objects and not bytes, so a stream would leave hundreds of MiB to it."""

    async def main(s: Scene) -> None:
        async with s.mount() as client:
            file, data = await create(client), pattern(MIB)
            references = sys.getrefcount(data)
            gc.disable()
            try:
                await file.write(0, data)
                await file.sync()
                assert sys.getrefcount(data) == references
            finally:
                gc.enable()

    play(tmp_path, main, masters=1)


@pytest.mark.parametrize("size", [0, 100])
def test_a_small_file_leaves_nothing_to_the_garbage_collector(tmp_path: Path, size: int) -> None:
    """A cycle in each file makes a mount a third slower at creating them."""

    async def main(s: Scene) -> None:
        async with s.mount() as client:
            gc.disable()
            try:
                file = await create(client)
                writes = weakref.ref(file.state.writes)
                await file.write(0, pattern(size))
                await file.sync()
                await file.close()
                del file
                await client.env.clock.sleep(2 * client.shared.limits.write_behind_s)
                assert writes() is None
            finally:
                gc.enable()

    play(tmp_path, main, masters=1)


def test_what_was_read_ahead_is_not_fetched_again(tmp_path: Path) -> None:
    data = pattern(4 * MIB)
    step = MIB // 4

    async def main(s: Scene) -> None:
        async with s.command() as writer, s.mount() as reader:
            written = await create(writer)
            await written.write(0, data)
            await written.close()
            file = await reader.open_file(written.inode, ROOT, write=False)
            for offset in range(0, len(data), step):
                assert await file.read(offset, step) == data[offset : offset + step]
                await s.clock.sleep(0.1)  # the program is slower than the network
            await file.close()
        reads = [message for _, message in s.doors.asked if isinstance(message, ReadChunk)]
        assert len(data) <= sum(read.length_bytes for read in reads) <= len(data) + MIB

    play(tmp_path, main, masters=1)


def test_an_append_during_a_truncation_leaves_no_hole(tmp_path: Path) -> None:
    async def main(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client)
            await file.write(0, b"old" * 10_000)  # the truncation has to wait until this is sent
            async with trio.open_nursery() as nursery:
                nursery.start_soon(client.perform, SetAttributes(file.inode, ROOT, size_bytes=3))
                await s.clock.sleep(0.0001)
                await file.append(b"new")
            await file.sync()
            await file.close()
            assert await s.content(file) == b"oldnew"

    play(tmp_path, main, masters=1)
