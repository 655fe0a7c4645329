"""Renames that never replace, exchanges, and syncing a whole file system, where the system can.

Paths are relative to directory descriptors, or absolute if these are None.
"""

import ctypes
import errno
import os
import sys
from typing import NamedTuple

_UNSUPPORTED = errno.EINVAL, errno.ENOSYS, errno.ENOTSUP, errno.EOPNOTSUPP
_LIBC = None if sys.platform == "win32" else ctypes.CDLL(None, use_errno=True)
# The function, its flag for not replacing, and its flag for exchanging.
_RENAME, _EXCLUSIVE, _EXCHANGE = (
    ("renameatx_np", 4, 2) if sys.platform == "darwin" else ("renameat2", 1, 2)
)
HAS_SYNCFS = hasattr(_LIBC, "syncfs")


class Path(NamedTuple):
    directory: int | None
    name: bytes


def rename(old: Path, new: Path, *, is_own: bool) -> None:
    """Raises EEXIST if the new name is taken, unless it is another spelling of the old one.

    `is_own`: no other program uses the old name, so a link can stand in for a missing flag.
    """
    try:
        _with_flag(old, new, _EXCLUSIVE)
        return
    except OSError as error:
        is_respelled = error.errno == errno.EEXIST and _is_other_spelling(old, new)
        if error.errno != errno.ENOTSUP and not is_respelled:
            raise
    if is_own and sys.platform != "win32":  # whose rename never replaces
        try:
            os.link(old.name, new.name, src_dir_fd=old.directory, dst_dir_fd=new.directory)
            os.unlink(old.name, dir_fd=old.directory)
            return
        except OSError as error:
            if error.errno not in (errno.EPERM, *_UNSUPPORTED):  # the file system has no links
                raise
    if _exists(new) and not _is_other_spelling(old, new):
        raise OSError(errno.EEXIST, os.strerror(errno.EEXIST))
    os.rename(old.name, new.name, src_dir_fd=old.directory, dst_dir_fd=new.directory)


def exchange(one: Path, other: Path) -> None:
    """Raises ENOTSUP where that is impossible."""
    _with_flag(one, other, _EXCHANGE)


def sync_file_system(descriptor: int | None) -> None:
    """Without `HAS_SYNCFS` the client also syncs each file that it writes."""
    if _LIBC is not None and HAS_SYNCFS and descriptor is not None:
        _check(_LIBC.syncfs(descriptor))
    elif hasattr(os, "sync"):
        os.sync()


def _with_flag(old: Path, new: Path, flag: int) -> None:
    if old.directory is None or not hasattr(_LIBC, _RENAME):
        raise OSError(errno.ENOTSUP, os.strerror(errno.ENOTSUP))
    try:
        _check(getattr(_LIBC, _RENAME)(*old, *new, flag))
    except OSError as error:
        if error.errno in _UNSUPPORTED:
            raise OSError(errno.ENOTSUP, os.strerror(errno.ENOTSUP)) from None
        raise


def _check(result: int) -> None:
    if result:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def _exists(path: Path) -> bool:
    try:
        os.lstat(path.name, dir_fd=path.directory)
    except FileNotFoundError:
        return False
    return True


def _is_other_spelling(old: Path, new: Path) -> bool:
    """Whether both names lead to one file, and the directory lists only the old one."""
    if not os.path.samestat(*(os.lstat(one.name, dir_fd=one.directory) for one in (old, new))):
        return False
    above, name = os.path.split(new.name)
    return name not in _listed(Path(new.directory, above))


def _listed(directory: Path) -> list[bytes]:
    """Return the names in a directory. Its descriptor need not be open for reading."""
    if directory.directory is None:
        return os.listdir(directory.name)
    descriptor = os.open(b".", os.O_RDONLY, dir_fd=directory.directory)
    try:
        return [os.fsencode(name) for name in os.listdir(descriptor)]
    finally:
        os.close(descriptor)
