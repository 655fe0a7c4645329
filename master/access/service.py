"""Passes each request of a volume's credential through its rule. One without a rule is refused.

A rule gets the credential's scope, the usual handler and the request. It may refuse the request,
narrow it, or filter the answer. `master.credentials` has checked before that the sessions in the
request belong to the credential.
"""

import struct
from collections.abc import Callable, Coroutine, Iterable
from contextlib import closing
from functools import partial
from itertools import islice
from typing import Any

import trio
from msgspec.structs import replace

from dfs.caches.lru import LruCache
from dfs.errors import Code, Failure, ignoring
from dfs.messages import locks, metadata, remains, rewind, trash
from dfs.messages.classes import ReportUse
from dfs.messages.cluster import GetMasters
from dfs.messages.credentials import Credential
from dfs.messages.erasure import FindErased
from dfs.messages.mirror import Pinned, PinVersion
from dfs.messages.rows import Changing, GetRows, ReturnLeases, Rows
from dfs.messages.sizes import AnnounceSize, SizeTaken
from dfs.messages.snapshots import CreateSnapshot, ListSnapshots
from dfs.net.rpc import Handler, Request
from dfs.rules.namespace import rights
from dfs.rules.namespace.snapshot_inodes import is_history
from master.access import fields, history, ownership_proofs, rewinds, rows
from master.access.changes import CLOCK_ERROR_NS, ChangeRules
from master.access.holdings import CACHED_SHARE, HoldingRules
from master.access.scope import Scope, selected
from master.access.space import SpaceGuard
from master.access.stalls import LOOK_S, Stalls
from master.chunks.servers import Chunkservers
from master.history.trash import Trash
from master.leases.grants import LeaseGranter
from master.leases.leases import CLEARED_AT_ONCE, Leases
from master.leases.sessions import LiveSessions
from master.locks.table import LockTable
from master.periodic import LeaderJob
from master.shared import Shared
from master.state.quotas import quota_use
from master.state.snapshots.scans import Scans
from master.usage.retention import Retention

Rule = Callable[[Scope, Handler, Request], Any]
SCOPES_MAX = 10_000
RECALLED_OPENS_MAX = 16_384  # more than one recall has
# Monitors and operators have sessions, too. Their scope is empty.
_OF_ALL_ROLES = (metadata.OpenSession, metadata.RegisterOpens)


class VolumeAccess:
    """The rules of one leadership."""

    def __init__(
        self,
        shared: Shared,
        sessions: LiveSessions,
        leases: Leases,
        chunkservers: Chunkservers,
        *,
        lock_table: LockTable,
        trash: Trash,
        retention: Retention,
        want_names: Callable[[], None],
    ) -> None:
        self._shared = shared
        self._sessions = sessions
        self._leases = leases
        self._want_names = want_names
        self._scopes = LruCache[int, Scope](most_entries=SCOPES_MAX)  # by the credential's number
        self._unproven: dict[int, list[int]] = {}  # session -> reported inodes to be recalled
        self.space = SpaceGuard(shared, chunkservers, retention)
        self.stalls = Stalls(shared, sessions, leases, chunkservers)
        self._changes = ChangeRules(shared, leases, self.space)
        self._holdings = HoldingRules(shared, sessions, leases, lock_table)
        self._history = history.HistoryRules(shared.tables, trash, self.space)
        self.rules = self._made_rules()
        leases.limited_rows = self._rows
        leases.limited_opens = self._opens
        leases.overrule = self._holdings.overrule
        leases.awaiting = self.stalls.awaiting

    def _made_rules(self) -> dict[type, Rule]:
        return {
            GetMasters: _pass_on,
            metadata.OpenSession: _pass_on,
            metadata.RegisterOpens: self._register,
            # These only give up what the session has.
            **dict.fromkeys((metadata.CloseSession, metadata.CloseInode, ReturnLeases), _pass_on),
            # The handlers of these call `_rows` and `checked`.
            **dict.fromkeys((GetRows, metadata.Submit), _pass_on),
            **dict.fromkeys((metadata.OpenInode, metadata.GetChunks), _with_data),
            PinVersion: _pin,
            metadata.StatFs: self._stat_fs,
            metadata.ReportAccess: self._report_access,
            ReportUse: _report_use,
            AnnounceSize: self._announce,
            metadata.SubmitDone: self._changes.submit_done,
            metadata.TakeChunks: self._changes.take_chunks,
            metadata.MoveAway: self._changes.move_away,
            metadata.TakeInodes: self._holdings.take_inodes,
            locks.ChangeLocks: self._holdings.change_locks,
            **dict.fromkeys((locks.InheritLocks, remains.Inherit), self._holdings.inherit_locks),
            remains.DropRemains: _pass_on,
            FindErased: _pass_on,  # it repeats the caller's numbers, of files that are gone
            **dict.fromkeys(
                (trash.ListLost, trash.ListEmptied, trash.ShowLost, trash.JudgePast),
                self._history.look,
            ),
            **dict.fromkeys((trash.BringBack, trash.RestorePage), self._history.restore),
            trash.FindLosses: history.find_losses,
            trash.GetKeep: history.get_keep,
            CreateSnapshot: history.create_snapshot,
            ListSnapshots: history.list_snapshots,
            rewind.ListDifferences: rewinds.list_differences,
            rewind.TraceFiles: rewinds.trace_files,
            rewind.CompareFiles: rewinds.compare_files,
            rewind.CheckGrowth: rewinds.check_growth,
            rewind.FindWriters: rewinds.find_writers,
        }

    def scope(self, credential: Credential) -> Scope:
        scope = self._scopes.get(credential.number)
        if scope is None:
            scope = Scope(
                self._shared.tables, credential, self._want_names, self._leases.table.owner
            )
            self._scopes.put(credential.number, scope)
        return scope

    def answer(self, credential: Credential, handler: Handler, request: Request) -> Any:
        rule = self.rules.get(type(request.message))
        if not credential.volume and type(request.message) not in _OF_ALL_ROLES:
            return handler(request)
        if rule is None:
            raise rights.insufficient(credential, f"send {type(request.message).__name__}")
        fields.check(request.message)
        return rule(self.scope(credential), handler, request)

    async def run(self) -> None:
        """Watch sessions and volumes until cancelled."""
        async with trio.open_nursery() as nursery:

            async def look() -> None:
                if self._shared.may_change_chunks():
                    while self._unproven:
                        nursery.start_soon(self._recall, *self._unproven.popitem())
                    self.stalls.look()
                    self.space.look()

            expected = (Failure, struct.error)  # a damaged record must not end this master
            await LeaderJob(
                self._shared.env, "volumes", look, lambda: LOOK_S, expected=expected
            ).run()

    # -- what other parts of the leader ask

    def checked(
        self, credential: Credential, session: int, numbered: metadata.Numbered, is_repeated: bool
    ) -> metadata.Numbered:
        scope = self.scope(credential)
        return self._changes.checked(scope, session, numbered, is_repeated=is_repeated)

    def returned_locks(
        self, credential: Credential, session: int, answer: locks.LocksReturned
    ) -> locks.LocksReturned:
        return self._holdings.returned_locks(self.scope(credential), session, answer)

    def _opens(self, credential: Credential, session: int, inodes: Iterable[int]) -> Iterable[int]:
        may_have_open = partial(self._holdings.may_have_open, self.scope(credential), session)
        return filter(may_have_open, islice(inodes, RECALLED_OPENS_MAX))

    def _rows(
        self, credential: Credential, request: Request, missed: dict[int, None], scans: Scans
    ) -> tuple[Rows, LeaseGranter]:
        scope = self.scope(credential)
        may_own = self._holdings.has_lease_space(credential)
        granter = rows.LimitedGranter(
            self._leases,
            request,
            missed,
            scope,
            may_cache=self._holdings.has_lease_space(credential, CACHED_SHARE),
            may_own=may_own,
        )
        found = rows.reply(scope, request.message, self._shared.limits, granter, scans)
        waits = any(one.waits for one in request.message.wanted)
        if waits and not may_own and not any(one.leased for one in found.inodes):
            raise Failure(Code.OVERLOADED, "the credential has too many leases")
        if scope.limits_users:
            session = request.message.session
            proofs = ownership_proofs.for_rows(self._shared, credential, session, found)
            found = replace(found, proofs=proofs)
        return found, granter

    # -- rules

    def _register(self, scope: Scope, handler: Handler, request: Request) -> Any:
        message: metadata.RegisterOpens = request.message
        self._sessions.touch(message.session, self._leases.lease_clock.now())
        is_new = not self._leases.holders.may_hold(message.session)
        if message.introduces and is_new and scope.volume in self._leases.slow_volumes:
            raise Failure(Code.OVERLOADED, "a snapshot is being taken; ask again")
        # The handler decides at once whether a report is current, and reads it only when awaited.
        return self._registered(scope, request, handler(request))

    async def _registered(
        self, scope: Scope, request: Request, work: Coroutine[Any, Any, metadata.Registered]
    ) -> metadata.Registered:
        message: metadata.RegisterOpens = request.message
        with closing(work):
            unproven = await self._holdings.filter_report(scope, request)
            answer = self._holdings.with_lease_share(scope.credential, await work)
        if message.introduces and scope.limits_users:
            # It has to look up files of snapshots again, which an earlier leader has shown it.
            unproven += sorted(filter(is_history, self._leases.table.held_by(message.session)))
        if unproven:
            self._unproven[message.session] = unproven
        if not self.space.why_blocked(scope.volume):
            return answer
        return replace(answer, full=True, credit_bytes=answer.credit_bytes and 0)

    async def _recall(self, session: int, held: list[int]) -> None:
        with ignoring(Code.NOT_LEADER, Code.UNAVAILABLE):
            for first in range(0, len(held), CLEARED_AT_ONCE):
                page = held[first : first + CLEARED_AT_ONCE]
                await self._leases.recall_all(
                    {session: {i: Changing(i, wholly=True) for i in page}}
                )

    def _stat_fs(self, scope: Scope, handler: Handler, request: Request) -> metadata.FsInfo:
        inode = request.message.inode
        if is_history(inode) or not scope.contains(inode):
            request.message = metadata.StatFs(scope.volume)
        found: metadata.FsInfo = handler(request)
        quota = quota_use.find(self._shared.tables, scope.volume)
        if quota is not None and found.inodes_free < 0:
            found = replace(found, inodes_used=quota.files_used)
        found = replace(found, trash_bytes=0)  # most of it is not this volume's
        return replace(found, available_bytes=0) if self.space.why_blocked(scope.volume) else found

    async def _report_access(self, scope: Scope, handler: Handler, request: Request) -> Any:
        message: metadata.ReportAccess = request.message
        latest_ns = self._shared.raft.clock.now_ns() + CLOCK_ERROR_NS
        inside = frozenset(await selected(scope.contains, message.accesses[::3]))
        accesses: list[int] = []
        for at in range(0, len(message.accesses) - 2, 3):
            inode, atime_ns, ctime_ns = message.accesses[at : at + 3]
            if atime_ns <= latest_ns and inode in inside:
                accesses += (inode, atime_ns, ctime_ns)
        request.message = replace(message, accesses=tuple(accesses))
        return await handler(request)

    def _announce(self, scope: Scope, handler: Handler, request: Request) -> Any:
        """The write has succeeded by now, so a right that was lost since is no error."""
        message: AnnounceSize = request.message
        inode = message.size.inode
        is_owner = self._leases.owns(message.session, inode)
        if is_owner or (scope.may_write(inode) and scope.reaches(inode)):
            return handler(request)
        return SizeTaken(wants_more=False)


def _pass_on(_: Scope, handler: Handler, request: Request) -> Any:
    return handler(request)


def _with_data(scope: Scope, handler: Handler, request: Request) -> Any:
    scope.require_data(request.message.inode)
    return handler(request)


async def _pin(scope: Scope, handler: Handler, request: Request) -> Pinned:
    file = scope.require_data(request.message.inode)
    pinned: Pinned = await handler(request)
    scope.note_shown(replace(file, number=pinned.clone))
    return pinned


async def _report_use(scope: Scope, handler: Handler, request: Request) -> Any:
    message: ReportUse = request.message
    request.message = replace(message, inodes=await selected(scope.contains, message.inodes))
    return await handler(request)
