"""Tells the leader which files are in use, so that they keep their storage class.

A file is in use while it is open, and when its bytes are taken from the cache. Mount options do not
matter. Nothing is noted or sent unless the leader asks for it, which it does while a class passes
idle files on (`master.packs.idleness`).
"""

import logging
from collections.abc import Iterable, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from itertools import islice

from dfs.client.shared import Shared
from dfs.errors import Failure
from dfs.messages.classes import USED_MAX, ReportUse
from dfs.messages.common import Done
from dfs.rules.namespace.snapshot_inodes import is_history

log = logging.getLogger(__name__)

AT_END_S = 2.0  # for so long the last report may delay a client's end

_is_counted = ContextVar("use_is_counted", default=True)


@contextmanager
def uncounted() -> Iterator[None]:
    """What this task and its new children open meanwhile is no sign that a file is in use."""
    token = _is_counted.set(False)
    try:
        yield
    finally:
        _is_counted.reset(token)


class FileUse:
    """The files that one client has used since its last report. `now_open` is a live view."""

    def __init__(self, shared: Shared, now_open: Iterable[int]) -> None:
        self._shared, self._sessions, self._now_open = shared, shared.sessions, now_open
        self._used: dict[int, None] = {}
        self._open_uncounted: dict[int, None] = {}  # open, but only within `uncounted`
        self.counts = True  # False for a client whose reads are no sign that a file is in use

    def opened(self, inode: int, *, is_first: bool) -> None:
        """An existing file has got a handle."""
        if _is_counted.get():
            self._open_uncounted.pop(inode, None)
            self.note(inode)
        elif is_first:
            self._open_uncounted[inode] = None

    def closed(self, inode: int) -> None:
        self._open_uncounted.pop(inode, None)

    def note(self, inode: int) -> None:
        if _is_counted.get():
            self._add(inode)

    def _add(self, inode: int) -> None:
        is_wanted = self._sessions.use_report_s and self.counts
        if is_wanted and len(self._used) < USED_MAX and not is_history(inode):
            self._used[inode] = None

    async def run(self) -> None:
        """Report as often as the leader asks, or sooner if there is much. Runs until cancelled."""
        clock, reported_at = self._shared.env.clock, 0.0
        while True:
            await clock.sleep(self._shared.limits.access_report_s)
            is_due = clock.monotonic() >= reported_at + self._sessions.use_report_s
            if is_due or len(self._used) >= USED_MAX // 4:
                reported_at = clock.monotonic()
                await self._report()

    async def end(self) -> None:
        with self._shared.env.clock.move_on_after(AT_END_S):
            await self._report()

    async def _report(self) -> None:
        """What cannot be reported is kept for the next time."""
        for inode in self._now_open if self._sessions.use_report_s else ():
            if inode not in self._open_uncounted:
                self._add(inode)
        inodes, self._used = tuple(self._used), {}
        try:
            if inodes:
                await self._shared.leader.call(ReportUse(self._sessions.id, inodes), Done)
                inodes = ()
        except Failure as failure:
            log.debug("%s: used files are not reported: %s", self._shared.env.name, failure.message)
        finally:
            self._used |= dict.fromkeys(islice(inodes, USED_MAX - len(self._used)))
