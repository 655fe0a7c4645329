"""Writes FUSE notifications (*notices*) to the kernel, and queues those for names and attributes.

The kernel carries out a notice synchronously, within the write that sends it. For a name it takes
the lock of the directory, which a request in progress may hold. If a handler sent the notice, or if
the event loop did while a handler of that directory waits, it would block for ever, and SIGKILL
would not help.

So notices wait in a bounded queue. A thread sends them in order, in batches. A handler must never
wait for one. Notices about the pages and sizes of open files bypass the queue (`fuse.coherence`).

The kernel answers ENOENT for a name or inode that it does not know. That is as good as success.
"""

import errno
import logging
import mmap
import os
import struct
from collections import deque
from collections.abc import Iterable
from dataclasses import dataclass
from typing import Protocol

import pyfuse3
import trio

from dfs.errors import Code, Failure
from dfs.runtime import Env

log = logging.getLogger(__name__)

LANE = "kernel invalidation"
BATCH = 256


@dataclass(frozen=True, slots=True)
class InvalidateInode:
    """Invalidate an inode's cached attributes, and also its pages unless `attributes_only`."""

    inode: int
    attributes_only: bool = False


@dataclass(frozen=True, slots=True)
class InvalidateName:
    """Invalidate what the kernel has cached of a name: its inode, or its absence.

    With `look_again` the entry only expires: the kernel keeps it, but revalidates it before use.
    """

    parent: int
    name: bytes
    look_again: bool = False


Notice = InvalidateInode | InvalidateName


class Kernel(Protocol):
    """The notices, as pyfuse3 sends them. All of them block, and raise OSError."""

    def invalidate_inode(self, inode: int, attr_only: bool) -> None: ...

    def invalidate_pages(self, inode: int, offset: int, length_bytes: int) -> None: ...

    def invalidate_entry(self, inode_p: int, name: bytes) -> None: ...

    def expire_entry(self, inode_p: int, name: bytes) -> None: ...

    def grow(self, inode: int, size_bytes: int) -> None: ...


class MountedKernel:
    """The kernel's side of this process's mount.

    An invalidated name is gone until a program looks it up again. For a directory this has side
    effects: programs that work in it have no getcwd(2), and mounts in it are unmounted. An expired
    name stays. pyfuse3 cannot send the notice for expiry, so it is written here. Kernels before
    Linux 6.2 treat it as an invalidation.
    """

    NOTICE = struct.Struct("=IiQ QII")  # fuse_out_header, fuse_notify_inval_entry_out
    PAGES_NOTICE = struct.Struct("=IiQ Qqq")  # fuse_out_header, fuse_notify_inval_inode_out
    STORE_NOTICE = struct.Struct("=IiQ QQI4x")  # fuse_out_header, fuse_notify_store_out
    INVALIDATE_INODE = 2  # FUSE_NOTIFY_INVAL_INODE
    INVALIDATE_ENTRY = 3  # FUSE_NOTIFY_INVAL_ENTRY
    STORE = 4  # FUSE_NOTIFY_STORE
    EXPIRE_ONLY = 1  # FUSE_EXPIRE_ONLY

    def __init__(self, root: int = 1) -> None:
        """`root` is the inode that the kernel calls 1."""
        self._numbers = {root: pyfuse3.ROOT_INODE}
        self._unreadable = mmap.mmap(-1, 1, flags=mmap.MAP_PRIVATE, prot=0)
        self.descriptor: int | None = None  # of /dev/fuse, once mounted; None if it is not known

    def _number(self, inode: int) -> pyfuse3.InodeT:
        return pyfuse3.InodeT(self._numbers.get(inode, inode))

    def invalidate_inode(self, inode: int, attr_only: bool) -> None:
        pyfuse3.invalidate_inode(self._number(inode), attr_only)

    def invalidate_pages(self, inode: int, offset: int, length_bytes: int) -> None:
        if self.descriptor is None:
            self.invalidate_inode(inode, False)
            return
        head = self.PAGES_NOTICE.size, self.INVALIDATE_INODE, 0
        os.write(self.descriptor, self.PAGES_NOTICE.pack(*head, inode, offset, length_bytes))

    def invalidate_entry(self, inode_p: int, name: bytes) -> None:
        pyfuse3.invalidate_entry(self._number(inode_p), pyfuse3.FileNameT(name))

    def expire_entry(self, inode_p: int, name: bytes) -> None:
        if self.descriptor is None:
            self.invalidate_entry(inode_p, name)
            return
        length = self.NOTICE.size + len(name) + 1
        about = self._number(inode_p), len(name), self.EXPIRE_ONLY
        notice = self.NOTICE.pack(length, self.INVALIDATE_ENTRY, 0, *about)
        os.write(self.descriptor, notice + name + b"\0")

    def grow(self, inode: int, size_bytes: int) -> None:
        """Raise the file's size without giving the kernel any data.

        Only the notice that stores bytes in the page cache can change a size. The kernel extends
        the file first, and then copies the bytes (fuse_notify_store). The file's last byte is not
        known here, so the notice points to memory that cannot be read, and the copy fails.
        """
        if self.descriptor is None or not size_bytes:
            return
        length = self.STORE_NOTICE.size + 1
        notice = self.STORE_NOTICE.pack(length, self.STORE, 0, inode, size_bytes - 1, 1)
        try:
            os.writev(self.descriptor, [notice, self._unreadable])
        except OSError as error:
            if error.errno != errno.EFAULT:
                raise


class Invalidation:
    """The queue of notices to one kernel, and the task that sends them."""

    def __init__(self, env: Env, limit: int, kernel: Kernel) -> None:
        self._env, self.clock = env, env.clock
        self._limit = limit
        self.kernel = kernel
        self._queue: deque[tuple[Notice, trio.Event]] = deque()
        self._wake = trio.Event()
        self._stopped = False
        self.idle = trio.Event()  # set once `run` sends nothing more

    def submit(self, notice: Notice, *, must: bool = False) -> trio.Event:
        """Queue a notice. Returns an event that is set once the kernel has carried it out.

        Never wait for the event in a handler. Raises Failure UNAVAILABLE if the mount is ending:
        then its caches end, too. Raises OVERLOADED if the queue is full, unless the notice `must`
        be sent. The sender of such notices has to limit their number.
        """
        if self._stopped:
            raise Failure(Code.UNAVAILABLE, "the mount is ending")
        if len(self._queue) >= self._limit and not must:
            raise Failure(Code.OVERLOADED, f"{self._limit} kernel invalidations are waiting")
        done = trio.Event()
        self._queue.append((notice, done))
        self._wake.set()
        return done

    def submit_all(self, notices: Iterable[Notice]) -> None:
        """Queue notices that nobody waits for.

        There is no limit, since each of them matters, and there are no more than the names and
        inodes that the kernel has cached. Does nothing if the mount is ending.
        """
        if not self._stopped:
            self._queue.extend((notice, trio.Event()) for notice in notices)
            self._wake.set()

    async def run(self) -> None:
        """Send notices until `stop`."""
        try:
            while not self._stopped:
                await self._wake.wait()
                self._wake = trio.Event()
                while self._queue and not self._stopped:
                    await self._send_batch()
        finally:
            self.idle.set()

    def stop(self) -> None:
        """Send no more notices. One that is being sent may still block: see `idle`."""
        self._stopped = True
        self._wake.set()

    async def _send_batch(self) -> None:
        batch = [self._queue.popleft() for _ in range(min(BATCH, len(self._queue)))]
        notices = [notice for notice, _ in batch]
        await self._env.run_blocking(lambda: self._send(notices), LANE)
        for _, done in batch:
            done.set()

    def _send(self, notices: list[Notice]) -> None:
        """Send notices. Runs in the thread."""
        for notice in notices:
            if self._stopped:
                return
            try:
                self._send_one(notice)
            except FileNotFoundError:
                continue
            except OSError as error:
                # This is normal while a mount is ending. At any other time the kernel's caches are
                # stale now.
                log.error("%s: the kernel did not take %s: %s", self._env.name, notice, error)

    def _send_one(self, notice: Notice) -> None:
        match notice:
            case InvalidateInode(inode, attributes_only):
                self.kernel.invalidate_inode(inode, attributes_only)
            case InvalidateName(parent, name, look_again=True):
                self.kernel.expire_entry(parent, name)
            case InvalidateName(parent, name):
                self.kernel.invalidate_entry(parent, name)
