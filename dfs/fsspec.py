"""`dfs://path` for fsspec, and so for pandas, pyarrow and Dask. An entry point registers it.

Nothing is cached here, so each call sees what other clients have done. Files that are written
appear whole when they are closed, and their missing directories are made.
"""

from __future__ import annotations

import errno
import functools
import os
import stat
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime
from typing import Any

from fsspec.spec import AbstractBufferedFile, AbstractFileSystem

from dfs.library import aio
from dfs.library.blocking import FileSystem, complete
from dfs.library.connection import Connection
from dfs.library.location import Location
from dfs.library.records import Stat

PARALLEL_READS = 8
CONNECTIONS_KEPT = 16
_TYPES = {stat.S_IFREG: "file", stat.S_IFDIR: "directory", stat.S_IFLNK: "link"}


@functools.lru_cache(CONNECTIONS_KEPT)
def _shared(location: Location, timeout_s: float | None) -> FileSystem:
    """fsspec makes an instance for each thread. They need only one session."""
    return FileSystem(Connection(location, timeout_s))


class DfsFileSystem(AbstractFileSystem):  # type: ignore[misc]
    """A dfs cluster for fsspec. `dfs://a/b` and `dfs:///a/b` both mean the path /a/b.

    The storage options are `config` (a client.toml), or `url` and `token` (a web gateway), and
    `timeout`. Without them it chooses as `dfs.connect` does. `endpoint_url` means the same as
    `url`, which pandas and `fsspec.url_to_fs` cannot pass on: they have an argument of that name.

    The attribute `fs` is the library's connection, for the calls that fsspec lacks.
    """

    protocol = "dfs"
    root_marker = "/"

    def __init__(
        self,
        config: str | os.PathLike[str] | None = None,
        url: str | None = None,
        token: str | None = None,
        timeout: float | None = None,
        endpoint_url: str | None = None,
        **options: Any,
    ) -> None:
        url = url or endpoint_url
        if config and url:
            raise ValueError("give the storage option `config`, or `url` and `token`, not both")
        super().__init__(**options)
        self.fs = _shared(aio.connection_to(config or url, token, timeout).location, timeout)

    @classmethod
    def _strip_protocol(cls, path: Any) -> Any:
        if isinstance(path, list):
            return [cls._strip_protocol(one) for one in path]
        return "/" + super()._strip_protocol(path).lstrip("/")

    def info(self, path: str, **_: Any) -> dict[str, Any]:
        path = self._strip_protocol(path)
        try:
            return _info(path, self.fs.stat(path))
        except NotADirectoryError:
            raise FileNotFoundError(errno.ENOENT, os.strerror(errno.ENOENT), path) from None

    def exists(self, path: str, **_: Any) -> bool:
        return self.fs.exists(self._strip_protocol(path))

    def isdir(self, path: str) -> bool:
        return self._type(path) == "directory"

    def isfile(self, path: str) -> bool:
        return self._type(path) == "file"

    def _type(self, path: str) -> str:
        """Unlike fsspec's own calls, this takes no unreachable cluster for a missing file."""
        with suppress(FileNotFoundError):
            return str(self.info(path)["type"])
        return ""

    def ls(self, path: str, detail: bool = True, **_: Any) -> list[Any]:
        path = self._strip_protocol(path)
        try:
            found = [self._entry(one.path, one.stat) for one in self.fs.scandir(path)]
        except NotADirectoryError:
            found = [self.info(path)]
        return found if detail else [one["name"] for one in found]

    def _entry(self, path: str, found: Stat) -> dict[str, Any]:
        """A link to a file counts as that file. A link to a directory is not walked into."""
        if found.is_symlink:
            with suppress(OSError):
                target = self.fs.stat(path)
                found = target if target.is_file else found
        return _info(path, found)

    def created(self, path: str) -> datetime:
        return datetime.fromtimestamp(self.info(path)["created"], UTC)

    def modified(self, path: str) -> datetime:
        return datetime.fromtimestamp(self.info(path)["mtime"], UTC)

    def mkdir(self, path: str, create_parents: bool = True, **_: Any) -> None:
        self.fs.mkdir(self._strip_protocol(path), parents=create_parents)

    def makedirs(self, path: str, exist_ok: bool = False) -> None:
        self.fs.mkdir(self._strip_protocol(path), parents=True, exist_ok=exist_ok)

    def rmdir(self, path: str) -> None:
        self.fs.rmdir(self._strip_protocol(path))

    def rm_file(self, path: str) -> None:
        self.fs.remove(self._strip_protocol(path))

    def rm(self, path: Any, recursive: bool = False, maxdepth: int | None = None) -> None:
        if maxdepth is None:
            for one in reversed(self.expand_path(path)):
                self.fs.remove(one, recursive=recursive)
            return
        for one in reversed(self.expand_path(path, recursive=recursive, maxdepth=maxdepth)):
            if not self.fs.stat(one, follow_symlinks=False).is_directory:
                self.fs.remove(one)
            elif not self.fs.scandir(one):
                self.fs.rmdir(one)

    def cp_file(self, path1: str, path2: str, **_: Any) -> None:
        source, target = self._strip_protocol(path1), self._strip_protocol(path2)
        if self.fs.stat(source).is_directory:
            self.makedirs(target, exist_ok=True)
        else:
            self._with_parents(target, lambda: self.fs.copy(source, target))

    def mv(
        self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **_: Any
    ) -> None:
        """One path is renamed atomically. Lists, patterns and merges are copied and removed."""
        if isinstance(path1, str) and isinstance(path2, str) and maxdepth is None:
            source, target = self._strip_protocol(path1), self._strip_protocol(path2)
            if source == target:
                return
            if self.exists(source) and not (path2.endswith("/") or self.isdir(target)):
                try:
                    self._with_parents(target, lambda: self.fs.rename(source, target))
                    return
                except OSError as error:
                    if error.errno != errno.EXDEV:  # another quota
                        raise
        super().mv(path1, path2, recursive=recursive, maxdepth=maxdepth)

    def _with_parents(self, path: str, call: Callable[[], Any]) -> Any:
        try:
            return call()
        except FileNotFoundError:
            self.makedirs(self._parent(path), exist_ok=True)
            return call()

    def cat_file(
        self, path: str, start: int | None = None, end: int | None = None, **_: Any
    ) -> bytes:
        file = complete(self.fs._aio._open(self._strip_protocol(path), "rb"))
        try:
            first, stop, _step = slice(start, end).indices(complete(file.size()))
            return complete(file.pread(max(0, stop - first), first))
        finally:
            complete(file.close())

    def cat_ranges(
        self,
        paths: list[str],
        starts: Any,
        ends: Any,
        max_gap: int | None = None,
        on_error: str = "return",
        **_: Any,
    ) -> list[Any]:
        """Read the ranges in parallel."""
        if not isinstance(paths, list):
            raise TypeError("paths must be a list")
        bounds = (one if isinstance(one, list) else [one] * len(paths) for one in (starts, ends))
        ranges = list(zip(paths, *bounds, strict=True))
        with ThreadPoolExecutor(PARALLEL_READS) as pool:
            reads = [pool.submit(self.cat_file, *one) for one in ranges]
        return [(on_error == "return" and one.exception()) or one.result() for one in reads]

    def pipe_file(self, path: str, value: bytes, mode: str = "overwrite", **options: Any) -> None:
        with self.open(path, "xb" if mode == "create" else "wb", **options) as file:
            file.write(value)

    def _open(self, path: str, mode: str = "rb", **options: Any) -> Any:
        if "+" in mode or "a" in mode:
            opening = functools.partial(self.fs.open, path, mode)
            return opening() if "r" in mode else self._with_parents(path, opening)
        return DfsFile(self, path, mode, **options)


class DfsFile(AbstractBufferedFile):  # type: ignore[misc]
    """A file that is read, or one that replaces its path when it is closed or committed."""

    def __init__(self, fs: DfsFileSystem, path: str, mode: str = "rb", **options: Any) -> None:
        self._closed, library = True, fs.fs._aio
        if mode == "rb":
            self._file = complete(library._open(path, mode))
            options["size"] = complete(self._file.size())
        else:
            self._file = fs._with_parents(
                path, lambda: complete(library._replacement(path, exclusive="x" in mode))
            )
        super().__init__(fs, path, mode, **options)

    def _fetch_range(self, start: int, end: int) -> bytes:
        if self._file._loop.is_inherited:
            self._file = complete(self.fs.fs._aio._open(self.path, "rb"))
        return complete(self._file.pread(max(0, end - start), start))

    def _upload_chunk(self, final: bool = False) -> bool:
        complete(self._file.write(self.buffer.getvalue()))
        if final and self.autocommit:
            self.commit()
        return True

    def commit(self) -> None:
        complete(self._file._finish(keeps=True))

    def discard(self) -> None:
        self._file._abandon()

    def close(self) -> None:
        if self.closed:
            return
        super().close()
        if self.mode == "rb":
            self._file._abandon()

    def __exit__(self, kind: object, *_: object) -> None:
        if kind is not None and self.mode != "rb":
            self.discard()
            self.closed = True
        self.close()

    def __del__(self) -> None:
        """A file that was never closed may be incomplete, so it replaces nothing."""


def _info(path: str, found: Stat) -> dict[str, Any]:
    return {
        "name": path,
        "size": 0 if found.is_directory else found.size_bytes,
        "type": _TYPES.get(stat.S_IFMT(found.mode), "other"),
        "islink": found.is_symlink,
        "mode": found.mode,
        "uid": found.uid,
        "gid": found.gid,
        "ino": found.inode,
        "data_version": found.data_version,
        "created": found.btime_ns / 1e9,
        "mtime": found.mtime_ns / 1e9,
    }
