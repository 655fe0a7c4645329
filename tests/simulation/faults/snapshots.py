"""Faults that wait for a step in the taking of a snapshot: by chance few would hit one."""

import random

from tests.simulation.arena import Arena
from tests.simulation.faults.clients import longest_s
from tests.simulation.faults.kinds import isolate, kind, must, pause, until_alive
from tests.simulation.workloads.common import sessions_expire

WAIT_S = 8.0
STEPS = ("pause", "sync", "show")


async def _until_step(arena: Arena, chance: random.Random, *steps: str) -> None:
    """Return when one of these steps begins, or a moment later."""
    begins = arena.stage.taking[chance.choice(steps)].next()
    must(await arena.world.clock.wait(begins, WAIT_S))
    if chance.random() < 0.5:
        await arena.pass_time(chance.uniform(0.0, 0.01))


@kind("snapshots")
async def kill_leader_in_snapshot(arena: Arena, chance: random.Random) -> None:
    await _until_step(arena, chance, *STEPS)
    arena.world.crash(arena.leader(), power_loss=chance.random() < 0.5)


@kind("snapshots")
async def isolate_leader_in_snapshot(arena: Arena, chance: random.Random) -> None:
    await _until_step(arena, chance, *STEPS)
    await isolate(arena, chance, arena.leader())


@kind("snapshots")
async def kill_chunkserver_in_snapshot(arena: Arena, chance: random.Random) -> None:
    async with arena.disturbing():
        await _until_step(arena, chance, "pause", "sync")
        name = arena.chunkserver(chance)
        arena.world.crash(name, power_loss=False)
        await until_alive(arena, name)


@kind("snapshots")
async def blackout_in_snapshot(arena: Arena, chance: random.Random) -> None:
    """The power of all chunkservers fails."""
    async with arena.disturbing():
        await _until_step(arena, chance, *STEPS)
        for name in arena.chunkservers:
            arena.world.crash(name, power_loss=True)
        await arena.pass_time(5.0)


@kind("snapshots")
async def kill_client_in_snapshot(arena: Arena, chance: random.Random) -> None:
    await _until_step(arena, chance, "pause", "sync")
    arena.world.crash(arena.client(chance))


@kind("snapshots")
async def pause_client_in_snapshot(arena: Arena, chance: random.Random) -> None:
    """Mostly so briefly that the leader waits for it, while the others pause."""
    await _until_step(arena, chance, "pause")
    is_long = sessions_expire(arena.stage) and chance.random() < 0.3
    await pause(arena, chance, arena.client(chance), longest_s(arena) if is_long else 0.7)
