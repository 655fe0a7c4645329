"""Faults of the clients' machines."""

import math
import random

from dfs.messages.sessions import DropSession, GetSessions, Sessions
from tests.simulation.arena import Arena
from tests.simulation.faults.kinds import LAST_MAX_S, cut, isolate, kind, must, pause
from tests.simulation.workloads.common import sessions_expire

BRIEFLY_S = 3.0  # every lease outlives that
SLOW_MAX_S = 12.0


def longest_s(arena: Arena) -> float:
    """How long a client may be away: not to lose its session where workloads do not reckon with it.

    For longer than leases last is enough, if others want what it may have changed.
    """
    return LAST_MAX_S if sessions_expire(arena.stage) else BRIEFLY_S


@kind("client deaths")
async def kill_client(arena: Arena, chance: random.Random) -> None:
    arena.world.crash(arena.client(chance))


@kind("client deaths")
async def kill_client_at_step(arena: Arena, chance: random.Random) -> None:
    """Between any two awaits of what it does."""
    arena.world.crash_at_step(arena.client(chance), chance.randint(1, 2000))


@kind("clients")
async def pause_client(arena: Arena, chance: random.Random) -> None:
    await pause(arena, chance, arena.client(chance), longest_s(arena))


@kind("clients")
async def cut_client_from_leader(arena: Arena, chance: random.Random) -> None:
    await cut(arena, chance, arena.client(chance), arena.leader(), longest_s(arena))


@kind("clients")
async def isolate_client(arena: Arena, chance: random.Random) -> None:
    await isolate(arena, chance, arena.client(chance), longest_s(arena))


@kind("clients")
async def lose_answers(arena: Arena, chance: random.Random) -> None:
    """What the client asks arrives, the answers do not, and it asks again."""
    client, leader = arena.client(chance), arena.leader()
    for _ in range(chance.randint(1, 6)):
        arena.world.partition(leader, client, one_way=True)
        await arena.pass_time(chance.uniform(0.02, 0.5))
        arena.world.reset_links(leader, client)
        arena.world.heal_between(leader, client)
        await arena.pass_time(chance.uniform(0.0, 1.0))


@kind("clients")
async def repeat_requests(arena: Arena, chance: random.Random) -> None:
    """Changes that clients have submitted arrive a second time, answered or not."""
    for _ in range(chance.randint(1, 8)):
        await arena.pass_time(chance.uniform(0.0, 2.0))
        if arena.submitted:
            await arena.order(chance.choice(arena.submitted), "repeater")


@kind("clients")
async def reset_client(arena: Arena, chance: random.Random) -> None:
    arena.world.reset_links(arena.client(chance), arena.leader())


@kind("clients")
async def slow_client(arena: Arena, chance: random.Random) -> None:
    """A client far away: what it says and hears takes long, and little gets through."""
    name = arena.client(chance)
    delay_s, bytes_per_s = chance.uniform(0.01, 0.3), chance.choice((1e5, 1e6, math.inf))
    others = (*arena.masters, *arena.chunkservers)
    for a, b in [(name, other) for other in others] + [(other, name) for other in others]:
        arena.world.delay_link(a, b, delay_s)
        arena.world.limit_link(a, b, bytes_per_s)
    await arena.pass_time(chance.uniform(1.0, SLOW_MAX_S))
    for a, b in [(name, other) for other in others] + [(other, name) for other in others]:
        arena.world.delay_link(a, b, 0.0)
        arena.world.limit_link(a, b, math.inf)


@kind("clients")
async def drop_session(arena: Arena, chance: random.Random) -> None:
    """An operator ends the session of a client that is at work."""
    must(sessions_expire(arena.stage))
    name = arena.client(chance)
    page = await arena.order(GetSessions())
    must(isinstance(page, Sessions))
    assert isinstance(page, Sessions)
    theirs = [each.session for each in page.sessions if each.client == name]
    must(theirs)
    await arena.order(DropSession(theirs[-1]))
