"""The queue for work on chunks: order, limits, backoff and status, on the virtual clock."""

from collections.abc import Awaitable, Callable
from functools import partial

import pytest
import trio

from dfs.config import MasterLimits
from dfs.errors import Code, Failure
from master.chunks.work_queue import BUSY, DELAYED_TIMES, Answer, Group, Start, WorkQueue
from master.chunks.work_queue import WorkKind as Kind
from tests.simulation.world import World

JOB_S = 1.0


class Rig:
    """One owner. A key is a name followed by the servers of its job, which takes `JOB_S`."""

    def __init__(self, world: World, limits: MasterLimits) -> None:
        self.clock, self.has_lease = world.clock, True
        self.queue = WorkQueue(world.env("master"), limits, lambda: self.has_lease)
        self.work = self.queue.owner(self._turn)
        self.started: list[str] = []
        self.answers: dict[str, Answer] = {}
        self.failing: list[str] = []

    def add(self, kind: Kind, *keys: str) -> list[bool]:
        return [self.work.add(kind, key) for key in keys]

    def status(self, kind: Kind) -> tuple[int, int, int]:
        (found,) = (q for q in self.queue.status() if q.kind == kind.label)
        return found.waiting, found.running, found.backoff

    def _turn(self, kind: Kind, key: str) -> Answer:
        return self.answers.get(key, Start(tuple(map(int, key[1:])), partial(self._run, key), 10))

    async def _run(self, key: str) -> None:
        self.started.append(key)
        if key in self.failing:
            raise Failure(Code.TIMEOUT, f"{key} has failed")
        await self.clock.sleep(JOB_S)


def simulate(scenario: Callable[[Rig], Awaitable[None]], **limits: int) -> None:
    world = World(1)

    async def main() -> None:
        rig = Rig(world, MasterLimits(**limits))
        async with trio.open_nursery() as nursery:
            nursery.start_soon(rig.queue.run)
            await scenario(rig)
            nursery.cancel_scope.cancel()

    world.run(main)


def test_a_key_runs_once_at_the_most_urgent_kind_that_it_was_given() -> None:
    async def scenario(rig: Rig) -> None:
        assert rig.add(Kind.DRAINING, "a", "b", "c", "a") == [True, True, True, False]
        assert rig.add(Kind.SURPLUS, "b") + rig.add(Kind.ENDANGERED, "c") == [False, True]
        await rig.clock.sleep(JOB_S / 2)
        assert rig.add(Kind.ENDANGERED, "c") == [False]
        await rig.clock.sleep(10)
        assert (rig.started, "c" in rig.work) == (["c", "a", "b"], False)

    simulate(scenario, repair_changes_at_once=1)


@pytest.mark.parametrize(
    ("kind", "keys", "running"),
    [
        (Kind.AWAITED, "a1 b1 c1 d1 e1", "a1 b1 c1 d1 e1"),
        (Kind.RESYNC, "a1 b2 c3 d4", "a1 b2 c3"),
        (Kind.RESYNC, "a1 b1 c1", "a1 b1"),
        (Kind.DRAINING, "a12 b13 c41", "a12 b13"),
        (Kind.DRAINING, "a12 b34 c56 d78", "a12 b34 c56"),
        (Kind.REBALANCING, "a12 b34 c56", "a12 b34"),
        (Kind.SURPLUS, "a b c d e", "a b c d"),
        (Kind.PACKING, "a1 b1 c2 d3 e4 f5", "a1 c2 d3 e4"),
    ],
)
def test_limits_hold_in_total_and_for_each_server(kind: Kind, keys: str, running: str) -> None:
    async def scenario(rig: Rig) -> None:
        rig.add(kind, *keys.split())
        await rig.clock.sleep(JOB_S / 2)
        assert sorted(rig.started) == running.split()
        await rig.clock.sleep(JOB_S)
        assert sorted(rig.started) == keys.split()

    resync = {"settles_at_once": 3, "settles_per_server": 2}
    simulate(scenario, repair_copies_at_once=3, repair_changes_at_once=4, **resync)


def test_owners_share_the_limits_but_not_their_keys() -> None:
    async def scenario(rig: Rig) -> None:
        other = rig.queue.owner(lambda _, __: Start((1, 3), partial(rig.clock.sleep, JOB_S), 5))
        assert other.add(Kind.ENDANGERED, "a12")
        assert rig.add(Kind.DRAINING, "a12", "b14") == [True, True]
        await rig.clock.sleep(JOB_S / 2)
        assert rig.queue.load(Group.REPAIR) == {1: 2, 2: 1, 3: 1}
        assert (rig.queue.coming_bytes(), rig.started) == ({1: 15}, ["a12"])

    simulate(scenario)


def test_packs_wait_for_urgent_repair_unless_it_is_impossible_or_in_backoff() -> None:
    async def scenario(rig: Rig) -> None:
        rig.answers, rig.failing = {"a": BUSY, "b": None, "d": BUSY}, ["c"]
        rig.add(Kind.UNDER_REPLICATED, "a", "b", "c")
        rig.add(Kind.DRAINING, "d")
        rig.add(Kind.REWRITING, "p1")
        await rig.clock.sleep(10)
        assert rig.started == []
        rig.answers["a"] = None
        await rig.clock.sleep(JOB_S)
        assert sorted(rig.started) == ["c", "p1"]

    simulate(scenario)


def test_backoff_doubles_and_ends_for_a_more_urgent_kind_or_a_returning_server() -> None:
    async def scenario(rig: Rig) -> None:
        rig.failing = ["a"]
        rig.add(Kind.DRAINING, "a")
        for after_s, attempts in ((4.9, 1), (0.2, 2), (9.8, 2), (0.2, 3)):
            assert rig.add(Kind.DRAINING, "a") == [False]
            await rig.clock.sleep(after_s)
            assert len(rig.started) == attempts
        rig.queue.resume()
        await rig.clock.sleep(39)
        assert (len(rig.started), rig.status(Kind.DRAINING)) == (4, (0, 0, 1))
        assert rig.add(Kind.ENDANGERED, "a") == [True]
        await rig.clock.sleep(0.1)
        assert len(rig.started) == 5

    simulate(scenario)


def test_a_turn_that_is_scheduled_during_a_job_follows_it() -> None:
    async def scenario(rig: Rig) -> None:
        rig.add(Kind.RESYNC, "a")
        await rig.clock.sleep(JOB_S / 2)
        rig.work.schedule(Kind.AWAITED, "a")
        rig.work.schedule(Kind.RESYNC, "a", 30.0)
        await rig.clock.sleep(JOB_S / 4)
        assert rig.started == ["a"]
        await rig.clock.sleep(JOB_S / 2)
        assert (rig.started, rig.status(Kind.AWAITED)) == (["a", "a"], (0, 1, 0))

    simulate(scenario)


def test_nothing_starts_without_the_lease_and_only_resyncs_are_unbounded() -> None:
    async def scenario(rig: Rig) -> None:
        rig.has_lease = False
        assert rig.add(Kind.PACKING, "a", "b", "c") == [True, True, False]
        assert rig.add(Kind.AWAITED, "d", "e", "f") == [True, True, True]
        rig.work.report(Kind.PACKING, 40)
        await rig.clock.sleep(10)
        assert (rig.started, rig.status(Kind.PACKING)) == ([], (42, 0, 0))
        rig.has_lease = True
        await rig.clock.sleep(JOB_S / 2)
        assert (len(rig.started), rig.status(Kind.PACKING)) == (5, (40, 2, 0))
        rig.failing = [f"x{number}" for number in range(3 * DELAYED_TIMES)]
        for key in rig.failing:
            rig.add(Kind.DRAINING, key)
            await rig.clock.sleep(0.01)
        assert rig.status(Kind.DRAINING) == (0, 0, 2 * DELAYED_TIMES)

    simulate(scenario, repair_queue=2)
