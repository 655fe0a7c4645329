"""Serves the clients that want to write to one file in the order of their requests.

Without a queue they would all recall the file at once. It is busy until the last of these recalls
is answered, so the latest request would win, and an early one could lose again and again.

Only a request for the ownership of one inode and nothing else is queued. It waits for no other
inode, so queues cannot wait for each other.

This stays for older programs. The leader itself uses `master.leases._queues`.
"""

from __future__ import annotations

from contextlib import AbstractAsyncContextManager, nullcontext
from weakref import WeakValueDictionary

from dfs.messages.rows import GetRows, Wanted
from dfs.runtime.lock import Lock


class WriterQueues:
    """The queues of one leadership. A queue exists only while a request is in it."""

    def __init__(self) -> None:
        self._queues: WeakValueDictionary[int, Lock] = WeakValueDictionary()

    def turn(self, message: GetRows) -> AbstractAsyncContextManager[None]:
        """Return a context that is entered when the earlier requests for the file have left it."""
        inode = message.wanted[0].inode
        if message.wanted != (Wanted(inode, own=True),):
            return nullcontext()
        return self._queues.setdefault(inode, Lock())
