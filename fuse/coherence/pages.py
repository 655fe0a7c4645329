"""Orders the reads and writes of open files with the pages in the kernel's page cache.

Most write-only descriptors are *direct*: they bypass that cache
(`fuse.handlers.handles.passes_page_cache`). Writes through the others are *buffered*. The rules: 1.
A direct write blocks fills of its range, drops the pages there, and only then changes the file.
   So no page is older than the file, and dirty pages are written before the write, not over it.
2. A buffered write gets ownership at the capability check, before the kernel exposes its bytes. But
   on seeing a new mtime the kernel may drop and refill a page between copying the bytes and sending
   the WRITE. Such pages are dropped as under rule 1.
3. The kernel puts a buffered append where it last saw the end of the file, and may keep the bytes
   of a write that fails. Such pages are dropped before the reply, and never written back.
4. An append that lands past the kernel's end of the file gives the kernel the true size. One that
   lands before it, after a truncation elsewhere, leaves the kernel's size too large. Fills wait
   until that is corrected.
5. Before a direct read the kernel writes back the pages that were changed through a mapping.
6. A fill that finds no data is answered after the fills at lower offsets. The kernel takes the
   first short reply for the end of the file, ignores the ends that other pending reads imply, and
   pads those with zeros.
7. The kernel accepts no smaller size while a call on this mount changes the size, and that call may
   wait for the page of a fill. A fill that would expose zeros past the end is then refused with
   EINTR. The kernel ignores a failed readahead, and reads the page again.
8. The kernel raises its size only after the reply to a write. Until then a write-back zeroes the
   last page past the old end, and may send these zeros. So where a mapping can change that page, a
   direct write raises the size before any fill brings its bytes.
9. The kernel does not pass RWF_APPEND and RWF_NOAPPEND on. Where they would make a difference, the
   mount reads the thread's system call from /proc.
"""

import errno
from collections.abc import Awaitable, Callable
from contextlib import nullcontext, suppress
from functools import partial

import trio

from dfs.errors import Failure, os_failure
from dfs.messages.common import Credentials
from dfs.rules.namespace.flags import APPEND, check
from dfs.runtime import Buffer
from fuse.coherence.files import CachedFile, CachedFiles
from fuse.coherence.floods import ANYBODY, Floods, Origin
from fuse.coherence.leases import lease_of
from fuse.coherence.ranges import ALL, END, Range, in_pages
from fuse.coherence.write_backs import merged
from fuse.coherence.write_calls import UNKNOWN
from fuse.errors import handler
from fuse.handlers.handles import Handle, Handles
from fuse.kernel import DROPS_WRITTEN_PAGES, is_at_least

# A direct request has room for 256 pieces of memory, and writev(2) may make each as short as a
# byte. A shorter request is the last of its call.
FULL_REQUEST_BYTES = 256
RWF_APPEND, RWF_NOAPPEND = 0x10, 0x20


async def _nothing() -> None:
    return None


class Pages:
    """Reads and writes the open files of one mount.

    `kernel_drops`: the kernel itself drops pages before a direct write.
    """

    def __init__(
        self,
        handles: Handles,
        files: CachedFiles,
        *,
        kernel_drops: bool = is_at_least(DROPS_WRITTEN_PAGES),
    ) -> None:
        self._handles, self._kernel_drops = handles, kernel_drops
        self._floods = Floods()
        self.files = files
        self.revoke_grants: Callable[[int], None] = lambda inode: None
        self.files.revoke_grants = lambda inode: self.revoke_grants(inode)
        self.answer_returned_below: Callable[[int, int], Awaitable[None]] | None = None

    # -- reading

    def may_be_ignored(self, handle: Handle) -> bool:
        """Whether a lane may serve the handle's reads. It must report fills with `note_filled`."""
        return self.files.of(handle).may_fill_at_once and not self._may_lack_mapped(handle)

    def read_at_once(
        self, handle: Handle, offset: int, length_bytes: int, *, fills_pages: bool
    ) -> Buffer | None:
        """Like `read`, but None if that would have to wait."""
        file = self.files.of(handle)
        if not file.may_fill_at_once or self._may_lack_mapped(handle):
            return None
        data = handle.file.read_at_once(offset, length_bytes)
        if data is not None and fills_pages:
            file.note_filled(in_pages(offset, offset + length_bytes))
        return data

    def _may_lack_mapped(self, handle: Handle) -> bool:
        """Whether the handle bypasses the page cache, which may hold dirty pages of a mapping."""
        return handle.is_direct and self._handles.may_change_pages(handle.file.inode)

    def note_filled(self, handle: Handle, start: int = 0, stop: int = END) -> None:
        self.files.of(handle).note_filled(in_pages(start, stop))

    async def read(
        self,
        handle: Handle,
        offset: int,
        length_bytes: int,
        *,
        fills_pages: bool,
        origin: Origin = ANYBODY,
    ) -> bytes | memoryview:
        """Read from an open file. `fills_pages`: the kernel may read this for its page cache.

        The caller has to answer the kernel in the step in which this returns.
        """
        file, pages = self.files.of(handle), in_pages(offset, offset + length_bytes)
        if fills_pages:
            read = partial(self._read_for_cache, file, handle, offset, length_bytes)
            waiting = partial(self._floods.waiting, origin)
            permit = file.mappings or lease_of(handle.file)
            data = await file.pages.fill(pages, permit, read, waiting)
            file.note_filled(pages)
            return data
        if file.doubts and (lease := lease_of(handle.file)).is_held:  # lanes need a checked size
            await file.check_size(lease)
        if self._may_lack_mapped(handle):
            with file.pages.closed(pages):
                await file.pages.drop(pages)
        await file.write_backs.settle()
        return await handle.file.read(offset, length_bytes)

    async def _read_for_cache(
        self, file: CachedFile, handle: Handle, offset: int, length_bytes: int
    ) -> bytes | memoryview:
        with trio.CancelScope() as read:
            file.reads.append(read)
            try:
                is_size_right = not file.doubts or await file.check_size(lease_of(handle.file))
                data = await handle.file.read(offset, length_bytes)
            finally:
                file.reads.remove(read)
        if read.cancelled_caught:
            return b""  # `PageCache.fill` discards this and retries
        if len(data) < length_bytes and not is_size_right:  # rule 7
            raise os_failure(errno.EINTR, f"inode {file.inode}: the kernel has an old size")
        if not len(data):  # rule 6; reads that were on lanes arrive here late, and in any order
            self.revoke_grants(file.inode)
            if self.answer_returned_below:
                await self.answer_returned_below(file.inode, offset)
            await file.pages.until_filled((0, offset))
        return data

    # -- the capability check

    def begin_call_at_once(self, file: CachedFile, pid: int) -> bool:
        """Like `begin_call`, if that needs no waiting."""
        if file.calls.is_wanted or not lease_of(file.cached_writers[-1].file).is_owned:
            return False
        self._note_question(file, pid)
        return True

    async def begin_call(self, file: CachedFile, pid: int) -> None:
        """Get ownership at a capability check, since a buffered write or truncation may follow."""
        lease = lease_of(file.cached_writers[-1].file)
        await file.calls.until_admitted()
        file.has_changed_hands |= not lease.is_owned
        with suppress(Failure):  # the kernel would ignore it; the write fails by itself
            await lease.own()
        self._note_question(file, pid)

    def _note_question(self, file: CachedFile, pid: int) -> None:
        if file.calls.note_question(pid):
            file.refilled.clear()
        self.revoke_grants(file.inode)  # the mount has to see each fill from now on

    # -- writing

    def may_write_at_once(self, handle: Handle, span: Range = ALL) -> bool:
        """Whether a write at its given offset may skip `write`, and only call `note_written`."""
        file = self.files.of(handle)
        if file.calls.is_wanted or file.calls.is_overtaken:
            return False
        if file.has_changed_hands or not file.pages.is_idle:
            return False
        if self._may_lack_mapped(handle):  # rule 8
            return False
        return self._outdated_by(file, handle, in_pages(*span)) is None

    def _outdated_by(self, file: CachedFile, handle: Handle, pages: Range) -> Range | None:
        """The part of `pages` that a write there may leave stale in the cache; None if none."""
        if not handle.is_direct:
            return file.refilled.hull(pages)
        if self._kernel_drops and not file.readers:  # nothing can have filled them since
            return None
        return file.pages.visible.hull(pages)

    def note_written(self, handle: Handle, offset: int, stop: int, pid: int) -> None:
        """Record a program's write that is answered in this step."""
        file = self.files.of(handle)
        may_go_on = not handle.is_direct or stop - offset >= FULL_REQUEST_BYTES
        file.calls.note_write(pid, may_go_on=may_go_on)
        file.truncations.note_written(pid)
        file.written_end = max(file.written_end, stop)
        if not handle.is_direct:
            file.has_old_pages = False
            file.pages.show(in_pages(offset, stop))
            file.refilled.clear()

    def note_run(self, handle: Handle) -> None:
        """Record that `fuse.runs` now answers the handle's writes, at offsets not seen here."""
        file = self.files.of(handle)
        file.calls.note_run()
        file.written_end = END
        if not handle.is_direct:
            file.pages.show(ALL)

    async def write(
        self,
        handle: Handle,
        offset: int,
        data: Buffer,
        writer: Credentials | None,
        *,
        appends: bool,
        pid: int = UNKNOWN,
        prepare: Callable[[], Awaitable[None]] = _nothing,
    ) -> None:
        """Write what a program has written. With `appends` it goes to the end of the file.

        The kernel may know an old end, so `offset` does not count then. `prepare` runs once this
        client owns the file.
        """
        file, lease, stop = self.files.of(handle), lease_of(handle.file), offset + len(data)
        if not handle.is_direct:
            file.pages.show(in_pages(offset, stop))
        with nullcontext() if handle.is_direct else file.pages.writing(offset, stop):
            await file.calls.until_admitted()
            file.calls.note_write(pid, may_go_on=True)
            with file.calls.request():
                if not lease.is_owned:
                    file.has_changed_hands = True
                    await lease.own()
                file.calls.must_not_be_overtaken()
                await prepare()
                start = offset
                if await self._goes_to_end(file, handle, offset, pid, appends=appends):
                    start = await self._append(file, handle, offset, data, writer)
                else:
                    await self._overwrite(file, handle, offset, data, writer)
                self.note_written(handle, offset, stop, pid)
                if start < offset:  # rule 4
                    file.calls.note_size_set(pid)
                    file.is_ahead = True
                    file.doubts += 1

    async def _goes_to_end(
        self, file: CachedFile, handle: Handle, offset: int, pid: int, *, appends: bool
    ) -> bool:
        """Whether the write is an append (rule 9). `appends` is what the open flags say."""
        is_doubtful, file.has_changed_hands = appends or file.has_changed_hands, False
        if not is_doubtful or pid == UNKNOWN or offset == await lease_of(handle.file).size():
            return appends
        flags = await self.files.notices.write_flags(pid)
        if flags & RWF_APPEND:
            file.has_changed_hands = True  # the call's further parts are misplaced, too
            return True
        if flags & RWF_NOAPPEND:
            check(handle.file.attributes, APPEND, f"write to inode {file.inode}")
            return False
        return appends

    async def _overwrite(
        self,
        file: CachedFile,
        handle: Handle,
        offset: int,
        data: Buffer,
        writer: Credentials | None,
    ) -> None:
        stop = offset + len(data)
        pages = in_pages(offset, stop)
        raises = self._may_lack_mapped(handle) and stop > await lease_of(handle.file).size()
        await file.pages.until_filled(pages)  # or a stream of writes would starve readers
        with file.pages.closed(pages):
            if outdated := self._outdated_by(file, handle, pages):
                await file.pages.drop(outdated)
            await file.write_backs.settle()
            await handle.file.write(offset, data, writer)
            if raises:  # rule 8
                await self.files.sizes.raise_to(file.inode, stop)

    async def _append(
        self,
        file: CachedFile,
        handle: Handle,
        offset: int,
        data: Buffer,
        writer: Credentials | None,
    ) -> int:
        lease = lease_of(handle.file)
        end = await lease.size()
        if end < offset and file.readers:  # then no further fill holds a page that this call needs
            file.written_end = max(file.written_end, offset)
            file.doubts += 1
            await file.check_size(lease)
        pages = in_pages(min(end, offset), END)
        await file.pages.until_filled(pages)
        with file.pages.closed(pages):
            if not handle.is_direct and end != offset:
                await file.pages.drop(pages, (offset, offset + len(data)))
            elif outdated := self._outdated_by(file, handle, pages):
                await file.pages.drop(outdated)
            elif end != offset:  # the kernel has dropped other pages
                await file.pages.drop(pages)
            await file.write_backs.settle()
            with self.files.sizes.appending(file.inode, end):
                start = await handle.file.append(data, writer)
            if start > offset or self._may_lack_mapped(handle):  # rules 4 and 8
                await self.files.sizes.raise_to(file.inode, start + len(data))
        return start

    async def refused(self, inode: int, offset: int, length_bytes: int) -> None:
        """Drop the pages that a failed buffered write has changed (rule 3)."""
        file, stop = self.files.get(inode), offset + length_bytes
        if file is not None:
            pages = in_pages(offset, stop)
            file.pages.show(pages)
            with file.pages.writing(offset, stop), file.pages.closed(pages):
                await file.pages.drop(pages, (offset, stop))

    async def write_back(
        self,
        handle: Handle,
        offset: int,
        data: Buffer,
        writer: Credentials | None,
        *,
        sync: bool = False,
    ) -> None:
        """Write pages that were changed through a mapping. Raises FUSEError."""
        file, lease = self.files.of(handle), lease_of(handle.file)
        overtaken, is_late = file.overtaken, file.has_lapsed_pages

        async def read_base(start: int, length_bytes: int) -> bytes | None:
            with suppress(Failure):  # then the whole pages are written
                return bytes(await handle.file.read(start, length_bytes))
            return None

        @handler
        async def write_back(start: int, piece: Buffer, base: bytes | None) -> None:
            try:
                if not lease.is_owned:
                    await lease.own()
                await lease.size()  # this detects changes by other clients
            except Failure:
                if not lease.is_broken:
                    raise
            if lease.is_broken or (base is None and lease.overtaken != overtaken):
                lease.save_aside(start, piece)  # it might undo others' writes
                return
            try:
                piece = piece[: max(0, await lease.size() - start)]
                if base is not None and len(piece):
                    piece = merged(base, piece, bytes(await handle.file.read(start, len(piece))))
                if len(piece):
                    await handle.file.write(start, piece, writer)
                if sync:
                    await handle.file.sync()
            except Failure:  # the kernel would go on showing these bytes
                self.files.drop_soon(lambda inode: inode == handle.file.inode)
                raise

        if file.mappings:
            file.mappings.note_written_back()
        is_only_leased = lease.is_held and not (lease.is_owned or is_late)
        await file.write_backs.add(offset, data, write_back, read_base if is_only_leased else None)
