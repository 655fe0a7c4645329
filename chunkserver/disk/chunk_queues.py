"""Serializes the work on each chunk with a first-in, first-out lock. Its holder has the turn."""

from collections import deque
from collections.abc import Callable, Iterable, Iterator
from contextlib import contextmanager

import trio


class Turn:
    """A place in the queue of a chunk. `async with` waits for the turn, and ends it.

    A second `leave` does nothing, so a turn may end before its block does.
    """

    def __init__(self, turns: ChunkQueues, handle: int) -> None:
        self._turns, self._handle = turns, handle
        self._has_come = False
        self._come: trio.Event | None = None  # most turns need not be waited for
        self._left = False

    async def __aenter__(self) -> None:
        try:
            await self.wait()
        except trio.Cancelled:
            self.leave()
            raise

    async def __aexit__(self, *_: object) -> None:
        self.leave()

    async def wait(self) -> None:
        """Return when all earlier turns have ended."""
        if not self._has_come:
            self._come = self._come or trio.Event()
            await self._come.wait()

    def leave(self) -> None:
        if not self._left:
            self._left = True
            self._turns.leave(self._handle, self)

    def call(self) -> None:
        """Begin this turn."""
        self._has_come = True
        if self._come is not None:
            self._come.set()


class ChunkQueues:
    """The queues of all chunks."""

    def __init__(self) -> None:
        self._queues: dict[int, deque[Turn]] = {}
        # Stops the threads that read a replica without its turn (`chunkserver.lanes`). Whoever
        # changes or closes a replica without `enter` calls it first.
        self.on_work: Callable[[int], None] = lambda _handle: None

    def enter(self, handle: int) -> Turn:
        """Take a place in the queue. The turn begins at once if the queue is empty."""
        self.on_work(handle)
        turn = Turn(self, handle)
        queue = self._queues.setdefault(handle, deque())
        queue.append(turn)
        if len(queue) == 1:
            turn.call()
        return turn

    @contextmanager
    def enter_idle(self, handles: Iterable[int]) -> Iterator[list[int]]:
        """Hold the turns of those chunks that nobody works on. Yields their handles.

        Nobody waits for a turn while holding another, so this cannot deadlock.
        """
        turns = {handle: self.enter(handle) for handle in handles if not self.busy(handle)}
        try:
            yield list(turns)
        finally:
            for turn in turns.values():
                turn.leave()

    def handles(self) -> list[int]:
        """Return the chunks on which there is any work."""
        return list(self._queues)

    def busy(self, handle: int) -> bool:
        """Whether there is any work on that chunk."""
        return handle in self._queues

    def leave(self, handle: int, turn: Turn) -> None:
        """Leave the queue, whether the turn has begun or not."""
        queue = self._queues[handle]
        first = queue[0] is turn
        queue.remove(turn)
        if not queue:
            del self._queues[handle]
        elif first:
            queue[0].call()
