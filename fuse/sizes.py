"""Keeps the kernel's size of each open file up to date while other clients change the file.

The kernel asks for the size before stat(2), read(2) and lseek(2). Everything else uses the size
that it saw last: page faults, copy_file_range(2), sendfile(2), splice(2), and the position of an
append. So other clients announce each new size, and wait for the answer (`dfs.client.file.sizes`).

Invariant: the kernel's size of an open file is at least the true one.
- Growth is pushed into the kernel (`fuse.invalidation.Grow`). The same is done for what this mount
  could not hear of: growth before the open, and while it was cut off from the leader.
- There is no notice that makes a file shorter. A mount of root has the kernel ask for the size.
  Otherwise the kernel learns it from the first read that ends early (`fuse.pages`).

The kernel is only ever given sizes that the file has had. With a larger one it would return zeros
that nobody wrote.
"""

from __future__ import annotations

import logging
from collections import Counter
from collections.abc import Callable, Iterable
from contextlib import suppress

import trio

from dfs.errors import Failure
from dfs.messages.sizes import NewSize
from dfs.namespace.shard_inodes import shard_of
from dfs.runtime import Clock
from fuse.backend import Backend, BackendFile
from fuse.invalidation import AskSize, Grow, Invalidation, Notice

log = logging.getLogger(__name__)

# Seconds to wait for a notice about pages while reads or writes are in progress. These keep pages
# locked, and may wait for the very client that waits for the notice.
BUSY_S = 0.1
IDLE_S = 0.8  # the same otherwise; less than the leader's `recall_wait_s`


class Sizes:
    """The sizes that one mount's kernel knows.

    `pages` is the queue of notices about pages. `asks` is the one for `AskSize`, which waits for
    the cluster.
    """

    def __init__(
        self, clock: Clock, backend: Backend, pages: Invalidation, asks: Invalidation
    ) -> None:
        self._clock, self._backend, self._pages, self._asks = clock, backend, pages, asks
        self.sent: dict[int, int] = {}  # inode -> its size in the last answer to the kernel
        self.reads = 0  # requests in progress
        self._writes = Counter[int]()  # inode -> requests in progress
        # Whether programs can do nothing with the file but append to it.
        self.only_appends: Callable[[int], bool] = lambda _: False
        self._doubted: dict[int, None] = {}  # open files whose announcements may have been missed
        self._fetching: dict[int, dict[int, None]] = {}  # those that wait for its task, by shard
        self._wake = trio.Event()

    def begin_write(self, inode: int) -> None:
        self._writes[inode] += 1

    def end_write(self, inode: int) -> None:
        self._writes[inode] -= 1
        if not self._writes[inode]:
            del self._writes[inode]

    async def opened(self, file: BackendFile) -> None:
        """The file may have grown between the kernel's last question and its open."""
        size_bytes = file.attributes.size_bytes
        if not file.unchanged and size_bytes > self.sent.get(file.inode, 0):
            self.sent[file.inode] = size_bytes
            with trio.CancelScope(shield=True):  # the wait is short, and the file is open
                await self.until_done(_submit(self._pages, Grow(file.inode, size_bytes)))

    async def take(self, size: NewSize) -> bool:
        """Give an announced size to the kernel. Returns whether the next one is needed, too."""
        inode = size.inode
        if not self._backend.is_open(inode):
            return False
        is_written = inode in self._writes
        if is_written and self.only_appends(inode):
            # The append has its position already, and later ones wait for it. It will learn the
            # size when it gets the file. So mounts that append all the time announce little.
            return False
        grown = _submit(self._pages, Grow(inode, size.size_bytes))
        if is_written:  # that write may hold a page, and wait for its own announcement
            return True
        await self.until_done(grown)
        if size.truncated:  # only now: the kernel ignores an answer that a notice has overtaken
            await self.until_done(_submit(self._asks, AskSize(inode)))
        return True

    async def until_done(self, done: trio.Event) -> None:
        """Wait for a notice about pages, unless that may be a deadlock."""
        with self._clock.move_on_after(IDLE_S):
            while not await self._clock.wait(done, BUSY_S) and not (self.reads or self._writes):
                pass

    def doubt(self, inodes: Iterable[int]) -> None:
        """Announcements about these open files may have been missed: fetch their sizes."""
        self._doubted.update(dict.fromkeys(inodes))
        self._wake.set()

    async def run(self) -> None:
        """Fetch the sizes that are in doubt, until cancelled."""
        async with trio.open_nursery() as nursery:
            while True:
                await self._wake.wait()
                self._wake = trio.Event()
                doubted, self._doubted = self._doubted, {}
                for inode in doubted:
                    shard = shard_of(inode)
                    if shard not in self._fetching:
                        nursery.start_soon(self._fetch_all, shard)
                    self._fetching.setdefault(shard, {})[inode] = None

    async def _fetch_all(self, shard: int) -> None:
        """Each shard has its own task, since one may be away for long."""
        while inodes := self._fetching[shard]:
            self._fetching[shard] = {}
            for inode in inodes:
                await self._fetch(inode)
        del self._fetching[shard]

    async def _fetch(self, inode: int) -> None:
        while self._backend.is_open(inode):
            try:
                found = await self._backend.attributes(inode)
            except Failure as failure:
                log.debug("inode %d: its size is not known: %s", inode, failure.message)
                if not failure.retryable:
                    return
                await self._clock.sleep(IDLE_S)
            else:
                await self.until_done(_submit(self._pages, Grow(inode, found.size_bytes)))
                return


def _submit(queue: Invalidation, notice: Notice) -> trio.Event:
    with suppress(Failure):  # the mount is ending, or the queue is full
        return queue.submit(notice)
    done = trio.Event()
    done.set()
    return done
