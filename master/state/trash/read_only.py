"""Refuses operations that would change a file that only the trash has.

The leader already opens and leases no such file. This check also stops a client that names one
without opening it. Changes that a client has answered are not checked: it had the file open.
"""

import errno

from dfs.messages import operations as ops
from dfs.messages.trash import How
from dfs.rules.namespace.records import NUMBER_END, key
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.tables import Readable
from master.state.trash import records
from master.tables import ORPHANS

_CHANGING = (
    ops.AllocateChunks,
    ops.CloneChunks,
    ops.CommitWrite,
    ops.RemoveXattr,
    ops.ReplaceChunk,
    ops.SetAttributes,
    ops.SetContents,
    ops.SetXattr,
)


def check(tables: Readable, operation: ops.Operation) -> None:
    """Raise ENOENT if the operation would change such a file."""
    for inode in ops.named(operation) if isinstance(operation, _CHANGING) else ():
        if records.is_kept(tables, inode) or _is_new_version(tables, inode):
            raise refusal(errno.ENOENT, f"inode {inode}")


def _is_new_version(tables: Readable, inode: int) -> bool:
    """The contents of an emptied file are an ordinary orphan until the reaper has seen them."""
    if not 0 < inode < NUMBER_END or tables.get(ORPHANS, key(inode)) is None:
        return False
    losses = (records.find(tables, at) for at in records.records_of(tables, inode, 1))
    return any(lost is not None and lost.how == How.EMPTIED for lost in losses)
