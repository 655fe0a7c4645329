"""Clients that do nothing wrong keep their sessions, whatever comes at the same moment."""

import dataclasses
from contextlib import AsyncExitStack
from pathlib import Path

import pytest
import trio

from dfs.client import Client, OpenFile
from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.metadata import Numbered
from dfs.messages.operations import Create, Rename, SetAttributes, SetXattr, Unlink
from master.state import sessions
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import make, mkdir

pytestmark = pytest.mark.three_masters


@pytest.mark.seeds(0)
def test_who_owns_what_others_only_look_at_goes_on_changing_it(tmp_path: Path, seed: int) -> None:
    """A rename looks at all directories above, for one that would end up in itself."""

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            above = await mkdir(two, b"above")
            here, there = await mkdir(two, b"here", above), await mkdir(two, b"there", above)
            await mkdir(two, b"x", here)
            await make(one, b"first")  # while inode numbers are being fetched
            await clock.sleep(1)
            session = one.session

            async def work(scope: trio.CancelScope) -> None:
                with scope:
                    for number in range(10_000):
                        await make(one, b"%d" % number, above)
                        await clock.sleep(0.0005)

            async with trio.open_nursery() as nursery:
                scope = trio.CancelScope()
                nursery.start_soon(work, scope)
                for _ in range(20):
                    await two.perform(Rename(here, b"x", there, b"x", 0, ROOT))
                    here, there = there, here
                    await clock.sleep(0.003)
                scope.cancel()
            await one.commit()
            assert one.session == session

    simulate(tmp_path, scenario, seed)


@pytest.mark.parametrize("gap_s", [0.0, 1e-5, 1e-4, 3e-4])
def test_what_is_given_back_while_it_arrives_is_not_owned(tmp_path: Path, gap_s: float) -> None:
    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("a", sync=False) as one, cluster.client("b", sync=False) as two:
            inode = await make(two, b"x", await mkdir(two, b"d"))
            await make(one, b"first")
            await clock.sleep(1)
            session, leases = one.session, one.shared.leases
            await one.attributes(inode)
            limits = leases._limits
            leases._limits = dataclasses.replace(limits, leased_inodes=0)
            async with trio.open_nursery() as nursery:
                change = SetAttributes(inode, ROOT, mode=0o600)
                nursery.start_soon(one.set_attributes, change)
                await clock.sleep(gap_s)
                assert leases._connection is not None
                await leases.return_some(leases._connection)  # as with each sign of life
            leases._limits = limits
            await one.attributes(inode)
            await one.set_attributes(SetAttributes(inode, ROOT, mode=0o640))
            await one.commit()
            assert one.session == session

    simulate(tmp_path, scenario)


def test_inode_numbers_may_run_out_while_others_wait_for_rows(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("b", sync=False) as two:
            theirs = [await mkdir(two, b"%d" % number) for number in range(8)]
        async with cluster.client("a", sync=False) as one:
            await make(one, b"first")
            await clock.sleep(1)
            ours = await mkdir(one, b"ours")
            await one.commit()
            cluster.world.crash(cluster.leader(), power_loss=False)
            async with trio.open_nursery() as nursery:
                for directory in theirs:  # these wait for the next leader
                    nursery.start_soon(make, one, b"x", directory)
                for number in range(4200):
                    nursery.start_soon(make, one, b"%d" % number, ours)
                    if number % 100 == 0:
                        await clock.sleep(0.001)
            await one.commit()

    simulate(tmp_path, scenario)


def test_one_slow_operation_holds_up_many_changes_and_costs_nothing(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The masters keep answers from the oldest on that the client lacks, and not for ever."""
    monkeypatch.setattr(sessions, "WINDOW", 1500)

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            mine = one.shared.sessions
            mine._limits = dataclasses.replace(mine._limits, behind_span=500)
            await make(one, b"first")
            await make(two, b"second")
            await clock.sleep(1)
            ours, theirs = await mkdir(one, b"ours"), await make(two, b"theirs")
            await two.commit()
            commit, until = two.shared.leases.commit, clock.monotonic() + 20

            async def slow(inodes: object) -> None:
                if theirs in inodes:  # type: ignore[operator]
                    await clock.sleep(max(0.0, until - clock.monotonic()))
                await commit(inodes)  # type: ignore[arg-type]

            two.shared.leases.commit, session = slow, one.session
            async with trio.open_nursery() as nursery:
                cut = SetAttributes(theirs, ROOT, size_bytes=0)
                nursery.start_soon(one.set_attributes, cut)
                for number in range(4000):
                    await one.perform(SetXattr(ours, b"user.x", b"%d" % number, 0, ROOT))
                    await clock.sleep(0.002)
                await one.commit()
            assert one.session == session

    simulate(tmp_path, scenario, masters=1)


def test_nobody_gets_hold_of_an_inode_by_saying_that_he_makes_it(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("is in error|is silent|files open are lost")

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            theirs = await make(one, b"theirs")
            await one.commit()
            await cluster.world.clock.sleep(1)
            mine = await mkdir(two, b"mine")
            await make(two, b"x", mine)  # so it is its own
            await two.commit()
            await one.attributes(theirs)
            lies = (
                Numbered(0, Create(mine, b"y", 0o600, True, ROOT), (), theirs),
                Numbered(0, SetAttributes(theirs, ROOT, mode=0)),
            )
            with pytest.raises(Failure, match="which is there"):
                await two.shared.sessions.submit_done(lies)
            async with cluster.client("c", sync=False) as three:
                found = await three.lookup(three.root_inode, b"theirs")
                assert found.mode & 0o777 == 0o644

    simulate(tmp_path, scenario)


def test_a_file_is_removed_while_it_is_written_out_and_others_change_much(tmp_path: Path) -> None:
    """The removal waits for the data's commit, which needs a number that is still to be had."""

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            await make(one, b"first")
            await clock.sleep(1)
            here, there = await mkdir(one, b"here"), await mkdir(one, b"there")
            file = await one.create_file(Create(here, b"f", 0o644, True, ROOT))
            await one.commit()
            await clock.sleep(1)
            for server in cluster.chunkservers:
                cluster.world.limit_link("a", f"chunkserver-{server}", 12e6)
            for number in range(16):
                await file.write(number << 20, bytes(1 << 20))

            async def unpack(scope: trio.CancelScope) -> None:
                with scope:
                    for number in range(100_000):
                        await make(one, b"%d" % number, there)
                        if number % 4 == 0:
                            await clock.sleep(0.001)

            async with trio.open_nursery() as nursery:
                scope = trio.CancelScope()
                nursery.start_soon(unpack, scope)
                await file.close()  # waits for nobody
                await clock.sleep(0.01)
                began = clock.monotonic()
                await one.perform(Unlink(here, b"f", ROOT))
                assert clock.monotonic() - began < 5
                scope.cancel()

    simulate(tmp_path, scenario, masters=1)


def test_files_that_are_written_and_open_are_removed_at_once_however_many(tmp_path: Path) -> None:
    """More operations wait at the leader than requests are sent at a time."""

    async def scenario(cluster: SimCluster) -> None:
        clock, count, took_s = cluster.world.clock, 8, list[float]()
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            await make(one, b"first")
            await clock.sleep(1)
            here = await mkdir(one, b"here")
            files = [
                await one.create_file(Create(here, b"%d" % number, 0o644, True, ROOT))
                for number in range(count)
            ]
            await one.commit()
            await clock.sleep(1)
            for file in files:
                await file.write(0, b"x" * 20_000)

            async def remove(number: int) -> None:
                began = clock.monotonic()
                await one.perform(Unlink(here, b"%d" % number, ROOT))
                took_s.append(clock.monotonic() - began)

            async with trio.open_nursery() as nursery:
                for number in range(count):
                    nursery.start_soon(remove, number)
            assert max(took_s) < 0.5
            for file in files:
                await file.close()

    simulate(tmp_path, scenario)


def test_of_many_who_append_to_one_file_nobody_starves(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        clock, took_s = cluster.world.clock, list[float]()
        async with AsyncExitStack() as stack:
            clients = [
                await stack.enter_async_context(cluster.client(f"c{number}", sync=False))
                for number in range(6)
            ]
            inode = await make(clients[0], b"log")
            await clients[0].commit()
            await clock.sleep(1)
            until = clock.monotonic() + 1.5

            async def append(client: Client) -> None:
                file = await client.open_file(inode, ROOT, write=True)
                while clock.monotonic() < until:
                    began = clock.monotonic()
                    await file.append(b"x")
                    took_s.append(clock.monotonic() - began)
                    await clock.sleep(0.002)
                await file.close()

            async with trio.open_nursery() as nursery:
                for client in clients:
                    nursery.start_soon(append, client)
        assert max(took_s) < 0.3  # five turns of others

    simulate(tmp_path, scenario)


def test_two_who_look_at_what_the_other_one_writes_do_not_wait_for_each_other(
    tmp_path: Path,
) -> None:
    """Each looks in a directory that it has changed: nothing else is changed there meanwhile, but
    for what the other one waits for."""

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            clients, slowest_s = (one, two), 0.0
            await cluster.until_registered(one, 3)
            await clock.sleep(1)
            for number in range(2):
                places = [await mkdir(two, b"%d.%d" % (side, number)) for side in (0, 1)]
                await two.commit()
                files = [
                    await client.create_file(Create(place, b"data", 0o644, True, ROOT))
                    for client, place in zip(clients, reversed(places), strict=True)
                ]
                await clock.sleep(20)
                for client, place, file in zip(clients, places, files, strict=True):
                    await client.set_attributes(SetAttributes(place, ROOT, mode=0o711))
                    await client.commit()
                    await file.write(0, b"y" * 30_000)
                    await file.sync()
                await clock.sleep(1)

                async def look(
                    client: Client, place: int, file: OpenFile, taken_s: list[float]
                ) -> None:
                    await file.write(0, b"x" * 100_000)
                    await client.set_attributes(SetAttributes(place, ROOT, mode=0o700))
                    began = clock.monotonic()
                    await client.lookup(place, b"data")
                    taken_s.append(clock.monotonic() - began)

                taken_s: list[float] = []
                async with trio.open_nursery() as nursery:
                    for client, place, file in zip(clients, places, files, strict=True):
                        nursery.start_soon(look, client, place, file, taken_s)
                slowest_s = max(slowest_s, *taken_s)
                for file in files:
                    await file.close()
            assert slowest_s < 1

    simulate(tmp_path, scenario)


def test_a_nameless_file_is_closed_while_many_changes_wait_for_slow_masters(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """It is removed after what was written to it last."""
    expected_logs("does not lead|session not closed")  # a sync outlasts an election timeout

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            directories = [await mkdir(one, b"%d" % number) for number in range(2)]
            file = await one.create_file(Create(one.root_inode, b"f", 0o600, True, ROOT))
            await one.perform(Unlink(one.root_inode, b"f", ROOT))
            await file.write(0, b"data")
            await one.commit()
            session = one.session
            for name in cluster.running:
                cluster.world.disk(name).sync_delay_s = 0.6
            for number in range(5000):
                await one.perform(SetAttributes(directories[number % 2], ROOT, mode=0o700))
            await file.write(4, b" more")
            await file.close()
            await one.commit()
            assert one.session == session

    simulate(tmp_path, scenario, masters=1)
