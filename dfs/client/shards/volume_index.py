"""Finds the volumes of other shards below a directory, for processes that ask again and again.

It keeps the part of shard 0's tree that leads to junctions, and brings that up to date from the
feed before each answer. So an answer takes one request, however many volumes the cluster has.
Commands use `dfs.client.shards.places` instead. No permission is checked here.
"""

import errno
from collections import Counter
from typing import NamedTuple

import trio

from dfs.client.client import Client
from dfs.client.paging import entries_of
from dfs.client.shards import places
from dfs.errors import Code, ignoring
from dfs.layout import ROOT_INODE
from dfs.messages.common import Attributes
from dfs.messages.feed import Changed, ChangedName, GetChanges
from dfs.messages.names import GetNames, Names
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.shard_inodes import shard_of

PAGES_MAX = 100  # of the feed; after a longer pause it is cheaper to begin anew
LISTED_FROM = 16  # junctions in one directory, from which it is listed to find the others


class VolumeBelow(NamedTuple):
    """A volume's root, the place of its junction, and its path from the directory in question."""

    root: int
    directory: int
    name: bytes
    path: bytes


def may_have_junctions(client: Client, directory: Attributes) -> bool:
    """Whether a junction can lie below the directory (S3)."""
    return len(client.shards) > 1 and not directory.quota and not shard_of(directory.inode)


class VolumeIndex:
    """The junctions and the directories above them. Its first use turns on the feed of shard 0."""

    def __init__(self, client: Client) -> None:
        self._client, self._home = client, client.first_client
        self._updating = trio.Lock()
        self._next: GetChanges | None = None
        self._roots: dict[int, int] = {}  # by junction
        self._places: dict[int, tuple[int, bytes]] = {}  # directory and name, by inode
        self._entries: dict[int, dict[bytes, int]] = {}  # the reverse

    async def below(self, directory: Attributes) -> list[VolumeBelow]:
        """Return the volumes at any depth below a directory, but not under hidden names."""
        if not may_have_junctions(self._client, directory):
            return []
        async with self._updating:
            if not await self._follow():
                await self._build()
        found, pending = list[VolumeBelow](), [(directory.inode, b"")]
        for above, path in pending:  # it grows meanwhile
            for name, inode in self._entries.get(above, {}).items():
                if name.startswith(HIDDEN) or inode == directory.inode:
                    continue
                if inode in self._roots:
                    found.append(VolumeBelow(self._roots[inode], above, name, path + name))
                else:
                    pending.append((inode, path + name + b"/"))
        return found

    async def _follow(self) -> bool:
        """Returns False if the feed cannot bring the index up to date."""
        with ignoring(Code.STALE_VERSION):
            for _ in range(PAGES_MAX):
                if self._next is None:
                    break
                page = await self._home.cluster_call(self._next, Changed)
                for change in page.changes:
                    await self._take(change)
                self._next = GetChanges(page.feed, page.number)
                if not page.has_more:
                    return True
        return False

    async def _take(self, change: ChangedName) -> None:
        if not change.name:
            if change.gone:
                self._roots.pop(change.inode, None)
            return
        if before := self._entries.get(change.directory, {}).get(change.name):
            self._unlink(before)
        if (found := change.attributes) is None:
            return
        if found.flags & JUNCTION:
            self._roots[found.inode] = found.rdev
        if found.inode in self._roots or found.inode in self._entries:
            self._link(found.inode, change.directory, change.name)
            await self._locate(change.directory)

    async def _build(self) -> None:
        self._next = None
        now = await self._home.cluster_call(GetChanges(), Changed)
        self._roots = {one.inode: one.root for one in await places.junctions(self._home)}
        self._places, self._entries = {}, {}
        counts = Counter[int]()
        for junction in self._roots:
            if junction not in self._places and (directory := await self._locate(junction)):
                counts[directory] += 1
                if counts[directory] == LISTED_FROM:
                    await self._list(directory)
        self._next = GetChanges(now.feed, now.number)

    async def _list(self, directory: int) -> None:
        with ignoring(errno.ENOENT):
            async for entry in entries_of(self._home, directory):
                if entry.attributes.inode in self._roots:
                    self._link(entry.attributes.inode, directory, entry.name)

    async def _locate(self, inode: int) -> int:
        """Learn the way from the root to an inode. Returns its directory; 0 if it has none."""
        at, passed = inode, set[int]()
        while at != ROOT_INODE and at not in passed:
            passed.add(at)
            if at not in self._places:
                names = (await self._home.cluster_call(GetNames(at), Names)).names
                if not names:
                    break
                self._link(at, *names[0])
            at = self._places[at][0]
        return self._places.get(inode, (0,))[0]

    def _link(self, inode: int, directory: int, name: bytes) -> None:
        self._unlink(inode)
        self._unlink(self._entries.get(directory, {}).get(name, 0))
        self._places[inode] = directory, name
        self._entries.setdefault(directory, {})[name] = inode

    def _unlink(self, inode: int) -> None:
        if (place := self._places.pop(inode, None)) is not None:
            directory, name = place
            del self._entries[directory][name]
            if not self._entries[directory]:
                del self._entries[directory]
