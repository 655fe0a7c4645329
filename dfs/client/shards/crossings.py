"""Follows junctions in both directions (`dfs.rules.namespace.junctions`).

A junction in a snapshot leads into the snapshot of the same name in the other shard (S9). If a
junction leads nowhere, the error is EIO and never ENOENT, which would mean that all was deleted.

While a shard is silent, listings show a *stand-in* for each of its volumes: a closed directory with
the root's number and the flag `STAND_IN`. Nobody may cache it, and whatever is done with it waits
for the shard or fails. A mount's lookup gets one too, because the kernel locks the parent directory
while a lookup waits.
"""

import errno
import stat
from collections import defaultdict
from collections.abc import Sequence
from contextlib import suppress
from functools import partial
from typing import NamedTuple

import trio
from msgspec.structs import replace

from dfs.caches.lru import LruCache
from dfs.client.client import Client
from dfs.client.shards.clients import ShardClients, unless_silent
from dfs.client.snapshot_names import name_of
from dfs.errors import NO_SNAPSHOT, Code, Failure, ignoring, os_failure, quoted
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT, Attributes
from dfs.messages.rows import Wanted
from dfs.messages.shards import GetJunctions, Junctions
from dfs.rules.namespace.flags import STAND_IN
from dfs.rules.namespace.junctions import MOVED, UNUSABLE
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.snapshot_inodes import SNAPSHOTS, in_slot, is_history, present_of, slot_of

REMEMBERED = 65_536  # junctions that were crossed


class Crossing(NamedTuple):
    """How a volume's root was last reached: its junction, and the directory that has that."""

    junction: int
    parent: int


class Crossings:
    """The junctions as one router knows them."""

    def __init__(self, clients: ShardClients) -> None:
        self._clients, self._home = clients, clients.home
        self.by_root = LruCache[int, Crossing](most_entries=REMEMBERED)
        self._roots = LruCache[int, int](most_entries=REMEMBERED)  # of junctions in snapshots

    # -- down

    async def cross(self, parent: int, junction: Attributes) -> Attributes:
        """Return the root to which a junction in that directory leads. Raises Failure."""
        root = await self._root_of(parent, junction)
        client = await self._clients.ready(shard_of(root))
        with ignoring(errno.ENOENT):
            found = await client.attributes(root)
            if found.nlink:
                if why := await why_unusable(client, root):
                    raise unusable(root, why)
                return found
        raise missing(root)

    async def cross_or_none(self, parent: int, junction: Attributes) -> Attributes | None:
        """Like `cross`, but None while the shard is silent."""
        client = await self._clients.opened(shard_of(junction.rdev))
        return await unless_silent(client, partial(self.cross, parent, junction))

    async def cross_all(
        self, parent: int, junctions: Sequence[Attributes]
    ) -> dict[int, Attributes]:
        """Return the roots that can be reached, by their junctions. Shards are asked at once."""
        by_shard = defaultdict[int, list[Attributes]](list)
        for junction in junctions:
            by_shard[shard_of(junction.rdev)].append(junction)
        roots: dict[int, Attributes] = {}

        async def cross_in(shard: int) -> None:
            with suppress(Failure):  # whoever enters such a volume gets the error
                client = await self._clients.opened(shard)
                work = partial(self._cross_some, parent, by_shard[shard], roots)
                await unless_silent(client, work)

        async with trio.open_nursery() as nursery:
            for shard in by_shard:
                nursery.start_soon(cross_in, shard)
        return roots

    async def _cross_some(
        self, parent: int, junctions: Sequence[Attributes], roots: dict[int, Attributes]
    ) -> None:
        client = await self._clients.ready(shard_of(junctions[0].rdev))
        wanted = [await self._root_of(parent, junction) for junction in junctions]
        if unknown := [root for root in wanted if client.known_row(root) is None]:
            await client.shared.rows.fetch(map(Wanted, unknown))
        for junction in junctions:
            with ignoring(Code.UNAVAILABLE):
                roots[junction.inode] = await self.cross(parent, junction)

    def stand_in(self, parent: int, junction: Attributes) -> Attributes:
        """Return what is shown of a volume that cannot be reached."""
        if is_history(junction.inode):
            root = self._roots.get(junction.inode) or junction.inode
        else:
            root = junction.rdev
            self.by_root.put(root, Crossing(junction.inode, parent))
        return stand_in_for(junction, root)

    async def _root_of(self, parent: int, junction: Attributes) -> int:
        root = junction.rdev
        if is_history(junction.inode):
            client = await self._clients.ready(shard_of(root))
            root = in_slot(await namesake(self._home, slot_of(junction.inode), client), root)
            self._roots.put(junction.inode, root)
        self.by_root.put(root, Crossing(junction.inode, parent))
        return root

    # -- up

    async def junction_of(self, root: int) -> int:
        """Return the junction that leads to a volume's root. Raises Failure."""
        if is_history(root) and (known := self.by_root.get(root)) is not None:
            return known.junction
        present = present_of(root)
        found = await self._home.cluster_call(GetJunctions(present - 1, limit=1), Junctions)
        if not found.junctions or found.junctions[0].root != present:
            text = f"volume {present} of shard {shard_of(root)} is detached: see `dfs volume list`"
            raise Failure(Code.UNAVAILABLE, text)
        junction = found.junctions[0].inode
        if not is_history(root):
            return junction
        client = await self._clients.ready(shard_of(root))
        return in_slot(await namesake(client, slot_of(root), self._home), junction)


def stand_in_for(junction: Attributes, root: int) -> Attributes:
    return replace(junction, inode=root, mode=stat.S_IFDIR | 0o700, rdev=0, flags=STAND_IN)


async def namesake(client: Client, slot: int, other: Client) -> int:
    """Return the slot in which another shard has the snapshot of that name. Raises Failure."""
    name = await name_of(client, SNAPSHOTS, in_slot(slot, ROOT_INODE))
    if name is None:
        raise os_failure(errno.ENOENT, "the snapshot")
    with ignoring(errno.ENOENT):
        return slot_of((await other.lookup(SNAPSHOTS, name)).inode)
    text = f"shard {other.shard} has no snapshot {quoted(name)}: see `dfs snapshot list`"
    raise Failure(Code.UNAVAILABLE, text, detail=NO_SNAPSHOT)


async def why_unusable(client: Client, root: int) -> bytes:
    """Return its mark, such as `MOVED`, if no junction may lead to that root; otherwise b""."""
    with ignoring(errno.ENODATA):
        return await client.get_xattr(root, UNUSABLE, ROOT)
    return b""


async def must_be_usable(client: Client, directory: int) -> None:
    """Raise Failure if a directory is in an old or incomplete copy of a volume.

    It is for those who have its number, and so pass no junction: from a record, or a stand-in.
    """
    if shard_of(directory) == client.shard:
        return
    shard, root = await client.client_of(directory), directory
    while present_of(above := (await shard.lookup(root, b"..")).inode) != ROOT_INODE:
        root = above
    if why := await why_unusable(shard, root):
        raise unusable(root, why)


def unusable(root: int, why: bytes) -> Failure:
    """Return the error for a junction that an old dump or a lagging mirror has left (S11)."""
    what = "has moved to another shard" if why == MOVED else "is an incomplete copy"
    about = f"volume {present_of(root)} of shard {shard_of(root)} {what}"
    return Failure(Code.UNAVAILABLE, f"{about}: see docs/operate/shards.md")


def missing(root: int) -> Failure:
    """Return the error for a junction whose volume is not in its shard."""
    about = f"shard {shard_of(root)} lacks volume {present_of(root)}"
    if is_history(root):
        return Failure(Code.UNAVAILABLE, f"{about} in this snapshot", detail=NO_SNAPSHOT)
    return Failure(Code.UNAVAILABLE, f"{about}: see `dfs fsck`")
