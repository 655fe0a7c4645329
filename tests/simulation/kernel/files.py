"""The system calls on an open file of a simulated kernel. All raise FUSEError."""

import errno
import fcntl
import os
from collections.abc import Iterator
from contextlib import nullcontext, suppress

from pyfuse3 import FileInfo, FUSEError

from fuse.coherence.ranges import PAGE
from tests.simulation.kernel.inodes import Inode
from tests.simulation.kernel.pages import Page, pages_for
from tests.simulation.kernel.threads import DELICATE


def _pieces(offset: int, stop: int) -> Iterator[tuple[int, int, int]]:
    """For each page of these bytes its index, and where they begin and end within it."""
    for index in range(offset // PAGE, pages_for(stop)):
        yield index, max(offset - index * PAGE, 0), min(stop - index * PAGE, PAGE)


class File:
    """An open file, which is also mapped as a whole. Changing `flags` is like fcntl(2)."""

    def __init__(self, inode: Inode, flags: int, opened: FileInfo) -> None:
        self.flags, self.handle, self._is_direct = flags, opened.fh, opened.direct_io
        self._inode, self._pages, self._connection = inode, inode.pages, inode.connection
        self._step = inode.scheduler.step
        self._references = 1

    def hold(self) -> None:
        """Put off its release, as a background request does."""
        self._references += 1

    def let_go(self) -> None:
        self._references -= 1
        if not self._references:
            self._inode.scheduler.spawn(self._release)

    async def _release(self) -> None:
        with suppress(FUSEError):
            await self._connection.release(self.handle)

    async def close(self) -> None:
        """Not for a file that has been stored into."""
        try:
            await self._pages.write_dirty()
            async with self._inode.lock:
                await self._pages.write_backs.until_all_written()
            await self._connection.flush(self.handle)
        finally:
            self.let_go()

    async def fsync(self) -> None:
        """Also msync(2)."""
        async with self._inode.lock:
            await self._pages.write_dirty()
            await self._pages.write_backs.until_all_written()
            self._pages.write_backs.raise_failure()
            await self._connection.fsync(self.handle)

    async def size(self, *, anew: bool = False) -> int:
        """`anew` is AT_STATX_FORCE_SYNC."""
        return await (self._inode.ask() if anew else self._inode.revalidate())

    async def truncate(self, size_bytes: int) -> None:
        await self._connection.ask_for_capability(self._inode.number)
        async with self._inode.lock:
            await self._inode.truncate(self.handle, size_bytes)

    async def lock(self, offset: int) -> None:
        await self._connection.set_lock(self._inode.number, self.handle, fcntl.F_WRLCK, offset)

    async def unlock(self, offset: int) -> None:
        await self._connection.set_lock(self._inode.number, self.handle, fcntl.F_UNLCK, offset)

    # -- reading

    async def pread(self, offset: int, length_bytes: int) -> bytes:
        if self._is_direct:
            fill = self._connection.fill
            return await fill(self.handle, offset, length_bytes, is_background=False)
        await self._inode.revalidate()
        return await self.sendfile(offset, length_bytes)

    async def sendfile(self, offset: int, length_bytes: int) -> bytes:
        """Read without asking for attributes. An error after the first page ends it early."""
        data = bytearray()
        for index, start, stop in _pieces(offset, offset + length_bytes):
            if index * PAGE + start >= self._inode.size_bytes:
                break
            try:
                page = await self._pages.up_to_date(self, index)
            except FUSEError as error:
                if error.errno == errno.EINTR:  # programs repeat such a call
                    return await self.sendfile(offset, length_bytes)
                if not data:
                    raise
                break
            await self._inode.scheduler.stall(self._inode.traits.stall_before_size_s)
            end = max(0, min(stop, self._inode.size_bytes - index * PAGE))
            await self._step()
            data += page.data[start:end]
            if end < stop:
                break
        return bytes(data)

    # -- the mapping

    async def _mapped(self, index: int) -> Page | None:
        """Returns in a step in which the page is mapped; None if it lies behind the end."""
        await self._step()
        while (page := self._pages.find(index)) is None or not page.is_mapped:
            if index >= pages_for(self._inode.size_bytes):
                return None
            page = await self._pages.up_to_date(self, index)
            async with page.lock:
                if self._pages.has(page) and page.is_up_to_date:
                    page.is_mapped |= index < pages_for(self._inode.size_bytes)
            await self._step()
        return page

    async def load(self, offset: int, length_bytes: int) -> bytes:
        """It ends before the first page that would raise SIGBUS for lying behind the end."""
        data = bytearray()
        for index, start, stop in _pieces(offset, offset + length_bytes):
            if (page := await self._mapped(index)) is None:
                break
            data += page.data[start:stop]
        return bytes(data)

    async def store(self, offset: int, data: bytes) -> None:
        if self not in self._inode.mapped_for_writing:
            self._inode.mapped_for_writing.append(self)
        for index, start, stop in _pieces(offset, offset + len(data)):
            page = await self._writable(index)
            page.data[start:stop] = data[index * PAGE + start - offset :][: stop - start]

    async def _writable(self, index: int) -> Page:
        while page := await self._mapped(index):
            if page.is_dirty:
                return page
            async with page.lock:
                if self._pages.has(page):
                    await self._pages.write_backs.until_written(index)
                    page.is_dirty = True
        raise FUSEError(errno.EFAULT)

    # -- writing

    async def pwrite(self, offset: int, data: bytes) -> None:
        """A call that fails after its first request raises too, where Linux returns a count."""
        async with self._inode.lock:
            if self.flags & os.O_APPEND:
                offset = self._inode.size_bytes
            if self._is_direct:
                await self._write_directly(offset, data)
            else:
                await self._connection.ask_for_capability(self._inode.number)
                await self._write_through_cache(offset, data)

    async def _write_directly(self, offset: int, data: bytes) -> None:
        traits, span = self._inode.traits, (offset // PAGE, pages_for(offset + len(data)))
        if traits.drops_before_direct_writes:
            await self._pages.write_dirty(*span)
        if any(map(self._pages.write_backs.has, range(*span))):
            await self._pages.write_backs.until_all_written()
        if traits.drops_before_direct_writes:
            await self._pages.drop(*span)
        written_to = 0
        try:
            for at in range(0, len(data), traits.request_pages * PAGE):
                part = data[at : at + traits.request_pages * PAGE]
                await self._step()
                await self._connection.write(self.handle, offset + at, part, self.flags)
                written_to = offset + at + len(part)
        finally:
            self._inode.grow_to(written_to)

    async def _write_through_cache(self, offset: int, data: bytes) -> None:
        extends, written_to = offset + len(data) > self._inode.size_bytes, 0
        with self._inode.changing_size() if extends else nullcontext():
            try:
                while data:
                    count = await self._write_some_pages(offset, data)
                    offset = written_to = offset + count
                    data = data[count:]
                await self._step()
            finally:
                self._inode.grow_to(written_to)

    async def _write_some_pages(self, offset: int, data: bytes) -> int:
        """Copy into pages, and send one request. A page that stays incomplete stays locked."""
        pages, count, incomplete = [], 0, None
        for index, start, stop in _pieces(offset, offset + len(data)):
            page = await self._pages.locked(index)
            page.data[start:stop] = data[count : count + stop - start]
            count += stop - start
            pages.append(page)
            page.is_up_to_date |= stop - start == PAGE
            if not page.is_up_to_date:
                incomplete = page
                break
            page.lock.release()
            if len(pages) == self._inode.traits.request_pages:
                break
        try:
            await self._step(DELICATE)
            for page in pages:
                await self._pages.write_backs.until_written(page.index)
            await self._connection.write(self.handle, offset, data[:count], self.flags)
        except FUSEError:
            for page in pages:
                page.is_up_to_date = False
            raise
        finally:
            if incomplete is not None:
                incomplete.lock.release()
        return count
