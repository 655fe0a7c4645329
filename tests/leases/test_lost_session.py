"""A write that is under way when its session is lost."""

from pathlib import Path

import pytest
import trio

from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes, SetXattr
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import Knobs, SimCluster
from tests.support.scenarios import read_file, simulate, write_file
from tests.support.sim_files import make
from tests.support.write_failures import is_told, opened


@pytest.mark.parametrize("small", [True, False])
def test_a_write_of_a_lost_session_does_not_undo_what_others_have_synced_since(
    tmp_path: Path, expected_logs: ExpectedLogs, small: bool
) -> None:
    """It waited for another program's question, and that for the masters."""
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            await make(one, b"first")  # while inode numbers are being fetched
            await clock.sleep(3)
            await write_file(one, b"f", b"o" * 5000, sync=True)
            file = await opened(one, b"f")
            await file.write(0, b"o")
            await file.sync()
            asked = await make(two, b"asked")
            await two.perform(SetXattr(asked, b"user.x", bytes(9000), 0, ROOT))
            await one.set_attributes(SetAttributes(asked, ROOT, mode=0o600))
            await one.commit()
            for master in cluster.masters:
                world.partition("a", f"master-{master}")

            async def write() -> None:
                await is_told(lambda: file.write(5000, b"x"))
                await is_told(file.flush)

            async with trio.open_nursery() as nursery:
                await one.set_attributes(SetAttributes(asked, ROOT, mode=0o640))
                nursery.start_soon(is_told, lambda: one.get_xattr(asked, b"user.x", ROOT))
                await clock.sleep(0.1)
                nursery.start_soon(write)
                other = await opened(two, b"f")
                await two.set_attributes(SetAttributes(other.inode, ROOT, size_bytes=0))
                await other.write(0, b"new")
                await other.sync()
                world.heal(reset=True)
            await clock.sleep(5)
            assert await read_file(two, b"f") == b"new"
            await other.close()
            await is_told(file.close)

    simulate(tmp_path, scenario, knobs=Knobs(small_files=small), masters=1)


@pytest.mark.three_masters
def test_what_a_lost_session_was_giving_up_is_not_claimed_by_the_next_one(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """A write to it is still under way here when a new leader is told what is whose."""
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        clock, world = cluster.world.clock, cluster.world
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            inode = await write_file(two, b"f", b"x", sync=True)
            file = await opened(one, b"f")
            await two.shared.rows.begin_write(inode)
            async with trio.open_nursery() as nursery:
                nursery.start_soon(file.write, 0, b"new")
                await clock.sleep(0.5)
                two.shared.sessions.lose(two.shared.sessions.current)
            await make(two, b"g")
            sessions = one.session, two.session
            world.crash(cluster.leader())
            await clock.sleep(8)
            await make(two, b"h")
            await file.sync()
            assert sessions == (one.session, two.session)
            two.shared.leases.writes.end(inode)
            await file.close()

    simulate(tmp_path, scenario)
