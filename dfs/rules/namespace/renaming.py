"""renameat2(2), with checks in the order of Linux (do_renameat2, vfs_rename).

A replaced name keeps its cookie, so a listing at the same time contains it exactly once.
"""

import errno
import stat
from collections.abc import Iterator
from dataclasses import dataclass

from dfs.layout import LINK_MAX, ROOT_INODE
from dfs.messages.common import Credentials, Done
from dfs.messages.operations import Rename, RenameFlags
from dfs.rules.namespace import ciphertext, quotas, reassigning, storage_classes
from dfs.rules.namespace.directories import (
    DOTS,
    DirectoryEntry,
    add_entry,
    check_may_add,
    check_may_remove,
    enter,
    find_entry,
    point_entry,
    remove_entry,
    require_entry,
)
from dfs.rules.namespace.permissions import WRITE, may
from dfs.rules.namespace.records import Inode
from dfs.rules.namespace.refusals import check_expected, refusal
from dfs.rules.namespace.rows import Rows

_KNOWN_FLAGS = (RenameFlags.NONE, RenameFlags.NOREPLACE, RenameFlags.EXCHANGE)


@dataclass(slots=True)
class _Move:
    """A rename, with the inodes and entries that it concerns."""

    old_parent: Inode
    old_entry: DirectoryEntry
    source: Inode
    new_parent: Inode
    new_name: bytes
    new_entry: DirectoryEntry | None
    target: Inode | None
    exchange: bool
    crosses: bool  # it goes to another directory
    reassigns: bool  # and with that to another quota


def rename(rows: Rows, operation: Rename) -> Done:
    """renameat2(2)."""
    move = _look_up(rows, operation)
    _check_loops(rows, move)
    if move.source is move.target:
        ciphertext.note_name(rows, move.source, move.new_name)
        return Done()
    _check_permissions(move, operation.caller)
    ciphertext.check_name(rows, move.new_parent, move.new_name)
    if move.exchange:
        ciphertext.check_name(rows, move.old_parent, move.old_entry.name)
    _check_target(move)
    if move.reassigns:
        for inode, origin, directory in _moved(move):
            reassigning.reassign(rows, inode, origin, directory, operation)
    if move.exchange:
        _exchange(rows, move)
    else:
        _replace(rows, move)
    return Done()


def _look_up(rows: Rows, operation: Rename) -> _Move:
    if operation.flags not in _KNOWN_FLAGS:
        raise refusal(errno.EINVAL, f"rename flags {operation.flags}")
    exclusive = operation.flags == RenameFlags.NOREPLACE
    exchange = operation.flags == RenameFlags.EXCHANGE
    old_parent = enter(rows, operation.parent, operation.caller)
    new_parent = enter(rows, operation.new_parent, operation.caller)
    if operation.name in DOTS:
        raise refusal(errno.EBUSY, f"rename of {operation.name!r}")
    if operation.new_name in DOTS:
        raise refusal(errno.EEXIST if exclusive else errno.EBUSY, "rename onto '.' or '..'")
    old_entry = require_entry(rows, old_parent, operation.name)
    if new_parent.nlink == 0:
        raise refusal(errno.ENOENT, f"directory {new_parent.number} was removed")
    new_entry = find_entry(rows, new_parent, operation.new_name)
    about = f"name {operation.new_name!r} in directory {new_parent.number}"
    if exclusive and new_entry is not None:
        raise refusal(errno.EEXIST, about)
    if exchange and new_entry is None:
        raise refusal(errno.ENOENT, about)
    source = rows.inode(old_entry.inode)
    target = None if new_entry is None else rows.inode(new_entry.inode)
    check_expected(target, operation.expects)
    return _Move(
        old_parent,
        old_entry,
        source,
        new_parent,
        operation.new_name,
        new_entry,
        target,
        exchange,
        crosses=old_parent is not new_parent,
        reassigns=operation.reassigns_max > 0 and old_parent.quota != new_parent.quota,
    )


def _moved(move: _Move) -> Iterator[tuple[Inode, Inode, Inode]]:
    """Yield each inode that moves, with its old and its new directory."""
    yield move.source, move.old_parent, move.new_parent
    if move.exchange:
        assert move.target is not None
        yield move.target, move.new_parent, move.old_parent


def _check_loops(rows: Rows, move: _Move) -> None:
    """Raise EINVAL or ENOTEMPTY if an inode would move below itself, or replace a
    parent of itself."""
    if not move.crosses:
        return
    if _contains(rows, move.source, move.new_parent):
        raise refusal(errno.EINVAL, f"directory {move.source.number} into its own subtree")
    if move.target is not None and _contains(rows, move.target, move.old_parent):
        number = errno.EINVAL if move.exchange else errno.ENOTEMPTY
        raise refusal(number, f"directory {move.target.number} is above what would replace it")


def _contains(rows: Rows, tree: Inode, directory: Inode) -> bool:
    """Whether `directory` is `tree` or lies below it."""
    if not stat.S_ISDIR(tree.mode):
        return False
    at: Inode | None = directory
    while at is not None and at is not tree:
        at = None if at.number in (ROOT_INODE, at.parent) else rows.find_inode(at.parent)
    return at is tree


def _check_permissions(move: _Move, caller: Credentials) -> None:
    source_is_tree = stat.S_ISDIR(move.source.mode)
    target_is_tree = move.target is not None and stat.S_ISDIR(move.target.mode)
    check_may_remove(move.old_parent, move.source, caller, tree=source_is_tree, moves=True)
    if move.target is None:
        check_may_add(move.new_parent, caller)
    else:
        expected = target_is_tree if move.exchange else source_is_tree
        check_may_remove(move.new_parent, move.target, caller, tree=expected, moves=move.exchange)
    if move.crosses:
        # A directory with a new parent gets a new `..`, which is a change of the directory itself.
        for inode in (move.source, move.target if move.exchange else None):
            if inode is not None and stat.S_ISDIR(inode.mode) and not may(inode, caller, WRITE):
                raise refusal(errno.EACCES, f"change of directory {inode.number}")


def _check_target(move: _Move) -> None:
    if move.crosses:
        for inode, origin, directory in _moved(move):
            if not move.reassigns:
                quotas.check_move(inode, origin, directory)
            storage_classes.check_move(inode, origin, directory)
    if move.exchange:
        assert move.target is not None
        source_waits = quotas.is_unassigned(move.source, move.old_parent)
        if not move.crosses and source_waits != quotas.is_unassigned(move.target, move.old_parent):
            raise refusal(errno.EXDEV, f"inode {move.source.number}: a quota is being set just now")
        return
    if move.target is not None and move.target.entries:
        raise refusal(errno.ENOTEMPTY, f"directory {move.target.number}")
    grows = move.crosses and move.target is None and stat.S_ISDIR(move.source.mode)
    if grows and move.new_parent.nlink >= LINK_MAX:
        raise refusal(errno.EMLINK, f"directory {move.new_parent.number}")


def _replace(rows: Rows, move: _Move) -> None:
    source, target = move.source, move.target
    remove_entry(rows, move.old_parent, move.old_entry)
    if move.new_entry is None or target is None:
        add_entry(rows, move.new_parent, move.new_name, source)
    else:
        # A new entry gets a higher cookie, so the quota still reaches it.
        if quotas.is_unassigned(source, move.new_parent):
            remove_entry(rows, move.new_parent, move.new_entry)
            add_entry(rows, move.new_parent, move.new_name, source)
        else:
            point_entry(rows, move.new_parent, move.new_entry, source)
        if stat.S_ISDIR(target.mode):
            move.new_parent.nlink -= 1
        rows.drop_link(target)
    _arrive(rows, source, move.old_parent, move.new_parent, move.new_name)


def _exchange(rows: Rows, move: _Move) -> None:
    assert move.new_entry is not None
    assert move.target is not None
    point_entry(rows, move.old_parent, move.old_entry, move.target)
    point_entry(rows, move.new_parent, move.new_entry, move.source)
    _arrive(rows, move.source, move.old_parent, move.new_parent, move.new_name)
    _arrive(rows, move.target, move.new_parent, move.old_parent, move.old_entry.name)


def _arrive(rows: Rows, inode: Inode, origin: Inode, new_parent: Inode, name: bytes) -> None:
    """Update an inode that has moved to another directory, or within one."""
    inode.ctime_ns = rows.now_ns
    rows.changed(inode)
    if stat.S_ISDIR(inode.mode):
        inode.parent = new_parent.number
        ciphertext.note_name(rows, inode, name)
        origin.nlink -= 1
        new_parent.nlink += 1
    elif origin is not new_parent:
        inode.quota = new_parent.quota
        storage_classes.keep_key_of(new_parent, inode)
