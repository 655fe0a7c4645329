"""fallocate(2) and the holes of files, as programs see them."""

import ctypes
import errno
import os

_LIBC = ctypes.CDLL(None, use_errno=True)
KEEP_SIZE, PUNCH_HOLE, COLLAPSE_RANGE, ZERO_RANGE = 0x01, 0x02, 0x08, 0x10
SECTOR_BYTES = 512


def fallocate(file: int, mode: int, offset: int, length_bytes: int) -> None:
    arguments = file, mode, ctypes.c_long(offset), ctypes.c_long(length_bytes)
    if _LIBC.fallocate(*arguments) != 0:
        raise OSError(ctypes.get_errno(), os.strerror(ctypes.get_errno()))


def data_of(file: int) -> list[tuple[int, int]]:
    """The ranges that are no holes, as `cp --sparse=auto` finds them."""
    found, at = list[tuple[int, int]](), 0
    while True:
        try:
            start = os.lseek(file, at, os.SEEK_DATA)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            return found
        at = os.lseek(file, start, os.SEEK_HOLE)
        found.append((start, at))


def used_bytes(file: int) -> int:
    return os.fstat(file).st_blocks * SECTOR_BYTES
