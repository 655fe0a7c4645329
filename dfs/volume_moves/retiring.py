"""What the removal of a shard takes with it: snapshots' contents, and records about its files."""

from collections.abc import Sequence
from functools import partial

from dfs.admin import junctions, shards
from dfs.admin.formatting import counted
from dfs.client import Client, snapshots
from dfs.client.client import no_shard
from dfs.client.paging import entries_of
from dfs.client.shards import moves, places
from dfs.client.shards.isolation import unless_away
from dfs.client.shards.places import OF_SERVICES
from dfs.errors import quoted
from dfs.files.records.schema import FileReference
from dfs.files.records.upkeep import Records
from dfs.gateway.common.mirror import is_mirror
from dfs.messages.shards import Shard
from dfs.rules.namespace.shard_inodes import numbers, shard_of


async def warnings(router: Client, number: int) -> list[str]:
    """Return a line for each loss that the shard's removal would cause."""
    if number not in router.shards:
        return []
    silent = f"shard {number} does not answer: snapshots lose the volumes that they have there"
    silent += ", and the shares and comments of its detached volumes end for good"
    asking = partial(_losses, router, number)
    found = await unless_away(router, numbers(number).start, asking, instead=[silent])
    for move in await moves.listed(router):
        if move.is_unfinished and number in (move.shard, shard_of(move.source)):
            found.append(f"the move of {quoted(move.path)} needs it: finish or abort that first")
    return found


async def _losses(router: Client, number: int) -> list[str]:
    shard, found = await router.client_in(number), []
    shown = {one.name for one in (await snapshots.listed(router.first_client)).snapshots}
    own = [one for one in (await snapshots.listed(shard)).snapshots if one.name in shown]
    if needed := [one.name for one in own if await _has_volumes(shard, one.root)]:
        which = f"{counted(len(needed), 'snapshot')}, the latest {quoted(needed[0])}"
        text = f"the volumes that were in shard {number} become unreadable in {which}"
        found.append(f"{text}: keep its data, so that `dfs shard add` can bring them back")
    if detached := await junctions.detached(router, shard):
        which = counted(len(detached), "detached volume")
        found.append(f"the shares and comments of {which} end for good: see `dfs volume list`")
    return found


async def _has_volumes(shard: Client, top: int) -> bool:
    async for entry in entries_of(shard, top):
        if not entry.name.startswith(OF_SERVICES):
            return True
    return False


async def remove(router: Client, number: int) -> None:
    """Remove a shard and the records about its files. Repeating it removes those that are left."""
    is_known = number in router.shards
    if is_known:
        await shards.remove(router, number)
    if not await forget_files(router, number) and not is_known:
        raise no_shard(number)


async def add(router: Client, number: int, addresses: Sequence[str]) -> Shard:
    """Add a shard. The records of one that it replaces go first: later nothing tells them apart."""

    async def forget_former() -> None:
        attached = await places.junctions(router)
        if all(shard_of(one.root) != number for one in attached):  # otherwise the masters refuse
            await forget_files(router, number)

    return await shards.add(router, number, addresses, before_replacing=forget_former)


async def forget_files(router: Client, number: int) -> int:
    """A new shard with that number gives out the same inodes, whose files must not inherit."""

    def is_in_shard(file: FileReference) -> bool:
        return shard_of(file.identity or file.inode or file.folder) == number

    home = await router.client_in(0)
    return 0 if is_mirror(home) else await Records(home).forget_files(is_in_shard)
