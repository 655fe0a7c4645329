"""Decides which dumps are continued by files of changes, and how many dumps stay. Pure.

A dump has the whole state, so that it can be copied and loaded by itself. A small one is made anew
in each interval. After a large one only the changes are written, until they are as large as the
dump. So both together cost about twice what has changed. After `dump_delay_max_s` there is a new
dump in any case: reading the whole state finds damage, and deleted rows leave the old dumps.
"""

from __future__ import annotations

from collections.abc import Sequence

from dfs.config import MasterLimits

SMALL_BYTES = 4 << 20
KEPT_LEAST = 2


def budget_bytes(limits: MasterLimits, dump_bytes: int) -> int:
    """Return how much the changes after a dump of that size may take; 0: none are written."""
    has_time = limits.dump_delay_max_s > limits.snapshot_interval_s > 0
    return dump_bytes if has_time and dump_bytes > SMALL_BYTES else 0


def count_kept(limits: MasterLimits, continued_s: Sequence[float]) -> int:
    """Return how many dumps stay, the last ones, given for how long each has files of changes.

    They cover `snapshots_kept` intervals. An outage, or a jump of the clock between two dumps,
    covers nothing.
    """
    count, covered_s = 0, 0.0
    for one_s in reversed(continued_s):
        if covered_s > (limits.snapshots_kept - count) * limits.snapshot_interval_s:
            break
        count += 1
        covered_s += max(one_s, 0)
    return min(max(count, KEPT_LEAST), limits.snapshots_kept)
