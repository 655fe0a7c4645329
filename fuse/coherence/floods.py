"""Limits the page cache fills of one mount that wait for a lease or for a drop.

The kernel sends only `max_background` readahead requests at a time, a few hundred on a small
machine without root. It keeps the pages of further ones locked, unseen by the mount, so no drop
could finish. Surplus readahead is therefore refused. The kernel ignores the error, and reads again
when a program needs the page.

No other fill may be refused. A thread blocks on a fill that it needs, so a fill must be readahead
if its thread has sent a later one.
"""

import errno
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

import trio

from dfs.errors import os_failure

WAITING_MAX = 128  # beyond these, each thread keeps only its latest fill


class Origin(NamedTuple):
    """The thread that has sent a request (0 if unknown), and the request's unique number."""

    pid: int = 0
    number: int = 0


ANYBODY = Origin()


class Floods:
    def __init__(self) -> None:
        self._waiting = 0
        self._surplus: dict[int, tuple[int, trio.CancelScope]] = {}  # by thread

    @contextmanager
    def waiting(self, origin: Origin) -> Iterator[None]:
        """Count a fill as waiting. Raises EAGAIN if it is refused as surplus readahead."""
        scope = trio.CancelScope()
        own = origin.number, scope
        if self._waiting >= WAITING_MAX and origin.pid:
            other = self._surplus.setdefault(origin.pid, own)
            if other is not own:
                earlier, self._surplus[origin.pid] = sorted((other, own), key=lambda one: one[0])
                earlier[1].cancel()
        self._waiting += 1
        try:
            with scope:
                yield
        finally:
            self._waiting -= 1
            if self._surplus.get(origin.pid) is own:
                del self._surplus[origin.pid]
        if scope.cancelled_caught:
            raise os_failure(errno.EAGAIN, "too many reads ahead are waiting")
