"""What a mirror does: asks for a mark, stages its rows and chunks, and has its leader land them.

All progress is in the masters' state, page by page and chunk by chunk. So each step begins with the
leader's status, and a step that fails is simply taken again.

A verification goes on between rounds, each part at the mark that has landed by then (M8). So it
does not add to the lag. If it finds a difference, a round compares all and repairs it.
"""

import errno
import logging
import math
from collections.abc import Sequence
from contextlib import aclosing

from msgspec.structs import replace

from dfs.client.shared import Shared
from dfs.errors import Code, Failure, ignoring
from dfs.layout import ROOT_INODE
from dfs.messages.audit import AuditSettings, AuditStatus, GetAudit
from dfs.messages.classes import Classes, ListClasses
from dfs.messages.common import Done
from dfs.messages.credentials import CopyCredentials
from dfs.messages.mirror import (
    MARK_GONE,
    PRESENT,
    BeginRound,
    CopyClasses,
    Cursor,
    Depth,
    DropRound,
    GetMirror,
    Mark,
    MirrorStatus,
    NextMark,
    NoteCurrent,
    NoteProgress,
    NoteVerified,
    Offer,
    Phase,
    ReadRows,
    Round,
    Row,
    RowPage,
    Site,
    StageRows,
    Verify,
)
from dfs.mirror.chunks import Extents
from dfs.mirror.classes import ClassMatch
from dfs.mirror.comparing import POSITION_MAX_BYTES, compare, is_step
from dfs.mirror.link import Link, check_release, nonsense
from dfs.mirror.protocol import Greeting, Hello
from dfs.mirror.reading import rows_between
from dfs.mirror.space import SpaceKeeper
from dfs.rules.chunk.checksums import checksum
from dfs.rules.levels import OURS
from dfs.rules.namespace import site_rows
from dfs.rules.namespace.records import decode_contents, key
from dfs.rules.namespace.tables import CONTENTS, EXTENTS

log = logging.getLogger(__name__)

RECEIVED_MAX = 5000  # snapshots; further ones are skipped (M5)
VERIFY_EVERY_S, VERIFY_LOST_EVERY_S = 7 * 86_400, 3600  # the second while chunks are lost
VERIFY_FOR_S = 20.0  # between two rounds
LIST_EVERY_S = 60.0  # the source's snapshots
CREDENTIALS_EVERY_S = 5.0  # and around each round
STAGED_BYTES = 128 << 10  # in one command of the log
NS = 10**9


class Puller:
    """The steps of a mirror."""

    def __init__(self, shared: Shared, link: Link, space: SpaceKeeper | None = None) -> None:
        self._shared, self._link, self._space = shared, link, space
        self._clock, self._leader = shared.env.clock, shared.leader
        self._listed_at = -math.inf
        self._copied_at = -math.inf
        self.transfer: Transfer | None = None
        self.problem = ""  # of the verification

    async def step(self, status: MirrorStatus) -> None:
        """Go on with the present round, or begin the next. Raises Failure."""
        site = status.site
        if site.due is not None or (site.round is not None and site.round.cursor is None):
            await self._leader.call(GetMirror(waits=True), MirrorStatus)
        elif site.round is not None:
            await self._transfer(site.round)
        elif not await self._verify(status):
            await self._ask_for_mark(await self._leader.call(GetMirror(), MirrorStatus))

    async def _lists(self) -> Greeting:
        greeting = await self._link.ask(Hello(OURS, lists=True), Greeting)
        check_release(greeting.release)
        return greeting

    async def _classes(self) -> ClassMatch:
        """Take over the source's settings, and match its classes with those of the mirror."""
        source = await self._lists()
        if source.level > self._shared.sessions.level:
            text = "the source has finished its upgrade, and the mirror has not: see `dfs status`"
            raise Failure(Code.CONFIG, f"{text} at the mirror")
        await self._leader.ask(lambda: CopyClasses(source.definitions), Done, may_last=True)
        if source.audit is not None and source.audit.is_on:
            await self._copy_audit_settings(source.audit)
        ours = await self._leader.call(ListClasses(), Classes)
        return ClassMatch(source.classes, ours.classes)

    async def _copy_audit_settings(self, wanted: AuditSettings) -> None:
        """So the first change after a promotion is recorded. No source turns the trail off (M5)."""
        if (await self._leader.call(GetAudit(), AuditStatus)).settings != wanted:
            await self._leader.ask(lambda: wanted, AuditStatus, may_last=True)

    async def _copy_credentials(self) -> None:
        """Take over the credentials of volumes, so that their clients can move to this site."""
        source = await self._link.ask(Hello(OURS, credentials=True), Greeting)
        if source.site == (await self._leader.call(GetMirror(), MirrorStatus)).site.other:
            copy = CopyCredentials(source.credentials, source.retained, source.has_all_volumes)
            await self._leader.ask(lambda: copy, Done, may_last=True)
        self._copied_at = self._clock.monotonic()

    async def _ask_for_mark(self, status: MirrorStatus) -> None:
        if self._clock.monotonic() >= self._copied_at + CREDENTIALS_EVERY_S:
            await self._copy_credentials()
        site, base = status.site, status.site.landed.token if status.site.landed else 0
        takes_snapshots = status.received < RECEIVED_MAX
        question = NextMark(site.id, base, status.must_compare, takes_snapshots, status.erased)
        offer = await self._link.ask(question, Offer)
        if offer.mark is not None:
            if status.must_compare or not offer.has_base:
                base = 0
            round = Round(site.rounds + 1, offer.mark, base, status.now_ns)
            await self._begin(BeginRound(round, offer.source, offer.promotions))
        if status.received and self._clock.monotonic() >= self._listed_at + LIST_EVERY_S:
            self._listed_at, there = self._clock.monotonic(), (await self._lists()).snapshots
            await self._leader.call(NoteCurrent(question.base, 0, there), Done)
        if offer.mark is None and offer.is_current:
            await self._leader.call(NoteCurrent(base, status.now_ns), Done)

    async def _begin(self, message: BeginRound) -> None:
        with ignoring(errno.ESTALE):  # an operator or another process has come first
            await self._leader.ask(lambda: message, MirrorStatus, may_last=True)

    async def _transfer(self, round: Round) -> None:
        await self._copy_credentials()
        self._copied_at = -math.inf  # those of new volumes have to wait for this round
        classes = await self._classes()
        self.transfer = Transfer(self._shared, self._link, classes, round, self._space)
        try:
            await self.transfer.run()
        except Failure as failure:
            if failure.detail == MARK_GONE or failure.code is Code.BAD_MESSAGE:
                await self._leader.ask(lambda: DropRound(round.number), Done, may_last=True)
            if failure.code is not Code.ERRNO or failure.errno != errno.ESTALE:
                raise
        finally:
            self.transfer = None

    async def _verify(self, status: MirrorStatus) -> bool:
        """Verify for a while, if that is due. Returns whether a round has begun that repairs."""
        site, mark = status.site, status.site.landed
        if mark is None or site.is_demoted or status.must_compare:
            return False
        every_s = VERIFY_LOST_EVERY_S if site.lost_chunks else VERIFY_EVERY_S
        if not site.verification.depth:
            if status.now_ns < site.verification.ended_ns + every_s * NS:
                return False
            site = (await self._leader.call(Verify(Depth.CHECKSUMS), MirrorStatus)).site
        try:
            self.problem, differs = "", await self._differs(site, mark)
        except Failure as failure:  # rounds go on, and the next mark may do better
            is_gone = failure.detail == MARK_GONE
            self.problem = "" if is_gone else f"the verification fails: {failure.message}"
            return False
        if differs:
            round = Round(site.rounds + 1, mark, 0, 0, depth=site.verification.depth, repairs=True)
            await self._begin(BeginRound(round, site.other))
        return differs

    async def _differs(self, site: Site, mark: Mark) -> bool:
        at, depth = site.verification.at, site.verification.depth
        classes, until = await self._classes(), self._clock.monotonic() + VERIFY_FOR_S
        if site.verification.differs:  # a repair was interrupted; this raises if its mark is gone
            await self._link.ask(ReadRows(mark.token, 0, Cursor(), b""), RowPage)
            return True
        while at != site_rows.END and self._clock.monotonic() < until:
            found = await compare(self._shared, self._link, classes, mark.token, at, depth)
            note = NoteVerified(at, found.end, bool(found.differing), found.unreadable)
            await self._leader.call(note, Done)
            if found.differing:
                return True
            at = found.end
        return False


class Transfer:
    """Stages one round, from its cursor on."""

    def __init__(
        self,
        shared: Shared,
        link: Link,
        classes: ClassMatch,
        round: Round,
        space: SpaceKeeper | None = None,
    ) -> None:
        self._shared, self._link, self._classes, self._round = shared, link, classes, round
        self._mark, self._cursor = round.mark.token, round.cursor
        self.extents = Extents(shared, link, round, self._note_loss, space)
        self._received_then = link.received_bytes

    @property
    def copied_bytes(self) -> int:
        return self._link.received_bytes - self._received_then

    async def run(self) -> None:
        while (cursor := self._cursor) is not None:
            if self._round.base or cursor.phase == Phase.LIMITS:
                page = await self._page(ReadRows(self._mark, self._round.base, cursor))
                await self._stage(page.rows)
                if page.cursor is None:
                    await self._stage_trash_days()
                await self._note(page.cursor)
            else:
                await self._compare_from(cursor.at)

    async def _stage_trash_days(self) -> None:
        """Stage the source's settings of `dfs trash keep` in the place of the mirror's."""
        own = dict[bytes, bytes | None]()
        cursor: Cursor | None = Cursor(Phase.TRASH_DAYS)
        while cursor is not None:
            page = await self._shared.leader.call(ReadRows(PRESENT, 0, cursor), RowPage)
            own.update(page.rows)
            cursor = page.cursor
        cursor = Cursor(Phase.TRASH_DAYS)
        while cursor is not None:
            page = await self._page(ReadRows(self._mark, 0, cursor))
            await self._stage([(at, days) for at, days in page.rows if own.pop(at, None) != days])
            cursor = page.cursor
        await self._stage([(at, None) for at in own])

    async def _note(self, cursor: Cursor | None, lost: int = 0) -> None:
        note = NoteProgress(self._round.number, cursor, lost)
        await self._shared.leader.ask(lambda: note, Done, may_last=True)
        self._cursor = cursor

    async def _note_loss(self) -> None:
        await self._note(self._cursor, lost=1)

    async def _page(self, question: ReadRows) -> RowPage:
        question = replace(question, with_access_times=True)
        page = await self._link.ask(question, RowPage)
        cursor = page.cursor
        if cursor == question.cursor or (
            cursor and len(cursor.at + cursor.after) > 2 * POSITION_MAX_BYTES
        ):
            raise nonsense("a page that leads nowhere")
        for at, value in page.rows:
            try:
                site_rows.check(at, value)
            except Failure as failure:
                raise nonsense(f"rows of which {failure.message}") from None
        return page

    async def _compare_from(self, start: bytes) -> None:
        if await self._has_rows_from(start):
            about = self._mark, start, self._round.depth
            found = await compare(self._shared, self._link, self._classes, *about)
            for first, end in found.differing:
                while first != end:
                    first = await self._replace_some(first, end)
            reached = found.end
        else:
            reached = await self._replace_some(start, site_rows.END)
        after = None if self._round.repairs else Cursor(Phase.LIMITS)
        await self._note(after if reached == site_rows.END else Cursor(at=reached))

    async def _has_rows_from(self, start: bytes) -> bool:
        """Whether there is anything to compare. A new mirror has only its root."""
        first = max(start, key(ROOT_INODE + 1))
        async with aclosing(rows_between(self._shared, PRESENT, first, site_rows.END)) as rows:
            return await anext(rows, None) is not None

    async def _replace_some(self, start: bytes, end: bytes) -> bytes:
        """Stage a page of the source's rows in the place of the mirror's. Returns where it ends."""
        page = await self._page(ReadRows(self._mark, 0, Cursor(at=start), end))
        reached = end if page.cursor is None else min(page.cursor.at, end)
        if not is_step(start, reached):
            raise nonsense("a page that leads nowhere")
        theirs, gone = dict(page.rows), list[Row]()
        async with aclosing(rows_between(self._shared, PRESENT, start, reached)) as rows:
            async for at, _ in rows:
                gone += [] if at in theirs else [(at, None)]
                if len(gone) * POSITION_MAX_BYTES >= STAGED_BYTES:
                    await self._stage(gone)
                    gone = []
        await self._stage([*gone, *page.rows])
        return reached

    async def _stage(self, rows: Sequence[Row]) -> None:
        """Stage rows of the source. Extents come last, since they need their inodes."""
        extents, batch, size_bytes = list[tuple[bytes, bytes]](), list[Row](), 0
        most_bytes = min(STAGED_BYTES, self._shared.limits.submit_bytes)
        for at, value in rows:
            if value and site_rows.table_of(at) == EXTENTS:
                extents.append((at, value))
                continue
            if value and site_rows.table_of(at) == CONTENTS and _is_damaged(value):
                await self._note_loss()
            own = value and self._classes.own(at, value)
            row_bytes = len(at) + len(own or b"")
            if batch and size_bytes + row_bytes > most_bytes:
                await self._shared.leader.call(StageRows(self._round.number, tuple(batch)), Done)
                batch, size_bytes = [], 0
            batch.append((at, own))
            size_bytes += row_bytes
        if batch:
            await self._shared.leader.call(StageRows(self._round.number, tuple(batch)), Done)
        await self.extents.stage(extents)


def _is_damaged(contents: bytes) -> bool:
    data, written = decode_contents(contents)
    return checksum(data) != written
