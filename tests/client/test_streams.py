"""Servers and their disks work while a program goes on writing."""

from __future__ import annotations

import gc
import sys
from pathlib import Path

from dfs.config import ChunkserverLimits, ClientLimits
from dfs.messages.chunks import SyncChunk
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
