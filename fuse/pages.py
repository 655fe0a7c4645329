"""Keeps direct reads and writes consistent with the pages in the kernel's cache.

Most descriptors that only write bypass the kernel's page cache (`passes_page_cache`). A program
that has the file mapped changes the cached pages, and the kernel later writes back each of them as
a whole. So a page from before a direct write would undo that write. Linux 6.6 and newer drop such
pages around the write. But a program that stores into the mapping meanwhile brings the old page
back, and older kernels drop nothing. So the mount takes care of it, on all kernels:
1. Direct writes, appends and write-backs of one file take turns.
2. Bytes that were written directly are *newer* than the kernel's page, until the kernel has dropped
   that page or reads it again. A write-back does not overwrite newer bytes.
3. A direct write is answered after its pages are dropped. So every later read sees it.
4. Before a direct read the kernel writes back the pages that were changed through a mapping.
5. A program that has set O_APPEND with fcntl(2) appends through the cache. The kernel puts the data
   into its pages where it last saw the end of the file. If another mount has appended since, these
   pages are wrong, and rule 2 applies to these bytes, too.
6. An append that lands behind the kernel's end of the file gives the kernel the true one.
7. A read for the cache that finds nothing is answered after the reads at lower offsets. The
   kernel takes the first short answer for the end of the file, ignores those of the other reads
   that are in progress, and fills what they lack with zeros.
8. The kernel puts a cached write into its pages first, and may leave it there if the write fails.
   So rule 2 applies to the file's real bytes, and the error is returned once the pages are dropped.

If the kernel drops pages by itself, this costs something only while a descriptor is open through
which the file can be mapped and changed.

The kernel may keep the last page of a cached write locked until the write is answered, if it has
not read that page. So such a write never waits for a notice, except for a moment under rule 8.
Reads that fill pages never do.
"""

from __future__ import annotations

from collections.abc import Awaitable, Callable
from contextlib import suppress
from dataclasses import dataclass, field

import trio

from dfs.errors import Failure
from dfs.messages.common import Credentials
from dfs.runtime import Buffer
from dfs.runtime.lock import Lock
from fuse.handles import Handle, Handles
from fuse.invalidation import Grow, InvalidatePages, Invalidation
from fuse.kernel import DROPS_WRITTEN_PAGES, is_at_least

Range = tuple[int, int]  # the first byte, and the one after the last
# The number of requests that may wait for notices. The notices wait for write-backs, and these need
# some of the `max_tasks` that handle requests. Above this number a write is answered before its
# pages are dropped. The data is safe then, too, but a mapping may show old bytes for a moment.
WAITING_MAX = 100
REFUSED_WAIT_S = 0.2  # for the pages of a failed write, of which the last one may be locked


@dataclass(slots=True, eq=False)
class _Newer:
    """Bytes that are newer in the file than in the kernel's pages."""

    ranges: list[Range]
    dropped: trio.Event  # set when the kernel has dropped these pages


@dataclass(slots=True, eq=False)
class _File:
    """The state of an inode while requests for it are being handled."""

    turn: Lock = field(default_factory=Lock)
    newer: list[_Newer] = field(default_factory=list)
    requests: int = 0

    @property
    def is_idle(self) -> bool:
        return not self.requests and all(newer.dropped.is_set() for newer in self.newer)


class Pages:
    """Reads and writes the open files of one mount.

    `notices` make the mount's kernel drop pages. `kernel_drops`: the kernel itself drops pages
    around direct writes.
    """

    def __init__(
        self,
        handles: Handles,
        notices: Invalidation,
        *,
        kernel_drops: bool = is_at_least(DROPS_WRITTEN_PAGES),
    ) -> None:
        self._handles, self._notices, self._kernel_drops = handles, notices, kernel_drops
        self._files: dict[int, _File] = {}
        self._waiting = 0
        # inode -> reads for the cache: the event of each answer, and its offset
        self._filling: dict[int, dict[trio.Event, int]] = {}
        self.revoke_grants: Callable[[int], None] = lambda inode: None
        self.answer_returned_below: Callable[[int, int], Awaitable[None]] | None = None

    async def read(
        self, handle: Handle, offset: int, length_bytes: int, *, fills_pages: bool
    ) -> bytes | memoryview:
        """Read from an open file. `fills_pages`: the kernel may read this for its page cache."""
        inode = handle.file.inode
        if fills_pages:
            self._is_read_again(inode, offset, offset + length_bytes)
            return await self._fill(handle, offset, length_bytes)
        if handle.is_direct and self._handles.may_change_pages(inode):
            await self._wait_for(self._drop(inode, offset, offset + length_bytes))
        return await handle.file.read(offset, length_bytes)

    async def _fill(self, handle: Handle, offset: int, length_bytes: int) -> bytes | memoryview:
        reads, answered = self._filling.setdefault(handle.file.inode, {}), trio.Event()
        reads[answered] = offset
        try:
            data = await handle.file.read(offset, length_bytes)
            if not len(data):
                await self._until_answered_below(handle.file.inode, offset)
            return data
        finally:
            del reads[answered]
            answered.set()
            if not reads:
                del self._filling[handle.file.inode]

    async def _until_answered_below(self, inode: int, offset: int) -> None:
        """Rule 7. Reads that were on lanes arrive here late, and in any order."""
        self.revoke_grants(inode)
        if self.answer_returned_below:
            await self.answer_returned_below(inode, offset)
        for answered, start in list(self._filling[inode].items()):
            if start < offset:
                await answered.wait()

    def may_be_ignored(self, handle: Handle) -> bool:
        """Whether the handle may read, or write in place, without regard to the kernel's pages."""
        inode = handle.file.inode
        if inode in self._files:
            return False
        if not handle.is_direct:
            return True
        return self._kernel_drops and not self._handles.may_change_pages(inode)

    async def write(
        self,
        handle: Handle,
        offset: int,
        data: Buffer,
        writer: Credentials | None,
        *,
        appends: bool,
    ) -> None:
        """Write what a program has written. With `appends` it goes to the end of the file.

        The kernel may know an old end, so `offset` does not count then.
        """
        if not (handle.is_direct or appends):
            await handle.file.write(offset, data, writer)
            return
        inode = handle.file.inode
        file = self._begin(inode)
        try:
            async with file.turn:
                if appends:
                    start = await handle.file.append(data, writer)
                else:
                    start = offset
                    await handle.file.write(start, data, writer)
                dropped = self._is_written(handle, file, offset, start, len(data))
            if dropped is not None:
                await self._wait_for(dropped)
        finally:
            self._end(inode, file)

    async def refused(self, inode: int, offset: int, length_bytes: int) -> None:
        """Drop the pages that a failed write through the cache has changed."""
        file = self._begin(inode)
        try:
            dropped = self._is_newer(file, inode, [(offset, offset + length_bytes)])
            with self._notices.clock.move_on_after(REFUSED_WAIT_S):
                await self._wait_for(dropped)
        finally:
            self._end(inode, file)

    def _is_written(
        self, handle: Handle, file: _File, offset: int, start: int, length_bytes: int
    ) -> trio.Event | None:
        """Data was written at `start`, while the kernel assumes that it is at `offset`.

        Returns an event to wait for, or None.
        """
        inode, written = handle.file.inode, (start, start + length_bytes)
        grown = self._submit(Grow(inode, written[1])) if start > offset else None
        if handle.is_direct:
            if self._kernel_drops and not self._handles.may_change_pages(inode):
                return grown
            return self._is_newer(file, inode, [written])
        if start != offset:
            self._is_newer(file, inode, [written, (offset, offset + length_bytes)])
        return None

    async def write_back(
        self, handle: Handle, offset: int, data: Buffer, writer: Credentials | None
    ) -> None:
        """Write pages that were changed through a mapping."""
        inode = handle.file.inode
        file = self._begin(inode)
        try:
            async with file.turn:
                left = [(offset, offset + len(data))]
                for newer in file.newer:
                    for start, stop in newer.ranges if not newer.dropped.is_set() else ():
                        left = without(left, start, stop)
                # Pass the data on as it is, without a copy.
                if left == [(offset, offset + len(data))]:
                    await handle.file.write(offset, data, writer)
                    return
                for start, stop in left:
                    piece = memoryview(data)[start - offset : stop - offset]
                    await handle.file.write(start, piece, writer)
        finally:
            self._end(inode, file)

    def _begin(self, inode: int) -> _File:
        file = self._files.get(inode)
        if file is None:
            self._drop_idle()
            file = self._files[inode] = _File()
        file.requests += 1
        return file

    def _end(self, inode: int, file: _File) -> None:
        file.requests -= 1
        if file.is_idle:
            del self._files[inode]

    def _drop_idle(self) -> None:
        """Remove files without requests whose pages are dropped by now."""
        for inode in [inode for inode, file in self._files.items() if file.is_idle]:
            del self._files[inode]

    def _is_newer(self, file: _File, inode: int, ranges: list[Range]) -> trio.Event:
        """Note that the kernel's pages are outdated there. The event: they are dropped."""
        self.revoke_grants(inode)  # `_is_read_again` has to see each read
        start, stop = min(first for first, _ in ranges), max(last for _, last in ranges)
        newer = _Newer(ranges, self._drop(inode, start, stop))
        file.newer = [old for old in file.newer if not old.dropped.is_set()] + [newer]
        return newer.dropped

    def _is_read_again(self, inode: int, start: int, stop: int) -> None:
        """The kernel reads these pages again, so they will be as new as the file."""
        file = self._files.get(inode)
        for newer in file.newer if file else ():
            newer.ranges = without(newer.ranges, start, stop)

    def _drop(self, inode: int, start: int, stop: int) -> trio.Event:
        """Have the kernel write back and drop its pages of these bytes.

        The event is set when it has.
        """
        return self._submit(InvalidatePages(inode, start, stop - start))

    def _submit(self, notice: InvalidatePages | Grow) -> trio.Event:
        with suppress(Failure):  # the mount is ending, and its pages with it
            return self._notices.submit(notice, must=True)
        done = trio.Event()
        done.set()
        return done

    async def _wait_for(self, dropped: trio.Event) -> None:
        if self._waiting >= WAITING_MAX:
            return
        self._waiting += 1
        try:
            await dropped.wait()
        finally:
            self._waiting -= 1


def without(ranges: list[Range], start: int, stop: int) -> list[Range]:
    """The parts of the ranges that are not between `start` and `stop`."""
    before = [(first, min(last, start)) for first, last in ranges if first < start]
    return before + [(max(first, stop), last) for first, last in ranges if last > stop]
