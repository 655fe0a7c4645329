"""Copies a tree that does not change, with owners, times, attributes, links and special files.

A snapshot has no capabilities, so its copy has none. Large files share their chunks if they can.
What has another storage class than its directory keeps it, so no copy lacks its key.
The memory follows the tree's depth and its hard links.
"""

from __future__ import annotations

import stat
from collections.abc import AsyncIterator

import trio

from dfs.client import OpenFile
from dfs.client.classes import number_in, set_class
from dfs.files._metadata import apply_metadata, read_metadata
from dfs.files._walk import Item, Walk
from dfs.files.content import Version
from dfs.files.user_files import Files
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import Create, MakeNode, MakeSymlink
from dfs.namespace import acls
from dfs.namespace._copies import PRESERVED
from dfs.namespace.shard_inodes import shard_of
from dfs.namespace.snapshot_inodes import is_history
from dfs.namespace.storage_classes import key_of, when_restored

AT_ONCE = 16  # files


class TreeCopier:
    """Copies as root. `xattrs` are the prefixes of the extended attributes that it takes along.

    A subclass may change `skips`, `keep_class`, `fill` and `make_like`.
    """

    def __init__(self, files: Files, xattrs: tuple[bytes, ...]) -> None:
        self.files, self._policy = files, PRESERVED._replace(xattrs=(*xattrs, *acls.NAMES))

    async def copy(self, source: Attributes, target: int) -> None:
        """Fill an empty directory, make it like the source, and make all of that durable."""
        files, linked, slots = self.files, dict[int, int](), trio.Semaphore(AT_ONCE)
        walk = Walk(
            files, source, hidden="include", vanished="raise", junctions="enter", revisits=True
        )
        items, directories = self._wanted(walk), [target]

        async def copy_beside(item: Item, directory: int) -> None:
            try:
                await self._copy(item, directory)
            finally:
                slots.release()

        while directories:
            directory = directories[-1]
            links = list[tuple[int, bytes]]()
            async with trio.open_nursery() as nursery:
                while (item := await anext(items, None)) and not item.is_folder:
                    inode = item.attributes.inode
                    if item.attributes.nlink == 1:
                        await slots.acquire()
                        nursery.start_soon(copy_beside, item, directory)
                    elif inode in linked:
                        links.append((linked[inode], item.name))
                    else:
                        linked[inode] = await self._copy(item, directory)
            for inode, name in links:  # while no file is made there
                await link(files, inode, directory, name)
            if item is None or walk.is_leaving:
                await self.make_like(directories.pop(), item.attributes if item else source)
            else:
                made = await files.make_directory(directory, item.name, 0o700)
                await self.keep_class(item, made)
                directories.append(made.inode)
        await files.client.sync_all()
        await files.commit()

    def skips(self, item: Item) -> bool:
        return False

    async def _wanted(self, walk: Walk) -> AsyncIterator[Item]:
        async for item in walk:
            if walk.is_leaving or not self.skips(item):
                yield item
            else:
                walk.prune()

    async def _copy(self, item: Item, directory: int) -> int:
        like, files = item.attributes, self.files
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
        new = await self.files.client.create_file(create)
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

    async def make_like(self, inode: int, like: Attributes) -> None:
        """Give an inode the metadata of another, with the set-id bits that a snapshot hides."""
        root = self.files.as_user(ROOT)
        original = await read_metadata(root, like, self._policy)
        if stat.S_ISREG(like.mode) and is_history(like.inode):
            original = original._replace(mode=like.mode | like.rdev)
        await apply_metadata(root, inode, original, self._policy)


async def link(files: Files, inode: int, directory: int, name: bytes) -> None:
    """A directory takes no link to a file with another key, so it gets that key for a moment."""
    wanted = (await files.attributes(inode)).storage_class
    own = (await files.attributes(directory)).storage_class
    if key_of(wanted) == key_of(own):
        await files.link(inode, directory, name)
        return
    await set_class(files.client, directory, wanted, ROOT)
    await files.link(inode, directory, name)
    await set_class(files.client, directory, own, ROOT)
