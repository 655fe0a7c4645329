"""What a simulated kernel believes of one file: its size and its time of change.

As in Linux, it silently ignores attributes and short reads if the inode has changed since their
request, or while a call is changing the size. Answers to a truncation or a link always count.
"""

from __future__ import annotations

import math
from collections.abc import Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from pyfuse3 import EntryAttributes

from tests.simulation.kernel.connection import Connection
from tests.simulation.kernel.pages import Pages
from tests.simulation.kernel.threads import Lock, Scheduler

if TYPE_CHECKING:
    from tests.simulation.kernel.files import File


@dataclass(frozen=True)
class Traits:
    """In which kernels differ. Real requests are larger; small ones divide calls more cheaply."""

    drops_before_direct_writes: bool = True  # from Linux 6.6 on
    writes_back_copies: bool = True  # otherwise a page stays until its write-back is answered
    request_pages: int = 2
    read_ahead_pages: int = 4
    preempted_share: float = 0.03
    housekeeping_s: float = 0.02  # between evictions and unrequested write-backs, on average
    # Between finding a page and reading the file's size. No mount can reach a page that is dropped
    # meanwhile, so the reader takes its zeros behind the old end for data if the file has grown.
    stall_before_size_s: float = 0.0
    # Before and after zeroing the last page's rest, for attributes that have changed the size.
    stall_at_new_size_s: float = 0.0
    stall_after_answer_s: float = 0.0  # to a truncation, link or creation, before it is applied
    is_within_reach: bool = True  # the mount can open its files: `fuse.coherence.inodes`
    shows_pids: bool = True  # the programs are in the mount's pid namespace


class Inode:
    def __init__(
        self, first: EntryAttributes, connection: Connection, scheduler: Scheduler, traits: Traits
    ) -> None:
        self.connection, self.scheduler, self.traits = connection, scheduler, traits
        self.number, self.size_bytes, self._mtime_ns = (
            first.st_ino,
            first.st_size,
            first.st_mtime_ns,
        )
        self.version = 0  # Linux's attr_version
        self._valid_until = -math.inf
        self._is_size_unstable = False
        self.lock = Lock(scheduler)
        self.pages = Pages(self)
        self.mapped_for_writing: list[File] = []

    def invalidate_attributes(self) -> None:
        self.version += 1
        self._valid_until = -math.inf

    def grow_to(self, size_bytes: int) -> None:
        self.invalidate_attributes()
        self.size_bytes = max(self.size_bytes, size_bytes)

    @contextmanager
    def changing_size(self) -> Iterator[None]:
        self._is_size_unstable = True
        try:
            yield
        finally:
            self._is_size_unstable = False

    def _may_take(self, version: int) -> bool:
        return version == self.version and not self._is_size_unstable

    def take_end(self, size_bytes: int, version: int) -> None:
        """A short read has ended there. The pages behind it stay."""
        if self._may_take(version) and size_bytes < self.size_bytes:
            self.version += 1
            self.size_bytes = size_bytes

    def _set(self, told: EntryAttributes) -> None:
        self.version += 1
        self.size_bytes, self._mtime_ns = told.st_size, told.st_mtime_ns
        self._valid_until = self.scheduler.clock.monotonic() + told.attr_timeout

    async def take(self, told: EntryAttributes, version: int) -> None:
        """Take attributes that were asked for at that version. Any change drops all pages."""
        if not self._may_take(version):
            return
        size_bytes, mtime_ns = self.size_bytes, self._mtime_ns
        self._set(told)
        await self.scheduler.step()
        if told.st_size != size_bytes:
            await self.scheduler.stall(self.traits.stall_at_new_size_s)
            await self.pages.truncate(told.st_size)
            await self.scheduler.stall(self.traits.stall_at_new_size_s)
        if (told.st_size, told.st_mtime_ns) != (size_bytes, mtime_ns):
            await self.pages.drop()

    async def ask(self) -> int:
        """Ask the mount for the attributes. Returns the size in its answer."""
        version = self.version
        told = await self.connection.getattr(self.number)
        await self.take(told, version)
        return told.st_size

    async def revalidate(self) -> int:
        """Ask unless the attributes are still valid. Returns the size that stat(2) reports."""
        await self.scheduler.step()
        if self.scheduler.clock.monotonic() < self._valid_until:
            return self.size_bytes
        return await self.ask()

    async def link(self, name: bytes) -> None:
        async with self.lock:
            told = await self.connection.link(self.number, name)
            await self.scheduler.stall(self.traits.stall_after_answer_s)
            await self.take(told, self.version)

    async def truncate(self, handle: int, size_bytes: int) -> None:
        """The caller holds the lock."""
        with self.changing_size():
            async with self.pages.write_backs.suspended():
                told = await self.connection.set_size(self.number, handle, size_bytes)
                await self.scheduler.stall(self.traits.stall_after_answer_s)
                is_changed = told.st_size != self.size_bytes
                self._set(told)
            if is_changed:
                await self.scheduler.step()
                await self.pages.truncate(told.st_size)
                await self.pages.drop()
