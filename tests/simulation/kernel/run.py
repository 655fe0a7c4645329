"""From a seed to a plan of mounts, programs and faults, and from the plan to its history."""

import math
import random
from collections.abc import Awaitable, Callable, Iterator
from dataclasses import dataclass, replace
from functools import partial
from itertools import count
from pathlib import Path

import trio

from dfs.client.file.write_back import WriteBack
from dfs.client.rows.idle_ownership import IDLE_S
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES
from dfs.runtime import Env
from fuse.coherence.ranges import PAGE
from tests.coherence.history import CHANGES, Act, History, Stop
from tests.simulation.cluster import Knobs, SimCluster
from tests.simulation.kernel import programs
from tests.simulation.kernel.connection import LastRequest
from tests.simulation.kernel.inodes import Traits
from tests.simulation.kernel.kernel import Kernel, mounted
from tests.simulation.kernel.programs import LOG, RESIZED, TABLE, WORD, Program, Record, Stage
from tests.simulation.taps import Taps
from tests.support import sim_snapshots
from tests.support.scenarios import simulate, write_file
from tests.support.sim_leases import truncate
from tests.support.write_failures import opened

SCENES = ("table", "log", "resized")  # that seeds choose from; "alone" and "sparse" are asked for
FAULTS = (
    "kill_leader",
    "kill_chunkserver",
    "cut_off_mount",
    "kill_mount",
    "pause_idle_mount",
    "take_snapshot",
)
COPYING_READS = ("pread", "sendfile", "pread-anew", "sendfile-anew")
READS = (*COPYING_READS, "load", "load")
STUCK_S, LOOK_S = 40.0, 0.05
CUT_OFF_S = 6.5  # longer than a lease, and shorter than a session
AWAKE_S = 0.5  # for a mount that was paused to drop its pages


@dataclass(frozen=True)
class Plan:
    seed: int
    scene: str
    faults: tuple[str, ...]  # in turn
    mounts: int
    turns: int = 12
    writers: tuple[str, ...] = ("direct", "cached", "reopen", "store")  # of the table
    preempts: bool = True  # threads of the kernels sometimes stand still for milliseconds

    @classmethod
    def of(cls, seed: int, **fixed: object) -> Plan:
        chance = random.Random(f"{seed}/plan")
        faults = tuple(chance.sample(FAULTS, chance.choice([0, 1, 1, 2])))
        return replace(cls(seed, SCENES[seed % len(SCENES)], faults, chance.randint(3, 4)), **fixed)


@dataclass(frozen=True)
class _Job:
    mount: int
    work: partial[Awaitable[None]]
    leads: bool = False  # the others go on until all that lead have ended


def history_of(plan: Plan, directory: Path) -> History:
    """Only plans that kill the leader or a chunkserver pay for three of them."""
    chance = random.Random(f"{plan.seed}/run")
    knobs = Knobs(small_files=chance.random() < 0.5)
    masters = 3 if "kill_leader" in plan.faults else 1
    chunkservers = 3 if "kill_chunkserver" in plan.faults else 2
    histories = []

    async def scenario(cluster: SimCluster) -> None:
        histories.append(await _Run(plan, cluster, chance, taps, last).history())

    with Taps() as taps:
        last = LastRequest(taps)
        knobs = replace(knobs, chunk_replicas=chunkservers)
        simulate(directory, scenario, plan.seed, knobs, chunkservers, masters)
    return histories[0]


class _Run:
    def __init__(
        self, plan: Plan, cluster: SimCluster, chance: random.Random, taps: Taps, last: LastRequest
    ) -> None:
        self._plan, self._cluster, self._chance, self._last = plan, cluster, chance, last
        self._world, self._clock, self._taps = cluster.world, cluster.world.clock, taps
        self._stage = Stage(self._clock, plan.turns, has_faults_to_come=bool(plan.faults))
        self._stage.history.is_undisturbed = not (plan.faults or plan.preempts)
        self._kernels: list[Kernel] = []
        self._programs: list[Program] = []
        self._table: list[Record] = []
        self._table_bytes = 0

    async def history(self) -> History:
        jobs = list(getattr(self, f"_{self._plan.scene}_jobs")())
        await self._create_files()
        for _ in range(self._plan.mounts):
            await self._mount()
        started = [(job, self._start(job)) for job in jobs]
        async with trio.open_nursery() as nursery:
            nursery.start_soon(self._strike)
            if await self._until_ended([program for job, program in started if job.leads]):
                await self._finish()
            nursery.cancel_scope.cancel()
        for mount in range(len(self._kernels)):
            self._world.crash(_node(mount))
        return self._stage.history

    async def _finish(self) -> None:
        """Have all programs end, and then a new mount read what they have left."""
        self._stage.is_over = True
        self._stage.changed.notify_all()
        if not await self._until_ended(self._programs):
            return
        if self._stage.is_alone:
            return
        last_look = {
            "table": partial(programs.reads, how="pread", records=self._table[1:]),
            "sparse": partial(programs.reads, how="pread", records=self._table),
            "log": partial(programs.finds_runs),
            "resized": partial(programs.reads_to_the_end, how="pread"),
        }[self._plan.scene]
        await self._until_ended([self._start(_Job(await self._mount(), last_look))])

    async def _until_ended(self, awaited: list[Program]) -> bool:
        """False if a program is stuck."""
        while self._stage.has_faults_to_come or not all(program.has_ended for program in awaited):
            await self._clock.sleep(LOOK_S)
            since = self._clock.monotonic() - STUCK_S
            stuck = [p for p in self._programs if not p.has_ended and p.active_at < since]
            for program in stuck:
                program.record(Act.STUCK, program.active_at, note="no progress")
            if stuck:
                return False
        return True

    async def _create_files(self) -> None:
        table = bytearray(self._table_bytes)
        for record in self._table:
            table[record.offset : record.offset + record.length_bytes] = record.content(0)
        async with self._cluster.client("creator") as client:
            await self._cluster.until_registered(client, len(self._cluster.chunkservers))
            is_sparse = any(record.is_hole for record in self._table)
            for name, data in ((TABLE, b"" if is_sparse else table), (LOG, b""), (RESIZED, b"")):
                await write_file(client, name, bytes(data), sync=True)
            if is_sparse:
                file = await opened(client, TABLE)
                await truncate(client, file, len(table))
                await file.sync()
                await file.close()

    async def _mount(self) -> int:
        chance, number = self._chance, len(self._kernels)
        is_new = chance.random() < 0.5
        traits = Traits(
            drops_before_direct_writes=is_new,
            writes_back_copies=not is_new or chance.random() < 0.5,
            request_pages=chance.randint(1, 3),
            read_ahead_pages=chance.choice([1, 4, 8]),
            preempted_share=chance.choice([0.005, 0.03, 0.1]) * self._plan.preempts,
            housekeeping_s=math.inf if self._stage.is_alone else chance.choice([0.005, 0.05]),
        )

        async def serve(env: Env, task_status: trio.TaskStatus[Kernel]) -> None:
            async with mounted(self._cluster, env.name, traits, self._last) as kernel:
                task_status.started(kernel)
                await trio.sleep_forever()

        self._kernels.append(await self._world.start(_node(number), serve))
        return number

    def _start(self, job: _Job) -> Program:
        kernel, how = self._kernels[job.mount], job.work.keywords.get("how", "")
        name = f"{job.work.func.__name__} {how} (mount {job.mount}, program {len(self._programs)})"
        program = Program(self._stage, kernel, job.mount, name)
        self._programs.append(program)
        kernel.scheduler.spawn(program.run, job.work)
        return program

    # -- scenes

    def _job(self, work: Callable[..., Awaitable[None]], **arguments: object) -> _Job:
        """A leading job on any mount."""
        mount = self._chance.randrange(self._plan.mounts)
        return _Job(mount, partial(work, **arguments), leads=True)

    def _on_each_mount(
        self, work: Callable[..., Awaitable[None]], ways: tuple[str, ...], **arguments: object
    ) -> Iterator[_Job]:
        for mount in range(self._plan.mounts):
            for how in self._chance.sample(ways, self._chance.randint(1, 2)):
                yield _Job(mount, partial(work, how=how, **arguments))

    def _add_record(self, length_bytes: int, *, has_own_pages: bool = False) -> Record:
        if has_own_pages:
            self._table_bytes += -self._table_bytes % PAGE
        self._table.append(Record(len(self._table), self._table_bytes, length_bytes))
        self._table_bytes += length_bytes
        return self._table[-1]

    def _table_jobs(self) -> Iterator[_Job]:
        """Stores get pages of their own, since a write-back has the whole page."""
        chance, counter = self._chance, self._add_record(WORD.size)
        for how in chance.choices(self._plan.writers, k=chance.randint(2, 4)):
            sizes = [PAGE, 2 * PAGE] if how == "store" else [64, 64, 1000, PAGE, 2 * PAGE + 512]
            add = partial(self._add_record, has_own_pages=how == "store")
            records = [add(chance.choice(sizes)) for _ in range(2)]
            yield self._job(programs.writes, how=how, records=records)
        for how in chance.choices(["pread", "load"], k=chance.choice([0, 2, 3])):
            yield self._job(programs.counts, how=how, counter=counter)
        yield from self._on_each_mount(programs.reads, READS, records=self._table[1:])

    def _alone_jobs(self) -> Iterator[_Job]:
        self._stage.is_alone = True
        sizes = self._chance.sample([64, 1000, PAGE, 2 * PAGE + 512, 20 * PAGE], 3)
        yield self._job(programs.works_alone, records=[self._add_record(size) for size in sizes])

    def _sparse_jobs(self) -> Iterator[_Job]:
        """The first mount dies amid a write into a hole. Another one then writes other holes."""
        for key in range(4):
            self._table.append(Record(key, 2 * key * BLOCK_BYTES + 96, 1000, is_hole=True))
        self._table_bytes = 8 * BLOCK_BYTES
        first, later = self._table[:2], self._table[2:]
        hows = self._chance.choices(["direct", "cached"], k=2)
        self._die_at_commit(0, number=self._chance.randint(1, 2))
        yield _Job(0, partial(programs.writes, how=hows[0], records=first), leads=True)
        writing = {"looked_at": first, "how": hows[1], "records": later}
        yield _Job(1, partial(programs.writes_after_a_death, **writing), leads=True)
        yield from self._on_each_mount(programs.reads, READS, records=self._table)

    def _log_jobs(self) -> Iterator[_Job]:
        for number in range(self._chance.randint(2, 4)):
            how = self._chance.choice(["direct", "direct", "cached"])
            yield self._job(programs.appends, how=how, number=number)
        yield from self._on_each_mount(programs.follows, COPYING_READS)
        yield replace(self._job(programs.measures, name=LOG), leads=False)

    def _resized_jobs(self) -> Iterator[_Job]:
        self._stage.turns *= 2
        yield self._job(programs.resizes, how=self._chance.choice(["direct", "cached"]))
        yield from self._on_each_mount(programs.reads_to_the_end, READS)
        yield replace(self._job(programs.measures, name=RESIZED), leads=False)

    # -- faults

    async def _strike(self) -> None:
        for fault in self._plan.faults:
            await self._clock.sleep(self._chance.uniform(0.02, 0.3))
            await getattr(self, f"_{fault}")()
        self._stage.has_faults_to_come = False

    async def _kill_for_a_while(self, node: str) -> None:
        self._world.crash(node, power_loss=False)
        await self._clock.sleep(self._chance.uniform(0.1, 2.0))
        self._world.restart(node)

    async def _kill_leader(self) -> None:
        await self._kill_for_a_while(await self._cluster.until_leader())

    async def _kill_chunkserver(self) -> None:
        await self._kill_for_a_while(self._chance.choice(sorted(self._cluster.storing)))

    def _lose_mount(self) -> int:
        losses = self._stage.history.losses
        mount = self._chance.choice([m for m in range(self._plan.mounts) if m not in losses])
        losses[mount] = self._clock.monotonic()
        return mount

    async def _cut_off_mount(self) -> None:
        node = _node(self._lose_mount())
        masters = [self._cluster.master_node(number) for number in self._cluster.masters]
        for master in masters:
            self._world.partition(node, master)
        await self._clock.sleep(CUT_OFF_S)
        for master in masters:
            self._world.heal_between(node, master)

    async def _kill_mount(self) -> None:
        self._kill(self._lose_mount())

    def _die_at_commit(self, mount: int, *, number: int) -> None:
        """Its data is on the replicas then, and the leader does not know."""
        commits = count(1)

        async def commit(original, writes: WriteBack, **how: bool) -> None:
            is_its = writes._shared.env.name == _node(mount) and bool(writes._uncommitted)
            if is_its and next(commits) == number:
                self._stage.history.losses[mount] = self._clock.monotonic()
                self._kill(mount)
                await trio.sleep_forever()
            await original(writes, **how)

        self._taps.around(WriteBack, "_commit", commit)

    def _kill(self, mount: int) -> None:
        """Its programs end with it."""
        self._world.crash(_node(mount), power_loss=False)
        self._stage.history.deaths[mount] = self._clock.monotonic()
        for program in self._programs:
            program.has_ended |= program.mount == mount

    async def _pause_idle_mount(self) -> None:
        """All programs rest. Then the last writer's machine is paused, and must lose nothing."""
        history, rest_s = self._stage.history, 2 * IDLE_S + 2
        self._stage.rests_until = self._clock.monotonic() + rest_s
        await self._clock.sleep(rest_s - LOOK_S)
        changes = [c for c in history.calls if c.act in CHANGES and c.mount not in history.losses]
        if not changes:
            return
        last, began = max(changes, key=lambda call: call.ended), self._clock.monotonic()
        mount = last.mount
        if last.ended > began - 2 * IDLE_S:  # an earlier fault has delayed it, so it is not idle
            history.losses[mount] = began
        self._world.pause(_node(mount))
        await self._clock.sleep(CUT_OFF_S)
        self._world.resume(_node(mount))
        history.stops.append(Stop(mount, began, self._clock.monotonic() + AWAKE_S))

    async def _take_snapshot(self) -> None:
        async with self._cluster.client("operator") as client:
            try:
                await sim_snapshots.take(client, b"amid the work")
            except Failure:
                if not self._stage.history.losses:  # a lost mount cannot write its data out
                    raise


def _node(mount: int) -> str:
    return f"mount-{mount}"
