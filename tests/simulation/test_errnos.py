"""Errors other than EIO on the disks of whole servers."""

import errno
from contextlib import suppress
from pathlib import Path
from unittest import mock

import pytest

from dfs.client import Client
from dfs.errors import Failure
from dfs.messages.scrubbing import ControlScrub, ScrubAction
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SYNC_CHUNKS, SimCluster
from tests.simulation.world import World
from tests.simulation.world.disk import SimDisk, SimFile
from tests.support.errnos import UNKNOWN_ERRNO
from tests.support.scenarios import content, read_file, write_file
from tests.support.sim_repair import located, simulate
from tests.support.sweeps import moments

DATA = content(1, 1000)


class Cluster(SimCluster):
    def _could_not_start(self, env, failure):
        self.world.crash(env.name, power_loss=False)


def survives(directory: Path, node: str, nth: int, code: int) -> bool:
    """Let one call fail, counted from the server's start. Returns whether there was an nth call.

    The server may end with one line, but not with a traceback, and loses nothing that was synced.
    """
    world = World(1)
    media = world.disk(node)

    async def main() -> bool:
        cluster = Cluster(world, directory, masters=1, chunkservers=2, knobs=SYNC_CHUNKS)
        await cluster.start(leader_first=True)
        async with cluster.client() as client:
            await write_file(client, b"before", DATA, sync=True)
        synced = [b"before"]
        media.fail_once(nth, code)
        world.restart(node)
        with suppress(Failure), world.clock.move_on_after(5):
            async with cluster.client("other") as client:
                await write_file(client, b"after", DATA, sync=True)
                synced.append(b"after")
        has_failed = not media.will_fail_once
        media.fail_once(0, code)
        world.crash(node)
        world.restart(node)
        await cluster.until_leader()
        async with cluster.client("reader") as client:
            for name in synced:
                assert await read_file(client, name) == DATA, (nth, name)
        return has_failed

    return world.run(main)


@pytest.mark.long(covered_by="chunkserver/disk/test_errnos.py")
@pytest.mark.seeds(0, 1)
@pytest.mark.parametrize("code", [errno.EMFILE, UNKNOWN_ERRNO])
@pytest.mark.parametrize("node", ["master-1", "chunkserver-1"])
def test_a_server_survives_an_error_at_any_one_call(
    tmp_path: Path, expected_logs: ExpectedLogs, seed: int, node: str, code: int
) -> None:
    expected_logs("master|chunkserver|dfs.client")
    calls = next(nth for nth in moments(seed) if not survives(tmp_path, node, nth, code))
    assert calls > 50


def test_a_replica_that_the_scrub_may_not_open_is_replaced(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("chunkserver|master")

    async def scenario(cluster: SimCluster, client: Client) -> None:
        inode = await write_file(client, b"file", DATA, sync=True)
        (chunk,) = await located(client, [inode])
        world, node = cluster.world, "chunkserver-1"
        await cluster.stop(node)
        world.restart(node)
        await world.clock.sleep(2)
        media = world.disk(node)
        (path,) = (path for path in media.files("/") if path.endswith(f"/{chunk.handle:016x}"))
        forbidden, opened = media.inode(path), SimDisk.open

        def open_unless_forbidden(disk: SimDisk, name: str, **options: bool) -> SimFile:
            file = opened(disk, name, **options)
            if file._inode is forbidden:
                raise PermissionError(errno.EACCES, "Permission denied", name)
            return file

        with mock.patch.object(SimDisk, "open", open_unless_forbidden):
            start = ControlScrub(ScrubAction.START)
            await client.shared.pool.call(cluster.chunkservers[1], start, timeout_s=2.0)
            with world.clock.fail_after(120):
                while not any("/quarantine/" in name for name in media.files("/")):
                    await world.clock.sleep(1)
            assert await cluster.until_redundant(60)
            await cluster.check_replicas(client, inode, 3)
        assert await read_file(client, b"file") == DATA

    simulate(tmp_path, 3, scenario)
