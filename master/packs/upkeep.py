"""Walks through the packs: counts them, and queues those that need a new piece or a new body.

The walk runs at an interval, after changes, and all the time while a piece is in trouble or space
is short. A pack is rewritten

- if it is not in its class's code, tier or bucket;
- if it has a dead item and its class's `erase_within_s` is nearly over, or an operator compacts;
- if it is among the worst while over `dead_fraction` of its class is dead;
- if that much of it is dead and space is short;
- if its code is `auto`, and no server can take a piece that has to move.

Packs are not closed for this. The commit fails if a chunk has begun to use an item that was left
out, and a chunk's commit fails if one of its items is gone. While a recovery searches for packs, no
item of an old pack counts as dead: a recipe that is not found yet may need it.
"""

import heapq
import logging
import math
from collections import Counter
from collections.abc import Callable, Sequence
from dataclasses import dataclass, field
from functools import partial

from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.messages.classes import StorageClass
from dfs.messages.packs import Body, NewBody, RewritePack, VerifyBodies
from dfs.rules.chunk import bitmaps, item_sets
from dfs.rules.chunk.handles import is_piece
from master.callbacks import required
from master.chunks.durability import PackKind
from master.chunks.fleet import Fleet
from master.chunks.margins import damaged_blocks
from master.chunks.missing_replicas import Lacks
from master.chunks.repair import Repair
from master.chunks.servers import Chunkservers
from master.chunks.work_queue import Start, WorkKind
from master.packs.jobs import Jobs
from master.packs.layouts import Form
from master.packs.readability import Readability, Storages
from master.packs.rebuilding import REBUILD, Piece, Rebuilding, judge
from master.packs.walks import PAGE, Repeated, interval_s, used_items, walk
from master.periodic import polling
from master.shared import Shared
from master.state import queries
from master.state.chunks import chunkmap
from master.state.packs import leftovers, pack_rows, storage_classes, unreadable_packs
from master.state.packs.pack_commands import CountDead, ReplaceBody
from master.state.packs.pack_rows import NS, Pack

log = logging.getLogger(__name__)

REWRITE = "rewrite"  # a kind of job
WORST = 256  # packs of a class that one walk may choose for their dead bytes
ERASED_AT = 0.75  # of `erase_within_s`, so that there is time for the work
ASKED_S = 10.0  # for so long a request to compact holds, unless it is repeated


@dataclass(slots=True)
class ClassPacks:
    """The packs of one class. `left` are those below `below` that `compact` still has to take."""

    below: int = 0
    packs: int = 0
    packed_bytes: int = 0
    stored_bytes: int = 0
    dead_bytes: int = 0  # of `stored_bytes`
    left: int = 0
    left_bytes: int = 0
    is_due: bool = False  # whether any has to be rewritten
    worst: list[tuple[float, int, int]] = field(default_factory=list)  # share, dead bytes, pack
    readability: Readability = field(default_factory=Readability)
    needs_pieces: bool = False  # whether any has a piece to rebuild


@dataclass(slots=True)
class Survey:
    """The result of one walk."""

    rules: dict[int, StorageClass]
    fleet: Fleet
    is_short: bool
    classes: dict[int, ClassPacks]
    lacking: int = 0
    endangered: int = 0
    unreadable: int = 0
    repairs: Counter[WorkKind] = field(default_factory=Counter)
    stranded: int = 0  # packs with a piece that no server can take
    freeable_bytes: int = 0  # of the disks, by compaction when space is short
    counts: list[tuple[int, int, int]] = field(default_factory=list)  # for `CountDead`
    forms: dict[tuple[int, bool], Form] = field(default_factory=dict)  # by class, and if small
    storages: Storages = field(default_factory=dict)
    incomplete: set[int] = field(default_factory=set)  # packs that lack items which are in use
    is_early: bool = False  # servers were still registering with a new leader
    spare_pieces: int | None = None
    coded: Counter[PackKind] = field(default_factory=Counter)
    damage: dict[int, dict[int, int]] = field(default_factory=dict)  # blocks, by handle and server


class Upkeep:
    """The care of existing packs, in one leadership."""

    def __init__(
        self, shared: Shared, chunkservers: Chunkservers, repair: Repair, jobs: Jobs
    ) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._limits, self._meter = shared.limits, shared.meter
        self._chunkservers, self._repair, self._jobs = chunkservers, repair, jobs
        self.rebuilding = Rebuilding(shared, chunkservers, repair, jobs)
        self.surveys = Repeated(
            shared.env, self._survey, partial(interval_s, shared), "pack-survey"
        )
        self._work = jobs.queue.owner(self._turn)  # keys: a pack, and the body to replace
        self._asked: dict[int, tuple[int, float]] = {}  # by class: bodies below, until when
        self._counted_at = -math.inf  # when the last walk began that found space short
        self.lacks_space: Callable[[], bool] = required(lambda: False)
        self.on_freed: Callable[[], None] = required(lambda: None)
        self._had_trouble = True
        self.job = polling(
            shared.env,
            "pack-watch",
            self._survey_if_troubled,
            lambda: self._limits.repair_interval_s,
        )

    def ask_to_compact(self, storage_class: int, below: int) -> None:
        below = max(below, self._asked_below(storage_class))
        self._asked[storage_class] = below, self._env.clock.monotonic() + ASKED_S

    def _asked_below(self, storage_class: int) -> int:
        below, until = self._asked.get(storage_class, (0, 0.0))
        return below if self._env.clock.monotonic() < until else 0

    def freeable_bytes(self) -> int:
        """Return how many bytes of files fit into the space that compaction is about to free."""
        last = self.surveys.last
        return 0 if last is None else last.freeable_bytes // self._limits.chunk_replicas

    def coded_packs(self) -> Counter[PackKind] | None:
        """Return how many there are of each kind; None until a new leader has counted them."""
        if next(pack_rows.after(self._tables), None) is None:
            return Counter()
        return None if self.surveys.last is None else self.surveys.last.coded

    def is_counting(self, since: float) -> bool:
        """Whether there are packs, and what has died in them up to that time is not known yet."""
        return self._counted_at < since and next(pack_rows.after(self._tables), None) is not None

    async def watch(self) -> None:
        """Have the packs walked while there is trouble, and once more after it. Runs for ever."""
        await self.job.run()

    async def _survey_if_troubled(self) -> None:
        has_packs = next(pack_rows.after(self._tables), None) is not None
        has_trouble = has_packs and self._has_trouble()
        if has_trouble or self._had_trouble:
            self.surveys.wake()
        self._had_trouble = has_trouble

    def _has_trouble(self) -> bool:
        notes = self._chunkservers.notes
        noted = [handle for handle in notes.chunks() if is_piece(handle)]
        for handle in noted[:PAGE]:  # these need not wait for a walk, which may take long
            piece, missing = (
                queries.readable_chunk(self._tables, handle),
                self._chunkservers.missing_replicas,
            )
            if piece is None:
                notes.drop_chunk(handle)
            else:
                self.rebuilding.work.add(WorkKind.UNDER_REPLICATED, piece.inode)
                missing.packs = missing.packs if missing.packs.lacking else Lacks(1, 0, 0)
        last = self.surveys.last
        if last is None or last.is_early or last.stranded or last.incomplete:
            return True
        if last.storages != self._jobs.placing.storages() or self.rebuilding.has_leaving():
            return True
        views = self._repair.views().values()
        return bool(noted) or any(v.draining or not v.alive for v in views) or self.lacks_space()

    # -- the walk

    async def _survey(self) -> Survey:
        began, is_short = self._env.clock.monotonic(), self.lacks_space()
        try:
            return await self._walk(is_short=is_short)
        finally:
            self._counted_at = began if is_short else -math.inf

    async def _walk(self, *, is_short: bool) -> Survey:
        rules = storage_classes.by_number(self._tables)
        classes = {number: ClassPacks(self._asked_below(number)) for number in rules}
        survey = Survey(rules, self._repair.views(), is_short, classes)
        survey.storages = self._jobs.placing.storages()
        survey.is_early = self._chunkservers.gathering()
        survey.damage = damaged_blocks(self._chunkservers)
        await walk(self._env, partial(pack_rows.after, self._tables), partial(self._visit, survey))
        await self._commit_counts(survey)
        for number, tally in classes.items():
            self._queue_worst(tally)
            if not tally.is_due:
                self._jobs.succeeded(number, REWRITE)
            if not tally.needs_pieces:
                self._jobs.succeeded(number, REBUILD)
        counts = survey.lacking, survey.endangered, survey.unreadable
        self._chunkservers.missing_replicas.packs = Lacks(*counts)
        self._repair.pieces, self._repair.stranded_pieces = survey.repairs, survey.stranded
        for kind in (kind for kind in WorkKind if kind is not WorkKind.REBALANCING):
            work = self.rebuilding.work
            work.report(kind, survey.repairs[kind] - work.count(kind))
        return survey

    async def _visit(self, survey: Survey, value: bytes) -> None:
        pack = await self._counted(survey, storage_classes.decode_row(Pack, value))
        one, tally = survey.rules.get(pack.storage_class), survey.classes.get(pack.storage_class)
        if one is None or tally is None:
            return
        if pack.number < leftovers.held_below(self._tables):
            pack = replace(pack, dead=0)
        body, share = pack.body, pack.dead / max(1, item_sets.decode(pack.items).bit_count())
        copies = sum(map(len, pack_rows.servers_of(self._tables, body))) or 1
        stored = body.piece_bytes * copies
        tally.packs += 1
        tally.packed_bytes += body.length_bytes
        tally.stored_bytes += stored
        tally.dead_bytes += int(stored * share)
        self._judge_reading(survey, pack, tally.readability)
        is_stranded = bool(body.m) and self._judge(survey, pack)
        is_asked = body.number < tally.below
        form = self._form(survey, one, body.length_bytes) if one.k or is_asked else None
        is_due = self._jobs.placing.is_misformed(body, one, form)
        if is_asked and (is_due or pack.dead):
            is_due, tally.left, tally.left_bytes = True, tally.left + 1, tally.left_bytes + stored
        if survey.is_short and share >= self._limits.dead_fraction and not body.bucket:
            is_due = True
            if not self._jobs.problem(one.number, REWRITE, least=2):
                survey.freeable_bytes += int(stored * share)
        if is_due or (is_stranded and not one.k) or self._must_erase(pack, one):
            self._queue(tally, pack)
        elif pack.dead:
            heapq.heappush(tally.worst, (share, int(stored * share), pack.number))
            if len(tally.worst) > WORST:
                heapq.heappop(tally.worst)

    def _judge_reading(self, survey: Survey, pack: Pack, found: Readability) -> None:
        one = survey.rules[pack.storage_class]
        readers = chunkmap.readers_of(self._tables, pack) if one.key else ()
        live = [survey.storages[server] for server in readers if server in survey.storages]
        found.add(one, pack.body.bucket, live)
        if check := unreadable_packs.find(self._tables, pack.body):
            found.add_lost(check.problem)
        elif pack.number in survey.incomplete:
            found.add_lost(f"pack {pack.number:x} lacks data that was erased after the loaded dump")
        elif pack.body.bucket and not live and not survey.is_early:
            found.add_lost(f"no chunkserver that serves pack {pack.number:x} is up")

    def _form(self, survey: Survey, one: StorageClass, length_bytes: int) -> Form:
        key = one.number, length_bytes < self._limits.coded_pack_bytes
        if key not in survey.forms:
            survey.forms[key] = self._jobs.placing.form(one, length_bytes)
        return survey.forms[key]

    def _judge(self, survey: Survey, pack: Pack) -> bool:
        """Count and queue a coded pack. Returns whether it has a piece that no server can take."""
        body, pieces = pack.body, self.rebuilding.pieces(pack.body, survey.fleet)
        verdict = judge(body.k, body.m, pieces)
        name = survey.rules[pack.storage_class].name
        survey.coded[PackKind(name, body.k, body.m, verdict.sound)] += 1
        survey.lacking += verdict.sound < len(pieces)
        is_unreadable = verdict.readable - _most_damaged(survey, body, pieces) < body.k
        survey.endangered += verdict.sound <= body.k and not is_unreadable
        survey.unreadable += is_unreadable
        if survey.spare_pieces is None or verdict.sound - body.k < survey.spare_pieces:
            survey.spare_pieces = max(0, verdict.sound - body.k)
        if not verdict.work:
            return False
        kind = verdict.work[0][0]
        survey.repairs[kind] += 1
        survey.classes[pack.storage_class].needs_pieces = True
        if self._jobs.queue.is_full(kind):
            return False
        if step := self.rebuilding.next_step(pack, pieces, verdict, survey.fleet):
            self.rebuilding.work.add(step[0], pack.number)
        survey.stranded += step is None
        return step is None

    def _must_erase(self, pack: Pack, one: StorageClass) -> bool:
        if not (pack.dead and one.erase_within_s):
            return False
        margin_s = max((1 - ERASED_AT) * one.erase_within_s, 2 * self._limits.pack_interval_s)
        return self._raft.clock.now_ns() // NS + margin_s >= pack.released_s + one.erase_within_s

    def _queue_worst(self, tally: ClassPacks) -> None:
        dead = tally.dead_bytes
        for _, size, number in sorted(tally.worst, reverse=True):
            pack = pack_rows.find(self._tables, number)
            if pack is not None and dead > self._limits.dead_fraction * tally.stored_bytes:
                self._queue(tally, pack)
                dead -= size
        tally.worst.clear()

    def _queue(self, tally: ClassPacks, pack: Pack) -> None:
        tally.is_due = True
        self.rewrite(pack.body)

    def rewrite(self, body: Body) -> None:
        """Have the pack of this body get a new one."""
        self._work.add(WorkKind.REWRITING, (body.pack, body.number))

    async def _counted(self, survey: Survey, pack: Pack) -> Pack:
        """Return the pack with its dead items counted. The count is committed soon.

        This also finds items that are in use and missing, which only a recovery brings about. The
        state does not record that, so each leader compares all packs once.
        """
        last = self.surveys.last
        if pack.is_counted and last is not None and pack.number not in last.incomplete:
            return pack
        present = item_sets.decode(pack.items)
        used = await used_items(self._tables, pack.number)
        if used & ~present:
            survey.incomplete.add(pack.number)
        if pack.is_counted:
            return pack
        dead = (present & ~used).bit_count()
        survey.counts.append((pack.number, pack.changes, dead))
        if len(survey.counts) >= PAGE:
            await self._commit_counts(survey)
        return replace(pack, dead=dead)

    async def _commit_counts(self, survey: Survey) -> None:
        counts, survey.counts = tuple(survey.counts), []
        if counts and self._jobs.queue.may_work():
            await self._jobs.propose(CountDead(counts))

    # -- rewriting

    def _turn(self, _: WorkKind, key: tuple[int, int]) -> Start | None:
        pack = pack_rows.find(self._tables, key[0])
        one = None if pack is None else storage_classes.find(self._tables, pack.storage_class)
        if pack is None or one is None or pack.body.number != key[1]:
            return None
        with self._jobs.noting(one.number, REWRITE):
            self._jobs.placing.must_carry(one)
            near = [s for servers in pack_rows.servers_of(self._tables, pack.body) for s in servers]
            worker = self._jobs.worker((one.bucket, pack.body.bucket), near)
        return Start((worker,), partial(self._rewrite, pack, one, worker))

    async def _rewrite(self, pack: Pack, one: StorageClass, worker: int) -> None:
        jobs, old = self._jobs, self._jobs.placing.place_of(pack.body)
        present = kept = item_sets.decode(pack.items)  # after a recovery, uses may name others
        if pack.number >= leftovers.held_below(self._tables):
            kept &= await used_items(self._tables, pack.number)
        if not kept:
            return
        with jobs.noting(one.number, REWRITE), jobs.begin(one) as job:
            order = RewritePack(job.number, old, item_sets.encode(kept), one)
            new: NewBody = await jobs.order(worker, order)
            buckets = one.bucket, pack.body.bucket
            await jobs.verify(VerifyBodies((new.place,), (), old, order.items), worker, buckets)
            now = pack_rows.find(self._tables, pack.number)
            if now is None:
                return
            if await used_items(self._tables, pack.number) & present & ~kept:
                raise Failure(Code.STALE_VERSION, f"pack {pack.number:x} got new uses meanwhile")
            await jobs.commit(
                job, ReplaceBody(NewBody(new.place, order.items), pack.body.number, now.changes)
            )
        lengths = pack.body.length_bytes, new.place.body.length_bytes
        log.info(
            "%s: pack %x rewritten, from %d to %d bytes", self._env.name, pack.number, *lengths
        )
        self._meter.rewritten_bytes += lengths[1]
        jobs.succeeded(one.number, REWRITE)
        self.surveys.wake()
        if lengths[1] < lengths[0]:
            self.on_freed()


def _most_damaged(survey: Survey, body: Body, pieces: Sequence[Piece]) -> int:
    """Return the most readable pieces in which the same block is damaged."""
    counts = Counter[int]()
    for handle, piece in zip(body.handles, pieces, strict=True):
        if handle in survey.damage and piece.view and piece.is_readable:
            for first, stop in bitmaps.runs(survey.damage[handle].get(piece.view.id, 0)):
                counts.update(range(first, stop))
    return max(counts.values(), default=0)
