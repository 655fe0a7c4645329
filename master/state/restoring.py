"""Brings lost names back from the trash (`master.state.trash`)."""

from __future__ import annotations

import errno
import stat

from dfs.layout import LINK_MAX
from dfs.messages.common import Attributes, Credentials
from dfs.messages.trash import How
from dfs.namespace.directories import (
    DOTS,
    Entry,
    add_entry,
    check_may_add,
    check_may_remove,
    enter,
    find_entry,
    point_entry,
)
from dfs.namespace.permissions import WRITE, may
from dfs.namespace.quotas import check_link
from dfs.namespace.records import NUMBER_END, Inode, key
from dfs.namespace.refusals import refusal
from dfs.namespace.rows import Rows
from master.state import effects, quotas, trash
from master.state.commands import RestoreName
from master.state.transaction import Transaction
from master.state.trash import Lost
from master.tables import ORPHANS


def restore_name(transaction: Transaction, command: RestoreName) -> Attributes:
    """See `RestoreName`. Raises ENOENT, EEXIST, and errors like those of link(2)."""
    at = key(command.directory) + command.name + b"\0" + key(command.id)
    lost, rows = trash.find(transaction.tables, at), transaction.rows()
    inode = None if lost is None else rows.find_inode(lost.inode)
    if lost is None or inode is None:
        raise refusal(errno.ENOENT, f"name {command.name!r} is not in the trash any more")
    _check_source(rows, command, lost, inode)
    directory = enter(rows, command.to_directory, command.caller)
    existing = None if command.to_name in DOTS else find_entry(rows, directory, command.to_name)
    if command.to_name in DOTS or (existing is not None and not command.replaces):
        raise refusal(errno.EEXIST, f"name {command.to_name!r} in directory {directory.number}")
    check_may_add(directory, command.caller)
    _check_links(inode)
    if existing is None:
        add_entry(rows, directory, command.to_name, inode)
    else:
        _replace(rows, directory, existing, inode, command.caller)
    _link(rows, directory, inode)
    quotas.check(transaction, rows)
    if command.directory_ns:
        directory.mtime_ns = command.directory_ns
    transaction.uid, transaction.keep = command.caller.uid, command.keep
    effects.carry_out(transaction, rows)
    transaction.keep = 0
    trash.take_record(transaction, at)
    transaction.tables.delete(ORPHANS, key(NUMBER_END + inode.number))
    return inode.attributes()


def _check_source(rows: Rows, command: RestoreName, lost: Lost, inode: Inode) -> None:
    """Whoever may remove the name may bring it back. Raises EACCES and EPERM."""
    source = rows.inode(command.directory)
    if lost.how != How.EMPTIED:
        check_may_remove(source, inode, command.caller, tree=stat.S_ISDIR(inode.mode))
    elif not may(source, command.caller, WRITE):
        raise refusal(errno.EACCES, f"contents of inode {source.number}")


def _check_links(inode: Inode) -> None:
    if stat.S_ISDIR(inode.mode) and inode.nlink:
        raise refusal(errno.EEXIST, f"directory {inode.number} is back already")
    if inode.nlink >= LINK_MAX:
        raise refusal(errno.EMLINK, f"inode {inode.number}")


def _replace(
    rows: Rows, directory: Inode, existing: Entry, inode: Inode, caller: Credentials
) -> None:
    """Have a name in use lead to the file. What it led to is lost in turn."""
    victim = rows.inode(existing.inode)
    check_may_remove(directory, victim, caller, tree=False)
    if victim is inode or stat.S_ISDIR(inode.mode):
        raise refusal(errno.EEXIST, f"name {existing.name!r} in directory {directory.number}")
    point_entry(rows, directory, existing, inode)
    rows.drop_link(victim)


def _link(rows: Rows, directory: Inode, inode: Inode) -> None:
    """Give the inode a link, and have it count against the quota of its new place."""
    if inode.nlink:
        check_link(inode, directory)
    inode.quota = directory.quota
    if stat.S_ISDIR(inode.mode):
        inode.nlink, inode.parent = 2, directory.number
        directory.nlink += 1
    else:
        inode.nlink += 1
    inode.ctime_ns = rows.now_ns
    rows.changed(inode)
    rows.changed(directory)
