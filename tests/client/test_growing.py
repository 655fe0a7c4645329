"""A write that leaves a gap shows zeros there, whatever a client that died has written to it."""

import errno
from pathlib import Path

import pytest

from dfs.client import Client, OpenFile
from dfs.client.chunks.locations import ChunkLocations
from dfs.client.chunks.packet import Packet
from dfs.client.chunks.writer import ChunkWriter
from dfs.errors import Code, Failure
from dfs.layout import CHUNK_BYTES
from dfs.messages.chunks import WriteChunk
from dfs.messages.common import ROOT
from dfs.messages.operations import AllocateChunks, CommitWrite, SetAttributes
from dfs.rules.namespace.extents import DROPS_AT_ONCE
from tests.client.doors import CHANGES
from tests.client.scene import Scene, create, pattern, play
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import CHUNKS, SYNC, SYNC_CHUNKS

KIB = 1 << 10
GARBAGE = b"garbage" * 20_000


async def with_garbage(client: Client, name: bytes = b"file") -> OpenFile:
    """An open file of 1000 bytes, whose replicas hold more, as when a client dies uncommitted."""
    file = await create(client, name)
    await file.write(0, b"x" * 1000)
    await file.close()
    await client.flush_all()
    writer = ChunkWriter(client.shared, ChunkLocations(client.shared, file.inode, 1000))
    await writer.write(Packet(0, 0, 1000, len(GARBAGE), (GARBAGE,), 0, 0))
    return await client.open_file(file.inode, ROOT, write=True)


def growths(s: Scene) -> int:
    """How often the masters were asked to change a size."""
    submits = [message for _, message in s.doors.asked if isinstance(message, CHANGES)]
    return sum(isinstance(n.operation, SetAttributes) for m in submits for n in m.operations)


@pytest.mark.parametrize("offset", [1001, 50 * KIB, 200 * KIB, CHUNK_BYTES - 1, CHUNK_BYTES + 5])
def test_a_gap_is_zeros(tmp_path: Path, offset: int) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client, s.mount("other") as other:
            file = await with_garbage(client)
            await file.write(offset, b"data")
            await check(file, offset)
            await file.flush()
            await check(file, offset)
            theirs = await other.open_file(file.inode, ROOT, write=True)
            await check(theirs, offset)
            await theirs.write(offset + 4, b" more")
            await check(file, offset)
            await theirs.close()
            await file.close()
            assert growths(s) == 1

    play(tmp_path, scene, knobs=CHUNKS)


async def check(file: OpenFile, offset: int) -> None:
    assert bytes(await file.read(0, 1000)) == b"x" * 1000
    gap = min(300 * KIB, offset - 1000)
    assert bytes(await file.read(1000, gap)) == bytes(gap)
    assert bytes(await file.read(offset - 1, 5)) == b"\0data"


@pytest.mark.parametrize("closed", [False, True])
def test_a_file_made_longer_shows_zeros(tmp_path: Path, closed: bool) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client, s.mount("other") as other:
            file = await with_garbage(client)
            if closed:
                await file.close()
            await client.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=90 * KIB))
            theirs = await other.open_file(file.inode, ROOT, write=True)
            assert bytes(await theirs.read(1000, 1 << 20)) == bytes(90 * KIB - 1000)
            await theirs.write(80 * KIB, b"data")
            await theirs.flush()
            assert bytes(await theirs.read(1000, 79 * KIB - 1000)) == bytes(79 * KIB - 1000)
            await theirs.close()
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_a_chunk_wholly_beyond_the_end_is_not_used_again(tmp_path: Path) -> None:
    """A client allocated it, wrote, and died before it committed anything."""

    async def scene(s: Scene) -> None:
        async with s.command() as client:
            file = await create(client)
            await file.write(0, b"x" * 1000)
            await file.close()
            await client.perform(AllocateChunks(file.inode, 1, 1))
            before = (await client.chunk_map(file.inode, 1, 1)).chunks[0]
            file = await client.open_file(file.inode, ROOT, write=True)
            await file.write(CHUNK_BYTES + 5000, b"data")
            await file.close()
            assert (await client.chunk_map(file.inode, 1, 1)).chunks[0].handle != before.handle

    play(tmp_path, scene, knobs=SYNC_CHUNKS)


def test_appends_and_later_gaps_ask_nobody(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await with_garbage(client)
            for at in range(1000, 100 * KIB, 1000):
                await file.write(at, pattern(1000))
            await client.commit()
            assert growths(s) == 0
            for at in range(200 * KIB, 300 * KIB, 5000):
                await file.write(at, b"x")
            await file.close()
            await client.flush_all()
            assert growths(s) == 1
            sparse = await create(client, b"sparse", exclusive=True)
            await sparse.write(100 * KIB, b"nobody else can have written to it")
            await sparse.close()
            await client.flush_all()
            assert growths(s) == 1

    play(tmp_path, scene, knobs=CHUNKS)


def test_what_a_failed_write_left_on_some_replica_does_not_reappear(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("chunk")

    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            file = await create(client, b"sparse", exclusive=True)
            await file.write(0, b"x" * 1000)
            await file.sync()
            s.doors.losing = (WriteChunk,)
            s.doors.lost.extend([Failure(Code.DISK, "no space", errno=errno.ENOSPC)] * 100)
            await file.write(1000, b"lost" * 10_000)
            with pytest.raises(Failure):
                await file.sync()
            s.doors.lost.clear()
            assert s.stored() == [b"x" * 1000 + b"lost" * 10_000]
            await file.write(80 * KIB, b"data")
            await file.sync()
            await check(file, 80 * KIB)
            assert await s.content(file) == b"x" * 1000 + bytes(80 * KIB - 1000) + b"data"
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_a_gap_that_somebody_else_has_filled_is_left_alone(tmp_path: Path) -> None:
    async def scene(s: Scene) -> None:
        async with s.mount() as client, s.mount("other") as other:
            file = await create(client)
            await file.write(0, b"x" * 1000)
            theirs = await other.open_file(file.inode, ROOT, write=True)
            await theirs.write(1000, pattern(20_000))
            await file.write(8000, b"data")
            found = bytes(await theirs.read(1000, 30_000))
            assert found == pattern(7000) + b"data" + pattern(20_000)[7004:]
            await theirs.close()
            await file.close()

    play(tmp_path, scene, knobs=CHUNKS)


def test_a_very_long_file_is_cut_short_in_one_call(tmp_path: Path) -> None:
    """The masters take several steps for it."""

    async def scene(s: Scene) -> None:
        async with s.command() as client:
            file = await create(client, b"long")
            await client.perform(AllocateChunks(file.inode, 0, 1000))
            await client.perform(AllocateChunks(file.inode, 1000, DROPS_AT_ONCE))
            end = (1000 + DROPS_AT_ONCE) * CHUNK_BYTES
            await client.perform(CommitWrite(file.inode, end, ROOT))
            cut = SetAttributes(file.inode, ROOT, size_bytes=CHUNK_BYTES)
            assert (await client.set_attributes(cut)).size_bytes == CHUNK_BYTES
            assert s.committed_bytes(file) == CHUNK_BYTES
            assert len((await client.chunk_map(file.inode, 0, 4096)).chunks) == 1
            await file.close()

    play(tmp_path, scene, knobs=SYNC)
