"""Finds the old S3 versions of the files at and below a path, for `dfs class`.

They lie outside of their bucket's directory (`dfs.gateway.s3.store.versions`), so a walk through
the tree would leave them unencrypted, or under a key that is about to be destroyed.
"""

import errno
import re
import stat

from dfs.cli.target import CommandSession
from dfs.client.tree import LINKS_MAX, Tree
from dfs.errors import os_failure, quoted
from dfs.messages.common import ROOT, Attributes
from dfs.rules.namespace.paths import join, parent_of

BUCKETS = b"/.dfs-s3/buckets"
_RECORD = re.compile(rb"/\.dfs-s3/(?!.*/versions/)", re.DOTALL)


async def real_path(session: CommandSession, path: bytes) -> bytes:
    """Return the path without symlinks, `.` and `..`, as the other functions here need it."""
    await session.tree.find(path)
    real, rest, links = b"/", path.split(b"/")[::-1], 0
    while rest:
        name = rest.pop()
        if name == b"..":
            real = parent_of(real)
        elif name not in (b"", b"."):
            found = await session.tree.find(join(real, name), follow=False)
            if not stat.S_ISLNK(found.mode):
                real = join(real, name)
                continue
            if (links := links + 1) > LINKS_MAX:
                raise os_failure(errno.ELOOP, quoted(path))
            target = await session.client.read_link(found.inode)
            rest += target.split(b"/")[::-1]
            real = b"/" if target.startswith(b"/") else real
    return real


def is_record(path: bytes) -> bool:
    """Whether the path is that of a service's record, and not of an old version beside them."""
    return _RECORD.match(path) is not None


async def directories(session: CommandSession, path: bytes) -> list[tuple[bytes, Attributes]]:
    """Return the directories with those versions, in all shards. Only root can list them.

    A walk from the root meets those of its own shard, so these are left out for the root.
    """
    client, tree = session.client, Tree(session.client, ROOT)
    top = await tree.find(path)
    if await tree.find_or_none(BUCKETS) is None:
        return []
    from dfs.gateway.s3.store.below import version_folders  # most clusters need not load S3

    found = []
    for folder in await version_folders(client, path):
        shard = (await client.client_of(folder.attributes.inode)).shard
        if shard != client.shard:
            found.append((b"shard %d:%b" % (shard, folder.path), folder.attributes))
        elif top.inode != client.root_inode:
            found.append((folder.path, folder.attributes))
    return found
