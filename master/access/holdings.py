"""Restricts what limited sessions hold: leases, open files and locks.

A new leader believes what sessions report, so reports are filtered like grants. An inode that a
session may not hold is dropped silently, since an unmodified client also reports removed files.
"""

import errno
import struct
from collections import Counter
from collections.abc import Callable, Iterable, Sequence
from functools import partial
from typing import Any

from msgspec.structs import replace

from dfs.errors import Code, Failure, ignoring, os_failure
from dfs.messages.credentials import Credential
from dfs.messages.locks import ChangeLocks, FileLocks, InheritLocks, Lock, LocksReturned
from dfs.messages.metadata import Registered, RegisterOpens, TakeInodes
from dfs.net.rpc import Handler, Request
from dfs.rules.namespace import rights
from dfs.rules.namespace.records import NUMBER_END
from master.access import ownership_proofs
from master.access.scope import Scope, selected
from master.leases.leases import Leases
from master.leases.sessions import LiveSessions
from master.locks.table import LockedFile, LockTable
from master.shared import Shared
from master.state.volumes import credentials

CACHED_SHARE = 0.5  # of `max_leases`, for one credential; with those for writing it may have all
LOCKS_MAX = 200_000  # of one credential
INODES_AT_ONCE = 65536  # so that nobody uses up the inode numbers
RECOUNT_S = 1.0


class HoldingRules:
    def __init__(
        self, shared: Shared, sessions: LiveSessions, leases: Leases, locks: LockTable
    ) -> None:
        self._shared = shared
        self._tables = shared.tables
        self._limits = shared.limits
        self._clock = shared.env.clock
        self._sessions = sessions
        self._leases = leases
        self._locks = locks
        self._reporters: dict[int, dict[int, None]] = {}  # sessions, by their credential's number
        # An upper bound of each credential's locks. They are counted when it reaches the limit.
        self._lock_counts = Counter[int]()
        self._recount_at: dict[int, float] = {}

    # -- leases

    def _sessions_of(self, credential: Credential) -> dict[int, None]:
        return self._reporters.setdefault(credential.number, {})

    def _forget_unused_credentials(self) -> None:
        """Credentials come and go, as with the volumes of Kubernetes."""
        if len(self._reporters) < 2 * credentials.RECORDS_MAX:
            return
        for number, sessions in list(self._reporters.items()):
            if not any(map(self._sessions.find, sessions)):
                del self._reporters[number]
                self._lock_counts.pop(number, None)
                self._recount_at.pop(number, None)

    def _lease_count(self, credential: Credential) -> int:
        held_by = self._leases.table.held_by
        return sum(len(held_by(session)) for session in self._sessions_of(credential))

    def has_lease_space(self, credential: Credential, share: float = 1.0) -> bool:
        most = share * self._limits.max_leases
        return self._leases.table.count < most or self._lease_count(credential) < most

    def with_lease_share(self, credential: Credential, answer: Registered) -> Registered:
        """Have the credential's sessions give leases back before they get no more."""
        share = 0.9 * CACHED_SHARE
        if self.has_lease_space(credential, share):
            return answer
        each = int(share * self._limits.max_leases) // max(1, len(self._sessions_of(credential)))
        return replace(answer, leases=max(1, min(each, answer.leases or each)))

    def take_inodes(self, scope: Scope, handler: Handler, request: Request) -> Any:
        message: TakeInodes = request.message
        rights.check_writable(scope.credential)
        if not self.has_lease_space(scope.credential):  # a session owns what it creates
            raise Failure(Code.OVERLOADED, "the credential has too many leases")
        request.message = replace(message, count=min(message.count, INODES_AT_ONCE))
        return handler(request)

    async def filter_report(self, scope: Scope, request: Request) -> list[int]:
        """Remove from a heartbeat what its session may not hold.

        Returns the inodes of the volume whose leases it has lost, and which have to be recalled.
        """
        message: RegisterOpens = request.message
        session = message.session
        opens = await self._selected(partial(self.may_have_open, scope, session), message.inodes)
        request.message = replace(message, inodes=opens)
        if not message.introduces:
            return []
        self._forget_unused_credentials()
        known = (*self._sessions_of(scope.credential), session)
        self._reporters[scope.credential.number] = dict.fromkeys(filter(self._sessions.find, known))
        count = len(request.payload) // 8
        others = self._lease_count(scope.credential) - len(self._leases.table.held_by(session))
        if count + others > self._limits.max_leases + 4 * INODES_AT_ONCE:
            self._leases.distrust(session, f"it reports {count} leases")
        reported = struct.unpack_from(f">{count}Q", request.payload)
        cached = await self._selected(partial(self._may_hold, scope, session), reported)
        claimed = reported[: message.owned]
        owned = dict.fromkeys(await self._selected(partial(self._may_own, scope, message), claimed))
        held = owned | dict.fromkeys(await self._selected(partial(self._may_cache, scope), cached))
        request.payload = memoryview(struct.pack(f">{len(held)}Q", *held))
        locks = self._reported_locks(scope, session, message.locks)
        request.message = replace(request.message, owned=len(owned), locks=locks)
        disowned = frozenset(claimed).difference(owned)
        return [inode for inode in cached if inode in disowned or inode not in held]

    async def _selected(
        self, is_allowed: Callable[[int], bool], inodes: Sequence[int]
    ) -> tuple[int, ...]:
        """One unreadable row must not cost the session all its changes."""

        def passes(inode: int) -> bool:
            try:
                return is_allowed(inode)
            except Failure as failure:
                if failure.code is not Code.DISK:
                    raise
                self._shared.exit_if_dispensable(failure)
                return False

        return await selected(passes, inodes)

    def _may_cache(self, scope: Scope, inode: int) -> bool:
        """A reported lease ends the recovery of a file's size, which would lose synced appends."""
        if inode not in self._leases.size_recovery:
            return True
        return scope.may_write(inode) and scope.reaches(inode)

    def may_have_open(self, scope: Scope, session: int, inode: int) -> bool:
        live = self._sessions.find(session)
        return live is not None and (inode in live.opens or self._may_hold(scope, session, inode))

    def _may_hold(self, scope: Scope, session: int, inode: int) -> bool:
        if not 0 < inode < NUMBER_END:
            return False
        return scope.contains(inode) or scope.is_uncommitted(session, inode)

    def _may_own(self, scope: Scope, report: RegisterOpens, inode: int) -> bool:
        if self._leases.owns(report.session, inode):
            return True
        if scope.may_write(inode):
            return scope.reaches(inode) or self._has_owned(scope, report, inode)
        return scope.is_uncommitted(report.session, inode)

    def _has_owned(self, scope: Scope, report: RegisterOpens, inode: int) -> bool:
        """Proofs count only until this leader knows what the session owns."""
        live = self._sessions.find(report.session)
        if live is None or live.confirmed:
            return False
        return ownership_proofs.is_proven(self._shared, scope.credential, report, inode)

    def overrule(self, session: int, others: Iterable[int]) -> bool:
        """Settle contradicting reports: end the others if all have fewer rights than the session.

        Otherwise whoever lies first could end any session that uses the volume.
        """
        liars = [other for other in others if other != session]
        if not liars or max(map(self._rank, liars)) >= self._rank(session):
            return False
        for liar in liars:
            with ignoring(Code.NO_SESSION):
                self._leases.distrust(liar, f"its report contradicts that of session {session:#x}")
        return True

    def _rank(self, session: int) -> int:
        credential = credentials.of_session(self._tables, session)
        if credential is None:
            return 3
        return 0 if credential.read_only else 1 if rights.limits_users(credential) else 2

    # -- locks

    def change_locks(self, scope: Scope, handler: Handler, request: Request) -> Any:
        message: ChangeLocks = request.message
        session, inode = message.session, message.inode
        before = _lock_count(self._locks.files.get(inode), session)
        if not before and not scope.is_uncommitted(session, inode):
            scope.require_data(inode)
        taken = () if message.wanted is None or message.asks else (message.wanted,)
        locks = (*message.held, *message.waiting, *taken)
        if any(lock.exclusive for lock in locks):
            rights.check_writable(scope.credential)
        # A session that keeps a file's locks grants them by itself.
        keeps = message.keeps and not scope.credential.read_only
        self._count_locks(scope.credential, max(len(locks), keeps) - before)
        request.message = replace(message, keeps=keeps)
        return handler(request)

    def inherit_locks(self, scope: Scope, handler: Handler, request: Request) -> Any:
        message: InheritLocks = request.message
        locks = self._reported_locks(scope, message.session, message.locks)
        request.message = replace(message, locks=locks)
        return handler(request)

    def returned_locks(self, scope: Scope, session: int, answer: LocksReturned) -> LocksReturned:
        """Return what counts of a session's answer to a recall of locks."""
        try:
            self._count_locks(scope.credential, len(answer.held) + len(answer.waiting), slack=2)
        except Failure:
            self._leases.end_session(session)
            return LocksReturned(answer.number, ())
        held = _allowed(scope, answer.held)
        return replace(answer, held=held, waiting=_allowed(scope, answer.waiting))

    def _reported_locks(
        self, scope: Scope, session: int, reported: tuple[FileLocks, ...]
    ) -> tuple[FileLocks, ...]:
        may_keep = not scope.credential.read_only
        locks = tuple(
            FileLocks(one.inode, one.kept and may_keep, _allowed(scope, one.held))
            for one in reported
            if self._may_hold(scope, session, one.inode)
        )
        try:
            self._count_locks(scope.credential, sum(len(one.held) or 1 for one in locks), slack=2)
        except Failure as failure:
            self._leases.distrust(session, failure.message)
        return locks

    def _count_locks(self, credential: Credential, more: int, *, slack: int = 1) -> None:
        """Raise ENOLCK if the credential would have too many.

        Reports get `slack`, since they repeat locks that are counted already.
        """
        if more <= 0:
            return
        most = slack * LOCKS_MAX - more
        if self._lock_counts[credential.number] > most:
            self._lock_counts[credential.number] = self._recounted(credential)
        if self._lock_counts[credential.number] > most:
            raise os_failure(errno.ENOLCK, f"the credential {credential.name!r} has too many locks")
        self._lock_counts[credential.number] += more

    def _recounted(self, credential: Credential) -> int:
        """Count the credential's locks. Near its limit, that is done only now and then."""
        now = self._clock.monotonic()
        if now < self._recount_at.get(credential.number, now):
            return self._lock_counts[credential.number]
        sessions = self._sessions_of(credential)
        count = 0
        for file in self._locks.files.values():
            users = dict.fromkeys((file.delegate, *file.held, *(one for one, _ in file.line)))
            count += sum(_lock_count(file, session) for session in users if session in sessions)
        if count > LOCKS_MAX // 2:
            self._recount_at[credential.number] = now + RECOUNT_S
        return count


def _lock_count(file: LockedFile | None, session: int) -> int:
    if file is None:
        return 0
    waiting = sum(waiter == session for waiter, _ in file.line)
    return len(file.held.get(session, ())) + waiting or int(file.delegate == session)


def _allowed(scope: Scope, locks: tuple[Lock, ...]) -> tuple[Lock, ...]:
    return tuple(lock for lock in locks if not (lock.exclusive and scope.credential.read_only))
