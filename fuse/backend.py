"""The parts of the client library that a mount needs, as protocols.

`dfs.client.Client` and `dfs.client.OpenFile` satisfy them. So does a file system in memory, with
which the handlers are tested without a cluster. Every method may raise `dfs.errors.Failure`.
"""

import errno
from collections.abc import Awaitable, Callable, Collection
from typing import Any, Protocol

import trio

from dfs.client.access_times import Policy
from dfs.client.file.runs import Run
from dfs.client.lanes.settled_file import SettledFile
from dfs.errors import ignoring
from dfs.messages.chunks import Clearing
from dfs.messages.common import Attributes, Credentials
from dfs.messages.locks import ENDLESS, Lock, LockKind
from dfs.messages.metadata import Answer, DirectoryPage, FsInfo
from dfs.messages.operations import Create, Operation, SetAttributes
from dfs.runtime import Buffer


class BackendFile(Protocol):
    """An open handle. All handles of an inode see each other's unflushed data."""

    @property
    def inode(self) -> int: ...

    @property
    def caller(self) -> Credentials:
        """Who has opened it."""
        ...

    @property
    def attributes(self) -> Attributes:
        """The attributes when the file was opened, including this client's unflushed data."""
        ...

    @property
    def unchanged(self) -> bool:
        """Whether the contents are as this client last knew them, so cached pages may be kept."""
        ...

    def must_be_usable(self) -> None:
        """Raise Failure if the handle cannot be used any more."""
        ...

    async def read(self, offset: int, length_bytes: int) -> bytes | memoryview:
        """Read bytes. The result is shorter than asked for only at the end of the file."""
        ...

    def read_at_once(self, offset: int, length_bytes: int) -> Buffer | None:
        """A fast path for `read`. None: `read` has to be called."""
        ...

    def settled(self) -> SettledFile | None:
        """The file as lanes (`fuse.lanes`) read it; None if they may not."""

    def write_at_once(
        self, offset: int, data: Buffer, caller: Credentials | None = None, appends: bool = False
    ) -> bool:
        """A fast path for `write`, or for `append` at the end. False: that has to be called."""
        ...

    def write_run(self, run: Run, caller: Credentials) -> bool:
        """Let `run` answer writes, and take their data. False: it was not called."""
        ...

    async def write(self, offset: int, data: Buffer, caller: Credentials | None = None) -> None:
        """Write on behalf of the caller; None stands for the user who opened the file.

        The same holds for the following methods.
        """
        ...

    async def append(self, data: Buffer, caller: Credentials | None = None) -> int:
        """Write at the end of the file, wherever that is. Returns the offset."""
        ...

    async def clear(
        self,
        offset: int,
        length_bytes: int,
        clearing: Clearing,
        caller: Credentials | None = None,
        *,
        grows: bool = False,
    ) -> None:
        """Punch a hole, write zeros, or reserve space."""
        ...

    async def clone(
        self,
        source: Any,
        source_offset: int,
        offset: int,
        length_bytes: int,
        caller: Credentials | None = None,
        *,
        least_bytes: int,
    ) -> int | None:
        """Share a part of another file of this backend, without copying data.

        Returns the number of bytes. None: the data has to be copied, or there is less of it than
        `least_bytes`.
        """
        ...

    async def seek(self, offset: int, whence: int) -> int:
        """The offset of the next data or hole."""
        ...

    async def leave(self) -> None:
        """A program has closed a descriptor.

        Report errors so far, and let others see what was written.
        """
        ...

    async def flush(self) -> None:
        """Bring all data to all replicas, and the size to the masters."""
        ...

    async def sync(self, *, only_data: bool = False) -> None:
        """Flush, and make the file durable. With `only_data` its times may not be durable yet."""
        ...

    async def close(self) -> None:
        """Flush and close the handle. It is closed even if the flush fails."""
        ...


class Locking(Protocol):
    """File locks. `dfs.client.locks.FileLocking` describes the methods."""

    up_to_date: Callable[[], Awaitable[None]]
    publish: Callable[[], Awaitable[None]] | None
    admit: Callable[[Credentials], None] | None

    def forfeited(self) -> Collection[tuple[int, LockKind, int]]: ...

    def held(self, inode: int) -> tuple[Lock, ...]: ...

    def take_at_once(self, inode: int, lock: Lock) -> bool: ...

    async def take(self, inode: int, lock: Lock, *, waits: bool) -> None: ...

    async def find(self, inode: int, lock: Lock) -> Lock | None: ...

    def drop(
        self, inode: int, kind: LockKind, owner: int, start: int = 0, end: int = ENDLESS
    ) -> Callable[[], Awaitable[None]] | None: ...


class AccessTimes(Protocol):
    """Notes when files were read: `dfs.client.access_times`."""

    policy: Policy
    of_directories: bool  # whether access times of directories are noted, too

    def note(self, inode: int) -> None: ...

    def is_now(self, *times_ns: int | None) -> bool: ...


class Backend(Protocol):
    """A file system by inode numbers."""

    @property
    def locking(self) -> Locking: ...

    @property
    def access_times(self) -> AccessTimes: ...

    def now_ns(self) -> int:
        """The time that changes get."""
        ...

    def known_name(self, directory: int, name: bytes) -> int | None:
        """The inode that the name leads to; 0 if it does not exist; None if that is not cached."""
        ...

    def known_attributes(self, inode: int) -> Attributes | None:
        """The result of `attributes` if it is known without waiting, else None."""
        ...

    def is_plain(self, directory: int, name: bytes) -> bool:
        """Whether the name is known to be free, or the only name of a plain inode.

        A plain inode has no storage class, flags or extended attributes.
        """
        ...

    def known_xattr(self, inode: int, name: bytes) -> bytes | None:
        """An extended attribute as root reads it; b"" if there is none; None if not known."""
        ...

    def known_row(self, inode: int) -> Attributes | None:
        """Like `known_attributes`, but without unflushed data, which is faster."""
        ...

    async def lookup(self, parent: int, name: bytes) -> Attributes: ...

    async def attributes(self, inode: int) -> Attributes:
        """The attributes as they are now, including this client's unflushed data."""
        ...

    def trust_s(self, inode: int) -> float:
        """For how many seconds the inode's attributes may be cached; 0 for not at all."""
        ...

    def trust_name_s(self, directory: int, name: bytes) -> float:
        """For how many seconds it may be cached where the name leads, or that it does not exist."""
        ...

    def trust_entry_s(self, directory: int, name: bytes, inode: int) -> tuple[float, float]:
        """Both: for how many seconds the name, and the attributes of its inode, may be cached."""
        ...

    def entered(self, parent: int, name: bytes) -> None:
        """A program has looked this directory up, and will probably look at its contents next."""
        ...

    async def read_directory(self, inode: int, after_cookie: int, limit: int) -> DirectoryPage:
        """Entries with their current attributes, including unflushed data."""
        ...

    async def read_link(self, inode: int) -> bytes: ...

    async def get_xattr(self, inode: int, name: bytes, caller: Credentials) -> bytes: ...

    async def list_xattrs(self, inode: int, caller: Credentials) -> tuple[bytes, ...]: ...

    async def stat_fs(self, inode: int = 0) -> FsInfo:
        """The figures of the file system, or of the quota that the inode is under."""
        ...

    async def unless_silent[T](self, ask: Callable[[], Awaitable[T]], last: T | None) -> T:
        """The result of `ask`.

        While the cluster does not answer, this is `last`, if there is one.
        """
        ...

    async def perform(self, operation: Operation) -> Answer: ...

    async def set_attributes(self, operation: SetAttributes) -> Attributes: ...

    async def open_file(self, inode: int, caller: Credentials, *, write: bool) -> BackendFile: ...

    async def create_file(self, operation: Create) -> BackendFile: ...

    def is_open(self, inode: int) -> bool: ...

    async def commit(self, inode: int = 0) -> None:
        """Make this client's changes of names and attributes durable: all, or the inode's."""
        ...

    async def commit_all(self) -> None:
        """Return when all data so far is on its replicas, and all changes are committed.

        A size that fsync has deferred may stay so. Others still see it: this client commits it
        when they ask for the file, and the leader recovers it if this client is silent.
        """
        ...

    async def sync_all(self) -> None:
        """Make everything durable that was written through this client."""
        ...

    def unwritten(self) -> str:
        """Describes in words what would be lost if this client ended now; "" for nothing."""
        ...

    def give_up(self) -> None:
        """Stop trying to write data that is not written yet. It is lost when this client ends."""
        ...


async def found_at(backend: Backend, directory: int, name: bytes) -> Attributes | None:
    """Return what has a name. After the kernel's lookup this seldom needs a request."""
    inode = backend.known_name(directory, name)
    if inode == 0:
        return None
    if inode and (found := backend.known_row(inode)):
        return found
    with ignoring(errno.ENOENT):
        return await backend.lookup(directory, name)
    return None


async def abandon(file: BackendFile) -> None:
    """Close a file of which the kernel will not get a handle."""
    with trio.CancelScope(shield=True):
        await file.close()
