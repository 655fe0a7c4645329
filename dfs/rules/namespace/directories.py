"""Directories as the operations see them: searching, and adding and removing entries.

Owns `dentries` and `dirindex`, which always change together. Also owns the directory's count of
entries, its times and its cookie counter. Each function costs the same for any size of the
directory.
"""

import errno
import stat
from typing import NamedTuple

from dfs.layout import NAME_MAX_BYTES
from dfs.messages.common import Credentials
from dfs.rules.namespace import flags, records
from dfs.rules.namespace import tables as names
from dfs.rules.namespace.permissions import EXECUTE, WRITE, may, sticky_forbids
from dfs.rules.namespace.records import Inode, key, key2
from dfs.rules.namespace.refusals import refusal, stays_mounted
from dfs.rules.namespace.rows import Rows

DOTS = (b".", b"..")
_SLASH = ord("/")  # `in` finds a number in bytes ten times as fast as it finds bytes


class DirectoryEntry(NamedTuple):
    """A name in a directory."""

    name: bytes
    inode: int
    cookie: int


# -- looking


def enter(rows: Rows, number: int, caller: Credentials) -> Inode:
    """The directory, if the caller may search it. Raises ENOENT, ENOTDIR, EACCES."""
    directory = rows.inode(number)
    if not stat.S_ISDIR(directory.mode):
        raise refusal(errno.ENOTDIR, f"inode {number}")
    if not may(directory, caller, EXECUTE):
        raise refusal(errno.EACCES, f"search of directory {number}")
    if directory.flags:
        flags.check_not_junction(directory, number)
    return directory


def check_name(name: bytes) -> None:
    """Raise ENOENT for an empty name, ENAMETOOLONG, or EINVAL if it contains a slash or NUL."""
    if not name:
        raise refusal(errno.ENOENT, "the empty name")
    if len(name) > NAME_MAX_BYTES:
        raise refusal(errno.ENAMETOOLONG, f"name of {len(name)} bytes")
    if _SLASH in name or 0 in name:
        raise refusal(errno.EINVAL, f"name {name!r}")


def find_entry(rows: Rows, directory: Inode, name: bytes) -> DirectoryEntry | None:
    """The entry of that name (not `.` or `..`), or None. Raises errors like `check_name`."""
    check_name(name)
    stored = rows.get(names.DENTRIES, key(directory.number) + name)
    return None if stored is None else DirectoryEntry(name, *records.decode_entry(stored))


def require_entry(rows: Rows, directory: Inode, name: bytes) -> DirectoryEntry:
    """The entry of that name. Raises ENOENT, and errors like `check_name`."""
    entry = find_entry(rows, directory, name)
    if entry is None:
        raise refusal(errno.ENOENT, f"name {name!r} in directory {directory.number}")
    return entry


# -- permissions


def check_may_add(directory: Inode, caller: Credentials) -> None:
    """Raise ENOENT for a removed directory, EPERM for an immutable one, or EACCES."""
    if directory.nlink == 0:
        raise refusal(errno.ENOENT, f"directory {directory.number} was removed")
    if directory.flags:
        flags.check(directory, flags.IMMUTABLE, f"change of directory {directory.number}")
    if not may(directory, caller, WRITE | EXECUTE):
        raise refusal(errno.EACCES, f"change of directory {directory.number}")


def check_may_remove(
    directory: Inode, victim: Inode, caller: Credentials, *, tree: bool, moves: bool = False
) -> None:
    """Check that the caller may remove the victim's name, like may_delete() of Linux.

    With `tree` a directory is expected. `moves`: it gets another name. Raises EACCES, EPERM,
    ENOTDIR, EISDIR, and EBUSY for a junction.
    """
    if directory.flags:
        flags.check(directory, flags.IMMUTABLE, f"change of directory {directory.number}")
    if not may(directory, caller, WRITE | EXECUTE):
        raise refusal(errno.EACCES, f"change of directory {directory.number}")
    if directory.flags or victim.flags:
        flags.check(directory, flags.APPEND, f"removal from directory {directory.number}")
        if not victim.flags & flags.JUNCTION:
            flags.check(victim, flags.FIXED, f"removal of inode {victim.number}")
        elif tree and not moves:
            raise stays_mounted(f"volume {victim.rdev}")
    if sticky_forbids(directory, victim, caller):
        raise refusal(errno.EPERM, f"inode {victim.number} in sticky directory {directory.number}")
    if tree and not stat.S_ISDIR(victim.mode):
        raise refusal(errno.ENOTDIR, f"inode {victim.number}")
    if not tree and stat.S_ISDIR(victim.mode):
        raise refusal(errno.EISDIR, f"inode {victim.number}")


# -- changing


def add_entry(rows: Rows, directory: Inode, name: bytes, inode: Inode) -> None:
    """Add a name for the inode. The caller changes the link count."""
    cookie = directory.next_cookie
    directory.next_cookie = cookie + 1
    directory.entries += 1
    _put(rows, directory.number, DirectoryEntry(name, inode.number, cookie))
    stamp(rows, directory)


def point_entry(rows: Rows, directory: Inode, entry: DirectoryEntry, inode: Inode) -> None:
    """Have the name lead to another inode. It keeps its cookie, so listings contain it once."""
    _put(rows, directory.number, DirectoryEntry(entry.name, inode.number, entry.cookie))
    stamp(rows, directory)


def remove_entry(rows: Rows, directory: Inode, entry: DirectoryEntry) -> None:
    """Remove a name. The caller changes the link count."""
    rows.delete(names.DENTRIES, key(directory.number) + entry.name)
    rows.delete(names.DIRINDEX, key2(directory.number, entry.cookie))
    directory.entries -= 1
    stamp(rows, directory)


def stamp(rows: Rows, directory: Inode) -> None:
    """Set the times of a directory whose entries have changed."""
    directory.mtime_ns = directory.ctime_ns = rows.now_ns
    rows.changed(directory)


def _put(rows: Rows, parent: int, entry: DirectoryEntry) -> None:
    rows.put(
        names.DENTRIES,
        key(parent) + entry.name,
        records.encode_entry(entry.inode, entry.cookie),
    )
    rows.put(
        names.DIRINDEX,
        key2(parent, entry.cookie),
        records.encode_index(entry.inode, entry.name),
    )
