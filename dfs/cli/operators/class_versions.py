"""Finds the old S3 versions of the files at and below a path, for `dfs class`.

They lie outside of their bucket's directory (`dfs.gateway.s3.store.versions`), so a walk through
the tree would leave them unencrypted, or under a key that is about to be destroyed.
"""

from __future__ import annotations

import errno
import stat

from dfs.cli.target import CommandSession
from dfs.client.tree import Tree
from dfs.errors import ignoring
from dfs.messages.common import ROOT, Attributes

BUCKETS = b"/.dfs-s3/buckets"


async def directories(session: CommandSession, path: bytes) -> list[tuple[bytes, Attributes]]:
    """Return the directories with those versions. Only root can list them."""
    tree = Tree(session.client, ROOT)
    top = await tree.find(path)
    if top.inode == session.client.root_inode or await tree.find_or_none(BUCKETS) is None:
        return []
    from dfs.gateway.s3.store.buckets import Buckets  # most clusters need not load S3

    names = [name for name in path.split(b"/") if name]
    below: dict[int, list[bytes]] = {}  # by each directory on the path: the rest of the path
    for depth in range(len(names) + 1):
        ancestor = await tree.find(b"/" + b"/".join(names[:depth]))
        below[ancestor.inode] = names[depth:]
    found = []
    async for _, bucket in Buckets(session.env, session.client).documents.each():
        with ignoring(errno.ENOENT, errno.ENOTDIR):
            if bucket.directory in below or (
                stat.S_ISDIR(top.mode) and await tree.is_within(bucket.directory, top.inode)
            ):
                rest = below.get(bucket.directory, [])
                versions = b"/".join([BUCKETS, bucket.name.encode(), b"versions", *rest])
                found.append((versions, await tree.find(versions)))
    return found
