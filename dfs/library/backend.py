"""The interface that the cluster and a web gateway both implement, as one user.

Paths are bytes and start at the cluster's root. Everything runs under trio and raises `Failure`
with a message that names the path. Changes are durable at the end of `Backend.durably`.
"""

import errno
import stat
from collections.abc import AsyncIterator, Sequence
from contextlib import AbstractAsyncContextManager
from typing import NamedTuple, Protocol

from dfs.errors import Code, Failure, os_failure, quoted
from dfs.library.records import Change, Matches, Snapshot, Stat, Version, kind
from dfs.rules.search_query import SearchQuery

PIECE_BYTES = 1 << 20
FileVersion = tuple[int, int]  # `inode` and `data_version`


class OpenFlags(NamedTuple):
    """The flags of open(2)."""

    reads: bool = False
    writes: bool = False
    creates: bool = False
    exclusive: bool = False
    truncates: bool = False
    appends: bool = False


class Handle(Protocol):
    """An open file. Only reads may run concurrently."""

    async def size(self) -> int: ...

    async def read(self, offset: int, length_bytes: int) -> bytes | memoryview:
        """Return bytes, fewer than asked only where the file ends."""
        ...

    async def write(self, offset: int | None, data: bytes | memoryview) -> int:
        """Write at an offset, or append for None. Returns the offset behind the data."""
        ...

    async def truncate(self, size_bytes: int) -> None: ...

    async def sync(self) -> None:
        """Make the written data durable. A replacement stays invisible."""
        ...

    async def close(self) -> None:
        """Make the data durable and give a replacement its name. An error closes the file, too."""
        ...

    async def discard(self) -> None:
        """Close without a report of errors. A replacement is dropped."""
        ...


class Replacing(Handle, Protocol):
    """A file that gets its name when it is closed. `version` is what it is then."""

    version: FileVersion | None


class Feed(Protocol):
    """The changes at and below one path. All up to `cursor` have been returned."""

    cursor: str

    async def more(self, *, waits: bool = False) -> list[Change]:
        """Return the changes after the cursor; without one, everything that exists.

        `waits`: for about a second, if there are none.
        """
        ...


class Tally(Protocol):
    """Receives the outcome of each name of a tree. `fail` may raise to end the work."""

    def succeed(self) -> None: ...

    def fail(self, error: Failure) -> None: ...


class Backend(Protocol):
    """A connected file system. `aio.FileSystem` describes the calls."""

    def durably(self) -> AbstractAsyncContextManager[None]: ...

    async def stat(self, path: bytes, *, follow: bool = True) -> Stat: ...

    def entries(self, directory: Stat, path: bytes) -> AsyncIterator[tuple[bytes, Stat]]:
        """Yield the names in a directory that `stat` has found, in any order."""
        ...

    async def read_link(self, link: Stat, path: bytes) -> bytes: ...

    async def open(self, path: bytes, flags: OpenFlags) -> Handle: ...

    async def replace(
        self, path: bytes, *, exclusive: bool = False, replaces: FileVersion | None = None
    ) -> Replacing:
        """With `replaces`, closing raises ESTALE unless the path still has that version."""
        ...

    async def mkdir(self, path: bytes, mode: int | None = None) -> None: ...

    async def rename(self, source: bytes, target: bytes, *, replace: bool) -> None: ...

    async def move_by_copy(self, source: bytes, target: bytes, *, replace: bool) -> None:
        """Move a file or tree whose `rename` has raised EXDEV."""
        ...

    async def remove(
        self, path: bytes, tally: Tally, *, recursive: bool, missing_ok: bool
    ) -> None: ...

    async def rmdir(self, path: bytes) -> None: ...

    async def copy(self, source: bytes, target: bytes) -> None:
        """Copy a file, or a tree to a free name."""
        ...

    async def list_xattrs(self, path: bytes) -> Sequence[bytes]: ...

    async def get_xattr(self, path: bytes, name: bytes) -> bytes: ...

    async def set_xattr(self, path: bytes, name: bytes, value: bytes | None) -> None:
        """Set an attribute, or remove it for None."""
        ...

    async def trash(self, path: bytes, *, recursive: bool) -> list[Version]: ...

    async def versions(self, path: bytes) -> list[Version]: ...

    async def restore(self, path: bytes, id: int | str | None) -> None: ...

    async def snapshots(self) -> list[Snapshot]: ...

    async def create_snapshot(self, name: bytes) -> Snapshot: ...

    async def remove_snapshot(self, name: bytes) -> None: ...

    async def search(
        self, path: bytes, query: SearchQuery, limit: int, cursor: str | None
    ) -> Matches: ...

    def feed(self, path: bytes, cursor: str | None) -> Feed: ...


def must_be_regular(mode: int, path: bytes) -> None:
    """Refuse directories, and the fifos, sockets and devices that work only on mounts."""
    if stat.S_ISDIR(mode):
        raise os_failure(errno.EISDIR, quoted(path))
    if not stat.S_ISREG(mode):
        text = f"{quoted(path)} is a {kind(mode)}, not a regular file"
        raise Failure(Code.ERRNO, text, errno=errno.EINVAL)
