"""Has the C library return freed memory, in processes whose threads take large buffers.

Once glibc has freed a large buffer, it takes later ones of that size from the arena of the thread,
and keeps them there. There are up to eight arenas for each processor. So tantivy's commits, or the
jobs on packs, would leave hundreds of MiB behind. Fixed thresholds turn that off, and the free
pages between smaller allocations are returned now and then. Search also limits its arenas.
"""

from __future__ import annotations

import ctypes
from collections.abc import Awaitable, Callable
from typing import NoReturn

import trio

from dfs.runtime import Env

M_TRIM_THRESHOLD, M_MMAP_THRESHOLD, M_ARENA_MAX = -1, -3, -8  # of mallopt(3)
TRIM_EVERY_S = 60.0
# Smaller buffers come from the heap.
SEARCH_BYTES = 512 << 10
CHUNKSERVER_BYTES = 2 << 20  # so packets and reads of 1 MiB cost no page faults
KEPT_BUFFERS = 4  # of that size may be free at the end of an arena
SEARCH_ARENAS = 2


def map_from(size_bytes: int) -> None:
    """Give each allocation of that size or more its own mapping, which ends with it."""
    libc = ctypes.CDLL(None)
    if hasattr(libc, "mallopt"):
        libc.mallopt(M_MMAP_THRESHOLD, size_bytes)
        libc.mallopt(M_TRIM_THRESHOLD, KEPT_BUFFERS * size_bytes)


def limit_arenas(count: int) -> None:
    """Let threads share arenas. tantivy keeps starting threads, and would fill all of them."""
    libc = ctypes.CDLL(None)
    if hasattr(libc, "mallopt"):
        libc.mallopt(M_ARENA_MAX, count)


async def returning_memory(
    env: Env, mapped_bytes: int, main: Callable[[trio.Event], Awaitable[None]], stop: trio.Event
) -> None:
    """Run the `main` of a process."""
    map_from(mapped_bytes)
    trio.lowlevel.spawn_system_task(_trim_regularly, env)  # a nursery would wrap main's errors
    await main(stop)


async def _trim_regularly(env: Env) -> NoReturn:
    libc = ctypes.CDLL(None)
    while True:
        await env.clock.sleep(TRIM_EVERY_S)
        if hasattr(libc, "malloc_trim"):
            await env.run_blocking(lambda: libc.malloc_trim(0), "memory")
