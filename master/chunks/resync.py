"""Resyncs chunks: makes their replicas equal after a change of the set, a crash, or damage.

There is one entry for each chunk that needs it. An attempt looks at the replicated state and at the
notes on replicas (`replica_notes`), decides what to do (`resync_plan`), commits the next version if
necessary, and orders the source to make the others equal to itself. The entries are in memory. A
new leader learns from the servers' reports what is left to do.

**When the version must be raised first.** An order may use the chunk's present version only if no
replica serves that version yet. It may be repeated only with the same source, which is the first
server of that version's set. Otherwise two sources could make replicas with different contents
serve the same version. In all other cases the chunk first gets the next version by
`ChangeReplicas`. That command applies only to the version for which it was decided. So a client's
`DropReplicas` and a resync cannot both succeed. A chunk that nobody has written to keeps its
version: its first writer has that, and would make replicas that are old at once.

`work_queue` says when an attempt is made. Chunks that a client waits for come first.
"""

import errno
import logging
from collections.abc import Callable, Iterable
from dataclasses import dataclass, field
from functools import partial

import trio

from dfs.errors import Code, Failure
from dfs.messages.chunks import InspectReplica, ReplicaState
from dfs.messages.cluster import ServerMode, SettleChunk, Settled
from dfs.messages.common import Refused
from dfs.net.rpc import Pool
from master.callbacks import required
from master.chunks.early_reports import EarlyReports
from master.chunks.replica_notes import MISSING, Note
from master.chunks.resync_plan import FAILURES_MAX, Member, Order, Patience, Wait, decide
from master.chunks.servers import Chunkservers
from master.chunks.work_queue import Start, WorkKind, WorkQueue
from master.shared import Shared
from master.state import queries
from master.state.chunks.replicas import LOSSES_MAX, next_version
from master.state.commands import ChangeReplicas, ReplicaChange
from master.state.records import Chunk

log = logging.getLogger(__name__)

# The named member, or otherwise the source, has failed.
_MEMBER_FAILED = (
    Code.CHAIN_BROKEN,
    Code.DISK,
    Code.CORRUPT,
    Code.TIMEOUT,
    Code.CONNECTION_LOST,
    Code.UNAUTHENTICATED,
)


@dataclass(slots=True, eq=False)
class PendingResync:
    """One chunk that has to be resynced."""

    handle: int
    since: float  # boottime since when
    # The version that no replica serves until it is resynced; 0: replicas may serve.
    unserved: int = 0
    suspected: int = 0  # the version whose replicas may differ, although each of them is good
    served: int = 0  # the version that was resynced last
    source: int | None = None  # the source of the present order
    lost: bool = False  # whether the loss is already counted
    failures: dict[int, int] = field(default_factory=dict)  # server -> failures in a row
    full: dict[int, None] = field(
        default_factory=dict
    )  # servers without space for the source's data
    rounds: int = 0  # attempts in a row that left a member out
    urgent: bool = False  # a client waits for it
    scope: trio.CancelScope | None = None  # cancels the present attempt, if that is possible
    resynced: trio.Event = field(default_factory=trio.Event)
    # Members that had the version that was served last, whatever their notes say by now.
    up_to_date: dict[int, None] = field(default_factory=dict)


class Resync:
    """All chunks that have to be resynced."""

    def __init__(self, shared: Shared, chunkservers: Chunkservers, queue: WorkQueue) -> None:
        self._env, self._raft, self._tables = shared.env, shared.raft, shared.tables
        self._chunkservers, self._notes = chunkservers, chunkservers.notes
        chunkservers.retire_version = self.retire_version
        self._limits = shared.limits
        self._patience = Patience(self._limits.settle_wait_s, self._limits.lost_wait_s)
        self._entries: dict[int, PendingResync] = {}
        self.queue = queue
        self.early_reports = EarlyReports(shared, chunkservers)
        self._work = self.queue.owner(self._turn)
        self._pool: Pool | None = None
        self.copied_bytes = 0
        # Called with a chunk whose replicas have changed.
        self.on_changed: Callable[[int], None] = required(lambda _: None)
        # Called with a chunk, the version under which it was resynced, and the source's answer.
        self.on_resynced: Callable[[int, int, Settled], None] = required(lambda _, __, ___: None)

    # -- events and questions from the rest of the leader

    def counts(self) -> tuple[int, int]:
        """The number of chunks to be resynced, and of those that are being resynced now."""
        running = self.queue.running(WorkKind.AWAITED) + self.queue.running(WorkKind.RESYNC)
        return len(self._entries), running

    def need(self, handle: int) -> None:
        """Resync the chunk, because notes say that replicas of it are not in order."""
        self._schedule(self._enter(handle))

    def suspect(self, handle: int, version: int) -> None:
        """Replicas of that version may differ.

        Resync it later, unless the version is raised soon.
        """
        entry = self._enter(handle)
        if entry.unserved or entry.suspected >= version:
            return
        entry.suspected = version
        self._schedule(entry, self._limits.settle_wait_s)

    def doubt(self, handle: int, version: int) -> None:
        """Like `suspect`, but resync the chunk at once, since a client waits for it."""
        entry = self._enter(handle)
        if entry.unserved:
            return
        entry.suspected, entry.urgent = version, True
        if entry.resynced.is_set():
            entry.resynced = trio.Event()
        self._schedule(entry)

    def changed(self, handle: int, version: int, *, urgent: bool = False) -> None:
        """A new replica set is committed. No replica serves its version until it is resynced."""
        entry = self._enter(handle)
        if version <= max(entry.unserved, entry.served):
            return
        entry.unserved, entry.source = version, None
        self._work.forget_failures(handle)
        entry.since = self._now()
        entry.urgent = entry.urgent or urgent
        if entry.resynced.is_set():
            entry.resynced = trio.Event()
        if entry.scope is not None:
            entry.scope.cancel()  # the present attempt is about an old version
        self._schedule(entry)

    async def retire_version(self, handle: int) -> None:
        """Raise the chunk's version, even if it cannot be resynced now. Raises Failure.

        Then nobody is sent to its replicas before they are equal.
        """
        chunk = queries.chunk_by_handle(self._tables, handle)
        if chunk is None or chunk.fresh or chunk.packing is not None:
            return
        if self._enter(handle).unserved == chunk.version:
            return
        self.doubt(handle, chunk.version)
        change = ReplicaChange(handle, chunk.version, chunk.servers, False)
        with trio.CancelScope(shield=True):  # a version that is committed has to be resynced
            answer = await self._raft.propose(ChangeReplicas((change,)))
        if isinstance(answer, Refused):
            raise Failure(Code(answer.code), answer.message)
        self.changed(handle, next_version(self._tables, chunk.version), urgent=True)

    async def until_resynced(self, handles: Iterable[int], timeout_s: float) -> bool:
        """Wait until the present versions of these chunks are served.

        Returns False after the timeout.
        """
        events = [self._entries[h].resynced for h in handles if h in self._entries]
        with self._env.clock.move_on_after(timeout_s) as scope:
            for event in events:
                await event.wait()
        return not scope.cancelled_caught

    def is_resynced(self, handle: int, version: int) -> bool:
        """Whether that version of the chunk is served, as far as is known."""
        entry = self._entries.get(handle)
        return entry is None or entry.served == version

    def server_returned(self, server: int) -> None:
        """Update the replicas of a server that was silent, but not long enough to
        register again."""
        for handle in self._notes.on(server):
            self.need(handle)
        self._look_again()

    def server_reported(self, server: int) -> None:
        """A server has become ready. Chunks that have waited for it are tried now."""
        for entry in self._entries.values():
            entry.failures.pop(server, None)
        self._look_again()

    def _look_again(self) -> None:
        """Try waiting chunks again, since the missing servers may be here now.

        One that is only suspected keeps its delay, unless a client waits for it.
        """
        entries = self._entries
        self._work.resume(
            lambda h: h in entries and (entries[h].urgent or not entries[h].suspected)
        )

    # -- the entries

    def _enter(self, handle: int) -> PendingResync:
        entry = self._entries.get(handle)
        if entry is None:
            entry = self._entries[handle] = PendingResync(handle, self._now())
        return entry

    def _finish(self, entry: PendingResync) -> None:
        if self._entries.get(entry.handle) is entry:
            del self._entries[entry.handle]
        entry.resynced.set()
        if self._notes.of(entry.handle):
            self.on_changed(entry.handle)  # repair replaces what is left

    def _schedule(self, entry: PendingResync, delay_s: float = 0.0) -> None:
        """Look at the chunk again after a delay, but not before the present attempt has ended."""
        kind = WorkKind.AWAITED if entry.urgent else WorkKind.RESYNC
        self._work.schedule(kind, entry.handle, delay_s)

    async def run(self, pool: Pool) -> None:
        """Resync chunks until cancelled. Then nobody waits for a chunk any longer."""
        self._pool = pool
        try:
            await trio.sleep_forever()
        finally:
            for entry in self._entries.values():
                entry.resynced.set()

    # -- one attempt

    def _turn(self, kind: WorkKind, handle: int) -> Start | None:
        entry = self._entries.get(handle)
        if entry is None:
            return None
        chunk = queries.chunk_by_handle(self._tables, handle)
        if chunk is None or chunk.packing is not None:  # it has no replicas to make equal
            self._notes.drop_chunk(handle)
            self._finish(entry)
            return None
        if chunk.redundancy.is_piece:  # its note stays until `master.packs.rebuilding` replaces it
            self._finish(entry)
            return None
        if self.early_reports.to_ask(chunk):
            return Start((), partial(self._ask_first, entry, chunk))
        self._drop_non_members(chunk)
        decision = decide(
            self._members(entry, chunk),
            fresh=chunk.fresh,
            least=chunk.redundancy.least(self._limits.min_replicas),
            waited_s=self._now() - entry.since,
            patience=self._patience,
        )
        # Nobody has written to the chunk yet; its first writer makes the replicas.
        if decision is None:
            self._notes.drop_chunk(entry.handle)
            self.on_changed(entry.handle)
        if decision is None or not self._is_needed(entry, chunk, decision):
            self._rest(entry, chunk.servers, chunk.version)
        elif isinstance(decision, Wait):
            self._wait(entry, chunk, decision)
        elif not self.queue.has_slot(kind, (decision.source,)):
            # Not BUSY: a source that hangs would hold up the chunks of all others.
            self._schedule(entry, self._limits.settle_retry_s)
        else:
            entry.scope = trio.CancelScope()
            return Start((decision.source,), partial(self._attempt, entry, chunk, decision))
        return None

    async def _ask_first(self, entry: PendingResync, chunk: Chunk) -> None:
        await self.early_reports.ask(chunk)
        self._schedule(entry)

    async def _attempt(self, entry: PendingResync, chunk: Chunk, order: Order) -> None:
        assert entry.scope is not None, "set in its turn"
        try:
            with entry.scope as scope:
                if not scope.cancel_called:
                    await self._send_order(entry, chunk, order)
        except Failure as error:
            log.info("%s: resync of chunk %x: %s", self._env.name, entry.handle, error.message)
            self._work.back_off(entry.handle)
        finally:
            entry.scope = None

    def _members(self, entry: PendingResync, chunk: Chunk) -> list[Member]:
        notes, returning = self._notes.of(chunk.handle), self._chunkservers.may_return()
        members = []
        for server in chunk.servers:
            live = self._chunkservers.connected(server)
            note = notes.get(server, Note(chunk.version))
            if note.version == chunk.version:
                entry.up_to_date[server] = None
            # A version that nobody has served must not keep a full member from being the source.
            is_fenced = note.version > 0 and server in entry.full and server in entry.up_to_date
            members.append(
                Member(
                    server,
                    alive=live is not None or returning,
                    reported=live is not None and live.has_reported(chunk.handle),
                    version=max(note.version, chunk.version) if is_fenced else note.version,
                    state=note.state,
                    damaged=note.damaged,
                    failures=entry.failures.get(server, 0),
                    ahead=note.version > chunk.version,
                    length_bytes=note.length_bytes,
                    full=server in entry.full,
                    old=note.old,
                    given_up=live is None and self._is_given_up(server),
                    machine=self._chunkservers.machines.name_of(server),
                    may_return=note.may_return,
                )
            )
        return members

    def _is_given_up(self, server: int) -> bool:
        mode = self._chunkservers.modes().get((server, ""))
        is_draining = mode is not None and mode.mode == ServerMode.DRAINING
        return is_draining and self._chunkservers.dead_for_s(server) > 0

    def _drop_non_members(self, chunk: Chunk) -> None:
        for server in list(self._notes.of(chunk.handle)):
            if server not in chunk.servers and not self._notes.is_copying(server, chunk.handle):
                self._notes.drop(chunk.handle, server)

    def _is_needed(self, entry: PendingResync, chunk: Chunk, decision: Order | Wait) -> bool:
        if chunk.version in (entry.unserved, entry.suspected):
            return True
        notes = self._notes.of(chunk.handle)
        if isinstance(decision, Wait):
            return bool(notes)
        leaving = len(decision.servers) < len(chunk.servers)
        return leaving or any(s in notes for s in (decision.source, *decision.chain))

    def _wait(self, entry: PendingResync, chunk: Chunk, decision: Wait) -> None:
        log.info(
            "%s: chunk %x (version %d on chunkservers %s) is not resynced yet: %s",
            self._env.name,
            chunk.handle,
            chunk.version,
            ", ".join(map(str, chunk.servers)),
            decision.reason,
        )
        if entry.failures:  # all present members have failed, so they are tried again soon
            entry.failures.clear()
            self._work.back_off(entry.handle, at_most_s=decision.seconds)
        else:
            self._schedule(entry, decision.seconds)

    async def _send_order(self, entry: PendingResync, chunk: Chunk, order: Order) -> None:
        version = chunk.version
        if self._must_raise(entry, chunk, order):
            if chunk.fresh and await self._has_none(order.source, chunk.handle):
                self._miss(entry, order.source)
                return
            change = ReplicaChange(chunk.handle, version, order.servers, order.lost)
            if not await self._raise(entry, change):
                self._schedule(entry)
                return
            version = entry.unserved
        entry.source = order.source
        message = SettleChunk(
            chunk.handle,
            version,
            tuple(map(self._address, order.chain)),
            tuple(map(self._address, order.joining)),
        )
        timeout_s = self._limits.settle_timeout_s
        taking_part = {s: self._chunkservers.registration(s) for s in (order.source, *order.chain)}
        try:
            answer = await self._chunkservers.order(order.source, message, timeout_s=timeout_s)
        except Failure as error:
            self._failed(entry, order, version, error)
        else:
            for server, registration in taking_part.items():
                # If it has registered since, its report may be more recent.
                if self._chunkservers.registration(server) is registration:
                    self._notes.drop(entry.handle, server)
            self._succeeded(entry, order, version, answer)

    async def _has_none(self, server: int, handle: int) -> bool:
        """Whether the server says that it has no complete replica."""
        assert self._pool is not None, "set by `run`"
        message, timeout_s = InspectReplica(handle), self._limits.server_silence_s
        try:
            found = await self._pool.call(self._address(server), message, timeout_s=timeout_s)
        except Failure as error:
            return error.code is Code.NO_REPLICA
        return bool(found.message.state == ReplicaState.JOINING)

    def _must_raise(self, entry: PendingResync, chunk: Chunk, order: Order) -> bool:
        uncounted = order.lost and not entry.lost
        set_differs = order.servers != chunk.servers
        return entry.unserved != chunk.version or uncounted or set_differs

    async def _raise(self, entry: PendingResync, change: ReplicaChange) -> bool:
        """Commit the set with the next version. Returns whether it was applied. Raises Failure."""
        # Not cancelled from here on: the version may be committed anyway, and must then be
        # resynced.
        scope, entry.scope = entry.scope, None
        before = queries.chunk_by_handle(self._tables, change.handle)
        try:
            answer = await self._raft.propose(ChangeReplicas((change,)))
        except Failure:
            entry.suspected = max(entry.suspected, next_version(self._tables, change.version))
            raise
        entry.scope = scope
        if isinstance(answer, Refused):
            raise Failure(Code(answer.code), answer.message)
        chunk = queries.chunk_by_handle(self._tables, change.handle)
        version = next_version(self._tables, change.version)
        if chunk is None or (chunk.version, chunk.servers) != (version, change.servers):
            return False
        if change.lost and before is not None and chunk.losses == before.losses < LOSSES_MAX:
            return False  # that was the change of `retire_version`, which counts no loss
        if change.lost:
            text = "%s: chunk %x: every replica lost power; what was not synced may be gone"
            log.error(text, self._env.name, change.handle)
        entry.lost = entry.lost or change.lost
        entry.unserved, entry.source = chunk.version, None
        if entry.resynced.is_set():
            entry.resynced = trio.Event()
        self._drop_non_members(chunk)
        self.on_changed(change.handle)
        return True

    def _address(self, server: int) -> str:
        entry = queries.server_entry(self._tables, server)
        return "" if entry is None else entry[0]

    # -- results of an attempt

    def _succeeded(self, entry: PendingResync, order: Order, version: int, answer: Settled) -> None:
        log.info(
            "%s: chunk %x resynced at version %d from chunkserver %d, %d bytes copied",
            self._env.name,
            entry.handle,
            version,
            order.source,
            answer.copied_bytes,
        )
        if answer.damaged:
            text = "%s: chunk %x: blocks are damaged in every replica that is here"
            log.error(text, self._env.name, entry.handle)
        self.copied_bytes += answer.copied_bytes
        for server in (order.source, *order.chain):
            entry.failures.pop(server, None)
        entry.served, entry.urgent, entry.lost = version, False, False
        self._work.forget_failures(entry.handle)
        entry.full.clear()
        entry.up_to_date.clear()
        if entry.unserved == version:
            entry.unserved, entry.source = 0, None
            entry.resynced.set()
        self.on_changed(entry.handle)
        self.on_resynced(entry.handle, version, answer)
        self._go_on(entry, order, version)

    def _go_on(self, entry: PendingResync, order: Order, version: int) -> None:
        """Go on with members that were left out: when they return, or at growing intervals.

        A member may have failed, or have no replica, and still be in the set because there were too
        few others. It leaves the set once others have joined. Otherwise a writer would wait for it
        in vain.
        """
        notes = self._notes.of(entry.handle)
        failed = any(server in notes and not notes[server].version for server in order.left_out)
        for server in order.left_out:
            if server not in self._notes.of(entry.handle):
                self._notes.put(entry.handle, server, Note(version - 1))
            entry.failures[server] = max(FAILURES_MAX - 1, entry.failures.get(server, 0))
        failed = failed or any(entry.failures[s] >= FAILURES_MAX for s in order.left_out)
        if entry.unserved or entry.suspected >= version or (order.suffices and failed):
            self._schedule(entry)
        else:
            self._rest(entry, order.servers, version)

    def _rest(self, entry: PendingResync, servers: Iterable[int], version: int) -> None:
        """Nothing has to be done now.

        Members that are present but behind are tried at growing intervals.
        """
        notes = self._notes.of(entry.handle)
        behind = [s for s in servers if s in notes and 0 < notes[s].version <= version]
        behind = [s for s in behind if self._chunkservers.connected(s) is not None]
        if not behind:
            self._finish(entry)
            return
        for server in behind:
            entry.failures[server] = min(entry.failures.get(server, 0), FAILURES_MAX - 1)
        entry.rounds += 1
        self._schedule(entry, self.queue.backoff_s(WorkKind.RESYNC, entry.rounds + 3))

    def _failed(self, entry: PendingResync, order: Order, version: int, error: Failure) -> None:
        blamed = self._blamed(order, error)
        text = "%s: chunk %x not resynced at version %d from chunkserver %d: %s"
        log.warning(text, self._env.name, entry.handle, version, order.source, error.message)
        if error.code is Code.NO_REPLICA and blamed not in order.joining:
            self._miss(entry, blamed)
            return
        if blamed == order.source and self._chunkservers.connected(blamed) is None:
            # It is gone; the next attempt shows whether the others can be reached.
            self._schedule(entry)
            return
        is_complete = blamed in order.chain and blamed not in order.joining
        if error.errno == errno.ENOSPC and is_complete and blamed not in entry.full:
            # Its replica has everything that was acknowledged, so it may be the source. If it is
            # not chosen, its next failure counts like any other.
            entry.full = {blamed: None}
        elif error.errno == errno.EROFS and entry.failures.get(blamed, 0) < FAILURES_MAX:
            entry.failures[blamed] = FAILURES_MAX  # this will not change soon
            self._schedule(entry)
            return
        elif error.code in _MEMBER_FAILED or error.code in (Code.NO_REPLICA, Code.STALE_VERSION):
            entry.failures[blamed] = entry.failures.get(blamed, 0) + 1
        self._work.back_off(entry.handle)

    def _miss(self, entry: PendingResync, server: int) -> None:
        """The server has no replica. Look at the chunk again."""
        self._notes.put(entry.handle, server, MISSING)
        self.on_changed(entry.handle)
        self._schedule(entry)

    def _blamed(self, order: Order, error: Failure) -> int:
        for server in order.chain:
            if error.detail and self._address(server) == error.detail:
                return server
        return order.source

    def _now(self) -> float:
        return self._env.clock.boottime()
