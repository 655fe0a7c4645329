"""What a leader tells of sessions and leases, and what becomes of a session that is dropped."""

from collections.abc import Collection
from pathlib import Path
from typing import Any

import pytest
import trio

from dfs.client import Client
from dfs.client.rows.dependent_caches import NoCaches
from dfs.errors import Code, Failure
from dfs.messages.common import ROOT
from dfs.messages.rows import Changing
from dfs.messages.sessions import (
    DropSession,
    GetSessions,
    SessionState,
    SessionStatus,
)
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.sim_files import exists, make, mkdir
from tests.support.sim_leases import leases


async def status_of(asked: Client, client: Client) -> SessionStatus | None:
    told: Any = await asked.cluster_call(GetSessions())
    found = [each for each in told.sessions if each.session == client.shared.sessions.id]
    return found[0] if found else None


def test_a_session_is_told_with_what_it_holds(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            await write_file(two, b"f", b"data")
            inode = (await two.lookup(two.root_inode, b"f")).inode
            file = await two.open_file(inode, ROOT, write=False)
            await cluster.world.clock.sleep(2)  # a sign of life tells what is open
            told = await status_of(one, two)
            assert told is not None
            assert (told.client, told.state, told.opens) == ("b", SessionState.ALIVE, 1)
            assert told.leases > 0
            assert told.silent_s < 2
            await file.close()
            await mkdir(one, b"first")  # while inode numbers are being fetched
            await cluster.world.clock.sleep(1)
            await mkdir(one, b"mine")
            await one.commit()
            mine = await status_of(two, one)
            assert mine is not None
            assert mine.owned > 0

    simulate(tmp_path, scenario)


def test_what_clients_take_from_each_other_is_told_with_its_path(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            directory = await mkdir(one, b"d", await mkdir(one, b"above"))
            await one.commit()  # the other client looks for no name that leads there
            for number in range(30):
                await make((one, two)[number % 2], b"%d" % number, directory)
            told = await leases(one)
            assert told.recalls > 5
            assert 0 < told.recall_p50_s <= told.recall_p99_s < 1
            wanted = {each.path: each for each in told.wanted}
            assert wanted[b"/above/d"].inode == directory
            assert wanted[b"/above/d"].recalls > 5
            assert wanted[b"/above/d"].fought_over
            await cluster.world.clock.sleep(0.1)  # the last owner gives it back
            for client in (one, two):
                await client.attributes(directory)
            shared = {each.path: each for each in (await leases(one)).shared}
            assert shared[b"/above/d"].holders == 2
            own = sorted(client.shared.sessions.id for client in (one, two))
            assert shared[b"/above/d"].sessions == tuple(own)

    simulate(tmp_path, scenario)


@pytest.mark.three_masters
@pytest.mark.parametrize("leader_dies", [False, True])
def test_nobody_relies_on_the_end_of_a_dropped_session_while_its_client_may_answer(
    tmp_path: Path, expected_logs: ExpectedLogs, leader_dies: bool
) -> None:
    expected_logs("is silent|not kept alive|not closed|has expired|ended|gone silent|heartbeat")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            assert not await exists(two, b"name")
            for name in cluster.running:
                world.partition("b", name)
            await one.cluster_call(DropSession(two.shared.sessions.id))
            if leader_dies:
                await clock.sleep(1.2)  # what the next leader knows is in the state by now
                world.crash(cluster.leader())
            assert two.shared.leases.valid()
            began = clock.monotonic()
            await make(one, b"name")
            assert not two.shared.leases.valid()
            assert clock.monotonic() - began < 8
            world.heal(reset=True)
            assert await exists(two, b"name")

    simulate(tmp_path, scenario)


def test_a_living_client_that_is_dropped_begins_anew(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("has expired|not kept alive|ended|is silent")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            await cluster.until_registered(one, 3)
            await write_file(one, b"f", b"data")
            inode = (await two.lookup(two.root_inode, b"f")).inode
            file = await two.open_file(inode, ROOT, write=False)
            dropped = await status_of(one, two)
            assert dropped is not None
            await one.cluster_call(DropSession(dropped.session))
            told: Any = await one.cluster_call(GetSessions())
            states = {each.session: each.state for each in told.sessions}
            assert states[dropped.session] == SessionState.ENDING
            began = cluster.world.clock.monotonic()
            while dropped.session in states:
                await cluster.world.clock.sleep(0.2)
                told = await one.cluster_call(GetSessions())
                states = {each.session: each.state for each in told.sessions}
            assert cluster.world.clock.monotonic() - began < 7
            with pytest.raises(Failure) as lost:
                await file.read(0, 100)
            assert lost.value.code is Code.NO_SESSION
            assert await read_file(two, b"f") == b"data"
            await make(two, b"another")
            assert two.shared.sessions.id not in (0, dropped.session)
            assert await exists(one, b"another")
            await file.close()

    simulate(tmp_path, scenario)


class HungKernel(NoCaches):
    """Never says that it has forgotten anything."""

    def holds(self, inode: int) -> bool:
        return True

    async def invalidate(self, changing: Collection[Changing]) -> None:
        await trio.sleep_forever()


def test_a_client_that_lives_and_does_not_let_go_is_shown_and_can_be_dropped(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("has expired|not kept alive|ended|is silent")

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            two.shared.leases.caches = HungKernel()
            assert not await exists(two, b"name")
            async with trio.open_nursery() as nursery:
                nursery.start_soon(make, one, b"name")
                await clock.sleep(20)
                hung = await status_of(two, two)
                assert hung is not None
                assert hung.state == SessionState.ALIVE
                assert 18 < hung.owes_s < 21
                told = await leases(two)
                assert told.wanted[0].path == b"/"
                assert told.busy > 0
                assert 18 < told.wanted[0].awaited_s < 21
                await two.cluster_call(DropSession(hung.session))
                began = clock.monotonic()
            assert clock.monotonic() - began < 8
            assert await exists(one, b"name")
            assert (await leases(one)).wanted == ()

    simulate(tmp_path, scenario, masters=1)
