"""Opens a file in a directory that only its owner can enter.

A mount that runs as root may share the directory with a service's user. So root accepts another
owner, but only where root must have put the directory, and gives that owner the file.

Invariant: the mode of a directory that has other contents is never changed.
"""

import errno
import fcntl
import os
import stat
from contextlib import ExitStack, suppress
from pathlib import Path

from dfs.daemon.mountinfo import mount_table
from dfs.runtime.real.names import close_unchanged

_PRIVATE = 0o700


def open_private(directory: str, name: str) -> int:
    """Return a descriptor for reading and writing. See `Disk.open_shared`."""
    if not os.path.lexists(directory):
        existing = next(parent for parent in Path(directory).absolute().parents if parent.exists())
        _check_file_system(existing.stat())
        os.makedirs(directory, _PRIVATE, exist_ok=True)
    folder = os.open(directory, os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        status = os.fstat(folder)
        _check_file_system(status)
        _check_owner(folder, status)
        if stat.S_IMODE(status.st_mode) & 0o077:
            if any(other not in (name, "lost+found") for other in os.listdir(folder)):
                raise _refusal("it has other files and is open to other users; name a new one")
            os.fchmod(folder, _PRIVATE)
        return _open_file(folder, name, status)
    finally:
        close_unchanged(folder, directory)


def _check_file_system(status: os.stat_result) -> None:
    """A mount that had a file of its own open could not end, and might wait for itself."""
    device = f"{os.major(status.st_dev)}:{os.minor(status.st_dev)}"
    if any(mount.device == device and mount.kind == "fuse.dfs" for mount in mount_table()):
        raise _refusal("it is on a dfs mount; name a directory on a local disk")


def _check_owner(folder: int, status: os.stat_result) -> None:
    if status.st_uid == os.geteuid():
        return
    parent = os.stat("..", dir_fd=folder)
    if os.geteuid() != 0 or parent.st_uid != 0 or parent.st_mode & 0o022:
        raise _refusal(f"it belongs to user {status.st_uid}; name a directory of this user's own")


def _open_file(folder: int, name: str, directory: os.stat_result) -> int:
    flags = os.O_RDWR | os.O_CREAT | os.O_NOFOLLOW | os.O_CLOEXEC
    with ExitStack() as on_error:
        descriptor = os.open(name, flags, 0o600, dir_fd=folder)
        on_error.callback(close_unchanged, descriptor, name)
        # A read that updates the access time would wait for the journal, in spite of RWF_NOWAIT.
        with suppress(PermissionError):
            fcntl.fcntl(descriptor, fcntl.F_SETFL, os.O_NOATIME)
        status = os.fstat(descriptor)
        is_plain = stat.S_ISREG(status.st_mode) and status.st_nlink <= 1
        if not is_plain or status.st_uid not in (directory.st_uid, os.geteuid()):
            raise _refusal(f"its file {name} was not made by dfs; remove it")
        if status.st_uid != directory.st_uid:
            os.fchown(descriptor, directory.st_uid, directory.st_gid)
        on_error.pop_all()
    return descriptor


def _refusal(why: str) -> OSError:
    return OSError(errno.EPERM, why)
