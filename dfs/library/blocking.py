"""The blocking form of the library, `dfs.connect`.

It runs the coroutines of `dfs.library.aio` in the caller's thread, where they never suspend: each
blocks until the connection's thread has answered. So no event loop is needed or disturbed.
"""

import functools
import io
import os
from collections.abc import Awaitable, Callable, Coroutine, Iterator
from concurrent.futures import Future
from contextlib import contextmanager, suppress
from typing import IO, Any, Concatenate, Self

from dfs.library import aio
from dfs.library.aio import Path
from dfs.library.connection import Connection
from dfs.library.location import Location

BUFFER_BYTES = 256 << 10


def connect(
    config_or_url: str | os.PathLike[str] | None = None,
    token: str | None = None,
    *,
    timeout: float | None = None,
) -> FileSystem:
    """Connect to the cluster of a client.toml, or to a web gateway by its URL and a token.

    Without arguments, choose as the commands do: DFS_CONFIG, the cluster of `dfs local up`,
    /etc/dfs/client.toml, or DFS_WEB_URL and DFS_WEB_TOKEN. A call is repeated for `timeout` seconds
    while servers are away; the default is 60, or `retry_for_s` of the client.toml. Raises OSError.

    `crypt://NAME` connects to an encrypted folder that is unlocked. Paths then start at its top.
    """
    fs = FileSystem(aio.connection_to(config_or_url, token, timeout))
    complete(aio.make_connection(fs._aio))
    return fs


async def _block[T](future: Future[T]) -> T:
    try:
        return future.result()
    finally:
        future.cancel()  # after Ctrl-C


def complete[T](call: Awaitable[T]) -> T:
    """Return the result of a call that never suspends."""
    try:
        call.__await__().send(None)
    except StopIteration as stop:
        result: T = stop.value
        return result
    raise AssertionError("a blocking call has suspended")


def _blocking[**P, T](
    method: Callable[Concatenate[aio.FileSystem, P], Coroutine[Any, Any, T]],
) -> Callable[Concatenate[FileSystem, P], T]:
    @functools.wraps(method, assigned=("__name__", "__qualname__", "__doc__"))
    def call(self: FileSystem, /, *args: P.args, **kwargs: P.kwargs) -> T:
        return complete(method(self._aio, *args, **kwargs))

    return call


class RawFile(io.RawIOBase):
    """An open file without a buffer. Buffered files have it as `raw`."""

    def __init__(self, file: aio.File, mode: str) -> None:
        self._file, self.name, self.mode = file, file.name, mode
        self._loop = aio.loop_of(file)
        # What the garbage collector flushes in the loop's thread, which cannot wait; by offset.
        self._last: list[tuple[int, bytes]] = []

    def readable(self) -> bool:
        return self._file.flags.reads

    def writable(self) -> bool:
        return self._file.flags.writes

    def seekable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._file.tell()

    def seek(self, offset: int, whence: int = os.SEEK_SET) -> int:
        return complete(self._file.seek(offset, whence))

    def readall(self) -> bytes:
        return complete(self._file.read())

    def readinto(self, buffer: Any) -> int:
        view, done = memoryview(buffer).cast("B"), 0
        for piece in complete(aio.read_pieces(self._file, len(view), self._file.tell())):
            view[done : done + len(piece)] = piece
            done += len(piece)
        self.seek(done, os.SEEK_CUR)
        return done

    def pread(self, size: int, offset: int) -> bytes:
        """Read at an offset. The position stays, and threads may call this at the same time."""
        return complete(self._file.pread(size, offset))

    def write(self, data: Any) -> int:
        if self._loop.is_current:
            self._last.append((self.tell(), piece := bytes(data)))
            self.seek(len(piece), os.SEEK_CUR)
            return len(piece)
        return complete(self._file.write(data))

    def truncate(self, size: int | None = None) -> int:
        return complete(self._file.truncate(size))

    def sync(self) -> None:
        """Return when all that was written is durable, like fsync(2)."""
        complete(self._file.sync())

    def close(self) -> None:
        try:
            if not self._loop.is_current:
                complete(self._file.close())
            else:
                aio.close_without_waiting(self._file, self._last)
        finally:
            super().close()


def _layered(raw: RawFile, buffering: int, **text: Any) -> IO[Any]:
    """Add a buffer and a decoder, as the builtin `open` does."""
    if buffering == 0:
        return raw  # type: ignore[return-value]
    reader = io.BufferedRandom if raw.writable() else io.BufferedReader
    kind: Any = reader if raw.readable() else io.BufferedWriter
    buffered: IO[bytes] = kind(raw, buffering if buffering > 1 else BUFFER_BYTES)
    if "b" in raw.mode:
        return buffered
    text["encoding"] = text["encoding"] or "utf-8"
    return io.TextIOWrapper(buffered, line_buffering=buffering == 1, **text)


def _check(mode: str, buffering: int, **text: Any) -> None:
    """Raise for wrong arguments before a file is created or emptied."""
    if "b" in mode and any(value is not None for value in text.values()):
        raise ValueError("a binary mode takes no encoding, errors or newline")
    if "b" not in mode and buffering == 0:
        raise ValueError("a text file needs a buffer")
    if "b" not in mode:
        io.TextIOWrapper(io.BytesIO(), **text)


class FileSystem:
    """A connected file system, made by `dfs.connect`.

    Paths start at the cluster's root. A change is durable when its call returns. Errors are
    subclasses of OSError with `errno` and `filename`.

    Threads may share it. It may be pickled, with its token, and used after a fork: each process
    connects by itself. An open file belongs to the process that has opened it.
    """

    def __init__(self, connection: Connection) -> None:
        self._connection = connection
        self._aio = aio.FileSystem(connection, _block)

    def open(
        self,
        path: Path,
        mode: str = "rb",
        buffering: int = -1,
        encoding: str | None = None,
        errors: str | None = None,
        newline: str | None = None,
    ) -> IO[Any]:
        """Open a file like the builtin `open`. The default mode is binary, and text is UTF-8.

        A file that is only read shows one version, or raises ESTALE once that is gone. When `close`
        or `fsync` returns, all that was written is durable; otherwise they raise the error.
        """
        text = {"encoding": encoding, "errors": errors, "newline": newline}
        _check(mode, buffering, **text)
        file = complete(aio.open_file(self._aio, path, mode))
        opened = _layered(RawFile(file, mode), buffering, **text)
        aio.loop_of(file).files.add(opened)
        return opened

    @contextmanager
    def replace(
        self,
        path: Path,
        mode: str = "wb",
        encoding: str | None = None,
        errors: str | None = None,
        newline: str | None = None,
    ) -> Iterator[IO[Any]]:
        """Write a file that appears whole and durable at the end of the block, or not at all.

        It keeps owner, permissions and attributes of the old file, which becomes a version. `mode`
        is wb or w; with xb or x, an existing file raises FileExistsError.
        """
        flags, text = (
            aio.flags_of(mode),
            {"encoding": encoding, "errors": errors, "newline": newline},
        )
        if flags.reads or flags.appends:
            raise ValueError(f"replace takes the modes w, wb, x and xb, not {mode!r}")
        _check(mode, -1, **text)
        file = complete(aio.open_replacement(self._aio, path, exclusive=flags.exclusive))
        opened = _layered(RawFile(file, mode), -1, **text)
        try:
            yield opened
            opened.close()
        except BaseException:
            aio.abandon(file)
            with suppress(OSError, ValueError):
                opened.close()
            raise
        complete(aio.finish(file, keeps=True))

    def fsync(self, file: IO[Any]) -> None:
        """Flush a file of `open`, and return when all that was written to it is durable."""
        file.flush()
        buffered = getattr(file, "buffer", file)
        raw: Any = getattr(buffered, "raw", buffered)
        raw.sync()

    def walk(
        self, top: Path = "/", onerror: Callable[[OSError], None] | None = None
    ) -> Iterator[tuple[str, list[str], list[str]]]:
        steps = self._aio.walk(top, onerror)
        # An event loop's hooks would take over the generator, so it is always run to its end here.
        try:
            while (step := complete(anext(steps, None))) is not None:
                yield step
        finally:
            complete(steps.aclose())

    walk.__doc__ = aio.FileSystem.walk.__doc__
    stat = _blocking(aio.FileSystem.stat)
    exists = _blocking(aio.FileSystem.exists)
    scandir = _blocking(aio.FileSystem.scandir)
    mkdir = _blocking(aio.FileSystem.mkdir)
    rename = _blocking(aio.FileSystem.rename)
    remove = _blocking(aio.FileSystem.remove)
    rmdir = _blocking(aio.FileSystem.rmdir)
    copy = _blocking(aio.FileSystem.copy)
    readlink = _blocking(aio.FileSystem.readlink)
    listxattr = _blocking(aio.FileSystem.listxattr)
    getxattr = _blocking(aio.FileSystem.getxattr)
    setxattr = _blocking(aio.FileSystem.setxattr)
    removexattr = _blocking(aio.FileSystem.removexattr)
    trash = _blocking(aio.FileSystem.trash)
    versions = _blocking(aio.FileSystem.versions)
    restore = _blocking(aio.FileSystem.restore)
    snapshots = _blocking(aio.FileSystem.snapshots)
    create_snapshot = _blocking(aio.FileSystem.create_snapshot)
    remove_snapshot = _blocking(aio.FileSystem.remove_snapshot)
    search = _blocking(aio.FileSystem.search)
    changes = _blocking(aio.FileSystem.changes)

    def close(self) -> None:
        """Close the files that are still open, and end the connection. An exit does that, too."""
        if loop := self._connection.detach():
            loop.close()

    def __enter__(self) -> Self:
        return self

    def __exit__(self, *_: object) -> None:
        self.close()

    def __reduce__(self) -> tuple[object, ...]:
        return _unpickled, (self._connection.location, self._connection.timeout_s)

    def __repr__(self) -> str:
        location = self._connection.location
        if location.encrypted:
            return f"<dfs.FileSystem crypt://{location.encrypted}>"
        return f"<dfs.FileSystem {location.url or location.config}>"


def coroutines_of(fs: FileSystem) -> aio.FileSystem:
    """Return the same file system with calls that `complete` runs."""
    return fs._aio


def _unpickled(location: Location, timeout_s: float | None) -> FileSystem:
    return FileSystem(Connection(location, timeout_s))
