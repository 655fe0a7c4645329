"""Further shards beside the cluster of a run, with their own users and faults.

Shard 0 has its workloads, faults and monitors as ever. The monitors do not see the nodes here,
whose names begin with `s-` or `sN-`. `workloads.crossing` has their work and its rules.
"""

import re
from collections.abc import Awaitable, Callable
from pathlib import Path

import trio

from dfs.client import Client
from dfs.errors import Failure
from dfs.messages.checking import Severity
from dfs.runtime import Env
from dfs.runtime.current import current_env
from tests.simulation.cluster import SimCluster
from tests.simulation.stage import Stage
from tests.simulation.workloads.crossing import MOVERS, Crossing
from tests.support import sim_shards

_FURTHER = re.compile(r"s[0-9]*-")
GAP_S = 1.5  # between two faults, on average
AWAY_S = 0.5, 2.0, 8.0, 25.0  # the last one outlasts a session
SLOW_S = 0.3

Work = Callable[[Client], Awaitable[None]]


def is_further(subject: object) -> bool:
    """Whether an object, or else the running task, belongs to one of the nodes here."""
    env = getattr(subject, "_env", None) or current_env.get(None)
    return env is not None and is_further_node(env.name)


def is_further_node(name: str) -> bool:
    return bool(_FURTHER.match(name))


class FurtherShards:
    """See the module."""

    def __init__(self, stage: Stage, directory: Path) -> None:
        self._stage, self._world, self._chance = stage, stage.world, stage.chance("shards")
        regions, masters = [""] * (stage.plan.shards - 1), self._chance.choice((1, 3))
        self._shards = sim_shards.further_shards(stage.cluster, directory, regions, masters)
        work = self._work = Crossing(stage)
        self._users: dict[str, Work] = {"s-operator": work.operate, "s-watcher": work.watch}
        self._users |= dict.fromkeys(MOVERS, work.move)

    async def prepare(self) -> None:
        async def prepare(client: Client) -> None:
            for shard in self._shards:
                await sim_shards.start_and_add(client, shard)
            await self._work.prepare(client)

        await self._once(prepare)

    async def _once(self, work: Work) -> None:
        async def run(env: Env, task_status: trio.TaskStatus[None]) -> None:
            async with sim_shards.router(self._stage.cluster, env.name) as client:
                await work(client)
            task_status.started()

        await self._world.start("s-admin", run)

    async def _use(self, env: Env) -> None:
        """After an error the user begins again, with new sessions."""
        is_mount = env.name != "s-operator"
        while True:
            try:
                async with sim_shards.router(
                    self._stage.cluster, env.name, hard=is_mount, kernel_caches=is_mount
                ) as client:
                    await self._users[env.name](client)
            except* Failure:
                self._stage.reach["shards.errors"] += 1
                await env.clock.sleep(0.5)

    # -- faults

    async def strike(self) -> None:
        """Let the users work while faults occur. At the end they are killed."""
        for name in self._users:
            self._world.spawn(name, self._use)
        kinds = [self._kill_user, self._kill_leader, self._stop_shard, self._cut_off, self._slow]
        kinds = [self._kill_user, *self._chance.sample(kinds, self._chance.randint(1, len(kinds)))]
        with self._world.clock.move_on_after(self._stage.until_s - self._stage.now_s()):
            async with trio.open_nursery() as nursery:
                while True:
                    await self._world.clock.sleep(self._chance.expovariate(1 / GAP_S))
                    kind = self._chance.choice(kinds)
                    self._stage.reach[f"shards.fault.{kind.__name__[1:]}"] += 1
                    nursery.start_soon(kind, self._chance.choice(self._shards))
        for name in self._users:
            self._world.crash(name)

    async def _while_away(self) -> None:
        await self._world.clock.sleep(self._chance.choices(AWAY_S, (4, 4, 2, 1))[0])

    async def _kill_user(self, _: SimCluster) -> None:
        name = self._chance.choice(list(self._users))
        self._world.crash_at_step(name, self._chance.randint(1, 300))
        while self._world.is_alive(name):
            await self._world.clock.sleep(0.1)
        self._world.restart(name)

    async def _kill_leader(self, shard: SimCluster) -> None:
        if name := shard.leader():
            self._world.crash(name)
            await self._while_away()
            self._start([name])

    async def _stop_shard(self, shard: SimCluster) -> None:
        sim_shards.stop(shard)
        await self._while_away()
        self._start(sim_shards.servers_of(shard))

    def _start(self, names: list[str]) -> None:
        for name in names:
            if not self._world.is_alive(name):
                self._world.restart(name)

    async def _cut_off(self, shard: SimCluster) -> None:
        user = self._chance.choice(list(self._users))
        for master in shard.running:
            self._world.partition(user, master)
        await self._while_away()
        for master in shard.running:
            self._world.heal_between(user, master)

    async def _slow(self, shard: SimCluster) -> None:
        user = self._chance.choice(MOVERS)
        for master in shard.running:
            self._world.delay_link(user, master, SLOW_S)

    # -- when all is quiet

    async def check(self) -> None:
        for shard in self._shards:
            await sim_shards.start_again(shard)
        await self._once(self._check)

    async def _check(self, client: Client) -> None:
        await self._work.check(client)
        for shard in self._shards:
            if not await shard.until_redundant(150.0):
                self._stage.broken("repair converges", f"in shard {shard.shard}")
            await shard.until_clean(120.0)
            await shard.until_agreed()
            shard.check_invariants()
            checked = await shard.fsck(await client.client_in(shard.shard))
            if checked.severity != Severity.NOTE:
                self._stage.broken("fsck", f"shard {shard.shard}: {checked}")
