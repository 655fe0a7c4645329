"""Grants and recalls the leases of one leadership, and ends those of silent sessions.

The leader grants leases together with rows, and recalls them before the rows change. This module
owns `table`, `holders` and the set of busy inodes. A lease ends in three ways: the client gives it
back (`Recalled`, `ReturnLeases`), its session ends, or the session has been silent for the time to
live. A silent client has stopped answering from its leases by then. The leader notes the silence in
the replicated state, so that the next leader does not wait for that session. A silent session that
owned an inode may have changed it. Such a session is fenced at the chunkservers and ended before
another client gets the inode, so nothing that it has sent can land after the other client's writes.
"""

import logging
import math
from array import array
from bisect import bisect_right
from collections import Counter, deque
from collections.abc import Awaitable, Callable, Collection, Container, Hashable, Iterable, Iterator
from contextlib import AbstractContextManager, contextmanager, nullcontext
from functools import partial
from sys import byteorder
from typing import Any, NoReturn

import trio

from dfs.errors import Code, Failure, first_failure
from dfs.layout import ROOT_INODE
from dfs.messages.common import Done
from dfs.messages.credentials import Credential
from dfs.messages.locks import FileLocks
from dfs.messages.metadata import RegisterOpens
from dfs.messages.rows import Changing, GetRows, Recall, Recalled, ReturnLeases, Rows
from dfs.net.rpc import Connection, Handlers, Request
from dfs.rules.namespace import snapshot_inodes
from dfs.rules.namespace.records import decode_entry, key
from dfs.rules.namespace.tables import DENTRIES, INODES
from master.callbacks import required
from master.chunks.servers import Chunkservers
from master.leases import row_replies
from master.leases.contention import Contention
from master.leases.delayed_rows import DelayedRows
from master.leases.followers import Followers
from master.leases.grants import LeaseGranter, Wants
from master.leases.hand_overs import HandOvers
from master.leases.holders import LeaseHolders
from master.leases.lease_clock import LeaseClock
from master.leases.overdue import OverdueRecalls
from master.leases.postponed import Postponed, RequestRecalls
from master.leases.queued_requests import QueuedRequests
from master.leases.queues import LeaseQueues
from master.leases.sessions import LiveSessions
from master.leases.size_recovery import RECOVERY_SESSION, SizeRecovery
from master.leases.table import LeaseTable
from master.raft.proposals import Waiter
from master.shared import Shared
from master.state import queries
from master.state.commands import NoteSilence
from master.state.mirror import records as mirror
from master.state.repair import LOST_NAME
from master.state.snapshots.scans import Scans, Unfinished
from master.state.snapshots.view import showing
from master.state.volumes import volume_holds, volume_rows

log = logging.getLogger(__name__)

AGAIN_S = 0.05  # seconds until the leader asks again a client that it could not ask
STEP_S = 0.002  # seconds between two steps of a long scan, in which others are served
SLOWER = 3  # a recall may take so many times as long as the last one of the same inode
# seconds for a client to invalidate names, before its own operations are postponed
HELD_UP_S = 0.02
ENOUGH = 0.9  # share of `max_leases` in use, from which on each session may keep only its share
CLEARED_AT_ONCE = 4096  # inodes in one recall; a client may hold a million of a snapshot
_NOTED_MAX = 16  # inodes of a recall that count as contended; the rest is a batch
ALL_SLOTS = -1  # in `closed_slots`: stands for every snapshot
RANGES_REMEMBERED = 4096  # ranges of inode numbers that sessions have reserved

# Asks a client on a connection, with a timeout in seconds. True when the client has obeyed.
Ask = Callable[[Connection, float], Awaitable[bool]]


class Leases:
    """Grants leases to sessions, recalls them, and ends those of silent sessions."""

    def __init__(self, shared: Shared, sessions: LiveSessions, chunkservers: Chunkservers) -> None:
        self._chunkservers = chunkservers
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._limits, self._meter, self._sessions = shared.limits, shared.meter, sessions
        self.lease_clock = LeaseClock(shared.env)
        known = queries.sessions(self._tables)
        # Sessions that the replicated state marks as silent, or soon may. The value identifies one
        # `NoteSilence`, so that a task can tell whether another one has followed it.
        silent = (session for session in known if queries.is_silent(self._tables, session))
        self._noted_silent: dict[int, object] = dict.fromkeys(silent)
        heard = [session for session in known if session not in self._noted_silent]
        self.holders = LeaseHolders(self._limits.lease_ttl_s, heard, self._now())
        self.table = LeaseTable()
        self.size_recovery = SizeRecovery(shared, self.table)
        self._taken: deque[tuple[int, int, int]] = deque(maxlen=RANGES_REMEMBERED)
        self._busy: dict[int, int] = {}  # inode -> number of changes in flight; no new leases
        self.closed_slots = Counter[int]()  # the same for all inodes of a snapshot
        self.is_pausing = False  # a snapshot is being taken: clients must not write
        self.pausing_first: dict[int, None] = {}  # slow sessions, which must not write before that
        self._withholds = False  # all inodes outside of snapshots are busy
        self._postponed = Postponed()
        self.queues = LeaseQueues()
        self.queued = QueuedRequests(shared, self, self._postponed, self._has_open)
        self._delayed = DelayedRows(shared, self)
        self.contention = Contention(self._limits.fought_over_s)
        self.hand_overs = HandOvers(self.table, self.contention, sessions.following)
        self.followers = Followers()
        self.overdue = OverdueRecalls(2 * self._limits.lease_ttl_s)
        # Set, and replaced, whenever a session begins or ends to hold leases.
        self._changed = trio.Event()
        self._over = False
        self._endings: dict[int, bool] = {}  # silent session -> whether to end it, too
        self._begun = trio.Event()  # set when `_endings` has new sessions
        # Callbacks for file locks: whether a session has any, which ones it reports, and its end.
        self.has_locks: Callable[[int], bool] = required(lambda _: False)
        self.on_introduced: Callable[[int, tuple[FileLocks, ...]], None] = required(
            lambda _, __: None
        )
        self.on_ended: Callable[[int], None] = required(lambda _: None)
        # Called with a session that takes long to invalidate these inodes. It may wait at the gate
        # itself.
        self.on_held_up: Callable[[int, Collection[int]], None] = required(lambda _, __: None)
        self.announce_sizes: Callable[[Container[int] | None], Awaitable[None]]  # by `SizeRelay`
        self.commit_end: Callable[[int], Awaitable[None]]  # set by `RemainsKeeper`
        # Drops the numbers that the gate has reserved.
        self.forget_numbers: Callable[[], None] = required(lambda: None)
        # The rules for sessions with a credential: see `master.access`.
        self.limited_rows: Callable[
            [Credential, Request, dict[int, None], Scans], tuple[Rows, LeaseGranter]
        ]
        self.limited_opens: Callable[[Credential, int, Iterable[int]], Iterable[int]]
        self.overrule: Callable[[int, Iterable[int]], bool] = required(lambda _, __: False)
        self.awaiting: Callable[[int, Hashable], AbstractContextManager[None]] = required(
            lambda _, __: nullcontext()
        )
        self.slow_volumes: dict[int, None] = {}  # their new sessions wait for a snapshot

    def handlers(self) -> Handlers:
        return {GetRows: self._get_rows, ReturnLeases: self._return_leases}

    # -- granting

    def _get_rows(self, request: Request) -> Any:
        scans, missed = Scans(), dict[int, None]()
        if self.queued.has_to_join(request):
            return self._reply_in_steps(request, scans)
        try:
            rows, granter = self._reply(request, missed, scans)
        except Unfinished:
            return self._reply_in_steps(request, scans)
        if granter.conflicts or self.queued.is_withheld(request, rows):
            return self._reply_in_steps(request, scans, None if missed else granter.wants())
        return rows

    def _reply(
        self, request: Request, missed: dict[int, None], scans: Scans
    ) -> tuple[Rows, LeaseGranter]:
        message: GetRows = request.message
        if mirror.is_mirror(self._tables):
            mirror.must_be_whole(self._tables)
            if any(one.own and not one.along for one in message.wanted):
                raise mirror.read_only()
        self._refuse_writer_of_held(message, request.connection.credential)
        if (credential := request.connection.credential) is not None:
            rows, granter = self.limited_rows(credential, request, missed, scans)
        else:
            granter = LeaseGranter(self, message.session, request.connection, missed)
            highest = max((one.inode for one in message.wanted), default=0)
            tables = showing(self._tables, highest, scans)
            rows = row_replies.reply_with_rows(tables, message.wanted, self._limits, granter)
        return self.hand_overs.added_to(rows, message, self._now()), granter

    def _refuse_writer_of_held(self, message: GetRows, credential: Credential | None) -> None:
        """Raise EROFS for a writer in a volume that is being moved, or it would retry for ever."""
        if len(message.wanted) != 1 or not (one := message.wanted[0]).own or one.along:
            return
        if self.is_held(one.inode) and not self.owns(message.session, one.inode):
            volume_holds.refuse_writer(self._tables, one.inode, credential)

    async def _reply_in_steps(
        self, request: Request, scans: Scans, wants: Wants | None = None
    ) -> Rows:
        build = partial(self._reply, request, scans=scans)
        while True:
            try:
                return await self._delayed.reply(request, build, wants)
            except Unfinished:
                wants = None
                request.is_at_work()
                await self._env.clock.sleep(STEP_S)

    def may_grant(self, session: int, connection: Connection) -> bool:
        """Whether the session may be granted leases on that connection now."""
        holders = self.holders
        return holders.connection(session) is connection and holders.all_reported()

    def may_own(self) -> bool:
        """Whether sessions may become owners. At a mirror, which is read-only, they never do."""
        return not mirror.is_mirror(self._tables)

    def is_held(self, inode: int) -> bool:
        """Whether the inode is in a volume that moves, so that nobody may become its owner."""
        tag = volume_rows.tag_of(self._tables, inode)
        return bool(tag and volume_holds.of_tag(self._tables, tag))

    @contextmanager
    def withholding(self) -> Iterator[None]:
        """Treat all inodes outside of snapshots as busy in this context."""
        self._withholds = True
        try:
            yield
        finally:
            self._withholds = False

    def has_space(self) -> bool:
        """Whether more read leases may be granted. Leases for writers are not limited."""
        return self.table.count < self._limits.max_leases

    def share(self) -> int:
        """How many leases each session may keep; 0 for any number.

        There is a limit only when few leases are left. Without it idle sessions would keep their
        leases for ever, and others would get none.
        """
        enough = int(ENOUGH * self._limits.max_leases)
        return 0 if self.table.count < enough else max(1, enough // max(1, self.table.sessions))

    def may_be_owned(self, inode: int) -> bool:
        """Whether a session that has not reported its leases yet may own the inode.

        If another session has reported a lease on the inode, nobody can own it.
        """
        is_known = self.holders.all_reported() or self.table.holders(inode)
        return not is_known and not snapshot_inodes.is_history(inode)

    def is_busy(self, inode: int, session: int) -> bool:
        """Whether the session gets no lease on the inode now.

        That is so while a change of the inode is in flight, and while the inode is reserved for
        another session.
        """
        if snapshot_inodes.is_history(inode):
            return (
                not snapshot_inodes.is_leased(inode)
                or self.closed_slots[snapshot_inodes.slot_of(inode)] > 0
                or self.closed_slots[ALL_SLOTS] > 0
            )
        if self._withholds or inode in self._busy:
            return True
        now = self._now()
        is_promised = self._postponed.is_busy(inode, session, now)
        return is_promised or self.queues.is_reserved(inode, session, now)

    @property
    def busy_count(self) -> int:
        """The number of inodes with changes in flight."""
        return len(self._busy)

    def occupy(self, inodes: Iterable[int]) -> None:
        """Mark inodes as busy: changes of them are in flight, so no new leases are granted."""
        for inode in inodes:
            self._busy[inode] = self._busy.get(inode, 0) + 1

    def release(self, inodes: Iterable[int]) -> None:
        """Undo one `occupy` of each inode: its change is applied, or will never be."""
        for inode in inodes:
            self._busy[inode] -= 1
            if not self._busy[inode]:
                del self._busy[inode]
                self.queues.wake_due(inode)

    def keep_busy(self, busy: set[int], awaited: Collection[int]) -> None:
        """Release the inodes in `busy` that are not in `awaited`, and remove them from `busy`."""
        self.release(busy.difference(awaited))
        busy.intersection_update(awaited)

    def note_taken(self, session: int, first: int, count: int) -> None:
        """Remember that the session has reserved these inode numbers.

        It may create inodes with them, and commit that later.
        """
        self._taken.append((first, first + count, session))

    def taker(self, inode: int) -> int:
        """The session that may have created the inode without having committed it; 0 for none.

        A new leader has no such notes. Instead each session reports what it owns.
        """
        place = bisect_right(self._taken, inode, key=lambda taken: taken[0]) - 1
        if place < 0 or inode >= self._taken[place][1]:
            return 0
        session = self._taken[place][2]
        return session if self.holders.may_hold(session) else 0

    def enter_created(self, session: int, inodes: Iterable[int]) -> None:
        """Record the session as the owner of inodes that it has created."""
        if self.holders.may_hold(session):
            for inode in inodes:
                if self.table.may_hold(session, inode, own=True):
                    self.table.grant(session, inode, own=True)

    def enter_removed(self, inodes: Iterable[int]) -> None:
        """Drop all leases on those of these inodes that no longer exist.

        Nobody has such an inode open, no name leads to it, and its number is never used again. So
        cached rows of it cannot become wrong.
        """
        for inode in inodes:
            if self._tables.get(INODES, key(inode)) is None:
                for session in tuple(self.table.holders(inode)):
                    self.table.take_back(session, (inode,))

    # -- sessions that may hold leases

    def begin(self, session: int) -> None:
        """Register a new session. It has no leases, and the replicated state calls it silent.

        So no leader waits for a client that never heard that its session has begun.
        """
        self._noted_silent[session] = None

    async def introduce(
        self, message: RegisterOpens, connection: Connection, held: memoryview
    ) -> bool:
        """Take the session's report of its leases. Returns whether these leases are still valid."""
        session = message.session
        while session in self._noted_silent:
            note = self._noted_silent[session]
            await self.propose(NoteSilence(session, False))
            # If it was marked as silent again meanwhile, the loop takes that back, too.
            if self._noted_silent.get(session, self) is note:
                del self._noted_silent[session]
            # The session may have been dropped meanwhile.
            self._sessions.touch(session, self._now())
        number, now = message.introduces, self._now()
        holds = self.holders.introduce(session, connection, number, now)
        self.table.end(session)
        if holds:
            inodes = array("Q", bytes(held))
            if byteorder == "little":
                inodes.byteswap()
            self._enter(session, inodes, message.owned)
        self.on_introduced(session, message.locks if holds else ())
        self._wake()
        return holds

    def _enter(self, session: int, inodes: Iterable[int], owned: int) -> None:
        """Record the leases that a session reports. It owns the first `owned` of the inodes.

        If that contradicts the leases of other sessions, ends the session and raises NO_SESSION.
        """
        for place, inode in enumerate(inodes):
            own = place < owned and not snapshot_inodes.is_history(inode)
            if inode in self.size_recovery:
                self.size_recovery.give_back(inode)
            if not self.table.may_hold(session, inode, own=own):
                self._settle_claim(session, inode)
            self.table.grant(session, inode, own=own)

    def _settle_claim(self, session: int, inode: int) -> None:
        """Take the inode from its holders if they are trusted less. Otherwise end the session."""
        holders = sorted(self.table.holders(inode))
        if not self.overrule(session, holders):
            others = ", ".join(f"{other:#x}" for other in holders)
            self.distrust(session, f"inode {inode}, which it claims, is held by {others}")
        for holder in holders:
            self.table.take_back(holder, (inode,))

    def owns(self, session: int, inode: int) -> bool:
        """Whether the session owns the inode: only its client caches it, and may change it."""
        return self.table.owner(inode) == session

    def distrust(self, session: int, why: str) -> NoReturn:
        """End a session that has claimed something impossible. Raises NO_SESSION."""
        text, extra = "session %#x is ended, for it is in error: %s", {"session": f"{session:x}"}
        log.error(text, session, why, extra=extra)
        self.end_session(session)
        raise Failure(Code.NO_SESSION, f"session {session:#x} is in error: {why}")

    def hear(self, session: int, connection: Connection) -> bool:
        """Take a heartbeat. Returns False if the session has to report its leases first.

        It also has to if its silence is noted in the replicated state, or is just being noted. The
        note has to be removed before the session may use leases, or the next leader would not wait
        for it.
        """
        if session in self._noted_silent or session in self._endings:
            return False
        return self.holders.hear(session, connection, self._now())

    def is_in_standing(self, session: int, connection: Connection) -> bool:
        """Whether the session may get ownership or locks, for which its silence would end it."""
        if session in self._noted_silent or session in self._endings:
            return False
        known = self.holders.connection(session) is connection
        return known and not self.holders.is_silent(session, self._now())

    def lapse_if_silent(self, session: int) -> None:
        """End the session's leases if it is silent. Called when another client waits for them."""
        if self.holders.is_silent(session, self._now()):
            self._lapse(session)

    def end(self, session: int) -> None:
        """Remove all traces of a session that is over."""
        open_ended = self.size_recovery.owned_by(session)
        self.table.end(session)
        self.size_recovery.take(open_ended)
        self.holders.end(session)
        self._noted_silent.pop(session, None)
        self.on_ended(session)
        self._wake()

    def drop(self, session: int) -> None:
        """End a session whose client may be alive.

        From now on the leader confirms no heartbeat of it. Its client and the client's kernel may
        use their leases until the time to live after the last confirmed one. For so long the leases
        stay in the table, and the session in the replicated state: otherwise a new leader would not
        wait for it. Then the reaper ends it like any expired session.

        The client gets no recalls meanwhile. A client that has been refused answers that it has
        invalidated everything, and may not have waited for its kernel. If the leadership ends
        earlier, the session lives on.
        """
        self._sessions.drop(session, self._limits.lease_ttl_s)
        self.holders.disregard(session)

    def end_session(self, session: int, *, is_silent: bool = False) -> bool:
        """Begin to end a session. Returns False if that has begun already.

        A client that returns in the meantime is refused. Only for a silent session do the masters
        keep the records from which its client can recover (J1 in `docs/internals/replay.md`).
        """
        self._sessions.drop(session, 0.0, is_silent=is_silent)
        self.holders.disregard(session)
        is_new = not self._endings.get(session, False)
        self._endings[session] = True
        self._begun.set()
        return is_new

    def _lapse(self, session: int) -> None:
        """Take the leases of a silent session. If it may have uncommitted changes, end it."""
        if not self._has_reported_all(session):
            self.end_session(session, is_silent=True)
        self._endings.setdefault(session, False)
        self._begun.set()

    def _has_reported_all(self, session: int) -> bool:
        """Whether the session certainly owns nothing and has no file locks."""
        if self.holders.connection(session) is None or self.has_locks(session):
            return False
        return not self.table.owns_any(session)

    async def run(self) -> None:
        """Take the leases of the sessions in `_endings`, until cancelled.

        This goes on even if the client that waits for them gives up.
        """
        in_progress: dict[int, None] = {}

        async def take(session: int) -> None:
            try:
                await self._take_leases(session, ending=self._endings[session])
            except Failure as failure:
                log.info("session %#x keeps its leases for now: %s", session, failure.message)
            finally:
                del in_progress[session], self._endings[session]
                self._wake()

        async with trio.open_nursery() as nursery:
            nursery.start_soon(self.lease_clock.run)
            while True:
                await self._begun.wait()
                self._begun = trio.Event()
                for session in self._endings:
                    if session not in in_progress:
                        in_progress[session] = None
                        nursery.start_soon(take, session)

    async def _take_leases(self, session: int, *, ending: bool) -> None:
        extra = {"session": f"{session:x}"}
        if ending:
            text = "session %#x is silent, and may have uncommitted changes: it is ended"
            log.warning(text, session, extra=extra)
            # Before the log: a new leader would not know that servers must be notified.
            await self._chunkservers.fence(session)
            await self.commit_end(session)
            self._sessions.end(session)
            self.end(session)
            return
        if not self.holders.is_silent(session, self._now()):
            return  # the session returned before this began
        # The note comes first: until it is committed, the session may report these leases to a new
        # leader.
        note = self._noted_silent[session] = object()
        await self.propose(NoteSilence(session, True))
        if self._noted_silent.get(session) is note:  # otherwise the session has returned meanwhile
            log.info("session %#x is silent: its leases have ended", session, extra=extra)
            # The client may have opened it without notifying the leader.
            for inode in self.table.held_by(session):
                self._sessions.open(session, inode)
            self.table.end(session)
            self.holders.lapse(session)
            self.on_ended(session)

    def note_silent(self) -> None:
        """Mark silent sessions in the replicated state, so that no later leader waits for them."""
        self.queues.drop_abandoned(self._now())
        for session in self.holders.silent(self._now()):
            if self._has_reported_all(session):
                self._lapse(session)

    async def until_reported(self) -> None:
        """Return when all sessions have reported their leases, or count as dead."""
        while not self.holders.all_reported():
            await self.until_next_report()

    async def until_next_report(self) -> None:
        """Return when one more session has reported its leases, or counts as dead."""
        self.check_leading()
        for session in self.holders.silent(self._now()):
            if self.holders.connection(session) is None:
                self._lapse(session)
        wait_s = self.holders.silent_in(self._now()) or AGAIN_S
        await self._env.clock.wait(self._changed, wait_s + 0.001)

    def end_leadership(self) -> None:
        """Stop all recalls. From now on the silence of a session has no consequences."""
        self._over = True
        self._wake()

    def check_leading(self) -> None:
        """Raise Failure if this leadership is over, even if the same master leads again."""
        if self._over:
            raise self._raft.not_leader()

    async def propose(self, command: object) -> Any:
        """Commit a command, unless this leadership is over."""
        self.check_leading()
        return await self._raft.propose(command)

    def submit(self, command: object, inodes: Collection[int]) -> Waiter:
        """Submit a command. The inodes are busy until it is over, even if nobody waits for it."""
        self.check_leading()
        waiter = self._raft.submit(command)
        self.occupy(inodes)
        waiter.on_done = lambda: self.release(inodes)
        return waiter

    def _wake(self) -> None:
        self._changed.set()
        self._changed = trio.Event()

    # -- recalling

    def lost_and_found(self) -> int:
        """The inode of /lost+found; 0 while there is none."""
        stored = self._tables.get(DENTRIES, key(ROOT_INODE) + LOST_NAME)
        return 0 if stored is None else decode_entry(stored)[0]

    async def clear(self, inodes: Collection[int]) -> None:
        """Return when no session has a lease on these inodes.

        The caller has marked them as busy.
        """
        every = list(inodes)
        for first in range(0, len(every), CLEARED_AT_ONCE):
            await self._clear(every[first : first + CLEARED_AT_ONCE])

    async def _clear(self, inodes: Collection[int]) -> None:
        while True:
            wants: Wants = {}
            for inode in inodes:
                for session in self.table.holders(inode):
                    wants.setdefault(session, {})[inode] = Changing(inode, wholly=True)
            if not wants:
                return
            await self.recall_all(wants)

    def begin_asking(self, session: int, request: Hashable) -> RequestRecalls:
        """Begin the recalls for a request. A postponed one continues where it stopped."""
        return self._postponed.begin(session, request, self._now())

    async def recall_busy(
        self,
        wants: Wants,
        asking: RequestRecalls,
        spare: Callable[[Collection[int]], None] | None = None,
    ) -> None:
        """Recall what `wants` names, like `recall_all`, and keep the inodes busy meanwhile.

        Busy are all inodes that this request has asked for so far. But one slow client must not
        block the other inodes for long. So after a moment only the inodes that are still awaited
        stay busy. `spare` is called with them, and the others will be recalled again. The moment
        doubles with each attempt, and takes into account how long the last recalls of these inodes
        took. So the request succeeds in the end, even if several clients are slow.
        """
        wanted = {inode for rows in wants.values() for inode in rows}
        asking.moment_s = max(asking.moment_s, SLOWER * self.contention.next_answer_s(wanted))
        asking.asked |= wanted
        busy = set(asking.asked)

        def keep(awaited: Collection[int]) -> None:
            self.keep_busy(busy, awaited)
            if spare is not None:
                spare(awaited)

        self.occupy(busy)
        try:
            await self.recall_all(wants, keep, asking.moment_s)
        except BaseException:
            self._postponed.note(asking, busy, self._now())
            raise
        finally:
            self.release(busy)
            asking.moment_s *= 2

    async def recall_all(
        self,
        wants: Wants,
        still_awaited: Callable[[Collection[int]], None] = lambda _: None,
        moment_s: float = math.inf,
    ) -> None:
        """Return when all sessions have invalidated what `wants` names.

        After `moment_s`, and whenever one more session has answered after that, `still_awaited` is
        called with the inodes that are missing. Raises Failure when the leadership is over.
        """
        awaited, all_done, is_late = dict(wants), trio.Event(), False

        async def recall(session: int) -> None:
            await self._recall(session, tuple(wants[session].values()))
            del awaited[session]
            if not awaited:
                all_done.set()
            elif is_late:
                still_awaited({inode for rows in awaited.values() for inode in rows})

        try:
            async with trio.open_nursery() as nursery:
                for session in wants:
                    nursery.start_soon(recall, session)
                if not await self._env.clock.wait(all_done, HELD_UP_S):
                    self._postpone_askers(awaited)
                    await self._env.clock.wait(all_done, moment_s - HELD_UP_S)
                is_late = True
                if awaited:
                    still_awaited({inode for rows in awaited.values() for inode in rows})
        except* Failure as group:
            failure = first_failure(group)
        else:
            return
        raise failure

    def _postpone_askers(self, awaited: Wants) -> None:
        """Postpone the operations of sessions that are slow to invalidate names.

        Such a session may itself wait at the gate, while its kernel holds the lock of the same
        names. Attributes take no lock. An operation may recall those from its own sender, and if
        that postponed it, a distant or busy client would never get through.
        """
        for session, rows in awaited.items():
            self.on_held_up(session, {i for i, one in rows.items() if one.names or one.wholly})

    async def _recall(self, session: int, changing: tuple[Changing, ...]) -> None:
        began = self._env.clock.monotonic()
        inodes = [rows.inode for rows in changing]
        if session == RECOVERY_SESSION:
            await self.size_recovery.until_free(inodes, self.check_leading)
            return

        async def ask(connection: Connection, timeout_s: float) -> bool:
            self.overdue.ask(session, inodes, self._now())
            return await self._ask(session, connection, changing, timeout_s)

        try:
            self.overdue.ask(session, inodes, self._now())
            with self.awaiting(session, tuple(inodes[:1])):
                await self.until_confirmed(session, ask)
            self.overdue.resolve(session, inodes)
        finally:  # the request may have given up; that counts, too
            self._meter.recalls.observe(self._env.clock.monotonic() - began)

    async def until_confirmed(self, session: int, ask: Ask) -> None:
        """Repeat `ask` until it returns True, or until the session is over.

        Raises Failure when the leadership is over.
        """
        while self.holders.may_hold(session):
            self.check_leading()
            if await self._ask_once(session, ask):
                return
            if self.holders.is_silent(session, self._now()):
                self._lapse(session)
                await self._env.clock.wait(self._changed, AGAIN_S)

    async def _ask_once(self, session: int, ask: Ask) -> bool:
        """Ask the client, or wait if it cannot be asked now. Returns whether it has obeyed."""
        left_s = self.holders.silent_in(self._now(), session) + 0.001
        connection = self.holders.connection(session)
        if connection is None or connection.closed.is_set():
            await self._env.clock.wait(self._changed, left_s)
        elif await ask(connection, left_s):
            return True
        else:
            await self._env.clock.wait(self._changed, min(left_s, AGAIN_S))
        return False

    async def _ask(
        self,
        session: int,
        connection: Connection,
        changing: tuple[Changing, ...],
        timeout_s: float,
    ) -> bool:
        """Send a recall.

        Returns whether the client has invalidated the rows and owns none of them.
        """
        try:
            message = Recall(changing, session)
            answer = (await connection.call(message, timeout_s=timeout_s)).message
        except Failure as failure:
            log.debug("session %#x was not asked for rows: %s", session, failure.message)
            return False
        if not isinstance(answer, Recalled) or self.holders.connection(session) is not connection:
            return False
        now = self._now()
        for rows in changing[:_NOTED_MAX]:
            age_s = self.overdue.age_s(session, rows.inode, now)
            self.contention.note_answer(rows.inode, age_s, now)
            self.contention.note_recall(rows.inode, now)
            lost_at = None if rows.read else now
            self.hand_overs.note_left(session, rows.inode, answer.clean_tails, lost_at=lost_at)
        self.table.disown(session, (rows.inode for rows in changing))
        wholly = (rows.inode for rows in changing if rows.wholly)
        self.table.take_back(session, (*answer.returned, *wholly))
        self._note_opens(session, connection, answer.opens)
        return True

    def _note_opens(self, session: int, connection: Connection, opens: Iterable[int]) -> None:
        if connection.credential is not None:
            opens = self.limited_opens(connection.credential, session, opens)
        for inode in opens:
            self._sessions.open(session, inode)

    def _return_leases(self, request: Request) -> Done:
        """Take leases back.

        Ignored on a connection on which the session has not reported its leases.
        """
        message: ReturnLeases = request.message
        if self.holders.connection(message.session) is request.connection:
            self._note_opens(message.session, request.connection, message.opens)
            for inode in message.inodes:
                self.hand_overs.note_left(message.session, inode, message.clean_tails)
            self.table.take_back(message.session, message.inodes)
            held = self.table.held_by(message.session)
            self.table.disown(message.session, held if message.owns_nothing else message.disowned)
        return Done()

    def _has_open(self, session: int, inode: int) -> bool:
        live = self._sessions.find(session)
        return live is not None and inode in live.opens

    def _now(self) -> float:
        return self.lease_clock.now()
