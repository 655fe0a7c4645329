"""The async form of the library, `dfs.aio`. It works under asyncio and under trio.

The work runs in the connection's own thread, so a busy event loop never delays the session. A call
that is cancelled may or may not have had its effect. `dfs.library.blocking` runs these same
coroutines without an event loop: they may await nothing but `Wait`.
"""

import errno
import io
import operator
import os
import sys
import weakref
from collections.abc import (
    AsyncGenerator,
    AsyncIterator,
    Awaitable,
    Callable,
    Generator,
    Mapping,
    Sequence,
)
from concurrent.futures import Future
from contextlib import AsyncExitStack, asynccontextmanager, suppress
from datetime import datetime
from typing import Any, Self

import trio

from dfs.errors import Code, Failure, os_failure
from dfs.layout import XATTR_VALUE_MAX_BYTES
from dfs.library import trees
from dfs.library.backend import PIECE_BYTES, Backend, Feed, Handle, OpenFlags, must_be_regular
from dfs.library.connection import Connection, Loop, Work, os_error
from dfs.library.location import locate
from dfs.library.records import Changes, Entry, Matches, Snapshot, Stat, Version
from dfs.rules.namespace.paths import HIDDEN, join, parent_of
from dfs.rules.search_query import PAGE_MAX, Condition, SearchQuery, nanoseconds_of

Path = str | bytes | os.PathLike[str]
Wait = Callable[[Future[Any]], Awaitable[Any]]

FEEDS_KEPT = 8
OFFSET_END = 2**63
_FLAGS = {
    "r": OpenFlags(reads=True),
    "w": OpenFlags(writes=True, creates=True, truncates=True),
    "x": OpenFlags(writes=True, creates=True, exclusive=True),
    "a": OpenFlags(writes=True, creates=True, appends=True),
}


def connect(
    config_or_url: str | os.PathLike[str] | None = None,
    token: str | None = None,
    *,
    timeout: float | None = None,
) -> Opening[FileSystem]:
    """Like `dfs.connect`, for `async with` or `await`, under asyncio or trio."""

    async def connecting() -> FileSystem:
        fs = FileSystem(connection_to(config_or_url, token, timeout))
        await make_connection(fs)
        return fs

    return Opening(connecting)


def connection_to(
    config_or_url: str | os.PathLike[str] | None, token: str | None, timeout_s: float | None
) -> Connection:
    """Return a connection that is not made yet. Raises OSError."""
    try:
        return Connection(locate(config_or_url, token), timeout_s)
    except Failure as failure:
        raise os_error(failure) from None


class Opening[C: (File, FileSystem)]:
    """A file or a file system that is being opened. Await it, or use it in `async with`."""

    def __init__(self, opening: Callable[[], Awaitable[C]]) -> None:
        self._opening: Callable[[], Awaitable[C]] = opening

    def __await__(self) -> Generator[Any, None, C]:
        return self._opening().__await__()

    async def __aenter__(self) -> C:
        self._opened: C = await self._opening()
        return self._opened

    async def __aexit__(self, *_: object) -> None:
        await self._opened.close()


async def _wait[T](future: Future[T]) -> T:
    """Wait in the caller's event loop."""
    if not trio.lowlevel.in_trio_task():
        import asyncio

        return await asyncio.wrap_future(future)
    done, token = trio.Event(), trio.lowlevel.current_trio_token()

    def wake(_: object) -> None:
        with suppress(trio.RunFinishedError):
            token.run_sync_soon(done.set)

    future.add_done_callback(wake)
    try:
        await done.wait()
    finally:
        future.cancel()
    return future.result()


def _bytes(path: Path) -> bytes:
    found = os.fsencode(path)
    if b"\0" in found:
        raise ValueError("embedded null byte")
    if not found:
        raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), "")
    if found.startswith(b"crypt:/"):  # as a plain path, it would store the file unencrypted
        text = 'Not a path: use dfs.connect("crypt://NAME"), and paths from that folder\'s top'
        raise OSError(errno.EINVAL, text, os.fsdecode(path))
    return found


def _conditions(pairs: Mapping[str, str | bytes | None] | None) -> tuple[Condition, ...]:
    if not isinstance(pairs, Mapping | None):
        raise TypeError("tags and metadata are mappings, such as {'project': 'apollo'}")
    return tuple(
        Condition(_utf8(key), None if value is None else _utf8(value))
        for key, value in (pairs or {}).items()
    )


def _utf8(text: str | bytes) -> bytes:
    if not isinstance(text, str | bytes):
        raise TypeError(f"expected str or bytes, not {text!r}")
    return text if isinstance(text, bytes) else text.encode(errors="surrogateescape")


def _time_ns(time: datetime | None) -> int | None:
    if time is None:
        return None
    if not isinstance(time, datetime):
        raise TypeError(f"since and before are datetime objects, not {time!r}")
    return nanoseconds_of(time if time.tzinfo else time.astimezone())


def flags_of(mode: str) -> OpenFlags:
    """Return the flags for a mode of the builtin `open`. Raises ValueError."""
    flags = _FLAGS.get(mode.replace("+", "", 1).replace("b" if "b" in mode else "t", "", 1))
    if flags is None:
        raise ValueError(f"invalid mode: {mode!r}")
    return flags._replace(reads=True, writes=True) if "+" in mode else flags


class File:
    """An open binary file, without a buffer. Only `pread` may be called concurrently.

    After a write has failed, `sync` and `close` raise that error, too.
    """

    def __init__(
        self, fs: FileSystem, loop: Loop, handle: Handle, name: str, flags: OpenFlags
    ) -> None:
        self.name, self.flags, self.closed = name, flags, False
        self._fs, self._loop, self._handle = fs, loop, handle
        self._position = 0
        self._is_replacement = False
        self._error: OSError | None = None

    async def _run[T](self, work: Callable[[], Awaitable[T]], *, allowed: bool = True) -> T:
        if self.closed:
            raise ValueError("I/O operation on closed file")
        if not allowed:
            raise io.UnsupportedOperation("the file's mode does not allow that")
        return await self._fs._run(lambda _: work(), self.name, loop=self._loop)

    async def _change[T](self, work: Callable[[], Awaitable[T]]) -> T:
        if not self.flags.writes:
            raise io.UnsupportedOperation("the file is not open for writing")
        try:
            return await self._run(work)
        except BaseException as error:
            interrupted = OSError(errno.EINTR, "a write was interrupted", self.name)
            interrupted.__cause__ = error
            self._error = error if isinstance(error, OSError) else interrupted
            raise

    async def size(self) -> int:
        """Return the length in bytes."""
        return await self._run(self._handle.size)

    def tell(self) -> int:
        """Return the position."""
        return self._position

    async def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        """Set the position, and return it."""
        if whence not in (os.SEEK_SET, os.SEEK_CUR, os.SEEK_END):
            raise ValueError(f"invalid whence: {whence}")
        offset += await self.size() if whence == os.SEEK_END else whence * self._position
        self._position = self._checked(offset)
        return offset

    def _checked(self, offset: int) -> int:
        if not 0 <= offset < OFFSET_END:
            raise OSError(errno.EINVAL, os.strerror(errno.EINVAL), self.name)
        return offset

    async def read(self, size: int = -1) -> bytes:
        """Read so many bytes, or all up to the end. Fewer are returned only at the end."""
        data = await self.pread(size, self._position)
        self._position += len(data)
        return data

    async def pread(self, size: int, offset: int) -> bytes:
        """Like `read`, at an offset. The position stays."""
        return b"".join(await read_pieces(self, size, offset))

    async def write(self, data: bytes | bytearray | memoryview) -> int:
        """Write all the bytes, and return their number. `sync` and `close` make them durable."""
        view = memoryview(data if isinstance(data, bytes) else bytes(memoryview(data)))
        self._checked(self._position + len(view))

        async def work() -> int:
            at = self._position
            if self.flags.appends and view:
                return await self._handle.write(None, view)
            for start in range(0, len(view), PIECE_BYTES):
                at = await self._handle.write(at, view[start : start + PIECE_BYTES])
            return at

        self._position = await self._change(work)
        return len(view)

    async def truncate(self, size: int | None = None) -> int:
        """Set the length, by default to the position. Returns it."""
        size_bytes = self._checked(self._position if size is None else size)
        await self._change(lambda: self._handle.truncate(size_bytes))
        return size_bytes

    async def sync(self) -> None:
        """Return when all that was written is durable, like fsync(2)."""
        if self._error is not None:
            raise self._error
        if self.flags.writes:
            await self._change(self._handle.sync)

    async def close(self) -> None:
        """Close the file. If this returns, all that was written is durable.

        A file of `FileSystem.replace` is closed by the end of its block instead.
        """
        if not self._is_replacement:
            await finish(self, keeps=True)

    def __del__(self) -> None:
        if not self.closed:
            abandon(self)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


class FileSystem:
    """A connected file system, made by `dfs.aio.connect`. Tasks may share it.

    Paths start at the cluster's root. A change is durable when its call returns. Errors are
    subclasses of OSError with `errno` and `filename`.
    """

    def __init__(self, connection: Connection, wait: Wait = _wait) -> None:
        self._connection, self._wait = connection, wait
        self._files = weakref.WeakSet[File]()
        self._feeds: dict[tuple[Backend, bytes, str | None], Feed] = {}

    async def _run[T](
        self, work: Work[T], *paths: Path, loop: Loop | None = None, is_shielded: bool = False
    ) -> T:
        """Run work in the connection's thread. If it `is_shielded`, cancelling does not stop it."""
        try:
            future = (loop or self._connection.loop()).submit(work, is_shielded=is_shielded)
            result: T = await self._wait(future)
        except Failure as failure:
            raise os_error(failure, *map(os.fsdecode, paths)) from None
        except OSError as error:  # of the temporary local copy
            error.filename = error.filename or (os.fsdecode(paths[0]) if paths else None)
            raise
        return result

    async def _change[T](self, work: Work[T], *paths: Path) -> T:
        async def durably(backend: Backend) -> T:
            async with backend.durably():
                return await work(backend)

        return await self._run(durably, *paths)

    async def _opened(self, opening: Work[Handle], path: Path, flags: OpenFlags) -> File:
        try:
            loop = self._connection.loop()
        except Failure as failure:
            raise os_error(failure, os.fsdecode(path)) from None
        handle = await self._run(opening, path, loop=loop)
        file = File(self, loop, handle, os.fsdecode(path), flags)
        if flags.appends:
            await file.seek(0, os.SEEK_END)
        return file

    def open(self, path: Path, mode: str = "rb") -> Opening[File]:
        """Open a file. `mode` is a binary one of the builtin `open`: rb, wb, xb, ab, r+b, ..."""
        if "b" not in mode:
            raise ValueError(f"dfs.aio opens only binary files: add 'b' to the mode {mode!r}")

        async def opening() -> File:
            file = await open_file(self, path, mode)
            self._files.add(file)
            return file

        return Opening(opening)

    @asynccontextmanager
    async def replace(self, path: Path, *, exclusive: bool = False) -> AsyncIterator[File]:
        """Write a file that appears whole and durable at the end of the block, or not at all.

        It keeps owner, permissions and attributes of the old file, which becomes a version.
        `exclusive` raises FileExistsError instead of replacing a file.
        """
        file = await open_replacement(self, path, exclusive=exclusive)
        try:
            yield file
        except BaseException:
            abandon(file)
            raise
        await finish(file, keeps=True)

    async def stat(self, path: Path, *, follow_symlinks: bool = True) -> Stat:
        """Return the attributes of a file or directory."""
        at = _bytes(path)
        return await self._run(lambda backend: backend.stat(at, follow=follow_symlinks), path)

    async def exists(self, path: Path) -> bool:
        """Whether there is anything at the path. Other errors than its absence are raised."""
        try:
            await self.stat(path)
        except FileNotFoundError, NotADirectoryError:
            return False
        return True

    async def scandir(self, path: Path = "/") -> list[Entry]:
        """Return the entries of a directory, sorted by name, without dfs's own hidden files."""
        at = _bytes(path)

        async def work(backend: Backend) -> list[tuple[bytes, Stat]]:
            directory = await backend.stat(at)
            if not directory.is_directory:
                raise os_failure(errno.ENOTDIR)
            return [one async for one in backend.entries(directory, at)]

        return [
            Entry(os.fsdecode(name), os.fsdecode(join(at, name)), found)
            for name, found in sorted(await self._run(work, path))
            if not name.startswith(HIDDEN)
        ]

    async def walk(
        self, top: Path = "/", onerror: Callable[[OSError], None] | None = None
    ) -> AsyncGenerator[tuple[str, list[str], list[str]]]:
        """Yield (path, directory names, other names) from the top down, like `os.walk`.

        Names that the caller removes from the directories are skipped. Symbolic links are not
        followed. A directory that cannot be listed raises its error, or passes it to `onerror`.
        """
        pending = [os.fsdecode(top)]
        while pending:
            path = pending.pop()
            try:
                entries = await self.scandir(path)
            except OSError as error:
                if onerror is None:
                    raise
                onerror(error)
                continue
            directories = [one.name for one in entries if one.stat.is_directory]
            yield path, directories, [one.name for one in entries if not one.stat.is_directory]
            pending += [f"{path.rstrip('/')}/{name}" for name in reversed(directories)]

    async def mkdir(
        self, path: Path, mode: int | None = None, *, parents: bool = False, exist_ok: bool = False
    ) -> None:
        """Make a directory, with `parents` also those above it. `mode` ignores the umask."""
        at = _bytes(path)
        if mode is not None and not 0 <= mode <= 0o7777:
            raise ValueError(f"mode must be between 0 and 0o7777, not {mode:#o}")

        async def work(backend: Backend) -> None:
            found = await trees.find_or_none(backend, at)
            if found is None:
                try:
                    if parents:
                        await trees.make_with_parents(backend, parent_of(at))
                    return await backend.mkdir(at, mode)
                except Failure as failure:
                    if failure.errno != errno.EEXIST:
                        raise
                found = await trees.find_or_none(backend, at)
            if not (exist_ok and found is not None and found.is_directory):
                raise os_failure(errno.EEXIST)
            return None

        await self._change(work, path)

    async def rename(
        self, source: Path, target: Path, *, replace: bool = True, may_copy: bool = False
    ) -> None:
        """Rename atomically. Without `replace`, an existing target raises FileExistsError.

        Another volume or key raises EXDEV. With `may_copy`, the source is then copied with its
        permissions, and removed if it has not changed meanwhile.
        """
        old, new = _bytes(source), _bytes(target)

        async def work(backend: Backend) -> None:
            try:
                await backend.rename(old, new, replace=replace)
            except Failure as failure:
                if failure.errno != errno.EXDEV or not may_copy:
                    raise
                is_directory = (await backend.stat(old, follow=False)).is_directory
                await backend.move_by_copy(old, new, replace=replace and not is_directory)

        await self._change(work, source, target)

    async def remove(
        self, path: Path, *, recursive: bool = False, missing_ok: bool = False
    ) -> None:
        """Move a file to the trash; with `recursive` also a directory with all that is below it."""
        at, how = _bytes(path), {"recursive": recursive, "missing_ok": missing_ok}
        await self._change(lambda backend: backend.remove(at, trees.Strict(), **how), path)

    async def rmdir(self, path: Path) -> None:
        """Remove an empty directory."""
        at = _bytes(path)
        await self._change(lambda backend: backend.rmdir(at), path)

    async def copy(self, source: Path, target: Path, *, recursive: bool = False) -> None:
        """Copy a file to the path `target`; with `recursive` also a tree, to a path that is free.

        The copy appears whole or not at all, and shares the data until one side changes it. It has
        the source's time of modification and `user.` attributes.
        """
        old, new = _bytes(source), _bytes(target)

        async def work(backend: Backend) -> None:
            found, present = await backend.stat(old), await trees.find_or_none(backend, new)
            if not (found.is_directory and recursive):
                must_be_regular(found.mode, old)
                if present is not None:
                    must_be_regular(present.mode, new)
            if present is not None and present.inode == found.inode:
                raise os_failure(errno.EINVAL)
            await backend.copy(old, new)

        await self._change(work, source, target)

    async def readlink(self, path: Path) -> str:
        """Return the target of a symbolic link. Any other file raises EINVAL."""
        at = _bytes(path)

        async def work(backend: Backend) -> bytes:
            link = await backend.stat(at, follow=False)
            if not link.is_symlink:
                raise os_failure(errno.EINVAL)
            return await backend.read_link(link, at)

        return os.fsdecode(await self._run(work, path))

    async def listxattr(self, path: Path) -> list[str]:
        """Return the names of the extended attributes, sorted."""
        at = _bytes(path)
        return sorted(map(os.fsdecode, await self._run(lambda one: one.list_xattrs(at), path)))

    async def getxattr(self, path: Path, name: str) -> bytes:
        """Return an extended attribute such as `user.note`. A missing one raises ENODATA."""
        at, key = _bytes(path), os.fsencode(name)
        return await self._run(lambda backend: backend.get_xattr(at, key), path)

    async def setxattr(self, path: Path, name: str, value: bytes) -> None:
        """Set an extended attribute of up to 64 KiB."""
        at, key, data = _bytes(path), os.fsencode(name), bytes(memoryview(value))
        if len(data) > XATTR_VALUE_MAX_BYTES:
            raise OSError(errno.E2BIG, os.strerror(errno.E2BIG), os.fsdecode(path))
        await self._change(lambda backend: backend.set_xattr(at, key, data), path)

    async def removexattr(self, path: Path, name: str) -> None:
        """Remove an extended attribute. A missing one raises ENODATA."""
        at, key = _bytes(path), os.fsencode(name)
        await self._change(lambda backend: backend.set_xattr(at, key, None), path)

    async def trash(self, path: Path, *, recursive: bool = False) -> list[Version]:
        """Return what a directory has lost, the newest first; with `recursive` also those below."""
        at = _bytes(path)
        found = await self._run(lambda backend: backend.trash(at, recursive=recursive), path)
        return sorted(found, key=lambda one: -one.lost_ns)

    async def versions(self, path: Path) -> list[Version]:
        """Return the earlier contents of a path, from trash and snapshots, the newest first."""
        at = _bytes(path)
        return await self._run(lambda backend: backend.versions(at), path)

    async def restore(self, path: Path, id: int | str | None = None) -> None:
        """Bring back the file or tree that was last removed at a path, which must be free.

        With the `id` of a `Version`, bring back that one. The present file becomes a version.
        """
        at = _bytes(path)
        is_name = isinstance(id, str) and id.startswith("@")
        if not (id is None or isinstance(id, int) or is_name):
            raise ValueError(f"{id!r} is not the id of a version: a number, or '@SNAPSHOT'")
        await self._change(lambda backend: backend.restore(at, id), path)

    async def snapshots(self) -> list[Snapshot]:
        """Return all snapshots, the newest first. A gateway raises ENOTSUP."""
        return await self._run(lambda backend: backend.snapshots())

    async def create_snapshot(self, name: str = "") -> Snapshot:
        """Take a snapshot, by default named after its time. A gateway raises ENOTSUP."""
        return await self._run(lambda backend: backend.create_snapshot(os.fsencode(name)))

    async def remove_snapshot(self, name: str) -> None:
        """Remove a snapshot. A gateway raises ENOTSUP."""
        await self._run(lambda backend: backend.remove_snapshot(os.fsencode(name)))

    async def search(
        self,
        path: Path = "/",
        words: str = "",
        *,
        tags: Mapping[str, str | bytes | None] | None = None,
        metadata: Mapping[str, str | bytes | None] | None = None,
        min_size: int | None = None,
        max_size: int | None = None,
        since: datetime | None = None,
        before: datetime | None = None,
        owner: str | int | None = None,
        kind: str | None = None,
        limit: int = PAGE_MAX,
        cursor: str | None = None,
    ) -> Matches:
        """Return up to 1,000 of the files below a directory that meet all conditions.

        For the next page, repeat the call with this page's cursor. `tags` are those of S3.
        `metadata` are those of S3, and the attributes `user.KEY`. The value None matches any.
        Sizes are bytes, and inclusive. Times are those of modification, and local without a zone.

        A bad query or cursor raises EINVAL, and an outdated cursor ESTALE. After EAGAIN, which
        means that the index or a shard is away, the same cursor can be used again.
        """
        at = _bytes(path)

        async def work(backend: Backend) -> Matches:
            query = SearchQuery(
                words=_utf8(words).decode(errors="replace"),
                tags=_conditions(tags),
                metadata=_conditions(metadata),
                min_bytes=min_size,
                max_bytes=max_size,
                since_ns=_time_ns(since),
                before_ns=_time_ns(before),
                owner=None if owner is None else str(owner),
                kind=kind,
            )
            return await backend.search(at, query, operator.index(limit), cursor)

        return await self._run(work, path)

    async def changes(self, path: Path = "/", cursor: str | None = None) -> Changes:
        """Return what has changed below a directory since the cursor; without one, all there is.

        A directory that moves is gone at its old path and new at the other; what is below it may
        not be listed. A cursor older than about a week raises ESTALE. With a client.toml only root
        may call this.
        """
        at, feeds = _bytes(path), self._feeds

        async def work(backend: Backend) -> Changes:
            # A feed that goes on from its last call need not list the tree again.
            feed = feeds.pop((backend, at, cursor), None) or backend.feed(at, cursor)
            try:
                found = await feed.more()
            except Failure as failure:
                if failure.code is Code.STALE_VERSION:
                    failure.errno = errno.ESTALE
                raise
            feeds[backend, at, feed.cursor] = feed
            if len(feeds) > FEEDS_KEPT:
                del feeds[next(iter(feeds))]
            return Changes(found, feed.cursor)

        return await self._run(work, path)

    async def close(self) -> None:
        """Close the files that are still open, and end the connection."""
        loop = self._connection.detach()
        try:
            async with AsyncExitStack() as closing:  # one file's error must not lose the others
                for file in list(self._files):
                    closing.push_async_callback(file.close)
        finally:
            if loop is not None:
                loop.stop()
        if loop is not None:
            await self._wait(loop.ended)

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, *_: object) -> None:
        await self.close()


# What the blocking form and fsspec need besides. These are functions, because users see the
# methods of the classes above as their interface.


async def make_connection(fs: FileSystem) -> None:
    async def nothing(_: Backend) -> None:
        pass

    try:
        await fs._run(nothing)
    except BaseException:
        if loop := fs._connection.detach():
            loop.stop()
        raise


async def open_file(fs: FileSystem, path: Path, mode: str) -> File:
    """Open a file in any mode. Closing the file system does not close it."""
    at, flags = _bytes(path), flags_of(mode)
    return await fs._opened(lambda backend: backend.open(at, flags), path, flags)


async def open_replacement(fs: FileSystem, path: Path, *, exclusive: bool) -> File:
    """Open a file that replaces the path at `finish`. Its `close` does nothing."""
    at, flags = _bytes(path), OpenFlags(writes=True)
    file = await fs._opened(lambda one: one.replace(at, exclusive=exclusive), path, flags)
    file._is_replacement = True
    return file


async def read_pieces(file: File, size: int, offset: int) -> list[bytes | memoryview]:
    """Like `File.pread`, without joining the pieces."""
    file._checked(offset)

    async def work() -> list[bytes | memoryview]:
        end, at, pieces = await file._handle.size(), offset, list[bytes | memoryview]()
        end = end if size < 0 else min(end, offset + size)
        step = sys.maxsize if file._fs._connection.location.url else PIECE_BYTES
        while at < end and len(piece := await file._handle.read(at, min(step, end - at))):
            pieces.append(piece)
            at += len(piece)
        return pieces

    return await file._run(work, allowed=file.flags.reads)


async def finish(file: File, *, keeps: bool) -> None:
    """Close a file, also a replacement."""
    if file.closed or file._loop.is_inherited:
        file.closed = True
        return
    file.closed, handle = True, file._handle
    if file._loop.is_over and not (keeps and file.flags.writes):
        return
    end = handle.close if keeps and file._error is None else handle.discard
    await file._fs._run(lambda _: end(), file.name, loop=file._loop, is_shielded=True)
    if keeps and file._error is not None:
        # Ctrl-C or a cancellation that is leaving a `with` block must not become an OSError.
        cause = file._error.__cause__
        raise cause if cause is not None and cause is sys.exception() else file._error


def abandon(file: File, last: Sequence[tuple[int, bytes]] = ()) -> None:
    """Write the last pieces and close, without waiting. A replacement is dropped."""
    if file.closed:
        return
    file.closed, keeps = True, not file._is_replacement and file._error is None

    async def work(_: Backend) -> None:
        try:
            for offset, data in last if keeps else ():
                await file._handle.write(None if file.flags.appends else offset, data)
        finally:
            await (file._handle.close() if keeps else file._handle.discard())

    with suppress(Failure):
        file._loop.submit(work)


def close_without_waiting(file: File, last: Sequence[tuple[int, bytes]]) -> None:
    """Like `File.close`, after writing the last pieces. For the connection's own thread."""
    if not file._is_replacement:
        abandon(file, last)


def finish_without_waiting(file: File, last: Sequence[tuple[int, bytes]]) -> None:
    """Like `finish`, after writing the last pieces. For the connection's own thread."""
    file._is_replacement = False
    abandon(file, last)


def loop_of(file: File) -> Loop:
    return file._loop
