"""The interface to time, as one node sees it.

Two nodes' clocks may differ and drift, so only durations measured on one node are meaningful. The
exception is `wall_ns`, which people see in timestamps.
"""

from contextlib import AbstractContextManager
from typing import Protocol

import trio


class Clock(Protocol):
    """Time and waiting."""

    def monotonic(self) -> float:
        """Seconds since some fixed moment. Never goes back; stops while the machine sleeps."""
        ...

    def boottime(self) -> float:
        """Seconds since boot. Goes on while the machine sleeps, so leases use it."""
        ...

    def wall_ns(self) -> int:
        """Nanoseconds since 1970-01-01 UTC. May jump in either direction."""
        ...

    async def sleep(self, seconds: float) -> None:
        """Wait for that many seconds."""
        ...

    def about(self, seconds: float) -> float:
        """Return the sleep time for a task that polls every so many seconds.

        It is shorter or longer by up to half, so that such tasks wake up together and an idle
        process is woken less often. A task that comes back in time keeps its interval.
        """
        ...

    def move_on_after(self, seconds: float) -> AbstractContextManager[trio.CancelScope]:
        """Cancel the body after that long and go on.

        `scope.cancelled_caught` says whether it did.
        """
        ...

    def fail_after(self, seconds: float) -> AbstractContextManager[trio.CancelScope]:
        """Cancel the body after that long and raise `trio.TooSlowError`."""
        ...

    async def wait(self, event: trio.Event, seconds: float) -> bool:
        """Wait for the event, but no longer than that. Returns whether the event was set."""
        ...
