"""Copies files and trees inside the cluster. Large files share their chunks, so no data moves.

`dfs.rules.namespace.copies` says what a copy keeps. A file gets its name when it is whole. So does
a tree, which its caller begins under a temporary name.
"""

import errno
import stat
from collections.abc import AsyncIterator, Sequence

from dfs.client import OpenFile
from dfs.client.classes import keep_home, number_in, set_class
from dfs.errors import os_failure
from dfs.files.content import Version
from dfs.files.metadata import apply_metadata, mode_of_duplicate, read_metadata
from dfs.files.replacing import PRIVATE, FinalName, Namer, NewFile
from dfs.files.tree_copy import TreeCopy
from dfs.files.trees import Item, Progress
from dfs.files.user_files import Files
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import MakeSymlink
from dfs.rules.namespace.copies import DUPLICATED, MOVED
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.storage_classes import key_of, when_restored


class Copier(TreeCopy):
    """Reads as one user and writes as another, or the same.

    `hide` returns a temporary name in a directory, which a file has until it is whole.
    `exact`: the policy is `MOVED`, and storage classes stay. Otherwise it is `DUPLICATED`.
    """

    def __init__(
        self,
        reader: Files,
        writer: Files,
        progress: Progress,
        hide: Namer,
        *,
        exact: bool = False,
    ) -> None:
        super().__init__(writer, MOVED if exact else DUPLICATED, at_once=1)
        self._reader, self._client = reader, writer.client
        self._progress, self._hide, self._exact = progress, hide, exact
        self.top: Item | None = None  # the copy of a tree's top, as soon as it exists
        self.made: dict[int, int] = {}  # the copy of each inode of the tree
        self._numbers: dict[tuple[int, int, int], int] = {}
        self._left_key: int | None = None  # of the directory that a moved tree leaves

    async def tree(self, items: Sequence[Item], directory: int, name: bytes) -> None:
        """Copy a surveyed tree to a free name, and commit that."""
        if self._exact:
            left = await self._client.attributes(items[0].directory)
            self._left_key = key_of(await self._number_for(directory, left))
        self.top = Item(directory, name, await self._one(items[0], directory, name))
        self.made = {items[0].attributes.inode: self.top.attributes.inode}
        if items[0].is_folder:
            below = self._wanted(items[1:])
            await self.copy_below(items[0].attributes, below, self.top.attributes.inode)
        await self.writer.commit()

    async def _wanted(self, items: Sequence[Item]) -> AsyncIterator[Item]:
        for item in items:
            await self._progress.check()
            if not item.is_hidden:
                yield item
            self._progress.done += 1

    async def copy_item(self, item: Item, directory: int) -> int:
        made = await self._one(item, directory, item.name)
        self.made[item.attributes.inode] = made.inode
        return made.inode

    async def file(
        self,
        source: OpenFile,
        directory: int,
        name: bytes,
        *,
        replaces: Attributes | None = None,
    ) -> Attributes:
        """Copy an open file, and close it. The copy is committed with the next changes.

        A copy that `replaces` a file takes after that file. Raises EncryptedError: nobody could
        read the copy of ciphertext.
        """
        files, version = self.writer, await Version.of(self._reader, source)
        like = version.attributes
        namer = self._hide if self.top is None else None  # a tree is swept as a whole
        try:
            mode = await self._first_mode(like, directory)
            new = await NewFile.begin(files, directory, mode, replaces=bool(replaces), namer=namer)
            async with new:
                await new.protect_like(replaces)
                await new.take_class(await self._class_of(new.attributes, like))
                if self._exact:
                    await keep_home(self._client, like, new.attributes)
                await version.copy_to(new.file)
                await new.finish()
                await self.make_like(new.attributes.inode, like)
                await self._name(new, FinalName(name, replaces))
        finally:
            await version.close()
        self._progress.bytes += like.size_bytes
        return new.attributes

    async def _class_of(self, copy: Attributes, like: Attributes) -> int:
        """An exact copy keeps its class, unless it enters or leaves a directory's key."""
        if not self._exact:
            return copy.storage_class
        own = await self._number_for(copy.inode, like)
        if self._left_key == key_of(own) != key_of(copy.storage_class):
            return copy.storage_class
        return when_restored(own, copy.storage_class)

    async def _number_for(self, inode: int, like: Attributes) -> int:
        """Return the number that the class of `like` has in the inode's shard."""
        known = shard_of(like.inode), like.storage_class, shard_of(inode)
        if known not in self._numbers:
            self._numbers[known] = await number_in(self._client, like, shard_of(inode))
        return self._numbers[known]

    async def _name(self, new: NewFile, place: FinalName) -> None:
        if place.old is not None:
            await self.writer.must_remove(new.directory, place.old)
        if (place.old is not None and not await new.inherit(place)) or not await new.rename(place):
            raise os_failure(errno.EEXIST if place.old is None else errno.ESTALE)

    async def _one(self, item: Item, directory: int, name: bytes) -> Attributes:
        found, files = item.attributes, self.writer
        if item.is_folder:
            mode = await self._first_mode(found, directory) | stat.S_IRWXU
            made = await files.make_directory(directory, name, mode)
            if (storage_class := await self._class_of(made, found)) != made.storage_class:
                await set_class(self._client, made.inode, storage_class, ROOT)
            return made
        if stat.S_ISLNK(found.mode):
            target = await self._client.read_link(found.inode)
            symlink = await files.perform(MakeSymlink(directory, name, target, files.caller))
            assert isinstance(symlink, Attributes)
            await self.make_like(symlink.inode, found)
            return symlink
        if not stat.S_ISREG(found.mode):
            raise os_failure(errno.EOPNOTSUPP)
        return await self.file(await self._reader.open(found.inode), directory, name)

    async def make_like(self, inode: int, like: Attributes) -> None:
        original = await read_metadata(self._reader, like, self.policy)
        await apply_metadata(self.writer, inode, original, self.policy)

    async def _first_mode(self, like: Attributes, directory: int) -> int:
        if self.policy.permissions:
            return PRIVATE  # until it has them
        return await mode_of_duplicate(self._client, like, directory)
