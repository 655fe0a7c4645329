"""Copies that share chunks, between clients that write, die and forbid."""

import errno
from pathlib import Path

import pytest

from dfs.errors import Failure
from dfs.layout import CHUNK_BYTES
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.rules.namespace.flags import IMMUTABLE
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate, write_file
from tests.support.write_failures import opened


def test_a_clone_behind_the_end_shows_nothing_that_a_lost_writer_left(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """What he had sent to the chunkservers was never part of the file."""
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            await write_file(one, b"source", b"")
            source = await opened(one, b"source")
            await source.write(CHUNK_BYTES, b"S" * 100_000)
            await source.sync()
            await one.set_attributes(SetAttributes(source.inode, ROOT, size_bytes=2 * CHUNK_BYTES))
            await write_file(two, b"target", b"")
            lost = await opened(two, b"target")
            await lost.write(0, b"o" * 120_000)
            await lost.sync()
            await lost.write(120_000, b"SECRET" * 400_000)
            await clock.sleep(1.2)  # on its replicas, and not committed
            for master in cluster.masters:
                world.partition("b", f"master-{master}")
            target = await opened(one, b"target")
            assert target.size_bytes == 120_000
            assert await target.clone(source, CHUNK_BYTES, CHUNK_BYTES, CHUNK_BYTES) == CHUNK_BYTES
            assert bytes(await target.read(120_000, 6)) == bytes(6)
            assert bytes(await target.read(CHUNK_BYTES, 3)) == b"SSS"
            await target.close()
            await source.close()
            world.heal(reset=True)
            await clock.sleep(3)
            with pytest.raises(Failure):
                await lost.close()

    simulate(tmp_path, scenario, masters=1)


def test_nothing_is_cloned_into_a_file_that_has_become_immutable(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            for name in (b"source", b"target"):
                await write_file(one, name, name * 10_000, sync=True)
            source, target = await opened(one, b"source"), await opened(one, b"target")
            await one.set_attributes(SetAttributes(target.inode, ROOT, flags=IMMUTABLE))
            with pytest.raises(Failure) as caught:
                await target.clone(source, 0, 0, 60_000)
            assert caught.value.errno == errno.EPERM
            assert bytes(await target.read(0, 6)) == b"target"
            await target.close()
            await source.close()

    simulate(tmp_path, scenario)


def test_who_copies_a_small_file_waits_for_no_commit(tmp_path: Path) -> None:
    """Its bytes have to be copied anyway. The masters, asked for each, would make `cp -a` slow."""

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            await write_file(one, b"source", b"small")
            await write_file(one, b"target", b"")
            source, target = await opened(one, b"source"), await opened(one, b"target")
            assert await target.clone(source, 0, 0, 5) is None
            assert "CloneChunks" not in one.shared.meter.operations
            await target.close()
            await source.close()

    simulate(tmp_path, scenario)
