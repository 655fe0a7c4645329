"""Passes the days of `dfs trash keep` on to the volumes of other shards.

A shard cannot look above a volume's root, so the root has a copy of the days above its junction.
It *follows* as long as both are equal. A change takes a step in each shard, between which they
differ. So the followers first get the attribute `FOLLOWS`, with the days that they have. One that
still has those days follows, too, and a repeated command finishes an interrupted one.
"""

import errno
from typing import NamedTuple

from dfs.client.client import Client
from dfs.client.shards import places
from dfs.errors import ignoring
from dfs.messages.common import ROOT, Credentials, Done
from dfs.messages.operations import RemoveXattr, SetXattr
from dfs.messages.trash import GetKeep, Kept, SetKeep
from dfs.rules.namespace.shard_inodes import shard_of

AS_ABOVE = -1  # for `SetKeep`
FOLLOWS = b"trusted.dfs.follows-trash-days"


class Volume(NamedTuple):
    """A volume of another shard with its days, and the directory of its junction with its days."""

    root: int
    days: int
    parent: int
    parent_days: int


async def set_days(client: Client, directory: int, days: int, caller: Credentials) -> None:
    """Change the days of a directory, and of the volumes below it that follow."""
    if shard_of(directory) != client.shard:
        await _set_in_other_shard(client, directory, days, caller)
        return
    followers = [one for one in await _below(client, directory) if await _follows(client, one)]
    for one in followers:
        await client.perform(SetXattr(one.root, FOLLOWS, b"%d" % one.days, 0, ROOT))
        await client.commit(one.root)
    await client.cluster_call(SetKeep(directory, days, caller), Done)
    for one in followers:
        await client.cluster_call(SetKeep(one.root, await _days_of(client, one.parent), ROOT), Done)
        await _unmark(client, one.root)


async def with_own_days(client: Client, directory: int) -> list[Volume]:
    """Return the volumes of other shards below a directory that differ from what is above them."""
    return [one for one in await _below(client, directory) if one.days != one.parent_days]


async def _set_in_other_shard(
    client: Client, directory: int, days: int, caller: Credentials
) -> None:
    names = await places.names_of(client, directory)
    above_junction = [parent for parent, _ in names if shard_of(parent) != shard_of(directory)]
    if above_junction and days == AS_ABOVE:
        days = await _days_of(client, above_junction[0])
    await client.cluster_call(SetKeep(directory, days, caller), Done)
    if above_junction:
        await _unmark(client, directory)


async def _below(client: Client, directory: int) -> list[Volume]:
    found = []
    for junction in await places.junctions_below(client, directory):
        days = await _days_of(client, junction.root)
        for parent, _ in await places.names_of(client, junction.inode):
            found.append(Volume(junction.root, days, parent, await _days_of(client, parent)))
    return found


async def _follows(client: Client, volume: Volume) -> bool:
    if volume.days == volume.parent_days:
        return True
    with ignoring(errno.ENODATA):
        return await client.get_xattr(volume.root, FOLLOWS, ROOT) == b"%d" % volume.days
    return False


async def _unmark(client: Client, root: int) -> None:
    with ignoring(errno.ENODATA):
        await client.perform(RemoveXattr(root, FOLLOWS, ROOT))
        await client.commit(root)


async def _days_of(client: Client, directory: int) -> int:
    return (await client.cluster_call(GetKeep(directory), Kept)).days
