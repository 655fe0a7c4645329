"""Three simulated shards with a volume each, for cases that name the rules that they need."""

from contextlib import AsyncExitStack
from dataclasses import replace
from functools import partial
from pathlib import Path
from typing import Any

import trio

from dfs.admin import credentials, volumes
from dfs.admin.health.findings import Health
from dfs.admin.health.shard_health import ask_shards, judge_shards
from dfs.cli.target import CommandSession
from dfs.client import Client
from dfs.client.masters.direct_queries import ask_all
from dfs.client.paging import entries_of
from dfs.client.shards import erasures
from dfs.client.shards.erasures import Erasing
from dfs.client.shards.router import open_router
from dfs.client.tree import Tree
from dfs.errors import Failure
from dfs.messages.common import ROOT
from dfs.messages.credentials import CreateCredential, Credential, RateLimits, Role
from dfs.messages.erasure import PlanErasure
from tests.simulation.cluster import Knobs, SimCluster
from tests.simulation.world import World
from tests.support import sim_shards
from tests.support.sim_shards import Root
from tests.support.small_clusters import SmallCluster
from tests.volumes import rig as of_volumes
from tests.volumes.rig import outcome

REGIONS = ("", "eu", "us")
AWAY = "|".join(  # what is logged while a shard is stopped
    (
        "chunkserver",
        "session",
        "no leader",
        "lost",
        "during the handshake",
        "waits? for",
        "recovery",
        "is not removed",
    )
)


class Rig:
    """`roots[n]` is the volume /v/N of shard n. It is an `Operator` with a router, too."""

    caller = ROOT
    directory: Path

    def __init__(self, shards: list[SimCluster], client: Client, stack: AsyncExitStack) -> None:
        self.shards, self.client, self._stack = shards, client, stack
        self.home, self.world = shards[0], shards[0].world
        self.clock, self.tree = self.world.clock, Tree(client, ROOT)
        self.roots: list[int] = []
        self.above = 0  # the inode of /v
        self._count = 0

    async def enter(self, context: Any) -> Any:
        return await self._stack.enter_async_context(context)

    async def command(self) -> Root:
        """Return a new session of a command, which has nothing cached."""
        self._count += 1
        return Root(await self.enter(sim_shards.router(self.home, f"command-{self._count}")))

    async def mount(self, name: str = "mount") -> Client:
        return await self.enter(sim_shards.router(self.home, name, hard=True, kernel_caches=True))

    async def plain(self, shard: int = 0) -> Client:
        """Return a client like a gateway's, which does not follow junctions."""
        self._count += 1
        return await self.enter(self.shards[shard].client(f"plain-{self._count}"))

    async def health(self) -> Health:
        ask = partial(ask_all, self.world.env("status"), timeout_s=2.0, repair=True)
        return judge_shards(await ask_shards(ask, self.home.client_config()))

    async def problems(self) -> list[str]:
        return [finding.code for finding in (await self.health()).problems]


async def session_of(rig: Rig) -> CommandSession:
    command = await rig.command()
    client, settings = command.client, rig.home.client_config()
    return CommandSession(client.shared.env, client, command.tree, ROOT, 0o022, settings)


async def names(client: Client, path: bytes) -> list[bytes]:
    found = await Tree(client, ROOT).find(path)
    return sorted([entry.name async for entry in entries_of(client, found.inode)])


async def erase(rig: Rig, client, asked: PlanErasure):
    erasing = Erasing(client, asked)
    plan = await erasing.plan()
    assert (plan.refusal, plan.missing) == ("", ())
    await erasing.begin(is_urgent=True, uid=0, via="a test")
    with rig.clock.move_on_after(120):
        while (await erasures.report(client, asked.id)).is_pending:
            await rig.clock.sleep(1)
    report = await erasures.report(client, asked.id, with_files=True)
    assert not report.is_pending, report.places
    return report


async def refusal(work: Any) -> str:
    """Return the line of the error with which the work has to end."""
    message = ""
    try:
        await work
    except Failure as failure:
        message = failure.message
    assert len(message.splitlines()) == 1
    return message


def play(
    directory: Path,
    scenario: Any,
    masters: int = 1,
    knobs: Knobs | None = None,
    chunkservers: int = 3,
) -> None:
    """Run a scenario. Each shard has so many masters and chunkservers."""
    world = World(1)

    async def main() -> None:
        sizes = {"masters": masters, "chunkservers": chunkservers, "knobs": knobs}
        shards = [
            SmallCluster(world, directory, shard=number, region=region, **sizes)
            for number, region in enumerate(REGIONS)
        ]
        home = shards[0]
        await home.start()
        async with AsyncExitStack() as stack:
            admin = await stack.enter_async_context(sim_shards.router(home, "admin"))
            await home.until_registered(admin, chunkservers)
            rig = Rig(shards, admin, stack)
            for shard in shards[1:]:
                await sim_shards.start_and_add(admin, shard)
            rig.roots = [await volumes.create(rig, b"/v/%d" % n, shard=n) for n in range(3)]
            rig.above, rig.directory = (await rig.tree.find(b"/v")).inode, directory
            await admin.commit()
            await scenario(rig)
        for shard in shards:
            shard.check_invariants()

    world.run(main)


case = partial(of_volumes.case, play=play, chunkservers=1)


async def tenant(rig: Rig, shard: int, **rights: Any) -> Client:
    """Return a client with a credential for that shard's volume, and shard 0's configuration."""
    name, random, volume = f"tenant-{shard}", rig.client.shared.env.random, rig.roots[shard]
    masters = tuple(rig.shards[shard].masters.values()) if shard else ()
    secret = credentials.new_secret(random, name, volume, masters)
    made = Credential(name, credentials.new_number(random), Role.VOLUME, volume, **rights)
    await rig.client.cluster_call(
        CreateCredential(made, credentials.verifier_of(secret), RateLimits())
    )
    (rig.directory / name).write_bytes(secret)
    config = replace(rig.home.client_config(), key_file=str(rig.directory / name))
    return await rig.enter(open_router(rig.world.env(name), config, name))


async def interrupted(rig: Rig, victim: str, step: int, work) -> bool:
    """Run a command, and crash a node at that step of its own. Returns whether it has crashed."""
    ended, endings = trio.Event(), len(rig.world.endings)

    async def command(_) -> None:
        async with sim_shards.router(rig.home, "command") as client:
            rig.world.crash_at_step(victim, step)
            await outcome(work(Root(client)))
            rig.world.crash_at_step(victim, 0)
        ended.set()

    rig.world.spawn("command", command)
    while not ended.is_set() and rig.world.is_alive("command"):
        if not rig.world.is_alive(victim):
            rig.world.restart(victim)
        await rig.clock.sleep(0.05)
    if victim != "command" and not rig.world.is_alive(victim):
        rig.world.restart(victim)
    has_crashed = len(rig.world.endings) > endings
    rig.world.crash("command")
    return has_crashed
