"""The client's own files in `.dfs/staging`, which only their owner can reach.

A *part* is the beginning of a large download. It is named after the version, and outlives the
process. Nothing in it is trusted: the sum of the whole file decides (D3). A finished part gets a
random name like all other staged files, so a file that a user may have is never written to again.
An encrypted folder has more parts: the checks of a download, and the ciphertext of an upload.
"""

import errno
import hashlib
import zlib
from collections.abc import AsyncIterator, Iterable, Iterator
from contextlib import (
    AbstractAsyncContextManager,
    asynccontextmanager,
    closing,
    contextmanager,
    suppress,
)

import trio

from dfs.remote.drive.seams import STAGING, File, Folder, Name, Random
from dfs.remote.drive.steps import Download, Upload

PART = b"part-"
SPARE_BYTES = 32 << 20  # that stay free, for the database


def part_name(step: Download) -> bytes:
    """Hard links of one file have a part each."""
    folder, name = step.at.remote
    return PART + b"%d-%d-%d-%x" % (*step.remote.version, folder, zlib.crc32(name))


def checks_name(step: Download) -> bytes:
    return part_name(step) + b"-checks"


def ciphertext_name(step: Upload) -> bytes:
    folder, name = step.at.remote
    return PART + b"up-%d-%s" % (
        folder,
        hashlib.sha256(step.local.sum + name).hexdigest()[:32].encode(),
    )


class Staging:
    def __init__(self, folder: Folder, random: Random) -> None:
        self._folder = folder
        self._random = random
        self._parts: dict[bytes, trio.Lock] = {}  # a cancelled job may still be writing

    def clear(self) -> None:
        """Remove what an earlier process has left, except for parts."""
        for name in self._folder.names(STAGING):
            if name.startswith(PART):
                self._parts[name] = trio.Lock()
            else:
                self.discard(Name(STAGING, name))

    def keep_parts_of(self, downloads: Iterable[Download], uploads: Iterable[Upload] = ()) -> None:
        if not self._parts:
            return
        wanted = {name for one in downloads for name in (part_name(one), checks_name(one))}
        wanted.update(map(ciphertext_name, uploads))
        for name, lock in list(self._parts.items()):
            if name not in wanted and not lock.locked():
                del self._parts[name]
                self.discard(Name(STAGING, name))

    def discard(self, name: Name) -> None:
        with suppress(OSError):
            self._folder.unlink(name)

    def has_space(self, size_bytes: int) -> bool:
        return self._folder.free_bytes() >= size_bytes + SPARE_BYTES

    def require_space(self, size_bytes: int) -> None:
        if not self.has_space(size_bytes):
            raise OSError(errno.ENOSPC, "there is no space left on this device")

    def new_name(self) -> Name:
        return Name(STAGING, self._random.token(8).hex().encode())

    @contextmanager
    def new_file(self) -> Iterator[tuple[Name, File]]:
        """A context with an empty file, which is removed after an exception."""
        name = self.new_name()
        try:
            with closing(self._folder.create(name)) as file:
                yield name, file
        except BaseException:
            self.discard(name)
            raise

    def part(self, step: Download, finished: Name) -> AbstractAsyncContextManager[File]:
        """A context with what has arrived of a download. It has the name `finished` afterwards."""
        return self.kept_file(part_name(step), step.remote.size_bytes, finished)

    @asynccontextmanager
    async def kept_file(
        self, part: bytes, size_bytes: int, finished: Name | None = None
    ) -> AsyncIterator[File]:
        """A context with a part of at most that size. Afterwards it is `finished`, or removed."""
        name = Name(STAGING, part)
        async with self._parts.setdefault(name.name, trio.Lock()):
            (found,) = self._folder.stats(STAGING, [name.name])
            if found is not None and found.size_bytes > size_bytes:
                self._folder.unlink(name)
                found = None
            self.require_space(size_bytes - (found.size_bytes if found else 0))
            try:
                opened = self._folder.reopen(name) if found else self._folder.create(name)
                with closing(opened) as file:
                    yield file
            except OSError as error:
                if error.errno != errno.ESTALE:  # such as a full disk
                    self.discard(name)
                raise
            if finished is None:
                self.discard(name)
            else:
                self._folder.rename(name, finished)
