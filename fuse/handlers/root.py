"""Serves the root directory's attributes and the free space, also while no master answers.

umount(8), df(1) and `ls -l` of the parent directory ask for them, and must not hang with the
cluster. So the last answers are kept, and used when no master answers.

A mount may begin before any master has answered. Until then a stand-in is shown: a directory in
which everybody may do everything, on a file system without any space. A program that looks into the
directory waits for a master. The kernel has permitted this by the stand-in, so the program is then
checked here, by the true owner and mode. Changes are always checked by the client and the masters.

Programs that look for the same name wait for one request, and the kernel passes its answer on to
all of them. So it may not cache names in the directory at first: it then asks again for each.
"""

import errno
import stat
from functools import partial

import pyfuse3

from dfs.messages.common import Attributes, Credentials
from dfs.messages.metadata import FsInfo
from dfs.rules.namespace.permissions import may
from dfs.runtime import Clock
from fuse.backend import Backend
from fuse.coherence.kernel_cache import KernelCache
from fuse.errors import refusal

INODE = pyfuse3.ROOT_INODE
CHECKS_END_AFTER_S = 5.0  # a call goes on at once when its answer is there
NO_SPACE = FsInfo(total_bytes=0, free_bytes=0, inodes_used=0, available_bytes=0)
STAND_IN = Attributes(
    inode=INODE,
    mode=stat.S_IFDIR | 0o777,
    nlink=2,
    uid=0,
    gid=0,
    rdev=0,
    size_bytes=0,
    atime_ns=0,
    mtime_ns=0,
    ctime_ns=0,
    btime_ns=0,
    data_version=0,
)


class Root:
    """What is known of the mounted directory."""

    def __init__(self, backend: Backend, kernel_cache: KernelCache, inode: int = INODE) -> None:
        self.inode = inode
        self._backend, self._kernel_cache = backend, kernel_cache
        self.last: Attributes | None = None
        self._space: FsInfo | None = None
        self.checks = False  # callers may have been permitted by the stand-in

    @property
    def is_unknown(self) -> bool:
        """Whether the stand-in is shown."""
        return self.last is STAND_IN

    def begin_unknown(self) -> None:
        """Begin with the stand-in, since no master has answered yet."""
        self.last, self._space = STAND_IN, NO_SPACE
        self.checks, self._kernel_cache.uncached = True, self.inode

    async def end_checks(self, clock: Clock) -> None:
        """After the first answer, wait until no call goes on that the stand-in has permitted."""
        await clock.sleep(CHECKS_END_AFTER_S)
        self.checks, self._kernel_cache.uncached = False, 0

    async def attributes(self) -> Attributes:
        """The attributes, or the last ones while no master answers."""
        ask = partial(self._backend.attributes, self.inode)
        return await self._backend.unless_silent(ask, self.last)

    async def space(self) -> FsInfo:
        """The figures of the file system, or the last ones while no master answers."""
        ask = partial(self._backend.stat_fs, self.inode)
        self._space = await self._backend.unless_silent(ask, self._space)
        return self._space

    async def must_permit(self, caller: Credentials, want: int) -> None:
        """Wait for the true attributes, and check the caller by them. Raises EACCES."""
        self.last = await self._backend.attributes(self.inode)
        if not may(self.last, caller, want):
            raise refusal(errno.EACCES)
