"""The open files of the cluster's backend: one version to read, a file in place, a replacement."""

import errno

from dfs.client import OpenFile
from dfs.client.tree import naming, require
from dfs.errors import Failure, os_failure, quoted
from dfs.files.content import Version
from dfs.files.user_files import Files, is_errno
from dfs.library.access import Access
from dfs.library.backend import FileVersion, OpenFlags, must_be_regular
from dfs.library.cluster_side import ClusterTarget, files_of, reading
from dfs.messages.operations import Create, SetAttributes
from dfs.rules.namespace.flags import FIXED
from dfs.rules.namespace.permissions import READ, WRITE


class InPlace:
    """A `backend.Handle` that writes as a mount does."""

    def __init__(self, files: Files, file: OpenFile, path: bytes) -> None:
        self._files, self._file, self._path = files, file, path

    async def size(self) -> int:
        return (await self._files.attributes(self._file.inode)).size_bytes

    async def read(self, offset: int, length_bytes: int) -> bytes | memoryview:
        with naming(self._path):
            return bytes(await self._file.read(offset, length_bytes))  # a write may change a view

    async def write(self, offset: int | None, data: bytes | memoryview) -> int:
        with naming(self._path):
            if offset is None:
                return await self._file.append(data) + len(data)
            await self._file.write(offset, data)
        return offset + len(data)

    async def truncate(self, size_bytes: int) -> None:
        inode, caller = self._file.inode, self._files.caller
        with naming(self._path):
            await self._files.perform(
                SetAttributes(inode, caller, size_bytes=size_bytes, through_handle=True)
            )

    async def sync(self) -> None:
        with naming(self._path):
            await self._file.sync()
            await self._files.commit()

    async def close(self) -> None:
        try:
            await self.sync()
        finally:
            await self.discard()

    async def discard(self) -> None:
        await self._files.discard(0, b"", self._file)


class Replacement(InPlace):
    """A new file that gets its name when it is closed."""

    def __init__(self, target: ClusterTarget, path: bytes) -> None:
        super().__init__(target.new.files, target.new.file, path)
        self._target = target
        self.version: FileVersion | None = None

    async def close(self) -> None:
        try:
            await self._target.commit(None, sync=True)
            self.version = self._target.version
        except BaseException:
            await self.discard()
            raise

    async def discard(self) -> None:
        await self._target.discard()


class OneVersion(InPlace):
    """A file that is only read. It never returns bytes from before and after a write."""

    def __init__(self, files: Files, version: Version, path: bytes) -> None:
        super().__init__(files, version.file, path)
        self._version = version

    async def size(self) -> int:
        return self._version.attributes.size_bytes

    async def read(self, offset: int, length_bytes: int) -> bytes | memoryview:
        with reading(self._path):
            data = await self._version.read(offset, length_bytes)
        return data if isinstance(data, bytes) else memoryview(data)

    async def sync(self) -> None:
        pass

    async def discard(self) -> None:
        await self._version.close()


async def open_version(access: Access, path: bytes) -> OneVersion:
    """Open a file for reading."""
    found, files = await access.tree.find(path), files_of(access)
    must_be_regular(found.mode, path)
    with reading(path):
        return OneVersion(files, await Version.of(files, await files.open(found.inode)), path)


async def open_in_place(access: Access, path: bytes, flags: OpenFlags) -> InPlace:
    """Open a file for writing, like open(2)."""
    files, tree, caller = files_of(access), access.tree, access.caller
    if flags.creates and (flags.exclusive or await tree.find_or_none(path) is None):
        if path.endswith(b"/"):
            raise os_failure(errno.EISDIR, quoted(path))
        place = await (tree.place(path) if flags.exclusive else tree.end(path))
        create = Create(place.parent, place.name, 0o666, True, caller, access.umask)
        try:
            with naming(path):
                return InPlace(files, await files.create_file(create), path)
        except Failure as failure:
            if flags.exclusive or not is_errno(failure, errno.EEXIST):
                raise
    found = await tree.find(path)
    must_be_regular(found.mode, path)
    require(found, caller, WRITE | READ * flags.reads, path)
    if found.flags & FIXED:
        raise os_failure(errno.EPERM, quoted(path))
    with naming(path):
        await files.s3_rules.check_writing(found.inode)
        handle = InPlace(
            files, await access.client.open_file(found.inode, caller, write=True), path
        )
    try:
        if flags.truncates:
            await handle.truncate(0)
    except BaseException:
        await handle.discard()
        raise
    return handle
