"""Keeps programs from destroying the current version of an object in a bucket with versions.

That version is the file itself, and only S3 keeps it when it is replaced. So the mount refuses to
change its bytes or take its name away. Root may, for backups and for clearing up. The version's id
then ends (`dfs.gateway.s3.store.record`).
"""

from __future__ import annotations

import errno
import os
import stat

import msgspec

from dfs.errors import ignoring
from dfs.files.encrypted import RECORD, is_as_recorded
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.namespace.paths import HIDDEN
from fuse.backend import Backend, found_at
from fuse.errors import refusal


class _Record(msgspec.Struct):
    id: str = ""
    bucket: str = ""
    inode: int = 0
    version: int = 0


class S3Versions:
    """The checks raise EPERM. `root` is the directory that the mount shows."""

    def __init__(self, backend: Backend, root: int) -> None:
        self._backend, self._root = backend, root

    async def must_be_free_at(self, directory: int, name: bytes, uid: int) -> None:
        if not uid:
            return
        inode = self._backend.known_name(directory, name)
        if inode is None and (found := await found_at(self._backend, directory, name)):
            inode = found.inode
        if inode:
            await self.must_be_free(inode, uid)

    async def must_be_free(self, inode: int, uid: int) -> None:
        raw = self._backend.known_xattr(inode, RECORD) if uid else b""
        if raw is None:
            with ignoring(errno.ENODATA, errno.ENOENT, errno.EPERM, errno.EACCES):
                raw = await self._backend.get_xattr(inode, RECORD, ROOT)
        if raw and await self._is_version(inode, raw):
            raise refusal(errno.EPERM)

    async def _is_version(self, inode: int, raw: bytes) -> bool:
        try:
            record = msgspec.json.decode(raw, type=_Record)
        except msgspec.MsgspecError:
            return False  # as for S3, an invalid record counts as empty
        if not record.id or not stat.S_ISREG((file := await self._backend.attributes(inode)).mode):
            return False
        is_intact = record.inode != inode or is_as_recorded(file, inode, record.version, 0)
        return is_intact and await self._may_exist(record.bucket)

    async def _may_exist(self, bucket: str) -> bool:
        """A volume's mount cannot tell, and older records name no bucket."""
        if self._root != ROOT_INODE or not bucket:
            return True
        at = ROOT_INODE
        for name in (HIDDEN, b"buckets", os.fsencode(bucket)):
            if (found := await found_at(self._backend, at, name)) is None:
                return False
            at = found.inode
        return True
