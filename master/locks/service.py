"""Answers clients that want file locks, or release them.

Owns one leadership's lock table. No lock is replicated. The clients report their locks
to a new leader (`FileLocks`), and it grants none before all have done so. Invariants:
- A lock is granted in a step in which this master may read, the session is valid, and no other
  session decides on the file's locks.
- A session that holds a lock, or keeps a file's locks, is ended by `leases` before another session
  gets them.
- Waiters get a lock in the order in which they began to wait, except those that do not answer.
"""

import errno
import logging
from collections.abc import Awaitable, Callable, Collection, Iterable

import trio

from dfs.errors import Code, Failure, os_failure
from dfs.messages.common import Done
from dfs.messages.credentials import Credential
from dfs.messages.locks import (
    ChangeLocks,
    FileLocks,
    InheritLocks,
    Lock,
    LockFree,
    LocksChanged,
    LocksReturned,
    RecallLocks,
)
from dfs.net.rpc import Connection, Handlers, Request
from dfs.rules.namespace.locks import Locks, exclude, with_lock
from dfs.runtime.broadcast import Broadcast
from master.clients.remains import RemainsKeeper
from master.leases.contention import Contention
from master.leases.leases import Leases
from master.leases.sessions import LiveSessions
from master.locks import volumes
from master.locks.table import LockedFile, LockTable
from master.shared import Shared
from master.state.remains import NoteLocks

log = logging.getLogger(__name__)

PROMISE_S = 1.0  # seconds that the next in line has before others can get ahead of it
_LOOK_S = 0.1  # between two looks at the files that programs wait for
RETURN_S = 0.3  # seconds for a client to report its locks, before it is asked again


class LockService:
    """The handlers of `ChangeLocks` and `InheritLocks`."""

    def __init__(
        self,
        shared: Shared,
        sessions: LiveSessions,
        leases: Leases,
        table: LockTable,
        remains: RemainsKeeper,
    ) -> None:
        self._remains = remains
        remains.locked_by, remains.grant = table.locked_by, self._grant_inherited
        self._env, self._raft, self._limits = shared.env, shared.raft, shared.limits
        self._sessions, self._leases, self._table = sessions, leases, table
        self._tables = shared.tables
        # How often sessions take from each other the right to keep locks.
        self._fights = Contention(shared.limits.fought_over_s)
        self._awaited: dict[int, None] = {}  # files that have a line, or had one lately
        self._line_begun = Broadcast()
        # Returns what counts of the answer of a session with a credential.
        self.limited_locks: Callable[[Credential, int, LocksReturned], LocksReturned]
        leases.has_locks = table.has_any
        leases.on_introduced, leases.on_ended = self._introduced, self._ended

    def handlers(self) -> Handlers:
        return {ChangeLocks: self._change, InheritLocks: self._inherit}

    async def run(self) -> None:
        """Keep the lines moving past clients that are dead or stand still, until cancelled."""
        while True:
            if not self._awaited:
                await self._line_begun.wait()
            await self._env.clock.sleep(_LOOK_S)
            for inode in list(self._awaited):
                file = self._table.files.get(inode)
                if file is None or not file.line:
                    del self._awaited[inode]
                else:
                    self._pass_over_silent(inode, file)

    def _pass_over_silent(self, inode: int, file: LockedFile) -> None:
        now = self._now()
        for holder, locks in file.held.items():
            if self._leases.holders.is_silent(holder, now) and _is_in_the_way(holder, locks, file):
                self._leases.lapse_if_silent(holder)
        if any(
            now >= until or not self._is_reachable(at[0]) for at, until in file.promised.items()
        ):
            self._notify_next(inode, file)

    def _change(self, request: Request) -> LocksChanged | Awaitable[LocksChanged]:
        message: ChangeLocks = request.message
        self._sessions.touch(message.session, self._now())
        file = self._table.file(message.inode)
        self._hear(request, file)
        file.asking += 1
        is_known = self._leases.holders.all_reported() and not self._to_be_asked(message, file, ())
        if not is_known or self._due_note(message, file):
            return self._change_later(request, file)
        try:
            return self._decide(request, file)
        finally:
            self._answered(message.inode, file)

    def _hear(self, request: Request, file: LockedFile) -> None:
        """Record the locks that the session reports.

        This counts even if its request has to wait.
        """
        message: ChangeLocks = request.message
        session = message.session
        if message.number < file.newest.get(session, 0):
            return
        file.newest[session] = message.number
        if self._leases.holders.connection(session) is request.connection:
            file.delegate = 0 if file.delegate == session else file.delegate
            file.update(session, message.held, (*message.waiting, *_in_line(message)))
            for lock in _in_line(message):
                file.place(session, lock, self._now() - message.waited_ms / 1000)
            if file.line:
                self._awaited[message.inode] = None
                self._line_begun.notify_all()

    async def _change_later(self, request: Request, file: LockedFile) -> LocksChanged:
        """Decide once all locks are known. Raises OVERLOADED if that takes too long."""
        message: ChangeLocks = request.message
        asked: set[int] = set()
        try:
            with self._env.clock.move_on_after(self._limits.recall_wait_s):
                while True:
                    self._check(request, file)
                    if not self._leases.holders.all_reported():
                        await self._leases.until_next_report()
                    elif holder := self._to_be_asked(message, file, asked):
                        await self._ask(message.inode, file, holder)
                        asked.add(holder)
                    elif note := self._due_note(message, file):
                        await self._remains.note(note)
                    else:
                        return self._decide(request, file)
        finally:
            self._answered(message.inode, file)
        text = (
            f"the client that keeps the locks of inode {message.inode} does not answer; ask again"
        )
        raise Failure(Code.OVERLOADED, text)

    def _to_be_asked(self, message: ChangeLocks, file: LockedFile, asked: Collection[int]) -> int:
        """The session that has to report its locks first; 0 for none.

        That is the session that keeps the file's locks. Also, before a lock is refused, the
        conflicting session is asked once: it may have closed the file without having reported that
        yet.
        """
        if file.delegate not in (0, message.session):
            return file.delegate
        if message.wanted is None or message.waits:
            return 0
        blocker = file.first_conflict(message.session, message.wanted, self._now())
        if blocker is None or blocker[0] in (message.session, *asked):
            return 0
        return 0 if self._leases.holders.is_silent(blocker[0], self._now()) else blocker[0]

    def _due_note(self, message: ChangeLocks, file: LockedFile) -> NoteLocks | None:
        """A silent mount has to learn if somebody gets a lock that it had (J3)."""
        if message.wanted is None or message.asks:
            return None
        note = self._remains.due_note(message.inode, message.wanted)
        is_free = note and not file.first_conflict(message.session, message.wanted, self._now())
        return note if is_free else None

    def _answered(self, inode: int, file: LockedFile) -> None:
        file.asking -= 1
        self._table.tidy(inode)

    def _check(self, request: Request, file: LockedFile) -> None:
        """Raise Failure if the request is outdated, or if this master may not decide on it."""
        message: ChangeLocks = request.message
        self._check_standing(message.session, request.connection)
        if message.number < file.newest.get(message.session, 0):
            raise Failure(Code.BAD_MESSAGE, "a newer message about these locks has overtaken this")

    def _check_standing(self, session: int, connection: Connection) -> None:
        self._leases.check_leading()
        if not self._raft.may_read():
            raise self._raft.no_lease()
        if not self._leases.is_in_standing(session, connection):
            raise Failure(Code.UNAVAILABLE, f"session {session:#x} must first report its leases")

    def _decide(self, request: Request, file: LockedFile) -> LocksChanged:
        self._check(request, file)
        message: ChangeLocks = request.message
        session, wanted = message.session, message.wanted
        held, in_line = file.held.get(session, ()), _in_line(message)
        is_closed = volumes.is_closed(self._tables, message.inode)
        if is_closed and wanted is not None and not message.asks:
            file.update(session, held, message.waiting)
            raise volumes.refusal(message.inode)
        self._promise_next(file)  # this very message may have released a lock
        if self._due_note(message, file):
            raise Failure(Code.OVERLOADED, f"a lock of inode {message.inode} is being noted")
        blocker = None if wanted is None else file.first_conflict(session, wanted, self._now())
        if wanted is not None and blocker is None and not message.asks:
            file.update(session, with_lock(held, wanted), message.waiting)
            file.newest[session] = message.number + 1
        elif any(self._table.would_wait_for_itself(message.inode, session, w) for w in in_line):
            file.update(session, held, message.waiting)
            text = f"waiting for a lock of inode {message.inode} would be a deadlock"
            raise os_failure(errno.EDEADLK, text)
        self._notify_next(message.inode, file)
        if blocker is not None:
            self._leases.lapse_if_silent(blocker[0])
        kept = message.keeps and blocker is None and not is_closed and self._may_keep(message, file)
        if kept:
            file.delegate, file.newest[session] = session, message.number + 1
        return LocksChanged(None if blocker is None else blocker[1], kept)

    def _may_keep(self, message: ChangeLocks, file: LockedFile) -> bool:
        others = file.is_used_by_others(message.session) or file.asking > 1
        if self._remains.watches(message.inode):
            return False
        return not others and not self._fights.is_fought_over(message.inode, self._now())

    def _notify_next(self, inode: int, file: LockedFile) -> None:
        """Notify the sessions that would get a lock now, so that they ask again."""
        for session in self._promise_next(file):
            connection = self._leases.holders.connection(session)
            if connection is not None:
                # Otherwise they ask again by themselves after a while.
                connection.notify(LockFree(inode))

    def _promise_next(self, file: LockedFile) -> list[int]:
        if not file.line or file.delegate or not self._leases.holders.all_reported():
            return []
        now = self._now()
        return file.promise_next(now + PROMISE_S, now, self._is_reachable)

    def _is_reachable(self, session: int) -> bool:
        connection = self._leases.holders.connection(session)
        return connection is not None and not connection.closed.is_set()

    # -- sessions that keep a file's locks

    async def _ask(self, inode: int, file: LockedFile, holder: int) -> None:
        """Have the session report its locks.

        From then on it no longer decides on them by itself.
        """

        async def ask(connection: Connection, timeout_s: float) -> bool:
            def arrived(answer: LocksReturned) -> None:
                if connection.credential is not None:
                    if not isinstance(answer, LocksReturned):
                        return
                    answer = self.limited_locks(connection.credential, holder, answer)
                if answer.number < file.newest.get(holder, 0):
                    return  # the session has reported more meanwhile, or got more
                if self._leases.holders.connection(holder) is connection:
                    file.newest[holder] = answer.number
                    file.delegate = 0 if file.delegate == holder else file.delegate
                    file.update(holder, answer.held, answer.waiting)

            try:
                message, within_s = RecallLocks(inode), min(timeout_s, RETURN_S)
                await connection.call(message, timeout_s=within_s, arrived=arrived)
            except Failure as failure:
                text = "session %#x did not say what it locks of inode %d: %s"
                log.debug(text, holder, inode, failure.message)
            return file.delegate != holder

        if file.delegate == holder:
            self._fights.note_loss(inode, self._now())
        with self._leases.awaiting(holder, ("locks", inode)):
            await self._leases.until_confirmed(holder, ask)

    async def ask_delegates(self, limit: int) -> None:
        """Have the sessions that keep locks report them, for at most `limit` files."""
        kept = [(inode, file) for inode, file in self._table.files.items() if file.delegate]
        async with trio.open_nursery() as nursery:
            for inode, file in kept[:limit]:
                nursery.start_soon(self._ask, inode, file, file.delegate)

    async def learn_volume(self, volume: int) -> None:
        """Return when all locks in the volume are known here."""
        await self._leases.until_reported()
        async with trio.open_nursery() as nursery:
            for inode, file in list(self._table.files.items()):
                if file.delegate and volumes.is_in(self._tables, volume, inode):
                    nursery.start_soon(self._ask, inode, file, file.delegate)

    # -- clients that come and go

    def _introduced(self, session: int, reported: Iterable[FileLocks]) -> None:
        """Record the locks that a session reports to a new leader.

        Raises NO_SESSION if other sessions hold them.
        """
        concerned = self._table.end(session)
        for one in reported:
            file = self._table.file(one.inode)
            wrong = file.delegate or any(self._is_taken(file, lock) for lock in one.held)
            if wrong or (one.kept and file.is_held_by_others(session)):
                if not self._leases.overrule(session, filter(None, (file.delegate, *file.held))):
                    self._leases.distrust(session, f"locks of inode {one.inode} are held by others")
                file.held.clear()
            file.update(session, one.held, ())
            file.delegate = session if one.kept else 0
            self._table.tidy(one.inode)
        self._notify_all_next(concerned)

    def _inherit(self, request: Request) -> Done:
        """As long as a session lives, nobody else has got its locks."""
        message: InheritLocks = request.message
        self._sessions.touch(message.session, self._now())
        self._check_standing(message.session, request.connection)
        before = self._sessions.find(message.predecessor)
        if before is None or before.dropped:
            raise os_failure(errno.ENOLCK, f"session {message.predecessor:#x} is over")
        concerned = self._table.end(message.predecessor)
        self._notify_all_next([*concerned, *self._table.end(message.session)])
        for one in message.locks:
            file = self._table.files.get(one.inode)
            if file and (file.delegate or any(self._is_taken(file, lock) for lock in one.held)):
                raise os_failure(errno.ENOLCK, f"another session has locks of inode {one.inode}")
        self._introduced(message.session, message.locks)
        before.is_expelled = True  # nobody would claim its remains
        return Done()

    def _grant_inherited(self, request: Request, wanted: Iterable[FileLocks]) -> list[int]:
        """Give a mount's new session its old locks. Returns the files where others have them."""
        session, taken = request.message.session, []
        self._check_standing(session, request.connection)
        concerned = self._table.end(session)  # the request may be repeated
        for one in wanted:
            file = self._table.file(one.inode)
            if file.delegate or any(self._is_taken(file, lock) for lock in one.held):
                taken.append(one.inode)
            else:
                file.update(session, one.held, ())
            self._table.tidy(one.inode)
        self._notify_all_next(concerned)
        return taken

    def _is_taken(self, file: LockedFile, lock: Lock) -> bool:
        return any(exclude(lock, other) for locks in file.held.values() for other in locks)

    def _ended(self, session: int) -> None:
        self._notify_all_next(self._table.end(session))

    def _notify_all_next(self, inodes: Iterable[int]) -> None:
        for inode in inodes:
            if inode in self._table.files:
                self._notify_next(inode, self._table.files[inode])

    def _now(self) -> float:
        return self._leases.lease_clock.now()


def _is_in_the_way(holder: int, locks: Locks, file: LockedFile) -> bool:
    awaited = (wanted for session, wanted in file.line if session != holder)
    return any(exclude(lock, wanted) for wanted in awaited for lock in locks)


def _in_line(message: ChangeLocks) -> Locks:
    """The lock that a program waits for from now on, if it is not free."""
    return (message.wanted,) if message.wanted is not None and message.waits else ()
