"""Reads around bad sectors, and treats every failed sync as a failed disk.

Reading: a disk fails a whole read if one sector is bad. The sectors around it can still be read,
and are. A shortage, or the failure of the whole disk, is raised (`dfs.runtime.disk_errors`).
Syncing: after any error the disk counts as failed.
"""

from dfs.layout import BLOCK_BYTES
from dfs.runtime import File
from dfs.runtime.disk_errors import failed_sync, is_unreadable

SECTOR_BYTES = 512


def datasync(file: File) -> None:
    """`File.datasync`. Every error becomes EIO, which makes the disk unhealthy (`datadir`)."""
    try:
        file.datasync()
    except OSError as error:
        raise failed_sync(error) from error


def write_out(file: File, offset: int = 0, *, wait: bool) -> None:
    """`File.write_out`, with errors as in `datasync`, which would not see them again."""
    try:
        file.write_out(offset, wait=wait)
    except OSError as error:
        raise failed_sync(error) from error


def read_around(
    file: File, view: memoryview, offset: int, *, uncached: bool = False
) -> tuple[int, list[int]]:
    """Fill the view; with `uncached` as `File.pread_uncached` does.

    Returns the number of bytes, and the blocks (from 0) that the disk cannot read.
    """
    got = _read(file, view, offset, uncached)
    if got is not None:
        return got, []
    total, bad = 0, []
    for at in range(0, len(view), BLOCK_BYTES):
        got = _read(file, view[at : at + BLOCK_BYTES], offset + at, uncached)
        if got is None:
            bad.append(at // BLOCK_BYTES)
        total += got or 0
    return total, bad


def read_cached(file: File, view: memoryview, offset: int) -> int | None:
    """`File.pread_cached`. Returns None after an error, too: the read that waits judges it."""
    try:
        return file.pread_cached(view, offset)
    except OSError:
        return None


def read_start(file: File, offset: int, length_bytes: int) -> bytes:
    """The bytes of a range, shorter if the file ends before.

    Raises OSError, also for bad sectors.
    """
    data = bytearray(length_bytes)
    return bytes(data[: file.pread_into(memoryview(data), offset)])


def salvage(file: File, offset: int, length_bytes: int, *, uncached: bool = False) -> bytes:
    """The bytes of a range. Parts that the disk cannot read, or behind the end, are zeros."""
    view = memoryview(bytearray(length_bytes))
    if _read(file, view, offset, uncached) is None:
        for at in range(0, length_bytes, SECTOR_BYTES):
            _read(file, view[at : at + SECTOR_BYTES], offset + at, uncached)
    return bytes(view)


def _read(file: File, view: memoryview, offset: int, uncached: bool) -> int | None:
    """Returns the number of bytes; None if the disk cannot read the range."""
    try:
        return file.pread_uncached(view, offset) if uncached else file.pread_into(view, offset)
    except OSError as error:
        if not is_unreadable(error):
            raise
        return None
