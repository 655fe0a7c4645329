"""Checks a credential's operations before they cause a recall or enter the log.

An operation that waits for the leader's answer is refused alone. One that its client has already
answered cannot be refused or rewritten without losing what followed it, so a violation there ends
the session. Only a wrong time is corrected instead. Such an operation needs ownership, which `rows`
and `holdings` restrict.
"""

import errno
import stat
from typing import Any

from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.messages import operations as ops
from dfs.messages.metadata import MoveAway, Numbered, SubmitDone
from dfs.net.rpc import Handler, Request
from dfs.rules.namespace import extents, rights
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.storage_classes import key_of
from master.access import fields
from master.access.scope import Scope
from master.access.space import SpaceGuard
from master.leases.leases import Leases
from master.shared import Shared
from master.state import queries
from master.state.volumes import reservations

CLOCK_ERROR_NS = 86_400 * 10**9  # a client follows the leader's clock, which may be set meanwhile
# Only the gate finds out what else these change or read.
_NEVER_ANSWERED = (ops.CloneChunks, ops.ReplaceChunk, ops.DropReplicas, ops.TakeRoom, ops.SetClass)


class ChangeRules:
    def __init__(self, shared: Shared, leases: Leases, space: SpaceGuard) -> None:
        self._tables = shared.tables
        self._clock = shared.raft.clock
        self._leases = leases
        self._space = space
        self._exit_if_dispensable = shared.exit_if_dispensable

    def checked(
        self, scope: Scope, session: int, numbered: Numbered, *, is_repeated: bool
    ) -> Numbered:
        """Return an operation of a `Submit` as it may enter the log. Raises its refusal."""
        operation = numbered.operation
        self._check_content(scope, operation)
        fields.check(numbered)
        # An answered operation gets its first answer again, and its inodes may be gone. One that is
        # only in the log may be refused for now, and then another can take its number.
        if not queries.is_answered(self._tables, session, numbered.sequence):
            self._check_inodes(scope, session, operation)
        elif isinstance(operation, ops.AllocateChunks):
            # The leader would look at the unchecked inode, and evict history to place its chunk.
            return replace(numbered, operation=replace(operation, count=0))
        if not is_repeated:
            self._check_space(scope, operation)
        elif isinstance(operation, ops.AllocateChunks):
            self._space.check_eviction()
        if isinstance(operation, ops.DropReplicas) and not self._is_own_chunk(scope, operation):
            # The chunk may just have been replaced. No other one must be resynced for it.
            return replace(numbered, operation=replace(operation, handle=0))
        if (
            is_repeated
            and type(operation) is ops.CloneChunks
            and not scope.may_write(operation.target)
        ):
            return replace(numbered, operation=replace(operation, count=0))  # nothing is sealed
        return numbered

    def _check_content(self, scope: Scope, operation: ops.Operation) -> None:
        rights.check_operation(scope.credential, operation)
        if (caller := getattr(operation, "caller", None)) is not None:
            scope.check_caller(caller)
        if type(operation) is ops.Create and operation.nameless and operation.name:
            raise refusal(errno.EINVAL, "a nameless file with a name")

    def _check_inodes(self, scope: Scope, session: int, operation: ops.Operation) -> None:
        if isinstance(operation, ops.CloneChunks):
            scope.require_data(operation.inode)
        inodes = list(ops.named(operation))
        if isinstance(operation, ops.DropReplicas):
            inodes.append(operation.inode)
        for inode in inodes:
            if not self._leases.owns(session, inode) and not scope.is_uncommitted(session, inode):
                scope.require(inode)
        if isinstance(operation, ops.SetClass):
            _check_class(scope, operation)

    def _check_space(self, scope: Scope, operation: ops.Operation) -> None:
        if isinstance(operation, ops.AllocateChunks):
            self._space.check_chunks(scope.volume)
        elif isinstance(operation, ops.GROWING) or (
            isinstance(operation, ops.TakeRoom) and not operation.back
        ):
            self._space.check_growth(scope.volume)

    def _is_own_chunk(self, scope: Scope, operation: ops.DropReplicas) -> bool:
        found = extents.between(self._tables, operation.inode, operation.index, 1)
        has_it = any(extent.handle == operation.handle for _, extent in found)
        return has_it and scope.may_write(operation.inode)

    def submit_done(self, scope: Scope, handler: Handler, request: Request) -> Any:
        message: SubmitDone = request.message
        try:
            request.message = replace(message, operations=self._checked_answered(scope, message))
        except Failure as failure:
            if failure.code is Code.DISK:
                self._exit_if_dispensable(failure)
            if failure.code is not Code.ERRNO:
                raise
            self._leases.distrust(message.session, failure.message)
        return handler(request)

    def _checked_answered(self, scope: Scope, message: SubmitDone) -> tuple[Numbered, ...]:
        session = queries.session(self._tables, message.session)
        if session is None:
            raise Failure(Code.NO_SESSION, f"session {message.session:#x} is not known")
        now_ns = self._clock.now_ns()
        earliest_ns = max(1, min(session.begun_ns, now_ns) - CLOCK_ERROR_NS)
        latest_ns = now_ns + CLOCK_ERROR_NS
        is_stopped = self._space.is_stopped(scope.volume)
        ranges = reservations.inode_ranges(self._tables, message.session)
        checked = []
        for sent in message.operations:
            numbered, operation = sent, sent.operation
            self._check_content(scope, operation)
            if not earliest_ns <= sent.at_ns <= latest_ns:
                # An honest client has such a time if the masters' clocks were set meanwhile.
                numbered = replace(sent, at_ns=now_ns)
            if isinstance(operation, _NEVER_ANSWERED):
                raise refusal(errno.EINVAL, type(operation).__name__, "is for the leader to decide")
            if is_stopped and isinstance(operation, ops.GROWING):
                self._space.check_growth(scope.volume)
            if not numbered.number or reservations.after_use(ranges, numbered.number):
                checked.append(numbered)
            elif queries.is_answered(self._tables, message.session, numbered.sequence):
                checked.append(replace(numbered, number=0))  # or the session would own that number
            else:
                raise refusal(errno.EINVAL, f"inode number {numbered.number}", "is not reserved")
        return tuple(checked)

    def take_chunks(self, scope: Scope, handler: Handler, request: Request) -> Any:
        rights.check_writable(scope.credential)
        self._space.check_chunks(scope.volume)
        return handler(request)

    def move_away(self, scope: Scope, handler: Handler, request: Request) -> Any:
        message: MoveAway = request.message
        rights.check_writable(scope.credential)
        chunk = queries.chunk_by_handle(self._tables, message.handle)
        if chunk is not None and not scope.may_write(chunk.inode):
            raise refusal(errno.ENOENT, f"chunk {message.handle:x}")
        self._space.check_eviction()
        return handler(request)


def _check_class(scope: Scope, operation: ops.SetClass) -> None:
    """An empty file may get a key that the volume has already. Nothing loses its key."""
    file, model = scope.require(operation.inode), scope.require(operation.like)
    is_new = stat.S_ISREG(file.mode) and not file.size_bytes
    has_key = model.storage_class == operation.storage_class and key_of(model.storage_class)
    if not (is_new and has_key) or key_of(file.storage_class):
        raise rights.insufficient(scope.credential, "change storage classes")
