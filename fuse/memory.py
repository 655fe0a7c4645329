"""Returns memory to the system when a busy mount becomes idle.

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


async def trim_when_idle(env: Env) -> None:
    """Return memory whenever the mount is idle, until cancelled."""
    libc = ctypes.CDLL(None)
    if not hasattr(libc, "malloc_trim"):
        return  # this C library has no such function
    given_at = seen = number_of_request()
    while True:
        await env.clock.sleep(LOOK_S)
        before, seen = seen, number_of_request()
        if seen != given_at and seen - before < IDLE_REQUESTS:
            await env.run_blocking(lambda: libc.malloc_trim(0), LANE)
            given_at = seen
