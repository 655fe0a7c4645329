"""Checks the operations of a limited session at the moment at which they are applied.

The leader has checked what depends only on the message and on leases (`master.access`). It cannot
know what earlier operations in the log do to reservations, extents and permissions. So these checks
are a part of the state machine. None of them refuses what an unmodified client has answered.

A reserved number is used up even if its operation is refused.
"""

import errno
from collections.abc import Callable

from msgspec.structs import replace

from dfs.errors import Code, Failure
from dfs.messages import operations as ops
from dfs.messages.credentials import Credential
from dfs.messages.metadata import Answer, Numbered
from dfs.rules.namespace import extents, rights
from dfs.rules.namespace.queries import inode_record
from dfs.rules.namespace.quotas import Use
from dfs.rules.namespace.records import Inode, key
from dfs.rules.namespace.refusals import as_answer, refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import INODES
from master.state.chunks import chunkmap
from master.state.quotas import quota_rules, quota_use
from master.state.transaction import Transaction
from master.state.volumes import reservations, volume_rows

# What one session can reserve of a quota. The sum of all sessions stays far from an overflow.
RESERVED_FILES_MAX = 1 << 24
RESERVED_BYTES_MAX = 1 << 46


class Confinement:
    """The checks for one `ApplyOperations`. `close` ends it."""

    def __init__(self, transaction: Transaction, session: int, credential: Credential) -> None:
        self._transaction = transaction
        self._tables = transaction.tables
        self._session = session
        self._credential = credential
        self._limits_users = rights.limits_users(credential)
        self._inode_ranges: reservations.Ranges | None = None  # read at their first use
        # By quota: how many more new files the session's reservation covers.
        self._files_left: dict[int, int] = {}

    def close(self) -> None:
        if self._inode_ranges:
            reservations.put_inode_ranges(self._tables, self._session, self._inode_ranges)

    def perform(self, unchecked: Callable[[Numbered], Answer], numbered: Numbered) -> Answer:
        try:
            if numbered.at_ns and numbered.number:
                self._use_inode_number(numbered.number)
            operation = self._checked(numbered)
        except Failure as failure:
            if failure.code is Code.DISK:
                raise
            return as_answer(failure)
        if operation is not numbered.operation:
            numbered = replace(numbered, operation=operation)
        return unchecked(numbered)

    def check_rows(self, rows: Rows) -> None:
        """Check what a rule of the namespace has changed, before it is written."""
        transaction = self._transaction
        for inode in rows.touched():
            if inode.quota != self._credential.volume:
                self._must_be_inside(inode)
            if transaction.is_answered and inode.nlink and not inode.entries:
                self._check_use(inode)

    def _check_use(self, inode: Inode) -> None:
        """New inodes and the bytes of small files must be reserved. Chunks are stopped earlier."""
        transaction = self._transaction
        if type(transaction.operation) is ops.Create and self._files_left.get(inode.quota, 0) > 0:
            self._files_left[inode.quota] -= 1
            return
        stored = self._tables.get(INODES, key(inode.number))
        counted, old_bytes = (0, 0) if stored is None else Inode.use_of(stored)
        if inode.contents or not counted:
            use = Use(inode.quota, int(not counted), inode.allocated_bytes - old_bytes)
            self._files_left[inode.quota] = quota_rules.check_answered(transaction, use)

    def _checked(self, numbered: Numbered) -> ops.Operation:
        operation = numbered.operation
        if isinstance(operation, ops.CREATING):
            return operation
        match operation:
            case ops.SetContents() | ops.SetAttributes(size_bytes=int()) | ops.MakeLink(first=True):
                if self._limits_users:
                    self._must_write(operation.inode)
            case ops.CommitWrite():
                self._must_write(operation.inode)
                return self._with_stored_counts(operation)
            case ops.AllocateChunks():
                self._must_write(operation.inode)
                if numbered.at_ns or operation.first_handle:
                    self._use_chunk(operation.first_handle, operation.replicas, operation.wanted)
            case ops.ReplaceChunk():
                self._must_write(operation.inode)
                self._use_chunk(operation.handle, (operation.servers,), operation.wanted)
                return self._with_own_bases(operation)
            case ops.DropReplicas():
                self._must_write(operation.inode)
            case ops.CloneChunks():
                self._must_write(operation.target)
            case ops.TakeRoom(back=False):
                self._check_reservation(operation)
            case ops.TakeRoom():
                self._files_left.clear()
        return operation

    def _must_be_inside(self, inode: Inode) -> None:
        """An inode of the trash has no tag, so it is not inside for changes."""
        if not volume_rows.covers(self._tables, self._credential.volume, inode.quota):
            raise refusal(errno.ENOENT, f"inode {inode.number}")

    def _must_write(self, number: int) -> None:
        inode = inode_record(self._tables, number)
        self._must_be_inside(inode)
        if not rights.may_write(self._credential, inode):
            raise refusal(errno.EACCES, f"write to inode {number}")

    def _use_inode_number(self, number: int) -> None:
        if self._inode_ranges is None:
            self._inode_ranges = reservations.inode_ranges(self._tables, self._session)
        rest = reservations.after_use(self._inode_ranges, number)
        if rest is None:
            raise refusal(errno.EINVAL, f"inode number {number}", "is not reserved")
        self._inode_ranges = rest

    def _use_chunk(self, handle: int, chains: tuple[tuple[int, ...], ...], wanted: int) -> None:
        reserved = reservations.find_chunk(self._tables, self._session, handle)
        if reserved is None or chains != (reserved.servers,) or wanted != reserved.record.wanted:
            raise refusal(errno.EINVAL, f"chunk {handle:x}", "is not reserved on these servers")
        reservations.use_chunk(self._tables, reserved)

    def _with_own_bases(self, operation: ops.ReplaceChunk) -> ops.ReplaceChunk:
        """Only the replaced chunk and its bases can lend blocks.

        An unmodified client may name a base that the chunk has just lost. So this is no error: the
        operation matches no extent, changes nothing, and answers the chunk as it is.
        """
        old = chunkmap.find_chunk(self._tables, operation.old_handle)
        allowed = () if old is None else (old.handle, *(base.handle for base in old.bases))
        if all(handle in allowed for handle, _ in operation.bases):
            return operation
        return replace(operation, old_handle=0)

    def _with_stored_counts(self, operation: ops.CommitWrite) -> ops.CommitWrite:
        """Take the old block counts from the extents, so that the inode's count stays their sum."""
        reported = dict(zip(operation.blocks[::3], operation.blocks[1::3], strict=False))
        counts: list[int] = []
        for index, blocks in reported.items():
            for _, extent in extents.between(self._tables, operation.inode, index, 1):
                counts += (index, blocks, extent.blocks)
        return replace(operation, blocks=tuple(counts))

    def _check_reservation(self, operation: ops.TakeRoom) -> None:
        if quota_use.find(self._tables, operation.quota) is None:
            return  # it was removed, and nothing is reserved
        if not volume_rows.covers(self._tables, self._credential.volume, operation.quota):
            raise refusal(errno.ENOENT, f"inode {operation.quota}")
        files, size = quota_use.reservation_of(self._transaction, self._session, operation.quota)
        files += operation.files + operation.more_files
        size += operation.bytes + operation.more_bytes
        if files > RESERVED_FILES_MAX or size > RESERVED_BYTES_MAX:
            raise refusal(errno.EDQUOT, f"a reservation of {files} files and {size} bytes")
