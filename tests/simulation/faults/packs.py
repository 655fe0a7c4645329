"""Faults that aim at packs, and at the steps of the jobs on them (`job_steps`)."""

import random

from dfs.rules.chunk.handles import is_of_pack
from master.state.packs import pack_rows
from tests.simulation.arena import Arena
from tests.simulation.faults.disks import DISKS, fill, noticed, places, replace_disk
from tests.simulation.faults.kinds import isolate, kind, last, must, until_alive
from tests.simulation.job_steps import MEMORIES, STEPS
from tests.simulation.world import Media
from tests.support import sim_bucket

WAIT_S = 8.0
DELAY_MAX_S = 6.0
BUCKET_FAULTS_MAX = 12
# A profile gets these kinds only if it has that family, whose harm its workloads allow for.
NEEDS = {
    "kill_chunkserver_in_job": "chunkservers",
    "power_chunkserver_in_job": "power",
    "blackout_in_job": "blackout",
    "replace_disk_in_job": "disks",
    "full_disk_in_job": "disks",
    "rot_packs": "disks",
    "rot_all_spare_pieces": "disks",
}


async def _until_step(arena: Arena, chance: random.Random) -> str:
    """Wait until a step begins, or a moment longer. Returns a server that may be in the job."""
    jobs = arena.stage.jobs
    must(await arena.world.clock.wait(jobs.begins[chance.choice(STEPS)].next(), WAIT_S))
    if chance.random() < 0.5:
        await arena.pass_time(chance.uniform(0.0, 0.01))
    return jobs.written if jobs.written and chance.random() < 0.7 else arena.chunkserver(chance)


@kind("packs")
async def kill_leader_in_job(arena: Arena, chance: random.Random) -> None:
    await _until_step(arena, chance)
    arena.world.crash(arena.leader(), power_loss=chance.random() < 0.5)


@kind("packs")
async def isolate_leader_in_job(arena: Arena, chance: random.Random) -> None:
    await _until_step(arena, chance)
    await isolate(arena, chance, arena.leader())


@kind("packs")
async def kill_chunkserver_in_job(arena: Arena, chance: random.Random) -> None:
    async with arena.disturbing():
        name = await _until_step(arena, chance)
        arena.world.crash(name, power_loss=False)
        await until_alive(arena, name)


@kind("packs")
async def power_chunkserver_in_job(arena: Arena, chance: random.Random) -> None:
    async with arena.harming():
        arena.world.crash(await _until_step(arena, chance), power_loss=True)


@kind("packs")
async def blackout_in_job(arena: Arena, chance: random.Random) -> None:
    """The power of all chunkservers fails."""
    async with arena.disturbing():
        await _until_step(arena, chance)
        for name in arena.chunkservers:
            arena.world.crash(name, power_loss=True)
        await arena.pass_time(5.0)


@kind("packs")
async def replace_disk_in_job(arena: Arena, chance: random.Random) -> None:
    async with arena.harming():
        await replace_disk(arena, chance, await _until_step(arena, chance))


@kind("packs")
async def full_disk_in_job(arena: Arena, chance: random.Random) -> None:
    async with arena.harming():
        await fill(arena, chance, await _until_step(arena, chance))


@kind("packs")
async def slow_jobs(arena: Arena, chance: random.Random) -> None:
    """Jobs take as long as large ones would, so that much changes under them."""
    delays_s, step = arena.stage.jobs.delays_s, chance.choice(STEPS[1:])
    delays_s[step] = chance.uniform(0.0, DELAY_MAX_S)
    await arena.pass_time(WAIT_S)
    delays_s.pop(step, None)


@kind("packs")
async def bad_memory_in_job(arena: Arena, chance: random.Random) -> None:
    """A bit flips in an item, in new parity or in a decoded range, before it has a checksum."""
    armed, memory = arena.stage.jobs.bad_memory, chance.choice(MEMORIES)
    armed[memory] = chance
    await arena.pass_time(WAIT_S)
    must(armed.pop(memory, None) is None)


@kind("packs")
async def rot_packs(arena: Arena, chance: random.Random) -> None:
    """Bits flip in all bodies and pieces of one server."""
    async with arena.harming():
        name = arena.chunkserver(chance)
        media = arena.world.disk(name)
        must(paths := _bodies(media))
        for path in paths:
            _rot(media, path, chance)
        arena.world.tell("rot", name, *paths)
        await noticed(arena, chance, name)


@kind("packs")
async def rot_all_spare_pieces(arena: Arena, chance: random.Random) -> None:
    """Bits flip in m pieces of each coded pack, and in all copies but one of the others."""
    async with arena.harming():
        tables, harmed = arena.cluster.leading().tables, dict[str, None]()
        for body in (pack_rows.find(tables, number).body for number, _ in pack_rows.after(tables)):
            holders = zip(body.handles, pack_rows.servers_of(tables, body), strict=True)
            parts = [(f"chunkserver-{s}", handle) for handle, servers in holders for s in servers]
            for name, handle in chance.sample(parts, max(0, len(parts) - body.k)):
                media, harmed[name] = arena.world.disk(name), None
                for path in (path for path in _bodies(media) if int(path[-16:], 16) == handle):
                    _rot(media, path, chance)
        must(harmed)
        arena.world.tell("rot", *harmed)
        await last(arena, chance)
        for name in harmed:
            await arena.until_verified(name)


def _bodies(media: Media) -> list[str]:
    """Return the paths of a server's bodies and pieces."""
    files = [path for disk in DISKS for path in media.files(f"{disk}/replicas/")]
    return [path for path in files if is_of_pack(int(path[-16:], 16))]


def _rot(media: Media, path: str, chance: random.Random) -> None:
    for at in places(media, path, chance):
        media.flip_bit(path, at, cached=chance.random() < 0.5)


@kind("packs")
async def trouble_bucket(arena: Arena, chance: random.Random) -> None:
    """The outside bucket fails some requests, or is out of reach."""
    must(arena.world.is_alive(sim_bucket.NODE))
    if chance.random() < 0.3:
        await isolate(arena, chance, sim_bucket.NODE)
        return
    faults = arena.stage.outside.faults
    faults.extend(chance.choices(sim_bucket.FAULTS, k=chance.randint(1, BUCKET_FAULTS_MAX)))
    await last(arena, chance)
    faults.clear()
