"""Has a volume's name lead to its other copy, by one exchange of two names in shard 0.

The other name is `volume` in the move's folder. Each of the two is a directory or a junction. So
clients get a new inode for the name, and snapshots keep the old one.
"""

from contextlib import suppress

from dfs.client import Client
from dfs.client.shards import moves
from dfs.client.shards.moves import VOLUME, Move
from dfs.client.tree import naming
from dfs.errors import Failure
from dfs.files.user_files import stamp_of
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeJunction, RemoveJunction, Rename, RenameFlags
from dfs.messages.trash import SetKeep
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.volume_moves import checks
from dfs.volume_moves.copying import days_of
from dfs.volume_moves.sides import Side, match_class

NAME = VOLUME.encode()


async def store(router: Client, before: Move | None, after: Move) -> Move:
    """See `moves.store`."""
    home = await Side.of(router, 0)
    return await moves.store(home.client, await home.folder(after.source), before, after)


async def _directory_of(router: Client, root: int) -> int:
    """Return the directory of shard 0 that has a name for the root; 0 for none."""
    entry = await checks.entry_of(router, root)
    return entry and (await router.first_client.lookup(entry, b"..")).inode


async def is_in_use(router: Client, move: Move, root: int) -> bool:
    """Whether a name outside of the move's folder leads to that root."""
    folder = await (await Side.of(router, 0)).folder(move.source)
    return await _directory_of(router, root) not in (0, folder)


async def exchange(router: Client, move: Move, old: int, new: int) -> None:
    """Have the name of the one root lead to the other. It can be repeated."""
    home = await Side.of(router, 0)
    folder = await home.folder(move.source)
    if not await is_in_use(router, move, new):
        try:
            await _exchange(router, move, old, new)
        except Failure:
            with suppress(Failure):  # after a stall, the junction may lead to an old copy
                await _remove_junction(router, folder, new)
            raise
    await _remove_junction(router, folder, old)


async def _exchange(router: Client, move: Move, old: int, new: int) -> None:
    home = await Side.of(router, 0)
    files, folder = home.files(), await home.folder(move.source)
    place = (await checks.places_of(router, old))[-1]
    expects = stamp_of(await files.attributes(await checks.entry_of(router, old)))
    await moves.confirm(router, move)  # so that name is not one which the root has got since
    if not shard_of(old):  # the trash keeps nothing below /.dfs-s3, unless it is told to
        await home.client.cluster_call(SetKeep(old, await days_of(files, old), ROOT))
    await match_class(files, folder, place.parent)
    if not await _directory_of(router, new):
        await files.perform(MakeJunction(folder, NAME, new, ROOT))
    how = int(RenameFlags.EXCHANGE)
    with naming(place.path):
        await files.perform(Rename(folder, NAME, place.parent, place.name, how, ROOT, expects))
    await files.commit()


async def _remove_junction(router: Client, folder: int, root: int) -> None:
    """Remove the junction to that root, if it is in the move's folder."""
    files = (await Side.of(router, 0)).files()
    await files.commit()  # the leader is asked where it is
    if shard_of(root) and await _directory_of(router, root) == folder:
        await files.perform(RemoveJunction(folder, NAME, root, ROOT))
        await files.commit()
