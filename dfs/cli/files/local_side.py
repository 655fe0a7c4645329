"""The local end of a copy. All work that may wait for a disk runs in a worker thread.

This includes all access by path. A path may lead to a mount of the same cluster, which may need a
lease of this process. So this process must be able to give back leases meanwhile.
"""

from __future__ import annotations

import contextlib
import errno
import json
import os
import posixpath
import shutil
import stat
import sys
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager
from functools import partial
from typing import TYPE_CHECKING

import trio

from dfs.cli.files.local_metadata import (
    HAS_XATTRS,
    apply_permissions,
    read_xattrs,
    set_xattr,
)
from dfs.cli.files.streams import (
    BINARY,
    NONBLOCK,
    StreamSource,
    StreamTarget,
    descriptor_at,
    open_target,
    write_all,
)
from dfs.library.holes import Holes
from dfs.library.sides import (
    CLUSTER,
    Node,
    Source,
    Target,
    handed_on,
    temporary_name,
    unless_refused,
)
from dfs.rules.namespace.copies import Policy

if TYPE_CHECKING:
    from dfs.library.cluster_side import ClusterSide
    from dfs.runtime import Buffer, Env

TOKEN_BYTES = 8
STAT_BLOCK_BYTES = 512
MOUNT = "system.dfs.mount"  # an attribute that only mounts have: see `fuse/handlers/xattrs.py`
ACL, CAPABILITY = "system.posix_acl_access", "security.capability"  # a write removes the latter


class LocalSide:
    """Local files as a `sides.Side`. It recognizes mounts of the cluster with that name.

    `other` is that cluster's side, which knows what a mount does not show.
    """

    def __init__(self, env: Env, cluster: str = "", other: ClusterSide | None = None) -> None:
        self._env, self._cluster, self._other = env, cluster, other
        self._mounts: dict[int, bool] = {}  # by device: whether it is a mount of that cluster

    async def find(self, path: bytes, *, follow: bool = True) -> Node | None:
        return await self._env.run_blocking(lambda: self._find(path, follow))

    def _find(self, path: bytes, follow: bool) -> Node | None:
        try:
            status = os.stat(path, follow_symlinks=follow or path.endswith(b"/"))
        except FileNotFoundError:
            return None
        return self._node(path, status)

    async def lies_within(self, path: bytes, directory: Node) -> bool:
        def is_within() -> bool:
            return any(node.identity == directory.identity for node in self._upwards(path))

        return await self._env.run_blocking(is_within)

    def _upwards(self, path: bytes) -> Iterator[Node]:
        """Yield the path itself, as far as it exists, and all directories above it."""
        at, below = os.path.realpath(path), b""
        while at != below:
            with contextlib.suppress(FileNotFoundError):
                yield self._node(at, os.stat(at))
            at, below = os.path.dirname(at), at

    async def entries(
        self, directory: Node, report: Callable[[OSError], None]
    ) -> AsyncIterator[Node]:
        names = await self._env.run_blocking(lambda: sorted(os.listdir(directory.path)))
        for name in names:
            path = posixpath.join(directory.path, name)
            try:
                status = await self._env.run_blocking(partial(os.lstat, path))
            except OSError as error:  # removed meanwhile, or the mount of a dead process
                report(error)
                continue
            node = self._node(path, status)
            if node.is_directory and node.is_in_cluster and not directory.is_in_cluster:
                report(OSError(errno.EINVAL, "a mount of this cluster is not copied into it", path))
                continue
            yield node

    def _node(self, path: bytes, status: os.stat_result) -> Node:
        device = status.st_dev
        if device not in self._mounts:
            is_link = stat.S_ISLNK(status.st_mode)
            found = _cluster_at(path, follow=not is_link)
            self._mounts[device] = bool(found) and found == self._cluster
        return _node(path, status, CLUSTER if self._mounts[device] else device)

    async def xattrs(self, node: Node, policy: Policy) -> Mapping[bytes, bytes]:
        return await self._env.run_blocking(lambda: read_xattrs(node, policy))

    async def open(self, node: Node) -> Source:
        if self._other is not None:
            await self._other.must_be_plain(node)
        return await self._env.run_blocking(lambda: self._open(node))

    def _open(self, node: Node) -> Source:
        # On Linux a fifo is waited for when it is read.
        flags = os.O_RDONLY | BINARY | (NONBLOCK if sys.platform == "linux" else 0)
        descriptor = os.open(node.path, flags)
        if stat.S_ISREG(os.fstat(descriptor).st_mode):
            return LocalSource(self._env, descriptor)
        return StreamSource(self._env, descriptor)

    async def read_link(self, node: Node) -> bytes:
        return await self._env.run_blocking(lambda: os.readlink(node.path))

    async def create(self, path: bytes, permissions: int, size_bytes: int | None = 0) -> Target:
        descriptor = await self._env.run_blocking(lambda: descriptor_at(path))
        if descriptor is not None:
            return StreamTarget(self._env, os.dup(descriptor))
        old = await self.find(path)
        if old is not None and not stat.S_ISREG(old.mode):
            return await open_target(self._env, path)
        if old is not None:
            permissions = 0o600  # until it has the old file's owner and group
        return await self._env.run_blocking(lambda: self._begin(path, permissions, old))

    def _begin(self, path: bytes, permissions: int, old: Node | None) -> LocalTarget:
        path = _place(path, old)
        temporary = self._beside(path)
        flags = os.O_WRONLY | os.O_CREAT | os.O_EXCL | BINARY
        try:
            descriptor = os.open(temporary, flags, permissions & 0o777)
        except OSError as error:
            # The error must not name the temporary file, which the user does not know.
            raise OSError(error.errno, error.strerror, path) from None
        return LocalTarget(self._env, descriptor, (temporary, path), old)

    def _beside(self, path: bytes) -> bytes:
        """Return a temporary path in the same directory."""
        directory = os.path.dirname(path.rstrip(b"/"))
        found = self._find(directory or b".", True)
        if self._other is not None and found is not None and found.is_in_cluster:
            return posixpath.join(directory, self._other.temporary_name())
        return posixpath.join(directory, temporary_name(self._env.random.token(TOKEN_BYTES)))

    @asynccontextmanager
    async def new_tree(self, path: bytes) -> AsyncIterator[bytes]:
        if await self.find(path.rstrip(b"/"), follow=False) is not None:  # a symlink to nothing
            raise OSError(errno.EEXIST, os.strerror(errno.EEXIST), path)
        temporary = await self._env.run_blocking(lambda: self._beside(path))

        def show() -> None:
            try:
                os.rename(temporary, path)
            except FileNotFoundError:
                return  # it could not be made, which is reported already
            except OSError as error:
                raise OSError(error.errno, error.strerror, path) from None

        try:
            yield temporary
            await self._env.run_blocking(show)
        except BaseException:
            with trio.CancelScope(shield=True):
                await self._env.run_blocking(lambda: shutil.rmtree(temporary, ignore_errors=True))
            raise

    async def make_directory(self, path: bytes, permissions: int) -> None:
        await self._env.run_blocking(lambda: os.mkdir(path, permissions))

    async def protect(self, path: bytes, like: Node, *, keeps_key: bool) -> None:
        for name, value in like.xattrs.items():
            await self._env.run_blocking(partial(set_xattr, path, name, value, original=like.path))

    async def make_link(self, path: bytes, file: Node) -> None:
        await self._env.run_blocking(lambda: os.link(file.path, path))

    async def make_symlink(self, path: bytes, target: bytes) -> None:
        def make() -> None:
            _remove_unless_directory(path)
            os.symlink(target, path)

        await self._env.run_blocking(make)

    async def make_special(self, path: bytes, node: Node) -> None:
        def make() -> None:
            if not hasattr(os, "mknod"):
                raise OSError(errno.ENOTSUP, "this system has no special files", path)
            _remove_unless_directory(path)
            os.mknod(path, node.mode, node.rdev)

        await self._env.run_blocking(make)

    async def take_over(self, path: bytes, like: Node) -> None:
        await self._env.run_blocking(lambda: take_over(path, like))


class LocalSource:
    """A local regular file that is being read."""

    def __init__(self, env: Env, descriptor: int) -> None:
        self._env, self._descriptor = env, descriptor
        status = os.fstat(descriptor)
        has_holes = hasattr(os, "SEEK_DATA")
        allocated_bytes = status.st_blocks * STAT_BLOCK_BYTES if has_holes else status.st_size
        self._holes = Holes(self._seek, status.st_size, allocated_bytes)
        self._offset = 0

    async def read(self, length_bytes: int) -> Buffer:
        length, at = self._holes.before(self._offset, length_bytes), self._offset
        data = await self._env.run_blocking(lambda: self._read(length, at))
        self._offset += len(data)
        return data

    def _read(self, length_bytes: int, offset: int) -> bytes:
        os.lseek(self._descriptor, offset, os.SEEK_SET)
        return os.read(self._descriptor, length_bytes)

    async def skip_hole(self) -> int:
        hole = await self._holes.at(self._offset)
        self._offset += hole
        return hole

    async def _seek(self, offset: int, whence: int) -> int:
        return await self._env.run_blocking(lambda: self._find(offset, whence))

    def _find(self, offset: int, whence: int) -> int:
        try:
            return os.lseek(self._descriptor, offset, whence)
        except OSError as error:
            if error.errno != errno.ENXIO:
                raise
            return max(offset, os.fstat(self._descriptor).st_size)

    async def close(self) -> None:
        with trio.CancelScope(shield=True):
            await self._env.run_blocking(lambda: os.close(self._descriptor))


class LocalTarget:
    """A local file that is being written under a temporary name."""

    def __init__(
        self, env: Env, descriptor: int, paths: tuple[bytes, bytes], old: Node | None
    ) -> None:
        self._env, self._descriptor = env, descriptor
        self._temporary, self._path = paths
        self._old = old
        self._hole_bytes = 0  # at the end

    async def write(self, data: Buffer) -> None:
        self._hole_bytes = 0
        try:
            await self._env.run_blocking(lambda: write_all(self._descriptor, data))
        except OSError as error:  # a full local disk is no error of the cluster
            raise OSError(error.errno, error.strerror, self._path) from None

    async def skip(self, length_bytes: int) -> None:
        self._hole_bytes += length_bytes
        os.lseek(self._descriptor, length_bytes, os.SEEK_CUR)

    async def commit(self, like: Node | None, *, sync: bool) -> None:
        await self._env.run_blocking(lambda: self._commit(like, sync))

    def _commit(self, like: Node | None, sync: bool) -> None:
        if self._hole_bytes:
            os.ftruncate(self._descriptor, os.lseek(self._descriptor, 0, os.SEEK_CUR))
        if self._old is not None and not _give(self._temporary, self._old):
            self._overwrite(sync)
            return
        if self._old is not None:
            _inherit(self._temporary, self._old, access=like is None)
        if like is not None:
            take_over(self._temporary, like)
        if sync:
            os.fsync(self._descriptor)
        os.close(self._descriptor)
        self._descriptor = -1
        os.replace(self._temporary, self._path)
        if sync and hasattr(os, "O_DIRECTORY"):
            _sync_directory(os.path.dirname(self._path) or b".")

    def _overwrite(self, sync: bool) -> None:
        """Copy the whole new file into the old one. Only so does it keep another owner."""
        with open(self._temporary, "rb") as new, open(self._path, "r+b") as old:
            shutil.copyfileobj(new, old)
            old.truncate()
            if sync:
                os.fsync(old.fileno())
        self._discard()

    async def discard(self) -> None:
        await self._env.run_blocking(self._discard)

    def _discard(self) -> None:
        if self._descriptor >= 0:
            os.close(self._descriptor)
            self._descriptor = -1
        with contextlib.suppress(FileNotFoundError):
            os.unlink(self._temporary)


def _place(path: bytes, old: Node | None) -> bytes:
    """Return where the file for this path has to be written. Raises OSError."""
    if old is not None:
        if not os.access(path, os.W_OK, effective_ids=os.access in os.supports_effective_ids):
            raise OSError(errno.EACCES, os.strerror(errno.EACCES), path)
        return os.path.realpath(path)
    if os.path.islink(path):
        raise OSError(errno.ENOENT, "a symlink to nothing is not written through", path)
    return path


def take_over(path: bytes, like: Node) -> None:
    """Set owner, permissions, `xattrs` and times to those of `like`.

    Without the right to chown, the owner stays.
    """
    apply_permissions(path, like)
    follows = os.utime not in os.supports_follow_symlinks
    if not (follows and stat.S_ISLNK(like.mode)):
        os.utime(path, ns=(like.atime_ns, like.mtime_ns), follow_symlinks=follows)


def _give(path: bytes, old: Node) -> bool:
    """Give a file the owner and group of another. Returns False if that is not permitted."""
    try:
        if hasattr(os, "chown"):
            os.chown(path, old.uid, old.gid)
    except PermissionError:
        return False
    return True


def _inherit(path: bytes, old: Node, *, access: bool) -> None:
    """Copy the extended attributes of the replaced file, with `access` also its ACL."""
    names = _xattrs(old.path)
    for name in names:
        if name != CAPABILITY and (access or name != ACL):
            with unless_refused():
                os.setxattr(path, name, os.getxattr(old.path, name))
    if access:
        # The directory's default ACL may have given it one.
        if ACL not in names and HAS_XATTRS:
            with unless_refused():
                os.removexattr(path, ACL)
        apply_permissions(path, handed_on(old, os.geteuid() if hasattr(os, "geteuid") else -1))


def _xattrs(path: bytes) -> list[str]:
    with unless_refused():
        return os.listxattr(path) if HAS_XATTRS else []
    return []


def _cluster_at(path: bytes, *, follow: bool) -> str:
    """Return the name of the cluster whose mount has the path, or ""."""
    if not HAS_XATTRS:
        return ""
    try:
        about = json.loads(os.getxattr(path, MOUNT, follow_symlinks=follow))
    except OSError:
        return ""
    return str(about["cluster"])


def _node(path: bytes, status: os.stat_result, device: int) -> Node:
    return Node(
        path=path,
        mode=status.st_mode,
        uid=status.st_uid,
        gid=status.st_gid,
        rdev=getattr(status, "st_rdev", 0),
        size_bytes=status.st_size,
        atime_ns=status.st_atime_ns,
        mtime_ns=status.st_mtime_ns,
        identity=(device, status.st_ino),
        nlink=status.st_nlink,
    )


def _remove_unless_directory(path: bytes) -> None:
    try:
        os.unlink(path)
    except FileNotFoundError:
        pass
    except IsADirectoryError:
        raise OSError(errno.EEXIST, os.strerror(errno.EEXIST), path) from None


def _sync_directory(path: bytes) -> None:
    descriptor = os.open(path, os.O_RDONLY | os.O_DIRECTORY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)
