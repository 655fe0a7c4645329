"""Operations that remove a name: unlink and rmdir.

An inode without links keeps its rows, since it may be open. So a removal costs the same for any
size of the file. `free` removes the rows in bounded steps, once nobody can reach the inode any
more.
"""

import errno
import stat

from dfs.messages.common import Done
from dfs.messages.operations import RemoveDirectory, Unlink
from dfs.rules.namespace import extents, xattrs
from dfs.rules.namespace.attributes import drop_contents
from dfs.rules.namespace.directories import check_may_remove, enter, remove_entry, require_entry
from dfs.rules.namespace.records import Inode, identity_key, key
from dfs.rules.namespace.refusals import check_expected, refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import SYMLINKS


def unlink(rows: Rows, operation: Unlink) -> Done:
    """unlink(2)."""
    caller, name = operation.caller, operation.name
    parent = enter(rows, operation.parent, caller)
    if name in (b".", b".."):
        raise refusal(errno.EISDIR, f"unlink of {name!r}")
    entry = require_entry(rows, parent, name)
    victim = rows.inode(entry.inode)
    check_expected(victim, operation.expects)
    check_may_remove(parent, victim, caller, tree=False)
    remove_entry(rows, parent, entry)
    rows.drop_link(victim)
    return Done()


def remove_directory(rows: Rows, operation: RemoveDirectory) -> Done:
    """rmdir(2)."""
    caller, name = operation.caller, operation.name
    parent = enter(rows, operation.parent, caller)
    if name == b".":
        raise refusal(errno.EINVAL, "rmdir of '.'")
    if name == b"..":
        raise refusal(errno.ENOTEMPTY, "rmdir of '..'")
    entry = require_entry(rows, parent, name)
    victim = rows.inode(entry.inode)
    expects = operation.expects
    if expects is not None and expects != (victim.number, victim.ctime_ns):
        raise refusal(errno.ESTALE, f"directory {victim.number}")
    check_may_remove(parent, victim, caller, tree=True)
    if victim.entries:
        raise refusal(errno.ENOTEMPTY, f"name {name!r} in directory {parent.number}")
    remove_entry(rows, parent, entry)
    rows.drop_link(victim)
    parent.nlink -= 1
    return Done()


def free(rows: Rows, inode: Inode, limit: int) -> tuple[int, bool]:
    """Remove rows of an inode that has no links and is not open.

    Returns how many, and whether all are removed. If fewer than `limit` are found all are removed,
    even if the inode's counters say that there are more.
    """
    cost = extents.free_some(rows, inode, limit)
    cost += xattrs.free_some(rows, inode, limit - cost)
    if cost >= limit and (inode.extents or inode.xattr_names_bytes):
        return cost, False
    drop_contents(rows, inode)
    if stat.S_ISLNK(inode.mode):
        rows.delete(SYMLINKS, key(inode.number))
    if rows.get(SYMLINKS, identity_key(inode.number)) is not None:
        rows.delete(SYMLINKS, identity_key(inode.number))
    rows.delete_inode(inode)
    return cost, True
