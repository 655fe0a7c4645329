"""A kernel that believes names, as a mount tells them, and locks directories, as Linux does.

It uses the real `fuse.coherence.kernel_cache` and a client of a simulated cluster. What matters of
Linux:

- a call that changes names holds the locks of their directories until the mount answers;
- to forget a name it takes its directory's lock, one notice after the other;
- names that it believes are used without any lock;
- what fails with ESTALE is begun again, once, and all names are looked up anew then;
- before a call takes a lock it checks permissions, for which it may ask for attributes;
- a lock that is free goes to whoever comes, however long others have been waiting.
"""

import errno
from collections.abc import AsyncIterator, Awaitable, Callable, Collection
from contextlib import asynccontextmanager
from typing import Any

import trio

from dfs.client import Client
from dfs.config import Mount
from dfs.errors import Failure, os_failure
from dfs.messages.common import Attributes
from dfs.messages.operations import CREATING, MakeLink, Operation, RemoveDirectory, Rename, named
from dfs.runtime import Env
from dfs.runtime.broadcast import Broadcast
from fuse.coherence.invalidation import InvalidateName, Invalidation
from fuse.coherence.kernel_cache import KernelCache

Place = tuple[int, bytes]


class LockingKernel:
    """One mount's."""

    def __init__(self, client: Client) -> None:
        self.client, self._clock = client, client.shared.env.clock
        self.kernel_cache = KernelCache(client.shared.env, Mount(), client, self)
        self.kernel_cache.names = _Notices(client.shared.env, self)
        self.kernel_cache.restarts.request = lambda: self._requests.get(
            trio.lowlevel.current_task()
        )
        client.shared.leases.caches = self.kernel_cache
        self._requests: dict[trio.lowlevel.Task, list[int]] = {}
        self._locked: set[int] = set()
        self._unlocked = Broadcast()
        self._names: dict[Place, tuple[int, float]] = {}  # inode or 0, and until when
        self._attributes: dict[int, float] = {}  # until when
        self.begun_again = 0

    # -- system calls

    async def find(self, thread: int, directory: int, name: bytes) -> int:
        """stat(2): the inode, or 0."""
        known = self._names.get((directory, name))
        if known is not None and known[1] > self._clock.monotonic():
            return known[0]
        if known is not None and known[0]:
            return await self._look_up(thread, directory, name)
        async with self._holding({directory}):
            return await self._look_up(thread, directory, name)

    async def list(self, directory: int) -> list[tuple[bytes, Attributes]]:
        """readdir(3), with attributes. Raises Failure."""
        page = await self.client.read_directory(directory, 0, 1000)
        found = [(entry.name, entry.attributes) for entry in page.entries]
        for name, attributes in found[2:]:  # behind the dots
            told = self.kernel_cache.entry(directory, name, attributes, listed=True)
            until = self._clock.monotonic() + told.entry_timeout
            self._names[directory, name] = attributes.inode, until
        return found[2:]

    async def change(self, thread: int, operation: Operation) -> Any:
        """unlink(2), rename(2) and the like. Raises Failure."""
        try:
            return await self._attempt(thread, operation, anew=False)
        except Failure as failure:
            if failure.errno != errno.ESTALE:
                raise
        self.begun_again += 1
        return await self._attempt(thread, operation, anew=True)

    async def _attempt(self, thread: int, operation: Operation, *, anew: bool) -> Any:
        places = [(where, name) for where, names in named(operation).items() for name in names]
        for directory, _ in places:
            await self._enter(thread, directory)
        async with self._holding({directory for directory, _ in places}):
            found = [await self._walk(thread, *place, anew=anew) for place in places]
            creates = isinstance(operation, (*CREATING, MakeLink))
            if not creates and not found[0]:
                raise os_failure(errno.ENOENT)
            if creates and found[0]:
                raise os_failure(errno.EEXIST)
            victims = found if isinstance(operation, RemoveDirectory | Rename) else []
            async with self._holding({inode for inode in victims if inode in self.directories}):
                answer = await self._ask(thread, lambda: self.client.perform(operation))
            for place in places:
                self._names.pop(place, None)
            return answer

    @property
    def directories(self) -> Collection[int]:
        """Inodes that it knows as directories."""
        return self.kernel_cache._places

    async def _enter(self, thread: int, directory: int) -> None:
        """Check permissions."""
        if self._attributes.get(directory, 0.0) > self._clock.monotonic():
            return

        async def ask() -> None:
            await self.kernel_cache.restarts.until_invalidated(directory, thread)
            told = self.kernel_cache.attributes(await self.client.attributes(directory))
            self._attributes[directory] = self._clock.monotonic() + told.attr_timeout

        await self._ask(thread, ask)

    async def _walk(self, thread: int, directory: int, name: bytes, *, anew: bool) -> int:
        """With the lock held."""
        inode, until = self._names.get((directory, name), (0, 0.0))
        if not anew and until > self._clock.monotonic():
            return inode
        return await self._look_up(thread, directory, name)

    async def _look_up(self, thread: int, directory: int, name: bytes) -> int:
        async def ask() -> int:
            now = self._clock.monotonic
            try:
                found = await self.client.lookup(directory, name)
            except Failure as failure:
                if failure.errno != errno.ENOENT:
                    raise
                absent = self.kernel_cache.absent(directory, name)
                self._names[directory, name] = 0, now() + (absent.entry_timeout if absent else 0)
                return 0
            told = self.kernel_cache.entry(directory, name, found)
            self._names[directory, name] = found.inode, now() + told.entry_timeout
            return found.inode

        return await self._ask(thread, ask)

    async def _ask[T](self, thread: int, request: Callable[[], Awaitable[T]]) -> T:
        """One request to the mount, handled in this task."""
        task = trio.lowlevel.current_task()
        self._requests[task] = [thread]
        try:
            return await request()
        finally:
            del self._requests[task]

    # -- locks

    @asynccontextmanager
    async def _holding(self, directories: set[int]) -> AsyncIterator[None]:
        while not self._locked.isdisjoint(directories):
            await self._unlocked.wait()
        self._locked |= directories
        try:
            yield
        finally:
            self._locked -= directories
            self._unlocked.notify_all()

    async def forget_name(self, directory: int, name: bytes) -> None:
        """As a notice has it."""
        async with self._holding({directory}):
            self._names.pop((directory, name), None)

    # -- `fuse.coherence.invalidation.Kernel`: what takes no lock

    def invalidate_inode(self, inode: int, attr_only: bool) -> None:
        self._attributes.pop(inode, None)

    def invalidate_pages(self, inode: int, offset: int, length_bytes: int) -> None:
        """It has none."""

    def invalidate_entry(self, inode_p: int, name: bytes) -> None:
        raise NotImplementedError("needs a lock: see `_Notices`")

    def expire_entry(self, inode_p: int, name: bytes) -> None:
        raise NotImplementedError("needs a lock: see `_Notices`")


class _Notices(Invalidation):
    """Sent one by one, each of which may wait for a lock."""

    def __init__(self, env: Env, kernel: LockingKernel) -> None:
        super().__init__(env, Mount().invalidation_queue, kernel)
        self._locking = kernel

    async def _send_batch(self) -> None:
        notice, done = self._queue.popleft()
        assert isinstance(notice, InvalidateName)
        await self._locking.forget_name(notice.parent, notice.name)
        done.set()
