"""Who is killed while the masters change a file for him takes nothing from those who go on."""

import errno
from collections.abc import Collection
from pathlib import Path
from typing import Any

import pytest

from dfs.client.chunks.writer import ChunkWriter
from dfs.client.rows.dependent_caches import NoCaches
from dfs.errors import Code, Failure
from dfs.layout import CHUNK_BYTES
from dfs.messages.chunks import Clearing
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.messages.rows import Changing
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.sim_leases import begin
from tests.support.write_failures import opened


class Told(NoCaches):
    """A kernel, and what it was to forget."""

    def __init__(self) -> None:
        self.forgotten: list[int] = []

    async def invalidate(self, changing: Collection[Changing]) -> None:
        self.forgotten += [rows.inode for rows in changing]


@pytest.mark.long_except("2")
@pytest.mark.three_masters
@pytest.mark.parametrize("seed", [2, 4, 7])
def test_what_is_synced_after_a_truncate_was_given_up_is_there(
    tmp_path: Path, expected_logs: ExpectedLogs, seed: int
) -> None:
    """The next leader may hear of the truncate after he has told where the file's chunks are."""
    expected_logs("master|session|peer was silent|not kept alive")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", hard=True, sync=False) as one:
            await begin(cluster, one)
            inode = await write_file(one, b"f", b"old" * 70_000, sync=True)
            cluster.world.crash(cluster.leader())
            with cluster.world.clock.move_on_after(0.3) as waiting:
                await one.set_attributes(SetAttributes(inode, ROOT, size_bytes=0))
            assert waiting.cancelled_caught
            file = await opened(one, b"f")
            await file.write(0, b"new" * 10_000)
            await file.sync()
            await file.close()
            assert (await read_file(one, b"f"))[:30_000] == b"new" * 10_000

    simulate(tmp_path, scenario, seed)


@pytest.mark.three_masters
@pytest.mark.parametrize("size", [0, 20_000])
def test_what_another_mount_syncs_after_a_truncate_was_given_up_is_there(
    tmp_path: Path, expected_logs: ExpectedLogs, size: int
) -> None:
    """The masters hear of the truncate only when they have a leader again."""
    expected_logs("master|session|peer was silent|not kept alive")

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with (
            cluster.client("a", hard=True, sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await begin(cluster, one)
            inode = await write_file(one, b"f", b"old" * 70_000, sync=True)
            await two.lookup(two.root_inode, b"f")
            await clock.sleep(1)
            cluster.world.crash(cluster.leader())
            with clock.move_on_after(0.3) as waiting:
                await one.set_attributes(SetAttributes(inode, ROOT, size_bytes=size))
            assert waiting.cancelled_caught
            file = await opened(two, b"f")
            await file.write(0, b"new" * 10_000)
            await file.sync()
            await clock.sleep(5)
            assert (await read_file(two, b"f"))[:30_000] == b"new" * 10_000
            await file.close()

    simulate(tmp_path, scenario)


@pytest.mark.parametrize("clearing", [Clearing.HOLE, Clearing.ZEROS])
def test_all_see_the_same_of_a_hole_whose_program_was_killed(
    tmp_path: Path, expected_logs: ExpectedLogs, clearing: Clearing
) -> None:
    """A chunkserver was slow, and the others still had what was there before."""
    expected_logs("inode .* chunk")
    length = 256 << 10

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with (
            cluster.client("a", hard=True, sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            kernel = one.shared.leases.caches = Told()
            await begin(cluster, one)
            inode = await write_file(one, b"f", b"x" * length, sync=True)
            primary = (await one.chunk_map(inode, 0, 1)).chunks[0].replicas[0].server
            file, other = await opened(one, b"f"), await opened(one, b"f")
            world.delay_link("a", f"chunkserver-{primary}", 1.5)
            with clock.move_on_after(1) as waiting:
                await file.clear(0, length // 2, clearing)
            assert waiting.cancelled_caught
            await file.close()
            one.shared.servers.failed(primary)  # others are asked first
            await other.read(0, length)
            world.delay_link("a", f"chunkserver-{primary}", 0)
            await clock.sleep(3)
            mine = bytes(await other.read(0, length))
            await other.close()
            assert kernel.forgotten == [inode]
            assert mine == await read_file(two, b"f")
            await cluster.check_replicas(one, inode, 1)

    simulate(tmp_path, scenario)


def test_the_kernel_forgets_what_was_zeroed_before_room_was_lacking(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs
) -> None:
    """It drops pages by itself only after a call that has succeeded."""
    expected_logs("no space")
    original = ChunkWriter.clear

    async def clear(writer: ChunkWriter, index: int, *about: Any) -> object:
        if index:
            raise Failure(Code.DISK, "no space", errno=errno.ENOSPC)
        return await original(writer, index, *about)

    monkeypatch.setattr(ChunkWriter, "clear", clear)

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            kernel = one.shared.leases.caches = Told()
            await begin(cluster, one)
            inode = await write_file(one, b"f", b"x" * (1 << 20), sync=True)
            file = await opened(one, b"f")
            with pytest.raises(Failure) as caught:
                await file.clear(0, 2 * CHUNK_BYTES, Clearing.ZEROS, grows=True)
            assert caught.value.errno == errno.ENOSPC
            assert kernel.forgotten == [inode]
            assert not any(await file.read(0, 1 << 20))
            await file.close()

    simulate(tmp_path, scenario)


@pytest.mark.three_masters
def test_a_hole_that_was_given_up_before_it_was_begun_is_never_made(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """The file was still another client's, who goes on writing to it."""
    expected_logs("is silent")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await begin(cluster, one)
            await write_file(one, b"f", b"old" * 100_000, sync=True)
            file, other = await opened(one, b"f"), await opened(two, b"f")
            await other.write(0, b"x")
            world.partition(cluster.leader(), "b", one_way=True)  # it hears of that later
            with clock.move_on_after(0.1) as waiting:
                await file.clear(0, 200_000, Clearing.HOLE)
            assert waiting.cancelled_caught
            await other.write(0, b"new" * 50_000)
            world.heal()
            await other.sync()
            await clock.sleep(3)
            assert (await read_file(two, b"f"))[:150_000] == b"new" * 50_000
            await file.close()
            await other.close()

    simulate(tmp_path, scenario)
