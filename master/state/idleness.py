"""Passes files that nobody uses on to the next storage class (`StorageClass.then`).

A file was last used at its atime or its ctime, whichever is later. Programs cannot set that back,
since setting the atime renews the ctime. In a class with `then` the atime is renewed by every kind
of client (`master.packs.idleness`), and when a file gets the class. Nothing is known about use
before the class got its `then`, so that counts as a use of all its files.
"""

from __future__ import annotations

import stat

from dfs.messages.classes import NEVER, StorageClass
from dfs.messages.metadata import ClassSet
from dfs.namespace.records import Inode
from master.state import inode_classes, storage_classes
from master.state.pack_commands import PassOnIdle
from master.state.transaction import Transaction

NS = 10**9
DAY_S = 86_400


def grain_s(one: StorageClass) -> float:
    """Return how long after a recorded use further ones are not recorded."""
    return min(DAY_S, one.idle_s / 16)


def used_ns(inode: Inode) -> int:
    return max(inode.atime_ns, inode.ctime_ns)


def is_idle(inode: Inode, one: StorageClass, now_ns: int) -> bool:
    """Whether a file of this class is due for the next one."""
    if one.then == NEVER or not inode.nlink or not stat.S_ISREG(inode.mode):
        return False
    since_ns = max(used_ns(inode), one.then_since_s * NS)
    return now_ns - since_ns >= (one.idle_s + grain_s(one)) * NS


def pass_on(transaction: Transaction, command: PassOnIdle) -> ClassSet:
    """See `PassOnIdle`. The inode changes last, so that the next walk finds unfinished work."""
    rows = transaction.rows()
    inode = rows.find_inode(command.inode)
    one = inode and storage_classes.find(transaction.tables, inode.storage_class)
    if not inode or not one or not is_idle(inode, one, command.now_ns):
        return ClassSet()
    about = transaction, inode.number, one.then
    if next_index := inode_classes.change_chunks(*about, command.first_index):
        return ClassSet(next_index)
    inode_classes.change_inode(transaction, rows, inode.number, one.then)
    return ClassSet()
