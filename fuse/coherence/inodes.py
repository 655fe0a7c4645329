"""Gets a descriptor for an open file of this process's own mount, by inode number.

Root uses open_by_handle_at(2). Other users follow a program's descriptor in /proc, so they reach
only the files of their own programs, and no mapping whose descriptor is closed. Neither way takes a
directory's lock.

Everything here blocks, and may send requests to the mount. Never call it in the event loop.
"""

import ctypes
import errno
import os
import struct
from collections.abc import Iterable, Iterator
from contextlib import suppress
from itertools import chain
from typing import NamedTuple

from fuse.coherence.notices import Rights
from fuse.lifecycle.mountpoints import FILE_HANDLE, INODE_AND_GENERATION

AT_FDCWD, AT_EMPTY_PATH = -100, 0x1000
ASK_MOUNT, DO_NOT_ASK = 0x2000, 0x4000  # AT_STATX_FORCE_SYNC, AT_STATX_DONT_SYNC
WANTED = 0x2 | 0x8 | 0x10 | 0x100 | 0x200  # STATX_MODE, _UID, _GID, _INO and _SIZE
STATX = struct.Struct("=20xIIH2xQQ88xII112x")  # uid, gid, mode, ino, size, dev_major, dev_minor

_libc = ctypes.CDLL(None, use_errno=True)


class Known(NamedTuple):
    """What the kernel says of a file. `device` has the form `major:minor`."""

    device: str
    inode: int
    size_bytes: int
    rights: Rights


def _statx(directory: int, path: str, flags: int) -> Known:
    buffer = ctypes.create_string_buffer(STATX.size)
    if _libc.statx(directory, os.fsencode(path), flags, WANTED, buffer):
        raise OSError(ctypes.get_errno(), "statx", path)
    uid, gid, mode, inode, size_bytes, major, minor = STATX.unpack(buffer)
    return Known(f"{major}:{minor}", inode, size_bytes, Rights(mode, uid, gid))


def cached(descriptor: int) -> Known:
    """The attributes in the kernel's cache. Sends no request."""
    return _statx(descriptor, "", AT_EMPTY_PATH | DO_NOT_ASK)


def refreshed(descriptor: int) -> Known:
    """Force a GETATTR. The kernel caches the reply, unless the inode has changed meanwhile."""
    return _statx(descriptor, "", AT_EMPTY_PATH | ASK_MOUNT)


def may_use_handles() -> bool:
    """Whether this process has CAP_DAC_READ_SEARCH. Root in a container often lacks it."""
    _by_handle("/proc", 1)  # which has no handles, so this fails in any case
    return os.geteuid() == 0 and ctypes.get_errno() != errno.EPERM


def reach(mountpoint: str, device: str, inode: int, users: Iterable[int]) -> int | None:
    """Return an O_PATH descriptor of the file, or None. `users` are looked at first."""
    by_handle = _by_handle(mountpoint, inode) if os.geteuid() == 0 else ()
    for descriptor in chain(by_handle, _of_programs(device, inode, users)):
        with suppress(OSError):
            if cached(descriptor)[:2] == (device, inode):
                return descriptor
        os.close(descriptor)
    return None


def _by_handle(mountpoint: str, inode: int) -> list[int]:
    try:
        directory = os.open(mountpoint, os.O_RDONLY | os.O_DIRECTORY)
    except OSError:
        return []
    handle = FILE_HANDLE.pack(12, INODE_AND_GENERATION, inode >> 32, inode & 0xFFFFFFFF, 0)
    descriptor = _libc.open_by_handle_at(directory, handle, os.O_PATH | os.O_CLOEXEC)
    os.close(directory)
    return [descriptor] if descriptor >= 0 else []


def _of_programs(device: str, inode: int, users: Iterable[int]) -> Iterator[int]:
    for pid in chain(users, _processes()):
        for number in _names_in(f"/proc/{pid}/fd"):
            link = f"/proc/{pid}/fd/{number}"
            try:
                if _statx(AT_FDCWD, link, DO_NOT_ASK)[:2] != (device, inode):
                    continue
                descriptor = os.open(link, os.O_PATH)
            except OSError:  # it has been closed
                continue
            yield descriptor


def _processes() -> Iterator[str]:
    yield from filter(str.isdigit, _names_in("/proc"))


def _names_in(directory: str) -> list[str]:
    try:
        return os.listdir(directory)
    except OSError:  # the process has ended, or belongs to another user
        return []
