"""One chunkserver is slow, hung or unsteady, or all are busy. Each fault checks for progress."""

import math
import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager

import trio

from dfs.client import open_client
from dfs.messages.common import ROOT
from dfs.messages.operations import Unlink
from tests.simulation.arena import Arena
from tests.simulation.cluster import SimCluster
from tests.simulation.faults.disks import DISKS
from tests.simulation.faults.kinds import kind, last
from tests.simulation.world.spindle import Spindle
from tests.support.scenarios import content, write_file

SOUND_SEEK_S, SLOW_SEEK_S = 0.008, 0.2
SLOW_LINK_BYTES_PER_S = 1.25e6
ILL_MAX_S = 35.0  # longer than it takes to give up a hung disk
PROGRESS_S = 30.0


def spin(cluster: SimCluster, name: str, seek_s=SOUND_SEEK_S, disks=DISKS) -> None:
    """Give these disks of a server a queue, and that time for a request."""
    spindles = cluster.world.disk(name).spindles
    for disk in disks:
        spindles.setdefault(disk, Spindle(cluster.world.clock)).seek_s = seek_s


def overload(cluster: SimCluster, name: str, seconds: float) -> None:
    """Queue so much work on the server's disks, as the kernel does when it writes back."""
    for spindle in cluster.world.disk(name).spindles.values():
        spindle.queue(int(seconds / spindle.seek_s))


@asynccontextmanager
async def ill(cluster: SimCluster, name: str, illness: str) -> AsyncIterator[None]:
    """The chunkserver has that illness within this context."""
    world = cluster.world
    others = [other for other in sorted(cluster.storing) if other != name]

    def limit_links(bytes_per_s):
        for other in others:
            world.limit_link(name, other, bytes_per_s)
            world.limit_link(other, name, bytes_per_s)

    async with trio.open_nursery() as nursery:
        match illness:
            case "slow disk":
                spin(cluster, name, SLOW_SEEK_S, DISKS[:1])
            case "slow disks":
                spin(cluster, name, SLOW_SEEK_S)
            case "hung disk":
                world.disk(name).hang(DISKS[0])
            case "unsteady disk":
                media = world.disk(name)
                nursery.start_soon(_flap, world, lambda: media.hang(DISKS[0]), media.go_on)
            case "slow link":
                limit_links(SLOW_LINK_BYTES_PER_S)
            case "cut from a peer":
                world.partition(name, others[0])
            case "lossy link":
                world.lose_packets(name, 0.05)
            case "small frames":
                world.drop_large_frames(name)
            case "hung process":
                world.hang(name)
            case "unsteady process":
                steps = (lambda: world.pause(name)), (lambda: world.resume(name))
                nursery.start_soon(_flap, world, *steps)
        try:
            yield
        finally:
            nursery.cancel_scope.cancel()
            spin(cluster, name)
            world.disk(name).go_on()
            limit_links(math.inf)
            world.heal_between(name, others[0])
            world.mend_port(name)
            world.resume(name)


async def _flap(world, stop, go_on) -> None:
    while True:
        stop()
        await world.clock.sleep(5.0)
        go_on()
        await world.clock.sleep(2.0)


async def _must_make_progress(arena: Arena, about: str) -> None:
    """A new client writes and syncs a file."""
    env, config = arena.world.env("prober"), arena.cluster.client_config()
    with arena.world.clock.move_on_after(PROGRESS_S) as scope:
        async with open_client(env, config, "prober", sync=True) as client:
            await write_file(client, b"progress", content(1, 70_000), sync=True)
            await client.perform(Unlink(client.root_inode, b"progress", ROOT))
    if scope.cancelled_caught:
        arena.stage.broken("chunkservers.progress", f"no file can be written: {about}")


async def _strike(arena: Arena, chance: random.Random, *illnesses: str) -> None:
    async with arena.harming():
        name, illness = arena.chunkserver(chance), chance.choice(illnesses)
        spin(arena.cluster, name)
        await arena.pass_time(2.0)  # until the server knows that it has two devices
        arena.world.tell("ill", name, illness)
        async with ill(arena.cluster, name, illness):
            await arena.pass_time(chance.uniform(0.0, ILL_MAX_S))
            await _must_make_progress(arena, f"{name}, {illness}")
            if illness == "hung disk" and chance.random() < 0.3:
                arena.world.crash(name, power_loss=chance.random() < 0.5)


@kind("sick chunkservers")
async def hang_chunkserver_disk(arena: Arena, chance: random.Random) -> None:
    await _strike(arena, chance, "hung disk")


@kind("sick chunkservers")
async def sicken_chunkserver_disk(arena: Arena, chance: random.Random) -> None:
    await _strike(arena, chance, "slow disk", "slow disks", "unsteady disk")


@kind("sick chunkservers")
async def sicken_chunkserver_link(arena: Arena, chance: random.Random) -> None:
    await _strike(arena, chance, "slow link", "cut from a peer", "lossy link", "small frames")


@kind("sick chunkservers")
async def sicken_chunkserver_process(arena: Arena, chance: random.Random) -> None:
    await _strike(arena, chance, "hung process", "unsteady process")


@kind("sick chunkservers")
async def overload_disks(arena: Arena, chance: random.Random) -> None:
    async with arena.harming():
        for name in arena.chunkservers:
            spin(arena.cluster, name)
        await arena.pass_time(2.0)
        for name in arena.chunkservers:
            overload(arena.cluster, name, chance.uniform(0.0, 6.0))
        await _must_make_progress(arena, "the disks are busy")
        await last(arena, chance)
