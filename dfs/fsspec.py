"""`dfs://path` and `crypt://NAME/path` for fsspec, and so for pandas, pyarrow and Dask.

Entry points register both.

Nothing is cached here, so each call sees what other clients have done. Files that are written
appear whole when they are closed, and their missing directories are made.

`dfs.library.fsspec_paths` selects paths, `fsspec_moves` moves them, and `fsspec_files` has the open
files. They replace those of fsspec's generic methods that pass over errors or remove too much.
"""

import dataclasses
import errno
import functools
import io
import os
import shutil
import stat
import tempfile
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import suppress
from datetime import UTC, datetime
from typing import IO, Any

from fsspec.callbacks import DEFAULT_CALLBACK, Callback
from fsspec.compression import compr
from fsspec.core import get_compression
from fsspec.implementations.local import LocalFileSystem
from fsspec.mapping import FSMap
from fsspec.spec import AbstractFileSystem
from fsspec.utils import check_contained, isfilelike

from dfs.library import aio, fsspec_paths
from dfs.library.blocking import FileSystem, complete, coroutines_of
from dfs.library.connection import Connection
from dfs.library.fsspec_files import (
    CompressingFile,
    DeferredAppend,
    NestingTransaction,
    TextWriter,
    with_parents,
)
from dfs.library.fsspec_files import DfsFile as DfsFile
from dfs.library.fsspec_moves import Move, lstat_or_none, make_like
from dfs.library.fsspec_paths import Pair, Selection, as_text, error_at
from dfs.library.location import Location
from dfs.library.records import Stat

PARALLEL_READS = 8
CONNECTIONS_KEPT = 16
_USUAL_MODE = 0o755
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
    transaction_type = NestingTransaction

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

    def lexists(self, path: str, **_: Any) -> bool:
        return lstat_or_none(self.fs, self._strip_protocol(path)) is not None

    def islink(self, path: str) -> bool:
        found = lstat_or_none(self.fs, self._strip_protocol(path))
        return found is not None and found.is_symlink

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

    def walk(
        self,
        path: str,
        maxdepth: int | None = None,
        topdown: bool = True,
        on_error: Any = "omit",
        **options: Any,
    ) -> Iterator[Any]:
        """Omits only what is missing, and forbidden subdirectories. Other errors are raised."""
        # fsspec passes only unknown options on to the walks of subdirectories.
        is_top = "on_error_below" not in options
        on_error = options.setdefault("on_error_below", on_error)

        def omit(error: OSError) -> None:
            is_forbidden_part = isinstance(error, PermissionError) and not is_top
            if not (isinstance(error, FileNotFoundError) or is_forbidden_part):
                raise error

        handler = omit if on_error == "omit" else on_error
        yield from super().walk(path, maxdepth, topdown, handler, **options)

    def find(
        self,
        path: str,
        maxdepth: int | None = None,
        withdirs: bool = False,
        detail: bool = False,
        **options: Any,
    ) -> Any:
        """Below `a/b` the paths lack the first slash, too: pyarrow needs them to begin with it."""
        found = super().find(path, maxdepth, withdirs, detail=True, **options)
        if isinstance(path, str) and self._strip_protocol(path) == f"/{path}".rstrip("/"):
            found = {name[1:]: info | {"name": name[1:]} for name, info in found.items()}
        return found if detail else list(found)

    def glob(self, path: str, maxdepth: int | None = None, **options: Any) -> Any:
        pattern = fsspec_paths.with_literal_directories(self, os.fspath(path))
        return super().glob(pattern, maxdepth, **options)

    def expand_path(
        self,
        path: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        assume_literal: bool = False,
        **_: Any,
    ) -> list[str]:
        """A name that exists is taken literally, also if it looks like a pattern."""
        selection = Selection(
            self, recursive, maxdepth, follow_links=True, assume_literal=assume_literal
        )
        return selection.expand(path)

    def created(self, path: str) -> datetime:
        return datetime.fromtimestamp(self.info(path)["created"], UTC)

    def modified(self, path: str) -> datetime:
        return datetime.fromtimestamp(self.info(path)["mtime"], UTC)

    def mkdir(self, path: str, create_parents: bool = True, **options: Any) -> None:
        """A `mode` that keeps others out is applied; a gateway refuses it."""
        mode = options.get("mode")
        if mode is not None and mode & _USUAL_MODE == _USUAL_MODE:
            mode = None
        exist_ok = options.get("exist_ok", False)
        self.fs.mkdir(self._strip_protocol(path), mode, parents=create_parents, exist_ok=exist_ok)

    def makedirs(self, path: str, exist_ok: bool = False) -> None:
        self.fs.mkdir(self._strip_protocol(path), parents=True, exist_ok=exist_ok)

    def rmdir(self, path: str) -> None:
        self.fs.rmdir(self._strip_protocol(path))

    def rm_file(self, path: str) -> None:
        self.fs.remove(self._strip_protocol(path))

    def rm(self, path: Any, recursive: bool = False, maxdepth: int | None = None) -> None:
        is_limited = recursive and maxdepth is not None
        paths = Selection(self, is_limited, maxdepth).expand(path)
        if self.root_marker in paths:  # an empty variable, most likely
            raise error_at(errno.EINVAL, self.root_marker, "The root cannot be removed")
        for one in reversed(paths):
            if not is_limited:
                self.fs.remove(one, recursive=recursive)
            elif not self.fs.stat(one, follow_symlinks=False).is_directory:
                self.fs.remove(one)
            elif not self.fs.scandir(one):
                self.fs.rmdir(one)

    def copy(
        self,
        path1: Any,
        path2: Any,
        recursive: bool = False,
        maxdepth: int | None = None,
        on_error: str | None = None,
        **_: Any,
    ) -> None:
        """Links are followed. A missing file is an error, unless `on_error` is "ignore"."""
        ignores = on_error == "ignore"
        selection = Selection(self, recursive, maxdepth, follow_links=True, missing_ok=ignores)
        pairs = selection.pairs(path1, path2, self)
        fsspec_paths.must_have_own_targets(pairs, self)
        fsspec_paths.must_keep_sources(pairs, self)
        for pair in pairs:
            try:
                self.cp_file(*pair)
            except FileNotFoundError:
                if not ignores:
                    raise

    def cp_file(self, path1: str, path2: str, **_: Any) -> None:
        source, target = self._strip_protocol(path1), self._strip_protocol(path2)
        if (found := self.fs.stat(source)).is_directory:
            make_like(self.fs, target, found)
        else:
            with_parents(self, target, lambda: self.fs.copy(source, target))

    def mv(
        self, path1: Any, path2: Any, recursive: bool = False, maxdepth: int | None = None, **_: Any
    ) -> None:
        """Rename each path. Only a move to another volume or key copies."""
        Move(self.fs, Selection(self, recursive, maxdepth), path1, path2).run()

    def get(
        self,
        rpath: Any,
        lpath: Any,
        recursive: bool = False,
        callback: Callback = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **options: Any,
    ) -> None:
        local = LocalFileSystem()
        pairs = Selection(self, recursive, maxdepth, follow_links=True).pairs(rpath, lpath, local)
        fsspec_paths.must_have_own_targets(pairs, self)
        if isinstance(top := as_text(lpath), str):
            check_contained(local._strip_protocol(top), [pair.target for pair in pairs])
        _transfer(self.get_file, pairs, callback, options)

    def get_file(
        self,
        rpath: str,
        lpath: Any = None,
        callback: Callback = DEFAULT_CALLBACK,
        outfile: Any = None,
        **options: Any,
    ) -> None:
        """A download that fails leaves no part, which a cache would take for the whole file."""
        if outfile is not None or isfilelike(lpath) or self.isdir(rpath):
            super().get_file(rpath, lpath, callback, outfile, **options)
        elif os.path.lexists(lpath):
            with _spool_beside(lpath) as whole:
                super().get_file(rpath, None, callback, whole, **options)
                whole.seek(0)
                with open(lpath, "wb") as local:  # in place: it keeps its owner and links
                    shutil.copyfileobj(whole, local)
        else:
            try:
                super().get_file(rpath, lpath, callback, **options)
            except BaseException:
                with suppress(OSError):
                    os.remove(lpath)
                raise

    def put(
        self,
        lpath: Any,
        rpath: Any,
        recursive: bool = False,
        callback: Callback = DEFAULT_CALLBACK,
        maxdepth: int | None = None,
        **options: Any,
    ) -> None:
        local = LocalFileSystem()
        pairs = Selection(local, recursive, maxdepth, follow_links=True).pairs(lpath, rpath, self)
        fsspec_paths.must_have_own_targets(pairs, local)
        _transfer(self.put_file, pairs, callback, options)

    def put_file(
        self,
        lpath: str,
        rpath: str,
        callback: Callback = DEFAULT_CALLBACK,
        mode: str = "overwrite",
        **options: Any,
    ) -> None:
        if os.path.isdir(lpath):
            self.makedirs(rpath, exist_ok=mode != "create")
            return
        with open(lpath, "rb") as local, self.open(rpath, _open_mode(mode), **options) as file:
            callback.set_size(os.path.getsize(lpath))
            while data := local.read(self.blocksize):
                file.write(data)
                callback.relative_update(len(data))

    def touch(self, path: str, truncate: bool = True, **options: Any) -> None:
        try:
            self.pipe_file(path, b"", "overwrite" if truncate else "create", **options)
        except FileExistsError:
            if truncate:
                raise
            raise NotImplementedError(f"{path} exists, and its time cannot be set") from None

    def cat_file(
        self, path: str, start: int | None = None, end: int | None = None, **options: Any
    ) -> bytes:
        if options.get("compression"):
            with self.open(path, compression=options["compression"]) as plain:
                return bytes(plain.read()[start:end])
        file = complete(aio.open_file(coroutines_of(self.fs), self._strip_protocol(path), "rb"))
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
        with self.open(path, _open_mode(mode), **options) as file:
            file.write(value)

    def open(
        self,
        path: str,
        mode: str = "rb",
        block_size: int | None = None,
        cache_options: Any = None,
        compression: str | None = None,
        **options: Any,
    ) -> Any:
        flags = aio.flags_of(mode)
        if not flags.writes:
            return super().open(path, mode, block_size, cache_options, compression, **options)
        # Wrong arguments are refused before a file is made.
        text = {name: options.pop(name, None) for name in ("encoding", "errors", "newline")}
        io.TextIOWrapper(io.BytesIO(), **text)
        compression = get_compression(self._strip_protocol(path), compression)
        if compression and (flags.reads or (flags.appends and compression == "zip")):
            raise ValueError(f"the mode {mode!r} does not work with {compression}")
        binary_mode = mode.replace("t", "").replace("b", "") + "b"
        file = super().open(path, binary_mode, block_size, cache_options, **options)
        layer = file
        if compression:
            layer = CompressingFile(compr[compression](file, mode="w"), file)
        if "b" not in mode:
            layer = TextWriter(layer, appends=flags.appends, **text)
        if layer is not file and not getattr(file, "autocommit", True):
            file.outer_layer = layer
        return layer

    def _open(self, path: str, mode: str = "rb", **options: Any) -> Any:
        if "+" not in mode and "a" not in mode:
            return DfsFile(self, path, mode, **options)
        if options.get("autocommit", True):
            opening = functools.partial(self.fs.open, path, mode)
            return opening() if "r" in mode else with_parents(self, path, opening)
        if "+" in mode:
            raise error_at(errno.ENOTSUP, path, "A transaction cannot change a file in place")
        return DeferredAppend(self, path, mode, **options)

    def get_mapper(self, root: str = "", *arguments: Any, **options: Any) -> FSMap:
        return _Mapping(root, self, *arguments, **options)

    def to_dict(self, *, include_password: bool = True) -> dict[str, Any]:
        described: dict[str, Any] = super().to_dict(include_password=include_password)
        if not include_password:
            described.pop("token", None)
        return described


class EncryptedFileSystem(DfsFileSystem):
    """An encrypted folder that is unlocked on this device: `crypt://NAME/a` is the path /NAME/a.

    The storage options are `folder` (the NAME, which a URL provides), `token` and `timeout`.
    """

    protocol = "crypt"

    def __init__(
        self,
        folder: str = "",
        token: str | None = None,
        timeout: float | None = None,
        **options: Any,
    ) -> None:
        AbstractFileSystem.__init__(self, **options)
        location = aio.connection_to(f"crypt://{folder}", token, timeout).location
        self.fs = _shared(dataclasses.replace(location, prefix=f"/{folder}".encode()), timeout)

    @classmethod
    def _get_kwargs_from_urls(cls, path: str) -> dict[str, str]:
        return {"folder": cls._strip_protocol(path).split("/")[1]}


class _Mapping(FSMap):  # type: ignore[misc]
    def clear(self) -> None:
        """fsspec's own hides errors, and makes the directory anew, without its permissions."""
        if self.root == self.fs.root_marker:
            raise error_at(errno.EINVAL, self.root, "The root cannot be cleared")
        for path in self.fs.ls(self.root, detail=False) if self.fs.isdir(self.root) else ():
            self.fs.fs.remove(path, recursive=True, missing_ok=True)

    def __delitem__(self, key: str) -> None:
        """A key is never a pattern, and a refusal is no missing key."""
        try:
            self.fs.rm_file(self._key_to_str(key))
        except self.missing_exceptions as error:
            raise KeyError(key) from error


def _open_mode(mode: str) -> str:
    modes = {"overwrite": "wb", "create": "xb", "append": "ab"}
    if mode not in (*modes, *modes.values()):
        raise ValueError(f"mode must be one of {', '.join(modes)}, not {mode!r}")
    return modes.get(mode, mode)


def _spool_beside(path: str) -> IO[bytes]:
    """Return a nameless file, if possible on the disk that has to hold the download anyway."""
    directory = os.path.dirname(os.path.abspath(path))
    is_usable = os.path.isfile(path) and os.access(directory, os.W_OK)
    return tempfile.TemporaryFile(dir=directory if is_usable else None)


def _transfer(
    one_file: Callable[..., None], pairs: list[Pair], callback: Callback, options: dict[str, Any]
) -> None:
    callback.set_size(len(pairs))
    for source, target in callback.wrap(pairs):
        with callback.branched(source, target) as child:
            one_file(source, target, callback=child, **options)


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
