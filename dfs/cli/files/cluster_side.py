"""The cluster's end of a copy, based on the client library."""

from __future__ import annotations

import errno
import stat
from collections.abc import AsyncIterator, Callable
from typing import TYPE_CHECKING

import msgspec

from dfs.cli import output
from dfs.cli.files.holes import Holes
from dfs.cli.files.sides import (
    CLUSTER,
    Node,
    Source,
    Target,
    handed_on,
    temporary_name,
    unless_refused,
)
from dfs.cli.target import Session
from dfs.client.tree import Place, join, naming, require
from dfs.errors import Code, Failure, os_failure, quoted
from dfs.layout import FILE_MAX_BYTES
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import (
    Create,
    MakeDirectory,
    MakeNode,
    MakeSymlink,
    RemoveXattr,
    Rename,
    RenameFlags,
    SetAttributes,
    SetXattr,
    Unlink,
)
from dfs.namespace.acls import ACCESS
from dfs.namespace.history import is_listing
from dfs.namespace.permissions import READ, WRITE
from dfs.runtime import Buffer

if TYPE_CHECKING:
    from dfs.client import OpenFile

TOKEN_BYTES = 8
CAPABILITY = b"security.capability"  # a write removes it from a program
S3_RECORD = b"trusted.s3"  # S3's data about an object: see `dfs.s3.record`


class ClusterSide:
    """The cluster's files as a `sides.Side`."""

    def __init__(self, session: Session) -> None:
        self._session = session
        self._client, self._tree = session.client, session.tree

    async def find(self, path: bytes, *, follow: bool = True) -> Node | None:
        found = await self._tree.find_or_none(path, follow=follow)
        return None if found is None else node_of(path, found)

    async def lies_within(self, path: bytes, directory: Node) -> bool:
        if not directory.is_in_cluster:
            return False
        found = await self._tree.find_or_none(path)
        is_directory = found is not None and stat.S_ISDIR(found.mode)
        at = found.inode if found and is_directory else (await self._tree.place(path)).parent
        return await self._tree.is_within(at, directory.identity[1])

    async def entries(
        self, directory: Node, tell: Callable[[OSError], None]
    ) -> AsyncIterator[Node]:
        attributes = await self._tree.find(directory.path)
        async for entry in self._tree.entries(attributes, directory.path):
            yield node_of(join(directory.path, entry.name), entry.attributes)

    async def open(self, node: Node) -> ClusterSource:
        inode = node.identity[1]
        _must_be_regular(node.mode, node.path)
        with naming(node.path):
            require(await self._client.attributes(inode), self._session.caller, READ, node.path)
            file = await self._client.open_file(inode, self._session.caller, write=False)
        return ClusterSource(self._session, file, node.path)

    async def read_link(self, node: Node) -> bytes:
        with naming(node.path):
            return await self._client.read_link(node.identity[1])

    async def create(self, path: bytes, permissions: int) -> ClusterTarget:
        old = await self._tree.find_or_none(path)
        if old is None or is_listing(old.inode):
            old, place = None, await self._new_place(path)
        else:
            _must_be_regular(old.mode, path)
            require(old, self._session.caller, WRITE, path)
            place, permissions = await self._tree.end(path), old.mode
        mode, umask = permissions & 0o777, self._session.umask
        name = temporary_name(self._session.env.random.token(TOKEN_BYTES))
        with naming(path):
            file = await self._client.create_file(
                Create(place.parent, name, mode, True, self._session.caller, umask)
            )
        return ClusterTarget(self._session, file, (Place(place.parent, name, path), place), old)

    async def _new_place(self, path: bytes) -> Place:
        place = await self._tree.place(path)
        if path.endswith(b"/"):
            raise os_failure(errno.EISDIR, quoted(path))
        if await self._tree.at(place) is not None:
            text = f"{quoted(path)}: a symlink to nothing is not written through"
            raise Failure(Code.ERRNO, text, errno=errno.ENOENT)
        return place

    async def make_directory(self, path: bytes, permissions: int) -> None:
        place = await self._tree.place(path)
        session = self._session
        with naming(path):
            await self._client.perform(
                MakeDirectory(place.parent, place.name, permissions, session.caller, session.umask)
            )

    async def make_symlink(self, path: bytes, target: bytes) -> None:
        place = await self._tree.place(path)
        await self._clear(place)
        with naming(path):
            await self._client.perform(
                MakeSymlink(place.parent, place.name, target, self._session.caller)
            )

    async def make_special(self, path: bytes, node: Node) -> None:
        place = await self._tree.place(path)
        await self._clear(place)
        caller, umask = self._session.caller, self._session.umask
        with naming(path):
            await self._client.perform(
                MakeNode(place.parent, place.name, node.mode, node.rdev, caller, umask)
            )

    async def take_over(self, path: bytes, like: Node) -> None:
        attributes = await self._tree.find(path, follow=False)
        await take_over(self._session, attributes.inode, like, path)

    async def _clear(self, place: Place) -> None:
        """Remove the old entry where a symlink or special file will be. EEXIST for a directory."""
        found = await self._tree.at(place)
        if found is None:
            return
        if stat.S_ISDIR(found.mode):
            raise os_failure(errno.EEXIST, quoted(place.path))
        with naming(place.path):
            await self._client.perform(Unlink(place.parent, place.name, self._session.caller))


class ClusterSource:
    """A file of the cluster that is being read from its start."""

    def __init__(self, session: Session, file: OpenFile, path: bytes) -> None:
        self.file, self._path = file, path
        self.offset = 0
        self._client = session.client
        found = file.attributes
        self._holes = Holes(self._seek, found.size_bytes, found.allocated_bytes)

    async def read(self, length_bytes: int) -> Buffer:
        with naming(self._path):
            length = self._holes.before(self.offset, length_bytes)
            data = await self.file.read(self.offset, length)
        self.offset += len(data)
        return data

    async def skip_hole(self) -> int:
        with naming(self._path):
            hole = await self._holes.at(self.offset)
        self.offset += hole
        return hole

    async def _seek(self, offset: int, whence: int) -> int:
        try:
            return await self.file.seek(offset, whence)
        except Failure as error:
            if error.errno != errno.ENXIO:
                raise
            return max(offset, (await self._client.attributes(self.file.inode)).size_bytes)

    async def close(self) -> None:
        with naming(self._path):
            await self.file.close()


class ClusterTarget:
    """A file of the cluster that is being written under a temporary name."""

    def __init__(
        self, session: Session, file: OpenFile, places: tuple[Place, Place], old: Attributes | None
    ) -> None:
        self._session, self._file = session, file
        self._temporary, self._final = places
        self._old = old
        self._offset = 0
        self._hole_bytes = 0  # at the end
        self._closed = False
        self._sealed = b""  # S3's data about the source, if that is encrypted

    async def write(self, data: Buffer) -> None:
        with naming(self._final.path):
            await self._file.write(self._offset, data)
        self._offset += len(memoryview(data))
        self._hole_bytes = 0

    async def skip(self, length_bytes: int) -> None:
        self._offset += length_bytes
        self._hole_bytes += length_bytes

    async def share(self, source: ClusterSource) -> int:
        """Share the source's chunks. Both files then continue after the shared part."""
        with naming(self._final.path):
            while done := await self._file.clone(
                source.file, source.offset, self._offset, FILE_MAX_BYTES
            ):
                source.offset += done
                self._offset += done
        return self._offset

    async def know(self, source: ClusterSource) -> None:
        """Read S3's data about the source. Without it, an encrypted object could not be read."""
        with unless_refused():
            record = await self._session.client.get_xattr(source.file.inode, S3_RECORD, ROOT)
            self._sealed = record if b'"sealed"' in record else b""

    async def commit(self, like: Node | None, *, sync: bool) -> None:
        with naming(self._final.path):
            if self._hole_bytes:
                await self._end_with_hole()
            await (self._file.sync() if sync else self._file.flush())
            self._closed = True
            await self._file.close()
            if self._old is not None:
                await inherit(self._session, self._file.attributes, self._old, access=like is None)
            if self._sealed:
                await self._tell_how_sealed()
            if like is not None:
                await take_over(self._session, self._file.inode, like, self._final.path)
            await self._session.client.perform(self._rename())

    async def _tell_how_sealed(self) -> None:
        from dfs.s3.record import with_bytes_of  # only few copies need this module

        client, inode, own = self._session.client, self._file.inode, b""
        with unless_refused():
            own = await client.get_xattr(inode, S3_RECORD, ROOT)
        told = with_bytes_of(own, self._sealed)
        if told != own:
            await client.perform(SetXattr(inode, S3_RECORD, told, 0, ROOT))

    async def _end_with_hole(self) -> None:
        await self._session.client.set_attributes(
            SetAttributes(
                self._file.inode,
                self._session.caller,
                size_bytes=self._offset,
                through_handle=True,
            )
        )

    async def discard(self) -> None:
        place = self._temporary
        try:
            if not self._closed:
                self._closed = True
                await self._file.close()
        finally:
            await _unlink_quietly(self._session, place)

    def _rename(self) -> Rename:
        old, new = self._temporary, self._final
        flags = int(RenameFlags.NONE)
        return Rename(
            old.parent, old.name, new.parent, new.name, flags, caller=self._session.caller
        )


async def clone(source: Source, target: Target, *, shares: bool = True) -> int:
    """Let the target share the source's chunks as far as possible: see `OpenFile.clone`."""
    if not isinstance(source, ClusterSource) or not isinstance(target, ClusterTarget):
        return 0
    await target.know(source)
    return await target.share(source) if shares else 0


async def _unlink_quietly(session: Session, place: Place) -> None:
    try:
        await session.client.perform(Unlink(place.parent, place.name, session.caller))
    except Failure as error:
        if error.errno != errno.ENOENT:
            raise


async def take_over(session: Session, inode: int, like: Node, path: bytes) -> None:
    """Set owner (if allowed), permissions and times to those of `like`."""
    times = SetAttributes(inode, session.caller, atime_ns=like.atime_ns, mtime_ns=like.mtime_ns)
    with naming(path):
        await _own(session, like, times)


async def _own(session: Session, like: Node, change: SetAttributes) -> None:
    """Make the change, with the owner and permissions of `like` as far as allowed."""
    mode = None if stat.S_ISLNK(like.mode) else like.permissions
    whole = msgspec.structs.replace(change, uid=like.uid, gid=like.gid, mode=mode)
    try:
        await session.client.set_attributes(whole)
    except Failure as error:
        if error.errno != errno.EPERM:
            raise
        # Setuid and setgid must not apply for another owner.
        mode = None if mode is None else mode & 0o777
        await session.client.set_attributes(msgspec.structs.replace(change, mode=mode))


async def inherit(session: Session, new: Attributes, old: Attributes, *, access: bool) -> None:
    """Copy the extended attributes of the replaced file, with `access` also its ACL."""
    client, caller = session.client, session.caller
    with unless_refused():
        for name in await client.list_xattrs(old.inode, caller):
            if name != CAPABILITY and (access or name != ACCESS):
                with unless_refused():
                    value = await client.get_xattr(old.inode, name, caller)
                    await client.perform(SetXattr(new.inode, name, value, 0, caller))
    if not access:
        return
    if new.acl and not old.acl:  # it comes from the directory's default ACL
        with unless_refused():
            await client.perform(RemoveXattr(new.inode, ACCESS, caller))
    like = handed_on(node_of(b"", old), caller.uid)
    await _own(session, like, SetAttributes(new.inode, caller))


def _must_be_regular(mode: int, path: bytes) -> None:
    """Refuse fifos, sockets and devices of the cluster, which work only on mounts."""
    if stat.S_ISDIR(mode):
        raise os_failure(errno.EISDIR, quoted(path))
    if not stat.S_ISREG(mode):
        text = f"{quoted(path)} is a {output.kind(mode)}, not a regular file"
        raise Failure(Code.ERRNO, text, errno=errno.EINVAL)


def node_of(path: bytes, attributes: Attributes) -> Node:
    """Convert an inode of the cluster to a `Node`."""
    return Node(
        path=path,
        mode=attributes.mode,
        uid=attributes.uid,
        gid=attributes.gid,
        rdev=attributes.rdev,
        size_bytes=attributes.size_bytes,
        atime_ns=attributes.atime_ns,
        mtime_ns=attributes.mtime_ns,
        identity=(CLUSTER, attributes.inode),
    )
