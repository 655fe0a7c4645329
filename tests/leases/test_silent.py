"""Nobody waits for a silent client but for what it holds."""

import itertools
from pathlib import Path

import pytest
import trio

from dfs.messages.common import ROOT
from dfs.messages.operations import Rename, SetAttributes
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import make, mkdir

pytestmark = pytest.mark.three_masters


def cut_off(cluster: SimCluster, client: str) -> None:
    for name in cluster.running:
        cluster.world.partition(client, name)


@pytest.mark.parametrize("wanted", ["list", "rename"])
def test_who_is_asked_together_with_a_silent_client_goes_on_writing(
    tmp_path: Path, expected_logs: ExpectedLogs, wanted: str
) -> None:
    expected_logs("is silent|has expired|not closed|not kept alive")

    async def scenario(cluster: SimCluster) -> None:
        clock, took_s = cluster.world.clock, list[float]()
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as silent,
            cluster.client("c", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            here, there = await mkdir(one, b"here"), await mkdir(one, b"there")
            places = {"list": here, "rename": there}
            theirs = await make(one, b"theirs", places[wanted])
            ours = await make(one, b"ours", here)
            await clock.sleep(2)
            await silent.set_attributes(SetAttributes(theirs, ROOT, mode=0o600))
            await silent.commit()
            file = await two.open_file(ours, ROOT, write=True)
            await file.write(0, b"x")
            cut_off(cluster, "b")

            async def write(scope: trio.CancelScope) -> None:
                with scope:
                    while True:
                        began = clock.monotonic()
                        await file.write(0, b"x" * 1000)
                        took_s.append(clock.monotonic() - began)
                        await clock.sleep(0.01)

            async with trio.open_nursery() as nursery:
                scope = trio.CancelScope()
                nursery.start_soon(write, scope)
                if wanted == "list":
                    await one.read_directory(here, 0, 100)
                else:
                    await one.perform(Rename(there, b"theirs", here, b"ours", 0, ROOT))
                scope.cancel()
            assert max(took_s) < 0.3
            cluster.world.heal()

    simulate(tmp_path, scenario, masters=1)


def test_operations_that_wait_for_a_silent_client_do_not_hold_up_others_of_the_same_mount(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """As many as there are requests sent at a time."""
    expected_logs("is silent|has expired|not closed|not kept alive")

    async def scenario(cluster: SimCluster) -> None:
        clock, took_s = cluster.world.clock, list[float]()
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as silent,
        ):
            here, there = await mkdir(one, b"here"), await mkdir(one, b"there")
            theirs = [await make(one, b"%d" % number, there) for number in range(4)]
            await clock.sleep(2)
            for inode in theirs:
                await silent.set_attributes(SetAttributes(inode, ROOT, mode=0o600))
            await silent.commit()
            cut_off(cluster, "b")
            async with trio.open_nursery() as nursery:
                for inode in theirs:
                    change = SetAttributes(inode, ROOT, mode=0o640)
                    nursery.start_soon(one.set_attributes, change)
                for number in range(100):
                    began = clock.monotonic()
                    await make(one, b"%d" % number, here)
                    took_s.append(clock.monotonic() - began)
                    await clock.sleep(0.03)
            assert sorted(took_s)[-2] < 0.3  # one may have waited for the first answers
            cluster.world.heal()

    simulate(tmp_path, scenario)


def test_who_lists_what_a_silent_client_has_changed_does_not_hold_up_others_of_the_same_mount(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """Though what they change in that directory is to be part of the answer."""
    expected_logs("is silent|has expired|not closed|not kept alive")

    async def scenario(cluster: SimCluster) -> None:
        clock, took_s = cluster.world.clock, list[float]()
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as silent,
        ):
            await cluster.until_registered(one, 3)
            here = await mkdir(one, b"here")
            theirs = await make(one, b"theirs", here)
            await one.commit()
            await silent.set_attributes(SetAttributes(theirs, ROOT, mode=0o600))
            await silent.commit()
            cut_off(cluster, "b")

            async def work(scope: trio.CancelScope) -> None:
                with scope:
                    for number in itertools.count():
                        began = clock.monotonic()
                        await make(one, b"%d" % number, here)
                        took_s.append(clock.monotonic() - began)
                        await clock.sleep(0.01)

            async with trio.open_nursery() as nursery:
                scope = trio.CancelScope()
                nursery.start_soon(work, scope)
                await clock.sleep(0.1)
                made = {b"%d" % number for number in range(len(took_s))}
                page = await one.read_directory(here, 0, 1000)
                listed = {entry.name: entry.attributes.mode & 0o777 for entry in page.entries}
                assert listed[b"theirs"] == 0o600
                assert made < listed.keys()
                scope.cancel()
            assert max(took_s) < 0.3
            cluster.world.heal()

    simulate(tmp_path, scenario)
