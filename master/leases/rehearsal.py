"""Tries a command on a copy of the state before it enters the log.

A master exits if it cannot read a row that a command needs. If such a command were in the log, it
would end every master with the same damaged row, one after the other, and again at each start. So
the leader finds out first, and keeps the command out of the log.
"""

from __future__ import annotations

from dfs.errors import Code, Failure
from dfs.messages.operations import (
    AllocateChunks,
    CloneChunks,
    CommitWrite,
    DropReplicas,
    Operation,
    RemoveDirectory,
    Rename,
    ReplaceChunk,
    SetAttributes,
    SetContents,
    Unlink,
    named,
)
from dfs.rpc.codec import encode
from master.leases.forecast import Forecast
from master.state import feed, snapshots
from master.state.commands import ApplyOperations, CommandBatch
from master.state.machine import StateMachine
from master.state.transaction import Transaction
from master.tables import QUOTAS, Tables

OF_CHUNKS = (AllocateChunks, CloneChunks, CommitWrite, DropReplicas, ReplaceChunk)
LOSING_NAMES = (RemoveDirectory, Rename, Unlink)


class _Scratch(Forecast):
    """A copy of the state. Changes of it are seen by nobody else."""

    def put(self, table: str, key: bytes, value: bytes) -> None:
        self.expect({table: {key: value}})

    def delete(self, table: str, key: bytes) -> None:
        self.expect({table: {key: None}})


def rehearse(tables: Tables, command: object, now_ns: int) -> None:
    """Raise Failure(DISK) if a master with these tables could not apply the command.

    Operations that change only rows of the namespace have been tried already, by `Forecast.run` or
    by their client. For these only the other tables of the masters are read.
    """
    try:
        if not (isinstance(command, ApplyOperations) and _is_plain(tables, command)):
            batch = encode(CommandBatch(now_ns, (encode(command),)))
            StateMachine(_Scratch(tables)).apply(batch)
    except Failure:
        raise
    except Exception as error:
        text = f"{type(command).__name__} cannot be carried out: {error!r}"
        raise Failure(Code.DISK, text) from error


def _is_plain(tables: Tables, command: ApplyOperations) -> bool:
    """Whether the operations concern neither chunks, quotas, trash, feed nor snapshots.

    Raises if the tables needed for that cannot be read.
    """
    operations = [numbered.operation for numbered in command.operations]
    if any(map(_concerns_chunks_or_trash, operations)) or feed.find(tables) is not None:
        return False
    Transaction(_Scratch(tables), 0).find_session(command.session)
    return next(tables.scan(QUOTAS), None) is None and not _concern_snapshots(tables, operations)


def _concerns_chunks_or_trash(operation: Operation) -> bool:
    if isinstance(operation, SetAttributes):
        return operation.size_bytes is not None
    if isinstance(operation, SetContents):
        return not operation.size_bytes
    return isinstance(operation, OF_CHUNKS + LOSING_NAMES)


def _concern_snapshots(tables: Tables, operations: list[Operation]) -> bool:
    catalog = snapshots.catalog(tables)
    inodes = (inode for operation in operations for inode in named(operation))
    return bool(catalog.newest) and any(inode < catalog.next_inode for inode in inodes)
