"""Sessions that are ended are kept out by the chunkservers, whichever leader began with it."""

from pathlib import Path

import pytest
import trio

from dfs.errors import Failure
from dfs.messages.common import ROOT
from master.chunks.servers import Chunkservers
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import read_file, simulate
from tests.support.sim_files import make
from tests.support.write_failures import is_told

pytestmark = pytest.mark.three_masters

OLD, NEW = b"old" * 1000, b"new" * 1000


class Fencing:
    """The first session that is to be kept out: when that begins, and ends, for whoever leads."""

    def __init__(self, monkeypatch: pytest.MonkeyPatch, *, carried_out: bool) -> None:
        self.reached = trio.Event()
        original = Chunkservers.fence

        async def fence(servers: Chunkservers, session: int) -> None:
            is_first = not self.reached.is_set()
            if carried_out or not is_first:
                await original(servers, session)
            if is_first:
                self.reached.set()
                await trio.sleep_forever()

        monkeypatch.setattr(Chunkservers, "fence", fence)


def test_late_data_is_kept_out_though_the_leader_died_before_it_had_told_the_chunkservers(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs
) -> None:
    """A packet is on its way for longer than its sender's session lives."""
    expected_logs(".")
    fencing = Fencing(monkeypatch, carried_out=False)

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            inode = await make(two, b"f")
            late = await two.open_file(inode, ROOT, write=True)
            await late.write(0, bytes(1 << 20))
            await late.sync()
            world.isolate("b")
            await late.write(0, OLD)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(is_told, late.flush)
                await clock.sleep(0.05)
                world.pause("b")

                async def die() -> None:
                    await fencing.reached.wait()
                    world.crash(cluster.leader())

                nursery.start_soon(die)
                file = await one.open_file(inode, ROOT, write=True)
                await file.write(0, NEW)
                await file.sync()
                world.heal()  # now the packet arrives
                await clock.sleep(1)
                async with cluster.client("c", sync=False) as three:
                    assert (await read_file(three, b"f"))[: len(NEW)] == NEW
                nursery.cancel_scope.cancel()
                world.resume("b")

    simulate(tmp_path, scenario)


def test_who_was_kept_out_and_returns_to_the_next_leader_can_write_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs
) -> None:
    """The chunkservers know that its session is over, and no master does."""
    expected_logs(".")
    fencing = Fencing(monkeypatch, carried_out=True)

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            inode = await make(two, b"f")
            await two.commit()
            for name in cluster.running:
                world.partition("b", name)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(one.attributes, inode)
                await fencing.reached.wait()
                world.crash(cluster.leader())
                world.heal()
            await clock.sleep(2)
            for _ in range(2):
                try:
                    file = await two.open_file(inode, ROOT, write=True)
                    await file.write(0, NEW * 100)
                    await file.sync()
                    await file.close()
                    break
                except Failure:  # it is told once that the session is over
                    await clock.sleep(1)
            assert await read_file(one, b"f") == NEW * 100

    simulate(tmp_path, scenario)


def test_late_data_is_kept_out_by_a_server_that_was_away_when_the_session_ended(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """It could not be told, and counted as dead."""
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        servers = [f"chunkserver-{number}" for number in cluster.chunkservers]
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            inode = await make(two, b"f")
            late = await two.open_file(inode, ROOT, write=True)
            await late.write(0, bytes(1 << 20))
            await late.sync()
            world.isolate("b")
            await late.write(0, OLD)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(is_told, late.flush)
                await clock.sleep(0.05)
                world.pause("b")
                for server in servers:
                    for master in cluster.running:
                        world.partition(server, master)
                await clock.sleep(6)
                file = await one.open_file(inode, ROOT, write=True)
                await one.shared.rows.begin_write(inode)  # the other one's session is over
                one.shared.leases.writes.end(inode)
                for server in servers:
                    for master in cluster.running:
                        world.heal_between(server, master)
                await clock.sleep(3)
                await file.write(0, NEW)
                await file.sync()
                world.heal()  # now the packet arrives
                await clock.sleep(1)
                async with cluster.client("c", sync=False) as three:
                    assert (await read_file(three, b"f"))[: len(NEW)] == NEW
                nursery.cancel_scope.cancel()
            world.resume("b")

    simulate(tmp_path, scenario)
