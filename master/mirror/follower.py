"""The leader of a mirror: stages rounds, lands them, and takes the snapshots that go with them.

A complete round is validated first (M5). Then no new leases are granted, and those on its inodes
are recalled. Reads go on meanwhile, since a kernel may need an answer before it can invalidate a
name. Only then does the landing begin, during which reads wait. So no client sees rows of two
marks.
"""

import errno
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from itertools import islice
from typing import Any

import trio
from msgspec.structs import replace

from dfs.errors import Code, Failure, ignoring
from dfs.messages.common import Done
from dfs.messages.mirror import (
    NO_LINEAGE,
    BeginRound,
    Depth,
    DropRound,
    DueSnapshot,
    ExtentPlan,
    Mark,
    MirrorStatus,
    NoteCurrent,
    NoteProgress,
    NoteVerified,
    PlanExtent,
    Role,
    Round,
    StageExtent,
    StageRows,
    Verification,
)
from dfs.net.rpc import Handlers, Request
from dfs.rules.namespace import shard_inodes, site_rows
from dfs.rules.namespace.queries import find_inode
from dfs.rules.namespace.records import Extent, Inode, key_number
from dfs.rules.namespace.snapshot_inodes import INODE_END
from dfs.rules.namespace.storage_classes import key_of
from dfs.rules.namespace.tables import INODES
from master.clients.disk_space import DiskSpace
from master.history.snapshots.service import SnapshotService
from master.leases.leases import Leases
from master.mirror.site import SiteKeeper, status_of
from master.mirror.validation import Validation
from master.shared import Shared
from master.state import snapshots
from master.state.chunks import chunkmap
from master.state.mirror import landing, records, staging
from master.state.mirror.commands import (
    BeginLanding,
    Marked,
    PutMark,
    PutReceived,
    SweepStaged,
)
from master.state.records import decode_number
from master.state.snapshots import past
from master.state.volumes import shards
from master.tables import SETTINGS

log = logging.getLogger(__name__)

ROWS_AT_ONCE = 500  # that are validated or landed before others are served
NEXT_INODE_END = INODE_END // 2  # a source cannot use up the numbers that a promotion needs
KEPT_BEFORE_MAX = 100  # snapshots before losses and repairs; only people remove them
FREEZE_EVERY_S = 15.0  # at most, while chunks arrive that are due for packing
NS = 10**9


class Follower:
    """The handlers and the work of a mirror."""

    def __init__(
        self, shared: Shared, keeper: SiteKeeper, leases: Leases, service: SnapshotService
    ) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._shared, self._disk_space = shared, DiskSpace(shared)
        self._keeper, self._leases, self._snapshots = keeper, leases, service
        self._has_due_chunks = False
        self._may_freeze_at = 0.0  # monotonic

    def handlers(self) -> Handlers:
        in_turn: dict[type, Callable[[Any], Awaitable[object]]] = {
            BeginRound: self._begin,
            DropRound: self._drop,
            NoteProgress: self._note_progress,
            NoteCurrent: self._note_current,
            NoteVerified: self._note_verified,
        }
        return {
            **{message: partial(self._in_turn, work) for message, work in in_turn.items()},
            PlanExtent: self._plan,
            StageRows: self._stage,
            StageExtent: self._stage,
        }

    async def _in_turn(self, work: Callable[[Any], Awaitable[object]], request: Request) -> object:
        async def as_mirror() -> object:
            if self._keeper.site.role != Role.MIRROR:
                raise _over("this cluster is no mirror any more")
            return await work(request.message)

        return await self._keeper.in_turn(request, as_mirror)

    # -- rounds

    async def _begin(self, message: BeginRound) -> MirrorStatus:
        site, round = self._keeper.site, replace(message.round, lineage=self._raft.lineage)
        mark, landed = round.mark, site.landed.token if site.landed else 0
        if site.round is None or replace(site.round, cursor=round.cursor) != round:
            bases = (0, landed) if site.lineage == round.lineage else (0,)
            if round.number != site.rounds + 1 or round.base not in bases or site.due:
                raise _over("the mirror's state has changed since it asked for a mark")
            is_possible = _is_possible(mark, shards.own(self._tables))
            if not is_possible or not 0 <= message.promotions < 2**32:
                raise Failure(Code.BAD_MESSAGE, "the other site has sent an impossible mark")
            await self._keeper.change(
                round=round,
                rounds=round.number,
                other=message.source,
                epoch=site.epoch + (message.source != site.other),
                promotions=site.promotions if round.repairs else message.promotions,
            )
        return status_of(self._shared)

    async def _drop(self, message: DropRound) -> Done:
        round = self._keeper.site.round
        if round is not None and round.number == message.round:
            await self._keeper.change(round=None)
        return Done()

    def _plan(self, request: Request) -> ExtentPlan:
        asked: PlanExtent = request.message
        tables, round, at = self._tables, asked.round, asked.at
        site = staging.staging(tables, round)
        site_rows.check(at, asked.value)
        if staging.staged_row(tables, round, at) is not None:
            return ExtentPlan(is_staged=True)
        copy = records.copy_of(tables, site.epoch, Extent.decode(asked.value))
        former = tables.get(SETTINGS, records.staged_key(round, at[:8] + records.FORMER))
        candidates, storage_class = [key_number(at)], self._class_after(round, at)
        if former and (replaced := find_inode(tables, decode_number(former))):
            # Shared blocks would stay under the key of the replaced file, or under none.
            has_same_key = key_of(replaced.storage_class) == key_of(storage_class)
            candidates += [replaced.number] if has_same_key else []
        for inode in candidates:
            with ignoring(errno.ENOENT, errno.EIO):  # its chunk is not in the map
                found = chunkmap.describe_in(tables, tables, inode, site_rows.index_of(at)).chunks
                if found and past.is_named(tables, inode):
                    row = staging.staged_row(tables, round, site_rows.position(INODES, at[:8]))
                    return ExtentPlan(False, copy, inode, found[0], row is None, storage_class)
        return ExtentPlan(copy=copy, storage_class=storage_class)

    def _class_after(self, round: int, at: bytes) -> int:
        """Return the class of the file at that position once the round has landed."""
        row = staging.row_after(self._tables, round, site_rows.position(INODES, at[:8]))
        return Inode.decode(key_number(at), row).storage_class if row else 0

    async def _stage(self, request: Request) -> Done:
        message: StageRows | StageExtent = request.message
        staging.staging(self._tables, message.round)
        rows = message.rows if isinstance(message, StageRows) else ((message.at, message.value),)
        for at, value in rows:
            site_rows.check(at, value)
        if not self._disk_space.has_for_names():
            text = "the disks of the mirror's masters are full"
            raise Failure(Code.ERRNO, text, errno=errno.ENOSPC)
        await self._keeper.commit(message)
        if isinstance(message, StageExtent) and message.new is not None:
            key = key_of(self._class_after(message.round, message.at))
            self._has_due_chunks |= message.new.is_due or key != key_of(message.new.key_class)
        return Done()

    async def _note_progress(self, message: NoteProgress) -> Done:
        site = self._keeper.site
        if site.round is None or site.round.number != message.round:
            return Done()  # a repeated request: the round has landed
        if site.round.cursor is not None:
            due = site.due or (
                self._due("before-loss", site.round.mark.token + 1) if message.lost else None
            )
            round = replace(site.round, cursor=message.cursor)
            lost_chunks = site.lost_chunks + message.lost
            await self._keeper.change(round=round, due=due, lost_chunks=lost_chunks)
        return Done()

    def _due(self, stem: str, token: int) -> DueSnapshot | None:
        """Return a snapshot to take before a landing, unless a source has caused too many."""
        names = self._tables.scan(
            SETTINGS, snapshots.BY_NAME + b"before-", snapshots.BY_NAME + b"before."
        )
        if next(islice(names, KEPT_BEFORE_MAX, None), None) is not None:
            return None
        return DueSnapshot(stem.encode() + b"-" + self._snapshots.name_for_now(), token)

    async def _note_current(self, message: NoteCurrent) -> Done:
        site, now_ns = self._keeper.site, self._raft.clock.now_ns()
        if site.landed is None or site.landed.token != message.landed:
            return Done()
        await self._keeper.change(current_ns=max(site.current_ns, min(message.asked_ns, now_ns)))
        if message.snapshots is not None:
            there = frozenset(message.snapshots)
            for number, removed_ns in records.received(self._tables).items():
                record = snapshots.by_number(self._tables, number)
                if record and (record.taken_ns in there) == bool(removed_ns):
                    await self._keeper.commit(PutReceived(number, 0 if removed_ns else now_ns))
        return Done()

    async def _note_verified(self, message: NoteVerified) -> Done:
        site = self._keeper.site
        before = site.verification
        if not before.depth or before.differs or before.at != message.start:
            return Done()
        unreadable = before.unreadable + message.unreadable
        after = replace(before, at=message.end, unreadable=unreadable, differs=message.differs)
        if message.end == site_rows.END and not message.differs:
            after = Verification(Depth.NONE, ended_ns=self._raft.clock.now_ns())
            await self._keeper.change(verification=after, lost_chunks=unreadable)
        else:
            await self._keeper.change(verification=after)
        return Done()

    # -- the work, with the turn

    async def work(self) -> bool:
        """Do one step. Returns whether there may be more. Raises Failure."""
        site = self._keeper.site
        if site.is_landing:
            await self._land_rest()
            await self._leases.announce_sizes(None)
        elif site.due is not None:
            await self.take_due(site.due)
        elif site.round is not None and site.round.lineage != self._raft.lineage:
            await self._keeper.change(round=None)  # a recovery has changed the rows
        elif site.round is not None and site.round.cursor is None:
            await self._land(site.round)
        else:
            return await self._sweep() or await self._expire_received() or await self._freeze()
        self._keeper.changed.notify_all()
        return True

    async def take_due(self, due: DueSnapshot) -> None:
        number = await self._snapshots.take_once(due.name, due.token, due.taken_ns)
        if due.taken_ns:
            await self._keeper.commit(PutReceived(number, 0))
        await self._keeper.change(due=None)

    async def _land(self, round: Round) -> None:
        try:
            inodes = await self._validate(round)
        except Failure as failure:
            if failure.code is not Code.BAD_MESSAGE:
                raise
            text = f"the source's rows are no sound file system, since {failure.message}."
            text += " Run `dfs fsck` at both sites"
            await self._keeper.change(round=None, refusal=text, lineage=NO_LINEAGE)
            return
        verification = self._keeper.site.verification
        if round.repairs and verification.repaired != len(inodes):
            due = self._due("before-repair", self._keeper.token()) if inodes else None
            verification = replace(verification, repaired=len(inodes))
            await self._keeper.change(verification=verification, due=due)
            return
        if round.mark.root_only != snapshots.catalog(self._tables).root_only:
            await self._snapshots.set_access(root_only=round.mark.root_only)
        async with self._snapshots.turn:
            with self._leases.withholding():
                await self._leases.until_reported()
                await self._leases.clear([one for one in inodes if self._leases.table.holders(one)])
                await self._keeper.commit(BeginLanding(round.number, ROWS_AT_ONCE))
            await self._land_rest()
        await self._leases.announce_sizes(set(inodes))

    async def _validate(self, round: Round) -> list[int]:
        """Return the inodes that the round changes. Raises BAD_MESSAGE."""
        validation = Validation(self._tables, round.number, round.mark.next_inode)
        inodes, start = list[int](), b""
        while page := list(islice(records.staged(self._tables, round.number, start), ROWS_AT_ONCE)):
            for at, value in page:
                if records.is_row(at):
                    validation.add(at, value or None)
                    if value and site_rows.table_of(at) == INODES:
                        inode = Inode.decode(key_number(at), value)
                        self._has_due_chunks |= bool(inode.extents and key_of(inode.storage_class))
                    if inodes[-1:] != [key_number(at)]:
                        inodes.append(key_number(at))
            start = page[-1][0] + b"\0"
            await trio.lowlevel.checkpoint()
        validation.finish()
        return inodes

    async def _land_rest(self) -> None:
        for step in landing.steps(self._tables, ROWS_AT_ONCE):
            await self._keeper.commit(step)

    async def _freeze(self) -> bool:
        """Let chunks be packed now that would otherwise wait for the next snapshot (M12)."""
        site, now = self._keeper.site, self._env.clock.monotonic()
        if not self._has_due_chunks or site.role != Role.MIRROR or now < self._may_freeze_at:
            return False
        self._has_due_chunks = False
        self._may_freeze_at = now + FREEZE_EVERY_S
        try:
            marked = Marked(self._keeper.token(), self._raft.lineage, b"")
            mark = await self._snapshots.take_mark(marked)
            await self._keeper.commit(PutMark(mark.number, None))
        except Failure:
            self._has_due_chunks = True
            raise
        self._snapshots.on_frozen()
        return True

    async def _sweep(self) -> bool:
        """Drop what was staged in vain. The round before stays: the next may need its chunks."""
        site = self._keeper.site
        has_ended = site.landed is not None and site.round is None and self._is_last_landed()
        below = site.rounds + 1 if has_ended or site.role != Role.MIRROR else site.rounds - 1
        if below < 1 or next(records.staged_before(self._tables, below), None) is None:
            return False
        await self._keeper.commit(SweepStaged(below, ROWS_AT_ONCE))
        return True

    def _is_last_landed(self) -> bool:
        return next(records.staged(self._tables, self._keeper.site.rounds), None) is None

    async def _expire_received(self) -> bool:
        """Remove a snapshot that the source removed long ago, by the mirror's own clock (M5)."""
        site = self._keeper.site
        before_ns = self._shared.retention_ns() - site.keep_s * NS
        for number, removed_ns in records.received(self._tables).items():
            if site.role == Role.MIRROR and 0 < removed_ns < before_ns:
                await self._snapshots.remove(number)
                return True
        return False


def _is_possible(mark: Mark, shard: int) -> bool:
    numbers = shard_inodes.numbers(shard) if shard else range(1, NEXT_INODE_END)
    has_numbers = 0 < mark.token < 2**62 and mark.next_inode in numbers
    has_name = not mark.name or site_rows.is_name(mark.name)
    return has_numbers and has_name and 0 < mark.taken_ns < 2**62


def _over(text: str) -> Failure:
    return Failure(Code.ERRNO, text, errno=errno.ESTALE)
