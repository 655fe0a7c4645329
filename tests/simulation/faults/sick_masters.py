"""One master is slow, hung or unsteady. Each fault checks that a sound one takes over the work."""

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from dfs.messages.cluster import GetMasters
from tests.simulation.arena import Arena
from tests.simulation.cluster import SimCluster
from tests.simulation.faults.kinds import kind, last
from tests.simulation.world import World

ILLNESSES = ("slow disk", "hung disk", "slow link", "lossy link", "small frames", "slow process")
NOTICE_MAX_S = 30.0
THREADED_SYNC_S = 0.01  # slow enough to be flushed in a thread, where a simulated disk can hang


def set_sync_time(world: World, name: str, seconds: float) -> None:
    media = world.disk(name)
    media.sync_delay_s = seconds
    media.is_timed = bool(seconds)


@asynccontextmanager
async def ill(cluster: SimCluster, name: str, illness: str) -> AsyncIterator[None]:
    """The master has one of the `ILLNESSES` within this context."""
    world = cluster.world
    others = [other for other in cluster.running if other != name]
    async with trio.open_nursery() as nursery:
        match illness:
            case "slow disk":
                set_sync_time(world, name, 0.1)
                cluster.running[name].raft.exercise_disk()
            case "hung disk":
                await _hang_disk(cluster, name)
            case "slow link":
                for other in others:
                    world.delay_link(name, other, 0.1)
            case "lossy link":
                world.lose_packets(name, 0.2)
            case "small frames":
                world.drop_large_frames(name)
            case "slow process":
                nursery.start_soon(_stutter, world, name)
        try:
            yield
        finally:
            nursery.cancel_scope.cancel()
            set_sync_time(world, name, 0.0)
            world.disk(name).go_on()
            world.mend_port(name)
            world.resume(name)
            for other in others:
                world.delay_link(name, other, 0.0)


async def _hang_disk(cluster: SimCluster, name: str) -> None:
    world, raft = cluster.world, cluster.running[name].raft
    set_sync_time(world, name, THREADED_SYNC_S)
    while raft._store.is_quick:
        raft.exercise_disk()
        await world.clock.sleep(0.1)
    world.disk(name).hang("raft")
    while not raft._store.stalled_s(world.env(name)):
        raft.exercise_disk()
        await world.clock.sleep(0.1)


async def _stutter(world: World, name: str) -> None:
    """The pauses are too short for an election."""
    while True:
        world.pause(name)
        await world.clock.sleep(0.2)
        world.resume(name)
        await world.clock.sleep(0.02)


def works_without(cluster: SimCluster, name: str) -> bool:
    """Whether another master leads, and has all chunkservers."""
    if cluster.leader() in ("", name):
        return False
    return all(map(cluster.leadership().chunkservers.connected, cluster.chunkservers))


def suspects(cluster: SimCluster) -> set[str]:
    """Those that any master suspects."""
    verdicts = (server.raft.health.suspects for server in cluster.running.values())
    return {cluster.master_node(id) for ids in verdicts for id in ids}


async def _strike(arena: Arena, chance: random.Random, *illnesses: str) -> None:
    async with arena.harming():
        name, illness = arena.master(chance), chance.choice(illnesses)
        async with ill(arena.cluster, name, illness):
            until_s = arena.now_s() + NOTICE_MAX_S
            while not works_without(arena.cluster, name):
                if arena.now_s() > until_s:
                    arena.stage.broken("masters.progress", f"{name} keeps its work: {illness}")
                await arena.pass_time(0.2)
            if await arena.order(GetMasters()) is None:
                arena.stage.broken("masters.progress", f"no session begins: {name}, {illness}")
            await last(arena, chance)


@kind("sick masters")
async def sicken_master_disk(arena: Arena, chance: random.Random) -> None:
    await _strike(arena, chance, "slow disk", "hung disk")


@kind("sick masters")
async def sicken_master_link(arena: Arena, chance: random.Random) -> None:
    await _strike(arena, chance, "slow link", "lossy link", "small frames")


@kind("sick masters")
async def sicken_master_process(arena: Arena, chance: random.Random) -> None:
    await _strike(arena, chance, "slow process")
