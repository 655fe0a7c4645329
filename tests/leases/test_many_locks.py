"""Programs lock more than a new leader could be told of."""

import errno
from pathlib import Path

import pytest

from dfs.client import Client
from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.locks import Lock, LockKind
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import make

FILES, RANGES = 400, 400


async def lock_all(client: Client) -> int:
    """As many ranges as may be; how many."""
    count = 0
    for number in range(FILES):
        inode = await make(client, b"f%d" % number)
        for at in range(RANGES):
            wanted = Lock(LockKind.RANGE, (1 << 63) + 1, True, at << 40, (at << 40) + 1, 1 << 21)
            try:
                if not client.locking.take_at_once(inode, wanted):
                    await client.locking.take(inode, wanted, waits=False)
            except Failure as failure:
                if failure.errno != errno.ENOLCK:
                    raise
                return count
            count += 1
    return count


@pytest.mark.three_masters
def test_a_client_with_many_locks_goes_on_with_the_next_leader(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("chunkserver-")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            file = await one.open_file(await make(one, b"open"), ROOT, write=True)
            assert await lock_all(one) > 40_000
            session = one.session
            cluster.world.crash(cluster.leader())
            await cluster.until_leader()
            await cluster.world.clock.sleep(10)
            await file.write(0, b"x")
            await file.sync()
            await file.close()
            assert one.session == session

    simulate(tmp_path, scenario)
