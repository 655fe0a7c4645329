"""Has the C library return freed memory, in processes whose threads take large buffers.

Once glibc has freed a large buffer, it takes later ones of that size from the arena of the thread,
and keeps them there. There are up to eight arenas for each processor. So tantivy's commits, or the
jobs on packs, would leave hundreds of MiB behind. Fixed thresholds turn that off, and the free
pages between smaller allocations are returned now and then. Search also limits its arenas.

Mounts and the sync client choose their own moments for `trim`.
"""

from __future__ import annotations

import ctypes
import sys
from collections.abc import Awaitable, Callable
from typing import TYPE_CHECKING, NoReturn

import trio

if TYPE_CHECKING:  # the client-only installation has no runtime
    from dfs.runtime import Env

M_TRIM_THRESHOLD, M_MMAP_THRESHOLD, M_ARENA_MAX = -1, -3, -8  # of mallopt(3)
TRIM_EVERY_S = 60.0
LANE = "memory"
# Smaller buffers come from the heap.
SEARCH_BYTES = 512 << 10
CHUNKSERVER_BYTES = 2 << 20  # so packets and reads of 1 MiB cost no page faults
KEPT_BUFFERS = 4  # of that size may be free at the end of an arena
SEARCH_ARENAS = 2


def _call(function: str, *arguments: int) -> None:
    """Call a function of glibc. With another C library, nothing happens."""
    if sys.platform == "linux" and hasattr(libc := ctypes.CDLL(None), function):
        getattr(libc, function)(*arguments)


def map_from(size_bytes: int, kept_buffers: int = KEPT_BUFFERS) -> None:
    """Give each allocation of that size or more its own mapping, which ends with it."""
    _call("mallopt", M_MMAP_THRESHOLD, size_bytes)
    _call("mallopt", M_TRIM_THRESHOLD, kept_buffers * size_bytes)


def limit_arenas(count: int) -> None:
    """Let threads share arenas. tantivy keeps starting threads, and would fill all of them."""
    _call("mallopt", M_ARENA_MAX, count)


def trim() -> None:
    """Return all free pages to the system. This blocks."""
    _call("malloc_trim", 0)


async def returning_memory(
    env: Env, mapped_bytes: int, main: Callable[[trio.Event], Awaitable[None]], stop: trio.Event
) -> None:
    """Run the `main` of a process."""
    map_from(mapped_bytes)
    trio.lowlevel.spawn_system_task(_trim_regularly, env)  # a nursery would wrap main's errors
    await main(stop)


async def _trim_regularly(env: Env) -> NoReturn:
    while True:
        await env.clock.sleep(TRIM_EVERY_S)
        await env.run_blocking(trim, LANE)
