"""Judges the pieces of a coded pack together, and replaces those that are lost or must move.

Pieces are never resynced or copied. Whatever is wrong with one, a server makes it anew under a new
handle: from the old piece if that still has its digest, and otherwise from k others. The work ranks
with the repair of replicas, and shares its limits.

As for replicas, a dead server is waited for, unless the pack is endangered: only k pieces are
sound.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Sequence
from functools import partial
from typing import NamedTuple

from dfs.chunk.handles import PIECE
from dfs.errors import Code, Failure
from dfs.messages.classes import StorageClass
from dfs.messages.packs import Body, RebuildPiece
from master.chunks.fleet import Fleet, ServerView
from master.chunks.repair import Repair
from master.chunks.replica_notes import Note
from master.chunks.servers import Chunkservers
from master.chunks.work_queue import BUSY, Answer, Start, WorkKind
from master.packs import layouts
from master.packs.jobs import Jobs
from master.shared import Shared
from master.state import packs, queries, storage_classes
from master.state.pack_commands import PlanReplicas, ReplacePiece

log = logging.getLogger(__name__)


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
    """How many pieces are sound and readable, and which to replace first, if any."""

    sound: int
    readable: int
    kind: WorkKind | None = None
    piece: int = 0


def judge(k: int, m: int, pieces: Sequence[Piece]) -> Verdict:
    """Pure."""
    counts = sum(p.is_sound for p in pieces), sum(p.is_readable for p in pieces)
    zones = Counter(p.view.zone for p in pieces if p.view)
    is_endangered = counts[0] <= k
    checks: tuple[tuple[WorkKind, Callable[[Piece], object]], ...] = (
        (WorkKind.ENDANGERED, lambda p: is_endangered and p.is_lost),
        (WorkKind.ENDANGERED, lambda p: is_endangered and not p.is_sound),
        (WorkKind.UNDER_REPLICATED, lambda p: p.is_lost),
        (WorkKind.DRAINING, lambda p: p.is_leaving or (p.view and p.view.draining)),
        (WorkKind.MISPLACED, lambda p: p.view and zones[p.view.zone] > m),
    )
    for kind, applies in checks if counts[1] >= k else ():
        if found := [number for number, piece in enumerate(pieces) if applies(piece)]:
            return Verdict(*counts, kind, min(found, key=lambda n: not pieces[n].is_readable))
    return Verdict(*counts)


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
        for handle, servers in zip(body.handles, packs.servers_of(self._tables, body), strict=True):
            server = servers[0] if servers else -1
            is_leaving = self._move_of(handle) == 0
            found.append(Piece(fleet.get(server), self._notes.of(handle).get(server), is_leaving))
        return found

    def move(self, handle: int, target: int) -> bool:
        """Move a piece to that server, or with 0 off its own. Returns whether that is begun."""
        chunk, now = queries.readable_chunk(self._tables, handle), self._env.clock.monotonic()
        pack = None if chunk is None else packs.find(self._tables, chunk.inode)
        if chunk is None or pack is None:
            return not target
        if len(self._moves) >= self._limits.repair_queue:
            self._moves = {h: move for h, move in self._moves.items() if move[1] > now}
        pieces = self.pieces(pack.body, self._repair.views())
        is_wrong = target and target not in self.targets(pack, pieces, chunk.index)
        if is_wrong or len(self._moves) >= self._limits.repair_queue:
            return False
        self._moves[handle] = target, now + self._limits.repair_retry_max_s
        self.work.add(WorkKind.REBALANCING if target else WorkKind.DRAINING, pack.number)
        return True

    def _move_of(self, handle: int) -> int | None:
        target, until = self._moves.get(handle, (None, 0.0))
        return target if self._env.clock.monotonic() < until else None

    def targets(self, pack: packs.Pack, pieces: Sequence[Piece], number: int) -> list[int]:
        """Return the servers that can take a piece, the best first; of its tier if possible."""
        placing, old = self._jobs.placing, pieces[number]
        one = storage_classes.find(self._tables, pack.storage_class) or StorageClass(0, "")
        others = [p.view for at, p in enumerate(pieces) if at != number and p.view]
        taken = [view.id for view in others]
        if old.view and (old.note is None or old.is_leaving):
            taken.append(old.view.id)
        fleet, spared = self._repair.views(), self._spared()
        free = [live for live in placing.ready() if live.id not in taken and live.id in fleet]
        free = [live for live in free if live.id not in spared]
        zones = [view.zone for view in others]
        for servers in ([live for live in free if live.storage.tier == one.tier], free):
            ranked = placing.ranked(servers, pack.body.piece_bytes)
            if found := [c for c in ranked if layouts.spread([c], 1, pack.body.m, zones)]:
                return [c.server for c in sorted(found, key=lambda c: zones.count(c.zone))]
        return []

    def _turn(self, _: WorkKind, number: int) -> Answer:
        pack = packs.find(self._tables, number)
        if pack is None or not pack.body.m:
            return None
        body, pieces = pack.body, self.pieces(pack.body, self._repair.views())
        verdict = judge(body.k, body.m, pieces)
        kind, piece, wanted = verdict.kind, verdict.piece, None
        if kind is None:
            moves = ((at, self._move_of(handle)) for at, handle in enumerate(body.handles))
            piece, wanted = next(((at, to) for at, to in moves if to), (0, None))
            if wanted is None or verdict.sound < len(pieces):
                return None
            kind = WorkKind.REBALANCING
        targets = [s for s in self.targets(pack, pieces, piece) if wanted in (None, s)]
        targets = [s for s in targets if s not in self.work.avoided(number)] or targets
        if not targets:
            return None  # the next walk finds the pack again
        for target in targets:
            if self._jobs.queue.has_slot(kind, (target,)):
                run = partial(self._rebuild, pack, piece, target, kind)
                return Start((target,), run, body.piece_bytes, kind)
        return BUSY

    async def _rebuild(self, pack: packs.Pack, piece: int, target: int, kind: WorkKind) -> None:
        jobs, body, old = self._jobs, pack.body, pack.body.handles[piece]
        place = jobs.placing.place_of(body)
        with jobs.begin(StorageClass(pack.storage_class, "")) as job:
            handle = PIECE | await jobs.numbers(1)
            jobs.hold(job, [(target, handle)])
            await jobs.propose(PlanReplicas(((target, handle),)))
            order = RebuildPiece(place, piece, handle, self._repair.rate_of_one(kind))
            try:
                await jobs.order(target, order)
                await jobs.commit(job, ReplacePiece(pack.number, old, handle, target))
            except Failure as failure:
                level = logging.WARNING if failure.code is Code.CORRUPT else logging.INFO
                text = "%s: piece %d of pack %x is not rebuilt: %s"
                log.log(level, text, self._env.name, piece, pack.number, failure.message)
                self.work.back_off(pack.number, avoid=target)
                return
        text = "%s: piece %d of pack %x rebuilt on chunkserver %d (%s)"
        log.info(text, self._env.name, piece, pack.number, target, kind.label)
        self._notes.drop_chunk(old)
        self._moves.pop(old, None)
        self._meter.rebuilt_pieces += 1
        self._repair.moved(old, tuple(r.server for r in place.replicas[piece]), body.piece_bytes)
        self.work.forget_failures(pack.number)
        self.work.schedule(kind, pack.number)
