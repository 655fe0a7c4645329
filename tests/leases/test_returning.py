"""Clients that were silent, and are back in the very moment in which their leases are ended."""

from pathlib import Path
from typing import Any

import pytest
import trio

from dfs.client import Client, open_client
from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import SetXattr
from dfs.runtime import Env
from master.state.commands import EndSession, NoteSilence
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import change_mode, make, mkdir, mode


@pytest.mark.three_masters
@pytest.mark.parametrize("owns", [True, False])
def test_a_client_that_returns_while_its_leases_are_being_ended_believes_nothing_old(
    tmp_path: Path, expected_logs: ExpectedLogs, owns: bool
) -> None:
    expected_logs("is silent|has expired")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            first = await mkdir(two, b"first")  # while inode numbers are being fetched
            await clock.sleep(1)
            wanted, other = await mkdir(two, b"wanted"), await mkdir(two, b"other")
            await two.commit()
            if not owns:
                for inode in (two.root_inode, first, wanted, other):
                    await change_mode(one, inode, 0o755)
                    assert await mode(two, inode) == 0o755
            leases, session = cluster.leadership().leases, two.session
            held_up: list[object] = []
            propose = leases.propose

            async def slowly(command: object) -> Any:
                """The log takes its time, and the client is back meanwhile."""
                if isinstance(command, EndSession | NoteSilence) and not held_up:
                    held_up.append(command)
                    world.heal()
                    await clock.sleep(0.1)
                    with clock.move_on_after(0.1):
                        await mode(two, other)
                return await propose(command)

            leases.propose = slowly  # type: ignore[method-assign]
            for name in cluster.running:
                world.partition("b", name)
            await clock.sleep(0.3)  # the end comes in the midst of an attempt to change
            await change_mode(one, wanted, 0o711)
            assert isinstance(held_up[0], EndSession if owns else NoteSilence)
            with clock.move_on_after(0.5):  # it keeps its leases if it has told anew
                while leases.holders.may_hold(session):
                    await clock.sleep(0.001)
            await change_mode(one, other, 0o711)
            assert await mode(two, other) == 0o711
            assert await mode(two, wanted) == 0o711

    simulate(tmp_path, scenario)


def test_a_client_that_was_stopped_returns_while_its_silence_is_being_noted(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """It has noticed nothing, and goes on with the connection that it had."""
    expected_logs("is silent|not closed")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world

        async def stay(
            env: Env, task_status: trio.TaskStatus[Client] = trio.TASK_STATUS_IGNORED
        ) -> None:
            async with open_client(env, cluster.client_config(), "b") as client:
                task_status.started(client)
                await trio.sleep_forever()

        async with cluster.client("a", sync=False) as one:
            two: Client = await world.start("b", stay)
            inode = await mkdir(one, b"d")
            assert await mode(two, inode) == 0o755
            leases, held_up = cluster.leadership().leases, trio.Event()
            propose = leases.propose

            async def slowly(command: object) -> Any:
                if isinstance(command, NoteSilence) and not held_up.is_set():
                    world.resume("b")
                    await clock.sleep(0.5)
                    with clock.move_on_after(0.1):
                        await mode(two, inode)
                    held_up.set()
                return await propose(command)

            leases.propose = slowly  # type: ignore[method-assign]
            world.pause("b")
            await held_up.wait()
            await change_mode(one, inode, 0o711)
            assert await mode(two, inode) == 0o711

    simulate(tmp_path, scenario)


@pytest.mark.parametrize("seed", range(3))
def test_what_is_changed_in_a_new_session_is_not_lost_with_the_old_one(
    tmp_path: Path, expected_logs: ExpectedLogs, seed: int
) -> None:
    """Programs that waited go on as soon as a leader answers; the old session's changes are still
    being offered to him then."""
    expected_logs("session|lost|is silent|peer was silent")

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            directory = await mkdir(two, b"d")
            files = [await make(two, b"%d" % number, directory) for number in range(8)]
            await make(one, b"first")  # while inode numbers are being fetched
            await cluster.world.clock.sleep(3)
            await make(one, b"kept")
            await one.commit()
            for master in cluster.masters:
                cluster.world.partition("a", f"master-{master}")
            await make(one, b"x")
            async with trio.open_nursery() as nursery:
                for inode in files:
                    nursery.start_soon(one.perform, SetXattr(inode, b"user.x", b"new", 0, ROOT))
                await make(two, b"x")  # waits until the other one's time is over
                cluster.world.heal()
            with pytest.raises(Failure):
                await one.commit()
            await one.commit()
            for inode in files:
                assert await two.get_xattr(inode, b"user.x", ROOT) == b"new"

    simulate(tmp_path, scenario, seed, masters=1)
