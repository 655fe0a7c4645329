"""Copies files and trees inside the cluster. Large files share their chunks, so no data moves.

A copy belongs to whoever makes it, and has no set-id bits. A file gets its name when it is whole.
"""

from __future__ import annotations

import errno
import stat
from collections.abc import Sequence

from dfs.client import OpenFile
from dfs.errors import Failure, os_failure
from dfs.files.acting import READ_BYTES, Files, is_errno, stamp_of
from dfs.files.inheritance import take_after
from dfs.files.trees import Item, Progress
from dfs.layout import FILE_MAX_BYTES
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import MakeSymlink, SetAttributes, SetXattr

S3_RECORD = b"trusted.s3"  # has the key of an object that S3 has encrypted
ACLS = b"system.posix_acl_"


class Copier:
    """Reads as one user and writes as another, or the same. `exact`: modes and ACLs stay."""

    def __init__(
        self, reader: Files, writer: Files, progress: Progress, *, exact: bool = False
    ) -> None:
        self._reader, self._writer, self._client = reader, writer, writer.client
        self._progress, self._exact = progress, exact
        self.top: Item | None = None  # the copy of a tree's top, as soon as it exists

    async def tree(self, items: Sequence[Item], directory: int, name: bytes) -> None:
        """Copy a surveyed tree to a free name, and commit that."""
        self.top = Item(directory, name, await self._one(items[0], directory, name))
        made = {items[0].attributes.inode: self.top.attributes.inode}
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
        hidden, target = await files.create(directory, like.mode & 0o777)
        try:
            await self._pour(source, target)
            copy = await files.finish(target)
            await self._make_like(copy.inode, like)
            if replaces is not None:
                await files.must_remove(directory, replaces)
                await take_after(files, copy, replaces)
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
            return await files.make_directory(directory, name, found.mode & 0o777 | 0o700)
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
        try:
            if b'"sealed"' in await self._client.get_xattr(inode, S3_RECORD, ROOT):
                raise os_failure(errno.EOPNOTSUPP)
        except Failure as failure:
            if not is_errno(failure, errno.ENODATA):
                raise

    async def _make_like(self, inode: int, like: Attributes) -> None:
        files, wanted = self._writer, (b"user.", ACLS) if self._exact else (b"user.",)
        for name in await self._client.list_xattrs(like.inode, self._reader.caller):
            if name.startswith(wanted):
                value = await self._client.get_xattr(like.inode, name, self._reader.caller)
                await files.perform(SetXattr(inode, name, value, 0, ROOT))
        mode = None
        if self._exact:  # a folder keeps the setgid bit of its new place
            mode = like.mode & 0o1777 | (await files.attributes(inode)).mode & stat.S_ISGID
        await files.perform(SetAttributes(inode, files.caller, mode, mtime_ns=like.mtime_ns))
