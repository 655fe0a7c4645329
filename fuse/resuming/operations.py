"""Records what the kernel holds, and makes sure that a request which it repeats has one effect.

The entries that it keeps in `fuse.resuming.state.Facts`:

    ("handle", NUMBER)            inode and flags of an open file
    ("opener", NUMBER)            the uid that has opened it, unless that is 0
    ("locks", INODE)              the locks that programs hold, and the handle of each
    ("appended", INODE)           the number of the last request that appends, and where, or DONE
    ("failed", INODE)             data of an open file is lost, and no sync has reported that
    ("kept", INODE)               write-backs of mappings are answered, and not in the journal yet
    ("acl", INODE)                the kernel may have cached an ACL, which does not expire
    ("exchanged", DIRECTORY)      the last request that exchanges a name of it, and its inode
    ("generation", DIRECTORY)     see `fuse.coherence.generations`
    ("creating", SLOT)            the last request with XATTR_CREATE for an inode of that slot
    ("begun", KIND, PARENT, NAME) a change of names that is in progress, and cannot be refused any
                                  more; the inode that had the name, or 0
"""

import errno
import os
import time
from collections.abc import Coroutine, Iterator
from contextlib import contextmanager
from contextvars import ContextVar
from functools import partial
from types import CoroutineType
from typing import Any, NamedTuple, NoReturn

from pyfuse3 import RENAME_EXCHANGE, FileHandleT, FileInfo, FileNameT, InodeT, XAttrNameT

from dfs.client import Client, OpenFile
from dfs.errors import Code, Failure, ignoring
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
    XattrFlags,
)
from fuse.backend import BackendFile
from fuse.callers.caller_credentials import Change
from fuse.callers.killed_callers import Waiting
from fuse.calls import how_written, inode_of_request, this_request, writes_back
from fuse.coherence.files import CachedFiles
from fuse.errors import handler, refusal
from fuse.handlers.handles import Handles
from fuse.handlers.locks import Holder, MountLocks
from fuse.handlers.opening import Opener
from fuse.handlers.operations import Ctx, Operations
from fuse.resuming.journal import DONE, VALID, Journal, JournaledFile
from fuse.resuming.state import Facts, Key

SEARCHED_BYTES = 16 << 20  # for an append of which it is not known whether it was done
CREATING_MAX = 1021  # facts of that kind
_last_probe = ContextVar[tuple[Ctx, int, bool] | None]("last_probe", default=None)
Making = Create | MakeNode | MakeDirectory | MakeSymlink | MakeLink
OfName = Making | Unlink | RemoveDirectory | Rename


class HeldLocks(NamedTuple):
    locks: tuple[Lock, ...]
    handles: list[int]


class _RecordedLocks(MountLocks):
    def __init__(
        self, client: Client, handles: Handles, files: CachedFiles, waiting: Waiting, facts: Facts
    ) -> None:
        super().__init__(client, handles, files, waiting)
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


class _BegunChanges:
    """The changes of names that are in progress, and those that the last process left so."""

    def __init__(self, client: Client, journal: Journal, facts: Facts) -> None:
        self._client, self._journal, self._facts = client, journal, facts
        self._valid_ns = facts.get(int, *VALID) or 0
        self._inherited = {key: facts.get(int, "begun", *key) for key in facts.keys("begun")}
        self._answered = list[Key]()

    @contextmanager
    def in_progress(self, operation: OfName) -> Iterator[None]:
        """In a directory that this client owns, nobody else can have made the same change.

        The fact stays until the next change, since the answer is still to be sent.
        """
        while self._answered:
            self._facts.put(("begun", *self._answered.pop()), None)
        key, inode = _key(operation), self._client.known_name(operation.parent, operation.name)
        is_possible = inode is not None and (inode == 0) == isinstance(operation, Making)
        if is_possible and self._client.shared.leases.is_ours(operation.parent):
            self._journal.note_validity()
            self._facts.put(("begun", *key), inode)
        try:
            yield
        except BaseException:
            self._facts.put(("begun", *key), None)
            raise
        self._answered.append(key)

    async def done_before(self, operation: OfName) -> Answer | None:
        """Return the answer of a change that the last process has made, but not answered."""
        inode = self._inherited.pop(_key(operation), None) if self._inherited else None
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


class _RecordedOpener(Opener):
    def __init__(
        self, journal: Journal, facts: Facts, begun: _BegunChanges, client: Client, *others: Any
    ) -> None:
        super().__init__(client, *others)
        self._client, self._journal, self._facts, self._begun = client, journal, facts, begun

    async def create_or_none(self, operation: Create, flags: int, ctx: Ctx) -> BackendFile | None:
        with self._begun.in_progress(operation):
            if isinstance(made := await self._begun.done_before(operation), Attributes):
                return await self._client.open_file(made.inode, ROOT, write=True)
            return await super().create_or_none(operation, flags, ctx)

    async def open_checked(self, inode: int, flags: int, ctx: Ctx) -> BackendFile:
        if flags & os.O_TRUNC and self._journal.has(inode):
            await self._journal.settle((inode,))
        return await super().open_checked(inode, flags, ctx)

    def add_handle(self, file: BackendFile, flags: int, creator: int = 0) -> FileInfo:
        assert isinstance(file, OpenFile)
        self._journal.note_validity()  # which forgets the handles that have failed
        info = super().add_handle(JournaledFile(file, self._journal), flags, creator)
        self._facts.put(("opener", info.fh), file.caller.uid or None)
        self._facts.put(("handle", info.fh), (file.inode, flags))
        return info


class ResumableOperations(Operations):
    """Handlers that survive a restart. The client must commit name changes synchronously."""

    def __init__(
        self, journal: Journal, facts: Facts, client: Client, *arguments: Any, **how: Any
    ) -> None:
        self._begun = _BegunChanges(client, journal, facts)
        make_opener = partial(_RecordedOpener, journal, facts, self._begun)
        super().__init__(client, *arguments, make_opener=make_opener, **how)
        self._client, self._journal, self._facts = client, journal, facts
        self.locks = _RecordedLocks(client, self.handles, self.pages.files, self.waiting, facts)
        self.handles.continue_from(time.monotonic_ns())
        self.directories.continue_from(time.monotonic_ns())
        journal.on_next_session = self._forget_failed_handles
        self.pages.files.on_kept = lambda inode, is_kept: facts.put(
            ("kept", inode), is_kept or None
        )
        generations = self.kernel_cache.generations
        for (inode,) in facts.keys("generation"):
            generations.numbers[inode] = facts.get(int, "generation", inode) or 0
        generations.on_change = lambda inode, number: facts.put(("generation", inode), number)
        self.kernel_cache.acls.on_change = lambda inode, is_cached: facts.put(
            ("acl", inode), is_cached or None
        )

    def restore(self, number: int, file: OpenFile, flags: int) -> None:
        """Serve a handle of the last process again."""
        self.handles.add(JournaledFile(file, self._journal), flags, number)
        self.pages.files.inherit(self.handles.get(number))
        self.kernel_cache.known(file.inode)
        if flags & os.O_TMPFILE == os.O_TMPFILE and not file.attributes.nlink:
            self.opener.nameless.add(file.inode)

    def _forget_failed_handles(self) -> None:
        for (number,) in self._facts.keys("handle"):
            try:
                if handle := self.handles.find(number):
                    handle.file.must_be_usable()
            except Failure:
                self._facts.put(("handle", number), None)
        for (inode,) in self._facts.keys("locks"):
            if not self._client.locking.held(inode):
                self._facts.put(("locks", inode), None)

    # -- files

    @handler
    async def release(self, fh: FileHandleT) -> None:
        inode = inode_of_request()
        self._facts.put(("handle", fh), None)
        self._facts.put(("opener", fh), None)
        try:
            await super().release(fh)
        finally:
            if not self.handles.is_written(inode):
                self._facts.put(("appended", inode), None)

    @handler
    async def write(self, fh: FileHandleT, off: int, buf: bytes) -> int:
        handle, (number, is_resent) = self.handles.get(fh), this_request()
        flags, writer = how_written(handle.flags)
        if not flags & os.O_APPEND or writes_back():
            return await self.writes.write(fh, handle, off, buf)
        file, key = handle.file, ("appended", handle.file.inode)
        assert isinstance(file, JournaledFile)
        file.announce[number] = buf, lambda offset: self._facts.put(key, (number, offset))
        try:
            if not is_resent:
                await self.writes.write(fh, handle, off, buf)
            elif await self._lacks(file, number, buf):
                await self.pages.write(handle, off, buf, writer, appends=True)
        finally:
            del file.announce[number]
        if is_resent:
            await file.sync()  # which its flags may ask for
        return len(buf)

    async def _lacks(self, file: JournaledFile, number: int, buf: bytes) -> bool:
        """Whether a repeated append is still to be done. One that is there in part is completed.

        EIO if others have appended the same bytes since: these may be this request's, or theirs.
        """
        last, offset = self._facts.get(tuple[int, int], "appended", file.inode) or (0, DONE)
        if last != number or offset == DONE:
            return last < number
        found = bytes(await file.read(offset, SEARCHED_BYTES))
        if found.startswith(buf):
            return False
        if found and buf.startswith(found):
            await file.append(buf[len(found) :])
            return False
        if buf in found or len(found) == SEARCHED_BYTES:
            raise refusal(errno.EIO)
        return True

    async def _set_attributes(self, operation: SetAttributes, ctx: Ctx) -> Attributes:
        if self._journal.has(operation.inode):
            await self._journal.settle((operation.inode,))
        return await super()._set_attributes(operation, ctx)

    # -- a file handle, which anybody can make up, must not lead out of the mount's root

    async def _by_handle(self, inode: int) -> NoReturn:
        raise refusal(errno.ENOENT)

    async def _find(self, directory: int, name: bytes) -> Attributes:
        if name == b"..":
            raise refusal(errno.ESTALE)
        return await super()._find(directory, name)

    # -- changes of names

    @handler
    async def rename(self, parent: InodeT, name: FileNameT, *rest: Any) -> None:
        """Rename. An exchange is recorded first, since repeating it would undo it."""
        if rest[2] & RENAME_EXCHANGE:
            (number, _), key = this_request(), ("exchanged", parent)
            inode = (await self._client.lookup(parent, name)).inode
            last, before = self._facts.get(tuple[int, int], *key) or (0, 0)
            if last == number and before != inode:
                return
            self._facts.put(key, (number, inode))
        await super().rename(parent, name, *rest)

    @handler
    async def getxattr(self, inode: InodeT, name: XAttrNameT, ctx: Ctx) -> bytes:
        """pyfuse3 also asks this before a `setxattr` with flags, and refuses that by itself."""
        number, is_resent = this_request()
        _last_probe.set((ctx, number, is_resent))
        value = await super().getxattr(inode, name, ctx)
        if is_resent and self._facts.get(int, *_creating(inode)) == number:
            raise refusal(errno.ENODATA)
        return value

    @handler
    async def setxattr(self, inode: InodeT, name: XAttrNameT, value: bytes, ctx: Ctx) -> None:
        probe = _last_probe.get()
        number, is_resent = probe[1:] if probe and probe[0] is ctx else this_request()
        found = None
        if is_resent:
            with ignoring(Code.ERRNO):
                found = await self._client.get_xattr(inode, name, ROOT)
        if found == value:
            return
        if found is not None and self._facts.get(int, *_creating(inode)) == number:
            raise refusal(errno.EEXIST)
        if self.xattrs.flags_of(ctx) == XattrFlags.CREATE:
            self._facts.put(_creating(inode), number)
        await super().setxattr(inode, name, value, ctx)

    @handler
    async def removexattr(self, inode: InodeT, name: XAttrNameT, ctx: Ctx) -> None:
        if not this_request()[1] or name in await self._client.list_xattrs(inode, ROOT):
            await super().removexattr(inode, name, ctx)

    async def _perform[C: Change](self, operation: C, ctx: Ctx) -> Answer:
        if not isinstance(operation, OfName) or getattr(operation, "flags", 0) == RENAME_EXCHANGE:
            return await super()._perform(operation, ctx)
        with self._begun.in_progress(operation):
            answer = await self._begun.done_before(operation)
            return answer or await super()._perform(operation, ctx)


def _creating(inode: int) -> Key:
    return "creating", inode % CREATING_MAX


def _key(operation: OfName) -> Key:
    return type(operation).__name__, operation.parent, operation.name
