"""What a session has changed happens once, also when it ends in the middle of a request."""

from collections.abc import Collection
from pathlib import Path

import pytest
import trio
import trio.testing

from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import Rename, SetAttributes
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import Knobs, SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import make, mkdir
from tests.support.sim_leases import let_leader_decide


@pytest.mark.three_masters
def test_a_change_is_not_repeated_because_another_one_came_too_late(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """Both were sent together, one had to wait, and then their session was over."""
    expected_logs("is silent|has expired")

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            let_leader_decide(one)
            here, there = await mkdir(one, b"here"), await mkdir(one, b"there")
            theirs = await make(one, b"theirs", there)
            await make(one, b"x", here)
            second = await make(one, b"y", here)
            await clock.sleep(1)
            await two.set_attributes(SetAttributes(theirs, ROOT, mode=0o600))
            commit = two.shared.leases.commit

            async def commit_late(inodes: Collection[int]) -> None:
                await clock.sleep(0.1)
                await commit(inodes)

            two.shared.leases.commit = commit_late
            told = list[str]()

            async def change(what: str, operation: Rename | SetAttributes) -> None:
                try:
                    await one.perform(operation)
                    told.append(what)
                except Failure as failure:
                    told.append(f"{what}: {failure.code.name}")

            async with trio.open_nursery() as nursery:
                # The first keeps the others waiting, so that they go together.
                nursery.start_soon(change, "chmod here", SetAttributes(here, ROOT, mode=0o700))
                await trio.testing.wait_all_tasks_blocked()
                nursery.start_soon(change, "exchange", Rename(here, b"x", here, b"y", 2, ROOT))
                nursery.start_soon(change, "chmod", SetAttributes(theirs, ROOT, mode=0o640))
                await clock.sleep(0.03)
                cluster.leadership().leases.end_session(one.session)
            assert (await two.lookup(here, b"x")).inode == second, told

    simulate(tmp_path, scenario, knobs=Knobs(submits_in_flight=1))
