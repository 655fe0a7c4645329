"""Permission checks: the rules of `access(2)` as pure functions, for masters and clients.

uid 0 stands for all capabilities of Linux (CAP_DAC_OVERRIDE, CAP_FOWNER, CAP_CHOWN, CAP_FSETID,
CAP_MKNOD, CAP_SYS_ADMIN). The operations decide which permissions they need.
"""

import stat
from typing import Protocol

from dfs.messages.common import Credentials
from dfs.rules.namespace import acls

READ, WRITE, EXECUTE = 4, 2, 1  # as in access(2); EXECUTE on a directory allows to search it


class Owned(Protocol):
    """Anything with an owner and a mode: `Attributes`, or an `Inode` record."""

    @property
    def mode(self) -> int: ...
    @property
    def uid(self) -> int: ...
    @property
    def gid(self) -> int: ...
    @property
    def acl(self) -> bytes: ...


def may(subject: Owned, caller: Credentials, want: int) -> bool:
    """Whether the caller has all permissions in `want` (READ | WRITE | EXECUTE).

    Exactly one class of bits counts. If the owner's bits refuse the owner, the bits for others do
    not help. An ACL decides for everybody but the owner. uid 0 is refused only if it wants to
    execute a file that nobody may execute.
    """
    mode = subject.mode
    if caller.uid == 0:
        return not want & EXECUTE or stat.S_ISDIR(mode) or bool(mode & 0o111)
    if caller.uid == subject.uid:
        mode >>= 6
    elif subject.acl and mode & stat.S_IRWXG:  # without these bits the kernel ignores the list, too
        groups = {caller.gid, *caller.groups}
        return acls.allows(subject.acl, subject.uid, subject.gid, caller.uid, groups, want)
    elif in_group(caller, subject.gid):
        mode >>= 3
    return mode & want == want


def still_allows(later: Owned, caller: Credentials, want: int) -> bool:
    """Whether the permissions of another time let the caller into a file's past.

    They never keep out their owner, who could change them.
    """
    return owns(later, caller) or may(later, caller, want)


def in_group(caller: Credentials, gid: int) -> bool:
    """Whether the group is the caller's own or one of its supplementary groups."""
    return caller.gid == gid or gid in caller.groups


def owns(subject: Owned, caller: Credentials) -> bool:
    """Whether the caller may do what only the owner may do (chmod, setting times)."""
    return caller.uid in (0, subject.uid)


def sticky_forbids(directory: Owned, victim: Owned, caller: Credentials) -> bool:
    """Whether the directory's sticky bit keeps the caller from removing or renaming the victim."""
    if not directory.mode & stat.S_ISVTX or caller.uid == 0:
        return False
    return caller.uid not in (victim.uid, directory.uid)


def bits_lost_by_change(subject: Owned, caller: Credentials) -> int:
    """The mode bits that are cleared by a new owner, and by a write or truncate of others than uid
    0.

    setuid is always cleared. setgid is cleared if the group may execute the file, or if the caller
    is not in the group. Otherwise it stays, as in Linux.
    """
    lost = subject.mode & stat.S_ISUID
    if subject.mode & stat.S_ISGID and (
        subject.mode & stat.S_IXGRP or not (caller.uid == 0 or in_group(caller, subject.gid))
    ):
        lost |= stat.S_ISGID
    return lost
