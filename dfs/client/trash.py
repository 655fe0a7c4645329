"""What was lost under a path, and bringing it back. The masters keep it (`master.state.trash`)."""

from __future__ import annotations

import errno
import stat
from collections.abc import AsyncIterator, Iterator
from contextlib import contextmanager, nullcontext, suppress
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dfs.client.tree import Place, Tree, join, naming, require
from dfs.errors import Failure, os_failure, quoted
from dfs.messages.common import Credentials, Done
from dfs.messages.trash import (
    BringBack,
    BroughtBack,
    EmptyTrash,
    GetKeep,
    Kept,
    ListLost,
    LostName,
    LostNames,
    SetKeep,
)
from dfs.namespace.permissions import EXECUTE, READ, may

if TYPE_CHECKING:
    from dfs.client import Client


@dataclass(frozen=True)
class LostPath:
    """One lost name. `directory` lost it; that may be a removed directory itself."""

    path: bytes
    directory: int
    lost: LostName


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

    async def versions(self, path: bytes) -> list[LostPath]:
        """Return what was lost at a path, the newest first: other files, and emptied contents."""
        place = await self._place(path)
        now = await self._present(place)  # first: so the masters hear what other clients removed
        found = await self._of(place.parent, place.name, path)
        files = dict.fromkeys(one.lost.inode for one in found)
        if now is not None:
            files[now] = None
        for file in files:
            with naming(path), _unless_closed():
                found += await self._of(file, b"", path)
        return sorted(found, key=lambda one: -one.lost.lost_ns)

    async def below(self, path: bytes, *, recursive: bool) -> AsyncIterator[LostPath]:
        """Yield what a directory has lost; with `recursive` also directories below, if they are
        there or not."""
        top = await self._directory(path)
        with suppress(Failure):  # a removed directory is absent
            await self._client.attributes(top)  # so the masters hear what other clients removed
        pending = [(path, top)]
        while pending:
            at, directory = pending.pop()
            async for lost in self._lost_in(directory, at, must=directory == top):
                yield LostPath(join(at, lost.name), directory, lost)
                if recursive and stat.S_ISDIR(lost.mode):
                    pending.append((join(at, lost.name), lost.inode))
            if recursive:
                pending += [found async for found in self._directories(directory, at)]

    async def _lost_in(self, directory: int, path: bytes, *, must: bool) -> AsyncIterator[LostName]:
        """Yield what one directory has lost. A closed one has nothing, unless it `must` be read."""
        after, complete = b"", False
        while not complete:
            page, asked = LostNames((), True), ListLost(directory, self._caller, None, after)
            with naming(path), nullcontext() if must else _unless_closed():
                page = await self._client.cluster_call(asked)
            complete = page.complete
            for lost in page.lost:
                after = lost.name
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
        self, found: LostPath, to: Place | None = None, *, replaces: bool = False
    ) -> BroughtBack:
        """Bring one back, to its old place or another one. Raises EEXIST, EACCES, ..."""
        place = to or await self._place(found.path)
        asked = BringBack(
            found.directory,
            found.lost.name,
            found.lost.id,
            place.parent,
            place.name,
            self._caller,
            replaces,
            found.lost.inode,
            found.lost.lost_ns,
        )
        with naming(place.path):
            answer: BroughtBack = await self._client.cluster_call(asked, may_last=True)
            return answer

    async def empty(self, path: bytes | None) -> BroughtBack:
        """Forget what was lost in a directory for good; None: all that the trash has."""
        directory = 0 if path is None else await self._directory(path)
        with naming(path or b"/"):
            answer: BroughtBack = await self._client.cluster_call(
                EmptyTrash(directory, self._caller), may_last=True
            )
            return answer

    async def keep(self, path: bytes, days: int | None = None) -> Kept:
        """Return for how long names of a directory are kept. `days` changes that first."""
        directory = await self._directory(path)
        with naming(path):
            if days is not None:
                answer = await self._client.cluster_call(SetKeep(directory, days, self._caller))
                assert isinstance(answer, Done)
            kept: Kept = await self._client.cluster_call(GetKeep(directory))
            return kept

    # -- paths, which may lead through removed directories

    async def _place(self, path: bytes) -> Place:
        above, _, name = path.rstrip(b"/").rpartition(b"/")
        if name in (b"", b".", b".."):
            raise os_failure(errno.EINVAL, quoted(path) or "/")
        return Place(await self._directory(above), name, path)

    async def _directory(self, path: bytes) -> int:
        at = self._client.root_inode
        for name in filter(None, path.split(b"/")):
            with naming(path):
                at = await self._step(at, name)
        return at

    async def _step(self, directory: int, name: bytes) -> int:
        """Return the directory of that name, or else the last one that was removed there."""
        try:
            found = await self._client.lookup(directory, name)
            if stat.S_ISDIR(found.mode):
                require(found, self._caller, EXECUTE, name)
                return found.inode
        except Failure as failure:
            if failure.errno != errno.ENOENT:
                raise
        lost = await self._of(directory, name, name)
        removed = [one.lost for one in lost if stat.S_ISDIR(one.lost.mode)]
        if not removed:
            raise os_failure(errno.ENOENT, quoted(name))
        return removed[-1].inode

    async def _of(self, directory: int, name: bytes, path: bytes) -> list[LostPath]:
        answer: LostNames = await self._client.cluster_call(ListLost(directory, self._caller, name))
        return [LostPath(path, directory, lost) for lost in answer.lost]

    async def _present(self, place: Place) -> int | None:
        try:
            return (await self._client.lookup(place.parent, place.name)).inode
        except Failure as failure:
            if failure.errno not in (errno.ENOENT, errno.ENOTDIR):
                raise
            return None
