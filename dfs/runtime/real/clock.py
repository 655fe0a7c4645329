"""The machine's clocks and trio's timers."""

import math
import time
from contextlib import AbstractContextManager
from functools import partial

import trio


class RealClock:
    """The kernel's clocks. Negative durations count as 0."""

    # Each RPC calls these several times, so they are C functions without a Python wrapper.
    monotonic = staticmethod(time.monotonic)
    boottime = staticmethod(partial(time.clock_gettime, time.CLOCK_BOOTTIME))

    def wall_ns(self) -> int:
        return time.time_ns()

    def about(self, seconds: float) -> float:
        """The time until the next multiple of the largest power of two within that interval."""
        step, now = 2.0 ** (math.frexp(seconds)[1] - 1), time.monotonic()
        return math.ceil((now + seconds - step / 2) / step) * step - now

    async def sleep(self, seconds: float) -> None:
        await trio.sleep(max(0.0, seconds))

    def move_on_after(self, seconds: float) -> AbstractContextManager[trio.CancelScope]:
        return trio.move_on_after(max(0.0, seconds))

    def fail_after(self, seconds: float) -> AbstractContextManager[trio.CancelScope]:
        return trio.fail_after(max(0.0, seconds))

    async def wait(self, event: trio.Event, seconds: float) -> bool:
        with trio.move_on_after(max(0.0, seconds)):
            await event.wait()
        return event.is_set()
