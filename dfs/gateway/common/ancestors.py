"""Finds the ancestors of an inode, given only its number.

The masters' index returns an inode's names. They are cached, and checked at each use by looking the
name up. So a result is as fresh as any look-up, and mostly needs no request.
"""

import errno
from collections.abc import AsyncGenerator
from contextlib import aclosing
from typing import NamedTuple

from dfs.caches.lru import LruCache
from dfs.client import Client
from dfs.client.shards.places import names_of
from dfs.daemon import memory_budget
from dfs.errors import Failure, ignoring
from dfs.files.user_files import is_errno
from dfs.layout import PATH_MAX_BYTES
from dfs.messages.common import Attributes

REMEMBERED = 50_000
DEPTH_MAX = PATH_MAX_BYTES // 2
ATTEMPTS = 3  # while an inode is renamed again and again


class Step(NamedTuple):
    """An inode, and the name by which the directory before it leads to it; b"" for the root."""

    name: bytes
    attributes: Attributes


Ancestry = tuple[Step, ...]  # from the root to an inode


class AncestryFinder:
    """Finds the ancestors of inodes, for one client. It checks no permissions."""

    def __init__(self, client: Client) -> None:
        self._client = client
        self._known = LruCache[int, tuple[int, bytes]](most_entries=REMEMBERED)

    def remember(self, inode: int, directory: int, name: bytes) -> None:
        """Cache a name that was just seen, because its inode may be asked for soon."""
        self._known.put(inode, (directory, name))

    async def to(self, inode: int) -> AsyncGenerator[Ancestry]:
        """Yield the paths to an inode: none if it has no name, several for hard links."""
        if not inode:
            return
        if inode == self._client.root_inode:
            yield (Step(b"", await self._client.attributes(inode)),)
            return
        async with aclosing(self._names(inode)) as names:
            async for directory, step in names:
                if above := await self._to_directory(directory):
                    yield (*above, step)

    async def first(self, inode: int) -> Ancestry:
        """Return one path to an inode; () if it has none."""
        async with aclosing(self.to(inode)) as ancestries:
            return await anext(ancestries, ())

    async def path_of(self, inode: int) -> bytes:
        """Return one path of an inode; b"" if it has none."""
        steps = await self.first(inode)
        return b"/" + b"/".join(step.name for step in steps[1:]) if steps else b""

    async def _to_directory(self, inode: int) -> Ancestry:
        steps: list[Step] = []
        while inode != self._client.root_inode:
            found = await self._first_name(inode)
            if found is None or len(steps) > DEPTH_MAX:
                return ()
            inode = found[0]
            steps.append(found[1])
            memory_budget.keep("ancestors", len(steps) * memory_budget.ENTRY_BYTES)
        return (Step(b"", await self._client.attributes(inode)), *reversed(steps))

    async def _first_name(self, inode: int) -> tuple[int, Step] | None:
        async with aclosing(self._names(inode)) as names:
            return await anext(names, None)

    async def _names(self, inode: int) -> AsyncGenerator[tuple[int, Step]]:
        known = self._known.get(inode)
        step = None if known is None else await self._checked(inode, *known)
        if known is not None and step is not None:
            yield known[0], step
        else:
            known = None
        for _ in range(ATTEMPTS):
            names, is_found = await self._ask(inode), known is not None
            for name in names:
                if name != known and (step := await self._checked(inode, *name)) is not None:
                    is_found = True
                    yield name[0], step
            if is_found or not names:
                return

    async def _ask(self, inode: int) -> tuple[tuple[int, bytes], ...]:
        try:
            await self._client.attributes(inode)  # so that its lease holder commits its changes
        except Failure as failure:
            if is_errno(failure, errno.ENOENT):
                return ()
            raise
        return await names_of(self._client, inode)

    async def _checked(self, inode: int, directory: int, name: bytes) -> Step | None:
        with ignoring(errno.ENOENT, errno.ENOTDIR):
            found = await self._client.lookup(directory, name)
            if found.inode == inode:
                self.remember(inode, directory, name)
                return Step(name, found)
        return None
