"""Resolves the name `.snapshots`, and the links in such a directory.

The name is in no listing, and `Client.lookup` does not know it. Only mounts and `Tree` ask for it
here, after they have found that the directory has no such entry. So S3 gateways never see it.

If the root has a real entry of that name, the snapshots are at `/.snapshots.dfs`.
"""

from __future__ import annotations

import errno
from contextlib import aclosing
from typing import TYPE_CHECKING, Protocol

from dfs.client.paging import entries_of
from dfs.errors import ignoring, os_failure
from dfs.layout import PATH_MAX_BYTES, ROOT_INODE
from dfs.messages.common import Attributes
from dfs.rules.namespace import snapshot_inodes
from dfs.rules.namespace.queries import DOTDOT_COOKIE

if TYPE_CHECKING:
    from dfs.client.client import Client

SECOND_NAME = b".snapshots.dfs"


class Inodes(Protocol):
    """A client, or the backend of a mount."""

    async def lookup(self, parent: int, name: bytes) -> Attributes: ...

    async def attributes(self, inode: int) -> Attributes: ...


async def listing_at(
    inodes: Inodes, directory: int, name: bytes, first: bytes, root: int = ROOT_INODE
) -> Attributes | None:
    """Return the list of snapshots that a name without an entry leads to; `first` usually does."""
    is_second = name == SECOND_NAME and directory == root and bool(first)
    leads_on = name == first or (is_second and await _is_taken(inodes, first, root))
    if leads_on and directory == root != ROOT_INODE:  # the leader shows a volume its own list
        return await inodes.attributes(snapshot_inodes.SNAPSHOTS)
    return await listing_in(inodes, directory) if leads_on else None


async def listing_in(inodes: Inodes, directory: int) -> Attributes | None:
    """Return the list of snapshots that stands in a directory.

    There is none in a snapshot, in a removed directory, and before the cluster knows snapshots.
    """
    with ignoring(errno.ENOENT):
        if directory >= snapshot_inodes.INODE_END or not (await inodes.attributes(directory)).nlink:
            return None
        return await inodes.attributes(snapshot_inodes.listing_of(directory))
    return None


async def _is_taken(inodes: Inodes, name: bytes, root: int) -> bool:
    """Whether the root has a real entry of that name."""
    with ignoring(errno.ENOENT):
        await inodes.lookup(root, name)
        return True
    return False


async def link_target(client: Client, link: int, snapshot: bytes) -> bytes:
    """Return the path from a directory's list of snapshots to the same path in one of them.

    It goes up from the directory as getcwd(3) does. Raises ENOENT and ENAMETOOLONG.
    """
    at, up, down = snapshot_inodes.present_of(link), b"../", b""
    is_taken = await _is_taken(client, client.snapshots_name, client.root_inode)
    top = SECOND_NAME if is_taken else client.snapshots_name
    while True:
        target = up + top + b"/" + snapshot + down
        if len(target) >= PATH_MAX_BYTES:
            raise os_failure(errno.ENAMETOOLONG, f"the path of directory {at}")
        if at == client.root_inode:
            return target
        parent = (await client.lookup(at, b"..")).inode
        name = await name_of(client, parent, at)
        if name is not None:
            at, up, down = parent, up + b"../", b"/" + name + down
        elif (await client.lookup(at, b"..")).inode == parent:  # otherwise it has just been moved
            raise os_failure(errno.ENOENT, f"directory {at}")


async def name_of(client: Client, parent: int, directory: int) -> bytes | None:
    """Return a directory's name. It is mostly held here, since a program has come that way."""
    leases = (await client.client_of(parent)).shared.leases
    if leases.valid() and (name := leases.held.name_of(parent, directory)) is not None:
        return name
    async with aclosing(entries_of(client, parent, DOTDOT_COOKIE)) as entries:
        async for entry in entries:
            if entry.attributes.inode == directory:
                return entry.name
    return None
