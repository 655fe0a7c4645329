"""Keeps freed memory while a mount is busy, and returns it to the system when the mount is idle.

The C library keeps freed memory, since programs mostly need it again soon. By itself it returns
only what lies at the end. After many programs have written at once, the rest may be hundreds of
MiB.
"""

from __future__ import annotations

import ctypes

from dfs.runtime import Env
from fuse.calls import number_of_request

LOOK_S = 10.0
# With fewer requests between two checks the mount is idle. Returning memory delays allocations.
IDLE_REQUESTS = 1000
LANE = "memory"
M_TRIM_THRESHOLD, M_MMAP_THRESHOLD = -1, -3  # of mallopt(3)
KEPT_BYTES = 128 << 20  # free at the end of the heap: twice the usual `limits.dirty_bytes`
MAPPED_BYTES = 4 << 20  # smaller allocations come from the heap


async def trim_when_idle(env: Env) -> None:
    """Return memory whenever the mount is idle, until cancelled."""
    libc = ctypes.CDLL(None)
    if not hasattr(libc, "malloc_trim"):
        return  # this C library has no such function
    # Otherwise most large writes get new memory, and a page fault for every 4 KiB of it.
    libc.mallopt(M_TRIM_THRESHOLD, KEPT_BYTES)
    libc.mallopt(M_MMAP_THRESHOLD, MAPPED_BYTES)
    given_at = seen = number_of_request()
    while True:
        await env.clock.sleep(LOOK_S)
        before, seen = seen, number_of_request()
        if seen != given_at and seen - before < IDLE_REQUESTS:
            await env.run_blocking(lambda: libc.malloc_trim(0), LANE)
            given_at = seen
