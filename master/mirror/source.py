"""The leader of a source: takes marks for the mirror, serves their rows, and removes them.

A source has the mirror's base, the next mark, and those that dumps need. It takes one only when the
mirror asks and something has changed. After a mark the first write to a chunk copies some of it, so
marks are further apart the more was copied since the last one. Marks go for space only if a writer
waits, and other history cannot free enough (M7).
"""

import errno
import hashlib
import logging
import math
from collections.abc import Callable, Container
from dataclasses import replace
from functools import partial

from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.metadata import ChunkMap
from dfs.messages.mirror import (
    MARK_GONE,
    PRESENT,
    HoldMarks,
    LocateChunk,
    Mark,
    MirrorStatus,
    NextMark,
    Offer,
    ReadRows,
    Role,
    RowPage,
)
from dfs.net.rpc import Handlers, Request
from dfs.net.rpc.codec import encode
from dfs.rules.namespace import site_rows
from dfs.rules.namespace.records import key_number
from master.callbacks import required
from master.history.snapshots.service import SnapshotService
from master.history.trash_limits import TrashLimits
from master.mirror import dump_holds, reading
from master.mirror.reading import Moment
from master.mirror.site import SiteKeeper, refused, status_of
from master.shared import Shared
from master.state import snapshots
from master.state.activity import audit
from master.state.chunks import chunkmap
from master.state.level import level_of
from master.state.mirror import records
from master.state.mirror.commands import Marked, PutMark
from master.state.packs.storage_classes import CLASSES
from master.state.quotas.quota_use import Quota
from master.state.snapshots import Record, occasions
from master.state.trash.records import KEEPS
from master.tables import QUOTAS, SETTINGS

log = logging.getLogger(__name__)

WAIT_S, LOOK_S = 10.0, 0.2  # for a change, until the answer is that there is none
COPIED_PER_S = 8 << 20  # each so many bytes of copy-on-write put the next mark off by a second
GIVEN_MAX = 16
UNKNOWN = (
    "the source does not know the mirror's state, so one of them was restored or installed anew,"
    " or `dfs mirror end` was run. If the source has the better files, run `dfs mirror follow"
    " --set-aside` at the mirror; otherwise `dfs mirror promote --force`"
)


class Source:
    """The handlers with which a site is read."""

    def __init__(
        self, shared: Shared, keeper: SiteKeeper, service: SnapshotService, trash: TrashLimits
    ) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._shared, self._limits, self._meter = shared, shared.limits, shared.meter
        self._keeper, self._snapshots, self._trash = keeper, service, trash
        self._marked_at, self._copied_then = -math.inf, self._meter.copied_blocks
        self.on_erased: Callable[[tuple[tuple[int, int], ...]], None] = required(lambda _: None)

    def handlers(self) -> Handlers:
        return {
            NextMark: self._next,
            ReadRows: self._read,
            LocateChunk: self._locate,
            HoldMarks: self._hold_marks,
        }

    # -- reading

    def find(self, token: int) -> Record | None:
        """Return the snapshot of a mark. One from before a recovery has other rows now."""
        for number, marked in records.marks(self._tables).items():
            if (marked.token, marked.lineage) == (token, self._raft.lineage):
                return snapshots.by_number(self._tables, number)
        return None

    def _moment(self, token: int) -> Moment:
        self._keeper.must_be_possible()
        if token == PRESENT:
            records.must_be_whole(self._tables)
            return Moment.of(self._tables, None)
        if (snapshot := self.find(token)) is None:
            text = "the source has removed the mark that the mirror was fetching"
            raise Failure(Code.ERRNO, text, errno=errno.ESTALE, detail=MARK_GONE)
        return Moment.of(self._tables, snapshot)

    def _read(self, request: Request) -> RowPage:
        asked: ReadRows = request.message
        mark = replace(self._moment(asked.mark), with_access_times=asked.with_access_times)
        if not asked.base:
            return reading.all_rows(self._tables, mark, asked.cursor, asked.end)
        return reading.changed_rows(self._tables, self._moment(asked.base), mark, asked.cursor)

    def _locate(self, request: Request) -> ChunkMap:
        asked: LocateChunk = request.message
        return chunkmap.describe_in(self._tables, self._moment(asked.mark).rows, *_place(asked))

    # -- marks

    async def _next(self, request: Request) -> Offer:
        asked: NextMark = request.message
        until = self._env.clock.monotonic() + WAIT_S
        await self._keeper.in_turn(request, partial(self._confirm, asked))
        self.on_erased(asked.erased)
        settings = self._settings()
        while not self._is_due(asked, settings):
            if self._env.clock.monotonic() >= until:
                is_current = self._raft.may_read() and not self._wants(asked, self._settings())
                return Offer(is_current=is_current)
            await self._env.clock.sleep(LOOK_S)
            request.is_at_work()
        return await self._keeper.in_turn(request, partial(self._offer, asked))

    def _number_of(self, base: int) -> int:
        """Return the snapshot number of the mirror's base. Raises CONFIG (M6)."""
        site = self._keeper.site
        if site.role == Role.MIRROR and not site.is_demoted:
            raise refused("the other site is a mirror, too: promote one of the two")
        if base and base not in dict(site.given):
            raise refused(UNKNOWN)
        return dict(site.given).get(base, 0)

    async def _confirm(self, asked: NextMark) -> None:
        """The mirror has its base, so it will never name an earlier mark."""
        base, number, site = asked.base, self._number_of(asked.base), self._keeper.site
        if site.other not in (0, asked.mirror):
            text = "the source has another mirror. If that one is gone, run `dfs mirror end` at the"
            raise refused(f"{text} source")
        given = tuple(one for one in site.given if one[1] >= number)
        await self._keeper.change(role=site.role or Role.SOURCE, given=given, other=asked.mirror)
        if self._limits.snapshot_interval_s and not site.holds and not site.is_demoted:
            last = snapshots.catalog(self._tables).last
            await self._hold(HoldMarks(dump_holds.EARLIER, last, False))
        marks, now_ns = records.marks(self._tables), self._raft.clock.now_ns()
        kept, found = dump_holds.held_marks(self._keeper.site, marks, now_ns), self.find(base)
        await self.drop_marks(besides=kept | {found.number if found else 0})

    async def drop_marks(self, besides: Container[int] = ()) -> None:
        for number in records.marks(self._tables):
            if number not in besides:
                await self._keeper.commit(PutMark(number, None))

    async def release(self, snapshot: int) -> None:
        """Never offer the mirror a snapshot up to that one again. It will have to compare."""
        async with self._keeper.turn:
            await self.drop_marks()
            given = tuple(
                (token, max(number, snapshot)) for token, number in self._keeper.site.given
            )
            await self._keeper.change(given=given)
        log.warning("%s: an erasure has removed the mirror's marks", self._env.name)

    async def _hold_marks(self, request: Request) -> MirrorStatus:
        await self._keeper.in_turn(request, partial(self._hold, request.message))
        return status_of(self._shared)

    async def _hold(self, asked: HoldMarks) -> None:
        holds, now_ns = self._keeper.site.holds, self._raft.clock.now_ns()
        await self._keeper.change(holds=dump_holds.with_request(holds, asked, now_ns))

    def _settings(self) -> bytes:
        """Return a digest of what travels beside the rows."""
        digest = hashlib.sha256(bytes([snapshots.catalog(self._tables).root_only]))
        for at, value in self._tables.scan(QUOTAS):
            quota = Quota.decode(key_number(at), value)
            digest.update(
                at + site_rows.encode_limits(quota.state, quota.files_max, quota.bytes_max)
            )
        for prefix in (KEEPS, CLASSES):
            for at, value in self._tables.scan(SETTINGS, prefix, prefix + site_rows.END):
                digest.update(at + value)
        digest.update(encode(audit.stored(self._tables).settings))
        digest.update(bytes([level_of(self._tables)]))
        return digest.digest()[:16]

    def _wants(self, asked: NextMark, settings: bytes) -> bool:
        """Whether the mirror lacks anything."""
        site, base = self._keeper.site, self.find(asked.base)
        if asked.compares or base is None or self._snapshot_after(asked):
            return True
        if site.landed and site.is_demoted:
            return asked.base != site.landed.token
        if site.landed and asked.base == site.landed.token:
            return True  # this site was promoted, so that mark is no longer the last one
        is_same = records.marks(self._tables)[base.number].settings == settings
        return not is_same or reading.has_changed(self._tables, base.number)

    def _is_due(self, asked: NextMark, settings: bytes) -> bool:
        copied_bytes = (self._meter.copied_blocks - self._copied_then) * BLOCK_BYTES
        gap_s = self._limits.mark_gap_s + copied_bytes / COPIED_PER_S
        due_at = self._marked_at + min(gap_s, self._limits.mark_gap_max_s)
        may_mark = self._keeper.site.is_demoted or self._env.clock.monotonic() >= due_at
        return self._wants(asked, settings) and (may_mark or bool(self._snapshot_after(asked)))

    def _snapshot_after(self, asked: NextMark) -> Record | None:
        """Return the first snapshot that a person has taken since the base."""
        number, found = self._number_of(asked.base), None
        for record in snapshots.up_to(self._tables) if number and asked.takes_snapshots else ():
            if record.number <= number:
                break
            expires = record.every_s or occasions.find(self._tables, record.number)
            found = record if record.shown and not expires else found
        return found

    async def _offer(self, asked: NextMark) -> Offer:
        site, snapshot = self._keeper.site, self._snapshot_after(asked)
        if self._trash.shortage() is not None:
            text = "the source has no free space, so it keeps no marks"
            raise Failure(Code.ERRNO, text, errno=errno.ENOSPC)
        last = site.landed if site.is_demoted and snapshot is None else None
        token = last.token if last else self._keeper.token()
        if snapshot is None:
            snapshot = self.find(token) or await self.take_mark(token)
            if self._snapshot_after(asked):  # the mark has waited for it, and must not skip it
                return await self._offer(asked)
        else:
            await self._keeper.commit(PutMark(snapshot.number, self._marked(token)))
        base = [one for one in site.given if one[0] == asked.base != token]
        later = [one for one in site.given if one[0] not in (asked.base, token)]
        await self._keeper.change(given=(*base, *later[-GIVEN_MAX:], (token, snapshot.number)))
        root_only = snapshots.catalog(self._tables).root_only
        has_base = token != asked.base and self.find(asked.base) is not None
        return Offer(
            Mark(
                token=token,
                taken_ns=snapshot.taken_ns,
                next_inode=snapshot.next_inode,
                root_only=root_only,
                name=snapshot.name,
                is_last=bool(last),
            ),
            has_base,
            False,
            site.id,
            site.promotions,
        )

    def _marked(self, token: int) -> Marked:
        return Marked(token, self._raft.lineage, self._settings())

    async def take_mark(self, token: int) -> Record:
        """Take a mark. Raises EBUSY."""
        try:
            return await self._snapshots.take_mark(self._marked(token))
        finally:
            self._marked_at = self._env.clock.monotonic()
            self._copied_then = self._meter.copied_blocks

    async def tidy(self) -> None:
        """Remove marks that nobody will ask for, or that writers need the space of."""
        site, reason = self._keeper.site, self._trash.shortage()
        is_source = site.role == Role.SOURCE or site.is_demoted
        if records.marks(self._tables) and (reason is not None or not is_source):
            if reason is not None and is_source:
                text = "%s: the mirror's marks are removed, so it will have to compare: %s"
                log.warning(text, self._env.name, reason.text)
                self._snapshots.note_evicted()
            await self.drop_marks()
            self._snapshots.wake()
            self._snapshots.on_change()  # a new dump names none of their chunks


def _place(asked: LocateChunk) -> tuple[int, int]:
    if not 0 < asked.inode < 2**63 or not 0 <= asked.index < 2**62:
        raise Failure(Code.BAD_MESSAGE, f"chunk {asked.index} of inode {asked.inode}")
    return asked.inode, asked.index
