"""Finds the chunks that are due, and has them packed or unpacked.

A walk through the chunks fills a bounded list for each class, and waits while that is full. A job
takes chunks from the list, in the order of their files. A class has one job at a time, which
deduplicates best; a long list gets more. A chunk that fails is tried again a few times, at last
without sharing any segment, and then left to the next walk. The walk passes over chunks for which a
job would not pay (`costs.prospects`).

Unpacking makes ordinary replicas from the recipe, and then drops the recipe. A rewrite frees the
dead blocks of a chunk that keeps its replicas, by packing and unpacking it (`costs.dead_blocks`).
"""

import logging
from collections.abc import Awaitable, Callable, Iterable, Iterator, Sequence
from dataclasses import dataclass
from functools import cache, partial
from itertools import islice

import msgspec

from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.classes import NEVER, StorageClass
from dfs.messages.common import Done
from dfs.messages.metadata import ChunkLocation
from dfs.messages.packs import (
    PACKS_PER_JOB,
    FindSimilar,
    LeftOut,
    PackChunks,
    Packed,
    PackedChunk,
    ReportBusy,
    UnpackChunk,
    VerifyBodies,
)
from dfs.net.rpc import Handlers, Request
from dfs.net.rpc.codec import encode
from master.callbacks import required
from master.chunks.resync import Resync
from master.chunks.servers import Chunkservers
from master.chunks.work_queue import Start, WorkKind
from master.packs.census import Goal, Rules, chunks_after, plain_bytes
from master.packs.costs.dead_blocks import WORTHWHILE_SHARE, DeadBlocks, Rewrite
from master.packs.costs.prospects import Prospects
from master.packs.costs.replica_shapes import ReplicaShapes
from master.packs.following import Followed, follow
from master.packs.jobs import Job, Jobs
from master.packs.similar import Similar
from master.packs.walks import Repeated, interval_s, walk
from master.shared import Shared
from master.state import queries
from master.state.chunks import chunkmap
from master.state.packs import storage_classes
from master.state.packs.pack_commands import (
    BeginUnpacking,
    CommitPacked,
    CommitUnpacked,
    CutTail,
    NoteBusy,
)
from master.state.packs.packing import may_pack
from master.state.records import Chunk

log = logging.getLogger(__name__)

JOB_CHUNKS, JOB_BYTES = 1024, 1 << 30
DUE_MAX = 8 * JOB_CHUNKS  # of one class
MORE_JOBS_BYTES = 4 * JOB_BYTES  # in a class's list, from which on it gets more jobs
COMMITTED_AT_ONCE = 128  # chunks
ALONE_AFTER, GIVEN_UP_AFTER = 2, 4  # failures of a chunk
ASKED_S = 10.0  # for so long a request to pack everything holds, unless it is repeated
WAIT_S = 0.25
_REWRITE_FREE_SHARE = 0.05  # of the capacity; with less, a chunk might not be unpacked again
_LARGE_BASE_SHARE = (
    0.25  # of an overlay's data; waiting for smaller ones would make many small packs
)


@dataclass(slots=True)
class _Due:
    size_bytes: int
    is_asked: bool
    failures: int = 0
    at: float = 0.0  # monotonic; not before
    is_running: bool = False
    rewrite: Rewrite | None = None  # then it is packed whatever its class and its use say


def _waits_for_base(chunk: Chunk, due: dict[int, _Due]) -> bool:
    """Whether a large base is packed first. The overlay can then take over its segments."""
    size_bytes = due[chunk.handle].size_bytes + chunk.borrowed.bit_count() * BLOCK_BYTES
    return any(
        handle in due and blocks.bit_count() * BLOCK_BYTES > _LARGE_BASE_SHARE * size_bytes
        for handle, blocks in chunk.bases
    )


class Packer:
    """The packing of one leadership."""

    def __init__(
        self,
        shared: Shared,
        chunkservers: Chunkservers,
        resync: Resync,
        jobs: Jobs,
        shapes: ReplicaShapes,
    ) -> None:
        self._shared, self._env, self._tables = shared, shared.env, shared.tables
        self._limits, self._meter = shared.limits, shared.meter
        self._chunkservers, self._resync, self._jobs = chunkservers, resync, jobs
        self._shapes = shapes
        self._rewrites_from = 0  # the handle at which the next walk looks for dead blocks
        self._has_space_to_rewrite = False  # when rewrites were last asked for
        self._due: dict[int, dict[int, _Due]] = {}  # by class and handle
        self._given_up: dict[int, int] = {}  # by class: the last chunk left to the next walk
        self._packing = jobs.queue.owner(self._turn_to_pack)  # keys: class, and which of its jobs
        self._unpacking = jobs.queue.owner(self._turn_to_unpack)
        self._similar = Similar(shared.tables, jobs, self._is_alone)
        self.finding = Repeated(shared.env, self._find, partial(interval_s, shared), "due-chunks")
        self._asked = 0, 0.0  # all chunks below a handle, until a time
        self.done = 0, 0  # chunks that were packed or unpacked, and their bytes
        self.on_committed: Callable[[], None] = required(lambda: None)
        self.followed = Followed()  # by the last walk
        self.on_followed: Callable[[Followed], Awaitable[None]] | None = None

    def handlers(self) -> Handlers:
        return {FindSimilar: self._similar.find, ReportBusy: self._busy}

    # -- finding chunks

    def ask_for_all(self, below: int) -> bool:
        """An operator wants all chunks below that handle in their form now.

        Returns whether that was known, and jobs are at work.
        """
        is_at_work = any(self._due.values()) or self._unpacking.count(WorkKind.UNPACKING) > 0
        is_at_work = is_at_work and below <= self.asked_below()
        self._asked = max(below, self.asked_below()), self._now() + ASKED_S
        if not is_at_work:
            self.finding.wake()
        return is_at_work

    def end_asking(self) -> None:
        """All is as the operator wanted it, so age and use count again."""
        self._asked = 0, 0.0

    def asked_below(self) -> int:
        return self._asked[0] if self._now() < self._asked[1] else 0

    def ask_for(self, chunks: Iterable[Chunk]) -> list[Chunk]:
        """An operator wants these chunks in their form now. Returns those that lack it."""
        rules = Rules(self._shared)
        lacking = [chunk for chunk in chunks if self._consider(rules, chunk, is_asked=True)]
        self._queue_jobs()
        return lacking

    def ask_to_rewrite(self, rewrites: Iterable[Rewrite]) -> list[Rewrite]:
        """Have the dead blocks of these chunks freed. Returns the rewrites that are not over."""
        rules, (total, free) = Rules(self._shared), self._chunkservers.space()
        self._has_space_to_rewrite = free >= _REWRITE_FREE_SHARE * total
        pending = [one for one in rewrites if self._consider_rewrite(rules, one)]
        self._queue_jobs()
        return pending

    def _consider_rewrite(self, rules: Rules, rewrite: Rewrite) -> bool:
        chunk = queries.readable_chunk(self._tables, rewrite.handle)
        if chunk is None:
            return False
        if not self._may_rewrite(rules, chunk, rewrite):
            return bool(chunk.packing and self._consider(rules, chunk, is_asked=False))
        if waiting := self._make_due(chunk, is_asked=False):
            waiting.rewrite = rewrite
        return True

    def _may_rewrite(self, rules: Rules, chunk: Chunk, rewrite: Rewrite | None) -> bool:
        if rewrite is None or rewrite.version != chunk.version or chunk.handle >= rules.frontier:
            return False
        return self._has_space_to_rewrite and may_pack(self._tables, chunk, chunk.storage_class)

    def recheck_failure(self, number: int) -> None:
        """Walk early if the chunk that could not be packed has left that class, or is deleted."""
        if number not in self._given_up:
            return
        chunk = queries.readable_chunk(self._tables, self._given_up[number])
        if chunk is None or chunk.storage_class != number:
            del self._given_up[number]
            self.finding.wake()

    async def _find(self) -> None:
        rules = Rules(self._shared)
        prospects = Prospects(self._shared, rules)
        dead = DeadBlocks(self._shared, self._shapes, prospects.is_settled, self._rewrites_from)
        wanted: set[tuple[int, Goal | None]] = set()  # with the number of a class

        async def visit(value: bytes) -> None:
            chunk = Chunk.decode(value)
            is_asked = chunk.handle < self.asked_below()
            if not is_asked and prospects.postpones(chunk):
                return
            goal = self._consider(rules, chunk, is_asked=is_asked)
            wanted.add((chunk.storage_class, goal))
            while goal and self._is_full(goal, chunk.storage_class):
                self._queue_jobs()
                await self._env.clock.sleep(WAIT_S)

        if rules.classes and rules.frontier:
            observers = prospects.note, dead.note
            self.followed = await follow(self._shared, self._jobs, observers=observers)
            if self.on_followed is not None:
                await self.on_followed(self.followed)
            await walk(self._env, partial(chunks_after, self._tables), visit)
            self._queue_jobs()
            self.ask_to_rewrite(await dead.rewrites(WORTHWHILE_SHARE, prospects.needs_no_rewrite))
            self._rewrites_from = dead.next_first
        for number in rules.classes:
            for goal in Goal:  # a chunk that has failed may be gone, or stay as it is
                if (number, goal) not in wanted and not self._due.get(number):
                    self._jobs.succeeded(number, goal.name)
                    self._given_up.pop(number, None)

    def _consider(self, rules: Rules, chunk: Chunk, *, is_asked: bool) -> Goal | None:
        goal = rules.goal(chunk, is_asked=is_asked)
        if goal is Goal.UNPACK:
            waiting = self._due.get(chunk.storage_class, {}).get(chunk.handle)
            if waiting is None or not waiting.is_running:  # its job may still cut its tail
                self._unpacking.add(WorkKind.UNPACKING, chunk.handle)
        elif goal is Goal.PACK:
            self._make_due(chunk, is_asked=is_asked)
        return goal

    def _make_due(self, chunk: Chunk, *, is_asked: bool) -> _Due | None:
        """Return the chunk's entry in the list of its class; None if the list is full."""
        due = self._due.setdefault(chunk.storage_class, {})
        if chunk.handle not in due and len(due) < DUE_MAX:
            due[chunk.handle] = _Due(plain_bytes(self._tables, chunk), is_asked)
        return due.get(chunk.handle)

    def _is_full(self, goal: Goal, number: int) -> bool:
        """Whether the walk has to wait. It does not wait for a class whose jobs fail."""
        if goal is Goal.UNPACK:
            is_full = self._jobs.queue.is_full(WorkKind.UNPACKING)
        else:
            is_full = len(self._due.get(number, ())) >= DUE_MAX
        return is_full and not self._jobs.problem(number, goal.name)

    def _queue_jobs(self) -> None:
        unqueued = 0
        for number, due in self._due.items():
            size = sum(waiting.size_bytes for waiting in due.values())
            is_long = len(due) > DUE_MAX - 2 * JOB_CHUNKS or size >= MORE_JOBS_BYTES
            for which in range(self._limits.pack_jobs_at_once if is_long else bool(due)):
                self._packing.add(WorkKind.PACKING, (number, which))
            unqueued += max(len(due) // JOB_CHUNKS, size // JOB_BYTES)
        self._packing.report(WorkKind.PACKING, unqueued)

    async def _busy(self, request: Request) -> Done:
        """Note each busy chunk a few times within `quiet_s`, if its class would pack it."""
        rules, busy = Rules(self._shared), []
        for handle in request.message.handles:
            chunk = queries.readable_chunk(self._tables, handle)
            storage_class = None if chunk is None else rules.classes.get(chunk.storage_class)
            is_noted = chunk is None or rules.now_s < chunk.busy_s + self._limits.quiet_s / 8
            if storage_class is not None and storage_class.after_s != NEVER and not is_noted:
                busy.append(handle)
        if busy and self._jobs.queue.may_work():
            await self._jobs.propose(NoteBusy(tuple(busy)))
            for handle in busy:
                if chunk := queries.readable_chunk(self._tables, handle):
                    self._consider(rules, chunk, is_asked=False)
            self._queue_jobs()
        return Done()

    # -- packing

    def _ready(self, number: int) -> Iterator[Chunk]:
        """Yield the chunks of a class that a job can take now, and drop those that need none."""
        rules, due, now = Rules(self._shared), self._due.get(number, {}), self._now()
        for handle, waiting in list(due.items()):
            if waiting.is_running or now < waiting.at:
                continue
            chunk = queries.readable_chunk(self._tables, handle)
            is_ours = chunk is not None and chunk.storage_class == number
            if not (chunk and is_ours and self._is_wanted(rules, chunk, waiting)):
                del due[handle]
            elif _waits_for_base(chunk, due):
                waiting.at = now + WAIT_S
            else:
                yield chunk

    def _is_wanted(self, rules: Rules, chunk: Chunk, waiting: _Due) -> bool:
        is_due = rules.goal(chunk, is_asked=waiting.is_asked) is Goal.PACK
        return is_due or self._may_rewrite(rules, chunk, waiting.rewrite)

    def _turn_to_pack(self, _: WorkKind, key: tuple[int, int]) -> Start | None:
        number = key[0]
        storage_class = storage_classes.find(self._tables, number)
        first = next(self._ready(number), None)
        if storage_class is None or first is None:
            self._go_on(key)
            return None
        with self._jobs.noting(number, Goal.PACK.name):
            if lacking := self._jobs.placing.lacking_key(storage_class):
                needed = f"the key {storage_class.key} of class {storage_class.name}"
                text = f"chunkserver {lacking[0]} lacks {needed}"
                raise Failure(Code.UNAVAILABLE, text)
            self._jobs.placing.must_carry(storage_class)
            worker = self._jobs.worker((storage_class.bucket,), first.servers)
        return Start((worker,), partial(self._pack, key, storage_class, worker))

    def _go_on(self, key: tuple[int, int]) -> None:
        """Plan the next turn of a class's first job. `_queue_jobs` adds the others."""
        due = self._due.get(key[0], {})
        times = [waiting.at for waiting in due.values() if not waiting.is_running]
        if not due and key[0] not in self._given_up:
            self._jobs.succeeded(key[0], Goal.PACK.name)
        if times and not key[1]:
            self._packing.schedule(WorkKind.PACKING, key, min(times) - self._now())

    async def _pack(self, key: tuple[int, int], storage_class: StorageClass, worker: int) -> None:
        due, batch, size = self._due[storage_class.number], list[Chunk](), 0
        for chunk in islice(self._ready(storage_class.number), JOB_CHUNKS):
            size += due[chunk.handle].size_bytes
            if batch and size > JOB_BYTES:
                break
            batch.append(chunk)
            due[chunk.handle].is_running = True
        batch.sort(key=lambda chunk: (chunk.inode, chunk.index, chunk.handle))
        try:
            with (
                self._jobs.noting(storage_class.number, Goal.PACK.name),
                self._jobs.begin(storage_class) as job,
                self._similar.claiming(job),
            ):
                await self._pack_batch(job, worker, batch)
        finally:
            for chunk in batch:
                if chunk.handle in due:
                    due[chunk.handle].is_running = False
                    due[chunk.handle].at = max(due[chunk.handle].at, self._now() + WAIT_S)
        self._packing.forget_failures(key)
        self._go_on(key)
        self._queue_jobs()

    def _locate(self, chunk: Chunk) -> ChunkLocation:
        """The worker reads its own replica, or else the first one. So slow servers come last."""
        location, slow = chunkmap.locate(self._tables, chunk), self._chunkservers.read_last
        replicas = sorted(location.replicas, key=lambda replica: replica.server in slow)
        return msgspec.structs.replace(location, replicas=tuple(replicas))

    async def _pack_batch(self, job: Job, worker: int, batch: Sequence[Chunk]) -> None:
        jobs, storage_class = self._jobs, job.storage_class
        busy = self._staying_busy(storage_class, batch)
        locations = {}
        for chunk in batch:
            try:
                locations[chunk.handle] = self._locate(chunk)
            except Failure as error:  # one lost chunk must not hold up its class
                why = LeftOut(chunk.handle, error.code, error.message)
                self._left_out(storage_class.number, chunk.version, why)
                jobs.failed(storage_class.number, Goal.PACK.name, error.message)
        order = PackChunks(
            job=job.number,
            storage_class=storage_class.number,
            key_digest=storage_class.key_digest,
            first_pack=await jobs.numbers(PACKS_PER_JOB),
            chunks=tuple(locations.values()),
            pack_bytes=self._limits.pack_bytes,
            definition=storage_class,
            uses_frames=True,
            reusable=tuple(self._reusable(storage_class.number, batch)),
        )
        packed: Packed = await jobs.order(worker, order)
        left_out, chunks = packed.left_out, packed.chunks
        if chunks:
            recipes = tuple((locations[c.handle], c.pack, c.item) for c in chunks)
            check = VerifyBodies(tuple(new.place for new in packed.bodies), recipes)
            verified = await jobs.verify(check, worker, (storage_class.bucket,))
            left_out += verified.left_out
            failed = {failure.handle for failure in left_out}
            chunks = tuple(c for c in chunks if verified.is_sealed and c.handle not in failed)
        new = {body.place.body.pack for body in packed.bodies}
        for some in self._commands(chunks):
            older = {pack for chunk in some for pack, _ in chunk.uses} - new
            await jobs.ask_about(sorted(older))
            degraded = {pack for pack in sorted(older) if not jobs.placing.is_whole(pack)}
            some = [c for c in some if degraded.isdisjoint(pack for pack, _ in c.uses)]
            await jobs.commit(job, CommitPacked(storage_class.number, packed.bodies, tuple(some)))
        await self._conclude(storage_class, chunks, busy, dict(packed.unread))
        for failure in left_out:
            self._left_out(storage_class.number, locations[failure.handle].version, failure)
        if left_out:
            jobs.failed(storage_class.number, Goal.PACK.name, left_out[0].message)

    def _reusable(
        self, number: int, batch: Sequence[Chunk]
    ) -> Iterator[tuple[int, tuple[int, ...]]]:
        """Yield chunks, each with the packs of its sources from which it may take over segments."""
        is_whole = cache(self._jobs.placing.is_whole)
        for chunk in batch:
            bases = (queries.readable_chunk(self._tables, base.handle) for base in chunk.bases)
            packings = (one.packing for one in (chunk, *bases) if one and one.packing)
            packs = {n for one in packings if one.storage_class == number for n in one.packs}
            if packs and not self._is_alone(number, chunk.handle):
                yield chunk.handle, tuple(filter(is_whole, sorted(packs)))

    def _commands(self, chunks: Sequence[PackedChunk]) -> Iterator[list[PackedChunk]]:
        """Divide the chunks, so that each part is quick to apply and fits into a log entry."""
        some, size = list[PackedChunk](), 0
        for chunk in chunks:
            some.append(chunk)
            size += len(encode(chunk))
            if (
                len(some) >= COMMITTED_AT_ONCE
                or size > self._shared.config.raft.max_command_bytes // 4
            ):
                yield some
                some, size = [], 0
        if some:
            yield some

    def _staying_busy(self, storage_class: StorageClass, batch: Sequence[Chunk]) -> set[int]:
        """Return the busy chunks that are packed only to free dead blocks. A commit forgets use."""
        rules, busy = Rules(self._shared), set[int]()
        for chunk in batch:
            waiting = self._due[storage_class.number][chunk.handle]
            lenders = chunk.bases if waiting.rewrite else ()
            bases = (queries.readable_chunk(self._tables, base.handle) for base in lenders)
            if not waiting.is_asked and any(map(rules.is_busy, (chunk, *filter(None, bases)))):
                busy.add(chunk.handle)
        return busy

    async def _conclude(
        self,
        storage_class: StorageClass,
        chunks: Sequence[PackedChunk],
        busy: set[int],
        unread_bytes: dict[int, int],
    ) -> None:
        """Take the chunks that the commit has not skipped off the list, and go on with rewrites."""
        due = self._due[storage_class.number]
        committed = [chunk for chunk in chunks if self._is_committed(chunk)]
        for chunk in committed:
            self._chunkservers.notes.drop_chunk(chunk.handle)
        for chunk in committed:
            if (rewrite := due[chunk.handle].rewrite) and rewrite.truncated:
                await self._jobs.propose(
                    CutTail(chunk.handle, rewrite.truncated, chunk.length_bytes)
                )
        if handles := tuple(chunk.handle for chunk in committed if chunk.handle in busy):
            await self._jobs.propose(NoteBusy(handles))
        rules = Rules(self._shared)
        for chunk in committed:
            del due[chunk.handle]
            self._meter.packed_bytes += chunk.plain_bytes - unread_bytes.get(chunk.handle, 0)
            self.done = self.done[0] + 1, self.done[1] + chunk.plain_bytes
            self._jobs.succeeded(storage_class.number, Goal.PACK.name)
            if now := queries.readable_chunk(self._tables, chunk.handle):
                self._consider(rules, now, is_asked=False)
        self.on_committed()

    def _is_committed(self, chunk: PackedChunk) -> bool:
        now = queries.readable_chunk(self._tables, chunk.handle)
        return now is not None and now.packing is not None and now.packing.pack == chunk.pack

    def _left_out(self, number: int, version: int, why: LeftOut) -> None:
        level = logging.WARNING if why.code == Code.CORRUPT else logging.INFO
        log.log(level, "%s: chunk %x is not packed: %s", self._env.name, why.handle, why.message)
        due = self._due[number][why.handle]
        due.failures += 1
        due.at = self._now() + self._jobs.queue.backoff_s(WorkKind.PACKING, due.failures)
        if due.failures >= GIVEN_UP_AFTER:
            del self._due[number][why.handle]
            self._given_up[number] = why.handle
        if why.code == Code.STALE_VERSION:
            self._resync.suspect(why.handle, version)

    def _is_alone(self, number: int, handle: int) -> bool:
        due = self._due.get(number, {}).get(handle)
        return due is not None and due.failures >= ALONE_AFTER

    # -- unpacking

    def _turn_to_unpack(self, _: WorkKind, handle: int) -> Start | None:
        chunk, rules = queries.readable_chunk(self._tables, handle), Rules(self._shared)
        if chunk is None or rules.goal(chunk, is_asked=False) is not Goal.UNPACK:
            return None
        return Start((), partial(self._unpack, chunk, rules.classes[chunk.storage_class]))

    async def _unpack(self, chunk: Chunk, storage_class: StorageClass) -> None:
        jobs, handle, packing = self._jobs, chunk.handle, chunk.packing
        assert packing is not None
        with jobs.noting(storage_class.number, Goal.UNPACK.name), jobs.begin(storage_class) as job:
            [servers] = self._chunkservers.place(1, tuple(jobs.placing.lacking_key(storage_class)))
            wanted = self._limits.chunk_replicas
            if len(servers) < jobs.placing.copies():
                text = f"too few chunkservers can take the {wanted} replicas of a packed chunk"
                raise Failure(Code.UNAVAILABLE, text)
            jobs.hold(job, [(server, handle) for server in servers])
            version = (await jobs.propose(BeginUnpacking(handle, chunk.version, servers))).version
            is_cut = chunk.cut_bytes > 0 and not chunk.has_tail
            order = UnpackChunk(handle, version, packing[:2], is_cut, storage_class.key_digest)
            for server in servers:
                await jobs.order(server, order)
            key_class = storage_classes.key_class(self._tables, storage_class.number)
            await jobs.commit(job, CommitUnpacked(handle, version, servers, wanted, key_class))
        self._meter.unpacked_bytes += packing.plain_bytes
        self.done = self.done[0] + 1, self.done[1] + packing.plain_bytes
        jobs.succeeded(storage_class.number, Goal.UNPACK.name)
        self.on_committed()

    def _now(self) -> float:
        return self._env.clock.monotonic()
