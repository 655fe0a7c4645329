"""Finds the volumes of one shard that lie below an ignored or encrypted folder of shard 0."""

import math

from dfs.client import Client
from dfs.client.shards.volume_index import VolumeIndex
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.common.encrypted_folders import is_marked
from dfs.gateway.search.documents import Reader
from dfs.rules.namespace.shard_inodes import shard_of

LOOK_S = 2.0


class Exclusions:
    """`roots` are not to be indexed. `whole` is a client of all shards."""

    def __init__(self, whole: Client, shard: int) -> None:
        self._home, self._shard = whole.first_client, shard
        self._volumes, self._ancestries = VolumeIndex(whole), AncestryFinder(self._home)
        self._reader, self._clock = Reader(self._home), whole.env.clock
        self._due_s = -math.inf
        self._admitted: set[int] | None = None
        self.roots: set[int] = set()

    async def refresh(self) -> list[int]:
        """Return the roots that have to be looked at again; at first, all."""
        if self._clock.monotonic() < self._due_s:
            return []
        top = await self._home.attributes(self._home.root_inode)
        own = [one for one in await self._volumes.below(top) if shard_of(one.root) == self._shard]
        holders = dict.fromkeys(one.directory for one in own)
        covered = {directory: await self._is_covered(directory) for directory in holders}
        before = self.roots, self._admitted or set()
        self.roots = {one.root for one in own if covered[one.directory]}
        self._admitted = {one.root for one in own} - self.roots
        self._due_s = self._clock.monotonic() + LOOK_S
        return sorted((self.roots - before[0]) | (self._admitted - before[1]))

    async def _is_covered(self, directory: int) -> bool:
        for step in await self._ancestries.first(directory):
            inode = step.attributes.inode
            if await self._reader.is_ignored(inode) or await is_marked(self._home, inode):
                return True
        return False
