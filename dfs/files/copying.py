"""Copies files and trees inside the cluster. Large files share their chunks, so no data moves.

A copy belongs to whoever makes it, and a file loses its set-id bits. It gets its name when it is
whole.
"""

from __future__ import annotations

import errno
import stat
from collections.abc import Awaitable, Callable, Sequence

from dfs.client import Client, OpenFile
from dfs.errors import Failure, os_failure
from dfs.files.acting import READ_BYTES, Files, is_errno, stamp_of
from dfs.files.inheritance import take_after
from dfs.files.trees import Item, Progress
from dfs.layout import FILE_MAX_BYTES
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.operations import MakeSymlink, SetAttributes, SetXattr
from dfs.namespace import acls
from dfs.namespace.permissions import WRITE, in_group, may

S3_RECORD = b"trusted.s3"  # has the key of an object that S3 has encrypted


async def attribute_of(
    client: Client, inode: int, name: bytes, caller: Credentials
) -> bytes | None:
    """Return the value of an extended attribute, or None."""
    try:
        return await client.get_xattr(inode, name, caller)
    except Failure as failure:
        if not is_errno(failure, errno.ENODATA):
            raise
        return None


class Copier:
    """Reads as one user and writes as another, or the same.

    `hide` returns a hidden name in a directory, which a file has until it is whole.
    `exact`: groups, modes and ACLs stay. If the writer is not in a file's group, the copy's group
    may do only what both the old group and all others may.
    """

    def __init__(
        self,
        reader: Files,
        writer: Files,
        progress: Progress,
        hide: Callable[[int], Awaitable[bytes]],
        *,
        exact: bool = False,
    ) -> None:
        self._reader, self._writer, self._client = reader, writer, writer.client
        self._progress, self._hide, self._exact = progress, hide, exact
        self.top: Item | None = None  # the copy of a tree's top, as soon as it exists
        self.made: dict[int, int] = {}  # the copy of each inode of the tree

    async def tree(self, items: Sequence[Item], directory: int, name: bytes) -> None:
        """Copy a surveyed tree to a free name, and commit that."""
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
        self, source: OpenFile, directory: int, name: bytes, *, replaces: Attributes | None = None
    ) -> Attributes:
        """Copy an open file. It is committed with the next changes.

        A copy that `replaces` a file takes after that file.
        """
        files, like = self._writer, source.attributes
        await self._must_be_plain(like.inode)
        is_private = self._exact or replaces is not None  # until it has its permissions
        mode = 0o600 if is_private else like.mode & 0o777
        hidden, target = await files.create(directory, mode, await self._hide(directory))
        try:
            await self._pour(source, target)
            copy = await files.finish(target)
            await self._make_like(copy.inode, like)
            if replaces is not None:
                await files.must_remove(directory, replaces)
                await take_after(files, copy, replaces)
                if not may(replaces, files.caller, WRITE) and in_group(files.caller, replaces.gid):
                    await files.give(copy.inode, copy.uid, replaces.gid)
                names = directory, hidden, directory, name
                await files.give_name(*names, expects=stamp_of(replaces))
            else:
                await files.show(directory, hidden, name)
        except BaseException:
            await files.discard(directory, hidden, target)
            raise
        return copy

    async def _one(self, item: Item, directory: int, name: bytes) -> Attributes:
        found, files = item.attributes, self._writer
        if item.is_folder:
            mode = 0o700 if self._exact else found.mode & 0o777 | 0o700
            return await files.make_directory(directory, name, mode)
        if stat.S_ISLNK(found.mode):
            target = await self._client.read_link(found.inode)
            link = await files.perform(MakeSymlink(directory, name, target, files.caller))
            assert isinstance(link, Attributes)
            return link
        if not stat.S_ISREG(found.mode):
            raise os_failure(errno.EOPNOTSUPP)
        source = await self._reader.open(found.inode)
        try:
            return await self.file(source, directory, name)
        finally:
            with files.clearing_up():
                await source.close()

    async def _pour(self, source: OpenFile, target: OpenFile) -> None:
        at = 0
        while shared := await target.clone(source, at, at, FILE_MAX_BYTES):
            at += shared
        while len(piece := await source.read(at, READ_BYTES)):
            await self._progress.check()
            await target.write(at, piece)
            at += len(piece)
        self._progress.bytes += at

    async def _must_be_plain(self, inode: int) -> None:
        """Raise EOPNOTSUPP for an encrypted object: nobody could read its copy."""
        if b'"sealed"' in (await attribute_of(self._client, inode, S3_RECORD, ROOT) or b""):
            raise os_failure(errno.EOPNOTSUPP)

    async def _make_like(self, inode: int, like: Attributes) -> None:
        files, reader = self._writer, self._reader.caller
        for name in await self._client.list_xattrs(like.inode, reader):
            if name.startswith(b"user."):
                value = await attribute_of(self._client, like.inode, name, reader)
                if value is not None:
                    await files.perform(SetXattr(inode, name, value, 0, ROOT))
        if self._exact:
            await self._permit_like(await files.attributes(inode), like)
        await files.perform(SetAttributes(inode, files.caller, mtime_ns=like.mtime_ns))

    async def _permit_like(self, copy: Attributes, like: Attributes) -> None:
        files, is_folder = self._writer, stat.S_ISDIR(like.mode)
        keeps_group = copy.gid == like.gid or in_group(files.caller, like.gid)
        group = like if keeps_group else copy
        mode = like.mode & 0o1777 | (group.mode & stat.S_ISGID if is_folder else 0)
        if not keeps_group:
            mode &= ~stat.S_IRWXG | (mode & stat.S_IRWXO) << 3
        await files.perform(SetAttributes(copy.inode, ROOT, gid=group.gid))
        # An ACL that the new place has handed down goes first. Else the mode would give it effect.
        for name in acls.NAMES if is_folder else (acls.ACCESS,):
            acl = await attribute_of(self._client, like.inode, name, ROOT) or b""
            acl = acl if keeps_group or not acl else _for_another_group(acl)
            await files.perform(SetXattr(copy.inode, name, acl, 0, ROOT))
            if acl and name == acls.ACCESS:
                mode = mode & ~0o777 | acls.mode_of(acls.parse(acl))
        await files.perform(SetAttributes(copy.inode, ROOT, mode))


def _for_another_group(acl: bytes) -> bytes:
    """Return an ACL in which the owning group may do no more than all others."""
    entries = acls.parse(acl)
    others = acls.mode_of(entries) & stat.S_IRWXO
    return acls.pack(
        tuple(
            one._replace(permissions=one.permissions & others)
            if one.tag == acls.GROUP_OWNER
            else one
            for one in entries
        )
    )
