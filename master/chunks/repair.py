"""Repairs chunks, so that each has as many replicas as it should, on the right servers.

At each interval this classifies the replica sets (`repair_queue`) and looks for the affected
chunks. Chunks with notes on their replicas are checked one by one. Rebalancing begins when nothing
else waits. Each job is one step (`repair_plan`, `repair_steps`), after which the chunk is
classified again. Chunks whose replicas may differ are left to `resync` first. No step is planned
before every ready member has reported the chunk (`early_reports`).

`work_queue` orders the jobs, limits their number and delays those that fail. `repair_throttle`
limits their rate. All this is in memory: a new leader starts from the replicated state alone.
"""

import logging
from collections import Counter, deque
from collections.abc import Callable, Collection, Iterable, Mapping
from contextlib import suppress
from dataclasses import dataclass, replace
from functools import partial
from math import inf

import trio

from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.chunks import ReplicaState
from dfs.rules.chunk.handles import is_of_pack, is_piece
from dfs.rules.chunk.redundancy import Redundancy
from dfs.rules.namespace import queries as namespace
from master.callbacks import required
from master.chunks.copysets import SMALL_CLUSTER
from master.chunks.fleet import Fleet, FleetWatch, ServerView
from master.chunks.repair_plan import (
    UNBOUNDED,
    Copy,
    Needs,
    Pause,
    Remove,
    RepairClass,
    Shift,
    choose_target,
    classify,
    ends_of_copy,
    find_shifts,
    is_taken,
    plan,
    shift_for,
    sources_of,
)
from master.chunks.repair_queue import (
    Assessment,
    ChunkWalk,
    PendingMoves,
    is_repairable,
    is_repairable_set,
    is_sound,
    judge,
    set_key,
)
from master.chunks.repair_steps import RepairSteps
from master.chunks.repair_throttle import RepairThrottle
from master.chunks.resync import Resync
from master.chunks.servers import Chunkservers
from master.chunks.sound_sets import SoundSets
from master.chunks.work_queue import Answer, Blocked, Group, Start, WorkKind
from master.shared import Shared
from master.state import queries
from master.state.packs import pack_rows, storage_classes
from master.state.records import Chunk

log = logging.getLogger(__name__)

NS = 1_000_000_000
SLICES = 4  # slices of the walk between two checks for other work
BUSY_S = 0.02  # pause between them
FRUITLESS_MAX = 5  # doublings of the pause after walks that found no work
UNSEEN_AT_ONCE = 128
UNSEEN_S = 0.25  # seconds between two checks of chunks with notes
SETS_AT_ONCE = 512  # replica sets classified before other tasks run
_SEARCHED_SERVERS = 4096  # in one round of rebalancing on copysets; all are searched for each chunk


@dataclass(slots=True)
class Job:
    """One step in progress."""

    kind: RepairClass
    step: Copy | Remove
    size_bytes: int


class Repair:
    """The leader's repair of the whole cluster."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers, resync: Resync) -> None:
        self._env, self._tables, self._limits = shared.env, shared.tables, shared.limits
        self._raft = shared.raft
        self._notes, self._resync = chunkservers.notes, resync
        self._missing_replicas = chunkservers.missing_replicas
        self._steps = RepairSteps(shared, chunkservers, resync)
        self._fleet = FleetWatch(shared, chunkservers)
        self._began = self._now()
        self._scaled = resync.queue.repair_limits
        self.throttle = RepairThrottle(self._limits, self._began, self._scaled)
        self._sound = SoundSets(self._tables)
        self.assessment = Assessment()
        self.running: dict[int, Job] = {}
        self._queue = resync.queue
        self._work = self._queue.owner(self._turn)
        self._chunks = ChunkWalk(self._tables)
        self._leaving = PendingMoves(self._limits)
        self._unseen: deque[int] = deque()  # chunks to check that the walk would not find
        self._unseen_at = 0.0  # when to go on with them, even if enough work waits
        self._sizes = (0, 0)  # chunks seen, their bytes
        self._assessed_at = 0.0
        self._walk_at = 0.0  # when to begin another walk, or go on with one
        # whether work was begun; walks in a row without any
        self._found, self._fruitless = False, 0
        self._wake = trio.Event()
        # Pieces of coded packs are left to `master.packs.rebuilding`, which sets these.
        self.move_piece: Callable[[int, int], bool] = required(lambda _handle, _target: False)
        self.cancel_piece_moves: Callable[[int], None] = required(lambda _server: None)
        self.pieces = Counter[WorkKind]()
        self.stranded_pieces = 0
        resync.on_changed = self.look_at

    # -- events and queries from the rest of the leader

    def wake(self) -> None:
        """Classify the replica sets again, since a change may have made repairs necessary."""
        self._assessed_at = self._walk_at = 0.0
        self._fruitless = 0
        self._queue.resume()
        self._wake.set()

    def look_at(self, handle: int) -> None:
        """This chunk's replicas have changed, in a way that its set does not show."""
        if self._notes.of(handle) or self._leaving.of(handle, self._now()):
            self._enqueue(handle, self.views())

    def move_away(self, handle: int, servers: tuple[int, ...], *, hurried: bool = False) -> bool:
        """Ask to move the chunk off these servers. Returns False if too many such requests wait."""
        if is_piece(handle):
            return self.move_piece(handle, 0)
        noted = self._leaving.note(handle, servers, self._now(), hurried=hurried)
        if noted:
            self._enqueue(handle, self.views())
        return noted

    def moved(self, handle: int, servers: tuple[int, ...], size_bytes: int) -> None:
        """Count a piece that has left these servers, and was written elsewhere."""
        self._fleet.outflows.note(handle, servers, size_bytes)
        self.throttle.copied(self._now(), size_bytes)
        self._wake.set()

    def cancel_moves(self, server: int) -> None:
        """Cancel the moves off that server, whose disks are no longer drained."""
        self._leaving.cancel_moves(server)
        self.cancel_piece_moves(server)

    def has_space_elsewhere(
        self, handle: int, servers: tuple[int, ...], *, relieved: Collection[int] = ()
    ) -> bool:
        """Whether a server without a replica of the chunk could replace these, or one has done so.

        Servers that the chunk has just left do not count, unless they have been `relieved` since:
        they may have been full as well.
        """
        found, fleet = self._find(handle), self.views()
        if found is None:
            return True  # it is gone, as its writer will find out
        needs = self._needs(*found)
        others = [s for s in needs.servers if s not in servers and s in fleet and fleet[s].takes]
        if others and not needs.redundancy.is_endangered(len(others)):
            return True  # the writer has not seen the new set yet
        recent = self._just_left(self._dropped(handle, fleet))
        doubted = [s for s in (*needs.avoid, *recent) if s not in relieved]
        needs = replace(needs, leaving=servers, avoid=doubted)
        return choose_target(needs, (), fleet, UNBOUNDED) is not None

    def mean_size_bytes(self, default: int = CHUNK_BYTES) -> int:
        """The mean size of the chunks seen so far."""
        chunks, total = self._sizes
        return total // chunks if chunks else default

    def leaving(self) -> int:
        """The number of chunks that have to leave a server."""
        return len(self._leaving)

    def stranded(self) -> int:
        """The number of leaving chunks without a destination; 0 while others can move."""
        return self._leaving.stranded()

    def views(self, copies: Mapping[int, int] | None = None) -> Fleet:
        """The servers as they will be once the jobs in progress are done. Updates the limits."""
        fleet = self._fleet.views(copies or {}, self._queue.coming_bytes())
        self._scaled.disks = {view.id: view.disks for view in fleet.values() if view.ready}
        return fleet

    def copies(self) -> dict[int, int]:
        """Copies in progress, by server."""
        return self._queue.load(Group.REPAIR)

    def rate_of_one(self, kind: WorkKind, reads: int = 1) -> int:
        """The bytes per second of one copy, if the maximum number is running; 0: no limit."""
        allowed = self.throttle.allowed(endangered=kind is WorkKind.ENDANGERED, reads=reads)
        slots = self._scaled.slots()
        if kind is WorkKind.REBALANCING:
            slots = self._limits.rebalance_copies_at_once
            bound = self._limits.rebalance_bytes_per_s
            allowed = min(allowed, bound) if allowed else bound
        return max(BLOCK_BYTES, allowed // slots) if allowed else 0

    # -- looking for work

    async def run(self) -> None:
        """Look for work until cancelled."""
        while True:
            self._wake = trio.Event()
            pause_s = self._limits.repair_interval_s
            if self._queue.may_work():
                pause_s = await self._round()
            await self._env.clock.wait(self._wake, pause_s)

    async def _round(self) -> float:
        """Classify, and look for chunks. Returns how long to pause."""
        now, interval_s = self._now(), self._limits.repair_interval_s
        if now - self._assessed_at >= interval_s:
            self._fleet.outflows.age(now)
            for view in self._fleet.views({}, {}).values():
                if not view.ready:
                    self.throttle.forget(view.id)
            await self._assess()
            self._assessed_at = now
        walking = bool(self.assessment.actionable) and now >= self._walk_at
        if walking and self._work.waiting() < self._scaled.changes_at_once():
            await self._walk()
        await self._rebalance()
        self._look_at_unseen()
        for kind in map(WorkKind, RepairClass):
            known = self.assessment.counts.get(RepairClass(kind), 0)
            self._work.report(kind, known - self._work.count(kind))
        if walking and self._walk_at <= now:
            return BUSY_S
        return min(interval_s, UNSEEN_S) if self._unseen else interval_s

    def _sets(self, fleet: Fleet) -> list[tuple[Redundancy, tuple[int, ...], int]]:
        """The replica sets that may need repair."""
        noted = self._missing_replicas.known()
        sets = self._sound.others(fleet, self._limits.chunk_replicas, noted)
        return [each for each in sets if is_repairable_set(*each[:2])]

    async def _assess(self) -> None:
        fleet, assessment = self.views(), Assessment()
        sets, wanted = self._sets(fleet), self._limits.chunk_replicas
        if any(redundancy != redundancy.raised(wanted) for redundancy, _, _ in sets):
            await self._raise_copies()
            sets = self._sets(fleet)
        for begin in range(0, len(sets), SETS_AT_ONCE):
            for holders, chunks in self._missing_replicas.apply(sets[begin : begin + SETS_AT_ONCE]):
                if is_sound(holders, wanted, fleet):
                    self._sound.add(holders)
                else:
                    judge(assessment, holders, chunks, fleet)
            await trio.lowlevel.checkpoint()
        if assessment.actionable != self.assessment.actionable:
            self._walk_at, self._fruitless = 0.0, 0
        self.assessment = assessment

    async def _raise_copies(self) -> None:
        try:
            await self._steps.raise_copies()
        except Failure as error:
            log.info("%s: chunks wait for more copies: %s", self._env.name, error.message)

    async def _walk(self) -> None:
        """Look for chunks to repair, a few slices at a time.

        A whole walk that started no job is repeated after a pause that doubles, since the remaining
        chunks are in backoff or wait for a server.
        """
        for _ in range(SLICES):
            page = self._chunks.next_page(self._limits.repair_scan_chunks)
            for chunk in page:
                if kind := self.assessment.actionable.get(set_key(chunk)):
                    self._work.add(WorkKind(kind), chunk.handle)
            if len(page) < self._limits.repair_scan_chunks:
                self._fruitless = 0 if self._found else min(self._fruitless + 1, FRUITLESS_MAX)
                pause_s = self._limits.repair_interval_s * 2.0**self._fruitless
                self._walk_at, self._found = self._now() + pause_s, False
                return
            await trio.lowlevel.checkpoint()

    def _look_at_unseen(self) -> None:
        """Check some of the chunks whose problems their replica sets do not show."""
        has_enough = self._work.waiting() >= self._scaled.changes_at_once()
        if has_enough and self._now() < self._unseen_at:
            return
        self._unseen_at = self._now() + UNSEEN_S
        fleet = self.views()
        for _ in range(min(len(self._unseen), UNSEEN_AT_ONCE)):
            handle = self._unseen.popleft()
            chunk = queries.readable_chunk(self._tables, handle)
            if chunk is not None and is_repairable(chunk):
                self._missing_replicas.see(chunk, self._notes.of(handle))
            self._enqueue(handle, fleet)
        if not self._unseen:
            self._missing_replicas.end_round()
            self._unseen.extend(dict.fromkeys(self._notes.chunks() + self._leaving.chunks()))

    def _enqueue(self, handle: int, fleet: Fleet) -> None:
        """Queue a single chunk if it needs repair."""
        if kind := self._kind_of(handle, fleet):
            self._work.add(kind, handle)

    def _kind_of(self, handle: int, fleet: Fleet) -> WorkKind | None:
        found = self._find(handle)
        kind = self._judge(found[0], self._needs(*found), fleet) if found is not None else None
        if kind is None:
            self._leaving.forget(handle)
        return None if kind is None else WorkKind(kind)

    def _judge(self, chunk: Chunk, needs: Needs, fleet: Fleet) -> RepairClass | None:
        """The class of a single chunk. It is not urgent once it has left the servers it had to."""
        kind = classify(needs, fleet)
        hurried = needs.leaving and self._leaving.is_urgent(chunk.handle, self._now())
        return RepairClass.ENDANGERED if kind is not None and hurried else kind

    # -- one chunk

    def _find(self, handle: int) -> tuple[Chunk, int] | None:
        """The chunk and its approximate size in bytes; None if it is not repair's business."""
        chunk = queries.readable_chunk(self._tables, handle)
        if chunk is None or not is_repairable(chunk):
            return None
        if is_of_pack(handle):
            pack = pack_rows.find(self._tables, chunk.inode)
            end = pack.body.length_bytes if pack is not None else 0
        else:
            inode = namespace.find_inode(self._tables, chunk.inode)
            end = inode.size_bytes if inode is not None else 0
        size = max(BLOCK_BYTES, min(CHUNK_BYTES, end - chunk.index * CHUNK_BYTES))
        self._sizes = (self._sizes[0] + 1, self._sizes[1] + size)
        return chunk, size

    def _needs(self, chunk: Chunk, size_bytes: int) -> Needs:
        missing, behind, notes = [], [], self._notes.of(chunk.handle)
        for server, note in notes.items():
            if note.version == 0 or note.state == ReplicaState.JOINING:
                missing.append(server)
            elif note.version != chunk.version or note.state == ReplicaState.LOST:
                behind.append(server)
        leaving = self._leaving.of(chunk.handle, self._now())
        return Needs(
            chunk.redundancy,
            chunk.servers,
            size_bytes,
            missing=missing if not chunk.fresh else (),
            disk_failed=[server for server in missing if notes[server].disk_failed],
            behind=behind,
            # A dropped server may rejoin, but only after `repair_rejoin_s`.
            leaving=[s for s in leaving if s in chunk.servers],
            avoid=self._work.avoided(chunk.handle),
            tier=self._tier_of(chunk),
        )

    def _tier_of(self, chunk: Chunk) -> str:
        """The tier of a body's class. Damaged records must not stop its repair."""
        with suppress(Failure):
            if is_of_pack(chunk.handle) and (pack := pack_rows.find(self._tables, chunk.inode)):
                one = storage_classes.find(self._tables, pack.storage_class)
                return one.tier if one else ""
        return ""

    def _dropped(self, handle: int, fleet: Fleet) -> dict[int, float]:
        """The dropped servers that still have their replica, with the seconds since the drop.

        A time in the future comes from a wrong wall clock, and counts as long ago.
        """
        now_ns = self._raft.clock.now_ns()
        noted = {s: queries.deletion_noted(self._tables, s, handle) for s in fleet}
        ages_s = {s: (now_ns - at) / NS for s, at in noted.items() if at is not None}
        return {s: age_s if age_s >= 0 else inf for s, age_s in ages_s.items()}

    def _just_left(self, dropped: Mapping[int, float]) -> list[int]:
        """The dropped servers that may not rejoin yet: they were dropped for a reason."""
        return [s for s, age_s in dropped.items() if age_s < self._limits.repair_rejoin_s]

    def _plan(
        self, kind: RepairClass, needs: Needs, handle: int, fleet: Fleet
    ) -> Copy | Remove | Pause | Blocked | None:
        """The next step, taking recently dropped servers into account.

        Such a server may not rejoin for `repair_rejoin_s`. After that, updating its replica is
        preferred to a new copy, so it is waited for like a dead member. An endangered chunk waits
        for nobody.
        """
        limits, dropped = self._limits, self._dropped(handle, fleet)
        recent = self._just_left(dropped)
        away = [s for s, age_s in dropped.items() if self._is_awaited(fleet[s], age_s)]
        if kind == RepairClass.UNDER_REPLICATED and (recent or away):
            return Pause.LATER
        needs = replace(needs, stale=tuple(dropped))
        spared = replace(needs, avoid=(*needs.avoid, *recent))
        step = plan(spared, fleet, limits.copies_per_server)
        anybody = replace(needs, avoid=())
        if step is None and spared.avoid:
            step = plan(anybody, fleet, limits.copies_per_server)
        if step is None and plan(anybody, fleet, UNBOUNDED) is not None:
            return Blocked(*ends_of_copy(anybody, fleet))
        return step

    def _is_awaited(self, view: ServerView, age_s: float) -> bool:
        """Whether to wait for a server whose replica was dropped that long ago."""
        soon = not view.ready and age_s < self._limits.repair_grace_s
        return not (view.lost or view.draining) and (view.excused or soon)

    # -- jobs

    def _turn(self, queued_as: WorkKind, handle: int) -> Answer:
        """The chunk's next step, if it has one."""
        found, interval_s = self._find(handle), self._limits.repair_interval_s
        if found is None:
            return None
        chunk, size = found
        if not self._resync.is_resynced(handle, chunk.version):
            self._leave_for(handle, interval_s / 4)
            return None
        if self._resync.early_reports.to_ask(chunk):
            return Start((), partial(self._ask_first, queued_as, chunk))
        fleet, needs = self.views(self.copies()), self._needs(chunk, size)
        kind = self._judge(chunk, needs, fleet)
        if kind is None:  # it is repaired already, or no live server has it
            return self._shift(chunk, size, fleet) if queued_as is WorkKind.REBALANCING else None
        step = self._plan(kind, needs, handle, fleet)
        if step is None and self._may_stay(handle, needs, fleet):
            self._leaving.forget(handle)
            return self._turn(queued_as, handle)
        self._leaving.strand(handle, stranded=step is None)
        if step is None:
            self._work.back_off(handle, kind=WorkKind(kind))
        elif isinstance(step, Pause):
            self._leave_for(handle, interval_s)
        else:
            return step if isinstance(step, Blocked) else self._start(Job(kind, step, size), chunk)
        return None

    async def _ask_first(self, kind: WorkKind, chunk: Chunk) -> None:
        await self._resync.early_reports.ask(chunk)
        self._work.schedule(kind, chunk.handle)

    def _leave_for(self, handle: int, pause_s: float) -> None:
        """Leave the chunk until it is found again. One that has failed stays, with its backoff."""
        if self._work.failures(handle):
            self._work.back_off(handle, at_most_s=pause_s, failed=False)

    def _may_stay(self, handle: int, needs: Needs, fleet: Fleet) -> bool:
        """Whether the servers that failed a writer are back. If not, the writer will say so."""
        are_back = all(server in fleet and fleet[server].takes for server in needs.leaving)
        return are_back and self._leaving.is_urgent(handle, self._now())

    def _start(self, job: Job, chunk: Chunk) -> Start:
        step = job.step
        servers = (step.target, step.sources[0]) if isinstance(step, Copy) else ()
        return Start(servers, partial(self._run, job, chunk), job.size_bytes, WorkKind(job.kind))

    async def _run(self, job: Job, chunk: Chunk) -> None:
        handle = chunk.handle
        self.running[handle], self._found = job, True
        if job.kind == RepairClass.REBALANCING:
            self._wake.set()  # there may be a slot for another one
        done = False
        try:
            if done := await self._carry_out(job, chunk):
                self._work.forget_failures(handle)
            else:
                self._rest_after(job, handle, overtaken=isinstance(job.step, Remove))
        except Failure as error:
            self._failed(chunk, job, error)
        finally:
            del self.running[handle]
        kind = self._kind_of(handle, self.views())
        if kind is not None and (done or kind < job.kind):
            self._work.schedule(kind, handle)
        self._wake.set()

    def _failed(self, chunk: Chunk, job: Job, error: Failure) -> None:
        overtaken = error.code is Code.STALE_VERSION or self._is_obsolete(chunk, job.step)
        level = logging.INFO if overtaken else logging.WARNING
        text = "%s: repair of chunk %x (%s) failed: %s"
        log.log(level, text, self._env.name, chunk.handle, job.kind.label, error.message)
        self._rest_after(job, chunk.handle, overtaken=overtaken)

    def _is_obsolete(self, chunk: Chunk, step: Copy | Remove) -> bool:
        """Whether the replica set has changed meanwhile, so that the plan is obsolete."""
        now = queries.readable_chunk(self._tables, chunk.handle)
        if now is None:
            return True
        return now.version != chunk.version and not is_taken(step, now.servers)

    def _rest_after(self, job: Job, handle: int, *, overtaken: bool) -> None:
        if overtaken:
            shorter = 4 if job.kind == RepairClass.ENDANGERED else 1
            pause_s = self._limits.repair_interval_s / shorter
            self._work.back_off(handle, at_most_s=pause_s, failed=False)
        else:
            avoid = job.step.target if isinstance(job.step, Copy) else None
            self._work.back_off(handle, avoid=avoid)

    async def _carry_out(self, job: Job, chunk: Chunk) -> bool:
        step = job.step
        if isinstance(step, Remove):
            done = await self._steps.remove(chunk, step)
            if done:
                self._fleet.outflows.note(chunk.handle, step.servers, job.size_bytes)
                self._log_done(chunk, job, f"without chunkserver {_list(step.servers)}")
            return done
        rate = self.rate_of_one(WorkKind(job.kind))
        done = await self._steps.copy(chunk, step, job.size_bytes, rate)
        if done:
            self.throttle.copied(self._now(), job.size_bytes)
            self._log_done(chunk, job, f"copied to chunkserver {step.target}")
        return done

    def _log_done(self, chunk: Chunk, job: Job, what: str) -> None:
        log.info("%s: chunk %x %s (%s)", self._env.name, chunk.handle, what, job.kind.label)

    # -- rebalancing

    async def _rebalance(self) -> None:
        """Queue a chunk of the next page that can move from its tier's fullest server.

        This waits until the servers' figures include the moves of an earlier leader.
        """
        limits, kind = self._limits, WorkKind.REBALANCING
        is_early = self._now() - self._began < limits.deletion_grace_s + limits.server_timeout_s
        if is_early or self._queue.waiting(Group.REPAIR) or not self._queue.has_slot(kind):
            return
        fleet = self.views(self.copies())
        shifts, chunks = self._find_shifts(fleet), limits.repair_scan_chunks
        if on_copysets := any(shift.tier_size > SMALL_CLUSTER for shift in shifts):
            chunks = min(chunks, 1 + _SEARCHED_SERVERS // len(fleet))
        for chunk in self._chunks.next_page(chunks) if shifts else ():
            if any(self._queue_shift(chunk, shift, fleet) for shift in shifts):
                return
            if on_copysets:
                await trio.lowlevel.checkpoint()

    def _queue_shift(self, chunk: Chunk, shift: Shift, fleet: Fleet) -> bool:
        if chunk.redundancy.is_piece:
            return shift.source in chunk.servers and self.move_piece(chunk.handle, shift.target)
        if shift.source not in chunk.servers and shift.tier_size <= SMALL_CLUSTER:
            return False
        may_move = is_repairable(chunk) and self._shift_for(chunk, shift, fleet) is not None
        return may_move and self._work.add(WorkKind.REBALANCING, chunk.handle)

    def _shift_for(self, chunk: Chunk, shift: Shift, fleet: Fleet) -> Shift | None:
        needs = Needs(chunk.redundancy, chunk.servers, CHUNK_BYTES, tier=self._tier_of(chunk))
        return shift_for(shift, needs, fleet, self._limits.rebalance_band)

    def _find_shifts(self, fleet: Fleet) -> list[Shift]:
        if self.assessment.possible:
            return []
        return find_shifts(fleet, self.mean_size_bytes(), self._limits.rebalance_band)

    def _shift(self, chunk: Chunk, size_bytes: int, fleet: Fleet) -> Start | None:
        """The chunk's copy to the emptiest server, if that is still right."""
        shifts = (self._shift_for(chunk, shift, fleet) for shift in self._find_shifts(fleet))
        shift = next(filter(None, shifts), None)
        if shift is None:
            return None
        step = Copy(shift.target, sources_of(fleet[s] for s in chunk.servers if fleet[s].ready))
        job = Job(RepairClass.REBALANCING, step, size_bytes)
        return self._start(job, chunk) if step.sources else None

    def _now(self) -> float:
        return self._env.clock.boottime()


def _list(servers: Iterable[int]) -> str:
    return ", ".join(map(str, servers))
