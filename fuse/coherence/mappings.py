"""Collects what programs have stored into one file's mappings, before other mounts need it.

The kernel reports neither mmap(2) nor a store. So any visible page may be dirty while the file is
open with O_RDWR. The first write-back proves that programs here store into the file, which counts
as *stored into* from then on. Invariants:

1. Ownership is released only after the kernel has written dirty pages back. The exception is during
   a truncation, which suspends write-back and may wait for a mount that needs the file.
2. Pages of a file that is stored into are visible only while this mount owns it. So, as with a CPU
   cache line, one mount at a time has them, and stores are atomic between mounts.
3. Earlier stores may have gone into pages under a shared lease. A recall has them written back
   while that lease holds, so that they can be merged (`fuse.coherence.write_backs`). This is the
   only case in which a recall of a shared lease waits for chunkservers.

Under invariant 2, mounts that only read would keep taking ownership from each other. So it does not
apply to every O_RDWR file, and ends after `CLEAN_TURNS` turns (periods of ownership) without a
store.
"""

from __future__ import annotations

import errno
from collections.abc import Iterator
from contextlib import contextmanager, suppress
from typing import TYPE_CHECKING

import trio

from dfs.errors import Failure
from fuse.coherence.notices import End, Notices, WriteBack
from fuse.coherence.write_backs import StartSoon
from fuse.errors import refusal

if TYPE_CHECKING:
    from fuse.coherence.files import CachedFile

CLEAN_TURNS = 16
KEEP_S = 2.0  # between two uses of ownership, so that the client does not release it as idle
STALLED_S = 0.5  # without a write-back, after which a drop takes the place of a `WriteBack`
CLOSED_S = 1.0  # for which pages stay closed for a recall, which the leader may have withdrawn
TURN_S = 0.005  # for programs to use the pages of a turn, before another mount gets them


class Mappings:
    """The mappings that one file may have. It exists while the file is open with O_RDWR."""

    __slots__ = (
        "_dropping",
        "_file",
        "_is_free",
        "_is_kept",
        "_is_recalled",
        "_notices",
        "_releases",
        "_start_soon",
        "_truncations",
        "_turns_left",
    )

    def __init__(self, file: CachedFile, notices: Notices, start_soon: StartSoon) -> None:
        self._file, self._notices, self._start_soon = file, notices, start_soon
        self._turns_left = 0  # until the file is not stored into any more
        self._is_kept = False  # `_keep` is running
        self._is_free = False  # `until_free` has returned in this step
        self._is_recalled = False  # the pages will be dropped right after the release
        self._truncations = 0  # in progress
        self._releases: list[trio.CancelScope] = []  # that wait for the kernel
        self._dropping: trio.Event | None = None  # see `_close_until_dropped`

    @property
    def is_stored_into(self) -> bool:
        return self._turns_left > 0

    def note_written_back(self) -> None:
        self._turns_left = CLEAN_TURNS
        if not self._is_kept:
            self._is_kept = True
            self._start_soon(self._keep)

    def end(self) -> None:
        """The last handle that could be mapped is closed."""
        self._turns_left = 0
        self.note_dropping()

    async def _keep(self) -> None:
        """Keep ownership in use. Stores are invisible, and an idle release would drop the pages."""
        while self.is_stored_into:
            if self._file.lease.is_owned and self._file.pages.visible:
                with suppress(Failure):  # programs learn of it by their own calls
                    await self._file.lease.own()
            await self._notices.clock.sleep(KEEP_S)
        self._is_kept = False

    # -- for fills: `fuse.coherence.leases.Permit`

    @property
    def is_held(self) -> bool:
        lease = self._file.lease
        return lease.is_owned if self.is_stored_into else lease.is_held

    async def until_held(self) -> None:
        lease = self._file.lease
        await (lease.own() if self.is_stored_into else lease.until_held())

    # -- writing back

    async def write_back(self) -> None:
        """Return when the client has all stores so far. Drops the pages only as a fallback."""
        file = self._file
        if file.pages.visible and not await self._write_back_in_place():
            with file.pages.closed():
                await file.drop_all()
        await file.write_backs.settle()

    async def _write_back_in_place(self) -> bool:
        file, write_backs = self._file, self._file.write_backs
        notice = WriteBack(file.inode, file.calls.users)
        with write_backs.hurried():
            end = await self._notices.until_done(notice, STALLED_S, lambda: write_backs.arrived)
        if end is End.FAILED:  # the kernel has reported an earlier loss here, and not to a program
            write_backs.note_loss(refusal(errno.EIO))
        return end is End.TAKEN

    # -- giving up ownership

    @property
    def keeps_file(self) -> bool:
        """Whether a release has to wait for `until_free`."""
        file = self._file
        if self._is_free or self._truncations:
            return False
        is_awaited = self.is_stored_into and file.pages.is_reading()
        return bool(file.pages.visible or file.write_backs.waiting or is_awaited)

    @property
    def _must_drop(self) -> bool:
        """Whether a release must drop the pages. A pause for a snapshot lets nobody else write."""
        return self._is_recalled or (self.is_stored_into and not self._file.lease.is_paused)

    async def until_free(self) -> None:
        """Prepare a release of ownership (invariants 1 and 2), and wait for a running write."""
        if self._truncations:
            await self._file.calls.until_call_ends()
            return
        with trio.CancelScope() as release:
            self._releases.append(release)
            try:
                await self._free()
            finally:
                self._releases.remove(release)

    @contextmanager
    def truncating(self) -> Iterator[None]:
        self._truncations += 1
        for release in self._releases:
            release.cancel()
        try:
            yield
        finally:
            self._truncations -= 1

    async def _free(self) -> None:
        file, drops = self._file, self._must_drop
        if not drops:
            await self.write_back()
        elif not self._is_recalled:
            await self._end_turn()
        if file.calls.is_in_call():  # it may wait for a fill
            self._reopen()
        await file.calls.until_call_ends()
        with file.calls.kept_out():
            await file.write_backs.settle()
            if drops or self._must_drop:
                with file.pages.closed():
                    await file.drop_all()
                    await file.write_backs.settle()
                    if self._is_recalled:
                        self._close_until_dropped()
        self._is_free = True
        self._start_soon(self._end_step)

    async def _end_turn(self) -> None:
        """Let programs use the pages that they have waited for, and count one more turn."""
        if self._file.pages.is_reading():
            await self._file.pages.until_read()
            if self.is_stored_into:
                await self._notices.clock.sleep(TURN_S)
        self._turns_left = max(0, self._turns_left - 1)

    async def _end_step(self) -> None:
        self._is_free = False

    # -- giving up the lease

    async def before_recall(self) -> None:
        """Collect dirty pages before another client writes, while the lease holds (invariant 3)."""
        file, done = self._file, trio.Event()

        async def collect() -> None:  # it goes on if the leader withdraws the recall
            try:
                with file.pages.closed():
                    await file.drop_all()
                    await file.write_backs.until_based()
                    self._close_until_dropped()
            finally:
                done.set()

        if file.lease.is_owned:
            await self._end_turn()
            self._is_recalled = True
        else:
            await file.pages.until_read()
        if file.pages.visible or file.write_backs.waiting:
            self._start_soon(collect)
            await done.wait()
        else:
            self._close_until_dropped()

    def _close_until_dropped(self) -> None:
        """Hold back fills until the recall's own drop, so that no page becomes dirty in between."""
        if self._dropping is not None:
            return
        dropping = self._dropping = trio.Event()

        async def reopen() -> None:
            await self._notices.clock.wait(dropping, CLOSED_S)
            self._file.pages.reopen()
            if self._dropping is dropping:
                self._dropping = None

        self._file.pages.close()
        self._start_soon(reopen)

    def note_dropping(self) -> None:
        """End `_close_until_dropped`: the recall's own drop holds back fills from now on."""
        self._is_recalled = False
        self._reopen()

    def _reopen(self) -> None:
        if self._dropping is not None:
            self._dropping.set()
            self._dropping = None
