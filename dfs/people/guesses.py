"""Slows down the guessing of secrets. Each gateway counts for itself, in memory.

An attempt counts as wrong until it is forgiven, so many at once gain nothing. After the free ones
each needs a pause that doubles up to a minute. Nothing is ever locked.
"""

from __future__ import annotations

from collections import OrderedDict

from dfs.runtime import Clock

KEPT = 100_000
PAUSE_MAX_S = 60.0
FORGOTTEN_S = 900.0


class Guesses:
    """The wrong attempts for each key, of which `free` need no pause."""

    def __init__(self, clock: Clock, free: int) -> None:
        self._clock, self._free = clock, free
        self._wrong: OrderedDict[str, tuple[int, float]] = OrderedDict()  # how many, and the last

    def pause_s(self, key: str) -> float:
        """Return how long the next attempt has to wait."""
        count, last_s = self._of(key)
        if count < self._free:
            return 0.0
        pause_s = min(2.0 ** min(count - self._free, 10), PAUSE_MAX_S)
        return max(last_s + pause_s - self._clock.monotonic(), 0.0)

    def count(self, key: str) -> None:
        """Note an attempt."""
        self._wrong[key] = self._of(key)[0] + 1, self._clock.monotonic()
        self._wrong.move_to_end(key)
        if len(self._wrong) > KEPT:
            self._wrong.popitem(last=False)

    def forgive(self, key: str) -> None:
        """Take back one attempt, which was right."""
        count, last_s = self._of(key)
        if count > 1:
            self._wrong[key] = count - 1, last_s
        else:
            self._wrong.pop(key, None)

    def _of(self, key: str) -> tuple[int, float]:
        count, last_s = self._wrong.get(key, (0, 0.0))
        return (count, last_s) if last_s > self._clock.monotonic() - FORGOTTEN_S else (0, 0.0)
