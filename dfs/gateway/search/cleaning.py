"""Finds out when an index has nothing of what was removed before an erasure's cleaning.

The indexer must have read the feed to its end, and have looked at all that waited then. After that
a whole purge has to run.
"""

import math
from collections.abc import Collection

from dfs.gateway.search.purging import Purger
from dfs.runtime import Env


class Cleaning:
    """`done` is the last confirmed cleaning. The engine keeps removed text for `keeps_s`."""

    def __init__(self, env: Env, purger: Purger, keeps_s: float) -> None:
        self._clock, self._purger, self._keeps_s = env.clock, purger, keeps_s
        self.done = self._number = 0
        self._unseen: set[int] = set()
        self._purge_after_s = math.inf

    def caught_up(self, number: int, waiting: Collection[int]) -> None:
        """The indexer has known of that cleaning before it read the feed to its end."""
        if number != self._number:
            self._number, self._unseen, self._purge_after_s = number, set(waiting), math.inf

    def seen(self, inode: int) -> None:
        self._unseen.discard(inode)

    def restart(self) -> None:
        """The indexer has lost a round, or begins anew."""
        self._number = self.done

    def committed(self) -> None:
        """All that the indexer has seen is in the engine."""
        if self._number == self.done or self._unseen:
            return
        now_s = self._clock.monotonic()
        self._purge_after_s = min(self._purge_after_s, now_s + self._keeps_s)
        if self._purger.purged_s > self._purge_after_s:
            self.done = self._number
        elif now_s >= self._purge_after_s:
            self._purger.hurry()
