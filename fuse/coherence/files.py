"""Tracks the open files of one mount, and drops their pages when a lease ends.

Pages are dropped before a lease recall is answered, and when the client's leases expire (a
*lapse*). The package's docstring defines fills, notices and drops.

Pages of a closed file stay in the kernel, but no program can see them before an open, which the
mount answers. So closed files need little state. The first open keeps the pages only if nobody has
changed the file and this client has a lease. Otherwise it has the kernel drop them.
"""

import errno
import math
import os
from collections.abc import Awaitable, Callable, Iterator
from contextlib import contextmanager, nullcontext, suppress
from functools import partial

import trio

from dfs.client.rows.dependent_caches import Chosen
from dfs.errors import Code, Failure, ignoring, os_failure
from dfs.runtime.broadcast import Broadcast
from dfs.tasks.parallel import for_each
from fuse.backend import Backend, BackendFile
from fuse.coherence.kernel_sizes import KernelSizes
from fuse.coherence.leases import Lease, lease_of
from fuse.coherence.mappings import Mappings
from fuse.coherence.notices import Notices
from fuse.coherence.page_cache import PageCache
from fuse.coherence.ranges import ALL, END, Range, Ranges
from fuse.coherence.rights import KernelRights
from fuse.coherence.truncations import Truncations
from fuse.coherence.write_backs import WriteBacks
from fuse.coherence.write_calls import UNKNOWN, WriteCalls
from fuse.handlers.handles import Handle

STUCK_S = 3.0  # a truncation fails with EINTR once a recall's drop has waited this long
WRITTEN_BACK_AT_ONCE = 8  # files; each takes a thread


class CachedFile:
    """The kernel's cache of one open inode. Implements the client's `FileUser`."""

    __slots__ = (
        "_changed",
        "_drops",
        "_is_checking",
        "_lapsed",
        "_sizes",
        "_yielding",
        "cached_writers",
        "calls",
        "doubts",
        "handles",
        "has_changed_hands",
        "has_old_pages",
        "inode",
        "is_ahead",
        "lapses",
        "lease",
        "mappings",
        "pages",
        "readers",
        "reads",
        "refilled",
        "rights",
        "truncations",
        "write_backs",
        "written_end",
    )

    def __init__(self, opened: BackendFile, files: CachedFiles) -> None:
        changed, inode = Broadcast(), opened.inode
        self.lease = lease_of(opened)  # of the handle that was opened last
        self.inode, self._changed, self._sizes = inode, changed, files.sizes
        self.write_backs = WriteBacks(changed, files.start_soon, partial(files.on_kept, inode))
        self.pages = PageCache(inode, files.notices, self.write_backs, changed, files.revoke)
        self.calls = WriteCalls(inode, files.notices, changed)
        self.mappings: Mappings | None = None
        self.truncations = Truncations()
        self.handles = self.readers = 0
        self.cached_writers: list[Handle] = []
        # Until a program has used the file, each open has the kernel drop its pages. One that
        # follows another would otherwise be able to read them before the first one has done that.
        self.has_old_pages = False
        self.refilled = Ranges()  # pages that may have been read again during a buffered write
        self.rights = KernelRights(opened.attributes, is_shared=not self.lease.is_held)
        self.doubts = 0  # nonzero if the kernel's size may be too large; see `check_size`
        self.lapses = 0  # lease expiries after which the kernel's cache may still be stale
        self._lapsed: list[int] = []  # `lease.overtaken` at each lapse whose drop is in progress
        # Another client may have written since our last write, so an append may use a stale size.
        self.has_changed_hands = False
        self.is_ahead = False  # the kernel has placed an append past the true end of the file
        self._is_checking = False
        self.written_end = 0  # writes may have raised the kernel's size so far
        # The reads of pending fills. A drop cancels them, since their data would be discarded.
        self.reads: list[trio.CancelScope] = []
        self._drops: list[float] = []  # when each running drop counts as stuck, on trio's clock
        self._yielding: list[trio.CancelScope] = []

    @property
    def may_fill_at_once(self) -> bool:
        if self.mappings and self.mappings.is_stored_into and not self.lease.is_owned:
            return False
        return self.pages.is_open and not self.doubts

    @property
    def has_lapsed_pages(self) -> bool:
        return bool(self._lapsed)

    @property
    def overtaken(self) -> int:
        """What `lease.overtaken` was when the kernel got the pages that it may write back now."""
        return self._lapsed[0] if self._lapsed else self.lease.overtaken

    def note_lapse(self) -> None:
        """The lease has run out. Until `end_lapse`, the kernel may have pages from before."""
        self.lapses += 1
        self._lapsed.append(self.lease.overtaken)

    def end_lapse(self) -> None:
        del self._lapsed[0]

    def note_filled(self, pages: Range) -> None:
        """Record that the kernel gets these pages in this step, or from a lane thread."""
        self.has_old_pages = False
        self.pages.show(pages)
        if self.calls.may_be_copying:
            self.refilled.add(pages)

    def may_be_longer_than(self, size_bytes: int) -> bool:
        """Whether the kernel's size of the file may exceed `size_bytes`."""
        return max(self.written_end, self._sizes.bounds(self.inode)[1]) > size_bytes

    def may_be_amid_write(self, size_bytes: int, pid: int) -> bool:
        """Whether `size_bytes` may include part of another thread's unfinished write call.

        Always False if no program uses the page cache for this file, since it does not matter then.
        """
        is_writer = pid != UNKNOWN and pid == self.calls.writer
        if is_writer or not (self.readers or self.cached_writers):
            return False
        is_written = self.written_end > 0 or self.calls.is_in_call()
        return is_written and self._sizes.bounds(self.inode)[0] < size_bytes

    async def check_size(self, lease: Lease) -> bool:
        """Lower the kernel's size of the file if it may be too large. Call it before a fill.

        Otherwise the kernel would expose zeros past the end. Returns False if the kernel has
        ignored the correction.
        """
        while self._is_checking:
            await self._changed.wait()
        if not (doubts := self.doubts):
            return True
        self._is_checking = True
        try:
            await self.calls.until_size_is_applied()
            size_bytes = await lease.size()
            if self.may_be_longer_than(size_bytes):
                is_lowered = await self._sizes.lower_to(self.inode, size_bytes, self.calls.users)
                if not is_lowered:
                    return False
            if self.doubts == doubts and lease.is_held:
                self._sizes.note_at_most(self.inode, size_bytes)
                self.doubts = self.written_end = 0
            return True
        finally:
            self._is_checking = False
            self._changed.notify_all()

    async def renew_rights(self, notices: Notices) -> None:
        """Give the kernel the file's current mode and owner.

        This runs as a fill of no pages, so it waits for a lease. Under a lease no invalidation
        races with the attributes, which would make the kernel discard them.
        """
        renew = partial(self.rights.renew, notices, self.inode, self.calls.users)
        with suppress(Failure):  # the session is lost, or no master answers
            await self.pages.fill((END, END), self.lease, renew, nullcontext)

    @contextmanager
    def truncating(self) -> Iterator[None]:
        with self.pages.closed(), self.mappings.truncating() if self.mappings else nullcontext():
            yield

    def note_truncated(self, size_bytes: int) -> None:
        """Record a truncation's reply. The kernel keeps the old size until it applies that."""
        self._sizes.note_at_most(self.inode, size_bytes)
        self.written_end, self.is_ahead = 0, False
        self.doubts += 1

    def is_in_call(self) -> bool:
        return self.calls.is_in_call() or (self.mappings is not None and self.mappings.keeps_file)

    async def until_call_ends(self) -> None:
        await (self.mappings.until_free() if self.mappings else self.calls.until_call_ends())

    def is_reading(self) -> bool:
        return self.mappings is not None or self.pages.is_reading()

    async def until_read(self) -> None:
        await (self.mappings.before_recall() if self.mappings else self.pages.until_read())

    async def drop_all(self) -> None:
        """Drop all pages. The caller must have blocked fills with `PageCache.close`."""
        self.doubts += 1
        for read in self.reads:
            read.cancel()
        stuck_at = trio.lowlevel.current_clock().current_time() + STUCK_S
        self._set_drops([*self._drops, stuck_at])
        try:
            await self.pages.drop()
        finally:
            self._drops.remove(stuck_at)
            self._set_drops(self._drops)

    # -- a truncation's `Attempt`. A truncation suspends write-back, which blocks the drop of a
    # dirty page. Two mounts deadlock this way if both have lost ownership between the capability
    # check and the truncation. The call then fails with EINTR after `STUCK_S`.

    def _set_drops(self, drops: list[float]) -> None:
        self._drops = drops
        for scope in self._yielding:
            scope.deadline = min(drops, default=math.inf)

    def conflicts(self) -> bool:
        return min(self._drops, default=math.inf) <= trio.lowlevel.current_clock().current_time()

    @contextmanager
    def watched(self) -> Iterator[None]:
        with trio.CancelScope(deadline=min(self._drops, default=math.inf)) as scope:
            self._yielding.append(scope)
            try:
                yield
            finally:
                self._yielding.remove(scope)

    def begin_again(self) -> Failure:
        return os_failure(errno.EINTR, f"inode {self.inode}: another mount has to get it first")


class CachedFiles:
    """The open files of one mount, by inode."""

    def __init__(self, notices: Notices) -> None:
        self.notices = notices
        self.sizes = KernelSizes(notices)
        self._files: dict[int, CachedFile] = {}
        self.get = self._files.get
        self._changed: set[int] = set()  # files without a handle here that others may have changed
        self._resizers: dict[int, int] = {}  # `WriteCalls.resizer` of files without a handle
        self._nursery: trio.Nursery | None = None
        self.revoke_grants: Callable[[int], None] = lambda inode: None
        self.on_recalled: Callable[[int], None] = lambda inode: None  # for open files
        self.on_kept: Callable[[int, bool], None] = lambda inode, is_kept: None  # see `WriteBacks`

    def __iter__(self) -> Iterator[CachedFile]:
        return iter(self._files.values())

    async def run(self) -> None:
        """Run the background tasks of `start_soon`, until cancelled."""
        async with trio.open_nursery() as self._nursery:
            try:
                await trio.sleep_forever()
            finally:
                self._nursery = None

    def start_soon(self, work: Callable[[], Awaitable[None]]) -> None:
        if self._nursery is None:
            trio.lowlevel.spawn_system_task(work)
        else:
            self._nursery.start_soon(work)

    def revoke(self, inode: int) -> None:
        """Stop lanes from serving the file's reads, since they bypass the checks here."""
        self.revoke_grants(inode)

    # -- opening and closing

    def open(self, handle: Handle, *, creator: int = UNKNOWN) -> CachedFile:
        """Register a handle. `creator` is the thread that gets it in the answer to a CREATE."""
        inode, lease = handle.file.inode, lease_of(handle.file)
        file = self._files.get(inode)
        if file is None:
            file = self._files[inode] = CachedFile(handle.file, self)
            is_unchanged = handle.file.unchanged and lease.is_held and inode not in self._changed
            self._changed.discard(inode)
            if inode in self._resizers:
                file.calls.note_size_set(self._resizers.pop(inode))
            if not is_unchanged:
                file.has_old_pages, file.doubts = True, 1
            elif handle.file.attributes.size_bytes:
                file.pages.show(ALL)
        if creator != UNKNOWN:
            file.calls.note_size_set(creator, holds_lock=False)
        file.handles += 1
        file.readers += handle.flags & os.O_ACCMODE != os.O_WRONLY
        if handle.writes and not handle.is_direct:
            file.cached_writers.append(handle)
        if handle.may_change_pages and file.mappings is None:
            file.mappings = Mappings(file, self.notices, self.start_soon)
        file.lease = lease
        lease.set_user(file)
        return file

    def inherit(self, handle: Handle) -> None:
        """Register a handle of the mount's previous process. No lease covers its pages any more."""
        file = self.open(handle)
        file.pages.show(ALL)
        file.written_end = END
        file.truncations.note_unseen_questions()
        if handle.writes:
            file.calls.note_run()

    def of(self, handle: Handle) -> CachedFile:
        return self._files.get(handle.file.inode) or self.open(handle)

    def close(self, handle: Handle) -> None:
        """Unregister a handle. The caller must have waited for the file's write-backs."""
        file = self.of(handle)
        file.handles -= 1
        file.has_old_pages = False  # the kernel has finished this handle's open
        file.readers -= handle.flags & os.O_ACCMODE != os.O_WRONLY
        if file.cached_writers:
            file.cached_writers = [other for other in file.cached_writers if other is not handle]
        if file.mappings and not any(other.may_change_pages for other in file.cached_writers):
            file.mappings.end()
            file.mappings = None
        if not file.handles:
            del self._files[file.inode]
            file.write_backs.forget_loss()  # it is logged, and no descriptor is left to report it
            file.calls.note_no_writers()
            if file.calls.resizer is not None:
                self._resizers[file.inode] = file.calls.resizer
            if file.written_end:
                self.sizes.note(file.inode, file.written_end)
            if not file.pages.is_open:  # they may not be dropped yet
                self.note_changed(file.inode)

    def note_changed(self, inode: int) -> None:
        """The next open must not keep the file's pages, whatever the client says then."""
        if inode not in self._files:
            self._changed.add(inode)

    def forget(self, inode: int) -> None:
        """The kernel has forgotten the inode, with its pages."""
        self._changed.discard(inode)
        self._resizers.pop(inode, None)
        self.sizes.forget(inode)

    def note_locked(self, inode: int | None, pid: int = UNKNOWN) -> None:
        """Record a request other than a write that holds the inode lock: no write is running."""
        if inode and (file := self._files.get(inode)):
            file.calls.note_locked(pid)

    def note_size_set(self, inode: int, pid: int) -> None:
        """Record that this thread holds the inode lock and gets a reply with a size in this step.

        The file may be opened before the kernel has applied that: see `WriteCalls.note_size_set`.
        """
        if file := self._files.get(inode):
            file.calls.note_locked(pid)
            file.calls.note_size_set(pid)
        else:
            self._resizers[inode] = pid

    async def note_barrier(self, inode: int) -> None:
        """Handle a `Barrier`. It blocks appends, so this is the time to lower too large a size."""
        self.note_locked(inode)
        if (file := self._files.get(inode)) and file.is_ahead:
            file.is_ahead = False
            await self.sizes.lower_to(inode, 0, file.calls.users)

    async def note_locked_at(self, backend: Backend, directory: int, name: bytes) -> None:
        """Like `note_locked`, for the file with that name, which is being removed or renamed."""
        if not self._files:
            return
        inode = backend.known_name(directory, name)
        if inode is None and any(file.calls.is_in_call() for file in self._files.values()):
            with ignoring(Code.ERRNO):
                inode = (await backend.lookup(directory, name)).inode
        self.note_locked(inode)

    async def settle(self, inode: int) -> None:
        """Return when the client has all that the kernel has written back of the file."""
        if file := self._files.get(inode):
            await file.write_backs.settle()

    async def settle_all(self) -> None:
        for file in list(self._files.values()):
            await file.write_backs.settle()

    async def write_back(self, *, only_stored_into: bool = False) -> None:
        """Return when the client has all that programs have stored into mappings so far."""

        def is_due(file: CachedFile) -> bool:
            if file.mappings is None or not (file.pages.visible or file.write_backs.waiting):
                return False
            return file.mappings.is_stored_into or not only_stored_into

        due = [file.mappings for file in self._files.values() if file.mappings and is_due(file)]
        if due:
            await for_each(due, Mappings.write_back, at_once=WRITTEN_BACK_AT_ONCE)

    async def finish(self) -> None:
        """Write the write-backs that are still queued after `run` has ended."""
        for file in list(self._files.values()):
            await file.write_backs.write_all()

    # -- the end of leases

    async def drop(self, inode: int) -> None:
        """Return when no program can see what the kernel has read of the file so far.

        The drop goes on if the caller is cancelled, as a recall is after a second.
        """
        if file := self._files.get(inode):
            await self._begin_drop(file).wait()
        else:
            self.note_changed(inode)

    def _begin_drop(self, file: CachedFile, *, is_lapse: bool = False) -> trio.Event:
        """Restart pending fills and drop all pages. The event is set when the pages are gone."""
        done = trio.Event()

        async def drop() -> None:
            try:
                await file.drop_all()
            finally:
                if is_lapse:
                    file.end_lapse()
                file.pages.reopen()
                done.set()

        if is_lapse:
            file.note_lapse()
        file.pages.close()
        if file.mappings:
            file.mappings.note_dropping()
        file.rights.is_shared = True
        file.calls.note_recalled()
        self.on_recalled(file.inode)
        self.start_soon(drop)
        return done

    async def drop_for_good(self) -> None:
        """Drop all pages, and leave all further fills to the mount's next process."""
        for file in list(self._files.values()):
            file.pages.close()
            await file.drop_all()

    def drop_soon(self, chosen: Chosen) -> None:
        """Begin to drop the pages of the chosen files, and record a lapse for each."""
        for file in self._files.values():
            if chosen(file.inode):
                self._begin_drop(file, is_lapse=True)
