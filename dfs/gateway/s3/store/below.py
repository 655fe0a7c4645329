"""Finds what S3 keeps outside of a tree, for commands that work on that tree.

A bucket's settings and its old versions lie below `/.dfs-s3`, the versions in the shard of their
objects (`sections`). So no walk through the tree meets them. Only the shards that the tree lies in
are asked, and no permission is checked.
"""

import errno
from typing import NamedTuple

from dfs.client import Client
from dfs.client.shards.subtrees import Subtree
from dfs.client.tree import Tree
from dfs.errors import ignoring
from dfs.files.user_files import Files
from dfs.gateway.s3.store.buckets import Bucket, Buckets
from dfs.gateway.s3.store.sections import BUCKETS, Section
from dfs.messages.common import ROOT, Attributes
from dfs.rules.namespace.paths import HIDDEN


class VersionFolder(NamedTuple):
    """A directory with old versions at any depth. `path` is from the inode 1 of its shard."""

    bucket: str
    path: bytes
    attributes: Attributes


async def buckets_in(client: Client, top: Attributes) -> list[Bucket]:
    """Return the buckets whose directory is this one, or lies below it."""
    subtree, documents = await Subtree.of(client, top), Buckets(client.env, client).documents
    return [bucket async for _, bucket in documents.each() if await subtree.has(bucket.directory)]


async def version_folders(client: Client, path: bytes) -> list[VersionFolder]:
    """Return the directories with the old versions of the files at and below a path."""
    tree, files = Tree(client, ROOT), Files(client.env, client, ROOT)
    if await files.gateway_folder(BUCKETS) is None:
        return []
    names = [name for name in path.split(b"/") if name]
    rests: dict[int, list[bytes]] = {}  # by each directory on the path: the rest of the path
    for depth in range(len(names) + 1):
        above = await tree.find(b"/" + b"/".join(names[:depth]))
        rests[above.inode] = names[depth:]
    subtree, found = await Subtree.of(client, await tree.find(path)), []
    for section in await _sections(client):
        is_concerned = section.top in rests or await subtree.has(section.top)
        if not is_concerned or section.shard not in subtree.shards:
            continue
        steps = [BUCKETS.encode(), section.name.encode(), b"versions", *rests.get(section.top, ())]
        records = await files.gateway_folder(shard=section.shard)
        with ignoring(errno.ENOTDIR):
            if records and (folder := await files.descend(records, steps)):
                own_path = b"/".join([b"", HIDDEN, *steps])
                found.append(
                    VersionFolder(section.bucket, own_path, await files.attributes(folder))
                )
    return found


async def _sections(client: Client) -> list[Section]:
    buckets, found = Buckets(client.env, client), list[Section]()
    async for _, bucket in buckets.documents.each():
        found.append(bucket.section)
        if bucket.keeps_versions:
            with ignoring(errno.ENOENT):  # its directory is gone
                found += await buckets.sections.volumes_in(bucket.section)
    return found
