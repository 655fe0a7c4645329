"""Reads directories of any size, in the pieces that the kernel asks for.

A request has an offset and a buffer. The offset is the cookie of the last entry that the kernel
took, or 0 for the start. Each request fetches about as many entries from the master as fit into the
buffer. So listing n entries costs n, seekdir and telldir work, and rewinddir shows changes.

Names that are created after the listing has begun are left out. Otherwise a program that renames or
copies files within the directory while listing it might never come to an end.

Nothing is kept between requests, on purpose. The answer contains attributes, and the kernel takes
them as current at the time of its request. Attributes that were fetched earlier could show a file
with an old size, and the kernel would truncate its pages.
"""

import errno
from collections.abc import Sequence

import pyfuse3

from dfs.messages.common import Credentials
from dfs.messages.metadata import DirectoryEntry
from fuse.backend import Backend
from fuse.calls import inode_of_request
from fuse.coherence.kernel_cache import KernelCache
from fuse.errors import refusal
from fuse.handlers.entries import entry_of
from fuse.handlers.removals import Removals

# Entries fetched for the first request of an open directory. So many fit the 32 KiB in which glibc
# asks (152 bytes each, and the name). How many really fit turns out then: older kernels take no
# more than a page, newer ones up to 1 MiB, and pyfuse3 does not report the size.
FIRST_LIMIT = 192
MAX_LIMIT = 2048
DOTS = (b".", b"..")
SPARE = 8  # entries fetched beyond what fitted last time, since names differ in length


class Directory:
    """An open directory. The kernel sends one request at a time for it."""

    def __init__(
        self,
        backend: Backend,
        kernel_cache: KernelCache,
        inode: int,
        removals: Removals | None = None,
        thread: int = 0,
    ) -> None:
        self._removals, self._thread = removals, thread  # which has opened it
        self._backend, self._kernel_cache = backend, kernel_cache
        self.inode = inode
        self.fetch = backend.read_directory  # `fuse.handlers.past` has its own
        self.opener: Credentials | None = (
            None  # if `fuse.handlers.root` still has to check that user
        )
        self._limit = FIRST_LIMIT
        # The last cookie of the directory, if the last answer reached it.
        self._end: int | None = None
        self._newer = 0  # entries from this cookie on are newer than the listing; 0: not known

    async def read(self, after_cookie: int, token: pyfuse3.ReaddirToken) -> None:
        """Answer one request, for the entries after a cookie."""
        ended, self._end = self._end, None
        if after_cookie and after_cookie == ended:
            return  # this saves the request that would only confirm the end
        began_ns = 0 if after_cookie else self._backend.now_ns()
        page = await self.fetch(self.inode, after_cookie, self._limit)
        if not after_cookie:
            if self._removals is not None:
                is_empty = len(page.entries) <= len(DOTS)
                self._removals.listed(self._thread, self.inode, began_ns, is_empty=is_empty)
            self._newer = page.newer_cookie
        entries, complete = page.entries, page.complete
        if self._newer and entries and entries[-1].cookie >= self._newer:
            entries, complete = tuple(e for e in entries if e.cookie < self._newer), True
        taken = self._reply(token, entries)
        if taken < len(entries):
            self._limit = taken + SPARE
        elif not complete:
            self._limit = min(2 * self._limit, MAX_LIMIT)
        elif entries:
            self._end = entries[-1].cookie

    def _reply(self, token: pyfuse3.ReaddirToken, entries: Sequence[DirectoryEntry]) -> int:
        """Give the kernel entries until its buffer is full. Returns how many it took."""
        for taken, entry in enumerate(entries):
            name = pyfuse3.FileNameT(entry.name)
            if entry.name in DOTS:
                found = entry_of(entry.attributes)  # the kernel does not remember these two
            else:
                found = self._kernel_cache.entry(
                    self.inode, entry.name, entry.attributes, listed=True
                )
            if not pyfuse3.readdir_reply(token, name, found, entry.cookie):
                if entry.name not in DOTS:
                    self._kernel_cache.forgotten([(entry.attributes.inode, 1)])
                return taken
        return len(entries)


class Directories:
    """The open directories of one mount, by the handle numbers that the kernel uses."""

    def __init__(self, backend: Backend, kernel_cache: KernelCache) -> None:
        self._backend, self._kernel_cache = backend, kernel_cache
        self._open: dict[int, Directory] = {}
        self._next, self._is_continued = 1, False

    def continue_from(self, number: int) -> None:
        """Lower numbers are those of an earlier process. Its directories are opened again."""
        self._next, self._is_continued = number, True

    def add(self, directory: Directory) -> int:
        number = self._next
        self._next += 1
        self._open[number] = directory
        return number

    def get(self, number: int) -> Directory:
        if number not in self._open:
            if not self._is_continued:
                raise refusal(errno.EBADF)
            self._open[number] = Directory(self._backend, self._kernel_cache, inode_of_request())
        return self._open[number]

    def close(self, number: int) -> None:
        self._open.pop(number, None)
