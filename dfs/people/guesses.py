"""Slows down the guessing of secrets. Each gateway counts for itself, in memory.

An attempt counts as wrong until it is forgiven, so many at once gain nothing. After the free ones
each needs a pause that doubles up to a minute. Nothing is ever locked. Wrong attempts are
forgotten one by one, so the typing errors of a whole office behind one address do not add up.
"""

from __future__ import annotations

import math
from collections import OrderedDict

from dfs.runtime import Clock

KEPT = 100_000
PAUSE_MAX_S = 60.0
DOUBLINGS = 10  # more wrong attempts than these beyond the free ones are not remembered
FORGOTTEN_S = 300.0  # for each wrong attempt


class Guesses:
    """The wrong attempts for each key, of which `free` need no pause."""

    def __init__(self, clock: Clock, free: int) -> None:
        self._clock, self._free = clock, free
        self._wrong: OrderedDict[str, tuple[float, float]] = OrderedDict()  # how many, and when

    def pause_s(self, key: str) -> float:
        """Return how long the next attempt has to wait."""
        beyond = math.ceil(self._left(key)) - self._free
        if beyond < 0 or key not in self._wrong:
            return 0.0
        pause_s = min(2.0**beyond, PAUSE_MAX_S)
        return max(self._wrong[key][1] + pause_s - self._clock.monotonic(), 0.0)

    def count(self, key: str) -> None:
        """Note an attempt."""
        self._wrong[key] = min(self._left(key) + 1, self._free + DOUBLINGS), self._clock.monotonic()
        self._wrong.move_to_end(key)
        if len(self._wrong) > KEPT:
            self._wrong.popitem(last=False)

    def forgive(self, key: str) -> None:
        """Take back one attempt, which was right."""
        count, last_s = self._wrong.get(key, (0, 0.0))
        if count > 1:
            self._wrong[key] = count - 1, last_s
        else:
            self._wrong.pop(key, None)

    def _left(self, key: str) -> float:
        count, last_s = self._wrong.get(key, (0, 0.0))
        return max(count - (self._clock.monotonic() - last_s) / FORGOTTEN_S, 0.0)
