"""The contract for a run of writes: a mount answers them first, and hands their data over later.

The client cannot refuse a write that is answered. So it says beforehand which writes it would take
without waiting. A whole run lies within one step of the event loop. No recall, snapshot pause,
error or other writer can come between, and only time passes.
"""

from collections.abc import Callable, Sequence
from typing import NamedTuple

RUN_S = 0.002  # all other tasks of the client wait so long


class RunLimits(NamedTuple):
    """Which writes may be answered."""

    start_max: int  # a write begins here at the latest, or where an earlier one of the run ends
    stop_max: int
    budget_bytes: int  # for the data, and the overhead of each piece
    until_s: float  # boottime


# Answers writes within the limits. Returns their offsets and data in the order of the answers, and
# the boottime of the last one.
Run = Callable[[RunLimits], tuple[Sequence[tuple[int, bytes]], float]]
