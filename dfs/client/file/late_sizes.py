"""Announces a file's growth in the background, for mounts that have `follow_sizes = "late"`.

It begins after a write that has announced its size as usual, and ends when the file stops growing.
Invariants:

- While a file is covered, a task will look at its size again, and announce it if it has grown.
- A release, an fsync and a truncation `finish` that first. Another mount gets the file's attributes
  or data only after a release, so these stay exact.
"""

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from dfs.errors import Failure
from dfs.messages.sizes import NewSize
from dfs.runtime import Clock

PERIOD_S = 0.01  # mounts accept 20 ms, which leaves as much for the announcement itself


@dataclass(slots=True)
class _Task:
    is_due: trio.Event = field(default_factory=trio.Event)  # writes announce by themselves again
    is_done: trio.Event = field(default_factory=trio.Event)


class LateSizes:
    """The files of one client that have such a task."""

    def __init__(
        self,
        clock: Clock,
        nursery: trio.Nursery,
        send: Callable[[NewSize], Awaitable[object]],
        size_of: Callable[[int], Awaitable[int]],
    ) -> None:
        self._clock, self._nursery, self._send, self._size_of = clock, nursery, send, size_of
        self._tasks: dict[int, _Task] = {}

    def covers(self, inode: int) -> bool:
        task = self._tasks.get(inode)
        return task is not None and not task.is_due.is_set()

    def begin(self, inode: int, announced_bytes: int) -> None:
        if inode not in self._tasks:
            self._tasks[inode] = task = _Task()
            self._nursery.start_soon(self._run, inode, announced_bytes, task)

    async def finish(self, inode: int | None) -> None:
        """Return when the growth so far is announced. None stands for all files."""
        for one in list(self._tasks) if inode is None else (inode,):
            if task := self._tasks.get(one):
                task.is_due.set()
                await task.is_done.wait()

    async def _run(self, inode: int, announced_bytes: int, task: _Task) -> None:
        try:
            with suppress(Failure):  # the file is gone, or the session
                is_last = False
                while not is_last:
                    is_last = await self._clock.wait(task.is_due, PERIOD_S)
                    size_bytes = await self._size_of(inode)
                    if size_bytes <= announced_bytes:
                        return
                    await self._send(NewSize(inode, size_bytes))
                    announced_bytes = size_bytes
        finally:
            del self._tasks[inode]
            task.is_done.set()
