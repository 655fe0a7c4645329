"""What the sync client needs of its machine: a clock, the local folder, and the gateway.

`dfs.remote.drive.real` implements these, and so does the simulator. Programs may change the folder
between any two calls.
"""

from collections.abc import AsyncGenerator, Callable, Iterable
from contextlib import AbstractContextManager
from typing import Literal, NamedTuple, Protocol, runtime_checkable

import trio

OWN = b".dfs"  # the client's directory in the folder


class Clock(Protocol):
    """A part of `dfs.runtime.Clock`."""

    def monotonic(self) -> float: ...

    def wall_ns(self) -> int: ...

    async def sleep(self, seconds: float) -> None: ...

    def move_on_after(self, seconds: float) -> AbstractContextManager[trio.CancelScope]: ...


class Random(Protocol):
    def token(self, length_bytes: int) -> bytes: ...


class Env(Protocol):
    """A part of `dfs.runtime.Env`."""

    @property
    def clock(self) -> Clock: ...

    @property
    def random(self) -> Random: ...

    async def run_blocking[T](self, work: Callable[[], T]) -> T: ...


class Transport(Protocol):
    async def send(self, method: str, route: str, body: bytes) -> bytes:
        """Return the answer's body. Raises Failure, whose `detail` is the API's error code."""
        ...

    def in_flight_bytes(self) -> int:
        """Return how many bytes the unfinished requests have sent and received."""
        ...


@runtime_checkable
class StreamingTransport(Protocol):
    """What a `Transport` may be able to do besides."""

    def lines(self, route: str, body: bytes) -> AsyncGenerator[bytes]:
        """Send a POST, and yield each line of the answer as it arrives. Raises like `send`."""
        ...


class Stat(NamedTuple):
    """What lstat says. The kind `mount` is a directory on another file system.

    `birth` differs between files that have had the same inode number. It is 0 if unknown.
    """

    kind: Literal["file", "folder", "link", "special", "mount"]
    inode: int
    size_bytes: int
    mtime_ns: int
    ctime_ns: int
    mode: int
    birth: int = 0
    links: int = 1


class Directory(NamedTuple):
    """A path below the folder's top, and the inode that it must lead to; 0 for any."""

    path: bytes
    inode: int = 0


class Name(NamedTuple):
    directory: Directory
    name: bytes


TRASH, STAGING = Directory(OWN + b"/trash"), Directory(OWN + b"/staging")


class File(Protocol):
    """An open regular file."""

    def stat(self) -> Stat: ...

    def read(self, offset: int, length_bytes: int) -> bytes: ...

    def write(self, offset: int, data: bytes) -> None: ...

    def set(self, mtime_ns: int | None, mode: int | None) -> None:
        """Set what is not None, as far as the file system can."""
        ...

    def close(self) -> None: ...


class Folder(Protocol):
    """The local folder. No symlink is followed.

    All methods raise OSError: ESTALE if a `Directory` is not at its path any more.
    """

    def identity(self) -> int:
        """Return the inode of `OWN`. Raises OSError if the folder's path no longer leads to it."""
        ...

    def refusal(self, name: bytes) -> str:
        """Return why the file system cannot have that name unchanged, or ""."""
        ...

    def names(self, directory: Directory) -> list[bytes]: ...

    def stats(self, directory: Directory, names: Iterable[bytes]) -> list[Stat | None]:
        """None stands for a name that does not exist."""
        ...

    def open(self, name: Name) -> File: ...

    def create(self, name: Name) -> File: ...

    def reopen(self, name: Name) -> File:
        """Open one of the client's own files for reading and writing."""
        ...

    def rename(self, old: Name, new: Name) -> None:
        """Raises EEXIST rather than replace anything."""
        ...

    def exchange(self, one: Name, other: Name) -> None:
        """Swap two names atomically. Raises ENOTSUP where the system cannot."""
        ...

    def unlink(self, name: Name) -> None:
        """Only for the client's own files."""
        ...

    def make_directory(self, name: Name, mode: int = 0o777) -> None: ...

    def remove_directory(self, name: Name) -> None: ...

    def sync(self) -> None:
        """Make all changes in the folder durable, also those of other programs."""
        ...

    def is_writable(self, directory: Directory) -> bool: ...

    def free_bytes(self) -> int: ...
