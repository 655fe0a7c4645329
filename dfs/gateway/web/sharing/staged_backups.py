"""Removes the backups that WebDAV programs make of a file which is shared without its folder.

They lie in the receiver's home (`dfs.gateway.web.dav.single_shares`), and go when he may no longer
read the file. What he has uploaded there himself stays. The document `web-backups/INODE` is the
`Backup` with that inode, as JSON. While a volume's move switches away from the shard of a backup or
of its original, that backup stays, until a purge after the move.
"""

import errno
from functools import partial

import msgspec

from dfs.client import Client
from dfs.client.shards import moves
from dfs.client.shards.isolation import unless_away
from dfs.errors import ignoring
from dfs.files.documents import Documents
from dfs.files.identities import IdentityFinder
from dfs.files.user_files import Files, stamp_of
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.common.rights import Node
from dfs.gateway.web.sharing.holdings import Holdings
from dfs.messages.common import ROOT
from dfs.rules.namespace.permissions import READ
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.runtime import Env
from dfs.tasks.periodic import Periodic

FOLDER = "web-backups"
PURGE_S = 300.0


class Backup(msgspec.Struct, frozen=True):
    """`original` is the inode of the shared file. It counts only if that has no `identity`."""

    uid: int
    staging: int
    original: int
    identity: int


class StagedBackups:
    def __init__(
        self, env: Env, client: Client, ancestries: AncestryFinder, holdings: Holdings
    ) -> None:
        self._documents = Documents(env, client, Backup, FOLDER)
        self._files = Files(env, client, ROOT, lasts=True)
        self._identities = IdentityFinder(client)
        self._ancestries = ancestries
        self._holdings = holdings
        self.job = Periodic(env, "webdav-backups", self.purge, lambda: env.clock.about(PURGE_S))

    async def note(self, uid: int, original: Node, copy: Node) -> None:
        identity = await self._identities.held_by(original.inode)
        backup = Backup(
            uid=uid, staging=copy.directory, original=original.inode, identity=identity.number
        )
        await self._documents.add(str(copy.inode), backup)

    async def purge(self) -> None:
        """Remove the backups whose right has ended, and forget those that are gone."""
        async for inode, backup in self._documents.each():
            purging = partial(self._purge, inode, backup)
            await unless_away(self._files.client, backup.staging, purging, None)

    async def _purge(self, inode: str, backup: Backup) -> None:
        paths = [path async for path in self._ancestries.to(int(inode))]
        staged = [path[-1] for path in paths if path[-2].attributes.inode == backup.staging]
        if staged:
            asking = partial(self._may_read, backup)
            if await unless_away(self._files.client, backup.original, asking, instead=True):
                return
        if await self._is_moving(inode, backup):
            return
        with ignoring(errno.EPERM, errno.ESTALE):  # the next purge tries again
            for step in staged:
                await self._files.unlink(backup.staging, step.name, stamp_of(step.attributes))
            await self._documents.remove(inode)

    async def _is_moving(self, inode: str, backup: Backup) -> bool:
        """Whether the record may be about a moved volume's old copy, where all seems to be gone."""
        shards = {shard_of(backup.staging), shard_of(backup.identity or backup.original)}
        for move in await moves.listed(self._files.client):
            if move.stage is moves.Stage.SWITCHING and shard_of(move.source) in shards:
                return True
        return await self._documents.read(inode) != backup  # a move has just ended

    async def _may_read(self, backup: Backup) -> bool:
        inode = backup.original
        if backup.identity:
            inode = await self._identities.holder_of(backup.identity)
        node = await self._holdings.node_for(backup.uid, inode)
        return node is not None and node.right_to(READ) is not None
