"""One client's sessions: keeps one open, and has each change carried out in it exactly once (C3).

Owns the `current` session and the operations that wait for the leader. An operation gets its number
when it is first sent, and keeps it as long as it may have been carried out. Operations that arrive
while a `Submit` is in flight go out together in the next one. A caller that is cancelled only stops
waiting: the operation is driven to its end here.

A session that the masters no longer know is replaced by a new one. Open files are lost with it
(`on_lost`). Operations that cannot have been carried out are sent again in the new session. The
others fail with NO_SESSION, since it cannot be known any more whether they were carried out.
A mount loses neither: see `keep_journals` and `dfs.client.replay`.
"""

import errno
import logging
import math
from collections import deque
from collections.abc import Callable, Collection
from contextlib import suppress
from dataclasses import dataclass, field
from itertools import count
from typing import Protocol

import trio
from msgspec.structs import replace

from dfs.client.locks import FileLocking
from dfs.client.masters.commit_queue import CommitQueue, Loss
from dfs.client.masters.leader import Attempts, Leader
from dfs.client.masters.session import ClientSession, expired
from dfs.client.meter import ClientMeter
from dfs.client.replay.journal import Journal
from dfs.client.rights import ClientRights
from dfs.client.rows.dependent_caches import Attempt
from dfs.client.rows.leases import Leases
from dfs.client.snapshot_pause import Pause
from dfs.config import ClientLimits, Rpc
from dfs.errors import FREEING, FREEING_S, QUEUED, REPORT_AGAIN, Code, Failure, no_space
from dfs.layout import ROOT_INODE
from dfs.messages.common import Attributes, Done, Refused
from dfs.messages.credentials import Credential, RateLimits
from dfs.messages.locks import FileLocks
from dfs.messages.metadata import (
    Answer,
    CloseInode,
    CloseSession,
    Numbered,
    OpenInode,
    OpenSession,
    Registered,
    RegisterOpens,
    Replica,
    SessionOpened,
    Submit,
    SubmitDone,
    Submitted,
)
from dfs.messages.operations import (
    AllocateChunks,
    CommitWrite,
    Create,
    DropReplicas,
    Operation,
    ReplaceChunk,
    SetAttributes,
    SetContents,
    TakeRoom,
    for_log,
)
from dfs.messages.shards import Shards
from dfs.net.rpc import Connection
from dfs.net.rpc.admission import REVOKED
from dfs.net.rpc.codec import encode
from dfs.net.rpc.retry import Backoff
from dfs.net.rpc.wrong_cluster import difference
from dfs.rules.levels import FLOOR, LEVELS, OURS
from dfs.runtime import Env

log = logging.getLogger(__name__)

CROWDED_PART = 0.2  # of the time between heartbeats, while leases wait to be returned with them
LEARN_MASTERS_EVERY = 8  # heartbeats
# Operations on a file's data. A recall may wait for one of them, while an operation that was sent
# before waits for that recall. So they go out at once, each in a request of its own: the answers to
# one request come together.
OF_DATA = (CommitWrite, SetContents, AllocateChunks, DropReplicas, ReplaceChunk, TakeRoom)
AGAIN_S = 0.05  # until the answers that are outstanding are counted again
# The longest pause after a refusal. It adds to the time that a failover takes (C6).
_REFUSED_PAUSE_MAX_S = 0.25


@dataclass(slots=True, eq=False)
class _Pending:
    """One operation between `perform` and its answer."""

    operation: Operation
    beside: tuple[int, ...]  # inodes that it may change beside those it names
    attempt: Attempt | None  # set if it keeps something locked in caches, and can be begun again
    session: ClientSession | None  # the only one in which it may be carried out; None: any
    keep_open: bool  # the caller takes the handle of the created file
    backoff: Backoff  # after refusals
    is_abandoned: bool = False  # by its caller
    full_since: float = math.inf  # monotonic; when it was first refused for lack of space
    done: trio.Event = field(default_factory=trio.Event)
    outcome: Answer | Failure | None = None
    sent_in: ClientSession | None = None  # where it has the number `sequence`
    sequence: int = 0


class OnEnding(Protocol):
    def __call__(self, session: ClientSession, *, is_refused: bool) -> None:
        """Take the journal, and hold back requests. `is_refused`: the masters refused a change."""


class Sessions:
    """The sessions of one client. `keep` has to run as long as they are used."""

    def __init__(
        self,
        env: Env,
        leader: Leader,
        limits: ClientLimits,
        rpc: Rpc,
        cluster: str,
        description: str,
        meter: ClientMeter,
        leases: Leases,
        nursery: trio.Nursery,
        on_lost: Callable[[Collection[int]], None],  # with what was changed
    ) -> None:
        self._env, self._leader, self._limits, self._rpc = env, leader, limits, rpc
        self._leases, self._nursery, self._on_lost = leases, nursery, on_lost
        self._cluster, self._description, self._meter = cluster, description, meter
        leader.introduce = self.introduce
        self.locking = FileLocking(env, limits, leader, leases, nursery, self.lose)
        self._new_journal: Callable[[], Journal | None] = lambda: None
        self._on_ending: OnEnding | None = None
        self.root_inode = ROOT_INODE
        self.credential: Credential | None = None  # known once a session was opened with one
        self._loss = Loss()
        self.current = self._begin()
        self._waiting: deque[_Pending] = deque()
        self._submits = 0  # requests in flight with operations that have waited
        self._introductions = 0
        self._ends = False
        self.pause: Pause  # `Shared` sets it
        self.level = 0  # of the state; all chunkservers know it
        self.serves_until_ns = 0  # as in `Registered`: above 0 at a mirror
        self.promotions = 0  # as in `Registered`; gateways put it into ETags
        self.audits = 0  # as in `Registered`
        self.cleaning = 0  # as in `Registered`
        self.on_cleaning: Callable[[int], None] = lambda _: None  # with each heartbeat
        self.cleaned: Callable[[], int] = lambda: self.cleaning  # as in `RegisterOpens`
        self.read_last: tuple[int, ...] = ()  # as in `Registered`
        self.unreached: Callable[[], tuple[int, ...]] = tuple  # as in `RegisterOpens`
        self.on_unreached: Callable[[tuple[Replica, ...]], None] = lambda _: None
        self.use_report_s = 0.0  # see `dfs.client.file_use`
        self.patience_s = math.inf  # of callers, while the masters commit nothing
        self.lacks_lanes = False  # although this is a mount
        self.lacks_root = False  # as in `RegisterOpens`
        self.lacks_host_pids = False  # likewise
        self.rescue_folders: Callable[[], tuple[str, ...]] = tuple  # likewise
        self.follows_sizes = False  # of open files: `dfs.client.file.sizes`
        self.rate_limits = RateLimits()  # of the credential
        self.on_rate_limits: Callable[[], None] = lambda: None
        self.on_credit: Callable[[int | None], None] = lambda _: None  # as in `Registered`
        self.born_ns = 0  # of the state that the masters must have; 0: any
        self.shards = Shards()  # the others, if this is shard 0
        self.on_shards: Callable[[Shards], None] = lambda _: None
        self.other_cluster = ""  # one line, if the configuration names another one

    @property
    def id(self) -> int:
        """The number of the session; 0: none yet, or lost."""
        return self.current.number

    @property
    def commits(self) -> CommitQueue:
        """The session's changes that the masters do not know yet."""
        return self.current.commits

    def keep_journals(self, new_journal: Callable[[], Journal], on_ending: OnEnding) -> None:
        """Have each session keep a journal, from the present one on, which has done nothing yet."""
        self._new_journal, self._on_ending = new_journal, on_ending
        self.current.journal = self.commits.journal = new_journal()
        self._leader.is_patient = True

    def continue_session_of(self, other: Sessions) -> None:
        """Go on in another client's session, in which nothing is in progress (J10)."""
        session = self.current
        session.number, session.is_adopted = other.id, True
        session.sequence.following = other.current.sequence.following
        self._introductions = max(self._introductions, other._introductions)

    async def keep(self) -> None:
        """Keep the session alive until cancelled."""
        if self._leader.zone:
            with suppress(Failure):
                await self._leader.learn_masters()
        for beat in count(1):
            part = CROWDED_PART if len(self._leases.held) > self._limits.leased_inodes else 1
            await self._env.clock.sleep(self._env.clock.about(part * self._limits.sign_of_life_s))
            await self._keep_alive()
            if beat % LEARN_MASTERS_EVERY == 0:
                with suppress(Failure):  # the next heartbeat shows that no leader answers
                    await self._leader.learn_masters()

    async def refresh(self) -> None:
        """Return when the leader has answered a new heartbeat. Raises Failure."""
        await self._leader.converse(self._register)

    def keep_now(self) -> None:
        """Send a heartbeat at once."""
        if not self._ends:
            self._nursery.start_soon(self._keep_alive)

    async def end(self, *, log_level: int = logging.WARNING) -> None:
        """Close the session at the leader. If that fails, it expires."""
        if not self.id:
            return
        self._ends = True
        try:
            patience_s = self._limits.metadata_timeout_s
            message = CloseSession(self.id)
            await self._leader.ask(lambda: message, Done, retry_for_s=patience_s)
        except Failure as failure:
            log.log(log_level, "%s: session not closed: %s", self._env.name, failure.message)

    # -- open inodes

    async def open_inode(self, inode: int) -> bool:
        """Count one more handle. Returns whether the leader had to be notified. ENOENT.

        Under a lease the leader need not know: it recalls the lease before anybody can remove
        the inode. The handle is counted first, so that a new leader hears of it in any case. It is
        lost if the session ends meanwhile.
        """
        known, session = self._leases.attributes(inode), self.current
        session.opens.add(inode)
        if known is not None and known.nlink:
            return False
        session.opens.report(inode)
        try:
            await self._leader.ask(lambda: OpenInode(self.id, inode), Attributes)
        except BaseException as error:
            if isinstance(error, Failure) and error.code is Code.NO_SESSION:
                self.lose(session)
                return True
            if not session.is_over:
                self.close_inode(inode)
            raise
        return True

    def close_inode(self, inode: int) -> None:
        """Count one handle less. The leader hears of the last one, if it knows of any.

        The masters remove a file without a name once it is closed. So its changes are committed
        first, and until then it counts as open.
        """
        if self._leases.is_dirty_without_name(inode):
            self._nursery.start_soon(self._close_after_changes, inode)
            return
        if self.current.opens.remove(inode):
            self._leader.notify(CloseInode(self.id, inode))
        self._leases.drop_if_gone(inode)

    async def _close_after_changes(self, inode: int) -> None:
        session = self.current
        await self.commits.drained(math.inf)
        if not session.is_over:  # else the handle is lost with its session
            self.close_inode(inode)

    # -- changes

    async def perform(
        self, operation: Operation, *, keep_open: bool = False, session: ClientSession | None = None
    ) -> Answer:
        """Carry out one change. Raises Failure when it is refused.

        The leader counts a created file as open. With `keep_open` that handle is the caller's. An
        operation that belongs to a `session` is not sent in a later one: that raises NO_SESSION.
        """
        await trio.lowlevel.checkpoint_if_cancelled()
        if self._leases.rights is not None:
            operation = self._leases.rights.checked(operation)
        began = self._env.clock.monotonic()
        attempt = self._leases.caches.attempt(operation)
        if attempt is not None and attempt.conflicts():
            raise attempt.begin_again()
        if self.current.journal is not None:
            self.current.journal.note_request(operation, self._leases.held)
        beside = await self._leases.begin_request(operation)
        pending = _Pending(operation, beside, attempt, session, keep_open, self._leader.backoff())
        if isinstance(operation, OF_DATA):
            self._nursery.start_soon(self._submit, [pending])
        else:
            self._waiting.append(pending)
            self._send_waiting()
        try:
            await pending.done.wait()
        except trio.Cancelled:
            self._abandon(pending)
            raise
        took_s = self._env.clock.monotonic() - began
        self._meter.operations[type(operation).__name__].observe(took_s)
        if isinstance(pending.outcome, Failure):
            raise pending.outcome
        assert pending.outcome is not None
        return pending.outcome

    async def submit_done(self, operations: tuple[Numbered, ...]) -> None:
        """Have operations committed in order that were already carried out here.

        If one is refused, its answer here was wrong. Then no cached row can be trusted.
        """
        session = await self._opened()
        while not session.is_over and session.sequence.span() > self._limits.behind_span:
            await self._env.clock.sleep(AGAIN_S)  # an operation before these waits for its answer
        session.must_not_be_over()
        sequence = session.sequence
        numbered = tuple(replace(one, sequence=sequence.take()) for one in operations)
        if session.journal is not None:
            session.journal.batch_sequence = numbered[0].sequence
        message = SubmitDone(session.number, sequence.answered_below(), numbered)
        try:
            submitted = await self._leader.ask(lambda: message, Submitted, retry_for_s=math.inf)
            for one, answer in zip(operations, submitted.answers, strict=True):
                if isinstance(answer, Refused):
                    what = for_log(one.operation)
                    log.error("%s: refused: %s: %s", self._env.name, what, answer.message)
                    self.lose(session, is_refused=True)
                    raise Failure(Code.NO_SESSION, answer.message, errno=errno.EIO)
        except Failure as failure:
            if failure.code is not Code.NO_SESSION:
                text = "%s: no master takes what was changed here: %s"
                log.error(text, self._env.name, failure.message)
            # The rows cached here contain changes that the masters lack.
            self.lose(session, is_refused=failure.code is not Code.NO_SESSION)
            raise
        for one in numbered:
            sequence.unanswered.pop(one.sequence, None)

    async def set_attributes(
        self, operation: SetAttributes, *, session: ClientSession | None = None
    ) -> Attributes:
        """Carry out the change. A very long file gets its size in steps, each an operation."""
        while True:
            answer = await self.perform(operation, session=session)
            assert isinstance(answer, Attributes)
            size, wanted = answer.size_bytes, operation.size_bytes
            if wanted in (None, size) or (operation.grow_only and size > (wanted or 0)):
                return answer

    def _abandon(self, pending: _Pending) -> None:
        """The caller is cancelled. What was not sent yet never is."""
        if pending in self._waiting:
            self._waiting.remove(pending)
            self._leases.end_request(pending.operation, pending.beside)
        elif pending.keep_open and isinstance(pending.outcome, Attributes):
            self.close_inode(pending.outcome.inode)
        pending.keep_open, pending.is_abandoned = False, True

    def _send_waiting(self) -> None:
        while self._submits < self._limits.submits_in_flight and (batch := self._next_batch()):
            self._submits += 1
            self._nursery.start_soon(self._submit_in_turn, batch)

    def _next_batch(self) -> list[_Pending]:
        """Take what goes into the next Submit; nothing while too many numbers are unanswered."""
        capacity = self._limits.sequence_window - self.current.sequence.span()
        batch: list[_Pending] = []
        size_bytes = 0
        while self._waiting and len(batch) < min(capacity, self._limits.max_in_flight):
            size_bytes += len(encode(self._waiting[0].operation))
            if batch and size_bytes > self._limits.submit_bytes:
                break
            batch.append(self._waiting.popleft())
        return batch

    async def _submit_in_turn(self, batch: list[_Pending]) -> None:
        await self._submit(batch)
        self._submits -= 1
        self._send_waiting()

    async def _submit(self, batch: list[_Pending], doubtful: int = 0) -> None:
        """Send operations. After `doubtful` attempts they may have been carried out already."""
        attempts, session = Attempts(doubtful=doubtful), self.current
        answers: tuple[Answer, ...] = ()
        try:
            session = await self._opened()
            batch = self._still_wanted(batch)
            if batch:
                message = self._numbered(session, batch)
                submitted = await self._leader.ask(lambda: message, Submitted, attempts=attempts)
                answers = submitted.answers
        except Failure as failure:
            if failure.code is Code.NO_SESSION:
                self.lose(session)
                if not attempts.doubtful:  # the next session can carry them out
                    for pending in batch:
                        self._give_number_back(pending)
                    await self._submit(batch)
                else:
                    await self._settle(batch, failure)
            else:
                for pending in batch:
                    self._finish(pending, failure)
        else:
            for pending, answer in zip(batch, answers, strict=True):
                self._take_answer(pending, answer, attempts.doubtful)
        self._send_waiting()

    async def _opened(self) -> ClientSession:
        """Return the session once the masters have opened it."""
        if not self.current.number:
            await self._leader.ready()
            if not self.current.number:  # see `end`
                raise Failure(Code.UNAVAILABLE, "this client ends")
        return self.current

    def _still_wanted(self, batch: list[_Pending]) -> list[_Pending]:
        """Return the operations that may be carried out in this session. The others fail."""
        late = [p for p in batch if p.session is not None and p.session.is_over]
        for pending in late:
            self._finish(pending, expired())
        return [pending for pending in batch if pending not in late]

    def _numbered(self, session: ClientSession, batch: list[_Pending]) -> Submit:
        for pending in batch:
            if pending.sent_in is not session:
                pending.sent_in, pending.sequence = session, session.sequence.take()
                if session.journal is not None:
                    session.journal.asked[pending.sequence] = pending.operation
        operations = tuple(Numbered(p.sequence, p.operation, p.beside) for p in batch)
        return Submit(session.number, session.sequence.answered_below(), operations)

    def _take_answer(self, pending: _Pending, answer: Answer, doubtful: int) -> None:
        """Give the caller its answer. An operation that is refused only for now is sent again.

        If it may still be carried out by an earlier request, it keeps its number. Else the number
        is given back: only so many may be without an answer, and others may need them.
        """
        if not isinstance(answer, Refused):
            self._finish(pending, answer)
            return
        code, attempt = Code(answer.code), pending.attempt
        failure = Failure(code, answer.message, errno=answer.errno, detail=answer.detail)
        if failure.retryable and attempt and not doubtful and attempt.conflicts():
            self._finish(pending, attempt.begin_again())
        elif failure.detail == FREEING and isinstance(pending.operation, OF_DATA):
            self._finish(pending, failure)  # the chunk's writer decides how long it waits
        elif failure.detail == FREEING and self._has_waited_for_space(pending):
            self._finish(pending, no_space(failure))
        elif failure.retryable and not (pending.is_abandoned or pending.backoff.is_over):
            if not doubtful:
                self._give_number_back(pending)
            self._nursery.start_soon(self._send_again, pending, doubtful)
        else:
            self._finish(pending, failure)

    def _has_waited_for_space(self, pending: _Pending) -> bool:
        now = self._env.clock.monotonic()
        pending.full_since = min(pending.full_since, now)
        return now > pending.full_since + FREEING_S or pending.backoff.is_over

    async def _send_again(self, pending: _Pending, doubtful: int) -> None:
        """Send one operation alone. It may wait for a silent client, and others need not."""
        await self._env.clock.sleep(min(pending.backoff.next_s(), _REFUSED_PAUSE_MAX_S))
        if doubtful and pending.sent_in is not self.current:
            text = "the session has expired: whether this was done is not known"
            await self._settle([pending], Failure(Code.NO_SESSION, text, errno=errno.ESTALE))
        else:
            await self._submit([pending], doubtful)

    async def _settle(self, batch: list[_Pending], failure: Failure) -> None:
        """End operations that may have been carried out in a session that is over."""
        await self._leader.until_resumed()
        undone = []
        for pending in batch:
            inherited = pending.sent_in.inherited if pending.sent_in else None
            if inherited is None:
                self._finish(pending, Failure(failure.code, failure.message, errno=failure.errno))
            elif pending.sequence in inherited:
                self._take_answer(pending, inherited[pending.sequence], 0)
            else:
                self._give_number_back(pending)
                undone.append(pending)
        if undone:
            await self._submit(undone)

    def _finish(self, pending: _Pending, outcome: Answer | Failure) -> None:
        session = pending.sent_in
        if session and session.journal and not (session.is_over or isinstance(outcome, Failure)):
            session.journal.versions.note_answer(pending.operation, outcome)
        self._give_number_back(pending)
        self._leases.end_request(pending.operation, pending.beside)
        pending.outcome = outcome
        if isinstance(pending.operation, Create) and isinstance(outcome, Attributes):
            self.current.opens.add(outcome.inode)
            self.current.opens.report(outcome.inode)
            if not pending.keep_open:
                self.close_inode(outcome.inode)
        pending.done.set()

    def _give_number_back(self, pending: _Pending) -> None:
        if pending.sent_in is not None:
            pending.sent_in.sequence.unanswered.pop(pending.sequence, None)
            if pending.sent_in.journal is not None:
                pending.sent_in.journal.asked.pop(pending.sequence, None)
            pending.sent_in = None

    # -- beginning and losing the session

    async def introduce(self, connection: Connection) -> None:
        """Report this client, its open files and its leases to a leader, before anything else."""
        if self._ends:  # a repeated `end` must not begin a new session
            return
        session, timeout_s = self.current, self._limits.metadata_timeout_s
        if session.number:
            try:
                await self._report(connection)
                return
            except Failure as failure:
                if failure.code is not Code.NO_SESSION:
                    raise
                self.lose(session)
        if self._leader.holds_requests:
            raise Failure(Code.UNAVAILABLE, "a replay comes first", detail=QUEUED)
        message = OpenSession(self._description, OURS, self.born_ns)
        opened: SessionOpened = (await connection.call(message, timeout_s=timeout_s)).message
        about = f"the master at {connection.peer.address}"
        self.other_cluster = difference(about, opened.cluster, self._cluster)
        if self.other_cluster:
            log.warning("%s: %s", self._env.name, self.other_cluster)
        self.current.number, self.root_inode = opened.session, opened.root_inode
        self.credential = opened.credential
        if opened.credential is not None and self._leases.rights is None:
            self._leases.rights = ClientRights(opened.credential)
        master, extra = connection.peer.address, _extra(self.current)
        log.info("%s: session %#x with %s", self._env.name, self.id, master, extra=extra)
        try:
            await self._report(connection)
        except Failure as failure:
            if failure.code is not Code.NO_SESSION:
                raise
            # `dfs mirror follow` drops all sessions. The next attempt opens another one.
            raise Failure(Code.UNAVAILABLE, failure.message) from None

    async def _report(self, connection: Connection) -> None:
        """Report the leases. A new leader refuses the first report, which may have been delayed."""
        try:
            await self._register(connection, introduces=True)
        except Failure as failure:
            if failure.detail != REPORT_AGAIN:
                raise
            await self._register(connection, introduces=True)

    async def _register(self, connection: Connection, *, introduces: bool = False) -> Registered:
        """Send a heartbeat, with the open inodes."""
        session, held, owned, number = self.current, b"", 0, 0
        locks: tuple[FileLocks, ...] = ()
        if introduces:
            # A new leader does not know the inode numbers that were taken before. It would answer
            # that there is no inode under them.
            session.inode_numbers = deque()
            held, owned = self._leases.introducing()
            if session.is_adopted:  # whatever caches still have is from before
                held, owned = b"", 0
            self._introductions += 1
            number, locks = self._introductions, self.locking.introducing()
        opens = session.opens.report_all()
        message = RegisterOpens(
            session=session.number,
            inodes=opens,
            introduces=number,
            owned=owned,
            locks=locks,
            release=OURS,
            follows_sizes=self.follows_sizes,
            proofs=self._leases.proofs() if introduces else {},
            cleaned=self.cleaned(),
            shards_version=self.shards.version,
            unreached=self.unreached(),
            lacks_lanes=self.lacks_lanes,
            lacks_root=self.lacks_root,
            lacks_host_pids=self.lacks_host_pids,
            replays=session.journal is not None,
            rescue_folders=self.rescue_folders(),
        )
        sent_at, timeout_s = self._env.clock.boottime(), self._limits.metadata_timeout_s
        turn = self.pause.asking()
        answer = await connection.call(message, [held], timeout_s=timeout_s)
        registered: Registered = answer.message
        session.must_not_be_over()
        if registered.level < FLOOR:
            text = f"the cluster is older than dfs {LEVELS[FLOOR].release}: upgrade it first"
            raise Failure(Code.CONFIG, f"{text} (docs/operate/upgrading.md)")
        if locks and not registered.holds:
            text = f"session {session.number:#x} has lost its file locks"
            raise Failure(Code.NO_SESSION, text, errno=errno.EIO)
        if session.is_adopted and introduces and registered.introduced:
            session.is_adopted, registered = False, replace(registered, holds=False)
        self._learn(registered, introduces=introduces)
        self.pause.answered(registered, turn)
        self._leases.confirmed(registered, sent_at)
        if introduces and registered.introduced:
            self._leases.introduced(connection)
            self.locking.introduced(connection)
        return registered

    def _learn(self, registered: Registered, *, introduces: bool) -> None:
        """Take what the answer to a heartbeat says about the cluster."""
        self.level = max(self.level, registered.level)
        if registered.shards is not None:
            self.shards = registered.shards
            self.on_shards(self.shards)
            if not introduces:
                self.keep_now()  # `dfs shard add` waits for this
        if registered.limits is not None:
            self.rate_limits = registered.limits
            self.on_rate_limits()
        self.on_credit(registered.credit_bytes)
        self.read_last = registered.read_last
        self.on_unreached(registered.unreached)
        self.cleaning = registered.cleaning
        self.on_cleaning(self.cleaning)
        self.use_report_s, self.audits = registered.use_report_s, registered.audits
        self.serves_until_ns, self.promotions = registered.serves_until_ns, registered.promotions

    def _begin(self) -> ClientSession:
        """Begin a session that the masters have not opened yet."""
        commits = CommitQueue(self._env, self._limits, self, self._leases.committed, self._loss)
        session = self._leases.session = ClientSession(commits)
        session.journal = commits.journal = self._new_journal()
        self._nursery.start_soon(session.run)
        return session

    def lose(self, session: ClientSession, *, is_refused: bool = False) -> None:
        """The masters do not know that session any more: it ends, and the next one begins."""
        if session.is_over or not session.number or self._ends:  # at the end we close it ourselves
            return
        if self._on_ending is None:
            text = "%s: session %#x has expired: files open are lost"
            log.error(text, self._env.name, session.number, extra=_extra(session))
        else:
            text = "%s: session %#x has ended: programs wait until its journal is replayed"
            log.warning(text, self._env.name, session.number, extra=_extra(session))
            self._on_ending(session, is_refused=is_refused)
        self._meter.lost_sessions += 1
        session.end()
        self.current = self._begin()
        changed = self._leases.dirty()
        session.commits.lose(expired())
        self._leases.lose()
        self.locking.lose(keeps_held=self._on_ending is not None)
        self._leader.reset_introduction()
        self._on_lost(changed)

    async def _keep_alive(self) -> None:
        """Send a heartbeat.

        A master that lost the leadership and won it back has forgotten us; only this reveals it.
        """
        session = self.current
        try:
            if not (await self._leader.converse(self._heartbeat)).introduced:
                self._leader.reset_introduction()
                await self._leader.ready()
        except Failure as failure:
            if failure.code is Code.NO_SESSION:
                self.lose(session)
            elif failure.detail == REVOKED:
                if session.number:
                    log.error("%s: %s", self._env.name, failure.message)
                self.lose(session)  # programs must not wait for writes that can never succeed
            else:
                log.warning("%s: session not kept alive: %s", self._env.name, failure.message)

    async def _heartbeat(self, connection: Connection) -> Registered:
        registered = await self._register(connection)
        while await self._leases.return_some(connection):
            pass  # a listing gets more leases in a second than one request returns
        self.locking.return_idle()
        await self._leases.return_idle(connection)
        return registered


def _extra(session: ClientSession) -> dict[str, str]:
    """The fields that a log in JSON adds to a message."""
    return {"session": f"{session.number:x}"}
