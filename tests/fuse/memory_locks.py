"""File locks of a file system in memory: nobody has to be asked."""

import errno
from collections.abc import Awaitable, Callable

import trio

from dfs.errors import os_failure
from dfs.messages.locks import ENDLESS, Lock, LockKind
from dfs.rules.namespace.locks import Locks, first_conflict, with_lock, without
from dfs.runtime.broadcast import Broadcast


class MemoryLocking:
    """What `dfs.client.locks.FileLocking` promises, for one client."""

    def __init__(self) -> None:
        self._held: dict[int, Locks] = {}
        self._changed = Broadcast()
        self.up_to_date: Callable[[], Awaitable[None]] = trio.lowlevel.checkpoint
        self.publish: Callable[[], Awaitable[None]] | None = None
        self.admit = None

    def held(self, inode: int) -> Locks:
        return self._held.get(inode, ())

    def take_at_once(self, inode: int, lock: Lock) -> bool:
        held = self._held.get(inode, ())
        if first_conflict(lock, held) is not None:
            return False
        self._held[inode] = with_lock(
            without(held, lock.kind, lock.owner, lock.start, lock.end), lock
        )
        return True

    async def take(self, inode: int, lock: Lock, *, waits: bool) -> None:
        while not self.take_at_once(inode, lock):
            if not waits:
                raise os_failure(errno.EAGAIN, f"inode {inode}")
            await self._changed.wait()

    async def find(self, inode: int, lock: Lock) -> Lock | None:
        return first_conflict(lock, self._held.get(inode, ()))

    def drop(
        self, inode: int, kind: LockKind, owner: int, start: int = 0, end: int = ENDLESS
    ) -> None:
        self._held[inode] = without(self._held.get(inode, ()), kind, owner, start, end)
        self._changed.notify_all()
