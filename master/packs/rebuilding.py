"""Judges the pieces of a coded pack together, and replaces those that are lost or must move.

Pieces are never resynced or copied. Whatever is wrong with one, a server makes it anew under a new
handle: from the old piece if that still has its digest, and otherwise from k others. The work ranks
with the repair of replicas, and shares its limits.

As for replicas, a dead server is waited for, unless the pack is endangered: only k pieces are
sound.
"""

import logging
from collections import Counter
from collections.abc import Sequence
from functools import partial
from typing import NamedTuple

from dfs.errors import Code, Failure
from dfs.messages.classes import StorageClass
from dfs.messages.packs import Body, RebuildPiece
from dfs.rules.chunk.handles import PIECE
from master.chunks.fleet import Fleet, ServerView
from master.chunks.repair import Repair
from master.chunks.replica_notes import Note
from master.chunks.servers import Chunkservers
from master.chunks.work_queue import BUSY, Answer, Start, WorkKind
from master.packs.jobs import Jobs
from master.shared import Shared
from master.state import queries
from master.state.packs import pack_rows, storage_classes
from master.state.packs.pack_commands import PlanReplicas, ReplacePiece

log = logging.getLogger(__name__)

REBUILD = "rebuild"  # a kind of job


class Piece(NamedTuple):
    """A piece's server, if that is registered, and what is wrong with it there."""

    view: ServerView | None
    note: Note | None = None
    is_leaving: bool = False

    @property
    def is_sound(self) -> bool:
        return self.view is not None and self.view.alive and self.note is None

    @property
    def is_readable(self) -> bool:
        """Whether it may be of use, at least in part."""
        is_there = self.note is None or not self.note.is_no_copy or self.note.readable
        return self.view is not None and self.view.alive and is_there

    @property
    def is_lost(self) -> bool:
        return self.view is None or self.view.lost or self.note is not None


class Verdict(NamedTuple):
    """How many pieces are sound and readable, and which to replace, the most urgent first."""

    sound: int
    readable: int
    work: tuple[tuple[WorkKind, int], ...] = ()


def judge(k: int, m: int, pieces: Sequence[Piece]) -> Verdict:
    """Pure."""
    sound, readable = sum(p.is_sound for p in pieces), sum(p.is_readable for p in pieces)
    zones, work = Counter(p.view.zone for p in pieces if p.view), []
    machines = Counter(p.view.machine for p in pieces if p.view and p.view.machine)
    for number, piece in enumerate(pieces) if readable >= k else ():
        if sound <= k and not piece.is_sound:
            work.append((WorkKind.ENDANGERED, not piece.is_lost, number))
        elif piece.is_lost or piece.view is None:
            work.append((WorkKind.UNDER_REPLICATED, False, number))
        elif piece.is_leaving or piece.view.draining:
            work.append((WorkKind.DRAINING, False, number))
        elif zones[piece.view.zone] > m or machines[piece.view.machine] > 1:
            work.append((WorkKind.MISPLACED, False, number))
    return Verdict(sound, readable, tuple((kind, number) for kind, _, number in sorted(work)))


class Rebuilding:
    """The rebuilding of one leadership. The keys of its work are the numbers of packs."""

    def __init__(
        self, shared: Shared, chunkservers: Chunkservers, repair: Repair, jobs: Jobs
    ) -> None:
        self._env, self._tables, self._limits = shared.env, shared.tables, shared.limits
        self._notes, self._repair, self._jobs = chunkservers.notes, repair, jobs
        self._meter, self._spared = shared.meter, chunkservers.spared
        self.work = jobs.queue.owner(self._turn)
        # By handle: the server to which a piece should move (0: any other), and until when.
        self._moves: dict[int, tuple[int, float]] = {}

    def pieces(self, body: Body, fleet: Fleet) -> list[Piece]:
        found = []
        for handle, servers in zip(
            body.handles, pack_rows.servers_of(self._tables, body), strict=True
        ):
            server = servers[0] if servers else -1
            is_leaving = self._move_of(handle) == 0
            found.append(Piece(fleet.get(server), self._notes.of(handle).get(server), is_leaving))
        return found

    def move(self, handle: int, target: int) -> bool:
        """Move a piece to that server, or with 0 off its own. Returns whether that is begun."""
        chunk, now = queries.readable_chunk(self._tables, handle), self._env.clock.monotonic()
        pack = None if chunk is None else pack_rows.find(self._tables, chunk.inode)
        if chunk is None or pack is None:
            return not target
        if len(self._moves) >= self._limits.repair_queue:
            self._moves = {h: move for h, move in self._moves.items() if move[1] > now}
        fleet, kind = self._repair.views(), WorkKind.REBALANCING if target else WorkKind.DRAINING
        pieces = self.pieces(pack.body, fleet)
        is_wrong = target and target not in self._targets(pack, pieces, chunk.index, kind, fleet)
        if is_wrong or len(self._moves) >= self._limits.repair_queue:
            return False
        self._moves[handle] = target, now + self._limits.repair_retry_max_s
        self.work.add(kind, pack.number)
        return True

    def has_leaving(self) -> bool:
        """Whether a piece has to leave its server."""
        return any(self._move_of(handle) == 0 for handle in self._moves)

    def cancel_moves(self, server: int) -> None:
        """Let the pieces stay that were to leave that server."""
        for handle, (target, _) in list(self._moves.items()):
            piece = queries.readable_chunk(self._tables, handle)
            if piece is None or (not target and server in piece.servers):
                del self._moves[handle]

    def _move_of(self, handle: int) -> int | None:
        target, until = self._moves.get(handle, (None, 0.0))
        return target if self._env.clock.monotonic() < until else None

    def next_step(
        self, pack: pack_rows.Pack, pieces: Sequence[Piece], verdict: Verdict, fleet: Fleet
    ) -> tuple[WorkKind, int, list[int]] | None:
        """Return the most urgent piece that a server can take, and the servers that can."""
        for kind, piece in verdict.work:
            if targets := self._targets(pack, pieces, piece, kind, fleet):
                return kind, piece, targets
        for piece, handle in enumerate(pack.body.handles if verdict.sound == len(pieces) else ()):
            kind, target = WorkKind.REBALANCING, self._move_of(handle)
            if target and target in self._targets(pack, pieces, piece, kind, fleet):
                return kind, piece, [target]
        return None

    def _targets(
        self,
        pack: pack_rows.Pack,
        pieces: Sequence[Piece],
        number: int,
        kind: WorkKind,
        fleet: Fleet,
    ) -> list[int]:
        """Return the servers that can take a piece, the best first; of its tier if possible.

        Only an endangered pack may use the space that is reserved for compaction. A piece may stay
        on its machine beside others, which are from before the machine had a name.
        """
        placing, old, size = self._jobs.placing, pieces[number], pack.body.piece_bytes
        one = storage_classes.find(self._tables, pack.storage_class) or StorageClass(0, "")
        others = [p.view for at, p in enumerate(pieces) if at != number and p.view]
        taken, spared = [view.id for view in others], self._spared()
        if old.view and (old.note is None or old.is_leaving):
            taken.append(old.view.id)
        free = [live for live in placing.ready() if live.id not in taken and live.id in fleet]
        free = [live for live in free if live.id not in spared]
        free = [live for live in free if live.free_bytes > size or kind is WorkKind.ENDANGERED]
        own = old.view.machine if old.view and kind is not WorkKind.MISPLACED else ""
        machines = [view.machine for view in others if view.machine not in ("", own)]
        free = [live for live in free if live.machine not in machines]
        zones = [view.zone for view in others]
        for servers in ([live for live in free if live.storage.tier == one.tier], free):
            if found := [
                c for c in placing.ranked(servers, size) if zones.count(c.zone) < pack.body.m
            ]:
                return [c.server for c in sorted(found, key=lambda c: zones.count(c.zone))]
        return []

    def _turn(self, _: WorkKind, number: int) -> Answer:
        pack, fleet = pack_rows.find(self._tables, number), self._repair.views()
        if pack is None or not pack.body.m:
            return None
        pieces = self.pieces(pack.body, fleet)
        step = self.next_step(pack, pieces, judge(pack.body.k, pack.body.m, pieces), fleet)
        if step is None:
            return None  # the next walk finds the pack again
        kind, piece, targets = step
        targets = [s for s in targets if s not in self.work.avoided(number)] or targets
        if kind is not WorkKind.ENDANGERED:
            targets = [s for s in targets if not fleet[s].is_slow] or targets
        for target in targets:
            if self._jobs.queue.has_slot(kind, (target,)):
                run = partial(self._rebuild, pack, piece, target, kind)
                return Start((target,), run, pack.body.piece_bytes, kind)
        return BUSY

    async def _rebuild(self, pack: pack_rows.Pack, piece: int, target: int, kind: WorkKind) -> None:
        jobs, body, old = self._jobs, pack.body, pack.body.handles[piece]
        place = jobs.placing.place_of(body)
        with jobs.begin(StorageClass(pack.storage_class, "")) as job:
            handle = PIECE | await jobs.numbers(1)
            jobs.hold(job, [(target, handle)])
            await jobs.propose(PlanReplicas(((target, handle),)))
            order = RebuildPiece(place, piece, handle, self._repair.rate_of_one(kind, reads=body.k))
            try:
                await jobs.order(target, order)
                await jobs.commit(job, ReplacePiece(pack.number, old, handle, target))
            except Failure as failure:
                level = logging.WARNING if failure.code is Code.CORRUPT else logging.INFO
                text = "%s: piece %d of pack %x is not rebuilt: %s"
                log.log(level, text, self._env.name, piece, pack.number, failure.message)
                why = f"pack {pack.number:x} is not rebuilt: {failure.message}"
                jobs.failed(pack.storage_class, REBUILD, why)
                self.work.back_off(pack.number, avoid=target)
                return
        text = "%s: piece %d of pack %x rebuilt on chunkserver %d (%s)"
        log.info(text, self._env.name, piece, pack.number, target, kind.label)
        jobs.succeeded(pack.storage_class, REBUILD)
        self._notes.drop_chunk(old)
        self._moves.pop(old, None)
        self._meter.rebuilt_pieces += 1
        self._repair.moved(old, tuple(r.server for r in place.replicas[piece]), body.piece_bytes)
        self.work.forget_failures(pack.number)
        self.work.schedule(kind, pack.number)
