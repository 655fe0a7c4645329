"""The simulator's profiles whose turn it is today."""

from __future__ import annotations

from tests.marks import NOW
from tests.simulation.profiles import PROFILES

ROUND_DAYS = 7  # in which every profile has its day
DUE = sorted(PROFILES)[NOW.toordinal() % ROUND_DAYS :: ROUND_DAYS]
