"""The open files of `dfs://`, their layers for compression and text, and transactions.

A written file is saved when its outermost layer is closed, or else when its last reference goes.
An exception that leaves its `with` block drops it. If a file cannot be saved while no caller can be
told, a warning says so.
"""

import io
import warnings
from collections.abc import Callable
from contextlib import suppress
from typing import Any

from fsspec.spec import AbstractBufferedFile, AbstractFileSystem
from fsspec.transaction import Transaction

from dfs.library import aio
from dfs.library.blocking import complete, coroutines_of


def with_parents[T](fs: AbstractFileSystem, path: str, call: Callable[[], T]) -> T:
    """Make a call that creates a path. If directories above it are missing, make them first."""
    try:
        return call()
    except FileNotFoundError:
        fs.makedirs(fs._parent(path), exist_ok=True)
        return call()


class DfsFile(AbstractBufferedFile):  # type: ignore[misc]
    """A file that is read, or one that replaces its path when it is closed or committed."""

    def __init__(self, fs: AbstractFileSystem, path: str, mode: str = "rb", **options: Any) -> None:
        self._closed = True
        self.outer_layer: Any = None  # set in a transaction, whose end must flush it
        library = coroutines_of(fs.fs)
        if mode == "rb":
            self._file = complete(aio.open_file(library, path, mode))
            options["size"] = complete(self._file.size())
        elif mode in ("wb", "xb"):
            self._file = with_parents(
                fs,
                path,
                lambda: complete(aio.open_replacement(library, path, exclusive="x" in mode)),
            )
        else:
            raise ValueError(f"invalid mode: {mode!r}")
        super().__init__(fs, path, mode, **options)

    def _fetch_range(self, start: int, end: int) -> bytes:
        if aio.loop_of(self._file).is_inherited:
            self._file = complete(aio.open_file(coroutines_of(self.fs.fs), self.path, "rb"))
        return complete(self._file.pread(max(0, end - start), start))

    def _upload_chunk(self, final: bool = False) -> bool:
        complete(self._file.write(self.buffer.getvalue()))
        if final and self.autocommit:
            complete(aio.finish(self._file, keeps=True))
        return True

    def commit(self) -> None:
        _close_layers(self)
        complete(aio.finish(self._file, keeps=True))

    def discard(self) -> None:
        aio.abandon(self._file)
        self.closed = True

    def close(self) -> None:
        if self.closed:
            return
        if self.mode != "rb" and self.autocommit and aio.loop_of(self._file).is_current:
            # The garbage collector runs in the connection's thread, which cannot wait.
            self.closed = True
            aio.finish_without_waiting(self._file, [(self._file.tell(), self.buffer.getvalue())])
            return
        super().close()
        if self.mode == "rb":
            aio.abandon(self._file)

    def __hash__(self) -> int:
        return int(super().__hash__()) if self.mode == "rb" else object.__hash__(self)

    def __exit__(self, kind: object, *_: object) -> None:
        if kind is not None and self.mode != "rb":
            self.discard()
        self.close()

    def __del__(self) -> None:
        """gzip, zipfile, pickle and pandas do not close a file that they are given."""
        if self.closed or aio.loop_of(self._file).is_inherited:
            return
        if not self.loc:  # most likely, making its wrapper has failed
            self.discard()
        try:
            self.close()
        except (OSError, ValueError) as error:
            text = f"{self.path} was not closed, and is not saved: {error}"
            warnings.warn(text, RuntimeWarning, stacklevel=1)


class DeferredAppend(AbstractBufferedFile):  # type: ignore[misc]
    """Keeps in memory what a transaction appends to a file."""

    outer_layer: Any = None
    _is_over = False

    def _upload_chunk(self, final: bool = False) -> bool:
        return False

    def commit(self) -> None:
        _close_layers(self)
        if not self._is_over:
            self._is_over = True
            with self.fs._open(self.path, "ab") as file:
                file.write(self.buffer.getvalue())

    def discard(self) -> None:
        self._is_over = True
        self.closed = True


def _close_layers(file: DfsFile | DeferredAppend) -> None:
    if file.outer_layer is not None:
        file.outer_layer.close()
    file.close()


def _leave(layer: io.IOBase, file: Any, *, has_failed: bool) -> None:
    """End the `with` block of a layer above `file`."""
    if isinstance(file, CompressingFile):
        file = file._file
    if has_failed and isinstance(file, DfsFile | DeferredAppend):
        file.autocommit = False
        with suppress(OSError, ValueError):  # the block's own exception says more
            layer.close()
        file.discard()
    else:
        layer.close()


class CompressingFile(io.BufferedIOBase):
    """Writes through a compressor. Unlike the compressor, it closes the file below."""

    def __init__(self, compressor: Any, file: Any) -> None:
        self._compressor = compressor
        self._file = file
        self._written_bytes = 0

    def __getattr__(self, name: str) -> Any:
        if name.startswith("_"):
            raise AttributeError(name)
        owner = self._file if name in ("commit", "discard") else self._compressor
        return getattr(owner, name)

    def writable(self) -> bool:
        return True

    def tell(self) -> int:
        return self._written_bytes

    def write(self, data: Any) -> int:
        self._compressor.write(data)
        size_bytes = memoryview(data).nbytes
        self._written_bytes += size_bytes
        return size_bytes

    def flush(self) -> None:
        if not self._file.closed:
            self._compressor.flush()

    def close(self) -> None:
        if self.closed:
            return
        try:
            if self._file.closed:  # it was discarded
                with suppress(ValueError):
                    self._compressor.close()
            else:
                with self._file:
                    self._compressor.close()
        finally:
            super().close()

    def __exit__(self, kind: object, *_: object) -> None:
        _leave(self, self._file, has_failed=kind is not None)


class TextWriter(io.TextIOWrapper):
    """Writes text. After an exception, half of a text does not replace the old file."""

    def __init__(self, binary: Any, *, appends: bool, **options: Any) -> None:
        buffer: Any = binary if appends else _AtStart(binary)
        super().__init__(buffer, **options)
        self._binary = binary

    def __exit__(self, kind: object, *_: object) -> None:
        _leave(self, self._binary, has_failed=kind is not None)


class _AtStart:
    """TextIOWrapper writes the byte order mark of UTF-16 only to a file that calls itself seekable.

    Python cannot read the text without it.
    """

    def __init__(self, file: Any) -> None:
        self._file = file

    def seekable(self) -> bool:
        return True

    def __getattr__(self, name: str) -> Any:
        return getattr(self._file, name)


class NestingTransaction(Transaction):  # type: ignore[misc]
    """An inner block joins the outer one. fsspec's own forgets the outer one's files."""

    def __init__(self, fs: AbstractFileSystem, **options: Any) -> None:
        super().__init__(fs, **options)
        self._is_entered = False
        self._outer_files = list[int]()  # how many there were when each inner block began

    def __enter__(self) -> NestingTransaction:
        if self._is_entered:
            self._outer_files.append(len(self.files))
        else:
            self._is_entered = True
            if not self.fs._intrans:
                self.start()
        return self

    def __exit__(self, kind: object, *details: object) -> None:
        if not self._outer_files:
            super().__exit__(kind, *details)
            return
        kept = self._outer_files.pop()
        while kind is not None and len(self.files) > kept:
            self.files.pop().discard()
