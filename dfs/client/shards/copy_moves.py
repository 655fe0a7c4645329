"""Tells the shards of a move by copy that crosses their borders, so that it passes for no save.

mv(1) removes the source, and what it replaces. A new file under such a name would look like its
next version, and get its shares (`master.state.files.copy_moves`). Neither shard sees the other's
half of the move, so each is told of its own. No name goes to another shard than its file's.
"""

import stat

from dfs.client.client import Client
from dfs.client.shards.places import junctions_below
from dfs.errors import Code, ignoring
from dfs.messages.common import Attributes
from dfs.messages.identities import (
    OTHER_SHARD,
    ExpectCopyMove,
    FileIdentities,
    FileIdentity,
    GetIdentities,
)
from dfs.messages.operations import Rename
from dfs.rules.namespace.saves import is_new_version
from dfs.rules.namespace.shard_inodes import shard_of


async def report(router: Client, rename: Rename) -> None:
    """Copying and removing will take the place of this rename."""
    if router.first_client.rights is not None:
        return
    uid = rename.caller.uid if rename.caller.actor is None else rename.caller.actor
    with ignoring(Code.ERRNO):
        source = await router.lookup(rename.parent, rename.name)
        crosses = shard_of(source.inode) != shard_of(rename.new_parent)
        leaving = [source.inode] if crosses else []
        if stat.S_ISDIR(source.mode):
            leaving += [junction.root for junction in await junctions_below(router, source.inode)]
        for top in leaving:
            client = await router.client_of(top)
            await client.cluster_call(ExpectCopyMove(top, OTHER_SHARD, b"", uid))
        if crosses and await _replaces_other_file(router, rename, source):
            arrival = ExpectCopyMove(OTHER_SHARD, rename.new_parent, rename.new_name, uid)
            await router.cluster_call(arrival)


async def _replaces_other_file(router: Client, rename: Rename, source: Attributes) -> bool:
    """Whether the rename would have replaced a holder without being its save. Raises ENOENT."""
    replaced = await router.lookup(rename.new_parent, rename.new_name)
    identity = await _held_by(router, replaced.inode)
    if identity is None:
        return False
    if await _held_by(router, source.inode):
        return True
    return not is_new_version(
        rename.name,
        rename.new_name,
        born_ns=source.btime_ns,
        since_ns=identity.since_ns,
        now_ns=router.now_ns(),
    )


async def _held_by(router: Client, inode: int) -> FileIdentity | None:
    client = await router.client_of(inode)
    (found,) = (await client.cluster_call(GetIdentities((inode,)), FileIdentities)).identities
    return found if found.holder == inode else None
