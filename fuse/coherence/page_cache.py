"""Tracks which pages of one file the kernel may expose, and drops them without the cluster.

The kernel drops a page only under the page's lock. A fill (a READ for the page cache) keeps its
pages locked until it is answered, and a buffered write may do so with its last page. If such a
request waited for the cluster, and the cluster for the drop, they would deadlock. Invariants:

1. A fill is answered only with bytes that were read under a lease which still holds, and never
   while its range is *closed* (`PageCache.close`). Until then its pages expose nothing.
2. `drop` returns when each page is dropped, or locked by an unanswered request. Its notices skip
   the pages of those requests. If a notice blocks on a newer request, another one is sent.
3. During a drop, write-backs are answered at once (`fuse.coherence.write_backs`).

A drop has no timeout, since giving up would leave stale pages. The times in this module only serve
fairness and speed.
"""

import math
from collections.abc import Awaitable, Callable, Iterator
from contextlib import AbstractContextManager, contextmanager
from dataclasses import dataclass, field

from dfs.runtime.broadcast import Broadcast
from fuse.coherence.leases import Permit
from fuse.coherence.notices import DropPages, Notices
from fuse.coherence.ranges import ALL, Range, Ranges, around, in_pages, overlap
from fuse.coherence.write_backs import WriteBacks

REPLACE_AFTER_S = 0.001  # until a notice that may be blocked is sent again; doubles each time
REPLACE_AFTER_MAX_S = 0.1
TURN_S = 0.03  # a recall waits this long for a fill to finish; doubles with each retry of the fill
TURN_MAX_S = 0.5
USE_S = 0.001  # for a program to use the pages that it has just got


@dataclass(slots=True, eq=False)
class _Fill:
    pages: Range
    is_void: bool = False  # what it is reading may be outdated by the time of the answer
    turn_s: float = TURN_S


@dataclass(slots=True, eq=False)
class _Sweep:
    """One notice of a drop."""

    span: Range
    may_be_blocked: bool = False  # a request has locked pages there since it was sent
    shown: Ranges = field(default_factory=Ranges)  # pages that the kernel has got since


class PageCache:
    """The kernel's pages of one file. All ranges are of whole pages."""

    __slots__ = (
        "_answered_at",
        "_changed",
        "_closed",
        "_fills",
        "_inode",
        "_last_pages",
        "_notices",
        "_reopened",
        "_revoke_grants",
        "_sweeps",
        "_write_backs",
        "visible",
    )

    def __init__(
        self,
        inode: int,
        notices: Notices,
        write_backs: WriteBacks,
        changed: Broadcast,
        revoke_grants: Callable[[int], None],
    ) -> None:
        self._inode, self._notices, self._write_backs = inode, notices, write_backs
        self._changed, self._revoke_grants = changed, revoke_grants
        self._reopened = Broadcast()
        self.visible = Ranges()  # the pages that the kernel may show
        self._fills: dict[_Fill, None] = {}
        self._last_pages: list[Range] = []  # of unanswered writes, which may have them locked
        self._closed: list[Range] = []
        self._sweeps: list[_Sweep] = []
        self._answered_at = -math.inf

    @property
    def is_open(self) -> bool:
        """Whether any fill may be answered now, if the client has a lease."""
        return not self._closed and not self._write_backs.waiting

    @property
    def is_idle(self) -> bool:
        """Whether no fill, drop or write-back is in progress."""
        return not self._fills and self.is_open

    def show(self, pages: Range) -> None:
        """Mark pages as visible: the kernel has them, or gets them in this step or from a lane."""
        self.visible.add(pages)
        for sweep in self._sweeps:
            sweep.shown.add(pages)

    # -- requests that lock pages

    async def fill[T](
        self,
        pages: Range,
        lease: Permit,
        read: Callable[[], Awaitable[T]],
        waiting: Callable[[], AbstractContextManager[None]],
    ) -> T:
        """Call `read` until its result is valid under invariant 1, and return that.

        The caller must `show` the pages and answer the kernel in the same step. Each wait for a
        lease or a drop takes place within `waiting()`.
        """
        fill = _Fill(pages)
        self._fills[fill] = None
        self._note_locked(pages)
        try:
            while True:
                if not (self.is_open and lease.is_held):
                    with waiting():
                        await self._until_allowed(fill, lease)
                fill.is_void = False
                data = await read()
                if not fill.is_void and lease.is_held:
                    self._answered_at = self._notices.clock.monotonic()
                    return data
                fill.turn_s = min(2 * fill.turn_s, TURN_MAX_S)
        finally:
            del self._fills[fill]
            self._changed.notify_all()

    async def _until_allowed(self, fill: _Fill, lease: Permit) -> None:
        await self._write_backs.settle()
        while (is_closed := self._is_closed(fill)) or not lease.is_held:
            await (self._reopened.wait() if is_closed else lease.until_held())
            await self._write_backs.settle()

    def _is_closed(self, fill: _Fill) -> bool:
        return any(overlap(fill.pages, closed) for closed in self._closed)

    @contextmanager
    def writing(self, start: int, stop: int) -> Iterator[None]:
        """Track an unanswered buffered write of these bytes.

        The kernel keeps its last page locked if it has neither read nor wholly overwritten that.
        """
        page = in_pages(stop - 1, stop)
        if start <= page[0] and stop == page[1]:
            yield
            return
        self._last_pages.append(page)
        self._note_locked(page)
        try:
            yield
        finally:
            self._last_pages.remove(page)

    def _note_locked(self, pages: Range) -> None:
        for sweep in self._sweeps:
            if overlap(pages, sweep.span):
                sweep.may_be_blocked = True
                self._changed.notify_all()

    async def until_filled(self, span: Range) -> None:
        """Return when the present fills in the span are answered."""
        for fill in [fill for fill in self._fills if overlap(fill.pages, span)]:
            while fill in self._fills:
                await self._changed.wait()

    # -- letting readers finish before a recall: `dfs.client.rows.file_users.FileUser`

    def is_reading(self) -> bool:
        return bool(self._fills) or self._notices.clock.monotonic() < self._answered_at + USE_S

    async def until_read(self) -> None:
        clock, fills = self._notices.clock, list(self._fills)
        with clock.move_on_after(max((fill.turn_s for fill in fills), default=0.0)):
            for fill in fills:
                while fill in self._fills and not self._is_closed(fill):
                    await self._changed.wait()
        if (left_s := self._answered_at + USE_S - clock.monotonic()) > 0:
            await clock.sleep(left_s)

    # -- dropping

    def close(self, span: Range = ALL) -> None:
        """Hold back all fills of the span until `reopen`. Those in progress will read again."""
        self._closed.append(span)
        self._revoke_grants(self._inode)
        for fill in self._fills:
            fill.is_void |= overlap(fill.pages, span)
        self._changed.notify_all()

    def reopen(self, span: Range = ALL) -> None:
        self._closed.remove(span)
        self._reopened.notify_all()

    @contextmanager
    def closed(self, span: Range = ALL) -> Iterator[None]:
        self.close(span)
        try:
            yield
        finally:
            self.reopen(span)

    async def drop(self, span: Range = ALL, *masks: Range) -> None:
        """Drop the pages of a closed span (invariant 2). Write-backs omit the bytes of `masks`."""
        patience_s = REPLACE_AFTER_S
        with self._write_backs.hurried(*masks):
            while (hull := self.visible.hull(span)) is not None:
                sweep = _Sweep(hull)
                self._sweeps.append(sweep)
                try:
                    is_dropped = await self._sweep(sweep, patience_s)
                finally:
                    self._sweeps.remove(sweep)
                if is_dropped:
                    self.visible.remove(hull)
                    if written := sweep.shown.hull(hull):  # by buffered writes, so up to date
                        self.visible.add(written)
                    return
                patience_s = min(2 * patience_s, REPLACE_AFTER_MAX_S)

    async def _sweep(self, sweep: _Sweep, patience_s: float) -> bool:
        """Drop the span's pages. False if the notice may have got stuck before its end."""
        doubtful = [page for page in self._last_pages if overlap(page, sweep.span)]
        if parts := around(sweep.span, (*(fill.pages for fill in self._fills), *doubtful)):
            sent = self._notices.send(DropPages(self._inode, tuple(parts)), self._changed)
            while not sent.is_done and not sweep.may_be_blocked:
                await self._changed.wait()
            with self._notices.clock.move_on_after(patience_s):
                while not sent.is_done:
                    await self._changed.wait()
            if not sent.is_done:
                return False
        for page in doubtful:  # while the write has it locked, it exposes nothing
            await self._notices.until_done_or_blocked(
                DropPages(self._inode, (page,)), progress=lambda: self._write_backs.arrived
            )
        return True
