"""Reads what tells a file from an earlier one with the same inode number (D8).

That is its birth time. Windows gives a new file the birth time of one that has just had its name,
so there it is the upper part of the file's id, in which NTFS counts the reuses of a record.
"""

import ctypes
import os
import struct
import sys

from dfs.remote.drive.real.renames import Path

_STATX = getattr(ctypes.CDLL(None), "statx", None) if sys.platform == "linux" else None
_AT_FDCWD = -100
_FLAGS = 0x100 | 0x800 | 0x1000  # AT_SYMLINK_NOFOLLOW, AT_NO_AUTOMOUNT, AT_EMPTY_PATH
_WANTED = 0x100 | 0x800  # STATX_INO, STATX_BTIME
_FIELDS = struct.Struct("=I28xQ40xqI")  # stx_mask, stx_ino, and stx_btime
_Buffer = ctypes.c_char * 256
_NTFS_RECORD_BITS = 48
_MASK = 2**63 - 1


def birth_of(found: os.stat_result, path: Path) -> int:
    """Return 0 if the system cannot tell. Without a name, `path` is an open file's descriptor."""
    if sys.platform == "win32":
        return (found.st_ino >> _NTFS_RECORD_BITS) & _MASK
    if _STATX is None:
        return max(0, int(getattr(found, "st_birthtime", 0) * 1e9)) & _MASK
    buffer = _Buffer()
    directory = _AT_FDCWD if path.directory is None else path.directory
    if _STATX(directory, path.name, _FLAGS, _WANTED, buffer):
        return 0
    mask, inode, seconds, nanoseconds = _FIELDS.unpack_from(buffer)
    if mask & _WANTED != _WANTED or inode != found.st_ino:
        return 0
    return int(seconds * 10**9 + nanoseconds) & _MASK
