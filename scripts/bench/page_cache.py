"""Keeps the files of a benchmark's servers in the page cache, until the benchmark ends.

Some virtual machines give back pages that have been idle for a minute. A line that is meant to read
from the servers' memory would then measure a varying share of the disk.
"""

import ctypes
import mmap
import os
from collections.abc import Iterable
from contextlib import suppress
from pathlib import Path

MAP_LOCKED = 0x2000
MAP_FAILED = -1

# Python's own mmap would keep a descriptor for each of thousands of files.
_libc = ctypes.CDLL(None, use_errno=True)
_libc.mmap.restype = ctypes.c_ssize_t


def lock_in_memory(directories: Iterable[Path]) -> None:
    """Read and lock all files below the directories. This needs root."""
    for directory in directories:
        for path in filter(Path.is_file, directory.rglob("*")):
            with suppress(FileNotFoundError):  # a server has removed it meanwhile
                _lock(path)


def _lock(path: Path) -> None:
    with open(path, "rb") as file:
        length = ctypes.c_size_t(os.fstat(file.fileno()).st_size)
        flags = mmap.MAP_SHARED | mmap.MAP_POPULATE | MAP_LOCKED
        address = _libc.mmap(None, length, mmap.PROT_READ, flags, file.fileno(), ctypes.c_long(0))
    if address == MAP_FAILED and length.value:
        raise OSError(ctypes.get_errno(), "cannot be locked in memory", path)
