"""Copies a tree that does not change, with owners, times, attributes, links and special files.

A snapshot has no capabilities, so its copy has none. Large files share their chunks if they can.
What has another storage class than its directory keeps it, so no copy lacks its key.
"""

import stat
from collections.abc import AsyncIterator

from dfs.client import OpenFile
from dfs.client.classes import keep_home, number_in, set_class
from dfs.files.content import Version
from dfs.files.metadata import apply_metadata, read_metadata
from dfs.files.tree_copy import TreeCopy
from dfs.files.user_files import Files
from dfs.files.walk import Item, Walk
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import Create, MakeNode, MakeSymlink
from dfs.rules.namespace import acls
from dfs.rules.namespace.copies import PRESERVED
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.snapshot_inodes import is_history
from dfs.rules.namespace.storage_classes import when_restored

AT_ONCE = 16  # files


class TreeCopier(TreeCopy):
    """Copies as root. `xattrs` are the prefixes of the extended attributes that it takes along.

    A subclass may change `skips`, `keep_class`, `fill` and `make_like`.
    """

    def __init__(self, files: Files, xattrs: tuple[bytes, ...]) -> None:
        super().__init__(files, PRESERVED._replace(xattrs=(*xattrs, *acls.NAMES)), AT_ONCE)
        self.files = files

    async def copy(self, source: Attributes, target: int) -> None:
        """Fill an empty directory, make it like the source, and make all of that durable."""
        await self.copy_below(source, self._wanted(source), target)
        await self.files.client.sync_all()
        await self.files.commit()

    def skips(self, item: Item) -> bool:
        return False

    async def _wanted(self, top: Attributes) -> AsyncIterator[Item]:
        walk = Walk(self.files, top, hidden="include", vanished="raise", junctions="enter")
        async for item in walk:
            if self.skips(item):
                walk.prune()
            else:
                yield item

    async def copy_item(self, item: Item, directory: int) -> int:
        like, files = item.attributes, self.files
        if item.is_folder:
            empty = await files.make_directory(directory, item.name, 0o700)
            await self.keep_class(item, empty)
            return empty.inode
        if stat.S_ISREG(like.mode):
            create = Create(directory, item.name, 0o600, True, ROOT)
            made: object = await self._copy_file(item, create)
        elif stat.S_ISLNK(like.mode):
            target = await files.client.read_link(like.inode)
            made = await files.perform(MakeSymlink(directory, item.name, target, ROOT))
        else:
            made = await files.perform(MakeNode(directory, item.name, like.mode, like.rdev, ROOT))
        assert isinstance(made, Attributes)
        await self.make_like(made.inode, like)
        return made.inode

    async def _copy_file(self, item: Item, create: Create) -> Attributes:
        new = await self.files.create_file(create)
        try:
            await self.keep_class(item, new.attributes)
            if item.attributes.size_bytes:
                await self.fill(new, item.attributes)
                await new.flush()
        finally:
            await new.close()
        return new.attributes

    async def fill(self, new: OpenFile, like: Attributes) -> None:
        """Give an empty file the bytes of another."""
        source = await self.files.open(like.inode)
        version = await Version.of(self.files, source, takes_ciphertext=True)
        try:
            await version.copy_to(new)
        finally:
            await version.close()

    async def keep_class(self, item: Item, made: Attributes) -> None:
        """Give a new directory or empty file its storage class."""
        client = self.files.client
        like, above = item.attributes, await client.attributes(item.directory)
        is_inherited = like.storage_class == above.storage_class
        if is_inherited and shard_of(like.inode) == shard_of(above.inode):
            return
        own = await number_in(client, like, shard_of(made.inode))
        if own != made.storage_class:
            await set_class(client, made.inode, when_restored(own, made.storage_class), ROOT)
            await keep_home(client, like, made)

    async def make_like(self, inode: int, like: Attributes) -> None:
        """Give an inode the metadata of another, with the set-id bits that a snapshot hides."""
        root = self.files.as_user(ROOT)
        original = await read_metadata(root, like, self.policy)
        if stat.S_ISREG(like.mode) and is_history(like.inode):
            original = original._replace(mode=like.mode | like.rdev)
        await apply_metadata(root, inode, original, self.policy)
