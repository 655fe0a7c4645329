"""The open files of an encrypted folder.

Reads decrypt only the blocks that they need. Writes go to a temporary local file. Sync and close
encrypt all of it anew and replace the cluster's file, so that never has two encryptions (E3).
"""

import errno
import os

import trio

from dfs.errors import os_failure, quoted
from dfs.library.backend import PIECE_BYTES, Backend, FileVersion, Handle, OpenFlags, Replacing
from dfs.library.encrypted_paths import EncryptedPaths, decrypting
from dfs.library.records import Stat
from dfs.library.web_handles import LocalCopy
from dfs.remote.crypt import contents
from dfs.remote.crypt.contents import HEADER_BYTES, Encryptor

READ_MAX_BYTES = 8 << 20  # of ciphertext in memory, for one read


class DecryptingReader:
    """A `backend.Handle` around one that reads a version."""

    def __init__(self, stored: Handle, paths: EncryptedPaths, path: bytes) -> None:
        self._stored, self._paths, self._path = stored, paths, path
        self._header = b""

    async def size(self) -> int:
        return contents.plain_size(await self._stored.size())

    async def read(self, offset: int, length_bytes: int) -> bytes:
        end = min(offset + length_bytes, await self.size())
        starts = range(offset, end, READ_MAX_BYTES)
        return b"".join([await self._read(at, min(READ_MAX_BYTES, end - at)) for at in starts])

    async def _read(self, offset: int, length_bytes: int) -> bytes:
        start, stored_bytes = contents.stored_range(offset, length_bytes)
        if start == HEADER_BYTES:
            data = await self._exactly(0, start + stored_bytes)
            self._header, blocks = data[:start], data[start:]
        else:
            self._header = self._header or await self._exactly(0, HEADER_BYTES)
            blocks = await self._exactly(start, stored_bytes)
        key = self._paths.key.contents
        with decrypting(self._path):
            return key.decrypt_range(self._header, blocks, offset, length_bytes)

    async def _exactly(self, offset: int, length_bytes: int) -> bytes:
        with self._paths.naming():
            return bytes(await self._stored.read(offset, length_bytes))

    async def write(self, offset: int | None, data: bytes | memoryview) -> int:
        raise os_failure(errno.EBADF, quoted(self._path))

    async def truncate(self, size_bytes: int) -> None:
        raise os_failure(errno.EBADF, quoted(self._path))

    async def sync(self) -> None:
        pass

    async def close(self) -> None:
        await self._stored.close()

    async def discard(self) -> None:
        await self._stored.discard()


class EncryptingWriter(LocalCopy):
    """A `backend.Handle` on a local copy.

    Once it has read or stored a version, it replaces only that one, or raises ESTALE.
    """

    def __init__(
        self, backend: Backend, paths: EncryptedPaths, path: bytes, *, is_atomic: bool
    ) -> None:
        self._backend, self._paths, self._path = backend, paths, path
        self._stored = paths.stored(path)
        self._target: Replacing | None = None
        self.version: FileVersion | None = None
        super().__init__(is_atomic=is_atomic)

    async def begin(self, *, exclusive: bool = False) -> Replacing:
        """Raise now what storing the file would raise later."""
        self._target = await self._backend.replace(
            self._stored, exclusive=exclusive, replaces=self.version
        )
        return self._target

    async def load(self, present: Stat) -> None:
        """Begin with the present contents."""
        self.version = present.inode, present.data_version
        await self.begin()
        stored = await self._backend.open(self._stored, OpenFlags(reads=True))
        try:
            await self.fill_from(DecryptingReader(stored, self._paths, self._path))
        finally:
            await stored.discard()

    async def _store(self) -> None:
        with self._paths.naming():
            target = self._target or await self.begin()
            encryptor = Encryptor(self._paths.key.contents, os.urandom)
            size_bytes, offset = await self.size(), 0
            for at in range(0, size_bytes, PIECE_BYTES):
                plain, is_last = await self.read(at, PIECE_BYTES), at + PIECE_BYTES >= size_bytes
                offset = await target.write(offset, encryptor.add(plain, is_last=is_last))
                await trio.lowlevel.checkpoint()
            self._target = None
            await target.close()
            self.version = target.version

    async def discard(self) -> None:
        await super().discard()
        target, self._target = self._target, None
        if target is not None:
            await target.discard()
