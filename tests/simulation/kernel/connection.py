"""Carries the requests of a simulated kernel to the real handlers, in the order of their sending.

A handler runs in the task that has sent its request. Errors are raised as `FUSEError`.
"""

import fcntl
import stat
import struct
from collections import Counter
from collections.abc import Awaitable, Callable
from typing import Any

import pyfuse3

from fuse import calls
from fuse.coherence.ranges import Range
from fuse.coherence.write_calls import UNKNOWN
from fuse.errors import handler
from fuse.handlers.operations import Operations
from fuse.handlers.xattrs import CAPABILITY
from tests.simulation.kernel.threads import Scheduler, current
from tests.simulation.taps import Taps
from tests.support.fuse_handlers import Fields, context

TRANSFER = struct.Struct("=20xI8xI4x")  # of a READ or WRITE: its own flags, and those of the file
OTHER = 1  # stands for each opcode that `fuse.calls` does not ask for
BETWEEN_REQUESTS_S = 5e-6


class LastRequest:
    """Takes the place of `fuse._calls`. As there, it is right only in a handler's first step."""

    def __init__(self, taps: Taps) -> None:
        self.fields: tuple[Any, ...] = ()
        taps.replace(calls, "_calls", self)

    def current(self) -> tuple[Any, ...]:
        return self.fields


class Connection:
    """Of one mount. `counts` has the number of requests by handler."""

    def __init__(
        self, operations: Operations, scheduler: Scheduler, last: LastRequest, *, shows_pids: bool
    ) -> None:
        self._operations, self._scheduler, self._last = operations, scheduler, last
        self._shows_pids = shows_pids
        self._arrives_at = 0.0
        self.counts = Counter[str]()
        self.fills: list[Range] = []

    async def _send(
        self,
        handle: Callable[..., Awaitable[Any]],
        *arguments: object,
        opcode: int = OTHER,
        raw: bytes = bytes(TRANSFER.size),
        is_background: bool = False,
    ) -> Any:
        """The answer to a background request takes effect in the step that gives it."""
        thread, clock = current.get(), self._scheduler.clock
        self.counts[handle.__name__] += 1
        now = clock.monotonic()
        earliest = max(self._arrives_at, now + self._scheduler.delay_s())
        self._arrives_at = earliest + BETWEEN_REQUESTS_S
        thread.is_runnable = False
        await clock.sleep(self._arrives_at - now)
        self._last.fields = opcode, 0, self._caller().pid, raw, 0, 0, 0
        try:
            return await handle(*arguments)
        finally:
            thread.is_runnable = True
            if not is_background:
                await self._scheduler.step()

    def _caller(self) -> pyfuse3.RequestContext:
        return context(pid=current.get().pid if self._shows_pids else UNKNOWN)

    async def lookup(self, name: bytes) -> pyfuse3.EntryAttributes:
        return await self._send(self._operations.lookup, pyfuse3.ROOT_INODE, name, self._caller())

    async def getattr(self, inode: int) -> pyfuse3.EntryAttributes:
        return await self._send(self._operations.getattr, inode, self._caller())

    async def set_size(self, inode: int, handle: int, size_bytes: int) -> pyfuse3.EntryAttributes:
        wanted = pyfuse3.EntryAttributes()
        wanted.st_size = size_bytes
        arguments = inode, wanted, Fields(update_size=True), handle, self._caller()
        return await self._send(self._operations.setattr, *arguments)

    async def ask_for_capability(self, inode: int) -> None:
        """The files here have none, and the kernel takes any error for that answer."""
        try:
            await self._send(self._operations.getxattr, inode, CAPABILITY, self._caller())
        except pyfuse3.FUSEError:
            return

    async def removexattr(self, inode: int, name: bytes) -> None:
        await self._send(self._operations.removexattr, inode, name, self._caller())

    async def open(self, inode: int, flags: int) -> pyfuse3.FileInfo:
        return await self._send(self._operations.open, inode, flags, self._caller())

    async def create(
        self, name: bytes, flags: int
    ) -> tuple[pyfuse3.FileInfo, pyfuse3.EntryAttributes]:
        arguments = pyfuse3.ROOT_INODE, name, stat.S_IFREG | 0o644, flags, self._caller()
        return await self._send(self._operations.create, *arguments)

    async def link(self, inode: int, name: bytes) -> pyfuse3.EntryAttributes:
        arguments = inode, pyfuse3.ROOT_INODE, name, self._caller()
        return await self._send(self._operations.link, *arguments)

    async def fill(
        self, handle: int, offset: int, length_bytes: int, *, is_background: bool
    ) -> bytes:
        self.fills.append((offset, offset + length_bytes))

        async def read() -> bytes:
            return bytes(await self._operations.read(handle, offset, length_bytes))

        return await self._send(read, opcode=calls.READ, is_background=is_background)

    async def write(self, handle: int, offset: int, data: bytes, flags: int) -> None:
        raw = TRANSFER.pack(0, flags)
        await self._send(self._operations.write, handle, offset, data, opcode=calls.WRITE, raw=raw)

    async def write_back(self, handle: int, offset: int, data: bytes) -> None:
        how = {"opcode": calls.WRITE, "raw": TRANSFER.pack(calls.WRITE_CACHE, 0)}
        await self._send(self._operations.write, handle, offset, data, **how, is_background=True)

    async def fsync(self, handle: int) -> None:
        await self._send(self._operations.fsync, handle, False)

    async def flush(self, handle: int) -> None:
        await self._send(self._operations.flush, handle)

    async def release(self, handle: int) -> None:
        await self._send(self._operations.release, handle)

    async def set_lock(self, inode: int, handle: int, kind: int, offset: int) -> None:
        """Lock or unlock one byte for the present thread, and wait for that."""
        pid, waits = current.get().pid, kind != fcntl.F_UNLCK

        @handler
        async def setlk() -> None:
            locks = self._operations.locks
            if waiting := locks.setlk(inode, handle, pid, kind, offset, 1, pid, waits):
                await waiting

        await self._send(setlk)
