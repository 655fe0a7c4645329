"""Who does not need to know what a missing client holds does not wait for it."""

from collections.abc import Awaitable, Callable, Collection
from pathlib import Path

import pytest
import trio

from dfs.client import open_client
from dfs.messages.common import ROOT
from dfs.runtime import Env
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import SimCluster
from tests.support.scenarios import simulate
from tests.support.sim_files import make, mkdir

pytestmark = pytest.mark.three_masters


def test_a_client_that_died_with_the_leader_holds_up_only_who_wants_what_it_had(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("chunkserver-|is silent|not closed")

    async def scenario(cluster: SimCluster) -> None:
        clock, took_s = cluster.world.clock, dict[str, float]()

        async def stay(
            env: Env, task_status: trio.TaskStatus[int] = trio.TASK_STATUS_IGNORED
        ) -> None:
            async with open_client(env, cluster.client_config(), "b", sync=False) as two:
                directory = await mkdir(two, b"theirs")
                await make(two, b"x", directory)
                await two.commit()
                task_status.started(directory)
                await trio.sleep_forever()

        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("c", sync=False) as three,
        ):
            await cluster.until_registered(one, 3)
            await make(one, b"first")  # while inode numbers are being fetched
            await clock.sleep(1)
            ours = await mkdir(one, b"ours")
            inode = await make(one, b"y", ours)
            await one.commit()
            theirs = await cluster.world.start("b", stay)
            await clock.sleep(1)
            cluster.world.crash("b")
            cluster.world.crash(cluster.leader())

            async def write() -> None:
                file = await one.open_file(inode, ROOT, write=True)
                await file.write(0, b"x" * 100_000)
                await file.sync()
                await file.close()

            async def create() -> None:
                await make(one, b"z", ours)
                await one.commit()

            async def measure(what: str, work: Callable[[], Awaitable[object]]) -> None:
                began = clock.monotonic()
                await work()
                took_s[what] = clock.monotonic() - began

            async with trio.open_nursery() as nursery:
                nursery.start_soon(measure, "write", write)
                nursery.start_soon(measure, "create", create)
                nursery.start_soon(measure, "read", lambda: three.lookup(ours, b"y"))
                nursery.start_soon(measure, "read theirs", lambda: three.lookup(theirs, b"x"))
            assert took_s.pop("read theirs") > 3  # it might have changed that
            assert max(took_s.values()) < 3, took_s

    simulate(tmp_path, scenario)


def test_a_leader_that_is_none_any_more_tells_no_rows(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """It had asked for them while it led. By now their owner may have changed them again."""
    expected_logs("does not lead")

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await cluster.until_registered(one, 3)
            await make(one, b"first")  # while inode numbers are being fetched
            await cluster.world.clock.sleep(1)
            inode = await make(one, b"f")
            await one.commit()
            sessions, commit = (one.session, two.session), one.shared.leases.commit
            asked, may_answer = trio.Event(), trio.Event()

            async def commit_late(inodes: Collection[int]) -> None:
                asked.set()
                await may_answer.wait()
                await commit(inodes)

            one.shared.leases.commit = commit_late
            async with trio.open_nursery() as nursery:
                nursery.start_soon(two.attributes, inode)
                await asked.wait()
                await cluster.running[cluster.leader()].raft.transfer(0)
                await cluster.until_leader()
                await one.stat_fs()  # the new one is told what is whose
                may_answer.set()
            await cluster.world.clock.sleep(3)
            assert (one.session, two.session) == sessions

    simulate(tmp_path, scenario)


def test_who_asks_a_new_leader_too_early_for_chunks_does_not_look_for_another_one(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """The next one may be dead, and to find that out takes two seconds."""
    expected_logs("chunkserver-|not kept alive|has gone silent")

    async def scenario(cluster: SimCluster) -> None:
        clock, world, took_s = cluster.world.clock, cluster.world, list[float]()
        async with cluster.client("a", sync=False) as one:
            await cluster.until_registered(one, 3)
            inode = await make(one, b"f")
            await one.commit()
            lost = cluster.leader()
            for name in cluster.running:
                for number in cluster.chunkservers:
                    world.partition(f"chunkserver-{number}", name)
            world.partition(lost, "*")
            world.crash(lost)
            await cluster.until_leader()
            await one.stat_fs()

            async def write() -> None:
                file = await one.open_file(inode, ROOT, write=True)
                await file.write(0, b"x" * 100_000)
                await file.sync()
                await file.close()

            async with trio.open_nursery() as nursery:
                nursery.start_soon(write)
                for _ in range(20):
                    await clock.sleep(0.05)
                    began = clock.monotonic()
                    await one.stat_fs()
                    took_s.append(clock.monotonic() - began)
                world.heal()
            assert max(took_s) < 0.5

    simulate(tmp_path, scenario)


def test_a_new_leader_knows_who_creates_what_he_does_not_know_yet(tmp_path: Path) -> None:
    """Also where the numbers were taken from the leader before."""

    async def scenario(cluster: SimCluster) -> None:
        async with (
            cluster.client("a", sync=False) as one,
            cluster.client("b", sync=False) as two,
        ):
            await make(one, b"first")  # while inode numbers are being fetched
            await cluster.world.clock.sleep(1)
            await make(one, b"second")
            await one.commit()
            cluster.world.crash(cluster.leader())
            await cluster.world.clock.sleep(5)
            made = await make(one, b"third")
            assert (await two.attributes(made)).inode == made

    simulate(tmp_path, scenario)
