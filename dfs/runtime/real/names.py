"""Looks names up and makes them durable, without taking an error for an answer."""

import errno
import logging
import os
from collections.abc import Iterator
from contextlib import contextmanager, suppress

from dfs.runtime.disk_errors import INODES_REMEDY, NO_INODES, failed_sync

log = logging.getLogger(__name__)

# With less, the disk counts as full. XFS and ZFS then have no inodes either.
FULL_BELOW_BYTES = 1 << 20


def exists(path: str) -> bool:
    """As `Disk.exists`. `os.path.exists` would say False after any error."""
    try:
        os.stat(path)
    except FileNotFoundError, NotADirectoryError:
        return False
    return True


def lacks_inodes(status: os.statvfs_result) -> bool:
    """A file system without a fixed number of them, like Btrfs, reports 0 of 0."""
    return status.f_files > 0 and status.f_favail == 0


def name_lack_of_inodes(error: OSError, path: str) -> None:
    """Add the cause and remedy to an error in creating that path, if no inode was left."""
    if error.errno != errno.ENOSPC:
        return
    with suppress(OSError):  # then the error stays as it is
        status = os.statvfs(os.path.dirname(path) or ".")
        if lacks_inodes(status) and status.f_bavail * status.f_frsize >= FULL_BELOW_BYTES:
            error.strerror = f"{error.strerror}: {NO_INODES}; {INODES_REMEDY}"


def close_unchanged(descriptor: int, path: str) -> None:
    """Close a descriptor without unsynced changes, so that an error means no loss.

    Linux frees the descriptor after any error, also EINTR. So a close is never repeated.
    """
    try:
        os.close(descriptor)
    except OSError as error:
        log.info("closing %s failed, but nothing is lost: %s", path, error)


@contextmanager
def changing_directory(path: str) -> Iterator[None]:
    """Sync a directory afterwards. It is opened first, so that no shortage can prevent the sync."""
    descriptor = os.open(path or ".", os.O_RDONLY | os.O_DIRECTORY | os.O_CLOEXEC)
    try:
        yield
        try:
            os.fsync(descriptor)
        except OSError as error:
            raise failed_sync(error) from error
    finally:
        close_unchanged(descriptor, path)
