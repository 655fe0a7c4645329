"""The common interface of the two ends of a copy: local files and files of the cluster.

`transfer` copies between two objects of the type `Side`. Invariant of `create`: a new file does not
have its name until `Target.commit`. So nobody sees an incomplete file. `discard` removes it. If the
new file replaces another one, it takes over that file's other properties, as if the old file had
been written to. But other hard links keep the old data.
"""

from __future__ import annotations

import dataclasses
import errno
import stat
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import AbstractAsyncContextManager, contextmanager
from dataclasses import dataclass
from typing import TYPE_CHECKING, Protocol

from dfs.errors import Failure
from dfs.rules.namespace.copies import Metadata, Policy

if TYPE_CHECKING:
    from dfs.runtime import Buffer

TEMPORARY_PREFIX = b".dfs-"
TEMPORARY_SUFFIX = b".part"
CLUSTER = 0  # no device of this machine has that number
_UNKEPT = (errno.EPERM, errno.EACCES, errno.ENODATA, errno.ENOTSUP, errno.ENOENT)


@dataclass(frozen=True)
class Node:
    """A file of either side. Symlinks are followed only on request. Times in nanoseconds."""

    path: bytes
    mode: int
    uid: int
    gid: int
    rdev: int
    size_bytes: int
    atime_ns: int
    mtime_ns: int
    identity: tuple[int, int]  # (device or CLUSTER, inode): equal for the same file
    nlink: int = 1
    # Those that its copy shall get: see `Side.xattrs`.
    xattrs: Mapping[bytes, bytes] = dataclasses.field(default_factory=dict, compare=False)

    @property
    def metadata(self) -> Metadata:
        return Metadata(self.mode, self.uid, self.gid, self.atime_ns, self.mtime_ns, self.xattrs)

    @property
    def is_directory(self) -> bool:
        return stat.S_ISDIR(self.mode)

    @property
    def is_in_cluster(self) -> bool:
        """Whether the file is in the cluster, also when it is seen through a local mount."""
        return self.identity[0] == CLUSTER

    @property
    def permissions(self) -> int:
        return stat.S_IMODE(self.mode)


def handed_on(old: Node, uid: int) -> Node:
    """Return the properties for the file that replaces `old`. Only root keeps setuid and setgid."""
    lost = 0 if uid == 0 else stat.S_ISUID | stat.S_ISGID
    return dataclasses.replace(old, mode=old.mode & ~lost)


@contextmanager
def unless_refused() -> Iterator[None]:
    """Ignore errors while properties are copied that this user or file system cannot keep.

    Also ignore that the old file has been replaced meanwhile. The data is more important.
    """
    try:
        yield
    except (Failure, OSError) as error:
        if error.errno not in _UNKEPT:
            raise


class Source(Protocol):
    """A file that is being read from its start."""

    async def read(self, length_bytes: int) -> Buffer:
        """Return the next bytes, or none at the end. They are valid until the next call."""
        ...

    async def skip_hole(self) -> int:
        """Skip a hole that begins here, and return its length.

        Without this call, zeros are read.
        """
        ...

    async def close(self) -> None: ...


class Target(Protocol):
    """A file that is being written and is not visible under its name yet."""

    async def write(self, data: Buffer) -> None: ...

    async def skip(self, length_bytes: int) -> None:
        """Leave a hole."""
        ...

    async def commit(self, like: Node | None, *, sync: bool) -> None:
        """Give the file its final name.

        Before that it gets the metadata of `like`.
        """
        ...

    async def discard(self) -> None:
        """Delete the written data."""
        ...


class Side(Protocol):
    """One end of a copy. All methods raise Failure or OSError with the path."""

    async def find(self, path: bytes, *, follow: bool = True) -> Node | None:
        """Return the file at the path, or None."""
        ...

    async def lies_within(self, path: bytes, directory: Node) -> bool:
        """Whether the path is in the directory, at any depth. The path may not exist yet.

        The directory may belong to the other side.
        """
        ...

    def entries(self, directory: Node, report: Callable[[OSError], None]) -> AsyncIterator[Node]:
        """Yield the directory's entries. Errors about entries go to `report`."""
        ...

    async def xattrs(self, node: Node, policy: Policy) -> Mapping[bytes, bytes]:
        """Return the extended attributes that the policy keeps, as `Metadata` has them."""
        ...

    async def open(self, node: Node) -> Source: ...

    async def read_link(self, node: Node) -> bytes: ...

    async def create(self, path: bytes, permissions: int, size_bytes: int | None = 0) -> Target:
        """Begin a regular file. A new file gets `permissions`, reduced by the umask.

        `size_bytes` is the expected size; None if it is not known.

        An existing symlink is followed, unless its target is missing. Other special files are not
        replaced: local ones are written to, and those of the cluster are refused.
        """
        ...

    def new_tree(self, path: bytes) -> AbstractAsyncContextManager[bytes]:
        """A context with a temporary path for a directory that does not exist yet.

        At the end the directory is renamed to `path`. After an exception it is removed.
        """
        ...

    async def make_directory(self, path: bytes, permissions: int) -> None: ...

    async def protect(self, path: bytes, like: Node, *, keeps_key: bool) -> None:
        """Give an empty directory the `xattrs` of `like`, which are marks.

        `keeps_key`: `like` is of this side, and a key of its own comes along.
        """
        ...

    async def make_link(self, path: bytes, file: Node) -> None:
        """Give a file of this side another name. It replaces nothing."""
        ...

    async def make_symlink(self, path: bytes, target: bytes) -> None: ...

    async def make_special(self, path: bytes, node: Node) -> None:
        """Create a fifo, socket or device like `node`."""
        ...

    async def take_over(self, path: bytes, like: Node) -> None:
        """Set owner (if allowed), permissions, `xattrs` and times to those of `like`.

        Never follows a symlink.
        """
        ...


def temporary_name(token: bytes) -> bytes:
    """Return a hidden name that shows its origin."""
    return TEMPORARY_PREFIX + token.hex().encode() + TEMPORARY_SUFFIX
