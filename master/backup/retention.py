"""Decides which dumps are continued by files of changes, and how many dumps stay. Pure.

A dump has the whole state, so that it can be copied and loaded by itself. Each interval may spend
`SMALL_BYTES` on dumps, so a small one is made anew every time. After a larger one only the changes
are written, until the intervals have paid for the next, or the changes are as large as the dump.
So beyond that constant, all together cost about twice what has changed. After `dump_delay_max_s`
there is a new dump in any case: reading the whole state finds damage, and deleted rows leave the
old dumps.
"""

from collections.abc import Sequence

from dfs.config import MasterLimits

SMALL_BYTES = 4 << 20
KEPT_LEAST = 2


def budget_bytes(limits: MasterLimits, dump_bytes: int) -> int:
    """Return how much the changes after a dump of that size may take; 0: none are written."""
    has_time = limits.dump_delay_max_s > limits.snapshot_interval_s > 0
    return dump_bytes if has_time and dump_bytes > SMALL_BYTES else 0


def is_dump_due(limits: MasterLimits, *, dump_bytes: int, age_s: float) -> bool:
    """Whether a dump of that size and age is replaced, however little has changed."""
    paid_after_s = limits.snapshot_interval_s * dump_bytes / SMALL_BYTES
    return not 0 <= age_s < min(paid_after_s, limits.dump_delay_max_s)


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
