"""Keeps freed memory while a mount is busy, and returns it to the system when the mount is idle.

The C library keeps freed memory, since programs mostly need it again soon. By itself it returns
only what lies at the end. After many programs have written at once, the rest may be hundreds of
MiB.
"""

from dfs.daemon import allocator
from dfs.runtime import Env
from fuse.calls import number_of_request

LOOK_S = 10.0
# With fewer requests between two checks the mount is idle. Returning memory delays allocations.
IDLE_REQUESTS = 1000
MAPPED_BYTES = 4 << 20  # smaller allocations come from the heap
KEPT_BUFFERS = 32  # of that size, free at the end of the heap: twice the usual `limits.dirty_bytes`


async def trim_when_idle(env: Env) -> None:
    """Return memory whenever the mount is idle, until cancelled."""
    # Otherwise most large writes get new memory, and a page fault for every 4 KiB of it.
    allocator.map_from(MAPPED_BYTES, KEPT_BUFFERS)
    given_at = seen = number_of_request()
    while True:
        await env.clock.sleep(LOOK_S)
        before, seen = seen, number_of_request()
        if seen != given_at and seen - before < IDLE_REQUESTS:
            await env.run_blocking(allocator.trim, allocator.LANE)
            given_at = seen
