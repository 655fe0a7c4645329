"""Limits the fills of one mount that wait for a lease or for a drop.

The kernel sends only so many reads ahead at a time, a few hundred on a small machine without root.
It keeps the pages of further ones locked, unseen by the mount, and no drop could end. So surplus
reads ahead are refused. The kernel ignores that, and reads again when a program needs the page.

Any other fill must not be refused. But a thread waits for such a fill, so a fill is a read ahead if
its thread has sent a later one.
"""

from __future__ import annotations

import errno
from collections.abc import Iterator
from contextlib import contextmanager
from typing import NamedTuple

import trio

from dfs.errors import os_failure

WAITING_MAX = 128  # beyond these, each thread keeps only its latest fill


class Origin(NamedTuple):
    """The thread that has sent a request, 0 if it is unknown, and the kernel's number of it."""

    pid: int = 0
    number: int = 0


ANYBODY = Origin()


class Floods:
    def __init__(self) -> None:
        self._waiting = 0
        self._surplus: dict[int, tuple[int, trio.CancelScope]] = {}  # by thread

    @contextmanager
    def waiting(self, origin: Origin) -> Iterator[None]:
        """A fill waits meanwhile. Raises EAGAIN if it is refused."""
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
