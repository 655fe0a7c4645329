"""Chooses the fast or the slow path for each write from the kernel to the client.

A plain write is passed on at once, and many small ones in a row are left to `fuse.runs`. An append
is plain if the kernel has placed it at the true end. All others may wait: for the client, for the
kernel's pages (`fuse.coherence`), or for a sync.
"""

import os
from functools import partial

import pyfuse3

from dfs.errors import Failure
from dfs.messages.common import ROOT, Credentials
from dfs.rules.namespace.flags import APPEND
from fuse.callers.killed_callers import Waiting, killable
from fuse.callers.set_id_credentials import SetIdCredentials
from fuse.calls import how_written, pid_of_caller
from fuse.coherence.leases import lease_of
from fuse.coherence.pages import Pages
from fuse.coherence.ranges import ALL, END, Range
from fuse.coherence.sizes import Sizes
from fuse.handlers.ciphertext import CiphertextCopies
from fuse.handlers.handles import Handle
from fuse.handlers.xattrs import CAPABILITY, Xattrs
from fuse.runs import SMALL_BYTES, Runs


class Writes:
    """The writes of one mount. With `sync` each is durable when it is answered."""

    def __init__(
        self,
        pages: Pages,
        sizes: Sizes,
        xattrs: Xattrs,
        credentials: SetIdCredentials,
        copies: CiphertextCopies,
        waiting: Waiting,
        *,
        sync: bool,
    ) -> None:
        self._pages, self._sizes, self._xattrs = pages, sizes, xattrs
        self._credentials, self.waiting, self._sync = credentials, waiting, sync
        self._copies = copies
        self.runs = Runs(self._permits_run)
        self.runs.on_questions = self._note_questions
        self.begun = self.ended = 0  # outside of runs

    async def write(self, number: int, handle: Handle, off: int, buf: bytes) -> int:
        """Write to the handle with that number. Call it in the first step of the handler."""
        flags, writer = how_written(handle.flags)
        if writer is ROOT:
            await self._write_back(handle, off, buf)
            return len(buf)
        if handle.file.attributes.flags & APPEND:
            flags |= os.O_APPEND  # append-only files: fcntl(2) cannot have cleared this flag
        if len(buf) < SMALL_BYTES and writer is not None:
            self.runs.note(number, handle, flags, writer)
        writer = self._credentials.whole(handle.file.inode, writer)
        pid, stop = pid_of_caller(), off + len(buf)
        try:
            if self._copies.has_notes and not off and self._copies.record_for(buf, pid):
                is_plain = False
            elif flags & os.O_APPEND and handle.is_direct and lease_of(handle.file).ends_at(off):
                is_plain = self._is_plain(handle, flags & ~os.O_APPEND, (off, END))
            else:
                is_plain = self._is_plain(handle, flags, (off, stop))
            if is_plain and handle.file.write_at_once(off, buf, writer, bool(flags & os.O_APPEND)):
                self._pages.note_written(handle, off, stop, pid)
                self.begun += 1
                self.ended += 1
            else:
                await self._write(handle, off, buf, flags, writer, pid)
        except Failure, pyfuse3.FUSEError:
            self._pages.files.of(handle).truncations.note_refused(pid)
            if not handle.is_direct:
                await self._pages.refused(handle.file.inode, off, len(buf))
            raise
        return len(buf)

    def _is_plain(self, handle: Handle, flags: int, span: Range = ALL) -> bool:
        """Whether a write needs nothing but to be passed to the client."""
        if self._sync or flags & (os.O_APPEND | os.O_DSYNC):
            return False
        if handle.is_direct and not self._lacks_capability(handle):
            return False
        return self._pages.may_write_at_once(handle, span)

    def _lacks_capability(self, handle: Handle) -> bool:
        if self._xattrs.lacks_capability(handle.file.inode):
            return True
        return lease_of(handle.file).lacks_xattr(CAPABILITY)

    def _permits_run(self, handle: Handle, flags: int) -> bool:
        if not (self._is_plain(handle, flags) and self._xattrs.lacks_capability(handle.file.inode)):
            return False
        self._pages.note_run(handle)
        return True

    def _note_questions(self, inode: int) -> None:
        if file := self._pages.files.get(inode):
            file.truncations.note_unseen_questions()

    @killable
    async def _write(
        self, handle: Handle, off: int, buf: bytes, flags: int, writer: Credentials | None, pid: int
    ) -> None:
        inode, uid = handle.file.inode, (writer or handle.file.caller).uid
        self.begun += 1
        self._sizes.begin_write(inode)
        if not flags & os.O_DIRECT:  # with it, the kernel need not keep the inode locked
            self._sizes.note_waiting(inode)
        try:
            await self._pages.write(
                handle,
                off,
                buf,
                writer,
                appends=bool(flags & os.O_APPEND),
                pid=pid,
                prepare=partial(self._prepare, handle, b"" if off or uid else buf, pid),
            )
            if self._must_sync(handle, flags):
                await handle.file.sync()
        finally:
            self._sizes.end_write(inode)
            self.ended += 1

    async def _prepare(self, handle: Handle, begin: bytes, pid: int) -> None:
        """Prepare a write, as the owner. `begin` is the data if root writes at offset 0."""
        await self._sizes.note_turn(handle.file)
        await self._xattrs.lose_capability(handle.file.inode)
        if self._copies.has_notes and begin:
            await self._copies.beginning(handle.file.inode, begin, pid)

    async def _write_back(self, handle: Handle, off: int, buf: bytes) -> None:
        """Write pages that were changed through a mapping. No program waits for this request."""
        self.begun += 1
        try:
            await self._pages.write_back(handle, off, buf, ROOT, sync=self._sync)
        finally:
            self.ended += 1

    def _must_sync(self, handle: Handle, flags: int) -> bool:
        """Whether the write has to be made durable here, because the kernel will not ask for it."""
        wanted = bool(flags & os.O_DSYNC)  # O_SYNC contains this bit
        return self._sync or (wanted and handle.is_direct)
