"""The page cache of one inode in a simulated kernel.

As in Linux:
- A fill keeps its pages locked until it is answered. What the answer lacks becomes zeros.
- Whoever drops or truncates pages takes their locks one by one, in rising order.
- A drop writes a dirty page back and waits for the answer, with the page locked.
- A mapped page is read without any lock. A store needs the lock only to make the page dirty.
- A thread that has found a page may copy from it after it was dropped.
"""

from __future__ import annotations

import math
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from dataclasses import dataclass, field
from typing import TYPE_CHECKING

from pyfuse3 import FUSEError

from fuse.coherence.ranges import PAGE
from tests.simulation.kernel.threads import Lock, WaitQueue

if TYPE_CHECKING:
    from tests.simulation.kernel.files import File
    from tests.simulation.kernel.inodes import Inode

FOUND_AT_ONCE = 3  # a walk looks up so many pages, and misses those that appear among them later


@dataclass(eq=False)
class Page:
    index: int
    lock: Lock
    data: bytearray = field(default_factory=lambda: bytearray(PAGE))
    is_up_to_date: bool = False
    is_mapped: bool = False
    is_dirty: bool = False


def pages_for(size_bytes: int) -> int:
    return -(-size_bytes // PAGE)


class Pages:
    """Spans are given as the first page's index, and the one after the last."""

    def __init__(self, inode: Inode) -> None:
        self._inode, self._scheduler, self._traits = inode, inode.scheduler, inode.traits
        self._pages: dict[int, Page] = {}
        self.find = self._pages.get
        self.write_backs = WriteBacks(inode)

    def has(self, page: Page) -> bool:
        return self.find(page.index) is page

    def _add_locked(self, index: int) -> Page:
        page = self._pages[index] = Page(index, Lock(self._scheduler))
        page.lock.is_held = True
        return page

    def _remove(self, page: Page) -> None:
        del self._pages[page.index]
        page.is_mapped = page.is_dirty = False

    async def locked(self, index: int) -> Page:
        """Lock the page, which is added if it is missing."""
        await self._scheduler.step()
        while page := self.find(index):
            await page.lock.acquire()
            if self.has(page):
                return page
            page.lock.release()
        return self._add_locked(index)

    async def _each_locked(self, first: int, stop: float) -> AsyncIterator[Page]:
        while found := sorted(i for i in self._pages if first <= i < stop)[:FOUND_AT_ONCE]:
            for page in [self._pages[index] for index in found]:
                async with page.lock:
                    if self.has(page):
                        yield page
            first = found[-1] + 1

    # -- filling

    async def up_to_date(self, file: File, index: int) -> Page:
        """Find the page, or have it filled. Raises FUSEError."""
        if index not in self._pages:
            await self._read_ahead(file, index)
        page = self.find(index)
        if page is not None and page.is_up_to_date:
            return page
        page = await self.locked(index)
        if page.is_up_to_date:
            page.lock.release()
        else:
            await self.write_backs.until_written(index)
            await self._fill(file, [page], self._inode.version, is_background=False)
        return page

    async def _read_ahead(self, file: File, first: int) -> None:
        wanted = self._scheduler.chance.randint(1, self._traits.read_ahead_pages)
        added = []
        for index in range(first, min(first + wanted, pages_for(self._inode.size_bytes))):
            if index in self._pages:
                break
            added.append(self._add_locked(index))
        for at in range(0, len(added), self._traits.request_pages):
            pages = added[at : at + self._traits.request_pages]
            await self._scheduler.step()
            for page in pages:
                await self.write_backs.until_written(page.index)
            file.hold()
            self._scheduler.spawn(self._fill_in_background, file, pages, self._inode.version)

    async def _fill_in_background(self, file: File, pages: list[Page], version: int) -> None:
        with suppress(FUSEError):  # a reader asks again for its own page
            await self._fill(file, pages, version, is_background=True)
        file.let_go()

    async def _fill(
        self, file: File, pages: list[Page], version: int, *, is_background: bool
    ) -> None:
        offset, length_bytes = pages[0].index * PAGE, len(pages) * PAGE
        try:
            data = await self._inode.connection.fill(
                file.handle, offset, length_bytes, is_background=is_background
            )
            if len(data) < length_bytes:
                self._inode.take_end(offset + len(data), version)
            for number, page in enumerate(pages):
                page.data[:] = data[number * PAGE :][:PAGE].ljust(PAGE, b"\0")
                page.is_up_to_date = True
        finally:
            for page in pages:
                page.lock.release()

    # -- writing back and dropping

    def _clean(self, page: Page) -> None:
        page.is_dirty = False
        self.write_backs.add(page)

    async def write_dirty(self, first: int = 0, stop: float = math.inf) -> None:
        """Begin to write the dirty pages back."""
        for page in [page for _, page in sorted(self._pages.items()) if page.is_dirty]:
            if first <= page.index < stop:
                async with page.lock:
                    if page.is_dirty:
                        self._clean(page)

    async def _until_droppable(self, page: Page) -> None:
        if not self._traits.writes_back_copies:
            await self.write_backs.until_written(page.index)

    async def drop(self, first: int = 0, stop: float = math.inf) -> None:
        async for page in self._each_locked(first, stop):
            await self._until_droppable(page)
            page.is_mapped = False
            if page.is_dirty:
                self._clean(page)
                await self.write_backs.until_written(page.index)
            self._remove(page)

    async def truncate(self, size_bytes: int) -> None:
        """Discard what lies behind that size, dirty or not."""
        kept = pages_for(size_bytes)
        for page in self._pages.values():
            page.is_mapped &= page.index < kept
        async for page in self._each_locked(size_bytes // PAGE, math.inf):
            await self._until_droppable(page)
            if page.index < kept:
                page.data[size_bytes % PAGE :] = bytes(-size_bytes % PAGE)
            else:
                self._remove(page)

    def evict_one(self) -> None:
        """As under memory pressure. The mount does not learn of it."""
        if self._pages:
            page = self._scheduler.chance.choice(list(self._pages.values()))
            if not (page.lock.is_held or page.is_dirty or self.write_backs.has(page.index)):
                self._remove(page)


class WriteBacks:
    """The pages of one inode that are on their way to the mount."""

    def __init__(self, inode: Inode) -> None:
        self._inode, self._queue = inode, WaitQueue(inode.scheduler)
        self._held_back: dict[int, bytes] = {}
        self._sent: set[int] = set()
        self._is_suspended = False
        self._failure: FUSEError | None = None

    def has(self, index: int) -> bool:
        return index in self._sent or index in self._held_back

    async def until_written(self, index: int) -> None:
        await self._queue.until(lambda: not self.has(index))

    def add(self, page: Page) -> None:
        self._held_back[page.index] = bytes(page.data)
        self._send_all()

    def _send_all(self) -> None:
        if self._is_suspended:
            return
        pages, self._held_back = self._held_back, {}
        for index, data in pages.items():
            if (left_bytes := self._inode.size_bytes - index * PAGE) > 0:
                file = self._inode.mapped_for_writing[0]
                file.hold()
                self._sent.add(index)
                self._inode.scheduler.spawn(self._send, file, index, data[:left_bytes])
        self._queue.wake()

    async def _send(self, file: File, index: int, data: bytes) -> None:
        try:
            await self._inode.connection.write_back(file.handle, index * PAGE, data)
        except FUSEError as failure:
            self._failure = failure
        self._sent.remove(index)
        self._queue.wake()
        file.let_go()

    @asynccontextmanager
    async def suspended(self) -> AsyncIterator[None]:
        """Wait for those that are sent, and send no more. The caller holds the inode's lock."""
        self._is_suspended = True
        await self._queue.until(lambda: not self._sent)
        try:
            yield
        finally:
            self._is_suspended = False
            self._send_all()

    async def until_all_written(self) -> None:
        async with self.suspended():
            return

    def raise_failure(self) -> None:
        """Linux reports a failure once to each descriptor. Programs here end at the first."""
        if self._failure is not None:
            raise FUSEError(self._failure.errno)
