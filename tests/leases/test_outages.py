"""Outages of minutes: what mounts have written waits for servers, and other mounts not for ever."""

import errno
from pathlib import Path

import pytest
import trio

from dfs.client import Client, OpenFile
from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, Rename
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.short_waits import short_retries

OUTAGE_S = 40.0  # longer than any request waits
OLD, NEW = b"o" * 100_000, b"n" * 300_000


async def opened(client: Client, name: bytes) -> OpenFile:
    return await client.create_file(Create(client.root_inode, name, 0o644, False, ROOT))


async def content(client: Client, name: bytes) -> bytes:
    found = await client.lookup(client.root_inode, name)
    file = await client.open_file(found.inode, ROOT, write=False)
    data = bytes(await file.read(0, 1 << 20))
    await file.close()
    return data


def nodes(cluster: SimCluster, *, masters: bool) -> list[str]:
    found = [f"master-{number}" for number in cluster.masters if masters]
    return found + [f"chunkserver-{number}" for number in cluster.chunkservers]


def crash(cluster: SimCluster, *, masters: bool) -> None:
    for node in nodes(cluster, masters=masters):
        cluster.world.crash(node, power_loss=False)


def restart(cluster: SimCluster, *, masters: bool) -> None:
    for node in nodes(cluster, masters=masters):
        cluster.world.restart(node)


@short_retries
@pytest.mark.parametrize("masters", [False, True])
def test_long_outages_lose_nothing_and_tell_no_error(
    tmp_path: Path, expected_logs: ExpectedLogs, masters: bool
) -> None:
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", hard=True, sync=False) as one:
            await cluster.until_registered(one, 3)
            await (file := await opened(one, b"f")).write(0, OLD)
            await file.sync()
            await (new := await opened(one, b"new")).write(0, NEW)
            crash(cluster, masters=masters)
            await file.write(len(OLD), NEW)
            root, done = one.root_inode, list[str]()

            async def sync() -> None:
                await file.sync()
                done.append("sync")

            async def rename_over() -> None:
                await one.perform(Rename(root, b"new", root, b"f", 0, ROOT))
                done.append("rename")

            async with trio.open_nursery() as nursery:
                nursery.start_soon(sync)
                await cluster.world.clock.sleep(OUTAGE_S / 2)
                nursery.start_soon(rename_over)
                await cluster.world.clock.sleep(OUTAGE_S / 2)
                assert done == []
                restart(cluster, masters=masters)
            assert bytes(await file.read(0, 1 << 20)) == OLD + NEW
            await file.close()
            await new.close()
            assert one.shared.meter.write_errors == one.shared.meter.lost_sessions == 0
            async with cluster.client("b", sync=False) as two:
                assert await content(two, b"f") == NEW

    simulate(tmp_path, scenario, masters=3 if masters else 1)


@short_retries
def test_who_wants_what_another_mount_cannot_write_out_is_told_so_in_time(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", hard=True, sync=False) as one,
            cluster.client("b", hard=True, sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            await (file := await opened(one, b"f")).write(0, OLD)
            await file.sync()
            theirs = await two.open_file(file.inode, ROOT, write=True)
            await file.write(0, NEW)
            crash(cluster, masters=False)
            await file.write(0, NEW)
            for _ in range(2):
                began = cluster.world.clock.monotonic()
                with pytest.raises(Failure) as caught:
                    await theirs.write(0, b"x")
                assert caught.value.errno == errno.EIO
                took_s = cluster.world.clock.monotonic() - began
                assert took_s < 1.5 * one.shared.limits.retry_for_s
            other = await opened(two, b"other")  # nothing else hangs
            await two.commit()
            restart(cluster, masters=False)
            await theirs.write(0, b"x")
            await theirs.sync()
            await file.sync()
            assert await content(one, b"f") == b"x" + NEW[1:]
            assert one.shared.meter.write_errors == 0
            for handle in (file, theirs, other):
                await handle.close()

    simulate(tmp_path, scenario)
