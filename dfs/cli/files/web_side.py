"""A web gateway's end of a copy. Files appear whole, but trees file by file.

Of a file's properties a gateway takes only the time of modification, and a directory's marks.
What is closed to its group or to others is created so, and is never open in between.
"""

from __future__ import annotations

import errno
import stat
from collections.abc import AsyncIterator, Callable, Mapping
from contextlib import AbstractAsyncContextManager, nullcontext
from datetime import timedelta
from typing import TYPE_CHECKING

from dfs.errors import ChangedError, Failure, quoted
from dfs.library.records import Stat, kind
from dfs.library.sides import CLUSTER, Node, Source, Target, unless_refused
from dfs.library.trees import find_or_none
from dfs.library.web import EPOCH, WebBackend, unsupported
from dfs.library.web_handles import RangeReader, Upload
from dfs.rules.namespace.copies import MARKS, Policy
from dfs.rules.namespace.paths import join, parent_of

if TYPE_CHECKING:
    from dfs.runtime import Buffer


class WebSide:
    """The files of a gateway as a `sides.Side`."""

    def __init__(self, backend: WebBackend) -> None:
        self._backend = backend

    async def find(self, path: bytes, *, follow: bool = True) -> Node | None:
        found = await find_or_none(self._backend, path)
        return None if found is None else _node(path, found)

    async def lies_within(self, path: bytes, directory: Node) -> bool:
        below = b""
        while directory.is_in_cluster and path != below:
            found = await self.find(path)
            if found is not None and found.identity == directory.identity:
                return True
            path, below = parent_of(path), path
        return False

    async def entries(
        self, directory: Node, report: Callable[[OSError], None]
    ) -> AsyncIterator[Node]:
        path = directory.path
        async for name, found in self._backend.entries(await self._backend.stat(path), path):
            yield _node(join(path, name), found)

    async def xattrs(self, node: Node, policy: Policy) -> Mapping[bytes, bytes]:
        found = {}
        if node.is_directory:
            with unless_refused():
                for name in await self._backend.list_xattrs(node.path):
                    if name in MARKS:
                        found[name] = await self._backend.get_xattr(node.path, name)
        return found

    async def open(self, node: Node) -> WebSource:
        return WebSource(await self._backend.reader(node.path), node.path)

    async def read_link(self, node: Node) -> bytes:
        return await self._backend.read_link(await self._backend.stat(node.path), node.path)

    async def create(self, path: bytes, permissions: int, size_bytes: int | None = 0) -> WebTarget:
        upload, closed = await self._backend.replace(path), _closed_bits(permissions)
        if closed and await self.find(path) is None:  # otherwise the present permissions stay
            upload.close_to(closed)
        return WebTarget(self._backend, upload, path)

    def new_tree(self, path: bytes) -> AbstractAsyncContextManager[bytes]:
        return nullcontext(path)

    async def make_directory(self, path: bytes, permissions: int) -> None:
        await self._backend.mkdir_without(path, _closed_bits(permissions))

    async def protect(self, path: bytes, like: Node, *, keeps_key: bool) -> None:
        for name, value in like.xattrs.items():
            await self._backend.set_xattr(path, name, value)

    async def make_link(self, path: bytes, file: Node) -> None:
        raise unsupported(f"{quoted(path)}: making a hard link")

    async def make_symlink(self, path: bytes, target: bytes) -> None:
        raise unsupported(f"{quoted(path)}: making a {kind(stat.S_IFLNK)}")

    async def make_special(self, path: bytes, node: Node) -> None:
        raise unsupported(f"{quoted(path)}: making a {kind(node.mode)}")

    async def take_over(self, path: bytes, like: Node) -> None:
        route = f"/files/{(await self._backend.stat(path)).inode}"
        body = {"modified_at": _time(like.mtime_ns)}
        await self._backend.rest.call("PATCH", route, None, body, about=quoted(path))


class WebSource:
    """A download, which begins with the first read."""

    def __init__(self, reader: RangeReader, path: bytes) -> None:
        self.path, self.is_copied = path, False
        self._reader, self._offset = reader, 0

    async def read(self, length_bytes: int) -> Buffer:
        if self.is_copied:
            return b""
        try:
            if not self._offset:
                await self._reader.begin()
            data = await self._reader.read(self._offset, length_bytes)
        except Failure as failure:
            if failure.errno == errno.ESTALE:
                raise ChangedError(quoted(self.path)) from None
            raise
        self._offset += len(data)
        return data

    async def skip_hole(self) -> int:
        return 0

    async def close(self) -> None:
        await self._reader.close()


class WebTarget:
    """An upload, or a copy that the gateway makes of the file at `origin`."""

    def __init__(self, backend: WebBackend, upload: Upload, path: bytes) -> None:
        self._backend, self._upload, self._path = backend, upload, path
        self.origin: bytes | None = None

    async def write(self, data: Buffer) -> None:
        await self._upload.write(None, memoryview(data))

    async def skip(self, length_bytes: int) -> None:
        await self._upload.truncate(await self._upload.size() + length_bytes)

    async def commit(self, like: Node | None, *, sync: bool) -> None:
        if self.origin is not None:
            await self._upload.discard()
            await self._backend.copy(self.origin, self._path)
            return
        if like is not None:
            self._upload.query["modified_at"] = _time(like.mtime_ns)
        await self._upload.close()
        await self._backend.must_lack(self._path, self._upload.closed_bits)

    async def discard(self) -> None:
        await self._upload.discard()


async def clone(source: Source, target: Target, *, shares: bool = True) -> int:
    """Have the gateway copy the file, so that no data travels."""
    if shares and isinstance(source, WebSource) and isinstance(target, WebTarget):
        source.is_copied, target.origin = True, source.path
    return 0


def _closed_bits(permissions: int) -> int:
    if not permissions & stat.S_IRGRP:
        return stat.S_IRWXG | stat.S_IRWXO
    return 0 if permissions & stat.S_IROTH else stat.S_IRWXO


def _time(time_ns: int) -> str:
    return (EPOCH + timedelta(microseconds=time_ns // 1000)).isoformat()


def _node(path: bytes, found: Stat) -> Node:
    times = found.atime_ns, found.mtime_ns
    identity = CLUSTER, found.inode
    return Node(path, found.mode, found.uid, found.gid, 0, found.size_bytes, *times, identity)
