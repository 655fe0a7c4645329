"""A bound on the bytes that many tasks hold together (C9)."""

from collections import deque
from collections.abc import Callable

import trio


class ByteBudget:
    """Lets at most `limit_bytes` be taken at a time. Tasks get their bytes in the order asked.

    `on_shortage` is called when a task has to wait, so that others give bytes back.
    """

    def __init__(self, limit_bytes: int, on_shortage: Callable[[], None]) -> None:
        self.limit_bytes = limit_bytes
        self.taken_bytes = 0
        self._is_suspended = False
        self._on_shortage = on_shortage
        self._waiting: deque[tuple[int, trio.Event]] = deque()

    @property
    def free_bytes(self) -> int:
        """How many bytes can be taken without passing a task that waits."""
        return 0 if self._waiting else max(0, self.limit_bytes - self.taken_bytes)

    def try_take(self, size_bytes: int) -> bool:
        """Take bytes if they are free and no task waits for some."""
        if self._waiting or not self._fits(size_bytes):
            return False
        self.taken_bytes += size_bytes
        return True

    async def take(self, size_bytes: int) -> None:
        """Take bytes once they are free. More than the limit is granted when all of it is free."""
        if self.try_take(size_bytes):
            return
        turn = (size_bytes, trio.Event())
        self._waiting.append(turn)
        self._on_shortage()
        try:
            await turn[1].wait()
        except trio.Cancelled:
            if turn[1].is_set():
                self.give_back(size_bytes)
            else:
                self._waiting.remove(turn)
                self._grant()
            raise

    def give_back(self, size_bytes: int) -> None:
        self.taken_bytes -= size_bytes
        self._grant()

    def suspend(self, is_suspended: bool) -> None:
        """Grant all requests for now, or stop that. Something else has to bound them meanwhile."""
        self._is_suspended = is_suspended
        self._grant()

    def _fits(self, size_bytes: int) -> bool:
        fits = self.taken_bytes + size_bytes <= self.limit_bytes
        return fits or not self.taken_bytes or self._is_suspended

    def _grant(self) -> None:
        while self._waiting and self._fits(self._waiting[0][0]):
            size_bytes, event = self._waiting.popleft()
            self.taken_bytes += size_bytes
            event.set()
