"""Operations that add a name: create, mknod, mkdir, symlink, link.

The checks have the same order as in Linux (filename_create, may_create), because programs see which
error comes first: search permission for the parent, EEXIST, a removed parent, write permission.
"""

import errno
import stat

from dfs.layout import LINK_MAX, SYMLINK_MAX_BYTES
from dfs.messages.common import Attributes, Credentials
from dfs.messages.operations import Create, MakeDirectory, MakeLink, MakeNode, MakeSymlink
from dfs.rules.namespace import acls, ciphertext, flags, quotas, records, storage_classes
from dfs.rules.namespace import tables as names
from dfs.rules.namespace.directories import DOTS, add_entry, check_may_add, enter, find_entry
from dfs.rules.namespace.permissions import in_group
from dfs.rules.namespace.records import Inode, key
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rows import Rows

PERMISSION_BITS = 0o7777
RDEV_END = 2**32  # as wide as the kernel's dev_t
_NODE_KINDS = (stat.S_IFREG, stat.S_IFIFO, stat.S_IFSOCK, stat.S_IFCHR, stat.S_IFBLK)
_DEVICES = (stat.S_IFCHR, stat.S_IFBLK)
_WHITEOUT = stat.S_IFCHR, 0  # not a device: overlay file systems mark removed names with it


def create(rows: Rows, operation: Create) -> Attributes:
    """open(O_CREAT)."""
    caller, name = operation.caller, operation.name
    parent = enter(rows, operation.parent, caller)
    if name in DOTS:
        raise refusal(errno.EEXIST if operation.exclusive else errno.EISDIR, f"name {name!r}")
    entry = None if operation.nameless else find_entry(rows, parent, name)
    if entry is None:
        mode = stat.S_IFREG | operation.mode & PERMISSION_BITS
        return _make(rows, parent, name, mode, caller, umask=operation.umask).attributes()
    if operation.exclusive:
        raise refusal(errno.EEXIST, f"name {name!r} in directory {parent.number}")
    inode = rows.inode(entry.inode)
    if stat.S_ISDIR(inode.mode):
        raise refusal(errno.EISDIR, f"name {name!r} in directory {parent.number}")
    return inode.attributes()


def make_node(rows: Rows, operation: MakeNode) -> Attributes:
    """mknod(2)."""
    kind = stat.S_IFMT(operation.mode & 0xFFFF) or stat.S_IFREG
    if kind == stat.S_IFDIR:
        raise refusal(errno.EPERM, "mknod of a directory")
    device = kind in _DEVICES
    if kind not in _NODE_KINDS or (device and not 0 <= operation.rdev < RDEV_END):
        raise refusal(errno.EINVAL, f"mknod with mode {operation.mode:#o}, rdev {operation.rdev}")
    parent = _vacant(rows, operation.parent, operation.name, operation.caller)
    if device and (kind, operation.rdev) != _WHITEOUT and operation.caller.uid != 0:
        raise refusal(errno.EPERM, "mknod of a device")
    mode = kind | operation.mode & PERMISSION_BITS
    rdev = operation.rdev if device else 0
    caller, umask = operation.caller, operation.umask
    return _make(rows, parent, operation.name, mode, caller, rdev=rdev, umask=umask).attributes()


def make_directory(rows: Rows, operation: MakeDirectory) -> Attributes:
    """mkdir(2). As in Linux, the setuid and setgid bits of the mode are ignored."""
    parent = _vacant(rows, operation.parent, operation.name, operation.caller)
    if parent.nlink >= LINK_MAX:
        raise refusal(errno.EMLINK, f"directory {parent.number}")
    mode = stat.S_IFDIR | operation.mode & 0o1777
    inode = _make(rows, parent, operation.name, mode, operation.caller, umask=operation.umask)
    records.become_directory(inode, parent.number)
    ciphertext.note_name(rows, inode, operation.name)
    parent.nlink += 1
    return inode.attributes()


def make_symlink(rows: Rows, operation: MakeSymlink) -> Attributes:
    """symlink(2)."""
    target = operation.target
    if not target:
        raise refusal(errno.ENOENT, "symlink to the empty path")
    if len(target) > SYMLINK_MAX_BYTES:
        raise refusal(errno.ENAMETOOLONG, f"symlink target of {len(target)} bytes")
    if b"\0" in target:
        raise refusal(errno.EINVAL, f"symlink target {target!r}")
    parent = _vacant(rows, operation.parent, operation.name, operation.caller)
    inode = _make(rows, parent, operation.name, stat.S_IFLNK | 0o777, operation.caller)
    inode.size_bytes = len(target)
    rows.put(names.SYMLINKS, key(inode.number), records.encode_blob(target))
    return inode.attributes()


def make_link(rows: Rows, operation: MakeLink) -> Attributes:
    """link(2)."""
    inode = rows.inode(operation.inode)
    parent = _vacant(rows, operation.parent, operation.name, operation.caller)
    if stat.S_ISDIR(inode.mode):
        raise refusal(errno.EPERM, f"link to directory {inode.number}")
    flags.check(inode, flags.FIXED, f"link to inode {inode.number}")
    if inode.nlink == 0 and not operation.first:
        raise refusal(errno.ENOENT, f"inode {inode.number} was unlinked")
    if inode.nlink >= LINK_MAX:
        raise refusal(errno.EMLINK, f"inode {inode.number}")
    ciphertext.check_name(rows, parent, operation.name)
    quotas.check_link(inode, parent)
    storage_classes.check_link(inode, parent)
    add_entry(rows, parent, operation.name, inode)
    storage_classes.keep_key_of(parent, inode)
    inode.nlink += 1
    inode.ctime_ns = rows.now_ns
    rows.changed(inode)
    return inode.attributes()


def _vacant(rows: Rows, number: int, name: bytes, caller: Credentials) -> Inode:
    """The directory, if the caller may add this name to it, and the name is free."""
    parent = enter(rows, number, caller)
    if name in DOTS or find_entry(rows, parent, name) is not None:
        raise refusal(errno.EEXIST, f"name {name!r} in directory {number}")
    check_may_add(parent, caller)
    return parent


def _make(
    rows: Rows,
    parent: Inode,
    name: bytes,
    mode: int,
    caller: Credentials,
    *,
    rdev: int = 0,
    umask: int = 0,
) -> Inode:
    """Create an inode with that name and one link, or without a name and links.

    Raises EINVAL, or errors like `check_may_add`.
    """
    check_may_add(parent, caller)
    if not (0 <= caller.uid < records.ID_END and 0 <= caller.gid < records.ID_END):
        raise refusal(errno.EINVAL, f"owner {caller.uid}:{caller.gid}")
    if name:
        ciphertext.check_name(rows, parent, name)
    gid = parent.gid if parent.mode & stat.S_ISGID else caller.gid
    mode = _inherited_mode(parent, mode, caller)
    acl = b""
    if parent.default_acl and not stat.S_ISLNK(mode):
        acl, mode = acls.inherited(parent.default_acl, mode)
    else:
        mode &= ~umask
    inode = rows.new_inode(mode, caller.uid, gid, rdev)
    inode.acl, inode.default_acl = acl, parent.default_acl if stat.S_ISDIR(mode) else b""
    inode.quota, inode.storage_class = parent.quota, parent.storage_class
    if name:
        inode.nlink = 1
        add_entry(rows, parent, name, inode)
    return inode


def _inherited_mode(parent: Inode, mode: int, caller: Credentials) -> int:
    """The mode of a new inode in a directory that may have the setgid bit.

    Subdirectories inherit the bit. An executable file cannot be made setgid for a group that the
    caller is not in.
    """
    if not parent.mode & stat.S_ISGID:
        return mode
    if stat.S_ISDIR(mode):
        return mode | stat.S_ISGID
    privileged = caller.uid == 0 or in_group(caller, parent.gid)
    if mode & stat.S_ISGID and mode & stat.S_IXGRP and not privileged:
        return mode & ~stat.S_ISGID
    return mode
