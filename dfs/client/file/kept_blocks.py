"""Decides which blocks stay in the read cache after random reads of a file's packed chunks.

Such a read decompresses whole blocks. The latest few are kept, and a block that is fetched a second
time stays like any other cached data. So reads that never repeat neither push other data out of the
cache, nor take new memory.
"""

from collections import OrderedDict

from dfs.client.file.read_cache import ReadCache

RECENT = 16  # ranges that are kept although they were fetched only once
REMEMBERED = 2048  # ranges that were fetched once and evicted


class KeptBlocks:
    """Belongs to one open file."""

    def __init__(self, cache: ReadCache, inode: int) -> None:
        self._cache = cache
        self._inode = inode
        self._recent: list[tuple[int, int, int]] = []  # slot, start and stop
        self._evicted: OrderedDict[int, None] = OrderedDict()  # by start

    def add(self, slot: int, start: int, data: memoryview) -> None:
        self._cache.add(self._inode, slot, start, data)
        if start in self._evicted:
            return
        self._recent.append((slot, start, start + len(data)))
        if len(self._recent) > RECENT:
            self._evict(*self._recent.pop(0))

    def _evict(self, slot: int, start: int, stop: int) -> None:
        self._cache.evict(self._inode, slot, start, stop)
        self._evicted[start] = None
        if len(self._evicted) > REMEMBERED:
            self._evicted.popitem(last=False)
