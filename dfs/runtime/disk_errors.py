"""What the errno of a call on a disk means. This is the only place that classifies them.

A disk has more errors than EIO. The block layer has its own (`blk_errors` in block/blk-core.c),
which reach a caller through O_DIRECT and through syncs, and each file system adds some.

Invariants:
- An errno that is not listed counts as `Cause.IO_ERROR`, like EIO.
- Only ENOENT and ENOTDIR prove that a file is absent.
- The errno of a failed sync does not matter: the data may be lost (`failed_sync`).
- Nor does that of a failed close: unsynced changes may be lost (`failed_close`), and nothing else.

What follows from a cause is up to the caller.
"""

import errno
from enum import Enum, auto

# ENOSPC also means that no inode is left. These are the words for that, in logs and in status.
NO_INODES = "no free inodes"
INODES_REMEDY = "remove other files from that file system, or give it more inodes (see `df -i`)"


class Cause(Enum):
    SHORTAGE = auto()  # the process or the kernel lacks a resource; the same call may work later
    NO_SPACE = auto()
    REFUSED = auto()  # because of this file's name, kind or permissions, or the arguments
    DISK_FAILED = auto()  # the device or the file system as a whole
    # ENODATA (medium error), EILSEQ (integrity check), EBADMSG (checksum of the file system),
    # ETIMEDOUT, ETIME, ENOLINK (transport), EREMOTEIO (target), EBADE (reservation), and so on.
    IO_ERROR = auto()


# By name, since the sync client also runs on systems that lack some of them.
_NAMES = {
    Cause.SHORTAGE: "EMFILE ENFILE ENOMEM ENOBUFS ENOLCK EAGAIN EBUSY EINTR",
    Cause.NO_SPACE: "ENOSPC EDQUOT EFBIG",
    Cause.REFUSED: (
        "ENOENT ENOTDIR EISDIR EEXIST ENOTEMPTY ELOOP ENAMETOOLONG EMLINK EXDEV "
        "EACCES EPERM ETXTBSY EBADF EINVAL"
    ),
    Cause.DISK_FAILED: "EROFS EUCLEAN ESHUTDOWN ENODEV ENXIO ENOMEDIUM ESTALE ENOTCONN ENOKEY",
}
_CAUSES: dict[int | None, Cause] = {
    getattr(errno, name): cause
    for cause, names in _NAMES.items()
    for name in names.split()
    if hasattr(errno, name)
}


def cause_of(error: OSError) -> Cause:
    return _CAUSES.get(error.errno, Cause.IO_ERROR)


def is_shortage(error: OSError) -> bool:
    """Whether the error says nothing about the disk or the file."""
    return cause_of(error) is Cause.SHORTAGE


def is_unreadable(error: OSError) -> bool:
    """Whether a read of an open file has failed because of that range, as at a bad sector."""
    is_closed = error.errno == errno.EBADF
    return not is_closed and cause_of(error) not in (Cause.SHORTAGE, Cause.DISK_FAILED)


def failed_sync(error: OSError) -> OSError:
    """Turn any error of a sync into EIO, so that nobody takes it for one that passes.

    The kernel reports the error once, and then takes the pages for clean. So the next sync would
    succeed: see fsync(2), and "Can Applications Recover from fsync Failures?" (Rebello et al.,
    2020).
    """
    return OSError(errno.EIO, f"a sync failed: {error.strerror or error}")


def failed_close(error: OSError) -> OSError:
    """The same for closing a file with unsynced changes.

    NFS and FUSE write them out then, and a later sync through a new descriptor would succeed.
    """
    return OSError(errno.EIO, f"closing a changed file failed: {error.strerror or error}")
