"""What is durable when a call returns, and what is said when something is not."""

import dataclasses
import errno
from pathlib import Path

import pytest
import trio

from dfs.client import Client
from dfs.errors import Failure
from dfs.messages.chunks import Clearing
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, Rename
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.short_waits import short_retries

SIZE = 300_000


async def write(client: Client, name: bytes, data: bytes, *, sync: bool = False) -> int:
    """As a program does that looks at no error."""
    file = await client.create_file(Create(client.root_inode, name, 0o644, False, ROOT))
    await file.write(0, data)
    if sync:
        await file.sync()
    await file.leave()
    await file.close()
    return file.inode


def cut_off(cluster: SimCluster, client: str) -> None:
    for number in cluster.chunkservers:
        cluster.world.partition(client, f"chunkserver-{number}")


@pytest.mark.parametrize("writer", ["a", "b"])
def test_what_takes_a_files_place_is_durable_whoever_wrote_it(
    tmp_path: Path, writer: str, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
            cluster.client("c", sync=False) as three,
        ):
            await write(one, b"old", b"o" * SIZE, sync=True)
            await write(one if writer == "a" else two, b"new", b"n" * SIZE)
            root = one.root_inode
            await one.perform(Rename(root, b"new", root, b"old", 0, ROOT))
            await one.commit()
            for number in cluster.chunkservers:
                cluster.world.crash(f"chunkserver-{number}")
            for number in cluster.chunkservers:
                await cluster.start_chunkserver(number)
            await cluster.world.clock.sleep(20)
            found = await three.lookup(root, b"old")
            file = await three.open_file(found.inode, ROOT, write=False)
            assert bytes(await file.read(0, 2 * SIZE)) == b"n" * SIZE

    simulate(tmp_path, scenario, masters=1)


@short_retries
def test_what_could_not_be_written_is_not_read_from_the_cache(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as client:
            file = await client.create_file(Create(client.root_inode, b"f", 0o644, False, ROOT))
            await file.write(0, b"o" * 1_000_000)
            await file.sync()
            await file.write(0, b"n" * 100_000)
            await file.read(0, 150_000)  # reads ahead, what was just written among it
            await cluster.world.clock.sleep(0.1)
            cut_off(cluster, "a")
            with pytest.raises(Failure) as caught:
                await file.sync()
            assert caught.value.errno == errno.EIO
            cluster.world.heal()
            await cluster.world.clock.sleep(3)
            assert bytes(await file.read(0, 3)) == b"ooo"

    simulate(tmp_path, scenario, masters=1)


@short_retries
def test_a_loss_is_told_however_many_files_were_closed_since(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as client:
            limits = dataclasses.replace(client.shared.limits, remembered_files=3)
            client.shared.limits = limits
            cut_off(cluster, "a")
            await write(client, b"lost", bytes(100_000))
            await cluster.world.clock.sleep(limits.retry_for_s + 15)
            cluster.world.heal()
            for number in range(8):
                await write(client, b"%d" % number, bytes(100_000))
            await cluster.world.clock.sleep(5)
            with pytest.raises(Failure) as caught:
                await client.sync_all()
            assert caught.value.errno == errno.EIO
            await client.sync_all()  # it was told

    simulate(tmp_path, scenario, masters=1)


@pytest.mark.parametrize("steps", range(6))
def test_room_behind_the_end_leaves_what_is_written_there_meanwhile(
    tmp_path: Path, steps: int
) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as client:
            await cluster.until_registered(client, 3)
            file = await client.create_file(Create(client.root_inode, b"f", 0o644, False, ROOT))
            await file.write(0, b"x" * 100_000)

            async def write_behind() -> None:
                for _ in range(steps):
                    await trio.lowlevel.checkpoint()
                await file.write(1 << 20, b"w" * SIZE)

            async with trio.open_nursery() as nursery:
                nursery.start_soon(file.clear, 0, 4 << 20, Clearing.ROOM)
                nursery.start_soon(write_behind)
            await file.sync()
            assert bytes(await file.read(1 << 20, SIZE)) == b"w" * SIZE

    simulate(tmp_path, scenario, masters=1)
