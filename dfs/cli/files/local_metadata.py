"""Reads and applies what a copy keeps (`dfs.rules.namespace.copies`) on a local disk. It may block.

The data matters more: what a file system refuses is named, and the copy is made without it.
"""

import errno
import os
import stat
from contextlib import suppress

from dfs.cli.output import fall_short
from dfs.errors import quoted
from dfs.library.sides import Node, unless_refused
from dfs.rules.namespace import acls
from dfs.rules.namespace.copies import Metadata, Policy, no_acls, without_acl

HAS_XATTRS = hasattr(os, "getxattr")


def read_xattrs(node: Node, policy: Policy) -> dict[bytes, bytes]:
    if not HAS_XATTRS or stat.S_ISLNK(node.mode):
        return {}
    found = no_acls(node.mode, policy)
    with unless_refused():
        for name in map(os.fsencode, os.listxattr(node.path)):
            if name.startswith(policy.xattrs):
                with unless_refused():
                    found[name] = os.getxattr(node.path, name)
    return found


def apply_permissions(path: bytes, like: Node) -> None:
    """Set owner and group as far as that is allowed, the extended attributes, and the mode."""
    wanted = _give(path, like.metadata)
    if stat.S_ISLNK(like.mode):
        return
    mode = wanted.mode
    # ACLs come last, since they may make the copy read-only.
    for name in sorted(wanted.xattrs, key=lambda name: name in acls.NAMES):
        value = wanted.xattrs[name]
        if not set_xattr(path, name, value, original=like.path) and name == acls.ACCESS:
            mode = without_acl(mode, value)
    os.chmod(path, stat.S_IMODE(mode))


def _give(path: bytes, original: Metadata) -> Metadata:
    if not hasattr(os, "chown"):
        return original
    with suppress(PermissionError):
        os.chown(path, original.uid, original.gid, follow_symlinks=False)
        return original
    with suppress(PermissionError):
        os.chown(path, -1, original.gid, follow_symlinks=False)
    status = os.lstat(path)
    return original.owned_by(status.st_uid, status.st_gid)


def set_xattr(path: bytes, name: bytes, value: bytes, *, original: bytes) -> bool:
    """Returns whether the copy has it now. An empty ACL is removed."""
    if name in acls.NAMES and not value:
        if HAS_XATTRS:
            with unless_refused():
                os.removexattr(path, name)
        return True
    try:
        if not HAS_XATTRS:
            raise OSError(errno.ENOTSUP, "this system has no extended attributes")
        os.setxattr(path, name, value)
    except OSError as error:
        fall_short(f"the copy of {quoted(original)} lacks {quoted(name)}: {error.strerror}")
        return False
    return True
