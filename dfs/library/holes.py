"""Finds the holes of a file that is being copied, so that the copy has them, too."""

import os
from collections.abc import Awaitable, Callable

# lseek(2) with SEEK_DATA or SEEK_HOLE. If there is no more data or hole, it returns the file's end.
Seek = Callable[[int, int], Awaitable[int]]
_ENDLESS = 1 << 63


class Holes:
    """Knows where a file has data. It asks only about files that have holes."""

    def __init__(self, seek: Seek, size_bytes: int, allocated_bytes: int) -> None:
        self._seek = seek
        self._data_end = 0 if allocated_bytes < size_bytes else _ENDLESS

    async def at(self, offset: int) -> int:
        """Return the length of the hole that begins there. 0 for data, or at the end."""
        if offset < self._data_end:
            return 0
        data = await self._seek(offset, os.SEEK_DATA)
        self._data_end = await self._seek(data, os.SEEK_HOLE)
        return data - offset

    def before(self, offset: int, length_bytes: int) -> int:
        """Return how much of a read is before the next known hole."""
        if offset >= self._data_end:
            return length_bytes
        return min(length_bytes, self._data_end - offset)
