"""Decides how often regular dumps are made, and how many stay. Pure.

A dump always has the whole state, so that it can be copied and loaded by itself. Its cost is kept
in proportion to change by the time between two of them. Each interval earns `FREE_BYTES`, and each
byte that the master writes to its store earns `CHANGE_FACTOR`. The next dump is made when its size
is earned, but after `dump_delay_max_s` at the latest.

The dumps that stay cover `snapshots_kept` intervals. So their space is what was earned in that
time, or that of the few dumps which the longest delay forces.
"""

from __future__ import annotations

from collections.abc import Sequence
from itertools import pairwise

from dfs.config import MasterLimits

FREE_BYTES = 4 << 20
CHANGE_FACTOR = 10
KEPT_LEAST = 2


def is_earned(limits: MasterLimits, *, size_bytes: int, age_s: float, written_bytes: float) -> bool:
    """Whether a dump is worth its cost, given the last one and what was written since."""
    earned_bytes = FREE_BYTES * age_s / limits.snapshot_interval_s + CHANGE_FACTOR * written_bytes
    return earned_bytes >= size_bytes or not 0 <= age_s < limits.dump_delay_max_s


def count_kept(limits: MasterLimits, times_ns: Sequence[int]) -> int:
    """Return how many of the dumps with these times stay. The last ones in the list do.

    An outage or a jump of the clock counts only as the longest delay.
    """
    gap_max_s = max(limits.snapshot_interval_s, limits.dump_delay_max_s)
    left_s, count = limits.snapshots_kept * limits.snapshot_interval_s, 1
    for later_ns, earlier_ns in pairwise(reversed(times_ns)):
        left_s -= min(abs(later_ns - earlier_ns) / 1e9, gap_max_s)
        count += left_s >= 0
    return min(max(count, KEPT_LEAST), limits.snapshots_kept)
