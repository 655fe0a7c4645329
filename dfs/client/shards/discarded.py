"""Keeps the discarded copy of a moved volume from looking empty on a mount (S11).

A bind mount or a working directory may still be in it, and `rsync --delete` from there would empty
a backup. So listing any of its directories fails with EIO as soon as the discard has begun.

In shard 0 the empty root stays for erasures. Mounts do not list its name, so that programs which
walk the whole tree meet no error.
"""

from collections.abc import Callable, Sequence

from dfs.client.client import Client
from dfs.client.shards.crossings import unusable, why_unusable
from dfs.client.shards.moves import VOLUME
from dfs.layout import ROOT_INODE
from dfs.messages.metadata import DirectoryEntry
from dfs.messages.shards import Hold
from dfs.messages.volumes import GetVolumes, Volumes
from dfs.rules.namespace.junctions import MOVED
from dfs.rules.namespace.snapshot_inodes import is_history

_NAME = VOLUME.encode()


async def must_be_listable(shard: Client, directory: int, is_top: Callable[[int], object]) -> None:
    """Raise Failure in a discarded copy. Above a quota that `is_top` there is no other one."""
    if is_history(directory):
        return
    quota = (await shard.attributes(directory)).quota
    while quota not in (0, ROOT_INODE):
        if await is_discarded(shard, quota):
            raise unusable(quota, MOVED)
        quota = 0 if is_top(quota) else (await shard.lookup(quota, b"..")).quota


def possible_root(entries: Sequence[DirectoryEntry]) -> int:
    """Return the inode among these that may be the root of an old copy; 0 for none."""
    named = (entry.attributes for entry in entries if entry.name == _NAME)
    return next((one.inode for one in named if one.quota == one.inode), 0)


async def is_discarded(shard: Client, root: int) -> bool:
    if await why_unusable(shard, root) != MOVED:
        return False
    page = await shard.cluster_call(GetVolumes(root - 1), Volumes)
    return all(one.hold is Hold.DISCARDED for one in page.volumes if one.inode == root)
