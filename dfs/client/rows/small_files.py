"""Bounds the bytes of small files that a client holds as rows (`limits.small_files_bytes`).

A file counts from when the masters have its bytes, too. The bytes that came first are evicted
first. The inode and its lease stay, and the next read asks the leader again. The chunk
location that came with the row of a larger file is counted and evicted in the same way.
"""

from collections import OrderedDict
from collections.abc import Callable

from dfs.client.rows.cache import HeldRows

ENTRY_BYTES = 200  # what counting one file takes


class SmallFiles:
    """The small files of one client whose bytes may be held."""

    def __init__(self, held: HeldRows, most_bytes: int, is_dirty: Callable[[int], bool]) -> None:
        self._held, self._most_bytes, self._is_dirty = held, most_bytes, is_dirty
        self._sizes: OrderedDict[int, int] = OrderedDict()  # by inode, the oldest first
        self._bytes = 0

    def count(self, inode: int) -> None:
        """Count the bytes that are held of the inode now, if any, and evict what is too much."""
        self._bytes -= self._sizes.pop(inode, 0)
        size = self._held.contents_bytes(inode)
        if size:
            self._free_up_space(size + ENTRY_BYTES)
            self._sizes[inode] = size + ENTRY_BYTES
            self._bytes += size + ENTRY_BYTES

    def _free_up_space(self, size: int) -> None:
        while self._sizes and self._bytes + size > self._most_bytes:
            oldest, freed = self._sizes.popitem(last=False)
            self._bytes -= freed
            if not self._is_dirty(oldest):  # else it is counted again when it is committed
                self._held.evict_contents(oldest)
