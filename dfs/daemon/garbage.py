"""Keeps the pauses of Python's garbage collector short in a process where thousands of tasks wait.

Python collects young objects when their number has grown. While each request that ends is replaced
by a new one, it does not grow. So the objects of all waiting requests count as young, and the next
collection stalls every client for a second or more. Here they are collected by the clock instead.
Old objects are searched for cycles only when the process has become larger.
"""

from __future__ import annotations

import gc
import sys
from collections.abc import Awaitable, Callable
from typing import NoReturn

import trio

from dfs.runtime import Clock

YOUNG_S = 0.5
STEPS = 20  # between two looks at the size of the process
GROWTH = 1.5  # since the last full collection, after which the next one is due
NEVER = 2**31 - 1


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
            gc.collect(1)
        blocks = sys.getallocatedblocks()
        if blocks > GROWTH * least_blocks:
            gc.collect()
            least_blocks = sys.getallocatedblocks()
        else:
            least_blocks = min(least_blocks, blocks)
