"""Keeps plain names out of end-to-end encrypted folders (E6), from level 22 on.

Only the top of such a folder has the mark, and the directories below it have encrypted names. A
directory whose own name looks encrypted has the flag `ODD_NAME`. So the rule climbs only through
those, and for all others it reads no other inode: a client needs no lease on what lies above.

The flag follows from the name alone, so it is right in every copy of a tree. Directories that got
their names before level 22 get it from the leader, which renames them to the same name.
"""

import errno
import re
import stat

from dfs.rules.namespace import xattrs
from dfs.rules.namespace.encrypted_names import MARK, looks_encrypted
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.records import ODD_NAME, Inode
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rows import Rows

_SHORTEST_BYTES = 22
_DIGEST = re.compile(rb"[0-9a-f]+")
_OWN = b"gocryptfs."  # begins its configuration, and its names for long ones
_OF_RSYNC = re.compile(rb"\.(.+)\.\w{6}")  # while it copies a file
_REASON = "it is an encrypted folder, which takes no unencrypted files: name it as crypt://NAME"


def check_name(rows: Rows, directory: Inode, name: bytes) -> None:
    """Raise EPERM if an encrypted folder would get a plain name."""
    if not (directory.xattr_names_bytes or directory.flags) or not rows.refuses_plain_names:
        return
    copied = _OF_RSYNC.fullmatch(name)
    own = copied[1] if copied else name
    if looks_encrypted(own) or own.startswith((_OWN, HIDDEN)):
        return
    if _is_in_encrypted(rows, directory):
        raise refusal(errno.EPERM, f"directory {directory.number}", _REASON)


def note_name(rows: Rows, inode: Inode, name: bytes) -> None:
    """Call this when an inode gets a name."""
    if not stat.S_ISDIR(inode.mode) or not rows.flags_odd_names:
        return
    if _is_odd(name) != bool(inode.flags & ODD_NAME):
        inode.flags ^= ODD_NAME
        rows.changed(inode)


def _is_odd(name: bytes) -> bool:
    """Many programs name directories by a SHA-256, which in practice no key does."""
    if len(name) < _SHORTEST_BYTES or _DIGEST.fullmatch(name):
        return False
    return looks_encrypted(name) or name.startswith(_OWN)


def _is_in_encrypted(rows: Rows, directory: Inode) -> bool:
    at: Inode | None = directory
    while at is not None:
        if at.xattr_names_bytes > len(MARK) and xattrs.find(rows, at, MARK) is not None:
            return True
        climbs = at.flags & ODD_NAME and at.parent != at.number
        at = rows.find_inode(at.parent) if climbs else None
    return False
