"""Where the volumes of other shards stand in the namespace, for commands.

A shard's masters know only paths from its own inode 1, which has a directory for each of its
volumes. No permission is checked here.
"""

import errno
import stat
from collections.abc import Callable, Sequence
from typing import Any, Self

from msgspec.structs import replace

from dfs.client.client import Client
from dfs.client.paging import Pages, entries_of
from dfs.client.shards.crossings import missing
from dfs.client.tree import Tree, join
from dfs.errors import Code, Failure, ignoring
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.names import GetNames, Names
from dfs.messages.quotas import QuotaStatus
from dfs.messages.shards import GetJunctions, Junction, Junctions
from dfs.messages.volumes import VolumeStatus
from dfs.net.rpc.codec import Message
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.shard_inodes import shard_of

OF_SERVICES = b".dfs"  # names in a shard's inode 1 that begin so are no volumes


async def junctions(client: Client) -> list[Junction]:
    """Return all junctions. A client with a credential learns of none."""
    home = client.first_client
    if not home.shared.sessions.shards.shards or home.rights is not None:
        return []
    pages: Pages[GetJunctions, Junctions] = Pages(
        home.cluster_call,
        GetJunctions(),
        lambda _, page: None if page.ends else GetJunctions(page.junctions[-1].root),
    )
    return [junction async for page in pages for junction in page.junctions]


async def junction_of(client: Client, root: int) -> int:
    """Return the junction that leads to a volume's root; 0 if there is none."""
    found = await client.first_client.cluster_call(GetJunctions(root - 1, limit=1), Junctions)
    return next((one.inode for one in found.junctions if one.root == root), 0)


async def volume_on(client: Client, path: bytes) -> int:
    """Return the root of the volume of another shard that the path leads into; 0 for none.

    It needs only shard 0, and follows no symlink.
    """
    at = ROOT_INODE
    with ignoring(Code.ERRNO):
        for name in filter(None, path.split(b"/")) if len(client.shards) > 1 else ():
            found = await client.first_client.lookup(at, name)
            if found.flags & JUNCTION:
                return found.rdev
            at = found.inode
    return 0


async def names_of(
    client: Client, inode: int, *, lost: bool = False
) -> tuple[tuple[int, bytes], ...]:
    """Return the answer to `GetNames`. A volume's root has the name of its junction, if any."""
    names = (await client.cluster_call(GetNames(inode, lost), Names)).names
    is_root = shard_of(inode) != client.shard and any(at == ROOT_INODE for at, _ in names)
    if not is_root:
        return names
    junction = 0 if lost else await junction_of(client, inode)
    return await names_of(client, junction) if junction else ()


async def junctions_below(client: Client, directory: int) -> list[Junction]:
    """Return the junctions at any depth below a directory."""
    if shard_of(directory):
        return []
    tree, found = Tree(client.first_client, ROOT), []
    for junction in await junctions(client):
        with ignoring(errno.ENOENT):  # it is removed meanwhile
            if await tree.is_within(junction.inode, directory):
                found.append(junction)
    return found


async def volume_roots(client: Client) -> dict[bytes, int]:
    """Return the directories in the inode 1 of the client's shard, by name."""
    return {
        entry.name: entry.attributes.inode
        async for entry in entries_of(client, ROOT_INODE)
        if stat.S_ISDIR(entry.attributes.mode) and not entry.name.startswith(OF_SERVICES)
    }


async def in_all_shards[Row: (QuotaStatus, VolumeStatus)](
    client: Client,
    request: Callable[[int], Message],
    rows_of: Callable[[Any], Sequence[Row]],
    on_failure: Callable[[Failure], None] | None = None,
) -> list[Row]:
    """Return a list that each leader sends in pages by inode, sorted by the cluster's paths.

    `request` asks for the page after an inode. `on_failure`: see `Client.clients`.
    """
    known, found = await Places.of(client), list[Row]()
    for shard in await client.clients(on_failure):
        pages: Pages[Message, Any] = Pages(
            shard.cluster_call,
            request(0),
            lambda _, page: None if page.ends else request(rows_of(page)[-1].inode),
        )
        async for page in pages:
            for row in rows_of(page):
                found.append(replace(row, path=await known.path(shard, row.path, row.inode)))
    return sorted(found, key=lambda row: row.path)


class Places:
    """The paths of all junctions at about one moment. `paths` has them by their volumes' roots."""

    def __init__(self, client: Client) -> None:
        self._home = client.first_client
        self._directories = {ROOT_INODE: b"/"}
        self._roots: dict[int, dict[bytes, int]] = {}  # `volume_roots` by shard
        self.paths: dict[int, bytes] = {}

    @classmethod
    async def of(cls, client: Client) -> Self:
        places = cls(client)
        for junction in await junctions(client):
            with ignoring(errno.ENOENT):
                if path := await places._path_of(junction.inode):
                    places.paths[junction.root] = path
        return places

    async def _path_of(self, directory: int) -> bytes:
        """Each directory above is listed once, however many junctions it has."""
        unknown = []
        at = directory
        while at not in self._directories:
            at = (await self._home.lookup(at, b"..")).inode
            unknown.append(at)
        for parent in reversed(unknown):
            if parent in self._directories:  # else it has been moved meanwhile
                await self._list(parent)
        return self._directories.get(directory, b"")

    async def _list(self, parent: int) -> None:
        async for entry in entries_of(self._home, parent):
            if stat.S_ISDIR(entry.attributes.mode):
                path = join(self._directories[parent], entry.name)
                self._directories[entry.attributes.inode] = path

    async def _roots_of(self, client: Client) -> dict[bytes, int]:
        if client.shard not in self._roots and client.rights is None:
            self._roots[client.shard] = await volume_roots(client)
        return self._roots.get(client.shard, {})

    async def own_path(self, client: Client, root: int, path: bytes) -> bytes:
        """Return the path in that client's shard of what is in this volume. Raises Failure."""
        for name, inode in (await self._roots_of(client)).items():
            if inode == root:
                return b"/" + name + path.removeprefix(self.paths[root])
        raise missing(root)

    async def path(self, client: Client, own_path: bytes, inode: int = 0) -> bytes:
        """Return the path of what has `own_path` in that client's shard, or is that volume's root.

        What no junction leads to has a path that begins with the shard, as `shard 1:/lost+found`.
        """
        if client is self._home:
            return own_path
        if inode in self.paths or not own_path:
            return self.paths.get(inode, b"")
        name, slash, rest = own_path.removeprefix(b"/").partition(b"/")
        top = self.paths.get((await self._roots_of(client)).get(name, 0))
        return b"shard %d:%b" % (client.shard, own_path) if top is None else top + slash + rest
