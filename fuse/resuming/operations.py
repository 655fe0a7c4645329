"""Records what the kernel holds, and makes sure that a request which it repeats has one effect.

The facts:

    ("handle", NUMBER)            inode and flags of an open file
    ("locks", INODE)              the locks that programs hold, and the handle of each
    ("appended", INODE)           the number of the last request that has appended
    ("begun", KIND, PARENT, NAME) a change of names that is in progress, and cannot be refused any
                                  more; the inode that had the name, or 0
"""

from __future__ import annotations

import errno
import os
import time
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from types import CoroutineType
from typing import Any, NamedTuple

from pyfuse3 import FileHandleT, FileInfo

from dfs.client import Client, OpenFile
from dfs.errors import ignoring
from dfs.messages.common import ROOT, Attributes, Done
from dfs.messages.locks import Lock
from dfs.messages.metadata import Answer
from dfs.messages.operations import (
    Create,
    MakeDirectory,
    MakeLink,
    MakeNode,
    MakeSymlink,
    RemoveDirectory,
    Rename,
    SetAttributes,
    Unlink,
)
from fuse.backend import BackendFile
from fuse.calls import how_written, inode_of_request, this_request, writes_back
from fuse.directories import Directory
from fuse.errors import handler, refusal
from fuse.handles import Handle, Handles
from fuse.locks import Holder, MountLocks
from fuse.operations import C, Ctx, Operations
from fuse.resuming.journal import VALID, Journal, JournaledFile
from fuse.resuming.state import Facts, Key

SEARCHED_BYTES = 16 << 20  # for an append of which it is not known whether it was done
Making = Create | MakeNode | MakeDirectory | MakeSymlink | MakeLink
OfName = Making | Unlink | RemoveDirectory | Rename


class HeldLocks(NamedTuple):
    locks: tuple[Lock, ...]
    handles: list[int]


class _RecordedLocks(MountLocks):
    def __init__(self, client: Client, handles: Handles, facts: Facts) -> None:
        super().__init__(client.locking, handles)
        self._held, self._facts = client.locking.held, facts

    def flock(self, inode: int, *arguments: int) -> Coroutine[Any, Any, None] | None:
        return self._recorded(inode, super().flock(inode, *arguments))

    def setlk(self, inode: int, *arguments: int) -> Coroutine[Any, Any, None] | None:
        return self._recorded(inode, super().setlk(inode, *arguments))

    async def _drop(self, inode: int, holders: Any) -> None:
        await self._then_record(inode, super()._drop(inode, holders))

    def _recorded(
        self, inode: int, waiting: Coroutine[Any, Any, None] | None
    ) -> Coroutine[Any, Any, None] | None:
        self._record(inode)
        return self._then_record(inode, waiting) if isinstance(waiting, CoroutineType) else None

    async def _then_record(self, inode: int, waiting: Coroutine[Any, Any, None]) -> None:
        try:
            await waiting
        finally:
            self._record(inode)

    def _record(self, inode: int) -> None:
        held = self._held(inode)
        holders: list[Holder] = [(lock.kind, lock.owner) for lock in held]
        self._facts.put(("locks", inode), (held, self.handles_of(inode, holders)) if held else None)


class ResumableOperations(Operations):
    """The client has to commit each change of names before it returns."""

    def __init__(
        self, journal: Journal, facts: Facts, client: Client, *arguments: Any, **how: Any
    ) -> None:
        super().__init__(client, *arguments, **how)
        self._client, self._journal, self._facts = client, journal, facts
        self.locks = _RecordedLocks(client, self._handles, facts)
        self._handles.continue_from(time.monotonic_ns())
        self._next_directory = time.monotonic_ns()
        self._valid_ns = facts.get(int, *VALID) or 0
        self._begun = {key: facts.get(int, "begun", *key) for key in facts.keys("begun")}
        journal.on_session_lost = self._forget_handles

    def restore(self, number: int, file: OpenFile, flags: int) -> None:
        """Serve a handle of the last process again."""
        self._handles.add(JournaledFile(file, self._journal), flags, number)
        self._kernel_cache.known(file.inode)
        if flags & os.O_TMPFILE == os.O_TMPFILE and not file.attributes.nlink:
            self._nameless.add(file.inode)

    def _forget_handles(self) -> None:
        for kind in ("handle", "locks"):
            for key in self._facts.keys(kind):
                self._facts.put((kind, *key), None)

    # -- files

    def _opened(self, file: BackendFile, flags: int) -> FileInfo:
        assert isinstance(file, OpenFile)
        info = super()._opened(JournaledFile(file, self._journal), flags)
        self._facts.put(("handle", info.fh), (file.inode, flags))
        return info

    @handler
    async def release(self, fh: FileHandleT) -> None:
        inode = inode_of_request()
        self._facts.put(("handle", fh), None)
        try:
            await super().release(fh)
        finally:
            if not self._handles.is_written(inode):
                self._facts.put(("appended", inode), None)

    @handler
    async def write(self, fh: FileHandleT, off: int, buf: bytes) -> int:
        handle, (number, is_resent) = self._handles.get(fh), this_request()
        flags, writer = how_written(handle.flags)
        if not flags & os.O_APPEND or writes_back():
            return await self.writes.write(fh, handle, off, buf)
        key = "appended", handle.file.inode
        if not is_resent:
            await self.writes.write(fh, handle, off, buf)
        elif self._facts.get(int, *key) != number:
            await self._must_lack(handle, off, buf)
            await self._pages.write(handle, off, buf, writer, appends=True)
        if is_resent:
            await handle.file.sync()  # which its flags may ask for
        self._facts.put(key, number)
        return len(buf)

    async def _must_lack(self, handle: Handle, off: int, buf: bytes) -> None:
        """Raise EIO if these bytes are behind `off`: they may be this request's, or another's."""
        data = bytes(await handle.file.read(off, SEARCHED_BYTES))
        if buf in data or len(data) == SEARCHED_BYTES:
            raise refusal(errno.EIO)

    async def _open(self, inode: int, flags: int, ctx: Ctx) -> BackendFile:
        if flags & os.O_TRUNC and self._journal.has(inode):
            await self._journal.settle((inode,))
        return await super()._open(inode, flags, ctx)

    async def _set_attributes(self, operation: SetAttributes, ctx: Ctx) -> Attributes:
        if self._journal.has(operation.inode):
            await self._journal.settle((operation.inode,))
        return await super()._set_attributes(operation, ctx)

    def _directory(self, number: int) -> Directory:
        """An open directory has no state that matters, so one of the last process is made anew."""
        if number not in self._directories:
            inode = inode_of_request()
            self._directories[number] = Directory(self._backend, self._kernel_cache, inode)
        return self._directories[number]

    # -- changes of names

    async def _perform(self, operation: C, ctx: Ctx) -> Answer:
        if not isinstance(operation, OfName):
            return await super()._perform(operation, ctx)
        with self._in_progress(operation):
            return await self._done_before(operation) or await super()._perform(operation, ctx)

    async def _create_or_none(self, operation: Create, flags: int, ctx: Ctx) -> BackendFile | None:
        with self._in_progress(operation):
            if isinstance(made := await self._done_before(operation), Attributes):
                return await self._client.open_file(made.inode, ROOT, write=True)
            return await super()._create_or_none(operation, flags, ctx)

    @contextmanager
    def _in_progress(self, operation: OfName) -> Iterator[None]:
        """In a directory that this client owns, nobody else can have made the same change."""
        key, inode = _key(operation), self._client.known_name(operation.parent, operation.name)
        is_possible = inode is not None and (inode == 0) == isinstance(operation, Making)
        if is_possible and self._client.shared.leases.is_ours(operation.parent):
            self._journal.note_validity()
            self._facts.put(("begun", *key), inode)
        try:
            yield
        finally:
            self._facts.put(("begun", *key), None)

    async def _done_before(self, operation: OfName) -> Answer | None:
        """Return the answer of a change that the last process has made, but not answered."""
        inode = self._begun.pop(_key(operation), None) if self._begun else None
        if inode is None:
            return None
        found = None
        with ignoring(errno.ENOENT):
            if isinstance(operation, Rename):
                found = await self._client.lookup(operation.new_parent, operation.new_name)
            else:
                found = await self._client.lookup(operation.parent, operation.name)
        if isinstance(operation, Rename):
            return Done() if found and found.inode == inode else None
        if isinstance(operation, MakeLink):
            return found if found and found.inode == operation.inode else None
        if isinstance(operation, Making):
            return found if found and found.btime_ns < self._valid_ns else None
        return None if found else Done()


def _key(operation: OfName) -> Key:
    return type(operation).__name__, operation.parent, operation.name
