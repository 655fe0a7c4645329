"""The gate: changes of the namespace pass once no client caches the rows that they change.

The leader runs an operation on the speculative state. It recalls the rows that would change from
all clients with a lease on them. Then it runs the operation again, since other changes may have
been made meanwhile. If no lease conflicts now, the operation enters the log in the same step.

From the first run on the operation's inodes are busy: nobody gets a lease on them until the change
is applied. A waiting operation does not delay others. One that waits for too long is refused for
now (OVERLOADED), and its client sends it again under the same number.

A stream of operations would keep a file busy for ever. So a new one lets a client go first that
waits in the file's queue (`master.leases.queued_requests`).

The speculative state cannot tell whether a rename between quotas will fit. So operations that read
its inodes wait until it is applied. Other such renames wait too, since each may take a while.
"""

import errno
import logging
from collections.abc import Callable, Collection, Container, Iterable
from dataclasses import dataclass, field
from functools import partial

import trio

from dfs.errors import Code, Failure, os_failure
from dfs.messages.common import Refused
from dfs.messages.metadata import Answer, Numbered, Submitted
from dfs.messages.operations import CREATING, Operation, named, reassigns
from dfs.messages.rows import Changing
from dfs.net.rpc import Connection
from dfs.rules.namespace.cloning import is_from_snapshot
from dfs.rules.namespace.records import key
from dfs.rules.namespace.refusals import as_answer
from dfs.rules.namespace.rows import Changes
from dfs.rules.namespace.tables import INODES
from dfs.runtime.broadcast import Broadcast
from master.leases.claims import first_violation
from master.leases.dry_run import CRASHED, dry_run
from master.leases.grants import UNTOLD, Wants
from master.leases.inode_numbers import InodeNumbers
from master.leases.leases import Leases
from master.leases.postponed import RequestRecalls
from master.leases.speculative_state import SpeculativeState, Touched, touched
from master.raft.proposals import Waiter
from master.shared import Shared
from master.state import queries
from master.state.commands import ApplyOperations
from master.state.volumes import credentials

log = logging.getLogger(__name__)

TOGETHER_S = 0.2  # seconds that operations of one request wait for recalls, if there are several
# Seconds that an operation lets others go first. Bounded, since a recall may be waiting for it.
_YIELD_S = 0.5


@dataclass(frozen=True, slots=True)
class Sender:
    """The session that sends operations, and the connection on which they came."""

    session: int
    connection: Connection
    answered_below: int


@dataclass(slots=True, eq=False)
class _Change:
    """One operation that waits to enter the log."""

    numbered: Numbered
    yields_until: float = 0.0  # monotonic
    is_yielding: bool = False  # to a client in the queue of one of its inodes
    number: int = 0  # the inode number, if the operation creates one
    changes: Changes = field(default_factory=dict)
    touched: Touched = field(default_factory=dict)
    looked_at: Collection[int] = ()
    busy: set[int] = field(default_factory=set)
    # session -> inode -> names that it has invalidated
    forgotten: dict[int, dict[int, frozenset[bytes]]] = field(default_factory=dict)
    refused: Refused | None = None  # the final answer, if the operation is refused

    @property
    def creates(self) -> bool:
        return isinstance(self.numbered.operation, CREATING)


def _ignore(operation: Operation) -> None:
    pass


class Gate:
    """Takes operations into the log, once no client caches the rows that they change."""

    def __init__(self, shared: Shared, leases: Leases) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._limits, self._leases = shared.limits, leases
        self._speculative_state = SpeculativeState(shared.tables)
        self._exit_if_dispensable = shared.exit_if_dispensable
        self._numbers = InodeNumbers(shared.raft)
        # (session, sequence) of the operations in the log that are not applied yet.
        self._in_flight: set[tuple[int, int]] = set()
        self._reassigning: _Change | None = None  # the rename between quotas among these
        self._reassigned = Broadcast()
        # Requests that wait for recalls: the session, its operations, and how to cancel the wait.
        self._waiting: dict[object, tuple[int, list[_Change], trio.CancelScope]] = {}
        leases.on_held_up, leases.forget_numbers = self._let_go, self._numbers.forget
        # Called with each operation that is applied, even if its client is gone by then.
        self.on_over: Callable[[Operation], None] = _ignore

    async def apply(self, sender: Sender, operations: Iterable[Numbered]) -> dict[int, Answer]:
        """Carry out operations. Returns their answers by sequence number.

        Raises Failure when the session or the leadership is over.
        """
        yields_until = self._env.clock.monotonic() + _YIELD_S
        asked = [_Change(numbered, yields_until) for numbered in operations]
        waiting = list(asked)
        sent: list[tuple[list[_Change], Waiter]] = []
        asking: RequestRecalls | None = None
        # If there are several, those that have to wait are postponed soon, so the others get
        # answers.
        wait_s = self._limits.recall_wait_s if len(waiting) == 1 else TOGETHER_S
        request = object()
        try:
            with self._env.clock.move_on_after(wait_s) as scope:
                self._waiting[request] = sender.session, waiting, scope
                while waiting:
                    await self._numbers.ready(sum(c.creates and not c.number for c in waiting))
                    self._send_free(sender, waiting, sent)
                    if any(map(self._is_held_back, waiting)):
                        await self._reassigned.wait()
                    elif waiting and all(change.is_yielding for change in waiting):
                        await self._leases.queued.looked.wait()
                    elif waiting:
                        asking = asking or self._begin_asking(sender, waiting[0])
                        await self._recall_conflicts(sender, waiting, asking)
            answers: dict[int, Answer] = {c.numbered.sequence: _postponed(c) for c in waiting}
            answers |= {c.numbered.sequence: c.refused for c in asked if c.refused is not None}
        except Failure as failure:
            if not sent:
                raise
            raise _in_doubt(failure) from failure
        finally:
            self._waiting.pop(request, None)
            for change in waiting:
                self._leases.release(change.busy)
        for place, (changes, waiter) in enumerate(sent):
            try:
                found = answers_of(await waiter.wait())
            except Failure as failure:
                if not place:  # the first part was not carried out, so nothing was
                    raise
                raise _in_doubt(failure) from failure
            for change, answer in zip(changes, found, strict=True):
                answers[change.numbered.sequence] = answer
        return answers

    def _let_go(self, session: int, inodes: Collection[int]) -> None:
        """Postpone the session's waiting operations that change names in these directories.

        The session has been asked to invalidate names there. Its kernel may hold the lock of these
        names until the operation is answered. Once it is refused, the client invalidates the names,
        and then begins the operation again.
        """
        for sender, waiting, scope in self._waiting.values():
            if sender == session and any(
                inode in inodes
                for change in waiting
                if any(named(change.numbered.operation).values())
                for inode in change.touched  # a directory that is removed is locked, too
            ):
                scope.cancel()

    def is_repeated(self, session: int, sequence: int) -> bool:
        """Whether the session's operation has been carried out already, or is in the log."""
        in_flight = (session, sequence) in self._in_flight
        return in_flight or queries.is_answered(self._tables, session, sequence)

    async def apply_owned(
        self, session: int, answered_below: int, operations: tuple[Numbered, ...]
    ) -> tuple[Answer, ...]:
        """Commit, in order, operations that the session has carried out on inodes that it owns.

        The session owns what it has created as soon as this is applied. If it has changed an inode
        that it does not own, it is ended, and NO_SESSION is raised.
        """
        if not self.has_reported(session):
            await self._leases.until_reported()
        return answers_of(await self.submit_owned(session, answered_below, operations).wait())

    def has_reported(self, session: int) -> bool:
        """Whether this leader knows what the session owns."""
        return self._leases.holders.connection(session) is not None

    def submit_owned(
        self,
        session: int,
        answered_below: int,
        operations: tuple[Numbered, ...],
        *,
        in_place: bool = False,
    ) -> Waiter:
        """Begin `apply_owned` for a session that `has_reported`; see `RaftNode.submit_at_once`."""
        self._leases.check_leading()
        self._check_claims(session, operations)
        least = self._limits.min_replicas
        command = ApplyOperations(session, answered_below, operations, least)
        try:
            dry_run(self._tables, command, self._raft.clock.now_ns())
        except Failure as failure:
            refused = Waiter()
            refused.answer(Submitted((self._refusal(failure, session),) * len(operations)))
            return refused
        created = [n.number for n in operations if n.number and self._is_new(n)]
        enter = partial(self._leases.enter_created, session, created)
        return self._raft.submit_at_once(command, enter, in_place=in_place)

    def _is_new(self, numbered: Numbered) -> bool:
        """Whether the operation creates an inode. A repeated operation does not do so again."""
        creates = isinstance(numbered.operation, CREATING) and numbered.number > 0
        return creates and self._tables.get(INODES, key(numbered.number)) is None

    def _check_claims(self, session: int, operations: tuple[Numbered, ...]) -> None:
        owns = partial(self._leases.owns, session)
        if not first_violation(self._tables, operations, owns):
            return
        # A repeated operation claims nothing: its inodes may have other owners by now.
        new = [n for n in operations if not queries.is_answered(self._tables, session, n.sequence)]
        wrong = first_violation(self._tables, new, owns)
        if wrong:
            self._leases.distrust(session, wrong)

    # -- the step in which operations go into the log

    def _send_free(
        self, sender: Sender, waiting: list[_Change], sent: list[tuple[list[_Change], Waiter]]
    ) -> None:
        """Put the operations into the log that conflict with no lease.

        The others stay in `waiting`.
        """
        self._leases.check_leading()
        free: list[_Change] = []
        expected: list[int] = []
        try:
            for change in waiting:
                if not self._is_held_back(change):
                    self._speculate(sender, change)
                if self._is_held_back(change) or change.is_yielding:
                    continue
                if change.refused is None and not self._conflicts(sender, change):
                    expected.append(self._speculative_state.expect(change.changes))
                    free.append(change)
                    if reassigns(change.numbered.operation):
                        self._reassigning = change
        except BaseException:  # none of them gets into the log
            for number, change in zip(expected, free, strict=False):
                self._end_speculation(number, change)
            raise
        waiting[:] = [c for c in waiting if c.refused is None and c not in free]
        if not free:
            return
        over = partial(self._over, sender.session, free, expected)
        try:
            waiter = self._submit(sender, free)
        except BaseException:
            over()
            raise
        waiter.on_done = over
        self._in_flight.update((sender.session, change.numbered.sequence) for change in free)
        sent.append((free, waiter))

    def _is_held_back(self, change: _Change) -> bool:
        """Whether the operation has to wait for a rename between quotas that is in the log."""
        if self._reassigning is None:
            return False
        moving = self._reassigning.touched
        return reassigns(change.numbered.operation) or any(i in moving for i in change.looked_at)

    def _end_speculation(self, number: int, change: _Change) -> None:
        self._speculative_state.over(number, change.changes)
        if change is self._reassigning:
            self._reassigning = None
            self._reassigned.notify_all()

    def _submit(self, sender: Sender, free: list[_Change]) -> Waiter:
        return self._raft.submit(self._command(sender, free))

    def _command(self, sender: Sender, free: list[_Change]) -> ApplyOperations:
        return ApplyOperations(
            sender.session,
            sender.answered_below,
            tuple(Numbered(c.numbered.sequence, c.numbered.operation, (), c.number) for c in free),
            self._limits.min_replicas,
        )

    def _over(self, session: int, changes: list[_Change], expected: list[int]) -> None:
        """Clean up after changes that are applied, or whose outcome another leader will decide."""
        for change, number in zip(changes, expected, strict=True):
            self._end_speculation(number, change)
            self._leases.release(change.busy)
            self._in_flight.discard((session, change.numbered.sequence))
            self.on_over(change.numbered.operation)

    def _speculate(self, sender: Sender, change: _Change) -> None:
        """Find out which rows the operation would change now, and mark their inodes as busy."""
        sequence, operation = change.numbered.sequence, change.numbered.operation
        change.is_yielding = False
        if self.is_repeated(sender.session, sequence):
            # A repeated operation will not be carried out again.
            change.changes, change.touched, change.looked_at = {}, {}, ()
            return
        if is_from_snapshot(operation) and any(self._leases.closed_slots.values()):
            # The speculative state does not know whether the snapshot will be there.
            self._refuse(change, _postponed(change))
            return
        if change.creates and not change.number:
            change.number = self._numbers.take()
        now_ns = self._raft.clock.now_ns()
        try:
            change.changes, change.looked_at = self._speculative_state.run(
                operation, now_ns, change.number
            )
            dry_run(self._tables, self._command(sender, [change]), now_ns)
        except Failure as failure:
            if failure.errno == errno.EXDEV:
                self._refuse(change, as_answer(failure))
            else:
                self._refuse(change, self._refusal(failure, sender.session))
            return
        change.touched = touched(operation, change.changes)
        new = change.touched.keys() - change.busy
        if self._has_to_yield(sender, change, new):
            self._leases.keep_busy(change.busy, ())  # or two queues could wait for each other
            change.is_yielding, change.touched, change.looked_at = True, {}, ()
            return
        self._leases.occupy(new)
        change.busy |= new
        # The inode was not busy, so its rows may have been sent again.
        for forgotten in change.forgotten.values():
            for inode in new & forgotten.keys():
                del forgotten[inode]

    def _has_to_yield(self, sender: Sender, change: _Change, inodes: Iterable[int]) -> bool:
        is_awaited = any(self._leases.queued.goes_first(i, sender.session) for i in inodes)
        return is_awaited and self._env.clock.monotonic() < change.yields_until

    def _refuse(self, change: _Change, refused: Refused) -> None:
        change.refused = refused
        self._leases.release(change.busy)
        change.busy.clear()

    def _refusal(self, failure: Failure, session: int) -> Refused:
        """The answer if this master cannot read a row that an operation needs.

        The other masters may be able to read it. So this master exits if they have a majority
        without it. Otherwise the operation is refused. In the log it would end every master that
        has the same damaged row, and again at each start.

        For a session with a credential the master exits only if a record is damaged, since the
        session's operation may have caused any other error.
        """
        if failure.detail != CRASHED or credentials.of_session(self._tables, session) is None:
            self._exit_if_dispensable(failure)
        log.error("%s: refused, for the state cannot be read: %s", self._env.name, failure.message)
        return as_answer(os_failure(errno.EIO, "the masters' state is damaged"))

    # -- conflicting leases

    def _conflicts(self, sender: Sender, change: _Change) -> Wants:
        """The recalls that the operation needs before it may enter the log.

        Sessions have to invalidate the rows that will change, and to commit their changes of inodes
        that the operation reads.
        """
        table, own = self._leases.table, self._invalidated_by_sender(sender, change)
        found: Wants = {}
        if not self._leases.holders.all_reported():
            doubtful = [i for i in change.looked_at if self._leases.may_be_owned(i)]
            doubtful += [i for i in change.touched if not table.owner(i) and i != change.number]
            if doubtful:
                found[UNTOLD] = {inode: Changing(inode) for inode in doubtful}
        for inode in change.looked_at:
            owner = table.owner(inode)
            # Owners may have uncommitted changes, which the speculative state does not contain; the
            # sender, too.
            if owner and (owner != sender.session or inode not in own):
                found.setdefault(owner, {})[inode] = Changing(inode, read=True)
        for inode, names in change.touched.items():
            for session in table.holders(inode):
                if session == sender.session and inode in own:
                    continue
                forgotten = change.forgotten.get(session, {}).get(inode)
                if forgotten is None or not names <= forgotten or table.owner(inode) == session:
                    found.setdefault(session, {})[inode] = Changing(inode, tuple(sorted(names)))
        return found

    def _invalidated_by_sender(self, sender: Sender, change: _Change) -> Container[int]:
        """The inodes whose rows the sender has already invalidated.

        Its word counts only on the connection on which it has reported its leases.
        """
        if self._leases.holders.connection(sender.session) is not sender.connection:
            return ()
        return (*named(change.numbered.operation), *change.numbered.forgotten)

    def _begin_asking(self, sender: Sender, change: _Change) -> RequestRecalls:
        """Begin the recalls. A postponed operation is recognized by its content, not its number."""
        return self._leases.begin_asking(
            sender.session, (sender.session, change.numbered.operation)
        )

    async def _recall_conflicts(
        self, sender: Sender, waiting: list[_Change], asking: RequestRecalls
    ) -> None:
        """Recall all that the operations need, from all clients at once.

        If some session has not reported its leases yet, wait for that instead.
        """
        wants: Wants = {}
        for change in waiting:
            for session, rows in self._conflicts(sender, change).items():
                asked = wants.setdefault(session, {})
                for inode, changing in rows.items():
                    asked[inode] = _both(asked.get(inode), changing)
        if UNTOLD in wants:
            await self._leases.until_next_report()
            return

        def spare(awaited: Collection[int]) -> None:
            for change in waiting:
                self._leases.keep_busy(change.busy, awaited)

        # Inodes that are only read are busy, too. Otherwise their owners would get them back too
        # early.
        await self._leases.recall_busy(wants, asking, spare)
        for change in waiting:
            for session, rows in wants.items():
                forgotten = change.forgotten.setdefault(session, {})
                for inode, changing in rows.items():
                    if not changing.read:
                        forgotten[inode] = frozenset(changing.names)


def _both(before: Changing | None, more: Changing) -> Changing:
    """One request to an inode's holder that covers both."""
    if before is None or before.read:
        return more
    if more.read:
        return before
    return Changing(more.inode, tuple(sorted({*before.names, *more.names})))


def answers_of(submitted: object) -> tuple[Answer, ...]:
    """Return the answers to an `ApplyOperations`. Raises Failure if it was refused as a whole."""
    if isinstance(submitted, Refused):
        raise Failure(Code(submitted.code), submitted.message, errno=submitted.errno)
    assert isinstance(submitted, Submitted)
    return submitted.answers


def _in_doubt(failure: Failure) -> Failure:
    """The answer to a request of which a part may have been carried out.

    The client must not send any of it again in a new session.
    """
    return Failure(Code.OUTCOME_UNKNOWN, failure.message)


def _postponed(change: _Change) -> Refused:
    """The refusal that makes the client send the operation again under the same number."""
    text = f"operation {change.numbered.sequence} waits for clients that hold what it changes"
    return as_answer(Failure(Code.OVERLOADED, text))
