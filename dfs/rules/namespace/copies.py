"""What a copy keeps of its original besides the data. Pure.

Every way to copy or move names one `Policy`. `dfs.files.metadata` applies it in the cluster, and
`dfs.cli.files.local_metadata` on a local disk.

Invariant: a copy that keeps permissions gives no group more than the original did. The group bits
of a file with an ACL are its mask, so the mode is never copied without the ACL.
"""

import stat
from collections.abc import Mapping
from typing import NamedTuple

from dfs.rules.namespace import acls


class Policy(NamedTuple):
    """`xattrs` are the prefixes of the extended attributes that are kept.

    `permissions`: also mode and hard links, and owner and group as far as the user may give them.
    """

    xattrs: tuple[bytes, ...]
    permissions: bool = False
    set_id: bool = False


# These protect what is in a directory: from plain names, and from the search index.
MARKS = (b"user.dfs.encrypted", b"user.dfs.search")

BARE = Policy(MARKS)  # the file commands without -p
DUPLICATED = Policy((b"user.",))  # a copy in the browser or the library
MOVED = Policy((b"user.", *acls.NAMES), permissions=True)  # a move that cannot be a rename
PRESERVED = MOVED._replace(set_id=True)  # -p, and restoring from a snapshot


class Metadata(NamedTuple):
    """An ACL of b"" in `xattrs` is removed from the copy. One that is not named is left alone."""

    mode: int
    uid: int
    gid: int
    atime_ns: int
    mtime_ns: int
    xattrs: Mapping[bytes, bytes]

    def owned_by(self, uid: int, gid: int) -> Metadata:
        """Return what a copy with that owner and group may have."""
        mode, xattrs = self.mode, dict(self.xattrs)
        if (uid, gid) != (self.uid, self.gid):
            mode = without_set_id(mode)
        if gid != self.gid:
            for name in acls.NAMES:
                if xattrs.get(name):
                    xattrs[name] = acl_for_another_group(xattrs[name])
            mode &= ~stat.S_ISGID
            mode = mode if xattrs.get(acls.ACCESS) else for_another_group(mode)
        return self._replace(mode=mode, uid=uid, gid=gid, xattrs=xattrs)


def no_acls(mode: int, policy: Policy) -> dict[bytes, bytes]:
    """Return the `xattrs` of an original that has none: its copy must not inherit an ACL."""
    if not policy.permissions or stat.S_ISLNK(mode):
        return {}
    return dict.fromkeys(acls.NAMES if stat.S_ISDIR(mode) else (acls.ACCESS,), b"")


def without_set_id(mode: int) -> int:
    """A directory keeps its setgid bit, which gives nobody any rights."""
    return mode if stat.S_ISDIR(mode) else mode & ~(stat.S_ISUID | stat.S_ISGID)


def without_acl(mode: int, acl: bytes) -> int:
    """Return the mode for a copy that lacks the ACL. The group gets its entry, not the mask."""
    for entry in acls.parse(acl):
        if entry.tag == acls.GROUP_OWNER:
            return mode & (~stat.S_IRWXG | entry.permissions << 3)
    return mode


def may_keep_mask(acl: bytes, default: bytes) -> bool:
    """Whether a copy that gets its directory's default ACL may start from the original's mask.

    A file that only named users may read must not become readable for anybody else.
    """
    if not default or acls.is_a_mode(acls.parse(default)):
        return False  # the copy will have no mask
    readers = _readers(acl)
    is_for_named_users = all(tag == acls.USER for tag, _ in readers)
    return not is_for_named_users or _readers(default) <= readers


def _readers(acl: bytes) -> set[tuple[int, int]]:
    """Return tag and id of the entries that allow reading, other than the owner's."""
    entries = (one for one in acls.parse(acl) if one.tag not in (acls.OWNER, acls.MASK))
    return {(one.tag, one.id) for one in entries if one.permissions & stat.S_IROTH}


def with_group_write(mode: int) -> int:
    """Undo the umask for a group that may read. A read-only file stays so."""
    return mode | stat.S_IWGRP if mode & stat.S_IRGRP and mode & stat.S_IWUSR else mode


def for_another_group(mode: int) -> int:
    """Return a mode in which the group may do no more than all others."""
    return mode & (~stat.S_IRWXG | (mode & stat.S_IRWXO) << 3)


def acl_for_another_group(acl: bytes) -> bytes:
    """Return an ACL in which the owning group may do no more than all others."""
    entries = acls.parse(acl)
    others = acls.mode_of(entries) & stat.S_IRWXO
    return acls.pack(
        tuple(
            one._replace(permissions=one.permissions & others)
            if one.tag == acls.GROUP_OWNER
            else one
            for one in entries
        )
    )
