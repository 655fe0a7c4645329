"""File locks that programs take through the mount: flock(2), fcntl(2), OFD locks.

Turns the kernel's requests into locks of `dfs.messages.locks`. The kernel gives each holder a
number: to a process for fcntl(2), and to an open file for the others. It notifies the mount when a
process closes a file. Of an open file it reports only that its last descriptor is closed. So the
mount remembers through which handle a lock was taken. When that handle is released, its locks end,
whatever their kind.
"""

from __future__ import annotations

import errno
import fcntl
from collections.abc import Awaitable, Callable, Coroutine, Iterable
from typing import Any

from dfs.errors import os_failure
from dfs.messages.locks import ENDLESS, Lock, LockKind
from fuse.backend import Locking
from fuse.calls import pid_of_caller
from fuse.handles import Handles

Holder = tuple[LockKind, int]


class MountLocks:
    """The locks that programs of one mount hold, by file handles."""

    def __init__(self, locking: Locking, handles: Handles) -> None:
        self._locking, self._handles = locking, handles
        # handle -> the holders that have taken locks through it
        self._holders: dict[int, set[Holder]] = {}
        # (inode, holder) -> the handle through which it last took a lock. Before an older handle is
        # released, the kernel may use a holder's number again, and a process may open the file
        # again.
        self._last: dict[tuple[int, Holder], int] = {}

    def handles_of(self, inode: int, holders: Iterable[Holder]) -> list[int]:
        """Return the handle through which each holder has last taken a lock."""
        return [self._last.get((inode, holder), 0) for holder in holders]

    def note(self, inode: int, handle: int, lock: Lock) -> None:
        """The lock ends with this handle."""
        holder = lock.kind, lock.owner
        self._holders.setdefault(handle, set()).add(holder)
        self._last[inode, holder] = handle

    # -- requests that `fuse.calls` passes on

    def flock(
        self, inode: int, handle: int, owner: int, operation: int
    ) -> Coroutine[Any, Any, None] | None:
        """Take or release a lock of flock(2)."""
        if operation & fcntl.LOCK_UN:
            return _coroutine(self._locking.drop(inode, LockKind.WHOLE, owner))
        lock = Lock(LockKind.WHOLE, owner, bool(operation & fcntl.LOCK_EX), pid=pid_of_caller())
        return self._take(inode, handle, lock, waits=not operation & fcntl.LOCK_NB)

    def setlk(
        self,
        inode: int,
        handle: int,
        owner: int,
        kind: int,
        start: int,
        length_bytes: int,
        pid: int,
        waits: int,
    ) -> Coroutine[Any, Any, None] | None:
        """Take or release a lock of fcntl(2): F_SETLK, F_SETLKW, and the same for open files."""
        end = start + length_bytes if length_bytes else ENDLESS
        if kind == fcntl.F_UNLCK:
            return _coroutine(self._locking.drop(inode, LockKind.RANGE, owner, start, end))
        lock = Lock(LockKind.RANGE, owner, kind == fcntl.F_WRLCK, start, end, pid)
        return self._take(inode, handle, lock, waits=bool(waits))

    async def getlk(
        self,
        inode: int,
        handle: int,
        owner: int,
        kind: int,
        start: int,
        length_bytes: int,
        pid: int,
    ) -> tuple[int, int, int, int]:
        """fcntl(2) with F_GETLK.

        Returns type, start, length and pid of a conflicting lock.
        """
        end = start + length_bytes if length_bytes else ENDLESS
        wanted = Lock(LockKind.RANGE, owner, kind == fcntl.F_WRLCK, start, end, pid)
        found = await self._locking.find(inode, wanted)
        if found is None:
            return fcntl.F_UNLCK, 0, 0, 0
        length_bytes = 0 if found.end == ENDLESS else found.end - found.start
        kind = fcntl.F_WRLCK if found.exclusive else fcntl.F_RDLCK
        return kind, found.start, length_bytes, found.pid

    def _take(
        self, inode: int, handle: int, lock: Lock, *, waits: bool
    ) -> Coroutine[Any, Any, None] | None:
        self._handles.get(handle).file.must_be_usable()
        self.note(inode, handle, lock)
        if self._locking.take_at_once(inode, lock):
            return None
        return self._wait(inode, handle, lock, waits=waits)

    async def _wait(self, inode: int, handle: int, lock: Lock, *, waits: bool) -> None:
        await self._locking.take(inode, lock, waits=waits)
        if handle not in self._holders:  # the file was closed meanwhile, and its locks have ended
            await self._drop(inode, [(lock.kind, lock.owner)])
            raise os_failure(errno.EBADF, f"inode {inode} was closed while a lock was waited for")

    # -- files that are closed

    @property
    def are_used(self) -> bool:
        """Whether any open file may have a lock."""
        return bool(self._holders)

    async def flushed(self, inode: int, owner: int) -> None:
        """A process has closed a descriptor of the file, which ends its fcntl(2) locks on it."""
        if self._holders:  # mostly there are no locks
            await self._drop(inode, [(LockKind.RANGE, owner)])

    async def released(self, inode: int, handle: int) -> None:
        """The last descriptor that belongs to this handle is closed."""
        holders = self._holders.pop(handle, None)
        if holders is None:
            return
        own = [holder for holder in sorted(holders) if self._last.get((inode, holder)) == handle]
        for holder in own:
            del self._last[inode, holder]
        await self._drop(inode, own)

    async def _drop(self, inode: int, holders: Iterable[Holder]) -> None:
        """Release all locks of the holders. On this client all end before this first waits."""
        reports = [self._locking.drop(inode, kind, owner) for kind, owner in holders]
        for report in reports:
            if report is not None:
                await report()


async def _wait_for(report: Callable[[], Awaitable[None]]) -> None:
    """Report an unlock to the masters. The unlock itself has happened, and cannot fail."""
    await report()


def _coroutine(report: Callable[[], Awaitable[None]] | None) -> Coroutine[Any, Any, None] | None:
    return None if report is None else _wait_for(report)
