"""Resolves paths to inodes and lists directories, with the permissions of one user.

A path is bytes and starts at the cluster's root, with or without a leading slash. Symlinks are
followed here; an absolute target starts at the cluster's root, too. Search permission is checked on
every directory of the path. Failures name the path as the user gave it. `.snapshots` leads to
the snapshots wherever a directory has no entry of that name (`dfs.client.snapshot_names`).
"""

from __future__ import annotations

import errno
import stat
from collections.abc import AsyncIterator, Awaitable, Iterator
from contextlib import contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs.client import past
from dfs.client.paging import PAGE_ENTRIES as PAGE_ENTRIES
from dfs.client.paging import entries_of
from dfs.client.snapshot_names import SECOND_NAME, listing_at
from dfs.errors import (
    INSUFFICIENT,
    IS_JUNCTION,
    ONLY_S3,
    Code,
    Failure,
    ignoring,
    os_failure,
    quoted,
)
from dfs.layout import PATH_MAX_BYTES
from dfs.messages.common import Attributes, Credentials
from dfs.messages.metadata import DirectoryEntry
from dfs.rules.namespace.paths import base_name as base_name
from dfs.rules.namespace.paths import join as join
from dfs.rules.namespace.permissions import EXECUTE, READ, may
from dfs.rules.namespace.refusals import refusal, stays_mounted
from dfs.rules.namespace.snapshot_inodes import is_history

if TYPE_CHECKING:
    from dfs.client import Client

LINKS_MAX = 40  # as the kernel: one more is ELOOP


@dataclass(frozen=True)
class Place:
    """A name in a directory, which may exist or not. `path` is for messages."""

    parent: int
    name: bytes
    path: bytes


@contextmanager
def naming(path: bytes) -> Iterator[None]:
    """Have file system errors name `path` and not an inode."""
    try:
        yield
    except Failure as error:
        if error.code is Code.ERRNO and error.errno == errno.EREMOTE:
            raise refusal(errno.EREMOTE, quoted(path)) from None
        if error.detail == IS_JUNCTION:
            raise stays_mounted(quoted(path)) from None
        if error.detail == ONLY_S3:
            text = f"{quoted(path)}: {error.message.rpartition(': ')[2]}"
            raise Failure(error.code, text, errno=error.errno, detail=ONLY_S3) from None
        if error.code is Code.ERRNO and error.detail != INSUFFICIENT:
            raise os_failure(error.errno, quoted(path)) from None
        raise


class Tree:
    """The namespace as the caller may see it. Paths start at `root`, if that is given."""

    def __init__(self, client: Client, caller: Credentials, root: int = 0) -> None:
        self._client, self._root = client, root
        self.caller = caller

    async def find(self, path: bytes, *, follow: bool = True) -> Attributes:
        """The inode at the path. With `follow`, the last component may be a symlink. ENOENT, ..."""
        with naming(path):
            wants_directory = path.endswith(b"/")
            found = await self._walk(_components(path), follow or wants_directory, path)
            if wants_directory and not stat.S_ISDIR(found.mode):
                raise os_failure(errno.ENOTDIR)
            return found

    async def find_or_none(self, path: bytes, *, follow: bool = True) -> Attributes | None:
        """Like `find`; None if there is nothing."""
        return await _or_none(self.find(path, follow=follow))

    async def place(self, path: bytes) -> Place:
        """The place of the path's last component, which need not exist. Its directory must."""
        components = _components(path)
        if base_name(path) in (b"", b".", b".."):
            raise os_failure(errno.EINVAL, quoted(path) or "/")
        with naming(path):
            parent = await self._walk(components[:-1], True, path)
            self._enter(parent, path)
        return Place(parent.inode, components[-1], path)

    async def end(self, path: bytes) -> Place:
        """Like `place`, but of the end of the symlinks that begin there."""
        at = path.rstrip(b"/")
        for _ in range(LINKS_MAX):
            place = await self.place(at)
            found = await self.at(place)
            if found is None or not stat.S_ISLNK(found.mode):
                return Place(place.parent, place.name, path)
            target = await self._client.read_link(found.inode)
            at = join(b"" if target.startswith(b"/") else at.rpartition(b"/")[0], target)
        raise os_failure(errno.ELOOP, quoted(path))

    async def at(self, place: Place) -> Attributes | None:
        """The inode at the place, symlinks not followed; None if there is no such entry."""
        found = await _or_none(self._client.lookup(place.parent, place.name))
        return found and await self._seen(place.parent, place.name, found)

    async def entries(self, directory: Attributes, path: bytes) -> AsyncIterator[DirectoryEntry]:
        """The entries of a directory but `.` and `..`, in its own order."""
        require(directory, self.caller, READ, path)
        async for entry in entries_of(self._client, directory.inode):
            if is_history(directory.inode):
                seen = await self._seen(directory.inode, entry.name, entry.attributes)
                yield replace(entry, attributes=seen)
            else:
                yield entry

    async def _seen(self, directory: int, name: bytes, found: Attributes) -> Attributes:
        return await past.found_in(self._client, self.caller, directory, name, found)

    async def is_within(self, at: int, inode: int) -> bool:
        """Whether the directory `at` is that inode or lies below it."""
        while at != inode:
            above = (await self._client.lookup(at, b"..")).inode
            if above == at:
                return False
            at = above
        return True

    async def _top(self) -> Attributes:
        client = self._client
        if self._root or client.rights is None:
            return await client.attributes(self._root or client.root_inode)
        found = await _or_none(client.attributes(client.root_inode))
        if found is None or not found.nlink:
            raise client.rights.volume_removed()
        return found

    async def _walk(self, components: list[bytes], follow: bool, path: bytes) -> Attributes:
        if len(path) >= PATH_MAX_BYTES:
            raise os_failure(errno.ENAMETOOLONG)
        at = await past.as_now(self._client, self.caller, await self._top())
        rest, links = components[::-1], 0
        while rest:
            self._enter(at, path)
            name = rest.pop()
            found = await self._seen(at.inode, name, await self._lookup(at.inode, name))
            if stat.S_ISLNK(found.mode) and (rest or follow):
                links += 1
                if links > LINKS_MAX:
                    raise os_failure(errno.ELOOP)
                target = await self._client.read_link(found.inode)
                rest += _components(target)[::-1]
                if target.startswith(b"/"):
                    found = await past.as_now(self._client, self.caller, await self._top())
                else:
                    found = at
            at = found
        return at

    async def _lookup(self, parent: int, name: bytes) -> Attributes:
        first = self._client.snapshots_name
        if name not in (first, SECOND_NAME):
            return await self._client.lookup(parent, name)
        real = await _or_none(self._client.lookup(parent, name))
        found = real or await listing_at(self._client, parent, name, first, self._client.root_inode)
        if found is None:
            raise os_failure(errno.ENOENT)
        return found

    def _enter(self, directory: Attributes, path: bytes) -> None:
        if not stat.S_ISDIR(directory.mode):
            raise os_failure(errno.ENOTDIR)
        require(directory, self.caller, EXECUTE, path)


async def _or_none(found: Awaitable[Attributes]) -> Attributes | None:
    with ignoring(errno.ENOENT):
        return await found
    return None


def require(attributes: Attributes, caller: Credentials, want: int, path: bytes) -> None:
    """Raise Failure EACCES naming the path unless the caller has the permissions."""
    if not may(attributes, caller, want):
        raise os_failure(errno.EACCES, quoted(path))


def _components(path: bytes) -> list[bytes]:
    return [part for part in path.split(b"/") if part not in (b"", b".")]
