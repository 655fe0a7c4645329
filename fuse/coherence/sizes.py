"""Keeps the kernel's size of each open file up to date while other clients change the file.

The kernel asks for the size before stat(2), read(2) and lseek(2). Everything else uses the size
that it saw last: page faults, copy_file_range(2), sendfile(2), splice(2), and the position of an
append. So other clients announce each new size, and wait for the answer (`dfs.client.file.sizes`).

Invariants:
- The kernel's size of an open file is at least the true one. Growth is pushed into the kernel. That
  includes growth from before the open, and from while this mount was disconnected. The exception is
  a file that programs here only write to, while a write waits for ownership. That write holds the
  inode lock, so nothing can use the size, and it fetches the size before it ends.
- Applying growth never waits for the cluster, since the announcing client keeps ownership.
- A size that may be too large is corrected before a page cache read (`CachedFile.check_size`). If
  the kernel ignores that, a short read is refused. If the mount cannot open the inode to correct
  it, the read is answered anyway.
- The kernel is only ever given sizes that the file has had.
"""

import logging
from collections import Counter
from collections.abc import Awaitable, Callable, Iterable
from contextlib import nullcontext, suppress

import trio
from msgspec.structs import replace

from dfs.errors import Failure
from dfs.messages.common import Attributes, Credentials
from dfs.messages.sizes import NewSize
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.runtime import Clock
from fuse.backend import Backend, BackendFile
from fuse.coherence.files import CachedFile, CachedFiles
from fuse.coherence.leases import lease_of
from fuse.coherence.write_calls import UNKNOWN

log = logging.getLogger(__name__)

Change = Callable[[], Awaitable[Attributes]]
IDLE_S = 0.8  # between two attempts to fetch a size


class Sizes:
    """The sizes that one mount's kernel knows."""

    def __init__(self, clock: Clock, backend: Backend, files: CachedFiles) -> None:
        self._clock, self._backend, self._files = clock, backend, files
        self._known = self._files.sizes
        self.sent = self._known.sent
        self._writes = Counter[int]()  # inode -> requests in progress
        # Whether programs can do nothing with the file but append to it.
        self.only_appends: Callable[[int], bool] = lambda _: False
        self._behind: set[int] = set()  # files whose size an open has to push, even if unchanged
        # Files for which a write waits -> whether a size has been declined meanwhile
        self._waiting: dict[int, bool] = {}
        self._opens = 0  # opens in progress; their files may have readers that are not counted yet
        # Files with a SETATTR in progress -> the greatest size that was announced meanwhile
        self._setting: dict[int, int | None] = {}
        self._doubted: dict[int, None] = {}  # open files whose announcements may have been missed
        self._fetching: dict[int, dict[int, None]] = {}  # shard -> inodes for its `_fetch_all`
        self._wake = trio.Event()

    def begin_write(self, inode: int) -> None:
        self._writes[inode] += 1

    def note_waiting(self, inode: int) -> None:
        """Record a write that holds the inode lock. `note_turn` follows, unless the write fails."""
        self._waiting.setdefault(inode, False)

    async def note_turn(self, file: BackendFile) -> None:
        """Give the kernel the size that was declined while a write waited for ownership."""
        if self._waiting.pop(file.inode, False):
            try:
                await self._raise(file.inode, await lease_of(file).size())
            except BaseException:
                self.doubt((file.inode,))
                raise

    def end_write(self, inode: int) -> None:
        if self._waiting.pop(inode, False):
            self.doubt((inode,))
        self._writes[inode] -= 1
        if not self._writes[inode]:
            del self._writes[inode]
            self._behind.discard(inode)

    async def open(self, inode: int, caller: Credentials, *, write: bool) -> BackendFile:
        """Open the file. It may return an old size, so no announcement is declined meanwhile."""
        self._opens += 1
        try:
            file = await self._backend.open_file(inode, caller, write=write)
        finally:
            self._opens -= 1
        if not file.unchanged:
            self._files.note_changed(inode)
        return file

    async def opened(self, file: BackendFile) -> None:
        """Raise the kernel's size if the file has grown between its last GETATTR and this open."""
        inode, size_bytes = file.inode, file.attributes.size_bytes
        if file.unchanged and inode not in self._behind:
            return
        cached = self._files.get(inode)
        is_first = cached is not None and cached.handles == 1 and lease_of(file).is_held
        if cached is not None and is_first and not cached.may_be_longer_than(size_bytes):
            cached.doubts = 0
        if self._known.bounds(inode)[0] < size_bytes:
            self._behind.add(inode)  # for the client, it is unchanged at the next open
            with trio.CancelScope(shield=True):  # the wait is short, and the file is open
                await self._raise(inode, size_bytes)
            self._behind.discard(inode)

    async def catch_up(self, found: Attributes, pid: int = UNKNOWN) -> Attributes:
        """Return the attributes for a GETATTR, after correcting the kernel's cache if necessary.

        After the lease has expired, the reply alone does not suffice. The kernel discards a reply
        that races with an invalidation, which the expiry itself causes. read(2) would then use
        stale pages and a stale size.
        """
        inode, file = found.inode, self._files.get(found.inode)
        if file is None:
            return found
        if file.rights.note(found) and not self._files.notices.is_own(pid):
            await file.renew_rights(self._files.notices)
            found = await self._backend.attributes(inode)
        if not (lapses := file.lapses):
            return await self._with_parts(file, found, pid)
        await self._files.drop(inode)
        size_bytes = (await self._backend.attributes(inode)).size_bytes
        if self._known.bounds(inode)[0] < size_bytes:
            await self._raise(inode, size_bytes)
        if file.lapses == lapses:
            file.lapses = 0
        return await self._backend.attributes(inode)

    async def _with_parts(self, file: CachedFile, found: Attributes, pid: int) -> Attributes:
        """Give the kernel the size of a write in progress before the answer to a GETATTR does.

        If the kernel ignores the reply, reads would end before the size that stat(2) showed. If it
        takes the size from the reply, it zeroes the rest of the last page, where the write may have
        gone on by then.
        """
        size_bytes = self._known.shown(file.inode, found.size_bytes)
        if not file.may_be_amid_write(size_bytes, pid):
            return found
        await self._raise(file.inode, size_bytes)
        return replace(found, size_bytes=size_bytes)

    async def take(self, size: NewSize) -> bool:
        """Give an announced size to the kernel. Returns whether the next one is needed, too."""
        inode = size.inode
        if not self._backend.is_open(inode):
            return False
        if file := self._files.get(inode):
            file.has_changed_hands = True
        if inode in self._writes and self.only_appends(inode) and not self._opens:
            # The append has its position already, and later ones wait for it. It learns the size
            # with ownership. So mounts that all keep appending need few announcements.
            self._behind.add(inode)
            return False
        if not size.truncated and self._may_decline(inode):
            self._waiting[inode] = True
            self._behind.add(inode)
            return False
        await self._raise(inode, size.size_bytes)
        file = self._files.get(inode)
        if size.truncated and file is not None and file.may_be_longer_than(size.size_bytes):
            file.doubts += 1
            await self._known.lower_to(inode, size.size_bytes, file.calls.users)
        return True

    def _may_decline(self, inode: int) -> bool:
        file = self._files.get(inode)
        if file is None or inode not in self._waiting or self._opens:
            return False
        return not (file.readers or file.cached_writers)

    async def _raise(self, inode: int, size_bytes: int) -> None:
        if inode in self._setting:
            self._setting[inode] = max(self._setting[inode] or 0, size_bytes)
        file = self._files.get(inode)
        if file is None:
            await self._known.raise_to(inode, size_bytes)
            return
        with file.pages.closed():  # the file may be truncated before the kernel has this size
            await file.calls.until_size_is_applied()
            if known := self._backend.known_attributes(inode):
                size_bytes = min(size_bytes, known.size_bytes)
            await self._known.raise_to(inode, self._known.shown(inode, size_bytes))

    async def set_attributes(
        self, file: CachedFile, change: Change, pid: int, truncates: bool
    ) -> Attributes:
        """Carry out the SETATTR of an open file. The caller answers in the same step.

        No page cache read is answered during a truncation, so no further page can become dirty. The
        kernel would not write such a page back, and a recall could not drop it.
        """
        with file.truncating() if truncates else nullcontext():
            await _settle(file, pid, truncates=truncates)
            found = await self._newest(file.inode, change)
        file.calls.note_size_set(pid)
        if truncates:
            file.note_truncated(found.size_bytes)
        return found

    async def _newest(self, inode: int, change: Change) -> Attributes:
        """Carry out `change`, and return attributes that include any growth announced meanwhile.

        The kernel takes the size in a SETATTR reply unchecked, even if it has a newer one.
        """
        self._setting[inode] = None
        try:
            found = await change()
            # A pending raise could undo a truncation.
            has_waited = await self._known.until_raised(inode)
            if not has_waited and self._setting.get(inode) is None:
                return found
            self._setting[inode] = None
            with suppress(Failure):  # the change has been made
                found = await self._backend.attributes(inode)
            size_bytes = max(found.size_bytes, self._setting.get(inode) or 0)
            return self._backend.known_attributes(inode) or replace(found, size_bytes=size_bytes)
        finally:
            self._setting.pop(inode, None)

    def doubt(self, inodes: Iterable[int]) -> None:
        """Fetch these open files' sizes in the background: announcements may have been missed."""
        self._doubted.update(dict.fromkeys(inodes))
        self._wake.set()

    async def run(self) -> None:
        """Fetch the sizes that `doubt` asks for, until cancelled."""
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
        """Fetch one shard's sizes. Each shard has its own task, since one may be down for long."""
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
                await self._raise(inode, found.size_bytes)
                return


async def _settle(file: CachedFile, pid: int, *, truncates: bool) -> None:
    """Wait for queued write-backs before a SETATTR, and keep ownership meanwhile."""
    with file.calls.request():
        file.calls.note_locked(pid)
        if not file.write_backs.waiting:
            return
        with file.watched() if truncates else nullcontext():
            await file.write_backs.settle()
            return
    raise file.begin_again()
