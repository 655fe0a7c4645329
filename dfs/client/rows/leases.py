"""Leases: which rows this client may use or change, and until when (`docs/internals/leases.md`).

Owns the rows, the right to answer from them, and the answers to recalls. What is in progress for
each inode lies in `inode_state`, and `writes` decides when data may be written. Invariants:

- The client takes rows in the order of their arrival. It takes them only from the connection on
  which it has reported its leases to the leader.
- While the leader carries out an operation for this client, the client takes no rows of the inodes
  that the operation may change.
- Rows from the leader never replace changes that are made here and not committed.
- The client answers a recall once neither its rows nor the kernel's caches hold what the recall
  names, and all changes of it that were made here are committed.
- While its session lasts, the client releases no file in the middle of a program's system call.
"""

import sys
from array import array
from collections.abc import Awaitable, Callable, Collection, Iterable, Iterator
from contextlib import contextmanager, suppress
from heapq import nlargest
from typing import Any

import trio

from dfs.client.masters.session import ClientSession
from dfs.client.meter import ClientMeter
from dfs.client.rights import ClientRights
from dfs.client.rows.cache import HeldRows
from dfs.client.rows.cluster_time import ClusterTime
from dfs.client.rows.dependent_caches import Caches, NoCaches
from dfs.client.rows.file_users import FileUser, LeaseWaits
from dfs.client.rows.idle_ownership import IdleOwnership
from dfs.client.rows.inode_state import NO_STATE, NONE, OWNED, RELEASING, Grant, InodeStates
from dfs.client.rows.kept_names import KeptNames
from dfs.client.rows.small_files import SmallFiles
from dfs.client.rows.turns import Turns
from dfs.client.rows.writes import Writes
from dfs.config import ClientLimits
from dfs.errors import Code, Failure
from dfs.messages.common import Attributes
from dfs.messages.metadata import Registered
from dfs.messages.operations import CloneChunks, Operation, SetAttributes, named
from dfs.messages.rows import Changing, Recall, Recalled, ReturnLeases, Rows
from dfs.net.rpc import Connection, Handlers, Request
from dfs.rules.namespace import queries
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast

SAFE_PART = 0.9  # of a lease's time is used here: clocks of two machines may differ in speed
PROOFS_MAX = 65_536  # in one report, which has to fit into a message
RETURNED_AT_ONCE = 10_000  # leases in one request: the leader has other things to do
NO_SESSION_POLL_S = 0.1
SHORTEST_SLEEP_S = 0.001


class Leases:
    """The leases of one client."""

    def __init__(
        self,
        env: Env,
        limits: ClientLimits,
        meter: ClientMeter,
        nursery: trio.Nursery,
        *,
        commit: Callable[[Collection[int]], Awaitable[None]],
        send: Callable[[Collection[int]], None],
        others_may_write: Callable[[int], None],
    ) -> None:
        """The functions are the rest of the client:

        - `commit` returns once all changes of these inodes, data included, are committed.
        - `send` starts that and does not wait.
        - `others_may_write` hears of a file to which other clients may write from now on.
        """
        self._env, self._limits, self._meter, self._nursery = env, limits, meter, nursery
        self.commit, self._send = commit, send
        # Runs in place of `commit` before inodes are released to other clients, and has to call it.
        self.around_release: Callable[[Collection[int]], Awaitable[None]] | None = None
        self._others_may_write = others_may_write
        self._boottime = env.clock.boottime  # every answer asks for it
        self.held = HeldRows()
        self.granted = self.held.granted
        self._contents = SmallFiles(self.held, limits.small_files_bytes, self.is_dirty)
        self.caches: Caches = NoCaches()
        self._states = states = InodeStates()
        self.idle = IdleOwnership(states, self._release)
        self.waits = LeaseWaits()
        self.turns = Turns(env.clock, limits, states, self.held, send)
        self.kept_names = KeptNames(self.held)
        self._users: dict[int, FileUser] = {}  # of open files
        self.writes = Writes(env.clock, nursery, states, self._users, self.granted, self.valid)
        # Open files that were cached without a lease (see `waive`) -> whether that still holds.
        self._waivers: dict[int, bool] = {}
        # Files whose release waits for a system call to end -> set when the release begins.
        self._yielding: dict[int, trio.Event] = {}
        # Open files whose recall was withdrawn before caches had dropped them: still leased.
        self._undropped: dict[int, None] = {}
        # A request has ended that may have taken chunks from a file.
        self._truncation_ended = Broadcast()
        self._pauses = 0  # active `changes_paused` contexts
        self._resumed = Broadcast()  # the last pause has ended, or another client wants an inode
        self._valid_until = 0.0  # boottime
        self._confirmed = Broadcast()  # a heartbeat was answered, or the session is lost
        self.session: ClientSession  # the current one, which `Sessions` sets
        self._share = 0  # how many leases the leader lets this client keep; 0 for no such limit
        self.rights: ClientRights | None = None  # of a credential, from its first session on
        self.small_files = False  # whether the masters store the bytes of small files
        self.full = False  # whether the masters have no space for more names
        self._time = ClusterTime(env.clock)
        # The connection on which this client has reported its leases.
        self._connection: Connection | None = None

    # -- answering

    def valid(self) -> bool:
        """Whether this client may answer from the rows that it holds."""
        return self._boottime() < self._valid_until

    async def until_valid(self) -> None:
        """Return when this client may answer from its rows again, or has lost its session."""
        while not self.valid() and self.session.number:
            await self._confirmed.wait()

    def knows(self, inode: int) -> bool:
        """Whether this client may answer from the inode's row."""
        return self.held.knows_row(inode) and self.valid()

    def covers(self, inode: int) -> bool:
        """Whether caches may keep the file's data: they will be invalidated before it changes."""
        is_leased = self.held.has_lease(inode) or self.is_owner(inode)
        return (is_leased or self._waivers.get(inode, False)) and self.valid()

    def waive(self, inode: int) -> None:
        """Allow caching of an open file that can get no lease, until a recall or a heartbeat."""
        self._waivers[inode] = True

    def _end_waivers(self) -> None:
        waived = [inode for inode, is_allowed in self._waivers.items() if is_allowed]
        self._waivers.update(dict.fromkeys(waived, False))
        if waived:
            self._nursery.start_soon(self.caches.invalidate, [Changing(i) for i in waived])

    def set_user(self, inode: int, user: FileUser | None) -> None:
        if user is None:
            self._users.pop(inode, None)
        else:
            self._users[inode] = user

    def note_closed(self, inode: int) -> FileUser | None:
        """Forget a file whose last handle is closed or lost. Returns its `FileUser`."""
        self._waivers.pop(inode, None)
        self._undropped.pop(inode, None)
        self.turns.clean_tails.pop(inode, None)
        return self._users.pop(inode, None)

    def inode_at(self, directory: int, name: bytes) -> int | None:
        """The inode that the name leads to, 0 for none; None if only the leader knows."""
        return self.held.lead(directory, name) if self.valid() else None

    def attributes(self, inode: int) -> Attributes | None:
        """The inode's attributes; None if there is no such inode, or only the leader knows."""
        return self.held.attributes(inode) if self.valid() else None

    def attributes_at(self, directory: int, name: bytes) -> Attributes | None:
        """The same for the inode that the name leads to."""
        inode = self.held.lead(directory, name) if self.valid() else None
        return self.held.attributes(inode) if inode else None

    def left_s(self) -> float:
        """For how long caches may keep the rows that are cached here."""
        return max(0.0, self._valid_until - self._boottime())

    def arrived(self, connection: Connection, rows: Rows) -> None:
        """Take rows that the leader has sent. Rows and recalls have to come here in their order."""
        if connection is not self._connection or not self.valid():
            return
        self.kept_names.note_repairs(rows.repairs)
        for sent in rows.inodes:
            inode, state = sent.inode, self._states.get(sent.inode, NO_STATE)
            if sent.leased and not (state.requests or state.uncommitted):
                self.held.take(sent)
                if sent.contents or sent.location:
                    self._contents.count(inode)
                if sent.added_to:
                    self.kept_names.add(sent)
            elif self.owns(inode):
                self.held.learn_names(sent)
                state.last_used = self._boottime()
            elif sent.leased and not state.returns and inode in self.session.opens:
                self.held.note_lease(inode)
            is_new = sent.owned and state.ownership is NONE and not state.requests
            if is_new and self.idle.accepts_grant(inode):
                self._begin_turn(connection, inode, rows)
            if sent.leased and (self.waits or self._waivers):
                self._end_waits(inode)

    def _begin_turn(self, connection: Connection, inode: int, rows: Rows) -> None:
        now = self._boottime()
        self._states.own(inode, now + self._limits.turn_s, now)
        self._states[inode].grant = Grant(inode in rows.only_user, rows.clean_tails.get(inode))
        self._states[inode].proof = rows.proofs.get(inode, b"")
        self.turns.clean_tails.pop(inode, None)
        if inode in rows.contended:
            self.turns.note_contended(inode)
            self._nursery.start_soon(self._give_back_at_pause, connection, inode)

    async def _give_back_at_pause(self, connection: Connection, inode: int) -> None:
        """Return a contended inode once it is unused, so that the next client needs no recall."""
        grant = self._states[inode].grant if self.is_owner(inode) else None
        if grant is None or not await self.turns.until_paused(inode, grant):
            return
        with suppress(Failure):  # then the leader recalls it
            recall = Recall((Changing(inode, wholly=True),), self.session.number)
            await self._committed(recall, [inode])
            is_cached = self.caches.holds(inode) and inode not in self.session.opens
            is_leased = is_cached or self.held.has_lease(inode)
            is_needed = is_leased or inode in self._states or inode in self.waits
            if connection is self._connection and not (is_needed or grant.is_recalled):
                await self._return(connection, [inode], self.turns.take_clean_tails([inode]))

    def _end_waits(self, inode: int) -> None:
        if self.held.has_lease(inode):
            self.waits.note_granted(inode, own=False)
            if self._waivers.pop(inode, False):
                self._nursery.start_soon(self.caches.invalidate, [Changing(inode)])
        if self._states.ownership(inode) is OWNED:
            self.waits.note_granted(inode, own=True)

    async def return_some(self, connection: Connection) -> bool:
        """Give leases back if there are too many, least recently used first.

        Inodes that are in use stay. The client takes no rows of the others until the leader has
        answered, because rows that it sent before may be in flight. Returns whether to go on.
        """
        most = self._limits.leased_inodes
        count = len(self.held) - min(most, self._share or most)
        oldest = self.held.oldest(min(count, RETURNED_AT_ONCE)) if count > 0 else []
        oldest = list(dict.fromkeys((*self.held.heaviest(RETURNED_AT_ONCE), *oldest)))
        if not oldest:
            return False
        unused = [i for i in oldest if not (self._is_in_use(i) or self.caches.holds(i))]
        await self._return(connection, unused)
        return len(unused) > RETURNED_AT_ONCE // 2

    async def return_idle(self, connection: Connection) -> None:
        """Give back the ownership of inodes that are no longer changed."""
        if connection is self._connection:
            self.idle.give_up_idle(self._boottime(), self.session.opens)
            number, timeout_s = self.session.number, self._limits.metadata_timeout_s
            await self.idle.report(connection, number, timeout_s, expects_grants=bool(self.waits))

    async def _report_finished(self, connection: Connection) -> None:
        with suppress(Failure):  # it is repeated after the next heartbeat
            await self.return_idle(connection)

    async def return_all(self, connection: Connection) -> None:
        """Return all leases before a successor takes the session. No cache may be in use."""
        held = self.held.oldest(len(self.held))
        for at in range(0, len(held), RETURNED_AT_ONCE):
            some = held[at : at + RETURNED_AT_ONCE]
            await self._return(
                connection, [i for i in some if not self._states.get(i, NO_STATE).is_awaited]
            )

    async def _return(
        self, connection: Connection, unused: list[int], clean_tails: dict[int, int] | None = None
    ) -> None:
        for inode in unused:
            self._drop(inode)
            self._others_may_write(inode)
            self._states.add(inode).requests += 1
            self._states[inode].returns += 1
        try:
            opens = tuple(filter(self.session.opens.report, unused))
            message = ReturnLeases(
                self.session.number, tuple(unused), opens=opens, clean_tails=clean_tails or {}
            )
            await connection.call(message, timeout_s=self._limits.metadata_timeout_s)
        finally:
            for inode in unused:
                self._states[inode].returns -= 1
            self._end_requests(unused)

    def _is_in_use(self, inode: int) -> bool:
        """Whether the inode is open here, or its changes have to be committed."""
        return inode in self.session.opens or self._states.get(inode, NO_STATE).is_awaited

    def _drop(self, inode: int) -> None:
        self.held.drop(inode)
        self._states.drop(inode)

    # -- changing inodes that this client owns

    def owns(self, inode: int) -> bool:
        """Whether this client may change the inode's rows."""
        state = self._states.get(inode, NO_STATE)
        return state.ownership is OWNED and not state.requests and self.held.knows_row(inode)

    def may_commit(self, inode: int) -> bool:
        """Like `owns`, for writes that the client has already. A release waits for their commit."""
        state = self._states.get(inode, NO_STATE)
        is_finishing = state.ownership is RELEASING and state.is_finishing
        if not is_finishing:
            return self.owns(inode)
        return not state.requests and self.held.knows_row(inode)

    def count_extents(self, inode: int) -> int:
        """How many chunks the file has. The client has to own it."""
        return queries.inode_record(self.held, inode).extents

    def created(self, inode: int) -> None:
        """This client creates the inode, and so owns it."""
        self._states.own(inode, 0.0, 0.0)
        self.idle.may_own = True

    def grant(self, inode: int) -> Grant | None:
        """The period of ownership that the leader has granted; None if there is none now."""
        state = self._states.get(inode, NO_STATE)
        return state.grant if state.ownership is OWNED else None

    def is_only_user(self, inode: int) -> bool:
        """Whether this client owns the file, and no other mount needs its size."""
        state = self._states.get(inode, NO_STATE)
        return state.ownership is OWNED and (state.grant is None or state.grant.is_only_user)

    def is_ours(self, inode: int) -> bool:
        """Whether no other client can see the inode before it is recalled from this one."""
        return self._states.get(inode, NO_STATE).ownership is OWNED and self.valid()

    def is_owner(self, inode: int) -> bool:
        """Like `is_ours`, but also while the leases have run out."""
        return self._states.ownership(inode) is OWNED

    def changed(self, inodes: Iterable[int]) -> None:
        """This client has changed rows of these inodes, and has to commit that."""
        now = self._boottime()
        for inode in inodes:
            state = self._states.get(inode) or self._states.add(inode)  # mostly there is one
            state.uncommitted += 1
            state.is_used = True
            state.last_used = now

    def committed(self, inodes: Iterable[int]) -> None:
        """Record that a change counted by `changed` is committed, or lost."""
        for inode in inodes:
            state = self._states[inode]
            state.uncommitted -= 1
            if not state.uncommitted:
                self.drop_if_gone(inode)
                self._contents.count(inode)
                if state.ownership is NONE:
                    self._states.tidy(inode)

    def drop_if_gone(self, inode: int) -> None:
        """Evict the inode if it has no name and is not open here: it is not needed again."""
        known = None if self._is_in_use(inode) else self.held.inode(inode)
        if known is not None and not known.nlink:
            self._drop(inode)

    def is_dirty(self, inode: int) -> bool:
        """Whether changes of the inode are not committed."""
        return self._states.get(inode, NO_STATE).uncommitted > 0

    def is_dirty_without_name(self, inode: int) -> bool:
        """Whether the inode has uncommitted changes and may have no name.

        The masters remove such an inode once it is not open anywhere.
        """
        if not self.is_dirty(inode):
            return False
        known = self.held.inode(inode)
        return known is None or not known.nlink

    def is_changing(self, inode: int) -> bool:
        """Whether a change of the inode is pending, be it made here or by the leader."""
        state = self._states.get(inode, NO_STATE)
        return state.uncommitted > 0 or state.requests > 0

    def dirty(self) -> Collection[int]:
        """All inodes with changes that are not committed."""
        return tuple(inode for inode, state in self._states.items() if state.uncommitted)

    def now_ns(self, at_s: float = 0.0) -> int:
        """The time for a change: the leader's, as far as this client knows it.

        It goes back only if the masters' clocks were set back by more than `SET_BACK_NS`.
        `at_s` is the boottime of a change that was answered a moment ago.
        """
        return self._time.now_ns(at_s)

    @contextmanager
    def changes_paused(self) -> Iterator[None]:
        """Hold back all local changes of rows in this context."""
        self._pauses += 1
        try:
            yield
        finally:
            self._pauses -= 1
            if not self._pauses:
                self._resumed.notify_all()

    @property
    def is_paused(self) -> bool:
        """Whether no operation may change rows here now."""
        return self._pauses > 0

    async def until_resumed(self, inode: int = 0) -> bool:
        """Return True when operations may change rows again.

        Return False if another client wants this inode meanwhile: the pause may be waiting for that
        client, so the operation must not wait for the pause.
        """
        while self._pauses and self._states.ownership(inode) is not RELEASING:
            await self._resumed.wait()
        return not self._pauses

    # -- operations that the leader carries out for this client

    async def begin_request(self, operation: Operation) -> tuple[int, ...]:
        """Prepare for an operation that the leader carries out for this client.

        Nothing that it may change is changed here until `end_request`. Earlier changes are
        committed first, and the rows are invalidated. Returns the inodes that the operation may
        change and does not name, as far as this client knows: `end_request` and the leader need
        them.
        """
        about = named(operation)
        led_to = (self.held.lead(where, name) for where in about for name in about[where])
        opens = self.session.opens  # the leader recalls open inodes
        beside = tuple(i for i in led_to if i and i not in about and i not in opens)
        for inode in (*about, *beside):
            self._states.add(inode).requests += 1
        for inode in _truncated_by(operation):
            self._states[inode].truncations += 1
        try:
            await self.session.commits.drained()
        except BaseException:
            self.end_request(operation, beside)
            raise
        for inode in (*about, *beside):
            self.held.invalidate(inode, about.get(inode, ()))
        return beside

    def end_request(self, operation: Operation, beside: Iterable[int]) -> None:
        """Undo `begin_request`: the operation is answered, or was never sent."""
        for inode in _truncated_by(operation):
            self._states[inode].truncations -= 1
        self._end_requests((*named(operation), *beside))
        self._truncation_ended.notify_all()

    def _end_requests(self, inodes: Iterable[int]) -> None:
        for inode in inodes:
            self._states[inode].requests -= 1
            self._states.tidy(inode)

    # -- recalls

    def handlers(self) -> Handlers:
        return {Recall: self._recall}

    def _recall(self, request: Request) -> Any:
        message: Recall = request.message
        self._meter.recalls += 1
        self._check_session(message)
        opens = self.session.opens
        ahead = self._ahead(rows.inode for rows in message.changing)
        self.turns.note_recalled(rows.inode for rows in message.changing)
        if self._connection and self.idle.give_up_finished(ahead, self._boottime(), opens):
            self._nursery.start_soon(self._report_finished, self._connection)
            ahead = self._ahead(ahead)
        if ahead or self._may_truncate(message) or self._is_being_read(message):
            return self._handed_over(message, ahead)
        return self._invalidate(message)

    async def _handed_over(self, message: Recall, ahead: list[int]) -> Recalled:
        answer = await self._committed(message, ahead)
        return Recalled(answer.returned, answer.opens, self.turns.take_clean_tails(ahead))

    def _is_being_read(self, message: Recall) -> bool:
        return self._has_unserved_readers(message) or bool(self._readers(message))

    def _has_unserved_readers(self, message: Recall) -> bool:
        inodes = (rows.inode for rows in message.changing)
        return any(self.waits.is_granted(inode, own=False) for inode in inodes)

    def _readers(self, message: Recall) -> list[FileUser]:
        """The users that are reading a file that the recall invalidates. They may finish first."""
        inodes = (rows.inode for rows in message.changing if not rows.read)
        users = (self._users[i] for i in inodes if i in self._users and self.held.has_lease(i))
        return [user for user in users if user.is_reading()]

    def _check_session(self, message: Recall) -> None:
        """Raise NO_SESSION if the session is lost: chunkservers have to hear of its end first."""
        if message.session not in (0, self.session.number):
            text = f"session {message.session:#x} is over, and may have data in flight"
            raise Failure(Code.NO_SESSION, text)

    def _may_truncate(self, message: Recall) -> bool:
        """Whether the masters may still truncate a recalled file on this client's request.

        The program that asked for it may be dead. What others write afterwards must not be
        truncated.
        """
        wholly = (rows.inode for rows in message.changing if rows.wholly)
        return any(self._states.get(inode, NO_STATE).truncations for inode in wholly)

    def _ahead(self, inodes: Iterable[int]) -> list[int]:
        """Those of the inodes that are owned here, or have uncommitted changes."""
        return [inode for inode in inodes if self._states.get(inode, NO_STATE).is_ahead]

    async def _committed(self, message: Recall, ahead: list[int]) -> Recalled:
        """Commit the changes made here, then answer the recall.

        A client that has just got an inode may go on using it for a moment: otherwise two clients
        that want the same inode would only hand it over. The changes made so far go out meanwhile.
        """
        only_reads = all(rows.read for rows in message.changing)
        await self.turns.until_over(ahead, self.session.opens, only_reads=only_reads)
        while self._has_unserved_readers(message):
            await self.waits.left.wait()
        if readers := self._readers(message):
            async with trio.open_nursery() as nursery:
                for user in readers:
                    nursery.start_soon(user.until_read)
        ahead = self._ahead(rows.inode for rows in message.changing)  # other recalls may have ended
        self._release(ahead)
        for inode in ahead:
            while inode in self._yielding:
                await self._yielding[inode].wait()
            await self.until_released(inode)
        while self._may_truncate(message):
            await self._truncation_ended.wait()
        self._check_session(message)  # it may have been lost meanwhile
        if any(map(self.is_owner, ahead)):  # granted again, since the leader was not waiting
            return await self._committed(message, ahead)
        answer = self._invalidate(message)
        return answer if isinstance(answer, Recalled) else await answer

    def _release(self, wanted: Iterable[int]) -> None:
        """Release the inodes: change them no more, and commit their changes.

        One release serves all recalls of an inode, and goes on when a recall is cancelled. The
        client that wants the inode asks again after a while, and would never get an inode that was
        changed again meanwhile. Each open file is released by itself: it may have much data to
        write, and the other inodes do not wait for that. Nor do they wait for its call to end.
        """
        new = []
        for inode in wanted:
            if self._states.ownership(inode) is RELEASING or inode in self._yielding:
                continue
            if self.writes.is_in_call(inode) or self.waits.is_granted(inode, own=True):
                self._yielding[inode] = trio.Event()
                self._send((inode,))  # while the call ends
                self._nursery.start_soon(self._release_after_call, inode)
            else:
                new.append(inode)
        opens = self.session.opens
        for inodes in (*([i] for i in new if i in opens), [i for i in new if i not in opens]):
            released = trio.Event()
            for inode in inodes:
                self.turns.note_end(inode)
                self._states.release(inode, released)
            if inodes:
                self._nursery.start_soon(self._commit_released, inodes, released)
        self._resumed.notify_all()  # see `until_resumed`

    async def _release_after_call(self, inode: int) -> None:
        while self.waits.is_granted(inode, own=True):
            await self.waits.left.wait()
        while self.writes.is_in_call(inode):
            await self._users[inode].until_call_ends()
        self._yielding.pop(inode).set()
        self._release(self._ahead((inode,)))

    async def until_released(self, inode: int) -> None:
        """Return when the inode is not being released. The client may ask for it again then."""
        released = self._states.get(inode, NO_STATE).released
        if released is not None:
            await released.wait()

    async def _commit_released(self, inodes: Collection[int], released: trio.Event) -> None:
        try:
            await self.writes.until_ended(inodes)
            commit = self.around_release or self.commit
            await commit(inodes)
            while any(self._is_finishing(i, released) and self.is_dirty(i) for i in inodes):
                await trio.lowlevel.checkpoint()
                await self.commit(inodes)  # see `may_commit`
            for inode in inodes:
                if self._is_finishing(inode, released):
                    self.turns.note_released(inode)
        finally:
            for inode in inodes:
                self._states.end_release(inode, released)
            released.set()

    def _is_finishing(self, inode: int, released: trio.Event) -> bool:
        state = self._states.get(inode, NO_STATE)
        return state.released is released and state.is_finishing

    def _invalidate(self, message: Recall) -> Recalled | Awaitable[Recalled]:
        changing = [rows for rows in message.changing if not rows.read]
        for rows in changing:
            inode = rows.inode
            if self.held.knows_row(inode) and not rows.wholly:
                self.held.invalidate(inode, rows.names)
                self.held.note_recall(inode)
            else:
                if self.turns.is_contended(inode) and self.valid():
                    self.kept_names.keep(inode)
                self._drop(inode)  # all of it is recalled, or it was not used since the last recall
            if rows.wholly:
                self._others_may_write(inode)
            self.waits.note_recalled(inode)
            if inode in self._waivers:
                self._waivers[inode] = False
        cached = [rows for rows in changing if self.caches.holds(rows.inode)]
        return self._invalidate_caches(changing, cached) if cached else self._recalled(changing)

    async def _invalidate_caches(
        self, changing: list[Changing], cached: list[Changing]
    ) -> Recalled:
        # A file that had only a waiver must not be reported as leased.
        leased = [rows for rows in cached if rows.inode not in self._waivers]
        for rows in leased:
            self.turns.end_guesses(rows.inode)
            self._states.add(rows.inode).invalidating += 1
            if rows.inode in self.session.opens:
                self._undropped[rows.inode] = None
        try:
            await self.caches.invalidate(cached)
            for rows in cached:
                self._undropped.pop(rows.inode, None)
        finally:
            for rows in leased:
                self._states[rows.inode].invalidating -= 1
                self._states.tidy(rows.inode)
        return self._recalled(changing)

    def _recalled(self, changing: list[Changing]) -> Recalled:
        """Build the reply to a recall. It returns the leases of inodes no longer cached."""
        inodes = [rows.inode for rows in changing]
        opens = tuple(inode for inode in inodes if self.session.opens.report(inode))
        returned = tuple(
            i for i in inodes if not self.caches.holds(i) and not self.held.has_names(i)
        )
        for inode in returned:
            self._drop(inode)
            self._undropped.pop(inode, None)
            self._others_may_write(inode)  # the leader will not report it
        return Recalled(returned, opens)

    # -- the right to answer

    def introducing(self) -> tuple[bytes, int]:
        """The report to a new leader: all leased inodes, big-endian, and how many this client owns.

        The owned ones come first. Inodes that only caches still know are among the others. The
        client takes no rows until the leader has the report.
        """
        self._connection = None
        self.idle.answered()
        if not self.valid():
            self._invalidate_shared()
        ahead = tuple(self._states.ahead())
        others = (*self.held, *self.caches.inodes(), *self._undropped)
        invalidating = (inode for inode, state in self._states.items() if state.invalidating)
        inodes = array("Q", dict.fromkeys((*ahead, *others, *invalidating)))
        if sys.byteorder == "little":
            inodes.byteswap()
        return inodes.tobytes(), len(ahead)

    def proofs(self) -> dict[int, bytes]:
        """The proofs of ownership for a report. Inodes that are in use come first."""
        states, is_in_use = self._states, self._is_in_use
        proven = [inode for inode, state in states.items() if state.proof]
        urgent = nlargest(PROOFS_MAX, proven, key=lambda i: (is_in_use(i), states[i].last_used))
        return {inode: states[inode].proof for inode in urgent}

    def introduced(self, connection: Connection) -> None:
        """The leases were reported to the leader on this connection."""
        self._connection = connection
        self.kept_names.forget()  # this leader does not know of earlier repairs
        self.caches.doubt_sizes()  # an earlier leader may have died before it announced one

    def confirmed(self, registered: Registered, sent_at: float) -> None:
        """The leader has answered the heartbeat that was sent at `sent_at` (boottime)."""
        self._end_waivers()
        if not registered.holds:
            self._invalidate_all()
        elif sent_at >= self._valid_until:
            self._invalidate_shared()
        if registered.introduced:
            until = sent_at + SAFE_PART * registered.lease_ttl_s
            self._valid_until = max(self._valid_until, until)
            self._time.set(registered.now_ns, sent_at)
            self.small_files, self.full = registered.small_files, registered.full
            self._share = registered.leases
        self._confirmed.notify_all()

    async def invalidate_on_expiry(self) -> None:
        """Have the caches invalidated whenever the leases run out. Runs until cancelled.

        Rows and a kernel's attributes expire by themselves, but mapped pages do not. The leader
        waits longer than the client counts (`SAFE_PART`), which leaves the time to drop them.
        """
        while True:
            await self.until_valid()
            if not self.valid():
                await self._env.clock.sleep(NO_SESSION_POLL_S)
                continue
            while left_s := self.left_s():
                await self._env.clock.sleep(max(left_s, SHORTEST_SLEEP_S))
            self.caches.invalidate_all()

    def _invalidate_shared(self) -> None:
        """The leases have expired: invalidate the inodes that other clients may have changed.

        The client owns its inodes until its session ends, so it keeps them.
        """
        own = self._states.ownership
        shared = [inode for inode in self.held if own(inode) is not OWNED]
        if shared or self._undropped:
            self._invalidate_rows(shared)

    def lose(self) -> None:
        """The session is lost: invalidate all rows, and take none that are in flight."""
        self._connection = None
        self._invalidate_all(is_lost=True)
        self.waits.end_all()
        self.idle.answered()

    def _invalidate_all(self, *, is_lost: bool = False) -> None:
        """Invalidate all rows, and own nothing."""
        self._states.lose()  # or the next session would claim what others may own by now
        if is_lost or len(self.held) or self._undropped:  # a new session has nothing to invalidate
            self._invalidate_rows(list(self.held))
        self.caches.doubt_sizes()
        self._confirmed.notify_all()

    def _invalidate_rows(self, inodes: list[int]) -> None:
        for inode in inodes:
            self.held.drop(inode)
            self._others_may_write(inode)
        self._undropped.clear()
        self.caches.invalidate_all()


def _truncated_by(operation: Operation) -> Collection[int]:
    """The files from which the operation may take chunks."""
    sets_size = isinstance(operation, SetAttributes) and operation.size_bytes is not None
    return named(operation) if sets_size or isinstance(operation, CloneChunks) else ()
