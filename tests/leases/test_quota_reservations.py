"""Room in a quota that was taken from the masters for a program that is killed."""

from pathlib import Path

import pytest
import trio

from dfs.client import Client
from dfs.client.masters.session import ClientSession
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, Operation, QuotaState, SetQuota, TakeRoom
from master.state.quotas import quota_use
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import make, mkdir


async def limited(client: Client) -> int:
    """A new directory in which there may be a hundred files."""
    directory = await mkdir(client, b"d")
    await client.perform(SetQuota(directory, 100, 0, QuotaState.IN_FORCE, ROOT))
    return directory


def promised(cluster: SimCluster, directory: int) -> int:
    """For how many files the masters keep room for sessions."""
    quota = quota_use.find(cluster.leading().tables, directory)
    assert quota is not None
    return quota.promised_files


@pytest.mark.three_masters
def test_room_that_a_killed_program_has_asked_for_is_given_back(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await make(two, b"first")  # while inode numbers are being fetched
            directory, asked = await limited(one), trio.Event()
            session = two.shared.sessions
            perform = session.perform

            async def note(operation: Operation, *, session: ClientSession | None = None) -> object:
                if isinstance(operation, TakeRoom):
                    asked.set()
                return await perform(operation, session=session)

            session.perform = note  # type: ignore[method-assign, assignment]
            async with trio.open_nursery() as nursery:
                nursery.start_soon(two.perform, Create(directory, b"x", 0o644, True, ROOT))
                await asked.wait()
                await clock.sleep(0.0005)
                nursery.cancel_scope.cancel()
            await clock.sleep(0.1)
            assert promised(cluster, directory)
            await clock.sleep(10)
            assert not promised(cluster, directory)

    simulate(tmp_path, scenario)


@pytest.mark.three_masters
def test_room_is_given_back_though_a_program_is_killed_that_waits_for_that(tmp_path: Path) -> None:
    """It needs room itself that others might give back; the masters do not answer just now."""

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await make(two, b"first")  # while inode numbers are being fetched
            directory = await limited(one)
            await make(two, b"x", directory)
            assert promised(cluster, directory)
            for name in cluster.running:
                world.partition("b", name)
            await make(two, b"y", directory)
            with clock.move_on_after(0.5):
                await two.shared.quotas.give_back_all()
            world.heal()
            await clock.sleep(10)
            assert not promised(cluster, directory)

    simulate(tmp_path, scenario)
