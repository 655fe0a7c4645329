"""Keeps a file encrypted when a program saves it as a new file, or mv(1) copies it to move it.

A new inode has its directory's storage class. So this matters only where a file or directory has a
key of its own, which its parent lacks.

Invariants: only an inode without a key changes its class, and only to one with a key. A wrong guess
therefore encrypts too much, never too little. Memory is bounded: the oldest notes go first.
"""

from __future__ import annotations

import errno
import stat
from collections import OrderedDict
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager
from typing import TypeVar

from dfs.client.classes import set_class
from dfs.errors import Failure, ignoring
from dfs.messages.common import Attributes, Credentials
from dfs.messages.operations import Create, MakeDirectory, Rename
from dfs.namespace.saves import GAP_NS
from dfs.namespace.storage_classes import key_of
from fuse.backend import Backend, found_at

NOTES_MAX = 65536  # of each kind

Name = tuple[int, bytes]  # with its directory
K = TypeVar("K")
V = TypeVar("V")


class OwnKeys:
    """Watches one mount's changes of names."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._vacated = OrderedDict[Name, tuple[int, int]]()  # the class, and until when
        self._refused = OrderedDict[tuple[int, Name], Name]()  # by pid and target: the source
        self._originals = OrderedDict[tuple[int, int], int]()  # of directories, by pid and copy

    async def vacating(self, name: Name) -> None:
        """The name is about to lose its file."""
        found = await found_at(self._backend, *name)
        if found and stat.S_ISREG(found.mode) and await self._has_own_key(name, found):
            until_ns = self._backend.now_ns() + GAP_NS
            _note(self._vacated, name, (found.storage_class, until_ns))

    @asynccontextmanager
    async def renaming(self, rename: Rename, pid: int) -> AsyncIterator[None]:
        """Surround a rename."""
        source = rename.parent, rename.name
        target = rename.new_parent, rename.new_name
        await self.vacating(source)
        await self.vacating(target)
        try:
            yield
        except Failure as failure:
            if failure.errno == errno.EXDEV:
                _note(self._refused, (pid, target), source)
            raise
        if target in self._vacated and (arrived := await found_at(self._backend, *target)):
            await self._take_over(target, arrived, rename.caller)

    async def created(
        self, operation: Create | MakeDirectory, made: Attributes, pid: int
    ) -> Attributes:
        """To be called before anything is written. Returns the new inode's present attributes."""
        name = operation.parent, operation.name
        source = self._refused.pop((pid, name), None)
        if directory := self._originals.get((pid, operation.parent)):
            source = directory, operation.name
        if source is None and name not in self._vacated:
            return made
        await self._take_over(name, made, operation.caller)
        if source and (original := await found_at(self._backend, *source)):
            if stat.S_ISDIR(original.mode):
                _note(self._originals, (pid, made.inode), original.inode)
            if await self._has_own_key(source, original):
                await self._encrypt(made, original.storage_class, operation.caller)
        return await self._backend.attributes(made.inode)

    async def _take_over(self, name: Name, new: Attributes, caller: Credentials) -> None:
        storage_class, until_ns = self._vacated.pop(name, (0, 0))
        if stat.S_ISREG(new.mode) and self._backend.now_ns() < until_ns:
            await self._encrypt(new, storage_class, caller)

    async def _encrypt(self, new: Attributes, storage_class: int, caller: Credentials) -> None:
        """Another user's file keeps its class."""
        if key_of(new.storage_class):
            return
        with ignoring(errno.ENOENT, errno.EPERM):
            await set_class(self._backend, new.inode, storage_class, caller)

    async def _has_own_key(self, name: Name, found: Attributes) -> bool:
        key = key_of(found.storage_class)
        if not key:
            return False
        parent = self._backend.known_row(name[0]) or await self._backend.attributes(name[0])
        return key != key_of(parent.storage_class)


def _note(notes: OrderedDict[K, V], key: K, value: V) -> None:
    notes[key] = value
    notes.move_to_end(key)
    if len(notes) > NOTES_MAX:
        notes.popitem(last=False)
