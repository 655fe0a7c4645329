"""Records, for operators, which mounts delay a file's writer because they follow its size.

Every method takes `now`, in seconds of boottime. The memory is bounded.
"""

import math
from dataclasses import dataclass
from heapq import nlargest

from dfs.caches.lru import LruCache
from master.leases.contention import FEW, SPAN_S

REMEMBERED = 1000  # files


@dataclass(frozen=True, slots=True)
class Followed:
    """One file, as of its last announcement."""

    inode: int
    writer: int
    followers: tuple[int, ...]
    at: float
    waits: float

    def waits_at(self, now: float) -> float:
        """The number of waits in about the last minute. Older ones fade away."""
        return self.waits * math.exp((self.at - now) / SPAN_S)


class Followers:
    """The size announcements (`master.leases.sizes`) of one leadership."""

    def __init__(self) -> None:
        self._files = LruCache[int, Followed](most_entries=REMEMBERED)

    def note(self, inode: int, writer: int, followers: tuple[int, ...], now: float) -> None:
        """The writer has waited for these sessions, and will do so again."""
        before = self._files.get(inode)
        waits = 1 + (before.waits_at(now) if before else 0)
        self._files.put(inode, Followed(inode, writer, followers, now, waits))

    def most_awaited(self, limit: int, now: float) -> list[Followed]:
        """The files with the most waits lately, and with more than a few."""
        found = (one for _, one in self._files.newest_first() if one.waits_at(now) > FEW)
        return nlargest(limit, found, key=lambda one: one.waits_at(now))
