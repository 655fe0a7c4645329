"""A lock that is fast while no other task wants it.

Each file has several locks, and tasks rarely wait for them. trio's own lock runs the scheduler even
when it is free, which takes longer than most operations on a file. Waiting tasks get the lock in
the order of their requests. The lock is not reentrant: a task that takes it twice waits for ever.
"""

import trio


class Lock:
    """Use it with `async with`."""

    __slots__ = ("__weakref__", "_held", "_waiting")

    def __init__(self) -> None:
        self._held = False
        self._waiting: trio.lowlevel.ParkingLot | None = None

    def locked(self) -> bool:
        """Whether a task holds the lock."""
        return self._held

    async def acquire(self) -> None:
        if not self._held:
            self._held = True
            return
        if self._waiting is None:
            self._waiting = trio.lowlevel.ParkingLot()
        await self._waiting.park()  # returns when this task holds the lock

    def release(self) -> None:
        if self._waiting:
            self._waiting.unpark()
        else:
            self._held = False

    async def __aenter__(self) -> None:
        if self._held:
            await self.acquire()
        self._held = True

    async def __aexit__(self, *_: object) -> None:
        self.release()
