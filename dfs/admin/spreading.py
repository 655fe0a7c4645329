"""Makes and removes the volumes that gateways and the CSI driver put into spread directories.

Unlike `dfs volume create`, this never takes over a directory that exists. A volume gets its name
last, so nobody sees it without its owner and mode.
"""

import errno
from contextlib import suppress

from dfs.admin import junctions, placement, volumes
from dfs.admin.junctions import InShard
from dfs.admin.volumes import Terms
from dfs.client import Client
from dfs.client.tree import Place, join
from dfs.errors import Failure, ignoring, os_failure
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeDirectory, RemoveDirectory, Rename, RenameFlags
from dfs.messages.volumes import SetVolume, VolumeStep
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.shard_inodes import shard_of

TOKEN_BYTES = 8


async def place_in(
    client: Client, directory: int, shard: int | None = None
) -> placement.Placed | None:
    """Return where a new volume of that directory goes; None if it is not spread.

    With a `shard` it goes there in any case. Raises Failure.
    """
    if not shard and await placement.spread_of(client, directory) is None:
        return None
    above = await client.attributes(directory)
    return await placement.choose(client, above, b"", shard=shard, region=None)


async def create(
    client: Client, path: bytes, placed: placement.Placed, *, mode: int, terms: Terms
) -> int:
    """Make a volume at a free path, and commit it. Returns its root. Raises EEXIST."""
    session, terms = InShard(client, ROOT), terms._replace(region=placed.region or None)
    place = await session.tree.place(path)
    if await session.tree.at(place) is not None:
        raise os_failure(errno.EEXIST)
    if placed.shard == shard_of(place.parent):
        root = await _create_beside(session, place, mode, terms)
    else:
        root = await volumes.create_in(session, path, placed.shard, terms, mode)
    await client.commit(place.parent)
    return root


async def _create_beside(session: InShard, place: Place, mode: int, terms: Terms) -> int:
    client, parent = session.client, place.parent
    name = HIDDEN + b"-" + client.shared.env.random.token(TOKEN_BYTES).hex().encode()
    hidden = Place(parent, name, join(place.path.rpartition(b"/")[0] or b"/", name))
    await client.perform(MakeDirectory(parent, name, mode, ROOT))
    try:
        root = await volumes.set_up(session, hidden.path, terms)
        await client.perform(Rename(parent, name, parent, place.name, RenameFlags.NOREPLACE, ROOT))
    except Failure:
        with suppress(Failure):
            await remove(client, hidden)
        raise
    return root


async def is_volume(client: Client, directory: int) -> bool:
    found = await client.attributes(directory)
    return found.quota == directory and await volumes.find(client, directory) is not None


async def remove(client: Client, place: Place) -> None:
    """Remove an empty volume. Raises ENOTEMPTY, and EBUSY if it has credentials."""
    session = InShard(client, ROOT)
    if root := await junctions.root_at(session, place):
        await volumes.remove_with_junction(session, place, root)
    else:
        root = (await client.lookup(place.parent, place.name)).inode
        await volumes.must_have_no_credentials(client, root)
        await client.perform(RemoveDirectory(place.parent, place.name, ROOT))
        await forget(client, root)
    await client.commit(place.parent)


async def forget(client: Client, root: int) -> None:
    """Remove the record of a volume whose root has been removed."""
    with ignoring(errno.ENOENT):
        await client.cluster_call(SetVolume(root, VolumeStep.REMOVE))
