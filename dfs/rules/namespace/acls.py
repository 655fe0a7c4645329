"""POSIX access control lists (acl(5)): what they allow, and what new files inherit.

A list is stored as the kernel packs it for extended attributes (linux/posix_acl_xattr.h), with
little-endian integers: u32 version, 2; then for each entry u16 tag, u16 permissions, u32 id.
Entries are in the order of their tags. Invariant: the mode and the list of an inode agree (owner,
mask or group, others). A list that says no more than a mode is not stored.
"""

import errno
import struct
from typing import NamedTuple

from dfs.errors import Failure

ACCESS, DEFAULT = b"system.posix_acl_access", b"system.posix_acl_default"
NAMES = (ACCESS, DEFAULT)
MAX_ENTRIES = 500  # about as many as ext4 takes
_VERSION = 2
_HEADER, _ENTRY = struct.Struct("<I"), struct.Struct("<HHI")
_NO_ID = 2**32 - 1

OWNER, USER, GROUP_OWNER, GROUP, MASK, OTHERS = 0x01, 0x02, 0x04, 0x08, 0x10, 0x20  # tags
_TAGS, _NAMED = (OWNER, USER, GROUP_OWNER, GROUP, MASK, OTHERS), (USER, GROUP)


class AclEntry(NamedTuple):
    """One entry of a list. The permissions are those of access(2)."""

    tag: int
    permissions: int
    id: int  # a user or group; meaningless for other tags


Entries = tuple[AclEntry, ...]


def parse(packed: bytes) -> Entries:
    """The entries of a packed list; () for an empty one.

    Raises EINVAL, or EOPNOTSUPP for another version.
    """
    if not packed:
        return ()
    if len(packed) < _HEADER.size or (len(packed) - _HEADER.size) % _ENTRY.size:
        raise _refusal(errno.EINVAL, f"an ACL of {len(packed)} bytes")
    if _HEADER.unpack_from(packed)[0] != _VERSION:
        raise _refusal(errno.EOPNOTSUPP, f"an ACL of version {_HEADER.unpack_from(packed)[0]}")
    entries = tuple(
        AclEntry(tag, permissions, number if tag in _NAMED else _NO_ID)
        for tag, permissions, number in _ENTRY.iter_unpack(packed[_HEADER.size :])
    )
    if any(entry.tag not in _TAGS for entry in entries):
        raise _refusal(errno.EINVAL, f"an ACL with unknown entries: {entries}")
    return entries


def _refusal(number: int, about: str) -> Failure:
    from dfs.rules.namespace.refusals import (
        refusal,  # it needs more than the small installation has
    )

    return refusal(number, about)


def is_valid(entries: Entries) -> bool:
    """Whether the list is complete.

    It needs one entry each for the owner, the owning group and others, and a mask if it names users
    or groups.
    """
    tags = [entry.tag for entry in entries]
    ones = [tag for tag in tags if tag not in _NAMED]
    is_named = any(tag in _NAMED for tag in tags)
    wanted = [OWNER, GROUP_OWNER, MASK, OTHERS], [OWNER, GROUP_OWNER, OTHERS]
    if ones != wanted[0] and (is_named or ones != wanted[1]):
        return False
    return (
        tags == sorted(tags)
        and all(entry.permissions <= 0o7 for entry in entries)
        and all(entry.id != _NO_ID for entry in entries if entry.tag in _NAMED)
    )


def pack(entries: Entries) -> bytes:
    return _HEADER.pack(_VERSION) + b"".join(_ENTRY.pack(*entry) for entry in entries)


def mode_of(entries: Entries) -> int:
    """The nine permission bits that go with the list."""
    found = {entry.tag: entry.permissions for entry in entries}
    return found[OWNER] << 6 | found.get(MASK, found[GROUP_OWNER]) << 3 | found[OTHERS]


def is_a_mode(entries: Entries) -> bool:
    """Whether permission bits can say the same."""
    return len(entries) == 3  # the three entries that every list has


def with_mode(packed: bytes, mode: int) -> bytes:
    """The list after a chmod(2)."""
    entries = parse(packed)
    has_mask = any(entry.tag == MASK for entry in entries)
    new = {OWNER: mode >> 6 & 7, MASK if has_mask else GROUP_OWNER: mode >> 3 & 7, OTHERS: mode & 7}
    changed = (
        AclEntry(entry.tag, new.get(entry.tag, entry.permissions), entry.id) for entry in entries
    )
    return pack(tuple(changed))


def inherited(default: bytes, mode: int) -> tuple[bytes, int]:
    """The access list and the mode of a new inode in a directory with this default list.

    The access list is b"" if the mode says the same. The requested mode can only remove
    permissions. The umask does not count.
    """
    allowed = mode_of(parse(default))
    mode &= ~0o777 | allowed
    packed = with_mode(default, mode)
    return (b"" if is_a_mode(parse(packed)) else packed), mode


def allows(packed: bytes, uid: int, gid: int, caller_uid: int, groups: set[int], want: int) -> bool:
    """Whether the list allows `want`, by the algorithm of acl(5). `uid` and `gid` own the file.

    As in Linux, the first entry that matches the user decides. Of the entries for groups, any may
    allow it.
    """
    entries = parse(packed)
    mask = next((entry.permissions for entry in entries if entry.tag == MASK), 0o7)
    in_a_group = False
    for tag, permissions, entry_id in entries:
        if tag == OWNER and caller_uid == uid:
            return permissions & want == want
        if tag == USER and caller_uid == entry_id:
            return permissions & mask & want == want
        if tag in (GROUP_OWNER, GROUP) and (gid if tag == GROUP_OWNER else entry_id) in groups:
            if permissions & want == want:
                return permissions & mask & want == want
            in_a_group = True
        if tag == OTHERS:
            return not in_a_group and permissions & want == want
    return False
