"""Who wants what several clients own gets it, though each of them takes a while to give it up."""

import itertools
from collections.abc import Collection
from pathlib import Path

import pytest
import trio

from dfs.client import Client, OpenFile
from dfs.client.chunks.packet import Packet
from dfs.client.chunks.writer import ChunkWriter
from dfs.messages.common import ROOT
from dfs.messages.metadata import ChunkLocation
from dfs.messages.operations import Rename
from tests.simulation.cluster import CHUNKS, SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import make, mkdir


@pytest.mark.parametrize("wanted", ["list", "rename"])
@pytest.mark.parametrize("slow_s", [(0.3, 0.5), (0.5, 0.7)])
def test_what_two_slow_owners_have_can_be_had(
    tmp_path: Path, wanted: str, slow_s: tuple[float, float]
) -> None:
    """Their data has to reach slow disks first."""

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
            cluster.client("c", sync=False) as three,
        ):
            await cluster.until_registered(one, 3)
            here = await mkdir(one, b"here")
            inodes = [await make(one, b"x", here), await make(one, b"y", here)]
            await clock.sleep(1)

            def slow_down(client: Client, wait_s: float) -> None:
                commit = client.shared.leases.commit

                async def commit_late(inodes: Collection[int]) -> None:
                    await clock.sleep(wait_s)
                    await commit(inodes)

                client.shared.leases.commit = commit_late

            async def write(client: Client, inode: int) -> None:
                file = await client.open_file(inode, ROOT, write=True)
                while True:
                    await file.write(0, b"x" * 1000)
                    await clock.sleep(0.01)

            async with trio.open_nursery() as nursery:
                for client, inode, wait_s in zip((two, three), inodes, slow_s, strict=True):
                    slow_down(client, wait_s)
                    nursery.start_soon(write, client, inode)
                await clock.sleep(1)
                began = clock.monotonic()
                if wanted == "list":
                    await one.read_directory(here, 0, 100)
                else:
                    await one.perform(Rename(here, b"x", here, b"y", 0, ROOT))
                took_s = clock.monotonic() - began
                nursery.cancel_scope.cancel()
            assert took_s < 4

    simulate(tmp_path, scenario, knobs=CHUNKS)


def slow_disks(cluster: SimCluster, monkeypatch: pytest.MonkeyPatch) -> None:
    """Each client's data comes to disks of its own, a packet after the other."""
    original, disks = ChunkWriter.write, dict[int, trio.Lock]()

    async def write(writer: ChunkWriter, packet: Packet) -> ChunkLocation:
        async with disks.setdefault(writer._session.number, trio.Lock()):
            await cluster.world.clock.sleep(0.1)
        return await original(writer, packet)

    monkeypatch.setattr(ChunkWriter, "write", write)


async def open_buffered(cluster: SimCluster, client: Client, inode: int) -> OpenFile:
    """A file of which more may be buffered than those disks take in a second."""
    client.shared.dirty_budget.limit_bytes = 16 * cluster.knobs.packet_bytes
    return await client.open_file(inode, ROOT, write=True)


async def write_all(file: OpenFile) -> None:
    for at in itertools.count(0, 128 << 10):
        await file.write(at, bytes(128 << 10))


def test_a_file_that_is_written_faster_than_disks_take_it_can_be_looked_at(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """What is buffered of it takes longer to write out than a recall lasts."""

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        slow_disks(cluster, monkeypatch)
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            file = await open_buffered(cluster, two, await make(two, b"f"))
            async with trio.open_nursery() as nursery:
                nursery.start_soon(write_all, file)
                await clock.sleep(1)
                for _ in range(3):
                    began = clock.monotonic()
                    await one.attributes(file.inode)
                    assert clock.monotonic() - began < 4
                    await clock.sleep(0.5)
                nursery.cancel_scope.cancel()
            await file.close()

    simulate(tmp_path, scenario)


@pytest.mark.parametrize("wanted", ["list", "rename"])
def test_a_directory_can_be_used_in_which_two_write_faster_than_disks_take_it(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, wanted: str
) -> None:
    """Who wants both files is put off again and again, and nobody takes his back meanwhile."""

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        slow_disks(cluster, monkeypatch)
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
            cluster.client("c", sync=False) as three,
        ):
            await cluster.until_registered(one, 3)
            here = await mkdir(one, b"here")
            files = [
                await open_buffered(cluster, client, await make(client, name, here))
                for client, name in ((two, b"x"), (three, b"y"))
            ]
            async with trio.open_nursery() as nursery:
                for file in files:
                    nursery.start_soon(write_all, file)
                await clock.sleep(1)
                for _ in range(5 if wanted == "list" else 1):
                    began = clock.monotonic()
                    if wanted == "list":
                        await one.read_directory(here, 0, 100)
                    else:
                        await one.perform(Rename(here, b"x", here, b"y", 0, ROOT))
                    assert clock.monotonic() - began < 8
                    await clock.sleep(0.5)
                nursery.cancel_scope.cancel()
            for file in files:
                await file.close()

    simulate(tmp_path, scenario)
