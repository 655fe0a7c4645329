"""Notes for which cleanings of erasures a cache directory has been emptied.

The file `cleanings.1` beside the cache file has the magic `DFSCLEAN`, the version 1 as u32, and the
latest numbers as u64, little-endian. Several clusters may share it. Anything else counts as empty.
All functions block, and their caller holds the cache file's lock.
"""

import struct
from contextlib import closing

from dfs.runtime.disk import Disk

FILE_NAME = "cleanings.1"
HEAD = b"DFSCLEAN" + struct.pack("<I", 1)
NUMBERS_MAX = 64
_NUMBER = struct.Struct("<Q")


def noted(disk: Disk, directory: str) -> list[int]:
    data = bytearray(len(HEAD) + NUMBERS_MAX * _NUMBER.size)
    with closing(disk.open_shared(directory, FILE_NAME)) as file:
        file.pread_into(memoryview(data), 0)
    numbers = data[len(HEAD) :] if data.startswith(HEAD) else b""
    return [number for (number,) in _NUMBER.iter_unpack(numbers) if number]


def note(disk: Disk, directory: str, number: int) -> None:
    numbers = list(dict.fromkeys((number, *noted(disk, directory))))[:NUMBERS_MAX]
    with closing(disk.open_shared(directory, FILE_NAME)) as file:
        file.pwrite([HEAD, *map(_NUMBER.pack, numbers)], 0)
