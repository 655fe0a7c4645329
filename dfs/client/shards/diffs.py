"""Compares two snapshots, or one with the present, in all shards (S9).

Each shard compares its own tree (`dfs.client.diff`). That is right for a volume which has the same
path on both sides. One that has come, gone, been renamed or moved is listed whole, like a renamed
directory. So a shard needs a snapshot only if one of its volumes is in that.
"""

from collections.abc import Sequence

from dfs.client import diff, snapshots
from dfs.client.client import Client
from dfs.client.diff import PRESENT, Detail, Paths
from dfs.client.shards.clients import naming_shard
from dfs.client.shards.places import Places
from dfs.layout import ROOT_INODE
from dfs.messages.snapshots import Snapshot
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.snapshot_inodes import in_slot, slot_of

Volumes = dict[int, bytes]  # the paths of junctions, by their volumes' roots


class Side:
    """The snapshots with one name, or the present (None)."""

    def __init__(self, client: Client, name: bytes | None) -> None:
        self._client, self._name = client, name
        self._snapshots: dict[int, Snapshot] = {}  # by shard

    async def _snapshot(self, shard: Client, name: bytes) -> Snapshot:
        if shard.shard not in self._snapshots:
            with naming_shard(shard):
                self._snapshots[shard.shard] = snapshots.named(await snapshots.listed(shard), name)
        return self._snapshots[shard.shard]

    async def number(self, shard: Client) -> int:
        """Return the snapshot's number in that shard. Raises ENOENT."""
        return PRESENT if self._name is None else (await self._snapshot(shard, self._name)).number

    async def inode(self, inode: int) -> int:
        """Return the number by which an inode is read on this side."""
        if self._name is None:
            return inode
        snapshot = await self._snapshot(await self._client.client_of(inode), self._name)
        return in_slot(slot_of(snapshot.root), inode)

    async def volumes(self, present: Volumes) -> Volumes:
        """Return the junctions of this side. Only names that have changed since are read."""
        home = self._client.first_client
        if self._name is None or not home.shared.sessions.shards.shards:
            return present
        then, now = await diff.changed_names(home.cluster_call, await self.number(home), PRESENT)
        found = {root: path for root, path in present.items() if path not in now}
        for path, entry in diff.empty_directories(then).items():
            attributes = await home.attributes(await self.inode(entry.inode))
            if attributes.flags & JUNCTION:
                found[attributes.rdev] = path
        return found

    async def contents(self, volumes: Volumes) -> Paths:
        """Return all that is in these volumes."""
        found = Paths()
        for root, top in volumes.items():
            shard = await self._client.client_of(root)
            inside = await diff.below(shard.cluster_call, await self.number(shard), root)
            found.update((top + path, entry) for path, entry in inside.items())
        return found

    async def tops(self, shard: Client, volumes: Volumes) -> dict[bytes, bytes]:
        """Return the paths of the shard's volumes among these, by their names in its inode 1."""
        entries = await diff.children(shard.cluster_call, await self.number(shard), ROOT_INODE)
        return {one.name: volumes[one.inode] for one in entries if one.inode in volumes}


async def details(client: Client, start: Side, end: Side, top: bytes = b"/") -> list[Detail]:
    """Return what differs at or below `top`, which ends with a slash. Raises Failure."""
    home, present = client.first_client, (await Places.of(client)).paths
    before, after = [
        {
            root: path
            for root, path in (await side.volumes(present)).items()
            if shard_of(root) in client.shards and _meets(path, top)
        }
        for side in (start, end)
    ]
    stayed = {root: path for root, path in after.items() if before.get(root) == path}
    old = await start.contents({root: at for root, at in before.items() if root not in stayed})
    new = await end.contents({root: at for root, at in after.items() if root not in stayed})
    found = diff.compared(old, new)
    if home.shard in client.shards:
        own = await _own(home, start, end)
        found += [one for one in own if not home.shard or one.difference.path != b"/"]
    for number in dict.fromkeys(map(shard_of, stayed)):
        found += await _in_volumes(await client.client_in(number), start, end, stayed)
    return [one for one in _merged(found) if (one.difference.path + b"/").startswith(top)]


def _meets(path: bytes, top: bytes) -> bool:
    return (path + b"/").startswith(top) or top.startswith(path + b"/")


async def _own(shard: Client, start: Side, end: Side) -> list[Detail]:
    numbers = await start.number(shard), await end.number(shard)
    return await diff.details(shard.cluster_call, *numbers)


async def _in_volumes(shard: Client, start: Side, end: Side, volumes: Volumes) -> list[Detail]:
    """Return what differs in those of the volumes that are in this shard."""
    tops = await start.tops(shard, volumes) | await end.tops(shard, volumes)

    def placed(own_path: bytes) -> bytes:
        name, slash, rest = own_path.removeprefix(b"/").partition(b"/")
        return tops[name] + slash + rest if name in tops else b""

    return [
        one._replace(difference=one.difference._replace(path=path), origin=placed(one.origin))
        for one in await _own(shard, start, end)
        if (path := placed(one.difference.path))
    ]


def _merged(found: Sequence[Detail]) -> list[Detail]:
    """Return one for each path. A name that one shard has lost and another gained has changed."""
    merged = dict[bytes, Detail]()
    for one in found:
        other = merged.setdefault(one.difference.path, one)
        added, removed = (one, other) if one.after else (other, one)
        if not added.before and not removed.after:
            changed = added.difference._replace(how=diff.CHANGED)
            merged[changed.path] = added._replace(difference=changed, before=removed.before)
    return sorted(merged.values())
