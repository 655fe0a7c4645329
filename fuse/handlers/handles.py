"""The open files of one mount, by the handle numbers that the kernel uses.

A handle number is used once. `Handles` also counts the writers of each inode, because some things
may be remembered only while this mount writes to a file.
"""

import errno
import logging
import os
from collections import Counter
from collections.abc import Callable
from dataclasses import dataclass, field

import trio

from dfs.client.access_times import Policy
from dfs.errors import Failure
from fuse.backend import AccessTimes, BackendFile
from fuse.errors import refusal

log = logging.getLogger(__name__)


@dataclass(slots=True)
class Handle:
    """An open file, and how it was opened."""

    file: BackendFile
    flags: int
    is_direct: bool  # reads and writes go past the kernel's page cache
    was_read: bool = False
    writes: bool = field(init=False)
    only_appends: bool = field(init=False)
    may_change_pages: bool = field(init=False)  # programs can change the file through a mapping

    def __post_init__(self) -> None:
        access = self.flags & os.O_ACCMODE
        self.writes = access != os.O_RDONLY
        self.only_appends = access == os.O_WRONLY and bool(self.flags & os.O_APPEND)
        self.may_change_pages = access == os.O_RDWR and not self.is_direct

    def note_read(self, times: AccessTimes) -> None:
        if not self.was_read or times.policy is Policy.STRICT:
            self.was_read = True
            if not self.flags & os.O_NOATIME:
                times.note(self.file.inode)


def passes_page_cache(flags: int) -> bool:
    """Whether writes to a file that is opened with these flags go past the kernel's page cache.

    This is faster. A write of 128 KiB or more takes a third of the time, because nothing is copied
    page by page. One of 4 KiB takes half the time, because the kernel asks for
    `security.capability` before every write through its cache. `fuse.coherence` keeps such
    writes coherent with cached readers and mappings of the same mount.

    It applies to O_WRONLY only, since a direct file could not be mapped shared. It does not apply
    to O_SYNC and O_DSYNC, because the kernel asks for the sync after each write only on the other
    path.
    """
    if flags & os.O_APPEND:
        return True  # only the client knows where the end of the file is
    return flags & os.O_ACCMODE == os.O_WRONLY and not flags & (os.O_SYNC | os.O_DSYNC)


class Handles:
    """The open files.

    `last_writer_left(inode)` is called when its last handle for writing is closed.
    """

    def __init__(self, last_writer_left: Callable[[int], None]) -> None:
        self._handles: dict[int, Handle] = {}
        self._writers: dict[int, int] = {}
        # inode -> number of handles that may change its pages
        self._changing_pages: dict[int, int] = {}
        self._positioned = Counter[int]()  # inode -> number of handles that do not only append
        self._last_writer_left = last_writer_left
        self._next, self._missing = 1, errno.EBADF

    def __len__(self) -> int:
        return len(self._handles)

    def continue_from(self, number: int) -> None:
        """Lower numbers are those of an earlier process. Handles that are missing were lost."""
        self._next, self._missing = number, errno.EIO

    def add(self, file: BackendFile, flags: int, number: int = 0) -> int:
        """Add an open file. Returns its handle number, which an earlier process may have chosen."""
        if not number:
            number = self._next
            self._next += 1
        handle = self._handles[number] = Handle(file, flags, passes_page_cache(flags))
        if handle.writes:
            self._writers[file.inode] = self._writers.get(file.inode, 0) + 1
        if handle.may_change_pages:
            self._changing_pages[file.inode] = self._changing_pages.get(file.inode, 0) + 1
        if not handle.only_appends:
            self._positioned[file.inode] += 1
        return number

    def get(self, number: int) -> Handle:
        handle = self._handles.get(number)
        if handle is None:
            raise refusal(self._missing)
        return handle

    def find(self, number: int) -> Handle | None:
        return self._handles.get(number)

    def is_written(self, inode: int) -> bool:
        """Whether this mount has the inode open for writing."""
        return inode in self._writers

    def only_appends(self, inode: int) -> bool:
        """Whether all handles of the inode were opened for nothing but appending."""
        return inode not in self._positioned

    def may_change_pages(self, inode: int) -> bool:
        """Whether a program of this mount may have the file mapped, and change it that way.

        A mapping keeps its handle open, and so do pages that are being written back.
        """
        return inode in self._changing_pages

    async def close(self, number: int) -> None:
        """Remove a handle and close its file. Raises Failure if the last flush has failed."""
        handle = self.get(number)
        del self._handles[number]
        if handle.writes:
            self._writer_left(handle.file.inode)
        if handle.may_change_pages:
            self._changing_pages[handle.file.inode] -= 1
            if not self._changing_pages[handle.file.inode]:
                del self._changing_pages[handle.file.inode]
        if not handle.only_appends:
            self._positioned[handle.file.inode] -= 1
            if not self._positioned[handle.file.inode]:
                del self._positioned[handle.file.inode]
        await handle.file.close()

    async def close_all(self) -> None:
        """Close the files that are still open when the mount ends. Failures are logged."""
        async with trio.open_nursery() as nursery:
            for number in list(self._handles):
                nursery.start_soon(self._close_logged, number)

    async def _close_logged(self, number: int) -> None:
        inode = self._handles[number].file.inode
        try:
            await self.close(number)
        except Failure as failure:
            log.error("inode %d: its last data may be lost: %s", inode, failure.message)

    def _writer_left(self, inode: int) -> None:
        self._writers[inode] -= 1
        if self._writers[inode] == 0:
            del self._writers[inode]
            self._last_writer_left(inode)
