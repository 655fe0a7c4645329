"""The simulator's profiles and mutants whose turn it is today."""

from __future__ import annotations

import datetime
from collections.abc import Iterable

from tests.simulation.profiles import PROFILES

NOW = datetime.datetime.now(datetime.UTC)
ROUND_DAYS = 7  # in which every profile has its day
DUE = sorted(PROFILES)[NOW.toordinal() % ROUND_DAYS :: ROUND_DAYS]


def half_of(names: Iterable[str]) -> list[str]:
    """Every second name. The others have their turn tomorrow."""
    return sorted(names)[NOW.toordinal() % 2 :: 2]
