"""The identities of files, as gateways and commands use them (`dfs.messages.identities`).

The leader knows only what is committed. Reading an inode or a directory makes a mount that owns it
commit first, so callers pass inodes that they have just looked up.
"""

import errno
from collections.abc import Sequence
from itertools import groupby

from msgspec.structs import replace

from dfs.caches.lru import LruCache
from dfs.client import Client
from dfs.errors import ignoring
from dfs.messages.common import Attributes
from dfs.messages.identities import (
    AssignIdentity,
    FileIdentities,
    FileIdentity,
    GetHolder,
    GetIdentities,
    PassIdentity,
)
from dfs.rules.namespace.saves import GAP_NS
from dfs.rules.namespace.shard_inodes import shard_of

CACHED_MAX = 20_000
ATTEMPTS = 5  # while a file is saved again and again


class IdentityFinder:
    """Finds, assigns and passes identities. It checks no permissions."""

    def __init__(self, client: Client) -> None:
        self._client = client
        # Each is valid while its leased row is.
        self._holders: LruCache[int, Attributes] = LruCache(most_entries=CACHED_MAX)

    async def assign(self, inode: int, directory: int) -> int:
        """Return a file's identity. It gets one if it has none. Raises ENOENT."""
        found = await self.held_by(inode)
        if not found.number:
            found = await self._client.cluster_call(AssignIdentity(inode, directory))
        return found.number

    async def of_versions(self, inodes: Sequence[int]) -> Sequence[FileIdentity]:
        """Return the files of which these inodes are present or earlier versions."""
        found: list[FileIdentity] = []
        for _, neighbours in groupby(inodes, shard_of):
            asked = GetIdentities(tuple(neighbours))
            leader = (await self._client.client_of(asked.inodes[0])).shared.leader
            found += (await leader.call(asked, FileIdentities)).identities
        return found

    async def held_by(self, inode: int) -> FileIdentity:
        (found,) = await self.of_versions([inode])
        return found if found.holder == inode else FileIdentity()

    async def holder_of(self, identity: int) -> int:
        """Return the inode that is this file now. It may be in the trash. 0: there is none."""
        cached = self._holders.get(identity)
        if cached is not None and self._client.is_unchanged(cached):
            return cached.inode
        return (await self.locate(identity)).holder

    async def locate(self, identity: int) -> FileIdentity:
        """Like `holder_of`, with the holder's directory. It always asks the leader."""
        leader = (await self._client.client_of(identity)).shared.leader
        found = await leader.call(GetHolder(identity), FileIdentity)
        for _ in range(ATTEMPTS):
            if not found.holder:
                break
            await self._has_name(found.directory)  # so that a mount commits its save
            await self._has_name(found.holder)
            row = self._client.known_row(found.holder)
            earlier, found = found, await leader.call(GetHolder(identity), FileIdentity)
            if found == earlier:
                self._cache(identity, row)
                break
        return found

    async def pass_to(self, identity: FileIdentity, inode: int, directory: int) -> None:
        """Make an inode the new version of that file. Does nothing for an empty identity.

        An identity's number names its shard, so it cannot pass to a file of another.
        """
        if identity.number and shard_of(identity.number) == shard_of(inode):
            passed = replace(identity, holder=inode, directory=directory)
            with ignoring(errno.ENOENT):
                await self._client.cluster_call(PassIdentity(passed))

    async def revive(self, earlier: int, inode: int, directory: int) -> None:
        """Let the restored copy of an earlier version be that file again, unless it exists."""
        if self._client.rights is not None:  # a credential must not decide what a share shows
            return
        (identity,) = await self.of_versions([earlier])
        await self.pass_if_deleted(identity, inode, directory)

    async def pass_if_deleted(self, identity: FileIdentity, inode: int, directory: int) -> None:
        if identity.number and not await self._has_name(identity.holder):
            await self.pass_to(identity, inode, directory)

    async def _has_name(self, inode: int) -> bool:
        with ignoring(errno.ENOENT):
            return inode > 0 and (await self._client.attributes(inode)).nlink > 0
        return False

    def _cache(self, identity: int, row: Attributes | None) -> None:
        # A file that was just moved or deleted can lose its identity without a change of its row.
        if row is not None and row.nlink and row.ctime_ns < self._client.now_ns() - 2 * GAP_NS:
            self._holders.put(identity, row)
