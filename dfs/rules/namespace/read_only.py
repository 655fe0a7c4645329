"""Refuses changes of snapshots. Clients and the leader check this before they read any row."""

import errno

from dfs.messages.operations import CloneChunks, MakeLink, Operation
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.snapshot_inodes import HISTORY


def check_inode(inode: int) -> None:
    """Raise EROFS if the inode belongs to a snapshot, or to a list of them."""
    if inode >= HISTORY:
        raise refusal(errno.EROFS, f"inode {inode} of a snapshot")


def check(operation: Operation) -> None:
    """Raise EROFS if the operation would change a snapshot, and EXDEV for a link out of one."""
    if type(operation) is CloneChunks:
        check_inode(operation.target)
        return
    check_inode(getattr(operation, "parent", 0) | getattr(operation, "new_parent", 0))
    inode = getattr(operation, "inode", 0)
    if inode < HISTORY:
        return
    if type(operation) is MakeLink:
        raise refusal(errno.EXDEV, f"inode {inode}", "is in a snapshot; copy it")
    check_inode(inode)
