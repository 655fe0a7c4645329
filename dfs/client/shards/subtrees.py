"""A tree together with the volumes of other shards below it. No permission is checked."""

import errno
import stat
from dataclasses import dataclass
from typing import Self

from dfs.client.client import Client
from dfs.client.shards import places
from dfs.client.tree import Tree
from dfs.errors import ignoring
from dfs.messages.common import ROOT, Attributes
from dfs.rules.namespace.shard_inodes import shard_of


@dataclass(frozen=True)
class Subtree:
    """`top` may be a file. `shards` are those that the tree lies in, and no other is asked."""

    client: Client
    top: Attributes
    shards: frozenset[int]

    @classmethod
    async def of(cls, client: Client, top: Attributes) -> Self:
        roots = [junction.root for junction in await places.junctions_below(client, top.inode)]
        return cls(client, top, frozenset(map(shard_of, (top.inode, *roots))))

    async def has(self, directory: int) -> bool:
        """Whether the directory is the top, or lies below it. One that is gone does not."""
        if stat.S_ISDIR(self.top.mode) and shard_of(directory) in self.shards:
            with ignoring(errno.ENOENT, errno.ENOTDIR):
                return await Tree(self.client, ROOT).is_within(directory, self.top.inode)
        return False
