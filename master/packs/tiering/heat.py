"""Counts the uses of a file, so that old ones weigh less. Pure. Times are seconds since 1970."""

import math

from master.state.packs.idleness import DAY_S
from master.state.packs.tiering_records import Heat

HALF_LIFE_S = 14 * DAY_S


def decay(elapsed_s: float, half_life_s: float = HALF_LIFE_S) -> float:
    """Return what is left of 1 after that time."""
    return math.exp2(-max(0.0, elapsed_s) / half_life_s)


def count_at(heat: Heat, now_s: float) -> float:
    return heat.count * decay(now_s - heat.used_s)


def after_use(heat: Heat, now_s: float, gap_s: float) -> Heat | None:
    """Return the heat with one more use, or None if the last one is less than `gap_s` away."""
    if heat.count and abs(now_s - heat.used_s) < gap_s:
        return None
    return Heat(used_s=now_s, count=count_at(heat, now_s) + 1)
