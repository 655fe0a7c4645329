"""The open files of the gateway's backend.

A gateway takes only whole files. So writes go to a temporary local file, which is uploaded by sync
and close. Reads are requests for ranges of one version.
"""

import errno
import os
import tempfile
from abc import ABC, abstractmethod
from urllib.parse import quote

from dfs.errors import Code, Failure, os_failure, quoted
from dfs.library.backend import PIECE_BYTES, FileVersion, Handle
from dfs.library.records import Stat
from dfs.remote.rest import Download, RestClient

IN_MEMORY_BYTES = 8 << 20
STREAM_AFTER = 2  # reads in a row that each continue the last one


def content_route(path: bytes) -> str:
    """Return the route of the bytes at a normalized path."""
    return "/content" + quote(path)


def etag_of(version: FileVersion) -> str:
    return '"{:x}-{:x}"'.format(*version)


def _version_of(etag: str) -> FileVersion:
    inode, data_version = etag.strip('"').split("-")
    return int(inode, 16), int(data_version, 16)


# The permissions that a new file must lack -> the parameter `private`.
PRIVACY = {0: "false", 0o007: "group", 0o077: "true"}


class RangeReader:
    """A `backend.Handle` that reads one version. Sequential reads share one download."""

    def __init__(self, rest: RestClient, path: bytes, found: Stat) -> None:
        self._rest, self._path, self._size_bytes = rest, path, found.size_bytes
        self._route = f"/files/{found.inode}/download"
        self.etag = etag_of((found.inode, found.data_version))
        self._stream: Download | None = None  # goes on at `_next`
        self._next = self._in_a_row = 0

    async def begin(self) -> None:
        """Begin to download all of the present version, which works while the file grows."""
        self._end_stream()
        stream = await self._rest.download(self._route, {}, quoted(self._path))
        self._stream, self.etag = stream, stream.etag
        if stream.length_bytes is not None:
            self._size_bytes = stream.length_bytes

    async def size(self) -> int:
        return self._size_bytes

    async def read(self, offset: int, length_bytes: int) -> bytes:
        length_bytes = min(length_bytes, self._size_bytes - offset)
        if length_bytes <= 0:
            return b""
        self._in_a_row = self._in_a_row + 1 if offset == self._next else 0
        if self._in_a_row and self._stream is not None:
            stream, self._stream = self._stream, None
            try:
                return await self._take(stream, offset, length_bytes, keeps=True)
            except Failure as failure:  # the gateway ends a download that rests
                if not failure.retryable:
                    raise
        streams = self._in_a_row > STREAM_AFTER
        last = (self._size_bytes if streams else offset + length_bytes) - 1
        headers = {"Range": f"bytes={offset}-{last}", "If-Match": self.etag}
        stream = await self._rest.download(self._route, headers, quoted(self._path))
        if offset and not stream.is_range:
            stream.close()
            raise Failure(Code.BAD_MESSAGE, f"{self._rest.url} ignores Range: check its proxy")
        return await self._take(stream, offset, length_bytes, keeps=streams)

    async def _take(
        self, stream: Download, offset: int, length_bytes: int, *, keeps: bool
    ) -> bytes:
        data = await stream.read(length_bytes)
        self._end_stream()
        self._stream, self._next = stream, offset + length_bytes
        if not keeps or self._next == self._size_bytes:
            self._end_stream()
        return data

    def _end_stream(self) -> None:
        stream, self._stream = self._stream, None
        if stream is not None:
            stream.close()

    async def write(self, offset: int | None, data: bytes | memoryview) -> int:
        raise os_failure(errno.EBADF, quoted(self._path))

    async def truncate(self, size_bytes: int) -> None:
        raise os_failure(errno.EBADF, quoted(self._path))

    async def sync(self) -> None:
        pass

    async def close(self) -> None:
        self._end_stream()

    async def discard(self) -> None:
        self._end_stream()


class LocalCopy(ABC):
    """A `backend.Handle` on a temporary file. One that `is_atomic` is stored only by `close`."""

    def __init__(self, *, is_atomic: bool) -> None:
        self._is_atomic, self._is_dirty = is_atomic, True
        self._copy = tempfile.SpooledTemporaryFile(IN_MEMORY_BYTES)  # noqa: SIM115

    @abstractmethod
    async def _store(self) -> None:
        """Make the copy the cluster's file."""

    async def fill_from(self, present: Handle) -> None:
        offset = 0
        while data := await present.read(offset, PIECE_BYTES):
            offset = await self.write(offset, data)
        self._is_dirty = False

    async def size(self) -> int:
        return self._copy.seek(0, os.SEEK_END)

    async def read(self, offset: int, length_bytes: int) -> bytes:
        self._copy.seek(offset)
        return self._copy.read(length_bytes)

    async def write(self, offset: int | None, data: bytes | memoryview) -> int:
        offset = await self.size() if offset is None else offset
        if offset > IN_MEMORY_BYTES:
            self._copy.rollover()
        self._is_dirty = True
        self._copy.seek(offset)
        self._copy.write(data)
        self._copy.flush()
        return offset + len(data)

    async def truncate(self, size_bytes: int) -> None:
        if size_bytes > await self.size():  # in memory, truncate() does not extend
            await self.write(size_bytes - 1, b"\0")
        self._is_dirty = True
        self._copy.truncate(size_bytes)

    async def sync(self) -> None:
        if not self._is_atomic:
            await self._send()

    async def _send(self) -> None:
        if self._is_dirty:
            await self._store()
            self._is_dirty = False

    async def close(self) -> None:
        try:
            await self._send()
        finally:
            await self.discard()

    async def discard(self) -> None:
        self._copy.close()


class Upload(LocalCopy):
    """`conditions` are the headers of the first upload. Later ones replace only the one before."""

    def __init__(
        self, rest: RestClient, path: bytes, conditions: dict[str, str], *, is_atomic: bool
    ) -> None:
        super().__init__(is_atomic=is_atomic)
        self._rest, self._path, self._conditions = rest, path, conditions
        self.query: dict[str, str] = {}
        self.version: FileVersion | None = None
        self.closed_bits = 0

    def close_to(self, closed_bits: int) -> None:
        """Have a new file made without these permissions."""
        self.closed_bits, self.query["private"] = closed_bits, PRIVACY[closed_bits]

    async def load(self, reader: RangeReader) -> None:
        """Begin with the present contents. Only that version will be replaced."""
        try:
            await reader.begin()
            await self.fill_from(reader)
        finally:
            await reader.close()
        self._conditions = {"If-Match": reader.etag}

    async def _store(self) -> None:
        request = "PUT", content_route(self._path), self.query, self._copy
        saved = await self._rest.call(*request, headers=self._conditions, about=quoted(self._path))
        self._conditions = {"If-Match": saved["etag"]}
        self.version = _version_of(saved["etag"])
