"""Reads the bytes of files, and copies them into other files."""

from __future__ import annotations

from dfs.client import OpenFile
from dfs.files.acting import READ_BYTES, pieces
from dfs.layout import FILE_MAX_BYTES
from dfs.runtime import Buffer


class Content:
    """A range of a file's bytes. It can be read once, and has to be closed."""

    def __init__(self, file: OpenFile | None, body: bytes, start: int, stop: int) -> None:
        self._file, self._body, self._at, self._stop = file, body, start, stop

    def __aiter__(self) -> Content:
        return self

    async def __anext__(self) -> Buffer:
        length = min(READ_BYTES, self._stop - self._at)
        piece: Buffer = b""
        if length > 0 and self._file is None:
            piece = self._body[self._at : self._at + length]
        elif length > 0 and self._file is not None:
            piece = await self._file.read(self._at, length)
        if not len(piece):
            raise StopAsyncIteration
        self._at += len(piece)
        return piece

    async def aclose(self) -> None:
        file, self._file, self._stop = self._file, None, 0
        if file is not None:
            await file.close()


async def transfer(source: OpenFile, target: OpenFile, offset: int, size_bytes: int) -> None:
    """Copy all bytes of a file into another one, from `offset` on.

    Chunks are shared if possible.
    """
    done = 0
    while done < size_bytes:
        shared = await target.clone(source, done, offset + done, FILE_MAX_BYTES)
        if not shared:
            break
        done += shared
    async for piece in pieces(source, done, size_bytes):
        await target.write(offset + done, piece)
        done += len(piece)
