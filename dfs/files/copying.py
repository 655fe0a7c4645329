"""Copies files and trees inside the cluster. Large files share their chunks, so no data moves.

A copy belongs to whoever makes it, and a file loses its set-id bits. A file gets its name when
it is whole. So does a tree, which its caller begins under a temporary name.
"""

from __future__ import annotations

import errno
import stat
from collections.abc import Sequence

from dfs.client import OpenFile
from dfs.client.classes import number_in, set_class
from dfs.errors import os_failure
from dfs.files.content import Version
from dfs.files.inheritance import acl_for_another_group, for_another_group, give_attribute
from dfs.files.replacing import PRIVATE, FinalName, Namer, NewFile
from dfs.files.trees import Item, Progress
from dfs.files.user_files import Files
from dfs.files.user_files import attribute_of as attribute_of
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import MakeSymlink, SetAttributes, SetXattr
from dfs.namespace import acls
from dfs.namespace.permissions import in_group
from dfs.namespace.shard_inodes import shard_of
from dfs.namespace.storage_classes import key_of, when_restored


class Copier:
    """Reads as one user and writes as another, or the same.

    `hide` returns a temporary name in a directory, which a file has until it is whole.
    `exact`: groups, modes and ACLs stay. If the writer is not in a file's group, the copy's group
    may do only what both the old group and all others may.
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
        self._reader, self._writer, self._client = reader, writer, writer.client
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
        made = self.made = {items[0].attributes.inode: self.top.attributes.inode}
        for item in items[1:]:
            await self._progress.check()
            if not item.is_hidden:
                copy = await self._one(item, made[item.directory], item.name)
                made[item.attributes.inode] = copy.inode
            self._progress.done += 1
        for item in reversed(items):
            if item.is_folder and not item.is_hidden:
                await self._make_like(made[item.attributes.inode], item.attributes)
        await self._writer.commit()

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
        files, version = self._writer, await Version.of(self._reader, source)
        like = version.attributes
        mode = PRIVATE if self._exact else _mode_like(like)  # until it has its permissions
        namer = self._hide if self.top is None else None  # a tree is swept as a whole
        try:
            new = await NewFile.begin(files, directory, mode, replaces=bool(replaces), namer=namer)
            async with new:
                await new.take_class(await self._class_of(new.attributes, like))
                await version.copy_to(new.file)
                await new.finish()
                await self._make_like(new.attributes.inode, like)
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
            await self._writer.must_remove(new.directory, place.old)
        if (place.old is not None and not await new.inherit(place)) or not await new.rename(place):
            raise os_failure(errno.EEXIST if place.old is None else errno.ESTALE)

    async def _one(self, item: Item, directory: int, name: bytes) -> Attributes:
        found, files = item.attributes, self._writer
        if item.is_folder:
            mode = 0o700 if self._exact else _mode_like(found) | 0o700
            made = await files.make_directory(directory, name, mode)
            if (storage_class := await self._class_of(made, found)) != made.storage_class:
                await set_class(self._client, made.inode, storage_class, ROOT)
            return made
        if stat.S_ISLNK(found.mode):
            target = await self._client.read_link(found.inode)
            link = await files.perform(MakeSymlink(directory, name, target, files.caller))
            assert isinstance(link, Attributes)
            return link
        if not stat.S_ISREG(found.mode):
            raise os_failure(errno.EOPNOTSUPP)
        return await self.file(await self._reader.open(found.inode), directory, name)

    async def _make_like(self, inode: int, like: Attributes) -> None:
        files, reader = self._writer, self._reader.caller
        for name in await self._client.list_xattrs(like.inode, reader):
            if name.startswith(b"user."):
                value = await attribute_of(self._client, like.inode, name, reader)
                if value is not None:
                    await give_attribute(files, inode, name, value)
        if self._exact:
            await self._permit_like(await files.attributes(inode), like)
        await files.perform(SetAttributes(inode, files.caller, mtime_ns=like.mtime_ns))

    async def _permit_like(self, copy: Attributes, like: Attributes) -> None:
        files, is_folder = self._writer, stat.S_ISDIR(like.mode)
        keeps_group = copy.gid == like.gid or in_group(files.caller, like.gid)
        group = like if keeps_group else copy
        mode = like.mode & 0o1777 | (group.mode & stat.S_ISGID if is_folder else 0)
        if not keeps_group:
            mode = for_another_group(mode)
        await files.perform(SetAttributes(copy.inode, ROOT, gid=group.gid))
        # An ACL that the new place has handed down goes first. Else the mode would give it effect.
        for name in acls.NAMES if is_folder else (acls.ACCESS,):
            acl = await attribute_of(self._client, like.inode, name, ROOT) or b""
            acl = acl if keeps_group or not acl else acl_for_another_group(acl)
            await files.perform(SetXattr(copy.inode, name, acl, 0, ROOT))
            if acl and name == acls.ACCESS:
                mode = mode & ~0o777 | acls.mode_of(acls.parse(acl))
        await files.perform(SetAttributes(copy.inode, ROOT, mode))


def _mode_like(source: Attributes) -> int:
    """A group that may read also gets to write, where a default ACL takes the umask's place."""
    return source.mode & 0o777 | (source.mode & stat.S_IRGRP) >> 1
