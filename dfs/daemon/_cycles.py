"""Frees reference cycles by the clock, in every long-running process.

Python looks for cycles only after thousands of new objects. But a cycle of a few objects, such as a
closed connection or a failed call with its traceback, can hold large buffers. A quiet process would
keep hundreds of those for weeks.
"""

from __future__ import annotations

import gc
import sys
from typing import NoReturn

from dfs.runtime import Clock

EVERY_S = 60.0
# A process that has allocated more since its start searches only its young objects. Searching all
# would stall it for more than some 20 ms.
SMALL_BLOCKS = 300_000
YOUNG, ALL = 1, 2  # generations


async def collect_regularly(clock: Clock) -> NoReturn:
    first_blocks = sys.getallocatedblocks()
    while True:
        await clock.sleep(EVERY_S)
        is_small = sys.getallocatedblocks() - first_blocks < SMALL_BLOCKS
        gc.collect(ALL if is_small else YOUNG)
