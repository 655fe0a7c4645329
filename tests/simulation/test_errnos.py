"""One error at each call that a whole server makes on its disk, from its start on.

The server may end with one line, but not with a traceback, and it loses nothing that was synced.
"""

from __future__ import annotations

import errno
from contextlib import suppress
from pathlib import Path

import pytest

from dfs.errors import Failure
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SYNC_CHUNKS, SimCluster
from tests.simulation.world import World
from tests.support.errnos import UNKNOWN_ERRNO
from tests.support.scenarios import content, read_file, write_file
from tests.support.sweeps import moments

DATA = content(1, 1000)


class Cluster(SimCluster):
    def _could_not_start(self, env, failure):
        self.world.crash(env.name, power_loss=False)


def survives(directory: Path, node: str, nth: int, code: int) -> bool:
    """Returns whether there was an nth call."""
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
