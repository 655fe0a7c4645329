"""A session that its client gives up while an answer is on its way."""

from pathlib import Path

import pytest
import trio

from dfs.errors import Failure
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import exists, make, mkdir


@pytest.mark.three_masters
@pytest.mark.parametrize("after_s", [0.0001, 0.0002])
def test_what_is_answered_after_a_session_was_lost_is_not_lost_with_it(
    tmp_path: Path, expected_logs: ExpectedLogs, after_s: float
) -> None:
    """The directory was asked for in the old one, and its rows come when that is over."""
    expected_logs("lost|has expired|is silent|ended")

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await make(two, b"first")  # while inode numbers are being fetched
            await clock.sleep(1)
            directory = await mkdir(one, b"d")
            is_over, made_since = trio.Event(), list[bool]()

            async def create() -> None:
                try:
                    await make(two, b"x", directory)
                except Failure:
                    return
                made_since.append(is_over.is_set())

            async with trio.open_nursery() as nursery:
                nursery.start_soon(create)
                await clock.sleep(after_s)
                two.shared.sessions.lose(two.shared.sessions.current)
                is_over.set()
            await clock.sleep(1)
            assert made_since != [True] or await exists(one, b"x", directory)

    simulate(tmp_path, scenario)


@pytest.mark.three_masters
@pytest.mark.parametrize("after_s", [0.0001, 0.0005, 0.001])
def test_a_client_goes_on_that_loses_its_session_while_it_tells_a_leader_of_it(
    tmp_path: Path, expected_logs: ExpectedLogs, after_s: float
) -> None:
    """A chunkserver says that it is over, and the new leader has not heard of that."""
    expected_logs("lost|has expired|is silent|ended")

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("b", sync=False) as two:
            await make(two, b"first")
            leader, session = two.shared.leader, two.shared.sessions
            leader.reset_introduction()
            async with trio.open_nursery() as nursery:
                nursery.start_soon(leader.ready)
                await clock.sleep(after_s)
                session.lose(session.current)
            with clock.move_on_after(5) as waiting:
                await make(two, b"x")
            assert not waiting.cancelled_caught

    simulate(tmp_path, scenario)
