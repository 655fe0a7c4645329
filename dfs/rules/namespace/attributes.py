"""Operations on an inode's attributes: SetAttributes, SetBirthTimes and CommitWrite.

A new size may take several steps. The answer has the present size. If that is not the requested
one, the caller repeats the operation. Its other changes are made in the last step (`extents` has
the reason). The checks are those of Linux (setattr_prepare, vfs_truncate, vfs_utimes). The access
time after a read is reported separately (`messages.metadata.ReportAccess`).
"""

import errno
import stat

from dfs.layout import FILE_MAX_BYTES, ROOT_INODE
from dfs.messages.common import Attributes, Credentials, Done
from dfs.messages.operations import CommitWrite, SetAttributes, SetBirthTimes
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace import acls, extents, flags, records
from dfs.rules.namespace.permissions import WRITE, bits_lost_by_change, in_group, may, owns
from dfs.rules.namespace.records import ID_END, TIME_MAX_NS, TIME_MIN_NS, Inode, key
from dfs.rules.namespace.refusals import check_regular, refusal
from dfs.rules.namespace.rows import Rows
from dfs.rules.namespace.tables import CONTENTS


def set_attributes(rows: Rows, operation: SetAttributes) -> Attributes:
    """chmod(2), chown(2), truncate(2) and utimensat(2) together. Either all is done, or nothing."""
    inode = rows.inode(operation.inode)
    _check_ranges(operation)
    _check_flags(inode, operation)
    _check_mode(inode, operation)
    _check_size(inode, operation)
    _check_owner(inode, operation)
    _check_times(inode, operation)
    if operation.size_bytes is not None and not _set_size(rows, inode, operation):
        return inode.attributes()
    _set_owner(inode, operation)
    _set_mode(inode, operation)
    _set_times(inode, operation, rows.now_ns)
    if operation.flags is not None:
        inode.flags = operation.flags | inode.flags & records.ODD_NAME
    if _changes(operation):
        inode.ctime_ns = rows.now_ns
        rows.changed(inode)
    return inode.attributes()


def set_birth_times(rows: Rows, operation: SetBirthTimes) -> Done:
    """See `SetBirthTimes`. That of the root identifies the cluster, and never changes."""
    top = rows.inode(operation.inode)
    for number, btime_ns in operation.times:
        inode = rows.inode(number)
        if number == ROOT_INODE or inode.quota != top.number or not 0 <= btime_ns <= inode.btime_ns:
            raise refusal(errno.EINVAL, f"birth time of inode {number}")
        inode.btime_ns = btime_ns
        rows.changed(inode)
    return Done()


def commit_write(rows: Rows, operation: CommitWrite) -> Done:
    """Make written data a part of the file.

    The masters also update the extents. That is not done here, because clients carry this out, too,
    and may not have the extents.
    """
    inode = rows.inode(operation.inode)
    check_regular(inode)
    if operation.end_bytes < 0 or len(operation.cuts) % 2:
        raise refusal(errno.EINVAL, f"commit of {operation.end_bytes} bytes to {inode.number}")
    if operation.end_bytes > FILE_MAX_BYTES:
        raise refusal(errno.EFBIG, f"commit of {operation.end_bytes} bytes to {inode.number}")
    check_time(operation.mtime_ns)
    check_time(operation.written_ns)
    extents.count_blocks(inode, operation.blocks)
    drop_contents(rows, inode)
    inode.size_bytes = max(inode.size_bytes, operation.end_bytes)
    written_ns = rows.now_ns if operation.written_ns is None else operation.written_ns
    ctime_ns = max(inode.ctime_ns, written_ns)
    data_changed(rows, inode, operation.caller, mtime_ns=operation.mtime_ns, ctime_ns=ctime_ns)
    return Done()


def data_changed(
    rows: Rows,
    inode: Inode,
    caller: Credentials,
    *,
    versions: int = 1,
    mtime_ns: int | None = None,
    ctime_ns: int | None = None,
) -> None:
    """Note a change of a file's data or size. Every operation that makes one calls this.

    That includes calls that Linux treats as a change although no byte differs, such as fallocate(2)
    of space that is allocated already. The file's version rises. Its times become those of the
    operation, unless others are given. If the caller is not uid 0,
    `permissions.bits_lost_by_change` says which set-id bits are cleared.
    """
    inode.data_version += versions
    inode.mtime_ns = rows.now_ns if mtime_ns is None else mtime_ns
    inode.ctime_ns = rows.now_ns if ctime_ns is None else ctime_ns
    if caller.uid != 0:
        inode.mode &= ~bits_lost_by_change(inode, caller)
    rows.changed(inode)


# -- checks


def _changes(operation: SetAttributes) -> bool:
    given = (
        operation.mode,
        operation.uid,
        operation.gid,
        operation.size_bytes,
        operation.atime_ns,
        operation.mtime_ns,
        operation.flags,
    )
    return operation.atime_now or operation.mtime_now or given.count(None) < len(given)


def _check_ranges(operation: SetAttributes) -> None:
    for owner in (operation.uid, operation.gid):
        if owner is not None and not 0 <= owner < ID_END:
            raise refusal(errno.EINVAL, f"owner {owner}")
    check_time(operation.atime_ns)
    check_time(operation.mtime_ns)
    if operation.size_bytes is not None and operation.size_bytes < 0:
        raise refusal(errno.EINVAL, f"size {operation.size_bytes}")


def check_time(time_ns: int | None) -> None:
    if time_ns is not None and not TIME_MIN_NS <= time_ns <= TIME_MAX_NS:
        raise refusal(errno.EINVAL, f"time {time_ns}")


def _check_flags(inode: Inode, operation: SetAttributes) -> None:
    """Refuse what the inode's flags forbid, and changes of flags by callers who may not
    make them."""
    new = operation.flags
    if new is None:
        if not inode.flags & flags.FIXED:
            return
        touch = SetAttributes(inode.number, operation.caller, atime_now=True, mtime_now=True)
        is_mild = operation == touch or operation.size_bytes is not None
        if _changes(operation):
            forbidding = flags.IMMUTABLE if is_mild else flags.FIXED
            flags.check(inode, forbidding, f"change of inode {inode.number}")
        return
    flags.check_not_junction(inode, inode.number)
    if new & ~flags.KNOWN or stat.S_ISLNK(inode.mode):
        raise refusal(errno.EOPNOTSUPP, f"flags {new:#x} of inode {inode.number}")
    privileged = (new ^ inode.flags) & flags.PRIVILEGED
    if not owns(inode, operation.caller) or (privileged and operation.caller.uid != 0):
        raise refusal(errno.EPERM, f"flags of inode {inode.number}")


def _check_mode(inode: Inode, operation: SetAttributes) -> None:
    if operation.mode is None:
        return
    if stat.S_ISLNK(inode.mode):
        raise refusal(errno.EOPNOTSUPP, f"chmod of symlink {inode.number}")
    if not owns(inode, operation.caller):
        raise refusal(errno.EPERM, f"chmod of inode {inode.number}")


def _check_size(inode: Inode, operation: SetAttributes) -> None:
    size = operation.size_bytes
    if size is None:
        return
    check_regular(inode)
    if not operation.through_handle and not may(inode, operation.caller, WRITE):
        raise refusal(errno.EACCES, f"truncate of inode {inode.number}")
    if not operation.grow_only:  # fallocate(2) may extend an append-only file, truncate(2) may not
        flags.check(inode, flags.APPEND, f"truncate of inode {inode.number}")
    if size > FILE_MAX_BYTES:
        raise refusal(errno.EFBIG, f"inode {inode.number}, size {size}")


def _check_owner(inode: Inode, operation: SetAttributes) -> None:
    """Refuse a new owner or group.

    The owner may keep the owner as it is, and may give the file to one of their groups.
    """
    caller, uid, gid = operation.caller, operation.uid, operation.gid
    if caller.uid == 0 or (uid is None and gid is None):
        return
    allowed = caller.uid == inode.uid and uid in (None, inode.uid)
    if allowed and gid is not None:
        allowed = gid == inode.gid or in_group(caller, gid)
    if not allowed:
        raise refusal(errno.EPERM, f"chown of inode {inode.number}")


def _check_times(inode: Inode, operation: SetAttributes) -> None:
    """Refuse new times. The owner may set any time.

    Callers with write permission may set both times to the present.
    """
    if owns(inode, operation.caller):
        return
    if operation.atime_ns is not None or operation.mtime_ns is not None:
        raise refusal(errno.EPERM, f"times of inode {inode.number}")
    if operation.size_bytes is not None:
        return  # a truncate sets the mtime by itself
    if operation.atime_now != operation.mtime_now:
        raise refusal(errno.EPERM, f"times of inode {inode.number}")
    if operation.atime_now and not may(inode, operation.caller, WRITE):
        raise refusal(errno.EACCES, f"times of inode {inode.number}")


# -- changes


def _set_size(rows: Rows, inode: Inode, operation: SetAttributes) -> bool:
    """Set the size. Returns False if that needs more steps."""
    wanted = size = operation.size_bytes or 0
    # Clients that know the file's chunks have to learn that some are gone, whatever the size.
    drops = extents.has_more(inode) or bool(inode.contents and inode.extents)
    if inode.contents and not extents.drop_all(rows, inode):
        return False
    if operation.grow_only and size <= inode.size_bytes:
        return True
    grows = size > inode.size_bytes
    if inode.contents:
        _truncate_contents(rows, inode, size)
    elif size < inode.size_bytes or (size == inode.size_bytes and drops):
        size = extents.shorten(rows, inode, size)
    elif grows and not operation.keep_tail and not extents.clear_beyond_end(rows, inode):
        return False
    is_other = size != inode.size_bytes or drops
    inode.size_bytes = size
    data_changed(rows, inode, operation.caller, versions=int(is_other))
    return size == wanted


def _truncate_contents(rows: Rows, inode: Inode, size_bytes: int) -> None:
    """Truncate the bytes of a small file to that size."""
    stored = rows.get(CONTENTS, key(inode.number))
    data = b"" if stored is None else records.decode_contents(stored)[0]
    if len(data) > size_bytes:
        data = data[:size_bytes]
        row = records.encode_contents(data, checksum(data))
        rows.put(CONTENTS, key(inode.number), row)


def drop_contents(rows: Rows, inode: Inode) -> None:
    """Remove the bytes of a small file. From now on its data is in chunks, or there is none."""
    if inode.contents:
        rows.delete(CONTENTS, key(inode.number))
        inode.contents = 0


def _set_owner(inode: Inode, operation: SetAttributes) -> None:
    if operation.uid is None and operation.gid is None:
        return
    if not stat.S_ISDIR(inode.mode):
        inode.mode &= ~bits_lost_by_change(inode, operation.caller)
    inode.uid = inode.uid if operation.uid is None else operation.uid
    inode.gid = inode.gid if operation.gid is None else operation.gid


def _set_mode(inode: Inode, operation: SetAttributes) -> None:
    if operation.mode is None:
        return
    mode = operation.mode & 0o7777
    if operation.caller.uid != 0 and not in_group(operation.caller, inode.gid):
        mode &= ~stat.S_ISGID
    inode.mode = stat.S_IFMT(inode.mode) | mode
    if inode.acl:
        inode.acl = acls.with_mode(inode.acl, mode)


def _set_times(inode: Inode, operation: SetAttributes, now_ns: int) -> None:
    if operation.atime_ns is not None:
        inode.atime_ns = operation.atime_ns
    elif operation.atime_now:
        inode.atime_ns = now_ns
    if operation.mtime_ns is not None:
        inode.mtime_ns = operation.mtime_ns
    elif operation.mtime_now:
        inode.mtime_ns = now_ns
