"""Leaves the remains of silent mounts, looks after them, and hands them on: rules J1 to J4.

The records are in `master.state.remains`. This module keeps a copy of them in memory, for the
questions of the reaper and of the lock service. Invariant: the copy has a session's remains before
that session's locks and open files are released.
"""

import errno
import logging
from collections.abc import Callable, Iterable
from itertools import chain, islice

from dfs.errors import Code, Failure, os_failure
from dfs.messages.common import Done
from dfs.messages.locks import FileLocks, Lock
from dfs.messages.remains import DropRemains, Inherit, Inherited, Predecessor
from dfs.net.rpc import Handlers, Request
from dfs.rules.levels import REMAINS
from dfs.rules.namespace.locks import EVERY_LOCK, Locks
from master.callbacks import required
from master.leases.leases import Leases
from master.leases.sessions import LiveSessions
from master.shared import Shared
from master.state import queries, remains
from master.state.commands import EndSession
from master.state.level import level_at_least
from master.state.remains import INODES_MAX, LeaveRemains, NoteLocks, Remains
from master.state.volumes import credentials

log = logging.getLogger(__name__)

KEEPS_FILES_NS = 7 * 86_400 * 10**9
# For so long each lock of a silent mount's files is noted by itself, so no client may keep them.
EXACT_NOTES_NS = 900 * 10**9
_LOOK_S = 0.05  # between two looks at a predecessor that is being ended


class RemainsKeeper:
    """The remains, as one leadership knows them."""

    def __init__(self, shared: Shared, sessions: LiveSessions, leases: Leases) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._limits, self._sessions, self._leases = shared.limits, sessions, leases
        # The files whose locks a session holds or keeps.
        self.locked_by: Callable[[int], list[int]] = required(lambda _: [])
        # Gives locks to the sender of a request. Returns the files in which that was impossible.
        self.grant: Callable[[Request, Iterable[FileLocks]], list[int]] = required(lambda *_: [])
        self.needs_space: Callable[[], bool] = required(lambda: False)
        self._open_until: dict[int, int] = {}  # inode -> the cluster's time
        self._of_file: dict[int, list[Remains]] = {}  # by a locked inode
        self._of_any_file: list[Remains] = []
        self._load()
        leases.commit_end = self._commit_end

    def handlers(self) -> Handlers:
        return {Inherit: self._inherit, DropRemains: self._drop}

    def _load(self) -> None:
        self._open_until, self._of_file, self._of_any_file = {}, {}, []
        try:
            every = sorted(remains.listed(self._tables), key=lambda one: one.ended_ns)
        except Failure as failure:
            log.error("%s: remains cannot be read; see `dfs fsck`: %s", self._env.name, failure)
            return
        for one in every:
            self._open_until.update(dict.fromkeys(one.opens, one.ended_ns + KEEPS_FILES_NS))
            for inode in one.locked or ():
                self._of_file.setdefault(inode, []).append(one)
            if one.locked is None and one.taken is not None:
                self._of_any_file.append(one)

    async def _change(self, command: object) -> None:
        await self._leases.propose(command)
        self._load()

    # -- sessions that end

    def expect(self, session: int) -> None:
        """Note that the session is a mount's, before anything that this leader commits later."""
        tables = self._tables
        if not remains.is_expected(tables, session) and level_at_least(tables, REMAINS):
            self._raft.submit(remains.ExpectRemains(session))

    async def _commit_end(self, session: int) -> None:
        live = self._sessions.find(session)
        if live is None or live.is_expelled:
            await self._leases.propose(EndSession(session))
        elif remains.is_expected(self._tables, session):
            opens = live.opens if live.registered else queries.orphans(self._tables, INODES_MAX)
            locked = self.locked_by(session)
            is_known = live.registered and len(locked) <= INODES_MAX
            # It may have opened a leased file just before it fell silent.
            leased = self._leases.table.held_by(session)
            some_opens = tuple(dict.fromkeys(islice(chain(opens, leased), INODES_MAX)))
            await self._change(
                LeaveRemains(session, some_opens, tuple(locked) if is_known else None)
            )
        else:
            await self._leases.propose(EndSession(session))
            if remains.find(self._tables, session):  # by an attempt whose outcome was unknown
                self._load()

    # -- what others ask

    def keeps(self, inode: int) -> bool:
        """Whether the nameless file stays, because a silent mount may have it open."""
        until_ns = self._open_until.get(inode)
        return bool(until_ns and self._raft.clock.now_ns() < until_ns and not self.needs_space())

    def due_note(self, inode: int, lock: Lock) -> NoteLocks | None:
        """Return what has to be committed before a session gets that lock."""
        lacking = self._lacking(inode, (lock,))
        if not lacking:
            return None
        recent_ns = self._raft.clock.now_ns() - EXACT_NOTES_NS
        is_exact = any(one.locked is not None and one.ended_ns > recent_ns for one in lacking)
        exact = Lock(lock.kind, 0, lock.exclusive, lock.start, lock.end)
        return NoteLocks(inode, (exact,) if is_exact else EVERY_LOCK)

    async def note(self, note: NoteLocks) -> None:
        await self._change(note)

    def watches(self, inode: int) -> bool:
        """Whether the leader has to see each lock of the file."""
        return bool(self._lacking(inode, EVERY_LOCK))

    def _lacking(self, inode: int, locks: Locks) -> list[Remains]:
        concerned = (*self._of_file.get(inode, ()), *self._of_any_file)
        return [one for one in concerned if any(one.lacks_note(inode, lock) for lock in locks)]

    # -- mounts that return

    async def _inherit(self, request: Request) -> Inherited:
        message: Inherit = request.message
        self._sessions.touch(message.session, self._leases.lease_clock.now())
        with self._env.clock.move_on_after(self._limits.recall_wait_s) as scope:
            for before in message.predecessors:
                await self._until_ended(request, before.session)
            await self._leases.until_reported()
        if scope.cancelled_caught:
            raise Failure(Code.OVERLOADED, "the mount's last session has not ended yet; ask again")
        for before in message.predecessors:
            self._claimed(request, before)
        for before in message.predecessors:
            await self._leases.propose(remains.PassRemains(message.session, before.session))
        # The notes are read in the step in which the locks are granted. Those of the first
        # predecessor cover all the time since programs had them.
        claimed = [self._claimed(request, before) for before in message.predecessors]
        lost = {
            file.inode: None
            for file in message.locks
            if not claimed or any(claimed[0][0].has_lost(file.inode, lock) for lock in file.held)
        }
        taken = self.grant(request, (file for file in message.locks if file.inode not in lost))
        answers = tuple(answers for _, answers in claimed)
        return Inherited(answers, (*lost, *taken), remains.rooms_of(self._tables, message.session))

    async def _until_ended(self, request: Request, session: int) -> None:
        """A session that is not silent yet may have leases that a kernel still uses."""
        holders, tables = self._leases.holders, self._tables
        while queries.session(tables, session) is not None:
            if credentials.of_session(tables, session) != request.connection.credential:
                raise _no_remains(session)
            now = self._leases.lease_clock.now()
            if holders.is_silent(session, now) or not holders.may_hold(session):
                self._leases.end_session(session, is_silent=True)
            await self._env.clock.sleep(_LOOK_S)
        while self._sessions.find(session) is not None:  # its locks go in a moment
            self._leases.end_session(session, is_silent=True)
            await self._env.clock.sleep(_LOOK_S)

    def _claimed(self, request: Request, before: Predecessor) -> tuple[Remains, dict[int, bytes]]:
        """Return the remains, and the answers that the mount lacks. Raises ENOENT."""
        found = self._own(request, before.session)
        left = remains.inheritance(self._tables, before.session)
        if found is None or left is None or left.top > before.following:
            raise _no_remains(before.session)
        if found.era != remains.era_of(self._tables):
            raise _no_remains(before.session)
        return found, {at: left.answers[at] for at in before.unanswered if at in left.answers}

    def _own(self, request: Request, session: int) -> Remains | None:
        found, credential = remains.find(self._tables, session), request.connection.credential
        number = 0 if credential is None else credential.number
        return found if found is not None and found.credential == number else None

    async def _drop(self, request: Request) -> Done:
        message: DropRemains = request.message
        if own := tuple(one for one in message.predecessors if self._own(request, one)):
            await self._change(DropRemains(own))
        return Done()


def _no_remains(session: int) -> Failure:
    return os_failure(errno.ENOENT, f"remains of session {session:#x}")
