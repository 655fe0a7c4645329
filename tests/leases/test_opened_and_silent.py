"""A file that a client has open which is silent for a while, and whose last name goes then."""

from pathlib import Path

import pytest

from dfs.messages.common import ROOT
from dfs.messages.operations import Unlink
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import Knobs, SimCluster
from tests.support.scenarios import simulate, write_file


@pytest.mark.parametrize("before_s", [2.0, 0.0])
def test_a_file_opened_just_before_a_short_silence_can_be_read_after_it(
    tmp_path: Path, expected_logs: ExpectedLogs, before_s: float
) -> None:
    """Its session lives on, so what it has open does; though no leader had heard of that yet."""
    expected_logs("is silent|not kept alive|heartbeat")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            await write_file(one, b"f", b"data" * 10_000, sync=True)
            inode = (await two.lookup(two.root_inode, b"f")).inode
            await clock.sleep(2)
            file = await two.open_file(inode, ROOT, write=False)
            session = two.session
            await clock.sleep(before_s)
            world.isolate("b")
            await one.perform(Unlink(one.root_inode, b"f", ROOT))
            await clock.sleep(5)
            world.heal()
            await clock.sleep(1)
            assert two.session == session
            assert await file.read(0, 4) == b"data"
            await file.close()

    simulate(tmp_path, scenario, knobs=Knobs(session_ttl_s=30))
