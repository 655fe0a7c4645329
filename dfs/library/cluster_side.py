"""The cluster's end of a copy: paths and messages around `dfs.files`, which reads and replaces."""

import errno
import stat
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import asynccontextmanager, contextmanager

import msgspec

from dfs.client.tree import Place, join, naming, require
from dfs.errors import INSUFFICIENT, ChangedError, Code, Failure, os_failure, quoted
from dfs.files import encrypted, replacing
from dfs.files.content import Version
from dfs.files.leftovers import Leftovers, session_of
from dfs.files.metadata import apply_metadata, keep_own_key, own_key, read_metadata
from dfs.files.replacing import NewFile
from dfs.files.user_files import Files, attribute_of, stamp_of
from dfs.library.access import Access
from dfs.library.backend import FileVersion, must_be_regular
from dfs.library.holes import Holes
from dfs.library.plain_guard import PlainGuard
from dfs.library.sides import (
    CLUSTER,
    Node,
    Source,
    Target,
)
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import (
    MakeNode,
    MakeSymlink,
    SetAttributes,
    SetXattr,
    Unlink,
)
from dfs.rules.namespace import read_only
from dfs.rules.namespace.acls import ACCESS, DEFAULT
from dfs.rules.namespace.copies import PRESERVED, Policy, with_group_write
from dfs.rules.namespace.permissions import WRITE, owns
from dfs.rules.namespace.snapshot_inodes import is_listing
from dfs.rules.namespace.storage_classes import key_of
from dfs.runtime import Buffer

LONG_BYTES = 32 << 20  # a longer file has no name while it is written


def files_of(session: Access) -> Files:
    """Return the user's files, for steps that belong together and begin now."""
    return Files(session.env, session.client, session.caller, session.umask)


@contextmanager
def _keeping_key(path: bytes) -> Iterator[None]:
    """Have a credential's refusal name the original and the remedy."""
    try:
        yield
    except Failure as failure:
        if failure.detail != INSUFFICIENT:
            raise
        text = f"{quoted(path)} has a key of its own, and {failure.message}"
        text += "; without -p, the copy gets the class of its directory"
        raise Failure(failure.code, text, errno=failure.errno, detail=failure.detail) from None


class ClusterSide:
    """The cluster's files as a `sides.Side`.

    Only a copy within the cluster `takes_ciphertext`: it keeps the record that S3 decrypts it by.
    The `guard` is asked about every name that is written. With `opens_to_teams`, a team may write
    to each new name in its folder that it may read, as after an upload through a gateway.
    """

    def __init__(
        self,
        session: Access,
        *,
        takes_ciphertext: bool = True,
        guard: PlainGuard | None = None,
        opens_to_teams: bool = False,
    ) -> None:
        self._guard = guard
        self._opens_to_teams = opens_to_teams
        self._session, self._takes_ciphertext = session, takes_ciphertext
        self._client, self._tree = session.client, session.tree
        self._leftovers = Leftovers(session.env, session.client, is_gateway=False)
        self._swept: set[int] = set()  # directories, among them those that were made here

    def _files(self) -> Files:
        return files_of(self._session)

    async def _admitted(self, place: Place) -> Place:
        if self._guard is not None:
            await self._guard.admit(place)
        return place

    async def _mode_in(self, directory: int, mode: int) -> int:
        """Return the mode to create a name with. The default ACL still limits it."""
        wider = with_group_write(mode)
        if wider == mode or not self._opens_to_teams:
            return mode
        if not (await self._client.attributes(directory)).mode & stat.S_ISGID:
            return mode
        return wider if await attribute_of(self._client, directory, DEFAULT, ROOT) else mode

    def temporary_name(self) -> bytes:
        """Return a name that is swept like those of this side, should it be on a mount."""
        return self._files().temporary_name()

    async def must_be_plain(self, node: Node) -> None:
        """Raise EncryptedError for ciphertext that is seen through a mount."""
        if node.is_in_cluster and stat.S_ISREG(node.mode):
            with naming(node.path):
                found = await self._client.attributes(node.identity[1])
                record = await encrypted.record_if_encrypted(self._files(), found, None)
            if record:
                raise encrypted.EncryptedError(quoted(node.path))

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
        self, directory: Node, report: Callable[[OSError], None]
    ) -> AsyncIterator[Node]:
        attributes = await self._tree.find(directory.path)
        async for entry in self._tree.entries(attributes, directory.path):
            if session_of(entry.name) is None:  # else it is another copy's unfinished work
                yield node_of(join(directory.path, entry.name), entry.attributes)

    async def xattrs(self, node: Node, policy: Policy) -> Mapping[bytes, bytes]:
        with naming(node.path):
            found = await self._client.attributes(node.identity[1])
            return (await read_metadata(self._files(), found, policy)).xattrs

    async def open(self, node: Node) -> ClusterSource:
        must_be_regular(node.mode, node.path)
        files, takes = self._files(), self._takes_ciphertext
        with reading(node.path):
            file = await files.open(node.identity[1])
            return ClusterSource(await Version.of(files, file, takes_ciphertext=takes), node.path)

    async def read_link(self, node: Node) -> bytes:
        with naming(node.path):
            return await self._client.read_link(node.identity[1])

    async def create(
        self, path: bytes, permissions: int, size_bytes: int | None = 0, *, exclusive: bool = False
    ) -> ClusterTarget:
        old = await self._tree.find_or_none(path, follow=not exclusive)
        if exclusive and old is not None:
            raise os_failure(errno.EEXIST, quoted(path))
        if old is None or is_listing(old.inode):
            old, place = None, await self._new_place(path)
        else:
            must_be_replaceable(old, self._session, path)
            place = await self._tree.end(path)
        await self._admitted(place)
        is_long = size_bytes is None or size_bytes > LONG_BYTES
        with naming(path):
            if place.parent not in self._swept:
                self._swept.add(place.parent)
                await self._leftovers.sweep(place.parent)
            how = (
                self._files(),
                place.parent,
                await self._mode_in(place.parent, permissions & 0o777),
            )
            new = await NewFile.begin(*how, replaces=old is not None, is_long=is_long)
            async with new:
                await new.protect_like(old)
        return ClusterTarget(self._session, new, place, exclusive=exclusive)

    @asynccontextmanager
    async def new_tree(self, path: bytes) -> AsyncIterator[bytes]:
        place, files = await self._admitted(await self._tree.place(path)), self._files()
        if await self._tree.at(place) is not None:  # a symlink to nothing
            raise os_failure(errno.EEXIST, quoted(path))
        with naming(path):
            await files.acting(place.parent, WRITE)
            read_only.check_inode(place.parent)
        async with self._leftovers.tree(place.parent) as temporary:
            yield path.rstrip(b"/").removesuffix(place.name) + temporary
            if await files.child(place.parent, temporary) is not None:
                with naming(path):
                    await files.show(place.parent, temporary, place.name)

    async def _new_place(self, path: bytes) -> Place:
        place = await self._tree.place(path)
        if path.endswith(b"/"):
            raise os_failure(errno.EISDIR, quoted(path))
        if await self._tree.at(place) is not None:
            text = f"{quoted(path)}: a symlink to nothing is not written through"
            raise Failure(Code.ERRNO, text, errno=errno.ENOENT)
        return place

    async def make_directory(self, path: bytes, permissions: int) -> None:
        place = await self._admitted(await self._tree.place(path))
        with naming(path):
            mode = await self._mode_in(place.parent, permissions)
            made = await self._files().make_directory(place.parent, place.name, mode)
        self._swept.add(made.inode)
        if self._guard is not None:
            await self._guard.note_made(made.inode, place.parent)

    async def protect(self, path: bytes, like: Node, *, keeps_key: bool) -> None:
        copy, client, caller = await self._tree.find(path), self._client, self._session.caller
        with naming(path):
            for name, value in like.xattrs.items():
                await client.perform(SetXattr(copy.inode, name, value, 0, caller))
            if keeps_key and owns(copy, caller):
                original = await client.attributes(like.identity[1])
                if key_of(original.storage_class):
                    above = await client.lookup(original.inode, b"..")
                    with _keeping_key(like.path):
                        await keep_own_key(client, original, above.inode, copy)

    async def make_link(self, path: bytes, file: Node) -> None:
        place = await self._admitted(await self._tree.place(path))
        with naming(path):
            await self._files().link(file.identity[1], place.parent, place.name)

    async def make_symlink(self, path: bytes, target: bytes) -> None:
        place = await self._admitted(await self._tree.place(path))
        await self._clear(place)
        with naming(path):
            await self._client.perform(
                MakeSymlink(place.parent, place.name, target, self._session.caller)
            )

    async def make_special(self, path: bytes, node: Node) -> None:
        place = await self._admitted(await self._tree.place(path))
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
            await self._files().perform(Unlink(place.parent, place.name, self._session.caller))


class ClusterSource:
    """One version of a file of the cluster, which is being read from its start."""

    def __init__(self, version: Version, path: bytes) -> None:
        self.version, self.path = version, path
        self.offset = 0
        found = version.attributes
        self._holes = Holes(self._seek, found.size_bytes, found.allocated_bytes)

    async def read(self, length_bytes: int) -> Buffer:
        with reading(self.path):
            length = self._holes.before(self.offset, length_bytes)
            data = await self.version.read(self.offset, length)
        self.offset += len(data)
        return data

    async def skip_hole(self) -> int:
        with reading(self.path):
            hole = await self._holes.at(self.offset)
        self.offset += hole
        return hole

    async def _seek(self, offset: int, whence: int) -> int:
        return await self.version.seek(offset, whence)

    async def close(self) -> None:
        await self.version.close()


class ClusterTarget:
    """A file of the cluster that is being written, and gets the name of `place` at the end.

    `replaces` is the only version that it may replace. `version` is its own, once it is whole.
    """

    def __init__(
        self, session: Access, new: NewFile, place: Place, *, exclusive: bool = False
    ) -> None:
        self._exclusive = exclusive
        self.replaces: FileVersion | None = None
        self.version: FileVersion | None = None
        self._session, self.new, self._place = session, new, place
        self._offset = 0
        self._hole_bytes = 0  # at the end
        self._record = b""  # S3's about the source, if that is ciphertext

    async def write(self, data: Buffer) -> None:
        with naming(self._place.path):
            await self.new.file.write(self._offset, data)
        self._offset += len(memoryview(data))
        self._hole_bytes = 0

    async def skip(self, length_bytes: int) -> None:
        self._offset += length_bytes
        self._hole_bytes += length_bytes

    async def _keep_key(self, source: ClusterSource) -> None:
        """Take over a key of the source's own. It has to precede the data."""
        original, session = source.version.attributes, self._session
        if key_of(original.storage_class):
            directory = (await session.tree.end(source.path)).parent
            with naming(self._place.path), _keeping_key(source.path):
                needed = await own_key(session.client, original, directory, self.new.attributes)
                await self.new.protect_as(needed)

    async def take_from(self, source: ClusterSource, *, shares: bool) -> int:
        """Take over S3's record, and share the chunks. Both files continue after that part."""
        self._record = source.version.record
        if shares:
            with reading(self._place.path, source.path):
                source.offset = self._offset = await source.version.share(self.new.file)
        return self._offset

    async def commit(self, like: Node | None, *, sync: bool) -> None:
        new, path = self.new, self._place.path
        inode, caller = new.attributes.inode, self._session.caller

        async def preserve(place: replacing.FinalName) -> None:
            if like is not None and (place.old is None or owns(place.old, caller)):
                if place.old is not None and ACCESS not in like.xattrs:
                    await new.files.perform(SetXattr(inode, ACCESS, b"", 0, ROOT))
                await take_over(self._session, inode, like, path)
            elif like is not None:  # the file keeps its owner and permissions
                times = {"atime_ns": like.atime_ns, "mtime_ns": like.mtime_ns}
                await new.files.perform(
                    msgspec.structs.replace(SetAttributes(inode, ROOT), **times)
                )

        with naming(path):
            if self._hole_bytes:
                longer = SetAttributes(inode, caller, size_bytes=self._offset, through_handle=True)
                await new.files.perform(longer)
            self.version = stamp_of(await new.finish(sync=sync))
            if self._record:
                from dfs.gateway.s3.store.record import (
                    with_bytes_of,  # only few copies need this module
                )

                record = with_bytes_of(b"", self._record)
                await new.files.perform(SetXattr(inode, encrypted.RECORD, record, 0, ROOT))
            await new.publish(self._choose, preserve)
            if sync:
                await new.files.commit()

    async def _choose(self) -> replacing.FinalName:
        place = self._place
        old = await self.new.files.child(place.parent, place.name)
        if old is not None and self._exclusive:
            raise os_failure(errno.EEXIST)
        if self.replaces not in (None, old and stamp_of(old)):
            raise os_failure(errno.ESTALE)
        if old is not None:
            must_be_replaceable(old, self._session, place.path)
        return replacing.FinalName(place.name, old, is_exact=self.replaces is not None)

    async def discard(self) -> None:
        await self.new.discard()


async def clone(
    source: Source, target: Target, *, shares: bool = True, keeps_key: bool = False
) -> int:
    """Let the target share the source's chunks as far as possible: see `OpenFile.clone`."""
    if not isinstance(source, ClusterSource) or not isinstance(target, ClusterTarget):
        return 0
    if keeps_key:
        await target._keep_key(source)
    return await target.take_from(source, shares=shares)


@contextmanager
def reading(path: bytes, source: bytes = b"") -> Iterator[None]:
    """Like `naming`, but refusals to read keep their words. They name the `source`, or the path."""
    refused: Failure | None = None
    with naming(path):
        try:
            yield
        except (ChangedError, encrypted.EncryptedError) as error:
            refused = type(error)(quoted(source or path))
    if refused is not None:
        raise refused


async def take_over(session: Access, inode: int, like: Node, path: bytes) -> None:
    """Set owner (if allowed), permissions, `xattrs` and times to those of `like`."""
    with naming(path):
        await apply_metadata(files_of(session), inode, like.metadata, PRESERVED)


def must_be_replaceable(old: Attributes, session: Access, path: bytes) -> None:
    """Raise unless it is a regular file that the user may write to."""
    must_be_regular(old.mode, path)
    require(old, session.caller, WRITE, path)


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
        nlink=attributes.nlink,
    )
