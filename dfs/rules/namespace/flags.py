"""Flags of inodes, as chattr(1) sets them (FS_*_FL in linux/fs.h), and what they forbid.

They hold for all users, including uid 0: a user who may set a flag can clear it first. A file that
is already open for writing when a flag is set can still be written, as far as this depends on the
masters.
"""

import errno
from typing import Protocol

from dfs.rules.namespace.refusals import refusal

IMMUTABLE, APPEND = 0x10, 0x20
NO_DUMP, NO_ATIME = 0x40, 0x80
JUNCTION = 0x4000_0000  # no flag of chattr(1): `dfs.rules.namespace.junctions`
STAND_IN = 0x2000_0000  # never stored: `dfs.client.shards.crossings`
# 0x1000_0000 is `dfs.rules.namespace.records.ODD_NAME`.
KNOWN = IMMUTABLE | APPEND | NO_DUMP | NO_ATIME
PRIVILEGED = IMMUTABLE | APPEND  # CAP_LINUX_IMMUTABLE
FIXED = IMMUTABLE | APPEND  # neither lets names or attributes change


class Flagged(Protocol):
    """Anything with flags: `Inode` and `Attributes`."""

    @property
    def flags(self) -> int: ...


def check(subject: Flagged, forbidding: int, about: str) -> None:
    """Raise EPERM if the inode has one of these flags."""
    if subject.flags & forbidding:
        raise refusal(errno.EPERM, f"{about}: it is {describe(subject.flags & forbidding)}")


def check_not_junction(subject: Flagged, inode: int) -> None:
    """Raise EREMOTE for a junction, whose names are not here."""
    if subject.flags & JUNCTION:
        raise refusal(errno.EREMOTE, f"directory {inode}")


def describe(flags: int) -> str:
    """Names a flag in error messages."""
    return "immutable" if flags & IMMUTABLE else "append-only"


def check_open(subject: Flagged, inode: int, *, write: bool, append: bool, cut: bool) -> None:
    """Check an open(2) against the inode's flags. Raises EPERM."""
    if write or cut:
        check(subject, IMMUTABLE, f"inode {inode}")
    if (write and not append) or cut:
        check(subject, APPEND, f"inode {inode}")
