"""A repeating event: wakes all tasks that wait for its next occurrence.

Usually no task waits. Then `notify_all` costs almost nothing.
"""

import trio


class Broadcast:
    """Wakes all waiting tasks at the next `notify_all`.

    They have to find out themselves what has changed.
    """

    __slots__ = ("_next",)

    def __init__(self) -> None:
        self._next: trio.Event | None = None

    def notify_all(self) -> None:
        """Wake all tasks that are waiting now."""
        if self._next is not None:
            self._next.set()
            self._next = None

    async def wait(self) -> None:
        """Wait for the next `notify_all`."""
        await self.next().wait()

    def next(self) -> trio.Event:
        """Return the event that the next `notify_all` sets."""
        if self._next is None:
            self._next = trio.Event()
        return self._next
