"""Changes a cluster's role, as operators ask. Every request can be repeated.

A cluster becomes read-only in a step in which no client owns an inode. So all that programs have
written is in its rows, and no later write is acknowledged. A promotion leaves out inode numbers
that the other site may have given out (M9).
"""

import errno
import logging
from collections.abc import Awaitable, Callable
from functools import partial
from typing import Any

from msgspec.structs import replace

from dfs.errors import Code, Failure, ignoring
from dfs.layout import RECOVERY_JUMP
from dfs.messages.classes import NEVER
from dfs.messages.mirror import (
    Demote,
    Depth,
    DueSnapshot,
    EndMirror,
    Follow,
    Mark,
    MirrorStatus,
    PauseMirror,
    Promote,
    Role,
    Verification,
    Verify,
)
from dfs.messages.snapshots import Schedule, SetSchedule
from dfs.net.rpc import Handlers, Request
from dfs.rules.namespace.records import TIME_MAX_NS
from dfs.rules.namespace.shard_inodes import recovery_jump
from master.callbacks import required
from master.history.snapshots.service import SnapshotService
from master.leases.leases import Leases
from master.mirror.follower import Follower
from master.mirror.site import SiteKeeper, refused, status_of
from master.mirror.source import Source
from master.shared import Shared
from master.state import queries, snapshots
from master.state.packs import storage_classes
from master.state.packs.pack_commands import PutClass

log = logging.getLogger(__name__)

KEEP_S, SERVE_FOR_S = 30 * 86_400, 2 * 3600
OWN_SNAPSHOTS = Schedule(3600, 48), Schedule(86_400, 30)
PLANNED_JUMP, FORCED_JUMP, TAKEN_BACK_JUMP = 1 << 20, RECOVERY_JUMP // 2, RECOVERY_JUMP // 4 * 3
RELEASE_S = 20.0  # for clients to write out what they have
SECONDS_END = 2**33


class Roles:
    """The handlers of `dfs mirror`'s commands."""

    def __init__(
        self,
        shared: Shared,
        keeper: SiteKeeper,
        leases: Leases,
        service: SnapshotService,
        source: Source,
        follower: Follower,
    ) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._shared, self._keeper, self._leases = shared, keeper, leases
        self._snapshots, self._source, self._follower = service, source, follower
        self.on_classes_changed: Callable[[], None] = required(lambda: None)

    def handlers(self) -> Handlers:
        works: dict[type, Callable[[Any], Awaitable[None]]] = {
            Follow: self._follow,
            Demote: self._demote,
            Promote: self._promote,
            PauseMirror: self._pause,
            Verify: self._verify,
            EndMirror: self._end,
        }
        return {message: partial(self._answer, work) for message, work in works.items()}

    async def _answer(
        self, work: Callable[[Any], Awaitable[None]], request: Request
    ) -> MirrorStatus:
        await self._keeper.in_turn(request, partial(work, request.message))
        return status_of(self._shared)

    async def _make_read_only(self, *, only_empty: bool = False, **fields: Any) -> None:
        """Become a mirror, once no client owns anything."""
        leases, site = self._leases, self._keeper.site
        with leases.withholding():
            with self._env.clock.move_on_after(RELEASE_S) as scope:
                await leases.until_reported()
                while leases.table.owned:
                    await leases.clear(leases.table.all_owned())
            if scope.cancelled_caught:
                text = "a client cannot write out its data, so nothing was changed"
                raise Failure(Code.ERRNO, f"{text}: see `dfs status`", errno=errno.EBUSY)
            if only_empty:
                self._must_be_empty()
            times = {
                "keep_s": site.keep_s or KEEP_S,
                "serve_for_s": site.serve_for_s or SERVE_FOR_S,
            }
            await self._keeper.change(
                role=Role.MIRROR,
                lineage=self._raft.lineage,
                epoch=site.epoch + 1,
                current_ns=self._raft.clock.now_ns(),
                round=None,
                refusal="",
                verification=Verification(ended_ns=self._raft.clock.now_ns()),
                **times | fields,
            )

    async def _keep_own_snapshots(self) -> None:
        known = snapshots.schedules(self._tables)
        keeps = {one.every_s: one.keep for one in known if not one.if_changed}
        for schedule in OWN_SNAPSHOTS:
            if keeps.get(schedule.every_s, 0) < schedule.keep:
                with ignoring(errno.EINVAL):  # there are as many schedules as there can be
                    await self._keeper.commit(SetSchedule(schedule))

    async def _follow(self, message: Follow) -> None:
        site = self._keeper.site
        given = {"keep_s": message.keep_s, "serve_for_s": message.serve_for_s}
        settings = {name: seconds for name, seconds in given.items() if seconds is not None}
        if not all(0 < seconds < SECONDS_END for seconds in settings.values()):
            raise refused("--keep and --serve-for take a time from a second to a hundred years")
        is_repeated = site.landed is None and site.role == Role.MIRROR
        if site.role == Role.MIRROR and (is_repeated or not message.set_aside):
            await self._keeper.change(**settings)
        else:
            if not message.set_aside:
                self._must_be_empty()
            await self._keep_own_snapshots()
            due = await self._set_aside(message.set_aside) if message.set_aside else None
            anew = {
                "landed": None,
                "is_demoted": False,
                "given": (),
                "other": 0,
                "due": due,
                "lost_chunks": 0,
            }
            await self._make_read_only(only_empty=not message.set_aside, **anew, **settings)
            log.warning("%s: this cluster is a read-only mirror now", self._env.name)
            if due is None and queries.counts(self._tables).inodes > 1:  # made at the last moment
                await self._keeper.change(due=await self._set_aside(self._keeper.token()))
        if (site := self._keeper.site).landed is None:
            self._end_sessions(site.current_ns if is_repeated else TIME_MAX_NS, message.session)
        if (due := self._keeper.site.due) is not None:
            await self._follower.take_due(due)

    def _end_sessions(self, begun_by_ns: int, besides: int) -> None:
        """Inode numbers that they know, or have reserved, will mean other files."""
        for number in queries.sessions(self._tables):
            session = queries.session(self._tables, number)
            if session and session.begun_ns <= begun_by_ns and number != besides:
                self._leases.drop(number)

    def _must_be_empty(self) -> None:
        if queries.counts(self._tables).inodes > 1:
            text = "this cluster has files, or a trash, so nothing was changed. With --set-aside"
            raise refused(f"{text} its files go into a snapshot, and the source's replace them")

    async def _set_aside(self, token: int) -> DueSnapshot:
        """Keep what the other site had last. Returns the snapshot that keeps the present."""
        site = self._keeper.site
        if site.due is not None:
            await self._follower.take_due(site.due)
        now = self._snapshots.name_for_now()
        if site.given and (base := self._source.find(site.given[0][0])) is not None:
            await self._snapshots.name_mark(base, b"split-base-" + now)
        return DueSnapshot(b"split-" + now, token)

    async def _demote(self, _: Demote) -> None:
        site = self._keeper.site
        if site.is_demoted:
            return
        if site.role != Role.SOURCE or not site.other:
            is_mirror = site.role == Role.MIRROR
            what = "is a mirror already" if is_mirror else "has no mirror that could take over"
            raise refused(f"this cluster {what}: see `dfs mirror status`")
        await self._keep_own_snapshots()
        last = Mark(self._keeper.token(), self._raft.clock.now_ns(), 0)
        await self._make_read_only(landed=last, is_demoted=True)
        log.warning("%s: this cluster is demoted, and read-only now", self._env.name)

    async def _promote(self, message: Promote) -> None:
        site = self._keeper.site
        if site.role == Role.SOURCE:
            return
        self._must_be_mirror()
        last = site.landed if site.landed and site.landed.is_last else None
        if site.lineage != self._raft.lineage:
            last = None  # a recovery has changed the rows
        if last is None and not message.force:
            text = "the source's last state has not arrived here. Run `dfs mirror demote` there"
            if site.is_paused:
                text += " and `dfs mirror resume` here"
            if site.is_demoted:
                text = "this site was demoted. Run `dfs mirror promote` at the other one"
            raise refused(f"{text}, or add --force if that site is lost")
        if (site.lost_chunks or site.verification.differs) and not message.force:
            text = "the mirror lacks data, see `dfs mirror status`. Run `dfs mirror verify`"
            raise refused(f"{text}, or add --force if the source lacks it, too")
        if site.due is not None:
            with ignoring(Code.ERRNO):  # a disaster does not wait for a snapshot
                await self._follower.take_due(site.due)
        given = site.given if site.is_demoted else ()  # a demotion is taken back
        if last is not None:
            jump, given = PLANNED_JUMP, ((last.token, snapshots.catalog(self._tables).last),)
            with ignoring(errno.EBUSY):  # then the other site compares
                mark = self._source.find(last.token) or await self._source.take_mark(last.token)
                given = ((last.token, mark.number),)
        else:
            jump = TAKEN_BACK_JUMP if site.is_demoted else FORCED_JUMP
            jump //= RECOVERY_JUMP // recovery_jump(self._shared.config.shard)
            await self._change_etags()
        await self._restart_idle_times()
        self._leases.forget_numbers()
        await self._keeper.change(
            jump,
            role=Role.SOURCE,
            given=given,
            other=site.other if given else 0,
            is_demoted=False,
            is_paused=False,
            round=None,
            due=None,
            refusal="",
            lost_chunks=0,
            verification=Verification(),
        )
        self.on_classes_changed()  # only now, since a mirror does not look for idle files
        log.warning("%s: this cluster is promoted, and writable now", self._env.name)

    async def _restart_idle_times(self) -> None:
        """This site does not know which files were read at the other one."""
        now_s = self._raft.clock.now_ns() // 10**9
        for number in storage_classes.by_number(self._tables):
            one = storage_classes.find(self._tables, number)
            if one is not None and one.then != NEVER:
                await self._keeper.commit(PutClass(replace(one, then_since_s=now_s)))

    async def _change_etags(self) -> None:
        """Heartbeats tell the gateways before any file changes.

        Both sites may be forced. So a demoted one takes an even number, and its mirror an odd one.
        """
        site = self._keeper.site
        step = 2 if site.promotions % 2 != site.is_demoted else 1
        await self._keeper.change(promotions=site.promotions + step)
        await self._env.clock.sleep(self._shared.limits.lease_ttl_s / 2)

    def _must_be_mirror(self) -> None:
        if self._keeper.site.role != Role.MIRROR:
            raise refused("this cluster is no mirror: see `dfs mirror status`")

    async def _pause(self, message: PauseMirror) -> None:
        self._must_be_mirror()
        await self._keeper.change(is_paused=message.is_paused)

    async def _verify(self, message: Verify) -> None:
        self._must_be_mirror()
        site = self._keeper.site
        if site.landed is None or site.is_demoted:
            raise refused("nothing of the source has arrived yet: see `dfs mirror status`")
        depth = max(message.depth, Depth.CHECKSUMS)
        verification = replace(Verification(depth), ended_ns=site.verification.ended_ns)
        round = None if site.round and site.round.repairs else site.round
        await self._keeper.change(verification=verification, round=round)

    async def _end(self, _: EndMirror) -> None:
        if self._keeper.site.role == Role.MIRROR:
            raise refused("this cluster is a mirror: `dfs mirror promote` makes it writable first")
        if self._keeper.site.role == Role.SOURCE:
            await self._keeper.change(role=Role.NONE, given=(), holds=(), other=0, landed=None)
        await self._source.drop_marks()
        self._snapshots.on_change()  # a new dump names none of their chunks
