"""Extended attributes: permissions, and the operations that change them.

The namespaces are those of xattr(7):
- user: on regular files and directories, with the permissions of the file's mode.
- trusted: only for uid 0, and invisible to others.
- security: visible to all, changed by uid 0.
- system: only the ACLs, which are part of the inode's own row.

A name has at most 255 bytes, and a value 64 KiB. An inode has at most 64 KiB of names (as much as
listxattr(2) can return) and 1 MiB of values; more fail with ENOSPC.
"""

import errno
import stat

from dfs.layout import XATTR_NAME_MAX_BYTES, XATTR_VALUE_MAX_BYTES
from dfs.messages.common import Credentials, Done
from dfs.messages.operations import RemoveXattr, SetXattr, XattrFlags
from dfs.rules.namespace import acls, flags, records
from dfs.rules.namespace import tables as names
from dfs.rules.namespace.permissions import READ, WRITE, in_group, may, owns
from dfs.rules.namespace.records import Inode, key
from dfs.rules.namespace.refusals import refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import Readable

NAMES_MAX_BYTES = 64 * 1024
VALUES_MAX_BYTES = 1024 * 1024
USER, TRUSTED, SECURITY = b"user.", b"trusted.", b"security."
_BEYOND_MODE = (TRUSTED, SECURITY, b"system.")
_KNOWN_FLAGS = int(XattrFlags.CREATE | XattrFlags.REPLACE)  # an int, so that ~ is the complement


def set_xattr(rows: Rows, operation: SetXattr) -> Done:
    """setxattr(2)."""
    name, value, how = operation.name, operation.value, operation.flags
    if how & ~_KNOWN_FLAGS:
        raise refusal(errno.EINVAL, f"setxattr flags {how}")
    check_name_length(name)
    if len(value) > XATTR_VALUE_MAX_BYTES:
        raise refusal(errno.E2BIG, f"attribute {name!r} of {len(value)} bytes")
    inode = rows.inode(operation.inode)
    if name in acls.NAMES:
        return _set_acl(rows, inode, name, value, operation.caller)
    check_may_write(inode, name, operation.caller)
    old = find(rows, inode, name)
    if operation.expects is not None and operation.expects != (old or b""):
        raise refusal(errno.ESTALE, f"attribute {name!r} of inode {inode.number}")
    if old is not None and how & XattrFlags.CREATE:
        raise refusal(errno.EEXIST, f"attribute {name!r} of inode {inode.number}")
    if old is None and how & XattrFlags.REPLACE:
        raise refusal(errno.ENODATA, f"attribute {name!r} of inode {inode.number}")
    if old == value:
        return Done()  # nothing has changed, so ctime stays, as on ext4
    names_bytes, values_bytes = _sizes_after(inode, name, old, value)
    if names_bytes > NAMES_MAX_BYTES or values_bytes > VALUES_MAX_BYTES:
        raise refusal(errno.ENOSPC, f"attributes of inode {inode.number}")
    rows.put(names.XATTRS, key(inode.number) + name, records.encode_blob(value))
    _account(rows, inode, names_bytes, values_bytes)
    return Done()


def remove_xattr(rows: Rows, operation: RemoveXattr) -> Done:
    """removexattr(2)."""
    name = operation.name
    check_name_length(name)
    inode = rows.inode(operation.inode)
    if name in acls.NAMES:
        return _set_acl(rows, inode, name, b"", operation.caller)
    check_may_write(inode, name, operation.caller)
    return remove_unchecked(rows, inode, name)


def remove_unchecked(rows: Rows, inode: Inode, name: bytes) -> Done:
    old = find(rows, inode, name)
    if old is None:
        raise refusal(errno.ENODATA, f"attribute {name!r} of inode {inode.number}")
    rows.delete(names.XATTRS, key(inode.number) + name)
    _account(rows, inode, *_sizes_after(inode, name, old, None))
    return Done()


def _set_acl(rows: Rows, inode: Inode, name: bytes, value: bytes, caller: Credentials) -> Done:
    """Set an ACL; b"" removes it. If the mode can express it, only the mode changes."""
    entries = acls.parse(value)
    _check_acl(inode, name, entries, caller)
    packed = acls.pack(entries) if entries else b""
    before = inode.mode, inode.acl, inode.default_acl
    if name == acls.DEFAULT:
        inode.default_acl = packed
    else:
        inode.acl = b"" if not entries or acls.is_a_mode(entries) else packed
        if entries:
            inode.mode = inode.mode & ~0o777 | acls.mode_of(entries)
            if caller.uid != 0 and not in_group(caller, inode.gid):
                inode.mode &= ~stat.S_ISGID
    if before != (inode.mode, inode.acl, inode.default_acl):
        inode.ctime_ns = rows.now_ns
        rows.changed(inode)
    return Done()


def _check_acl(inode: Inode, name: bytes, entries: acls.Entries, caller: Credentials) -> None:
    """Check a new ACL, like vfs_set_acl() and set_posix_acl() of Linux."""
    about = f"ACL of inode {inode.number}"
    flags.check(inode, flags.FIXED, about)
    if stat.S_ISLNK(inode.mode):
        raise refusal(errno.EOPNOTSUPP, about)
    if name == acls.DEFAULT and not stat.S_ISDIR(inode.mode):
        if entries:
            raise refusal(errno.EACCES, f"{about}: only directories have a default")
        return
    if not owns(inode, caller):
        raise refusal(errno.EPERM, about)
    if entries and not acls.is_valid(entries):
        raise refusal(errno.EINVAL, f"{about} makes no sense: {entries}")
    if len(entries) > acls.MAX_ENTRIES:
        raise refusal(errno.ENOSPC, f"{about}: {len(entries)} entries")


def _sizes_after(
    inode: Inode, name: bytes, old: bytes | None, new: bytes | None
) -> tuple[int, int]:
    """(bytes of names, bytes of values) once the attribute has changed from `old` to `new`."""
    names_bytes = inode.xattr_names_bytes + (len(name) + 1) * ((old is None) - (new is None))
    values_bytes = inode.xattr_values_bytes + len(new or b"") - len(old or b"")
    return names_bytes, values_bytes


def _account(rows: Rows, inode: Inode, names_bytes: int, values_bytes: int) -> None:
    inode.xattr_names_bytes, inode.xattr_values_bytes = names_bytes, values_bytes
    inode.ctime_ns = rows.now_ns
    rows.changed(inode)


def free_some(rows: Rows, inode: Inode, limit: int) -> int:
    """Drop up to `limit` attributes of an inode that nobody can reach. Returns how many."""
    if not inode.xattr_names_bytes or not limit:
        return 0
    found = []
    for name_key, value in rows.scan(names.XATTRS, *records.range_of(inode.number)):
        found.append((name_key, records.decode_blob(value)))
        if len(found) == limit:
            break
    for name_key, old in found:
        rows.delete(names.XATTRS, name_key)
        _account(rows, inode, *_sizes_after(inode, name_key[8:], old, None))
    return len(found)


# -- shared with the queries


def check_name_length(name: bytes) -> None:
    """Raise ERANGE for a bad name, as the system calls do."""
    if not 0 < len(name) <= XATTR_NAME_MAX_BYTES or b"\0" in name:
        raise refusal(errno.ERANGE, f"attribute name of {len(name)} bytes")


def find(tables: Readable | Rows, inode: Inode, name: bytes) -> bytes | None:
    """The value of an attribute, or None."""
    if name in acls.NAMES:
        return (inode.acl if name == acls.ACCESS else inode.default_acl) or None
    if not inode.xattr_names_bytes:
        return None
    stored = tables.get(names.XATTRS, key(inode.number) + name)
    return None if stored is None else records.decode_blob(stored)


def check_may_write(inode: Inode, name: bytes, caller: Credentials) -> None:
    """Check that the caller may change the attribute. Raises EPERM, EACCES, EOPNOTSUPP, EINVAL."""
    flags.check(inode, flags.FIXED, f"attributes of inode {inode.number}")
    if name.startswith((TRUSTED, SECURITY)) and caller.uid != 0:
        raise refusal(errno.EPERM, f"attribute {name!r}")
    if name.startswith(USER):
        sticky = stat.S_ISDIR(inode.mode) and inode.mode & stat.S_ISVTX
        if not _takes_user(inode) or (sticky and not owns(inode, caller)):
            raise refusal(errno.EPERM, f"attribute {name!r} of inode {inode.number}")
    _check_access(inode, name, caller, WRITE)


def check_may_read(inode: Inode, name: bytes, caller: Credentials) -> None:
    """Check that the caller may read the attribute. Raises ENODATA, EACCES, EOPNOTSUPP, EINVAL."""
    if not is_visible(name, caller) or (name.startswith(USER) and not _takes_user(inode)):
        raise refusal(errno.ENODATA, f"attribute {name!r} of inode {inode.number}")
    if name in acls.NAMES and stat.S_ISLNK(inode.mode):
        raise refusal(errno.EOPNOTSUPP, f"attribute {name!r} of symlink {inode.number}")
    _check_access(inode, name, caller, READ)


def _takes_user(inode: Inode) -> bool:
    """Whether inodes of this kind have attributes in the user namespace."""
    return stat.S_ISREG(inode.mode) or stat.S_ISDIR(inode.mode)


def _check_access(inode: Inode, name: bytes, caller: Credentials, want: int) -> None:
    """Check the file's mode, except for trusted, security and system; then check the namespace."""
    if not name.startswith(_BEYOND_MODE) and not may(inode, caller, want):
        raise refusal(errno.EACCES, f"attribute {name!r} of inode {inode.number}")
    _check_namespace(name)


def is_visible(name: bytes, caller: Credentials) -> bool:
    """Whether the caller may know that the attribute exists."""
    return caller.uid == 0 or not name.startswith(TRUSTED)


def _check_namespace(name: bytes) -> None:
    """Raise an error unless the name has a known prefix and something after it."""
    if name in acls.NAMES:
        return
    for prefix in (USER, TRUSTED, SECURITY):
        if name == prefix:
            raise refusal(errno.EINVAL, f"attribute {name!r}")
        if name.startswith(prefix):
            return
    raise refusal(errno.EOPNOTSUPP, f"attribute {name!r}")
