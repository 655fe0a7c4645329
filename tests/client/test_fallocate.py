"""fallocate(2) of small files: they stay rows of the masters, and keep the room they were given."""

import os
from pathlib import Path

import pytest

from dfs.client import Client, OpenFile
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES, CONTENTS_MAX_BYTES
from dfs.messages.chunks import Clearing
from dfs.messages.common import ROOT
from dfs.messages.metadata import CHUNKS_MAX
from dfs.messages.operations import Create, SetAttributes
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import read_file, simulate

LENGTH = 1000


async def small_file(client: Client, name: bytes) -> OpenFile:
    file = await client.create_file(Create(client.root_inode, name, 0o644, True, ROOT))
    await file.write(0, b"x" * LENGTH)
    return file


async def is_row(client: Client, file: OpenFile) -> bool:
    await file.sync()
    return not (await client.chunk_map(file.inode, 0, 1)).chunks


def cleared(clearing: Clearing, start: int, stop: int, *, grows: bool) -> bytes:
    """What fallocate(2) makes of the file."""
    data = bytearray(b"x" * LENGTH)
    if clearing is not Clearing.ROOM and start < LENGTH:
        data[start : min(stop, LENGTH)] = bytes(min(stop, LENGTH) - start)
    return bytes(data.ljust(stop * grows, b"\0"))


@pytest.mark.parametrize("clearing", Clearing)
def test_small_files_stay_rows_whatever_part_of_them_is_cleared(
    tmp_path: Path, clearing: Clearing
) -> None:
    ranges = (0, 10), (0, LENGTH), (990, 1100), (LENGTH, 5000), (3000, CONTENTS_MAX_BYTES)

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            for grows in (False, True)[: 1 if clearing is Clearing.HOLE else 2]:
                for start, stop in ranges:
                    name = f"{start} {stop} {grows}".encode()
                    file = await small_file(one, name)
                    version = (await one.attributes(file.inode)).data_version
                    await file.clear(start, stop - start, clearing, grows=grows)
                    assert (await one.attributes(file.inode)).data_version > version
                    assert await is_row(one, file)
                    await file.close()
                    assert await read_file(two, name) == cleared(clearing, start, stop, grows=grows)

    simulate(tmp_path, scenario)


@pytest.mark.three_masters
@pytest.mark.parametrize("grows", [False, True])
def test_room_in_a_small_file_stays_when_the_masters_take_no_more(
    tmp_path: Path, grows: bool
) -> None:
    """What others write goes to chunkservers then, which may be full."""

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as client:
            await cluster.until_registered(client, 3)
            promised, other = [await small_file(client, name) for name in (b"promised", b"other")]
            await promised.clear(0, 5000, Clearing.ROOM, grows=grows)
            media = cluster.world.disk(cluster.leader())
            media.capacity_bytes = media.capacity_bytes - media.free_bytes() + (200 << 20)
            await cluster.world.clock.sleep(2)  # signs of life are answered
            for file in (promised, other):
                await file.write(2000, b"y" * 3000)
            assert await is_row(client, promised)
            assert not await is_row(client, other)
            for file in (promised, other):
                await file.close()
            data = await read_file(client, b"promised")
            assert data == b"x" * LENGTH + bytes(1000) + b"y" * 3000
            assert data == await read_file(client, b"other")

    simulate(tmp_path, scenario)


def test_room_for_more_than_a_small_file_is_in_chunks(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as client:
            await cluster.until_registered(client, 3)
            for grows in (False, True):
                file = await small_file(client, f"{grows}".encode())
                await file.clear(0, CONTENTS_MAX_BYTES + 1, Clearing.ROOM, grows=grows)
                assert not await is_row(client, file)
                await file.close()

    simulate(tmp_path, scenario)


def test_the_allocated_size_follows_writes_and_holes(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            file = await small_file(one, b"file")
            for blocks in (2, 4):
                await file.write(0, b"x" * blocks * BLOCK_BYTES)
                assert (await two.attributes(file.inode)).allocated_bytes == blocks * BLOCK_BYTES
            await file.write(0, b"y")
            await file.clear(BLOCK_BYTES, BLOCK_BYTES, Clearing.HOLE, grows=False)
            assert (await two.attributes(file.inode)).allocated_bytes == 3 * BLOCK_BYTES
            await file.close()

    simulate(tmp_path, scenario, masters=1)


def test_seeking_skips_a_nearly_endless_hole(tmp_path: Path) -> None:
    """A tenant could otherwise stop every backup of the whole tree with one sparse file."""
    places = (0, CHUNKS_MAX * CHUNK_BYTES, 1 << 60)

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a") as one:
            await cluster.until_registered(one, 3)
            file = await small_file(one, b"file")
            for place in places:
                await file.write(place, b"x" * BLOCK_BYTES)
            await one.perform(SetAttributes(file.inode, ROOT, size_bytes=1 << 62))
            end = 0
            with cluster.world.clock.fail_after(5):
                for place in places:
                    assert await file.seek(end, os.SEEK_DATA) == place
                    end = await file.seek(place, os.SEEK_HOLE)
                    assert end == place + BLOCK_BYTES
                with pytest.raises(Failure, match="no data"):
                    await file.seek(end, os.SEEK_DATA)
            await file.close()

    simulate(tmp_path, scenario, masters=1)
