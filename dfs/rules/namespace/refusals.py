"""Errors with which operations refuse.

Their sentences are part of stored answers, and so of the replicated state. They must not depend on
the C library or locale of a master, so `os.strerror` cannot be used.
"""

import errno
import stat

from dfs.errors import IS_JUNCTION, Code, Failure
from dfs.messages.common import Refused
from dfs.rules.namespace.records import Inode

_REASONS = {
    errno.E2BIG: "value too large",
    errno.EACCES: "permission denied",
    errno.EBUSY: "busy",
    errno.EDQUOT: "quota exceeded",
    errno.EEXIST: "exists already",
    errno.EFBIG: "file too large",
    errno.EINVAL: "invalid argument",
    errno.EIO: "input/output error",
    errno.EISDIR: "is a directory",
    errno.EMLINK: "too many links",
    errno.ENAMETOOLONG: "name too long",
    errno.ENODATA: "no such attribute",
    errno.ENOENT: "no such file or directory",
    errno.ENOSPC: "no space left",
    errno.ENOTDIR: "not a directory",
    errno.ENOTEMPTY: "directory not empty",
    errno.EOPNOTSUPP: "not supported",
    errno.EOVERFLOW: "value too large",
    errno.EPERM: "operation not permitted",
    errno.ERANGE: "name out of range",
    errno.EREMOTE: "a volume of another shard, which this client cannot enter",
    errno.EROFS: "cannot be changed",
    errno.ESTALE: "not what was expected",
    errno.EXDEV: "counts against another quota",
}


def refusal(error_number: int, about: str, reason: str = "") -> Failure:
    """A file system error about something: `refusal(ENOENT, "name b'x' in inode 7")`."""
    return Failure(Code.ERRNO, f"{about}: {reason or _REASONS[error_number]}", errno=error_number)


def stays_mounted(about: str) -> Failure:
    """The error for removing or replacing a junction."""
    text = f"{about}: a volume of another shard: use `dfs volume remove`"
    return Failure(Code.ERRNO, text, errno=errno.EBUSY, detail=IS_JUNCTION)


def as_answer(failure: Failure) -> Refused:
    """The answer that carries the failure."""
    return Refused(int(failure.code), failure.errno, failure.message, failure.detail)


def check_expected(inode: Inode | None, expects: tuple[int, int] | None) -> None:
    """Raise ESTALE unless the inode still has the number and `data_version` that the caller has
    seen."""
    if expects is not None and (inode is None or (inode.number, inode.data_version) != expects):
        raise refusal(errno.ESTALE, "nothing" if inode is None else f"inode {inode.number}")


def check_regular(inode: Inode) -> None:
    """Raise EISDIR for a directory, and EINVAL for other inodes that are no regular files."""
    if stat.S_ISREG(inode.mode):
        return
    number = errno.EISDIR if stat.S_ISDIR(inode.mode) else errno.EINVAL
    raise refusal(number, f"inode {inode.number}")
