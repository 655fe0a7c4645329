"""Carries out one run from its plan: a cluster, working clients, faults, and all checks.

The phases are: the cluster starts; the workloads prepare; clients work while faults occur; all
faults are ended; all chunks must get all their replicas back within a limit of virtual time
(liveness); the workloads, the monitors and `checks` do their checks. In a plan with packing the
`archivist` works beside the clients, and has the last word. A plan may have a `second_site`,
or `further_shards`. Nothing here depends on the wall clock.
"""

import contextlib
import random
import signal
from collections import Counter
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, field
from functools import partial
from pathlib import Path

import trio

from dfs.client import Client, open_client
from dfs.client.shards.router import open_router
from dfs.messages.common import Credentials
from dfs.runtime import Env
from tests.simulation import checks
from tests.simulation.archivist import Archivist
from tests.simulation.arena import Arena, Skipped
from tests.simulation.cluster import SimCluster
from tests.simulation.commits import Commits
from tests.simulation.faults import KINDS
from tests.simulation.further_shards import FurtherShards, is_further
from tests.simulation.history import History
from tests.simulation.monitors import MONITORS, Monitor
from tests.simulation.mount_lanes import MountedClients
from tests.simulation.mutants import Mutant
from tests.simulation.plan import Plan, Strike
from tests.simulation.second_site import SecondSite, is_at_mirror
from tests.simulation.stage import Stage
from tests.simulation.taps import Taps
from tests.simulation.workloads import WORKLOADS, Workload
from tests.simulation.world import World
from tests.support.sim_credentials import (
    limited_client,
    limited_config,
    make_credential,
    make_volume,
)

START_S = 60.0  # bounds of the phases, in virtual time
CLIENTS_END_S = 120.0  # after the faults; a call may be retried for a minute
STRIKES_END_S = 150.0
LIMIT_S = 1800.0
TENANT = "tenant"
RIGHTS = {"root": {}, "user": {"user": Credentials(1000, 1000)}, "squashed": {"root_squash": True}}
CPU_MAX_S = 300.0  # per run; many times what the longest one needs


class Endless(BaseException):
    """The run does not end. Simulated code must not catch this."""


@contextlib.contextmanager
def bounded(cpu_s: float) -> Iterator[None]:
    """Raise Endless after that much processor time. Cannot be nested; only for the main thread."""

    def end(*_: object) -> None:
        raise Endless(f"no end after {cpu_s:g} s of processor time")

    before = signal.signal(signal.SIGVTALRM, end)
    signal.setitimer(signal.ITIMER_VIRTUAL, cpu_s)
    try:
        yield
    finally:
        signal.setitimer(signal.ITIMER_VIRTUAL, 0.0)
        signal.signal(signal.SIGVTALRM, before)


@dataclass
class Outcome:
    """The result of a run. `failure` is None when no rule was violated."""

    plan: Plan
    failure: BaseException | None = None
    history: History | None = None
    events: list[tuple[float, str]] = field(default_factory=list)  # the faults, with their times
    reach: Counter[str] = field(default_factory=Counter)
    virtual_s: float = 0.0
    trace_hash: str = ""


def run(plan: Plan, directory: Path, *, mutant: Mutant | None = None) -> Outcome:
    """Carry out a plan. Errors of the system are returned, not raised."""
    outcome = Outcome(plan)
    world = World(plan.seed)
    is_exempt = is_at_mirror if plan.mirror else is_further if plan.shards > 1 else None
    with Taps() as planted, Taps(is_exempt) as taps:
        if mutant is not None:
            mutant.plant(planted)
        try:
            with bounded(CPU_MAX_S):
                begin = partial(_main, world, directory, outcome, planted, taps)
                world.run(begin, limit_s=LIMIT_S)
        except (Exception, BaseExceptionGroup, Endless) as error:
            if isinstance(error, BaseExceptionGroup) and error.subgroup(KeyboardInterrupt):
                raise KeyboardInterrupt from error
            outcome.failure = innermost(error)
    outcome.virtual_s = world.timeline.now_s
    outcome.trace_hash = world.trace_hash()
    outcome.events = list(world.chronicle)
    return outcome


async def _main(world: World, directory: Path, outcome: Outcome, planted: Taps, taps: Taps) -> None:
    await _Run(world, directory, outcome, planted, taps).main()


def innermost(error: BaseException) -> BaseException:
    """The first of a group's exceptions."""
    while isinstance(error, BaseExceptionGroup):
        error = error.exceptions[0]
    return error


class _Run:
    def __init__(
        self, world: World, directory: Path, outcome: Outcome, planted: Taps, taps: Taps
    ) -> None:
        plan, knobs = outcome.plan, outcome.plan.knobs
        cluster = SimCluster(
            world, directory, masters=plan.masters, chunkservers=plan.chunkservers, knobs=knobs
        )
        history = outcome.history = History(world.clock)
        commits = Commits()
        self._stage = Stage(plan, world, cluster, history, commits, outcome.reach)
        self._arena = Arena(self._stage)
        self._monitors: list[Monitor] = [make(self._stage) for make in MONITORS.values()]
        self._workloads: list[Workload] = [WORKLOADS[w](self._stage) for w in plan.workloads]
        self._lives: Counter[str] = Counter()
        self._done = {name: trio.Event() for name in self._arena.clients}
        self._archivist = Archivist(self._stage, plan.packing) if plan.packing else None
        self._mirror = SecondSite(self._stage, directory, planted) if plan.mirror else None
        self._shards = FurtherShards(self._stage, directory) if plan.shards > 1 else None
        self._mounted = MountedClients(taps, outcome.reach) if plan.mount_lanes else None
        self._taps = taps
        self._stage.jobs.attach(taps)
        self._arena.attach(taps)
        commits.attach(taps)
        for monitor in self._monitors:
            monitor.attach(taps)

    async def main(self) -> None:
        stage, cluster = self._stage, self._stage.cluster
        await self._within(START_S, "the cluster starts", cluster.start)
        await self._within(START_S, "a leader is elected", cluster.until_leader)
        async with cluster.client("observer", sync=True) as observer:
            registered = partial(cluster.until_registered, observer, stage.plan.chunkservers)
            await self._within(START_S, "all chunkservers register", registered)
            if self._archivist:
                await self._archivist.prepare(observer)
            if stage.plan.credential:
                volume = await make_volume(observer, TENANT.encode())
                await make_credential(
                    cluster, observer, TENANT, volume, **RIGHTS[stage.plan.credential]
                )
            async with self._like_clients(observer) as client:
                for workload in self._workloads:
                    await workload.prepare(client)
            if self._mirror:
                await self._within(START_S, "the mirror starts", self._mirror.prepare)
            if self._shards:
                await self._within(START_S, "the shards start", self._shards.prepare)
            await self._storm()
            await self._within(START_S, "a leader is there again", cluster.until_leader)
            await self._within(START_S, "all chunkservers are there again", registered)
            await self._quiet(observer)
        if self._archivist and self._archivist.dump:
            self._taps.remove()  # the monitors know nothing of a new foundation
            await self._archivist.recover()

    def _like_clients(self, observer: Client) -> contextlib.AbstractAsyncContextManager[Client]:
        """Return an observer that has the same root as the working clients."""
        if not self._stage.plan.credential:
            return contextlib.nullcontext(observer)
        return limited_client(self._stage.cluster, TENANT, sync=True)

    async def _storm(self) -> None:
        """Let clients work while faults occur, until all clients have finished."""
        self._stage.began_s = self._stage.now_s()
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._arena.supervise)
            for name in self._arena.clients:
                self._stage.world.spawn(name, partial(self._client, name))
            if self._archivist:
                self._done["archivist"] = trio.Event()
                work = partial(self._archivist.work, self._done["archivist"])
                self._stage.world.spawn("archivist", work)
            await self._within(
                self._stage.plan.seconds + STRIKES_END_S, "the strikes end", self._strikes
            )
            self._arena.calm()
            await self._within(CLIENTS_END_S, "the clients end their work", self._clients_done)
            await self._within(CLIENTS_END_S, "all nodes are there again", self._all_alive)
            nursery.cancel_scope.cancel()

    async def _client(self, name: str, env: Env) -> None:
        """One life of a client's node."""
        self._lives[name] += 1
        life = self._lives[name]
        config, knobs = self._stage.cluster.client_config(), self._stage.plan.knobs
        if self._stage.plan.credential:
            config = limited_config(self._stage.cluster, TENANT)
        hard = not knobs.sync and "objects" not in self._stage.plan.workloads  # gateways give up
        opening = open_router if self._shards else open_client
        async with (
            opening(env, config, name, sync=knobs.sync, hard=hard, kernel_caches=hard) as client,
            trio.open_nursery() as nursery,
        ):
            if self._mounted:
                self._mounted.add(client)
            for workload in self._workloads:
                nursery.start_soon(workload.work, name, life, client)
        if cache := client.shared.disk_cache:
            for counter in ("hit_bytes", "miss_bytes", "validations", "errors"):
                self._stage.reach[f"disk_cache.{counter}"] += getattr(cache.meter, counter)
        self._done[name].set()

    async def _clients_done(self) -> None:
        for event in self._done.values():
            await event.wait()

    async def _all_alive(self) -> None:
        while not all(map(self._stage.world.is_alive, self._servers())):
            await self._stage.world.clock.sleep(0.2)

    def _servers(self) -> tuple[str, ...]:
        return (*self._arena.masters, *self._arena.chunkservers)

    async def _strikes(self) -> None:
        async with trio.open_nursery() as nursery:
            for strike in self._stage.plan.strikes:
                nursery.start_soon(self._strike, strike)
            if self._mirror:
                nursery.start_soon(self._mirror.strike)
            if self._shards:
                nursery.start_soon(self._shards.strike)
            remains_s = self._stage.until_s - self._stage.now_s()
            await self._stage.world.clock.sleep(max(0.0, remains_s))

    async def _strike(self, strike: Strike) -> None:
        stage, name = self._stage, strike.kind
        await stage.world.clock.sleep(strike.at_s)
        try:
            stage.world.tell(f"{name} strikes")
            await KINDS[name].strike(self._arena, random.Random(strike.chance))
        except Skipped:
            stage.reach[f"skipped.{name}"] += 1
            stage.world.tell(f"{name} is left out")
            return
        stage.reach[f"fault.{name}"] += 1
        stage.world.tell(f"{name} is over")

    async def _quiet(self, observer: Client) -> None:
        cluster = self._stage.cluster
        await self._within(START_S, "the masters agree", cluster.until_agreed)
        async with self._like_clients(observer) as client:
            for workload in self._workloads:
                await workload.check(client)
        if self._mirror:
            await self._mirror.check(observer)
        if self._shards:
            await self._within(LIMIT_S / 3, "the shards are checked", self._shards.check)
        await checks.check(self._stage, observer)
        if self._archivist:
            await self._archivist.check(observer)
        for monitor in self._monitors:
            await monitor.finish()
        dead = [n for n in self._servers() if not self._stage.world.is_alive(n)]
        if dead:
            self._stage.broken("liveness", f"without any fault there end {dead}")

    async def _within(
        self, seconds: float, what: str, wait: Callable[[], Awaitable[object]]
    ) -> None:
        """Liveness: wait, and report a violation if it takes more virtual time than that."""
        with self._stage.world.clock.move_on_after(seconds) as scope:
            await wait()
        if scope.cancelled_caught:
            self._stage.broken("liveness", f"not within {seconds:g} s: {what}")
