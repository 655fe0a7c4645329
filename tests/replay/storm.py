"""Mounts work while they are paused and cut off, leaders die and disks fill. Nothing crashes.

So every answered change has to be applied once, or saved aside: `programs` has the rules. A seed
chooses the programs, the faults, and whether the work is under a quota, in a volume with a
credential, or in a further shard. `python -m tests.replay.storm FIRST COUNT` runs seeds.
"""

import contextvars
import errno
import logging
import random
import re
import sys
import tempfile
from collections import Counter
from dataclasses import dataclass
from functools import partial
from pathlib import Path

import trio

from dfs.admin import volumes
from dfs.client import Client, snapshots
from dfs.client.replay.recovery import Recovery
from dfs.client.replay.repetition import Repetition
from dfs.config import ChunkserverLimits
from dfs.errors import Failure, ignoring
from dfs.messages.checking import Severity
from dfs.messages.common import ROOT
from dfs.messages.operations import QuotaState, SetQuota
from dfs.runtime.broadcast import Broadcast
from tests.replay import programs, rig
from tests.simulation.cluster import Knobs, SimCluster
from tests.simulation.run import innermost
from tests.simulation.taps import Taps
from tests.simulation.world import World
from tests.simulation.world.disk import CAPACITY_BYTES
from tests.support import sim_credentials, sim_shards

SECONDS = 30.0
PAUSE_S = 1.0  # between two bursts of a program's steps
ENDS_WITHIN_S = 200.0  # after the last fault has begun
REPLAY_S = 20.0  # for which a mount may hold its programs while no fault is in its way
AUDIT_S = 90.0  # within which the leader finds a missing replica of a chunk that was fresh
AWAY_S = (2.0, 6.0, 6.0, 8.0, 8.0, 14.0, 14.0, 70.0)
LAZY = {"gather_s": 8.0, "write_behind_s": 8.0}  # so that journals are long
SHARED = (programs.Log, programs.Copies, programs.Register, programs.Saves, programs.Guarded)


@dataclass
class Mount:
    name: str
    client: Client
    chance: random.Random


class Storm:
    def __init__(self, world, directory, seed):
        self.world, self.directory, self.seed = world, directory, seed
        chance = self.chance = random.Random(f"storm/{seed}")
        knobs = Knobs(small_files=chance.random() < 0.7, packet_bytes=chance.choice((1, 4)) << 16)
        self.setting = chance.choice(("plain", "quota", "credential", "shard"))
        self.faults = [self.cut_off, self.pause, self.lose_answers]
        others = (self.elections, self.kill_chunkserver, self.snapshot, self.fill_disks)
        others += (self.part_servers,)
        self.faults += [fault for fault in others if chance.random() < 0.4]
        self.masters = 3 if {self.elections, self.part_servers}.intersection(self.faults) else 1
        masters = 1 if self.setting == "shard" else self.masters
        self.home = self.cluster = SimCluster(world, directory, knobs=knobs, masters=masters)
        is_full = self.fill_disks in self.faults
        self.faults += [self.fill_while_away] * 2 * is_full
        self.excused = (errno.ENOSPC, errno.EDQUOT) if is_full else ()
        self.kinds = [programs.Copies if is_full else programs.Trees]
        self.kinds = list(dict.fromkeys(self.kinds + chance.sample(SHARED, 2)))
        self.mounts = [f"mount-{number}" for number in range(chance.randint(2, 3))]
        self.steps = {name: Broadcast() for name in self.mounts}
        self.limits = {"dirty_bytes": chance.choice((256 << 10, 64 << 20))}
        self.limits |= chance.choice(({}, LAZY, LAZY))
        self.reach, self.away, self.is_over = Counter([self.setting]), set(), False
        self.troubles = 0  # faults of the cluster that are in progress
        self.config = self.home.client_config()

    async def main(self, taps):
        self.context = contextvars.copy_context()  # a task in a node's context pauses with it
        await self.home.start()
        await self.home.until_leader()
        async with sim_shards.router(self.home, "admin", sync=True) as self.admin:
            await self.home.until_registered(self.admin, 3)
            top = await self.prepare()
            self.programs = [
                kind(self, await rig.folder(self.admin, top, kind.__name__.encode()))
                for kind in self.kinds
            ]
            self.top, done = top, [trio.Event() for _ in self.mounts]
            async with trio.open_nursery() as self.nursery:
                taps.around(Repetition, "run", self.meet_replay)
                taps.around(Recovery, "_run", self.time_replay)
                for name, event in zip(self.mounts, done, strict=True):
                    self.world.spawn(name, partial(self.work, event))
                self.nursery.start_soon(self.look)
                await self.strike()
                with self.world.clock.move_on_after(ENDS_WITHIN_S) as scope:
                    for event in done:
                        await event.wait()
                    while len(self.nursery.child_tasks):
                        await self.world.clock.sleep(0.5)
                if scope.cancelled_caught:
                    self.world.fail(AssertionError(f"liveness: these wait:\n{rig.waiting_tasks()}"))
            await self.check()

    async def prepare(self):
        """Return the directory in which the programs work."""
        admin = self.admin
        if self.setting == "credential":
            volume = await sim_credentials.make_volume(admin, b"work")
            await sim_credentials.make_credential(self.home, admin, "tenant", volume)
            self.config = sim_credentials.limited_config(self.home, "tenant")
            return volume
        if self.setting == "shard":
            (self.cluster,) = sim_shards.further_shards(
                self.home, self.directory, [""], self.masters
            )
            await sim_shards.start_and_add(admin, self.cluster)
            return await volumes.create(sim_shards.Root(admin), b"/work", shard=1)
        top = await rig.folder(admin, admin.root_inode, b"work")
        if self.setting == "quota":
            await admin.perform(SetQuota(top, 100_000, 1 << 32, QuotaState.IN_FORCE, ROOT))
        return top

    async def work(self, done, env):
        async def run(program):
            mount = Mount(env.name, client, random.Random(f"{self.seed}/{env.name}/{program.uid}"))
            while not self.is_over:
                for _ in range(mount.chance.randint(1, program.burst)):
                    await program.step(mount)
                self.steps[env.name].notify_all()
                await env.clock.sleep(mount.chance.expovariate(1 / PAUSE_S))
            await program.close(mount)

        async with rig.mounted(env, self.config, **self.limits) as client:
            client.locking.publish = client.commit_all  # as `fuse.handlers.locks` does
            async with trio.open_nursery() as nursery:
                for program in self.programs:
                    nursery.start_soon(run, program)
            await client.flush_all()
            for one in client.open_clients():
                journal = one.shared.sessions.current.journal
                assert not journal.size_bytes, "bounded: the journal keeps committed writes"
                self.reach["lost sessions"] += one.shared.meter.lost_sessions
                self.reach["unapplied"] += one.shared.meter.unapplied_changes
        done.set()

    async def look(self):
        """Listing a folder is enough to end the session of a silent mount."""
        while not self.is_over:
            await self.world.clock.sleep(self.chance.uniform(1.0, 6.0))
            if self.away:
                with ignoring(errno.ENOENT, errno.EIO):
                    await rig.rows_below(self.admin, self.top)

    async def check(self):
        for program in self.programs:
            placed, rescued = await rig.files_below(self.admin, program.directory)
            await program.check(self.admin, placed, rescued)
        await self.cluster.until_agreed()
        self.cluster.check_invariants()
        wrong = await self.faults_of_fsck()
        if wrong and all(text.endswith("is missing") for text in wrong):
            await self.world.clock.sleep(AUDIT_S)
            wrong = await self.faults_of_fsck()
        assert not wrong, f"fsck: {wrong}"

    async def faults_of_fsck(self):
        async with self.cluster.client("checker") as checker:
            findings = (await self.cluster.fsck(checker)).findings
        faults = (one for one in findings if Severity(one.severity) != Severity.NOTE)
        # Abandoned chunks are collected later, and missing replicas are repaired later.
        return [one.text for one in faults if not re.search("no part of any|are wanted", one.text)]

    # -- faults

    async def strike(self):
        with self.world.clock.move_on_after(SECONDS):
            while True:
                await self.world.clock.sleep(self.chance.uniform(0.5, 5.0))
                self.nursery.start_soon(self.suffer, self.chance.choice(self.faults))
        self.is_over = True

    async def suffer(self, fault):
        self.reach[fault.__name__] += 1
        is_trouble = fault not in (self.cut_off, self.pause, self.lose_answers, self.snapshot)
        self.troubles += is_trouble
        await fault()
        self.troubles -= is_trouble

    async def time_replay(self, run, recovery, case):
        async def watch(calm_s=0.0):
            while recovery._case is case:
                await self.world.clock.sleep(0.5)
                calm_s += 0.5 * (not self.troubles and recovery._shared.env.name not in self.away)
                self.reach["longest replay"] = max(self.reach["longest replay"], calm_s)
                if calm_s > REPLAY_S:
                    self.world.fail(AssertionError(f"a replay stalls:\n{rig.waiting_tasks()}"))

        self.context.run(recovery._shared.nursery.start_soon, watch)
        await run(recovery, case)

    async def meet_replay(self, run, repetition, client):
        self.reach["replays"] += 1
        self.reach["entries"] += len(repetition._todo)
        if not self.is_over and self.chance.random() < 0.4:
            fault = self.chance.choice((self.cut_off, self.pause, self.lose_answers))
            after_s = self.chance.expovariate(100)
            self.context.run(self.nursery.start_soon, fault, client.env.name, after_s)
        await run(repetition, client)
        self.reach["postponed"] = max(self.reach["postponed"], len(repetition.postponed.entries))

    async def while_away(self, name, after_s, begin, end):
        await self.world.clock.sleep(after_s)
        name = name or self.chance.choice(self.mounts)
        if name not in self.away:
            self.away.add(name)
            with self.world.clock.move_on_after(0.0 if after_s else 2.0):
                await self.steps[name].wait()  # so that it has something to lose
            await self.world.clock.sleep(
                self.chance.choice((0.0, 0.002, 0.02, 0.4)) * (not after_s)
            )
            begin(name)
            await self.world.clock.sleep(self.chance.choice(AWAY_S))
            end(name)
            self.away.remove(name)

    async def pause(self, name="", after_s=0.0):
        await self.while_away(name, after_s, self.world.pause, self.world.resume)

    async def cut_off(self, name="", after_s=0.0, *, one_way=False):
        servers = sim_shards.servers_of(self.cluster)
        servers = self.chance.choice((servers, list(self.cluster.running)))

        def begin(name):
            for server in servers:
                self.world.partition(server, name, one_way=one_way)

        def end(name):
            for server in servers:
                self.world.heal_between(server, name)

        await self.while_away(name, after_s, begin, end)

    async def lose_answers(self, name="", after_s=0.0):
        await self.cut_off(name, after_s, one_way=True)

    async def elections(self):
        for _ in range(self.chance.randint(1, 3)):
            await self.restart(await self.cluster.until_leader(), self.chance.uniform(0.1, 2.0))

    async def part_servers(self):
        """The leader or a chunkserver loses the other servers, but not the mounts."""
        servers = sim_shards.servers_of(self.cluster)
        one = self.chance.choice(
            (await self.cluster.until_leader(), *list(self.cluster.storing)[:1])
        )
        others = [server for server in servers if server != one]
        for other in others:
            self.world.partition(one, other)
        await self.world.clock.sleep(self.chance.choice((2.0, 6.0, 14.0)))
        for other in others:
            self.world.heal_between(one, other)

    async def kill_chunkserver(self):
        if all(map(self.world.is_alive, self.cluster.storing)):
            await self.restart(self.chance.choice(list(self.cluster.storing)), 4.0)

    async def restart(self, name, after_s):
        if self.world.is_alive(name):
            self.world.crash(name, power_loss=False)
            await self.world.clock.sleep(after_s)
            self.world.restart(name)

    async def snapshot(self):
        try:
            await snapshots.create(self.admin)
        except Failure:
            self.reach["failed snapshots"] += 1

    async def fill_while_away(self):
        """So that a replay finds no space."""
        self.nursery.start_soon(self.cut_off)
        await self.world.clock.sleep(self.chance.uniform(2.0, 4.0))
        await self.fill_disks((16.0, 40.0))

    async def fill_disks(self, durations_s=(3.0, 12.0, 40.0)):
        """Something else takes all space at once, so mounts have accepted data that has to wait."""
        disks = [self.world.disk(name) for name in self.cluster.storing]
        for disk in disks:
            used_bytes = disk.capacity_bytes - disk.free_bytes()
            disk.capacity_bytes = used_bytes + ChunkserverLimits().reserve_bytes + (200 << 10)
        await self.world.clock.sleep(self.chance.choice(durations_s))
        for disk in disks:
            disk.capacity_bytes = CAPACITY_BYTES


def run(seed, directory):
    """Return what the run has reached. Raises the first violation."""
    world = World(seed)
    storm = Storm(world, directory, seed)
    try:
        with Taps() as taps:
            world.run(partial(storm.main, taps), limit_s=400.0)
    except BaseExceptionGroup as group:
        raise innermost(group) from None
    return storm.reach


if __name__ == "__main__":
    first, many = map(int, sys.argv[1:3])
    logging.basicConfig(level=logging.INFO if many == 1 else logging.CRITICAL)
    for seed in range(first, first + many):
        with tempfile.TemporaryDirectory() as directory:
            try:
                print(seed, dict(run(seed, Path(directory))), flush=True)
            except Exception as error:
                if many == 1:
                    raise
                print(seed, "FAILED", repr(error)[:300], flush=True)
