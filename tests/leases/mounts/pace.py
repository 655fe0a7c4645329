"""Rounds of a race, none of which may hang."""

import time
from collections.abc import Iterator
from dataclasses import dataclass

HANG_S = 25.0  # however busy the machine: whoever is waited for in vain is given up after 30 s


@dataclass
class Pace:
    """How long a race goes on, and how long one of its rounds may take."""

    rounds: int
    patience_s: float = HANG_S
    slowest_s: float = 0.0

    def __iter__(self) -> Iterator[int]:
        """The numbers of the rounds."""
        for number in range(self.rounds):
            began = time.monotonic()
            yield number
            took_s = time.monotonic() - began
            self.slowest_s = max(self.slowest_s, took_s)
            assert took_s < self.patience_s, f"round {number} took {took_s:.1f} s"
