"""Commits the numbered operations of clients through the Raft log, and answers once they are
applied.

Before that the leader chooses the servers of new chunks. Afterwards it takes care of changed
replicas. The rules of the namespace are in `dfs.rules.namespace` and `master.state`.
"""

import errno
from collections.abc import Awaitable, Callable

import msgspec

from dfs.errors import FREEING, Code, Failure, os_failure
from dfs.messages.common import Attributes, Done, Refused
from dfs.messages.credentials import Credential
from dfs.messages.metadata import (
    CHUNKS_MAX,
    Answer,
    ChunkMap,
    ChunksTaken,
    ClassSet,
    InodesTaken,
    MoveAway,
    Numbered,
    Replica,
    Submit,
    SubmitDone,
    Submitted,
    TakeChunks,
    TakeInodes,
)
from dfs.messages.operations import (
    GROWING,
    AllocateChunks,
    CloneChunks,
    Create,
    DropReplicas,
    Operation,
    Rename,
    ReplaceChunk,
    SetClass,
    SetXattr,
    reassigns,
)
from dfs.net.rpc import Handlers, Request
from dfs.rules.namespace import read_only, reassigning
from dfs.rules.namespace.junctions import MOVE_RECORD, UNUSABLE
from dfs.rules.namespace.refusals import as_answer
from master.callbacks import required
from master.chunks.deletions import Deletions
from master.chunks.measuring import Measuring
from master.chunks.repair import Repair
from master.chunks.resync import Resync
from master.chunks.servers import Chunkservers
from master.clients.clones import CloneSealer
from master.clients.disk_space import DiskSpace
from master.leases.committing import accepted
from master.leases.gate import Gate, Sender, answers_of
from master.leases.leases import Leases
from master.leases.sessions import LiveSessions
from master.raft.proposals import Waiter
from master.shared import Shared
from master.state import queries
from master.state.chunks.replicas import next_version
from master.state.commands import NumbersTaken, TakeNumbers
from master.state.mirror import records as mirror
from master.state.packs import storage_classes
from master.state.quotas import quota_moves
from master.state.volumes.reservations import ReserveChunks, ReserveInodes


class Operations:
    """The handlers of `Submit`, and of the other changes that clients ask for."""

    def __init__(
        self,
        shared: Shared,
        sessions: LiveSessions,
        leases: Leases,
        chunkservers: Chunkservers,
        resync: Resync,
        repair: Repair,
        deletions: Deletions,
    ) -> None:
        self._raft, self._tables = shared.raft, shared.tables
        self._leases = leases
        self._gate = Gate(shared, leases)
        self._gate.on_over = self._resync_changed
        self._limits, self._meter, self._sessions = shared.limits, shared.meter, sessions
        self._chunkservers, self._resync, self._repair = chunkservers, resync, repair
        self._deletions, self._measuring = deletions, Measuring(shared.env, chunkservers)
        self._disk_space = DiskSpace(shared)
        self._clones = CloneSealer(shared, resync)
        # Whether full masters get space soon.
        self.frees_space: Callable[[], bool] = required(lambda: False)
        self.on_class_set: Callable[[], None] = required(lambda: None)
        # Checks an operation of a session with a credential, which may be a repeated one.
        self.limited: Callable[[Credential, int, Numbered, bool], Numbered]

    def handlers(self) -> Handlers:
        return {
            Submit: self._submit,
            SubmitDone: self._submit_done,
            TakeInodes: self._take_inodes,
            TakeChunks: self._take_chunks,
            MoveAway: self._move_away,
        }

    def _submit(self, request: Request) -> Awaitable[Submitted]:
        message: Submit = request.message
        if len(message.operations) > self._limits.max_operations_per_submit:
            limit = self._limits.max_operations_per_submit
            raise Failure(Code.BAD_MESSAGE, f"more than {limit} operations in one request")
        self._sessions.touch(message.session, self._leases.lease_clock.now())
        sender = Sender(message.session, request.connection, message.answered_below)
        return self._apply(sender, message)

    def _submit_done(self, request: Request) -> Submitted | Awaitable[Submitted]:
        """Commit operations that a client has carried out on inodes that it owns.

        No recall is needed. An idle leader needs no task for it either.
        """
        message: SubmitDone = request.message
        self._sessions.touch(message.session, self._leases.lease_clock.now())
        if not self._gate.has_reported(message.session):
            return self._commit_after_reports(message)
        waiter = self._gate.submit_owned(
            message.session,
            message.answered_below,
            message.operations,
            in_place=not request.connection.has_backlog,
        )
        if waiter.is_done:
            return self._counted(message, answers_of(waiter.result()))
        return self._until_committed(message, waiter)

    async def _commit_after_reports(self, message: SubmitDone) -> Submitted:
        answers = await self._gate.apply_owned(
            message.session, message.answered_below, message.operations
        )
        return self._counted(message, answers)

    async def _until_committed(self, message: SubmitDone, waiter: Waiter) -> Submitted:
        return self._counted(message, answers_of(await waiter.wait()))

    def _counted(self, message: SubmitDone, answers: tuple[Answer, ...]) -> Submitted:
        for numbered, answer in zip(message.operations, answers, strict=True):
            self._meter.answered(numbered.operation, answer)
        return Submitted(answers)

    async def _take_inodes(self, request: Request) -> InodesTaken:
        message: TakeInodes = request.message
        self._sessions.touch(message.session, self._leases.lease_clock.now())
        mirror.must_be_writable(self._tables)
        if request.connection.credential is None:
            taken = await self._raft.propose(TakeNumbers(message.count))
        else:
            taken = await self._raft.propose(ReserveInodes(message.session, message.count))
        if not isinstance(taken, NumbersTaken):
            raise Failure(Code.BAD_MESSAGE, f"{message.count} inode numbers cannot be reserved")
        self._leases.note_taken(message.session, taken.first, message.count)
        return InodesTaken(taken.first, message.count)

    async def _take_chunks(self, request: Request) -> ChunksTaken:
        message: TakeChunks = request.message
        self._sessions.touch(message.session, self._leases.lease_clock.now())
        count = max(1, min(message.count, CHUNKS_MAX))
        placed = self._chunkservers.place(count, message.avoid)
        if request.connection.credential is None:
            taken = await self._raft.propose(TakeNumbers(count, handles=True))
        else:
            command = ReserveChunks(message.session, self._limits.chunk_replicas, placed)
            taken = accepted(await self._raft.propose(command))
        assert isinstance(taken, NumbersTaken), taken
        known = {server: address for server, address, _ in queries.servers(self._tables)}
        chains = tuple(tuple(Replica(s, known.get(s, "")) for s in chain) for chain in placed)
        keys = storage_classes.key_digests(self._tables)
        return ChunksTaken(taken.first, self._limits.chunk_replicas, chains, key_digests=keys)

    async def _move_away(self, request: Request) -> Done:
        message: MoveAway = request.message
        if message.handle:
            has_space = self._repair.has_space_elsewhere(message.handle, message.servers)
        else:
            has_space = self._chunkservers.can_place_without(message.servers)
        if not has_space:
            if self._chunkservers.awaits_reports():
                raise Failure(Code.OVERLOADED, "the new leader waits for its chunkservers")
            text = f"no other chunkserver has space for chunk {message.handle:x}"
            if self._chunkservers.frees_space() or await self._may_get_space(message):
                raise Failure(Code.OVERLOADED, f"{text}; space is on its way", detail=FREEING)
            raise Failure(Code.DISK, text, errno=errno.ENOSPC)
        if message.handle:
            self._repair.move_away(message.handle, message.servers, hurried=True)
        return Done()

    async def _may_get_space(self, message: MoveAway) -> bool:
        """Whether the writer should try again, by the servers' present figures (J18).

        Those that have refused it may have deleted replicas since, and no longer look full.
        """
        servers, handle = self._chunkservers, message.handle
        is_known = await self._measuring.refresh()
        full = [live for live in map(servers.find, message.servers) if live]
        if not is_known or servers.frees_space() or self._deletions.free_space_on(full):
            return True
        if not handle:
            return servers.can_place_without(message.servers)
        relieved = servers.relieved()
        has_space = self._repair.has_space_elsewhere(handle, message.servers, relieved=relieved)
        return has_space and self._repair.move_away(handle, message.servers, hurried=True)

    async def _apply(self, sender: Sender, message: Submit) -> Submitted:
        """Commit the operations. One that cannot be proposed is refused without the others.

        Such a refusal is not stored under the operation's number. If it is retryable, the client
        sends the same number again.
        """
        refused: dict[int, Refused] = {}
        operations, is_mirror = [], mirror.is_mirror(self._tables)
        for numbered in message.operations:
            try:
                read_only.check(numbered.operation)
                if is_mirror and not self._gate.is_repeated(sender.session, numbered.sequence):
                    raise mirror.read_only()
                checked = self._permitted(sender, numbered)
                if isinstance(numbered.operation, SetClass):
                    storage_classes.must_exist(self._tables, numbered.operation.storage_class)
                self._check_space(sender, numbered)
                operations.append(self._filled_in(checked))
            except Failure as error:
                refused[numbered.sequence] = as_answer(error)
        answers = await self._commit(sender, operations) if operations else {}
        answers |= refused
        return Submitted(tuple(answers[n.sequence] for n in message.operations))

    def _permitted(self, sender: Sender, numbered: Numbered) -> Numbered:
        credential = sender.connection.credential
        if credential is None:
            return numbered
        is_repeated = self._gate.is_repeated(sender.session, numbered.sequence)
        return self.limited(credential, sender.session, numbered, is_repeated)

    def _check_space(self, sender: Sender, numbered: Numbered) -> None:
        """Raise ENOSPC if the operation could fill the masters' disks.

        While the trash frees space, that is OVERLOADED. A repeated operation passes, since it has
        been carried out already. So do the record and marks of a move, whose abort frees space.
        """
        operation = numbered.operation
        if not isinstance(operation, GROWING) or self._disk_space.has_for_names():
            return
        is_of_move = isinstance(operation, SetXattr) and operation.name in (MOVE_RECORD, UNUSABLE)
        if is_of_move and sender.connection.credential is None:
            return
        if not self._gate.is_repeated(sender.session, numbered.sequence):
            if self.frees_space():
                text = "the masters' disks are full; the trash frees space"
                raise Failure(Code.OVERLOADED, text, detail=FREEING)
            raise os_failure(errno.ENOSPC, "the masters' disks are full")

    async def _commit(self, sender: Sender, operations: list[Numbered]) -> dict[int, Answer]:
        answers = await self._gate.apply(sender, operations)
        changed: list[int] = []
        for numbered in operations:
            answer = answers[numbered.sequence]
            self._meter.answered(numbered.operation, answer)
            changed += self._follow_up(sender.session, numbered, answer)
        if changed:
            await self._resync.until_resynced(changed, self._limits.raise_timeout_s)
        for numbered in operations:
            is_done = isinstance(answers[numbered.sequence], Attributes)
            if is_done and isinstance(numbered.operation, CloneChunks):
                await self._clones.seal(numbered.operation)
        return answers

    def _filled_in(self, numbered: Numbered) -> Numbered:
        """Choose servers for the new chunks of an AllocateChunks, and limit a rename."""
        operation = numbered.operation
        if reassigns(operation):
            return msgspec.structs.replace(numbered, operation=self._limited_rename(operation))
        if not isinstance(operation, AllocateChunks) or not operation.count:
            return numbered
        count = min(operation.count, CHUNKS_MAX)
        known = queries.chunk_map(self._tables, operation.inode, operation.first_index, count)
        missing = count - len(known.chunks)
        replicas = self._chunkservers.place(missing, operation.avoid) if missing > 0 else ()
        wanted = self._limits.chunk_replicas
        filled = msgspec.structs.replace(operation, count=count, replicas=replicas, wanted=wanted)
        return Numbered(numbered.sequence, filled, numbered.forgotten)

    def _limited_rename(self, rename: Rename) -> Rename:
        """The limit is in the log, so masters of all releases apply the same one."""
        most = min(rename.reassigns_max, reassigning.NAMES_MAX)
        if quota_moves.crosses_border(self._tables, rename):
            most = 0  # it would be refused after all, so nobody has to return the tree's leases
        return msgspec.structs.replace(rename, reassigns_max=most)

    def _follow_up(self, session: int, numbered: Numbered, answer: Answer) -> list[int]:
        """Do what follows from a committed change. Returns the chunks that have to be resynced."""
        operation = numbered.operation
        if isinstance(operation, Create) and isinstance(answer, Attributes):
            self._sessions.open(session, answer.inode)
        if isinstance(operation, ReplaceChunk) and isinstance(answer, ChunkMap):
            self._meter.copied_blocks += operation.blocks
        if isinstance(answer, ClassSet):
            self.on_class_set()
        if isinstance(operation, DropReplicas) and isinstance(answer, ChunkMap):
            return self._dropped(operation, answer)
        return []

    def _resync_changed(self, operation: Operation) -> None:
        """Resync a chunk whose set has changed, even if its client has died meanwhile.

        Otherwise its replicas would keep the old version, and serve nobody.
        """
        if isinstance(operation, DropReplicas):
            chunk = queries.readable_chunk(self._tables, operation.handle)
            after = next_version(self._tables, operation.version)
            if chunk is not None and chunk.version == after:
                self._resync.changed(chunk.handle, after, urgent=True)

    def _dropped(self, operation: DropReplicas, answer: ChunkMap) -> list[int]:
        """Resync the chunk.

        If too few replicas would have been left, replace the failed ones instead.
        """
        changed = []
        for chunk in answer.chunks:
            if chunk.handle != operation.handle:
                continue
            if chunk.version == next_version(self._tables, operation.version):
                changed.append(chunk.handle)  # `_resync_changed` has begun it
            elif chunk.version == operation.version and not operation.failed:
                self._resync.doubt(chunk.handle, chunk.version)
                changed.append(chunk.handle)
            elif chunk.version == operation.version:
                self._repair.move_away(chunk.handle, operation.failed, hurried=True)
        return changed
