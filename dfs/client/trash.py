"""Lists, restores and purges what the trash has under a path (`master.state.trash`).

A path means all directories that have had it: the one that is there, and those that were removed.
`dfs.client.restore` brings whole trees back.
"""

from __future__ import annotations

import errno
import stat
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from functools import partial
from typing import TYPE_CHECKING, NamedTuple

from msgspec.structs import replace

from dfs.client.paging import Pages
from dfs.client.restoring import note_origin
from dfs.client.shards import trash_days
from dfs.client.tree import Place, Tree, join, naming, require
from dfs.errors import Failure, ignoring, os_failure, quoted
from dfs.messages.common import Attributes, Credentials
from dfs.messages.operations import Keep
from dfs.messages.trash import (
    BringBack,
    BroughtBack,
    EmptyTrash,
    GetKeep,
    Kept,
    ListEmptied,
    ListLost,
    LostName,
    LostNames,
)
from dfs.rules.namespace.permissions import EXECUTE, READ, may

if TYPE_CHECKING:
    from dfs.client import Client

DIRECTORIES_MAX = 1000  # that one path has had, the newest ones
Listing = ListLost | ListEmptied


@dataclass(frozen=True)
class LostPath:
    """One lost name. `directory` lost it; that may be a removed directory itself.

    `above` are the removed directories on its path, from the top down.
    """

    path: bytes
    directory: int
    lost: LostName
    above: tuple[LostPath, ...] = ()


class _Directory(NamedTuple):
    """A directory that has a path, or had it. `removed` is as `LostPath.above`, with itself."""

    inode: int
    removed: tuple[LostPath, ...] = ()


@contextmanager
def _unless_closed() -> Iterator[None]:
    """Pass over what the user may not read, or what is gone meanwhile."""
    try:
        yield
    except Failure as failure:
        if failure.errno not in (errno.EACCES, errno.ENOENT):
            raise


class TrashCan:
    """The trash as one user may see it."""

    def __init__(self, client: Client, caller: Credentials) -> None:
        self._client, self._caller = client, caller

    async def versions(self, path: bytes, *, evicted: bool = False) -> list[LostPath]:
        """Return what was lost at a path, the newest first: other files, and emptied contents.

        `evicted`: also names that have left the trash early, with the inode 0.
        """
        above, name = _split(path)
        directories, found = await self._directories_at(above), list[LostPath]()
        # This comes first, so that the masters hear what other clients have removed.
        now = await self.at(Place(directories[0].inode, name, path))
        for directory in directories:
            with naming(path), nullcontext() if directory is directories[0] else _unless_closed():
                found += await self._of(directory, name, path, evicted=evicted)
        files = {one.lost.inode: one.above for one in found if stat.S_ISREG(one.lost.mode)}
        if now is not None:
            files[now.inode] = ()
        for file, removed in files.items():
            with naming(path), _unless_closed():
                holder, place = _Directory(file, removed), directories[0].inode
                found += await self._of(holder, b"", path, evicted=evicted, place=place)
        return sorted(found, key=lambda one: (-one.lost.lost_ns, -one.lost.id))

    async def below(self, path: bytes, *, recursive: bool) -> AsyncIterator[LostPath]:
        """Yield what a directory has lost; with `recursive` also directories below, if they are
        there or not. The emptied contents of a file come after the directory's names."""
        tops = [directory.inode for directory in await self._directories_at(path)]
        with suppress(Failure):  # a removed directory is absent
            await self._client.attributes(tops[0])  # so the masters hear what other clients removed
        pending = [(path, top) for top in reversed(tops)]
        while pending:
            at, directory = pending.pop()
            asked = ListLost(directory, self._caller, moved=True)
            async for lost in self._listed(asked, at, must=directory == tops[0]):
                yield LostPath(join(at, lost.name), directory, lost)
                if recursive and stat.S_ISDIR(lost.mode):
                    pending.append((join(at, lost.name), lost.inode))
            async for lost in self._listed(ListEmptied(directory, self._caller), at, must=False):
                yield LostPath(join(at, lost.name), lost.file, replace(lost, name=b""))
            if recursive:
                pending += [found async for found in self._directories(directory, at)]

    async def _listed(self, asked: Listing, path: bytes, *, must: bool) -> AsyncIterator[LostName]:
        """Yield all pages of one directory. A closed one has nothing, unless it `must` be read."""

        def following(asked: Listing, page: LostNames) -> Listing | None:
            return None if page.complete else replace(asked, after=page.after or page.lost[-1].name)

        with naming(path), nullcontext() if must else _unless_closed():
            async for page in Pages(self._client.cluster_call, asked, following):
                for lost in page.lost:
                    yield lost

    async def _directories(self, directory: int, path: bytes) -> AsyncIterator[tuple[bytes, int]]:
        """Yield the directories that are in a directory, as far as the user may look there."""
        tree = Tree(self._client, self._caller)
        try:
            attributes = await self._client.attributes(directory)
            async for entry in tree.entries(attributes, path):
                if stat.S_ISDIR(entry.attributes.mode) and may(
                    entry.attributes, self._caller, READ | EXECUTE
                ):
                    yield join(path, entry.name), entry.attributes.inode
        except Failure as failure:
            if failure.errno not in (errno.ENOENT, errno.ESTALE):  # a removed one
                raise

    async def bring_back(
        self,
        found: LostPath,
        to: Place | None = None,
        *,
        replaces: bool = False,
        only_top: bool = False,
    ) -> BroughtBack:
        """Bring one back, to its old place or another one. Raises EEXIST, EACCES, ...

        A file that is replaced stays in the trash for the full time. Emptied contents go back into
        their file. `only_top`: a directory comes back empty.
        """
        place = to or await self.place_of(found.path)
        if place is None:
            raise os_failure(errno.ENOENT, f"{quoted(found.path)}: its directory")
        lost = found.lost
        asked = BringBack(
            directory=found.directory,
            name=lost.name,
            id=lost.id,
            to_directory=place.parent,
            to_name=place.name,
            caller=self._caller,
            replaces=replaces,
            inode=lost.inode,
            lost_ns=lost.lost_ns,
            keep=int(Keep.ALONE),
            only_top=only_top,
            in_place=True,
        )
        ask = partial(self._client.cluster_call, asked, may_last=True)
        with naming(place.path):
            answer: BroughtBack = await self._client.shared.quotas.patiently(ask)
        if place.path != found.path:
            await note_origin(self._client, asked)
        return answer

    async def empty(self, path: bytes | None, *, recursive: bool = False) -> BroughtBack:
        """Purge what was lost in a directory, or also below it; None: the whole trash."""
        purged = 0
        if path is None:
            for shard in await self._client.clients():
                with naming(b"/"):
                    asked = EmptyTrash(0, self._caller)
                    purged += (await shard.cluster_call(asked, may_last=True)).names
            return BroughtBack(purged)
        directories = [d.inode for d in await self._directories_at(path)]
        for directory in directories:  # it grows meanwhile
            with naming(path), nullcontext() if directory == directories[0] else _unless_closed():
                asked = EmptyTrash(directory, self._caller)
                purged += (await self._client.cluster_call(asked, may_last=True)).names
            if recursive:
                with _unless_closed():
                    directories += [one async for _, one in self._directories(directory, path)]
        return BroughtBack(purged)

    async def keep(self, path: bytes, days: int | None = None) -> Kept:
        """Return for how long names of a directory are kept. `days` changes that first."""
        directory = (await self._directories_at(path))[0].inode
        with naming(path):
            if days is not None:
                await trash_days.set_days(self._client, directory, days, self._caller)
            return await self._client.cluster_call(GetKeep(directory), Kept)

    # -- paths, which may lead through removed directories

    async def place_of(self, path: bytes) -> Place | None:
        """Return the place of a path's last name; None if its directory is gone."""
        above, name = _split(path)
        directory = (await self._directories_at(above))[0]
        return None if directory.removed else Place(directory.inode, name, path)

    async def at(self, place: Place) -> Attributes | None:
        """Return what has that name now."""
        with ignoring(errno.ENOENT, errno.ENOTDIR):
            return await self._client.lookup(place.parent, place.name)
        return None

    async def _directories_at(self, path: bytes) -> list[_Directory]:
        """Return the directory that has a path, if any, and then the removed ones that had it."""
        found, at = [_Directory(self._client.root_inode)], b""
        for name in path.split(b"/"):
            if name not in (b"", b"."):
                at = join(at, name)
                with naming(path):
                    found = await self._step(found, name, at)
        return found

    async def _step(self, above: list[_Directory], name: bytes, path: bytes) -> list[_Directory]:
        now = None if above[0].removed else await self.at(Place(above[0].inode, name, path))
        found, lost = list[_Directory](), list[LostPath]()
        if now is not None and stat.S_ISDIR(now.mode):
            require(now, self._caller, EXECUTE, name)
            found.append(_Directory(now.inode))
        for directory in above:
            with _unless_closed() if found or directory is not above[0] else nullcontext():
                lost += await self._of(directory, name, path)
        lost.sort(key=lambda one: -one.lost.id)
        removed = (one for one in lost if stat.S_ISDIR(one.lost.mode))
        found += (_Directory(one.lost.inode, (*one.above, one)) for one in removed)
        if not found:
            raise os_failure(errno.ENOENT if now is None else errno.ENOTDIR, quoted(name))
        return found[:DIRECTORIES_MAX]

    async def _of(
        self,
        directory: _Directory,
        name: bytes,
        path: bytes,
        *,
        evicted: bool = False,
        place: int = 0,
    ) -> list[LostPath]:
        asked = ListLost(
            directory.inode, self._caller, name, evicted=evicted, moved=True, place=place
        )
        answer = await self._client.cluster_call(asked, LostNames)
        return [LostPath(path, directory.inode, lost, directory.removed) for lost in answer.lost]


def _split(path: bytes) -> tuple[bytes, bytes]:
    above, _, name = path.rstrip(b"/").rpartition(b"/")
    if name in (b"", b".", b".."):
        raise os_failure(errno.EINVAL, quoted(path) or "/")
    return above, name
