"""Reads one version of a file, while mounts may write to it.

Gateways and commands replace files by a rename, which leaves an open file as it is. Mounts write in
place. `Version` never returns bytes from before and after such a write:

- A short range is read at once.
- A file that was written in place lately, such as a growing log, is read from a clone without a
  name. The clone shares the file's chunks, and ends with its handle. Writers wait while it is made.
  At a mirror the masters make it.
- Any other file is checked after each read. A change raises `ChangedError`. The file is a lately
  written one then, so the next attempt reads a clone.
"""

import errno
import os
from collections.abc import Callable
from contextlib import aclosing

from dfs.client import OpenFile, origin
from dfs.client.classes import set_class
from dfs.daemon import memory_budget
from dfs.errors import ChangedError, Code, ignoring
from dfs.files import encrypted
from dfs.files.user_files import READ_BYTES, Files, pieces, stamp_of
from dfs.layout import FILE_MAX_BYTES
from dfs.messages.common import ROOT, Attributes
from dfs.messages.mirror import Pinned, PinVersion
from dfs.messages.operations import Create
from dfs.rules.namespace.snapshot_inodes import is_history
from dfs.rules.namespace.storage_classes import key_of
from dfs.runtime import Buffer

LATELY_NS = 300 * 10**9
LATELY_AT_MIRROR_NS = 86_400 * 10**9  # it may be far behind
HOLD_S = 2.0  # for which writers are held up at most

# Returns start and stop of the bytes that are wanted of a file with these attributes. It may be
# called several times, and may raise.
Span = Callable[[Attributes], tuple[int, int]]


def whole(file: Attributes) -> tuple[int, int]:
    """The `Span` of all bytes."""
    return 0, file.size_bytes


def claim_reading(length_bytes: int) -> None:
    """Claim the memory for reading so many bytes, piece by piece. Raises OverloadedError."""
    memory_budget.keep("reading", min(length_bytes, READ_BYTES) * 3 // 2)


class Version:
    """One state of an open file, which `attributes` describe. It has to be closed.

    `file` has the bytes: the file itself, or its clone. `record` is S3's if these are ciphertext.
    """

    def __init__(self, files: Files, file: OpenFile) -> None:
        self._files, self.file, self.attributes = files, file, file.attributes
        self.record = b""
        self._is_clone = False
        self._sessions = files.client.shared.sessions  # `_pin` takes those of the file's shard
        self._short: tuple[int, Buffer] | None = None  # where the bytes begin that were read

    @classmethod
    async def of(
        cls, files: Files, file: OpenFile, span: Span = whole, *, takes_ciphertext: bool = False
    ) -> Version:
        """Take over an open file. Only the `span` may be read. Raises EncryptedError."""
        version = cls(files, file)
        origin.note_read(file.inode)
        try:
            version.attributes = await files.attributes(file.inode)
            version.record = await encrypted.record_if_encrypted(files, version.attributes, file)
            if version.record and not takes_ciphertext:
                raise encrypted.EncryptedError
            await version._pin(span)
        except BaseException:
            await version.close()
            raise
        return version

    async def read(self, offset: int, length_bytes: int) -> Buffer:
        """Return bytes of the span; none at its end. Raises ChangedError."""
        if self._short is not None:
            at, data = offset - self._short[0], memoryview(self._short[1])
            return data[at : at + length_bytes]
        piece = await self.file.read(offset, length_bytes)
        await self.check()
        return piece

    async def seek(self, offset: int, whence: int) -> int:
        """Return where data (SEEK_DATA) or a hole (SEEK_HOLE) is next, or else the end."""
        end = max(offset, self.attributes.size_bytes)
        if self._short is not None and not await self._is_current():
            return offset if whence == os.SEEK_DATA else end
        with ignoring(errno.ENXIO):
            end = await self.file.seek(offset, whence)
        await self.check()
        return end

    async def check(self) -> None:
        """Raise ChangedError unless `file` still has this version."""
        if not self._is_clone and not await self._is_current():
            raise ChangedError

    async def share(self, target: OpenFile) -> int:
        """Have an empty file share the chunks as far as possible. Returns the number of bytes."""
        if self._short is not None and not await self._is_current():
            return 0
        done = await _share(self.file, target, 0, self.attributes.size_bytes)
        await self.check()
        return done

    async def copy_to(self, target: OpenFile) -> None:
        """Copy all bytes into an empty file. Raises ChangedError."""
        done = await self.share(target)
        while len(piece := await self.read(done, READ_BYTES)):
            await target.write(done, piece)
            done += len(piece)

    def content(self, start: int, stop: int) -> Content:
        """Return a range of the span. Closing it closes the version."""
        return Content(self, b"", start, stop)

    async def close(self) -> None:
        self._short = None
        with self._files.clearing_up():
            await self.file.close()

    async def _is_current(self) -> bool:
        return _state(await self._files.attributes(self.file.inode)) == _state(self.attributes)

    async def _pin(self, span: Span) -> None:
        start, stop = span(self.attributes)
        claim_reading(stop - start)
        self._sessions = (await self._files.client.client_of(self.file.inode)).shared.sessions
        if stop - start > READ_BYTES:
            if not self._is_written_lately():
                return
        elif await self._read_short(start, stop):
            return
        with ignoring(Code.ERRNO):  # such as a lack of free space: then the file itself is read
            await (self._clone_at_mirror(span) if self._is_at_mirror() else self._freeze(span))

    def _is_at_mirror(self) -> bool:
        return self._sessions.serves_until_ns > 0

    async def _clone_at_mirror(self, span: Span) -> None:
        client, original = await self._files.client.client_of(self.file.inode), self.file
        pinned = await client.shared.leader.call(PinVersion(client.session, original.inode), Pinned)
        self.file = await client.open_file(pinned.clone, ROOT, write=False)
        self.attributes = pinned.attributes
        self._is_clone = True
        with self._files.clearing_up():
            await original.close()
        start, stop = span(self.attributes)
        claim_reading(stop - start)

    async def _read_short(self, start: int, stop: int) -> bool:
        data = await self.file.read(start, stop - start) if stop > start else b""
        if start == stop or await self._is_current():
            self._short = start, data
        return self._short is not None

    def _is_written_lately(self) -> bool:
        """Whether the last change was a write. A rename, which ends a replacement, sets ctime."""
        found, now_ns = self.attributes, self._files.env.clock.wall_ns()
        is_present = found.nlink > 0 and not is_history(found.inode)
        lately_ns = LATELY_AT_MIRROR_NS if self._is_at_mirror() else LATELY_NS
        return is_present and now_ns - lately_ns < found.ctime_ns <= found.mtime_ns

    async def _freeze(self, span: Span) -> None:
        """Own the file for a moment, so that nobody writes, and read or clone it meanwhile."""
        files, client = self._files, await self._files.client.client_of(self.file.inode)
        create = Create(client.root_inode, b"", 0o600, True, ROOT, nameless=True)
        other, shared = await client.create_file(create), client.shared
        try:
            own = self.attributes.storage_class
            if key_of(own) != key_of(other.attributes.storage_class):  # or it could share nothing
                await set_class(files.client, other.inode, own, ROOT)
            await self.file.sync()  # a clone needs that, and it may take long
            with files.env.clock.move_on_after(HOLD_S):
                await shared.rows.begin_write(self.file.inode)
                try:
                    is_cloned = await self._take(span, other)
                finally:
                    shared.leases.writes.end(self.file.inode)
                if is_cloned:
                    self.file, other, self._is_clone = other, self.file, True
        finally:
            await files.discard(0, b"", other)

    async def _take(self, span: Span, clone: OpenFile) -> bool:
        """Returns whether the clone has the version."""
        self.attributes = await self._files.attributes(self.file.inode)
        (start, stop), size_bytes = span(self.attributes), self.attributes.size_bytes
        claim_reading(stop - start)
        if stop - start <= READ_BYTES:
            await self._read_short(start, stop)
            return False
        done = await _share(self.file, clone, 0, size_bytes)
        return done == size_bytes and await self._is_current()


def _state(file: Attributes) -> tuple[object, ...]:
    """Writes of this very client show in the size before they show in the stamp."""
    return stamp_of(file), file.size_bytes


class Content:
    """A range of a file's bytes. It can be read once, and has to be closed."""

    def __init__(self, file: OpenFile | Version | None, body: bytes, start: int, stop: int) -> None:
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


async def start_of(files: Files, inode: int, most_bytes: int) -> bytearray:
    """Return the first bytes of one version of a file. Raises EncryptedError."""

    def span(file: Attributes) -> tuple[int, int]:
        return 0, min(file.size_bytes, most_bytes)

    version = await Version.of(files, await files.open(inode), span)
    async with aclosing(version.content(*span(version.attributes))) as content:
        memory_budget.take(span(version.attributes)[1] * 9 // 8)
        found = bytearray()
        async for piece in content:
            found += piece
        return found


async def transfer(source: OpenFile, target: OpenFile, offset: int, size_bytes: int) -> None:
    """Copy all bytes of a file into another one, from `offset` on, whatever is written meanwhile.

    Chunks are shared if possible.
    """
    done = await _share(source, target, offset, size_bytes)
    async for piece in pieces(source, done, size_bytes):
        await target.write(offset + done, piece)
        done += len(piece)


async def _share(source: OpenFile, target: OpenFile, offset: int, size_bytes: int) -> int:
    """Share the source's chunks at `offset` in the target. Returns the number of bytes."""
    done = 0
    while done < size_bytes:
        shared = await target.clone(source, done, offset + done, FILE_MAX_BYTES)
        if not shared:
            break
        done += shared
    return done
