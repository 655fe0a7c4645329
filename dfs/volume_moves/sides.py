"""One shard as a move uses it: its folder there, holds, and the removal of copies."""

import errno

from dfs.admin import quota_trees
from dfs.admin.junctions import InShard
from dfs.client import Client
from dfs.client.classes import set_class
from dfs.client.shards.clients import naming_shard
from dfs.client.shards.moves import MOVES, places_to
from dfs.client.tree import Tree
from dfs.errors import ignoring
from dfs.files.user_files import Files
from dfs.files.walk import Walk
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import RemoveDirectory, RemoveXattr, SetAttributes, SetXattr
from dfs.messages.shards import Hold, HoldVolume
from dfs.messages.trash import EmptyTrash, GetKeep, Kept, SetKeep
from dfs.rules.namespace import flags
from dfs.rules.namespace.junctions import UNUSABLE
from dfs.rules.namespace.paths import base_name, parent_of
from dfs.rules.namespace.shard_inodes import shard_of


class Side(InShard):
    """An `Operator` whose paths begin at the shard's own inode 1. Each method commits its work."""

    @classmethod
    async def of(cls, router: Client, shard: int) -> Side:
        return cls(await router.client_in(shard), ROOT)

    def files(self) -> Files:
        """Return a context for steps that belong together."""
        return Files(self.client.shared.env, self.client, ROOT, umask=0).as_s3()

    async def folder(self, source: int, *names: str) -> int:
        """Return the folder of that volume's move, or one in it. It is made if it is missing."""
        found = await self.files().gateway_folder(MOVES, str(source), *names, make=True)
        assert found is not None
        return found

    async def hold(self, inode: int, attempt: int, hold: Hold, *, confirms: bool = False) -> None:
        with naming_shard(self.client):
            message = HoldVolume(inode, attempt, hold, confirms)
            await self.client.cluster_call(message, may_last=True)

    async def release(self, path: bytes, attempt: int) -> None:
        """End the hold of a directory that has a quota only for its sake, if that exists."""
        if (found := await self.tree.find_or_none(path)) is not None:
            await self.hold(found.inode, attempt, Hold.NONE)
            with ignoring(errno.ENODATA):
                await quota_trees.remove_quota(self, path)

    async def mark(self, root: int, why: bytes) -> None:
        """Say why no junction may lead to that root. With b"" one may."""
        files = self.files()
        with ignoring(errno.ENODATA):
            await files.perform(
                SetXattr(root, UNUSABLE, why, 0, ROOT) if why else RemoveXattr(root, UNUSABLE, ROOT)
            )
        await files.commit()

    async def remove(self, path: bytes) -> None:
        """Remove a directory with all that is in it, if it exists."""
        await self.remove_found(path, await self.tree.find_or_none(path))

    async def remove_found(self, path: bytes, found: Attributes | None) -> None:
        """Remove what a path has led to. If it leads elsewhere by now, that stays: ESTALE."""
        if found is not None:
            await self.empty(found)
            files, parent = self.files(), await self.tree.find(parent_of(path))
            expects = found.inode, (await files.attributes(found.inode)).ctime_ns
            await files.perform(RemoveDirectory(parent.inode, base_name(path), ROOT, expects))
            await files.commit()

    async def end_trash(self, top: Attributes) -> None:
        """Purge a tree's trash, and have it keep nothing more, which would evict others' names."""

        async def end_in(directory: int) -> None:
            if (await self.client.cluster_call(GetKeep(directory), Kept)).days:
                await self.client.cluster_call(SetKeep(directory, 0, ROOT))
            await self.client.cluster_call(EmptyTrash(directory, ROOT), may_last=True)

        await end_in(top.inode)
        walk = Walk(self.files(), top, hidden="include", vanished="raise", junctions="skip")
        async for item in walk:
            if item.is_folder:
                await end_in(item.attributes.inode)

    async def empty(self, top: Attributes) -> None:
        """Remove all that is in a directory, also what is immutable."""
        files = self.files()
        await _unlock(files, top)
        walk = Walk(
            files, top, hidden="include", vanished="raise", junctions="enter", revisits=True
        )
        async for item in walk:
            if walk.is_leaving:
                await files.perform(RemoveDirectory(item.directory, item.name, ROOT))
                continue
            await _unlock(files, item.attributes)
            if not item.is_folder:
                await files.unlink(item.directory, item.name)
        await files.commit()


async def _unlock(files: Files, found: Attributes) -> None:
    if found.flags & flags.FIXED:
        change = SetAttributes(found.inode, ROOT, flags=0)
        with ignoring(errno.EROFS):
            await files.perform(change)
            return
        # No client may own a file of a discarded copy, so the leader has to make the change.
        await files.client.shared.sessions.set_attributes(change)


async def match_class(files: Files, own: int, other: int) -> None:
    """Give a directory of the move another one's class. Then renames between them work."""
    wanted = (await files.attributes(other)).storage_class
    if (await files.attributes(own)).storage_class != wanted:
        await set_class(files.client, own, wanted, ROOT)


async def path_below(shard: Client, root: int, directory: int) -> bytes | None:
    """Return the path of a directory within a volume, such as b"/a/b" or b""; None if outside."""
    if shard_of(directory) != shard_of(root):
        return None
    with ignoring(errno.ENOENT, errno.ENOTDIR):
        if await Tree(shard, ROOT).is_within(directory, root):
            places = await places_to(shard, directory, root)
            return places[-1].path if places else b""
    return None
