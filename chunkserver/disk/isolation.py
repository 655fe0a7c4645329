"""Keeps tasks that use several disks from waiting for one that hangs.

A thread that waits for a disk cannot be cancelled. So such work runs in a task of its own, which
is left behind if a disk gets stuck. It is cancelled then, and ends when the disk answers.
"""

from collections.abc import Awaitable, Callable

import trio

from dfs.errors import Failure


class Isolation:
    """The work of one server that may be left behind."""

    def __init__(self) -> None:
        self.nursery: trio.Nursery | None = None  # without one, callers wait for their work
        self._waiting: dict[trio.Event, None] = {}

    def note_stuck(self) -> None:
        """One more disk is stuck."""
        for over in self._waiting:
            over.set()

    async def run[T](self, work: Callable[[], Awaitable[T]]) -> T:
        """Do the work, and begin it anew whenever a disk gets stuck. It must skip such disks."""
        if self.nursery is None:
            return await work()
        results: list[T | Failure] = []
        while not results:
            scope, over = trio.CancelScope(), trio.Event()
            self.nursery.start_soon(_attempt, work, scope, results, over)
            self._waiting[over] = None
            try:
                await over.wait()
            finally:
                del self._waiting[over]
                scope.cancel()
        if isinstance(result := results[0], Failure):
            raise result
        return result


async def _attempt[T](
    work: Callable[[], Awaitable[T]],
    scope: trio.CancelScope,
    results: list[T | Failure],
    over: trio.Event,
) -> None:
    with scope:
        try:
            result: T | Failure = await work()
        except Failure as failure:
            result = failure
        if not scope.cancel_called:
            results.append(result)
            over.set()
