"""Takes S3's old versions and multipart uploads along, which lie outside of the volume (S8).

Old versions get a quota, so that they can be held like the volume. They are copied into the move's
folder, and renamed into place once the move is decided. The originals then go into its folder in
their own shard. An upload cannot go on in a read-only volume, so it needs no hold.
"""

import stat
from collections.abc import Sequence
from functools import partial

import msgspec
from msgspec.structs import replace

from dfs.admin import quota_trees
from dfs.client import Client
from dfs.client.shards import moves
from dfs.client.shards.moves import UPLOADS, VERSIONS, BucketPart, Move, path_in
from dfs.client.tree import Place
from dfs.files.documents import Documents
from dfs.files.user_files import Files
from dfs.gateway.s3.store import version_identities
from dfs.gateway.s3.store.buckets import Bucket, Buckets
from dfs.gateway.s3.store.sections import BUCKETS, Section, raw
from dfs.gateway.s3.store.uploads import Upload
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import SetAttributes, SetXattr
from dfs.messages.shards import Hold
from dfs.rules.namespace import flags
from dfs.rules.namespace.paths import HIDDEN, base_name, join, parent_of
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.volume_moves import comparing
from dfs.volume_moves.comparing import Pair, Successors
from dfs.volume_moves.copying import ShardCopier
from dfs.volume_moves.sides import Side, match_class, path_below

META = "meta"  # an upload's document


async def parts_of(
    router: Client, root: int, places: Sequence[Place], *, with_versions: bool
) -> list[BucketPart]:
    """Return the buckets in a volume, and those above it. `places` lead to the volume."""
    prefixes = {
        place.parent: b"".join(one.name + b"/" for one in places[depth:])
        for depth, place in enumerate(places)
    }
    found, shard = list[BucketPart](), await router.client_of(root)
    async for name, bucket in Buckets(router.shared.env, router).documents.each():
        if with_versions and not bucket.keeps_versions:
            continue
        if bucket.directory in prefixes:
            found.append(BucketPart(name, bucket.directory, prefix=prefixes[bucket.directory]))
        elif (inside := await path_below(shard, root, bucket.directory)) is not None:
            found.append(BucketPart(name, bucket.directory, inside=inside))
    return found


def section_of(part: BucketPart, root: int, directory: int) -> tuple[Section, bytes]:
    """Return where the records lie with the volume at that root, and the prefix of their keys."""
    if not part.prefix:
        return Section(part.name, directory), b""
    if shard_of(root):
        return Section(part.name, root), b""
    return Section(part.name, part.directory), part.prefix


def _path(section: Section, folder: str, prefix: bytes = b"") -> bytes:
    names = (HIDDEN, BUCKETS.encode(), raw(section.name), folder.encode(), prefix)
    return (b"/" + b"/".join(names)).rstrip(b"/")


def old_versions(move: Move, part: BucketPart) -> bytes:
    """Return the path that a bucket's old versions have in the source's shard before the move."""
    section, prefix = section_of(part, move.source, part.directory)
    return _path(section, VERSIONS, prefix)


class BucketMover:
    """The steps of one move that concern S3. Each can be repeated."""

    def __init__(self, router: Client, source: Side, target: Side, copier: ShardCopier) -> None:
        self._router, self._source, self._target, self._copier = router, source, target, copier
        self._env = router.shared.env
        self._buckets = Buckets(self._env, router)

    async def hold(self, move: Move) -> None:
        for part in move.buckets:
            await self._buckets.sections.prepare(section_of(part, move.source, part.directory)[0])
            path = old_versions(move, part)
            top = await _make(self._source, path)
            await quota_trees.set_quota(self._source, path, None, None)
            await self._source.hold(top, move.attempt, Hold.READ_ONLY)

    async def copy(self, move: Move, successors: Successors) -> None:
        """Copy and compare the old versions."""
        files = self._copier.files
        for part in move.buckets:
            old = await self._source.tree.find(old_versions(move, part))
            copy = await self._target.folder(move.source, VERSIONS, part.name)
            await self._copier.copy(old, copy)
            top = Pair(b"s3://" + raw(part.name), old, await files.attributes(copy), 0)
            await comparing.compare(self._copier, top)
            async for pair in comparing.pairs(files, top):
                await self._keep_identity(pair, successors)
            await self._source.hold(old.inode, move.attempt, Hold.READ_ONLY, confirms=True)
        await files.commit()

    async def _keep_identity(self, pair: Pair, successors: Successors) -> None:
        """So a version that becomes current again still gets its file's links and comments."""
        if not stat.S_ISREG(pair.old.mode):
            return
        files, copy = self._copier.files, pair.new
        old = await version_identities.identity_of(files, pair.old.inode)
        if (new := successors.identities.get(old.number)) is None:
            return
        value = msgspec.json.encode(replace(new, holder=copy.inode))
        is_locked = copy.flags & flags.FIXED
        if is_locked:
            await files.perform(SetAttributes(copy.inode, ROOT, flags=0))
        await files.perform(SetXattr(copy.inode, version_identities.COPIED, value, 0, ROOT))
        if is_locked:
            await files.perform(SetAttributes(copy.inode, ROOT, flags=copy.flags))

    async def has_copies(self, move: Move) -> bool:
        """Whether the target has the folders into which the old versions were copied."""
        paths = [path_in(move.source, VERSIONS, part.name) for part in move.buckets]
        return None not in [await self._target.tree.find_or_none(path) for path in paths]

    async def put_in_place(self, move: Move, successors: Successors) -> None:
        """Have the target's sections get the copied versions."""
        for part in move.buckets:
            copy = await self._target.tree.find(path_in(move.source, VERSIONS, part.name))
            section, prefix = await self._new_section(move, part, successors)
            top = await _make(self._target, _path(section, VERSIONS, prefix))
            await _merge(self._target.files(), copy.inode, top)

    async def _new_section(
        self, move: Move, part: BucketPart, successors: Successors
    ) -> tuple[Section, bytes]:
        directory = successors.directories.get(part.directory, part.directory)
        section, prefix = section_of(part, move.target, directory)
        await self._buckets.sections.prepare(section)
        return section, prefix

    async def move_uploads(self, move: Move, part: BucketPart, successors: Successors) -> None:
        old_section, old_prefix = section_of(part, move.source, part.directory)
        old = self._uploads(old_section)
        for id, upload in (await old.all()).items():
            if upload.directory not in successors.directories:
                continue
            section, prefix = await self._new_section(move, part, successors)
            key = prefix + raw(upload.key).removeprefix(old_prefix)
            changed = replace(
                upload,
                key=key.decode(errors="surrogateescape"),
                directory=successors.directories[upload.directory],
            )
            path = join(_path(section, UPLOADS), id.encode())
            if await self._target.tree.find_or_none(path) is None:
                await self._copy_parts(move, id, await old.directory(id))
                await _rename(self._target, path_in(move.source, UPLOADS, id), path)
            await self._uploads(section).add(id, changed)
            await old.remove_all(id)

    async def _copy_parts(self, move: Move, id: str, folder: int) -> None:
        """Leave out the document. It has the key, and no erasure would look for it here."""
        await self._target.remove(path_in(move.source, UPLOADS, id))
        original = await self._router.attributes(folder)
        document = await self._router.lookup(folder, META.encode())
        copy = await self._target.folder(move.source, UPLOADS, id)
        await self._copier.copy(original, copy, without=document.inode)

    def _uploads(self, section: Section) -> Documents[Upload]:
        folder = f"{BUCKETS}/{section.name}/{UPLOADS}"
        return Documents(self._env, self._router, Upload, folder, META, shard=section.shard)

    async def follow(self, move: Move, successors: Successors) -> None:
        """Give the buckets in the volume their new directories, and put the old versions aside."""
        documents = self._buckets.documents
        for name, bucket in (await documents.all()).items():
            if (directory := successors.directories.get(bucket.directory)) is not None:
                new = await self._router.attributes(directory)
                await documents.change(name, partial(_with_directory, bucket.directory, new))
        for part in move.buckets:
            path, aside = old_versions(move, part), path_in(move.source, VERSIONS, part.name)
            if await self._source.tree.find_or_none(aside) is None:
                await _rename(self._source, path, aside)
            await self._source.release(aside, move.attempt)


async def give_back(router: Client, source: Side, move: Move) -> None:
    """Undo all that a move has done to the source's old versions and buckets."""
    documents = Buckets(router.shared.env, router).documents
    folder = await source.tree.find_or_none(path_in(move.source, VERSIONS))
    await moves.confirm(router, move)
    for part in move.buckets:
        path = old_versions(move, part)
        aside = await source.tree.find_or_none(path_in(move.source, VERSIONS, part.name))
        bucket = await documents.read(part.name)
        await moves.confirm(router, move)
        await source.release(path, move.attempt)
        if aside is not None:
            await source.release(path_in(move.source, VERSIONS, part.name), move.attempt)
            await _merge(source.files(), aside.inode, await _make(source, path))
        if aside and bucket and not part.prefix and shard_of(bucket.directory) == move.shard:
            own = await router.attributes(part.directory)
            await documents.change(part.name, partial(_with_directory, bucket.directory, own))
    await source.remove_found(path_in(move.source, VERSIONS), folder)


def _with_directory(old: int, new: Attributes, bucket: Bucket) -> Bucket:
    if bucket.directory != old:
        return bucket
    return replace(bucket, directory=new.inode, born_ns=new.btime_ns)


async def _make(side: Side, path: bytes) -> int:
    files = side.files()
    found = await files.descend(side.client.root_inode, filter(None, path.split(b"/")), make=True)
    assert found is not None
    await files.commit()
    return found


async def _rename(side: Side, path: bytes, new_path: bytes) -> None:
    """Nothing happens if there is no such directory."""
    if await side.tree.find_or_none(path) is not None:
        old, new = await side.tree.place(path), await _make(side, parent_of(new_path))
        await match_class(side.files(), new, old.parent)
        await side.files().give_name(old.parent, old.name, new, base_name(new_path), exclusive=True)


async def _merge(files: Files, source: int, target: int) -> None:
    """Rename all that is in a directory into another. Directories of the same name are merged."""
    waiting = [(source, target)]
    while waiting:
        source, target = waiting.pop()
        async for entry in files.listed(source):
            present = await files.child(target, entry.name)
            if present is None:
                await match_class(files, source, target)
                await files.rename(source, entry.name, target, entry.name, exclusive=True)
            elif stat.S_ISDIR(present.mode):
                waiting.append((entry.attributes.inode, present.inode))
    await files.commit()
