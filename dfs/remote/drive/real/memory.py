"""Returns memory to the system when the client has become idle after much work.

A plan for 100,000 files takes over 100 MB. Once it is freed, the C library keeps all but the end of
its heap. Python keeps each arena of 1 MiB that still has one object, be it only in a cache.
"""

import gc
import sys
import time
from collections.abc import Callable
from typing import NoReturn

import trio

from dfs.daemon import allocator

LOOK_S = 5.0
IDLE_S, MUCH_S = 0.1, 1.0  # of processor time: between two looks, and since memory was returned


async def trim_when_idle(drop_caches: Callable[[], None]) -> NoReturn:
    trimmed_s = used_s = time.process_time()
    while True:
        await trio.sleep(LOOK_S)
        before_s, used_s = used_s, time.process_time()
        if used_s - before_s < IDLE_S and used_s - trimmed_s > MUCH_S:
            trimmed_s = used_s
            drop_caches()
            _trim()


def _trim() -> None:
    sys._clear_internal_caches()  # they have thousands of names that compiled code has looked up
    gc.collect()  # also empties the free lists
    allocator.trim()
