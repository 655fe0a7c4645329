"""Keeps a file encrypted when a program saves it as a new file, or mv(1) copies it to move it.

A new inode has its directory's storage class. So this matters only where a file or directory has a
key of its own, which its parent lacks. Swap files and backups that are named after such a file get
its class, too. If the file got that class by being moved while idle, they also get its *home*
class, to which it can return.

Invariants: only an inode without a key changes its class, and only to one with a key. A wrong guess
therefore encrypts too much, never too little. Memory is bounded: the oldest entries are dropped
first. If the class cannot be set, the call fails and the names stay as they were.
"""

import errno
import stat
from contextlib import AbstractAsyncContextManager, suppress
from dataclasses import dataclass
from typing import NamedTuple

from dfs.caches.lru import LruCache
from dfs.client import Client
from dfs.client.classes import home_of, set_class
from dfs.errors import INSUFFICIENT, Code, Failure, ignoring
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.operations import (
    Create,
    MakeDirectory,
    RemoveDirectory,
    Rename,
    RenameFlags,
    Unlink,
)
from dfs.rules.namespace.program_names import document_of
from dfs.rules.namespace.saves import GAP_NS
from dfs.rules.namespace.storage_classes import key_of
from fuse.backend import Backend, found_at

NOTES_MAX = 65536  # of each kind

Name = tuple[int, bytes]  # with its directory


class _Protection(NamedTuple):
    """A class with a key, and the class to which the file may return from it."""

    storage_class: int
    home: int | None = None


class OwnKeys:
    """Watches one mount's changes of names."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        # The class that a name had, and until when that counts.
        self._vacated = LruCache[Name, tuple[_Protection, int]](most_entries=NOTES_MAX)
        # The sources of refused renames, by pid and target.
        self._refused = LruCache[tuple[int, Name], Name](most_entries=NOTES_MAX)
        # The originals of directories, by pid and copy.
        self._originals = LruCache[tuple[int, int], int](most_entries=NOTES_MAX)

    @property
    def has_vacated(self) -> bool:
        """Whether any name has lost a file whose key the next file under that name may inherit."""
        return not self._vacated.is_empty

    async def vacating(self, name: Name) -> None:
        """Remember the key of the file that is about to lose this name, if it has its own."""
        if self._backend.is_plain(*name):
            return
        found = await found_at(self._backend, *name)
        if found and stat.S_ISREG(found.mode) and (own := await self._own_key(name, found)):
            until_ns = self._backend.now_ns() + GAP_NS
            self._vacated.put(name, (own, until_ns))

    def renaming(self, rename: Rename, pid: int) -> AbstractAsyncContextManager[None]:
        """A context in which to carry out the rename. Leaving it does not yield."""
        return _Renaming(self, rename, pid)

    async def _before_rename(self, rename: Rename) -> None:
        source = rename.parent, rename.name
        target = rename.new_parent, rename.new_name
        await self.vacating(source)
        if rename.flags == RenameFlags.EXCHANGE:
            await self._prepare(target, source, rename.caller)
        if rename.flags != RenameFlags.NOREPLACE:
            await self.vacating(target)
        if self.has_vacated:
            await self._prepare(source, target, rename.caller)

    def _after_rename(self, rename: Rename, pid: int, error: BaseException | None) -> None:
        target = rename.new_parent, rename.new_name
        if error is None:
            self._vacated.pop(target)
        elif isinstance(error, Failure) and error.errno == errno.EXDEV:
            self._refused.put((pid, target), (rename.parent, rename.name))

    async def _prepare(self, source: Name, target: Name, caller: Credentials) -> None:
        """Give a file the class that it needs under its next name."""
        if wanted := self._class_of_vacated(target):
            arriving = await found_at(self._backend, *source)
            if arriving and stat.S_ISREG(arriving.mode):
                await self._encrypt(arriving, wanted, caller)

    async def created(
        self, operation: Create | MakeDirectory, made: Attributes, pid: int
    ) -> Attributes:
        """Encrypt a new inode if needed, before any write. Returns its current attributes."""
        has_notes = not (
            self._vacated.is_empty and self._refused.is_empty and self._originals.is_empty
        )
        if not has_notes and (type(operation) is MakeDirectory or not document_of(operation.name)):
            return made
        name = operation.parent, operation.name
        try:
            wanted = await self._class_of_source(name, made, pid)
            if not wanted and stat.S_ISREG(made.mode):
                wanted = self._class_of_vacated(name) or await self._class_of_document(name)
            if wanted:
                await self._encrypt(made, wanted, operation.caller)
                made = await self._backend.attributes(made.inode)
        except Failure:
            # A second attempt would otherwise open this inode, and write without the key.
            removal = Unlink if isinstance(operation, Create) else RemoveDirectory
            with suppress(Failure):
                present = await found_at(self._backend, *name)
                if present and present.inode == made.inode:
                    await self._backend.perform(removal(*name, operation.caller))
            raise
        self._vacated.pop(name)
        return made

    # -- these return None if no key is needed

    async def _class_of_source(self, name: Name, copy: Attributes, pid: int) -> _Protection | None:
        source = self._refused.pop((pid, name))
        if directory := self._originals.get((pid, name[0])):
            source = directory, name[1]
        if source is None or (original := await found_at(self._backend, *source)) is None:
            return None
        if stat.S_ISDIR(original.mode):
            self._originals.put((pid, copy.inode), original.inode)
        return await self._own_key(source, original)

    def _class_of_vacated(self, name: Name) -> _Protection | None:
        own, until_ns = self._vacated.get(name) or (None, 0)
        return own if own and self._backend.now_ns() < until_ns else None

    async def _class_of_document(self, name: Name) -> _Protection | None:
        if not (document := document_of(name[1])):
            return None
        found = await found_at(self._backend, name[0], document)
        return await self._own_key(name, found) if found else None

    # -- keys

    async def _encrypt(self, new: Attributes, wanted: _Protection, caller: Credentials) -> None:
        """Give the inode the wanted class, unless it is another user's or the class was removed.

        A credential cannot set classes. Its call fails, so that no data loses its key.
        """
        if key_of(new.storage_class):
            home = await self._home_of(new)
            if home is None or key_of(home) or home == wanted.home:
                return
            wanted = _Protection(new.storage_class)  # or it would lose the key when it returns
        try:
            with ignoring(errno.ENOENT, Code.CONFIG):
                await set_class(self._backend, new.inode, wanted.storage_class, caller)
                if wanted.home is not None:  # needs root; the first call has checked the owner
                    await set_class(
                        self._backend, new.inode, wanted.storage_class, ROOT, wanted.home
                    )
        except Failure as failure:
            if failure.errno != errno.EPERM or failure.detail == INSUFFICIENT:
                raise

    async def _own_key(self, name: Name, found: Attributes) -> _Protection | None:
        key = key_of(found.storage_class)
        if not key:
            return None
        parent = self._backend.known_row(name[0]) or await self._backend.attributes(name[0])
        if key == key_of(parent.storage_class):
            return None
        return _Protection(found.storage_class, await self._home_of(found))

    async def _home_of(self, file: Attributes) -> int | None:
        """The file's home class, if any. Only a real cluster moves idle files."""
        return await home_of(self._backend, file) if isinstance(self._backend, Client) else None


@dataclass(slots=True)
class _Renaming:
    """The context of `OwnKeys.renaming`. `asynccontextmanager` would slow renames by a tenth."""

    keys: OwnKeys
    rename: Rename
    pid: int

    async def __aenter__(self) -> None:
        await self.keys._before_rename(self.rename)

    async def __aexit__(self, kind: object, error: BaseException | None, trace: object) -> None:
        self.keys._after_rename(self.rename, self.pid, error)
