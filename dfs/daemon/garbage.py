"""Runs Python's garbage collector by the clock, since its own counting fails servers in two ways.

Python looks for cycles only after thousands of new objects. But a cycle of a few objects, such as a
closed connection or a failed call with its traceback, can hold large buffers. A quiet process would
keep hundreds of those for weeks. So every long-running process runs `collect_regularly`.

While each request that ends is replaced by a new one, the number of young objects does not grow. So
the objects of all waiting requests count as young, and the next collection stalls every client for
a second or more. A process where thousands of tasks wait therefore runs `in_short_pauses`. It
searches old objects only when the process has become larger.
"""

import gc
import sys
from collections.abc import Awaitable, Callable
from typing import NoReturn

import trio

from dfs.runtime import Clock

EVERY_S = 60.0
# A process that has allocated more since its start searches only its young objects. Searching all
# would stall it for more than some 20 ms.
SMALL_BLOCKS = 300_000
YOUNG, ALL = 1, 2  # generations
YOUNG_S = 0.5
STEPS = 20  # between two looks at the size of the process
GROWTH = 1.5  # since the last full collection, after which the next one is due
NEVER = 2**31 - 1


async def collect_regularly(clock: Clock) -> NoReturn:
    first_blocks = sys.getallocatedblocks()
    while True:
        await clock.sleep(EVERY_S)
        is_small = sys.getallocatedblocks() - first_blocks < SMALL_BLOCKS
        gc.collect(ALL if is_small else YOUNG)


async def in_short_pauses(
    clock: Clock, main: Callable[[trio.Event], Awaitable[None]], stop: trio.Event
) -> None:
    """Run the `main` of a process, and collect its garbage meanwhile."""
    trio.lowlevel.spawn_system_task(_collect, clock)  # a nursery would wrap the errors of `main`
    await main(stop)


async def _collect(clock: Clock) -> NoReturn:
    gc.set_threshold(*gc.get_threshold()[:2], NEVER)
    least_blocks = sys.getallocatedblocks()
    while True:
        for _ in range(STEPS):
            await clock.sleep(YOUNG_S)
            gc.collect(YOUNG)
        blocks = sys.getallocatedblocks()
        if blocks > GROWTH * least_blocks:
            gc.collect(ALL)
            least_blocks = sys.getallocatedblocks()
        else:
            least_blocks = min(least_blocks, blocks)
