"""Throttles failed logins with exponential backoff. These are the rules, on counts in memory.

An attempt counts as wrong until it is forgiven, so many at once gain nothing. After the free ones
each needs a pause that doubles up to a minute. Nothing is ever locked. Wrong attempts expire one by
one, so the typing errors of a whole office behind one address do not add up.

Guesses at one secret count for the client's network, and also together with those of other
networks. A guesser can take every free moment of a shared count. So networks that the
owner is known to use share none, and a network's first attempts share none with later attempts.
"""

import math
from collections import OrderedDict
from typing import Protocol

KEPT = 100_000
PAUSE_MAX_S = 60.0
DOUBLINGS = 10  # more wrong attempts than these beyond the free ones are not remembered
EXPIRY_S = 300.0  # for each wrong attempt
FREE, FREE_TOGETHER = 5, 10  # attempts at a secret: of one network, and of all
TOGETHER_PAUSE_MAX_S = 15.0  # shorter than a network's own, so that one alone leaves free moments
FIRST_EXPIRY_S = 86_400.0

Wrong = dict[str, tuple[float, float]]  # for each key: how many attempts, and the latest one's time


class Clock(Protocol):
    """Returns the time in seconds."""

    def monotonic(self) -> float: ...


class Guesses:
    """The wrong attempts for each key, of which `free` need no pause."""

    def __init__(
        self,
        clock: Clock,
        free: int,
        pause_max_s: float = PAUSE_MAX_S,
        forgotten_s: float = EXPIRY_S,
    ) -> None:
        self._clock, self._free = clock, free
        self._pause_max_s, self._expiry_s = pause_max_s, forgotten_s
        self._wrong: OrderedDict[str, tuple[float, float]] = OrderedDict()  # how many, and when

    def load(self, wrong: Wrong) -> None:
        """Replace all counts."""
        self._wrong = OrderedDict(wrong)

    def latest(self, most: int) -> Wrong:
        """Return the latest counts that have not expired."""
        return dict([item for item in self._wrong.items() if self._left(item[0])][-most:])

    def is_free(self, key: str) -> bool:
        """Whether a free attempt is left."""
        return math.ceil(self._left(key)) < self._free

    def pause_s(self, key: str) -> float:
        """Return how long the next attempt has to wait."""
        beyond = math.ceil(self._left(key)) - self._free
        if beyond < 0 or key not in self._wrong:
            return 0.0
        pause_s = min(2.0**beyond, self._pause_max_s)
        return max(self._wrong[key][1] + pause_s - self._clock.monotonic(), 0.0)

    def count(self, key: str) -> None:
        """Note an attempt."""
        self._wrong[key] = min(self._left(key) + 1, self._free + DOUBLINGS), self._clock.monotonic()
        self._wrong.move_to_end(key)
        if len(self._wrong) > KEPT:
            self._wrong.popitem(last=False)

    def forgive(self, key: str) -> None:
        """Uncount one attempt, because it succeeded."""
        count, last_s = self._wrong.get(key, (0, 0.0))
        if count > 1:
            self._wrong[key] = count - 1, last_s
        else:
            self._wrong.pop(key, None)

    def _left(self, key: str) -> float:
        count, last_s = self._wrong.get(key, (0, 0.0))
        return max(count - max(self._clock.monotonic() - last_s, 0.0) / self._expiry_s, 0.0)


class Attempt:
    """One attempt, and the keys for which it counts."""

    def __init__(self, *counts: tuple[Guesses, str]) -> None:
        self.counts = counts

    def pause_s(self) -> int:
        """Return how long it has to wait."""
        return math.ceil(max(guesses.pause_s(key) for guesses, key in self.counts))

    def count(self) -> None:
        """Note it as wrong."""
        for guesses, key in self.counts:
            guesses.count(key)

    def forgive(self) -> None:
        """Uncount it, because it succeeded."""
        for guesses, key in self.counts:
            guesses.forgive(key)


class Attempts:
    """The attempts at secrets of one kind. `free` and `pause_max_s` are for networks together."""

    def __init__(
        self, clock: Clock, free: int = FREE_TOGETHER, pause_max_s: float = TOGETHER_PAUSE_MAX_S
    ) -> None:
        self._each, self._together = Guesses(clock, FREE), Guesses(clock, free, pause_max_s)
        self._first = Guesses(clock, FREE, 0.0, FIRST_EXPIRY_S)
        self._known = Guesses(clock, FREE)  # apart, so that strangers do not displace these

    @property
    def tables(self) -> dict[str, Guesses]:
        """All its counts, by name."""
        tables = {"each": self._each, "together": self._together}
        return tables | {"first": self._first, "known": self._known}

    def at(self, name: str, network: str, *, is_known: bool = False) -> Attempt:
        """Return a network's next attempt at the secret of that name. It is not counted yet."""
        key = f"{network} {name}"
        if is_known:
            return Attempt((self._known, key))
        shared = f"{'first' if self._first.is_free(key) else 'later'} {name}"
        return Attempt((self._each, key), (self._first, key), (self._together, shared))
