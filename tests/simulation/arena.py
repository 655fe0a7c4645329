"""Decides which nodes a fault may hit, and which faults may come together; restarts dead nodes.

Faults may overlap, but only as far as the system can still keep its promises. A fault that destroys
data of a chunkserver (its power or its disk fails) hits only one server at a time. Before it, every
chunk must have all its replicas, and until they are complete again no other chunkserver may fail
(`harming`). The same holds for the pieces of packs, so even a code with one piece of parity keeps
its promise; one fault takes all the pieces that each pack can spare. Several other faults of
chunkservers may come at a time (`disturbing`). Masters tolerate any fault, since they acknowledge
only what is on their disks.

Dead nodes are started again after some time, whatever ended them (`supervise`).
"""

import math
import random
from collections import deque
from collections.abc import AsyncIterator, Callable
from contextlib import asynccontextmanager

import trio

from dfs.client import Client, open_client
from dfs.client.masters.sessions import Sessions
from dfs.config import ClientLimits
from dfs.errors import Failure
from dfs.messages.cluster import ClusterStatus, GetClusterStatus
from dfs.messages.metadata import Submit
from dfs.messages.scrubbing import (
    ControlScrub,
    DiskScrub,
    GetScrubStatus,
    ScrubAction,
    ScrubStatus,
)
from dfs.net.rpc.codec import Message
from tests.simulation.stage import Stage
from tests.simulation.taps import Taps
from tests.simulation.world.disk import CAPACITY_BYTES

# The longest wait for complete replicas before data is destroyed; then the fault is skipped.
WHOLE_WAIT_S = 15.0
MENDED_WAIT_S = 90.0
SCRUB_LOOKS, SCRUB_LOOK_S = 20, 1.0
NOTICE_S = 1.0
RESTART_MAX_S = 4.0
LOOK_S = 0.25
SUBMITS_KEPT = 100


class Skipped(Exception):
    """There is no node that the fault may hit now."""


class Arena:
    """The nodes of one run, as targets of faults."""

    def __init__(self, stage: Stage) -> None:
        self.stage, self.world, self.cluster = stage, stage.world, stage.cluster
        self.clients = tuple(f"client-{n + 1}" for n in range(stage.plan.clients))
        self.unattended: set[str] = set()  # nodes that must stay down for now
        self._operator = trio.Lock()
        self.submitted: deque[Submit] = deque(maxlen=SUBMITS_KEPT)  # the latest of all clients
        self.members_rest_until_s = 0.0  # no change of the masters before that time
        self._disturbed = 0
        self._harm = trio.Lock()
        self._chance = stage.chance("arena")
        self._dead_since: dict[str, float] = {}

    def attach(self, taps: Taps) -> None:
        """Record what the clients submit."""

        def numbered(original: Callable[..., Submit], *arguments: object) -> Submit:
            self.submitted.append(original(*arguments))
            return self.submitted[-1]

        taps.around(Sessions, "_numbered", numbered)

    # -- who is there

    @property
    def masters(self) -> list[str]:
        return [f"master-{n}" for n in self.cluster.masters]

    @property
    def chunkservers(self) -> list[str]:
        return [f"chunkserver-{n}" for n in self.cluster.chunkservers]

    def nodes(self) -> tuple[str, ...]:
        return (*self.masters, *self.chunkservers, *self.clients)

    def leader(self) -> str:
        return self.cluster.leader() or self.masters[0]

    def follower(self, chance: random.Random) -> str:
        leader = self.leader()
        return chance.choice([name for name in self.masters if name != leader])

    def master(self, chance: random.Random) -> str:
        """Return the leader in half of the cases, because its faults matter most."""
        return self.leader() if chance.random() < 0.5 else self.follower(chance)

    def chunkserver(self, chance: random.Random) -> str:
        return chance.choice(self.chunkservers)

    def client(self, chance: random.Random) -> str:
        return chance.choice(self.clients)

    def now_s(self) -> float:
        return self.stage.now_s()

    async def pass_time(self, seconds: float) -> None:
        await self.world.clock.sleep(seconds)

    # -- what may come together

    @asynccontextmanager
    async def disturbing(self) -> AsyncIterator[None]:
        """Context for a fault of a chunkserver that destroys no data."""
        async with self._harm:
            self._disturbed += 1
        try:
            yield
        finally:
            self._disturbed -= 1

    @asynccontextmanager
    async def operating(self) -> AsyncIterator[None]:
        """Context for an action of an operator, who does only one thing at a time."""
        if self._operator.locked():
            raise Skipped
        async with self._operator:
            yield

    @asynccontextmanager
    async def harming(self) -> AsyncIterator[None]:
        """Context for a fault that destroys data.

        It is the only one, until all replicas are complete again.
        """
        async with self._harm:
            if self.stage.now_s() > self.stage.until_s or not await self._is_calm():
                raise Skipped
            yield
            await self._until_noticed()
            await self.cluster.until_redundant(4 * WHOLE_WAIT_S)
            if self.stage.plan.stall_max_s < math.inf:  # the bound is for one loss in one call
                await self.pass_time(ClientLimits.data_timeout_s)

    async def until_verified(self, name: str) -> None:
        """Let a chunkserver verify all its replicas until none is damaged any more."""
        until_s = self.stage.now_s() + MENDED_WAIT_S
        env, config = self.world.env("verifier"), self.cluster.client_config()
        async with open_client(env, config, "verifier") as verifier:
            while not await self._scrub(verifier, name):
                if self.stage.now_s() > until_s:
                    text = f"{name} has damaged replicas after {MENDED_WAIT_S:g} s"
                    self.stage.broken("repair converges", text)

    async def _scrub(self, verifier: Client, name: str) -> bool:
        """Verify all its disks once.

        Returns whether nothing is damaged and all replicas are complete.
        """
        try:
            before = await self._ask(verifier, name, ControlScrub(ScrubAction.START))
            for _ in range(SCRUB_LOOKS):
                await self.pass_time(SCRUB_LOOK_S)
                status = await self._ask(verifier, name, GetScrubStatus())
                pairs = zip(before, status, strict=True)
                if all(new.last != old.last or new.state == "failed" for old, new in pairs):
                    break
        except Failure as failure:
            self.world.trace("no scrub", failure.message)
            await self.pass_time(SCRUB_LOOK_S)
            return False
        self.stage.reach["arena.scrubs"] += 1
        if any(disk.state == "failed" for disk in status):
            self.world.crash(name, power_loss=False)  # as an operator would do after the repair
            return False
        damaged = sum(disk.damaged_blocks for disk in status)
        return not damaged and await self.cluster.until_redundant(WHOLE_WAIT_S)

    async def _ask(self, verifier: Client, name: str, message: Message) -> tuple[DiskScrub, ...]:
        """Return a chunkserver's status of the scrub of its disks."""
        address = self.cluster.chunkservers[int(name.rpartition("-")[2])]
        answer = await verifier.shared.pool.call(address, message, timeout_s=2.0)
        assert isinstance(answer.message, ScrubStatus)
        return answer.message.disks

    async def _until_noticed(self) -> None:
        """Wait until all servers are alive and the leader knows the recent failures."""
        while not all(map(self.world.is_alive, self.chunkservers)):
            await self.pass_time(LOOK_S)
        await self.pass_time(NOTICE_S)

    async def _is_calm(self) -> bool:
        until_s = self.stage.now_s() + WHOLE_WAIT_S
        while self._disturbed and self.stage.now_s() < until_s:
            await self.pass_time(LOOK_S)
        return not self._disturbed and await self.cluster.until_redundant(WHOLE_WAIT_S)

    # -- the way back

    async def supervise(self) -> None:
        """Start dead nodes again, each after a random time."""
        while True:
            for name in self.nodes():
                self._look_after(name)
            await self.pass_time(LOOK_S)

    def _look_after(self, name: str) -> None:
        if self.world.is_alive(name) or name in self.unattended:
            self._dead_since.pop(name, None)
            return
        now_s = self.stage.now_s()
        due_s = self._dead_since.setdefault(name, now_s + self._chance.uniform(0.1, RESTART_MAX_S))
        if now_s >= due_s:
            self.world.restart(name)

    def calm(self) -> None:
        """End all faults that may still last."""
        self.world.heal()
        self.unattended.clear()
        self.stage.jobs.calm()
        self.stage.outside.faults.clear()
        for name in self.nodes():
            self.world.resume(name)
            self.world.crash_at_step(name, 0)
            self.world.set_rate(name, 1.0)
            media = self.world.disk(name)
            media.repair()
            media.crash_at_sync(0)
            media.crash_at_operation(0)
            media.sync_delay_s = media.read_delay_s = 0.0
            media.capacity_bytes = CAPACITY_BYTES

    async def order(self, message: Message, name: str = "operator") -> object:
        """Send an operator's request. Returns None if it did not succeed within some time."""
        env, config = self.world.env(name), self.cluster.client_config()
        answer: object = None
        with self.world.clock.move_on_after(20.0):
            try:
                async with open_client(env, config, name) as operator:
                    answer = await operator.cluster_call(message)
            except Failure as failure:
                self.world.trace("order failed", failure.message)
        return answer

    async def insist(self, message: Message) -> None:
        """Repeat a request until it is answered."""
        while await self.order(message) is None:
            await self.pass_time(1.0)

    async def members(self) -> dict[int, str]:
        """Return the masters that the leader knows."""
        while True:
            status = await self.order(GetClusterStatus())
            if isinstance(status, ClusterStatus):
                return {master.id: master.address for master in status.masters}
            await self.pass_time(1.0)
