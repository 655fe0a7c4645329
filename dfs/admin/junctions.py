"""The steps that make and remove a volume in another shard than 0 (S6).

    making     the root, in the shard's inode 1 -> its quota and settings -> the junction
    removing   the root, which must be empty -> its record as a volume -> the junction

Each step is committed before the next, and a command that ends early can be repeated. A root is
never used twice, since an earlier one may have another tenant's history or credentials. So an
interrupted creation leaves an empty volume without a junction. Nothing removes such a volume by
itself: it looks the same as one whose junction was lost with an old dump of shard 0.
"""

from __future__ import annotations

import errno
import stat
from dataclasses import dataclass
from typing import TYPE_CHECKING

from dfs.client import Client, classes
from dfs.client.shards import moves, places
from dfs.client.shards.crossings import why_unusable
from dfs.client.tree import Place, Tree, naming
from dfs.errors import Code, Failure, ignoring, quoted
from dfs.layout import NAME_MAX_BYTES, ROOT_INODE
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.operations import (
    Keep,
    MakeDirectory,
    MakeJunction,
    RemoveDirectory,
    RemoveJunction,
    SetAttributes,
    SetXattr,
)
from dfs.messages.trash import GetKeep, Kept, SetKeep
from dfs.messages.volumes import SetVolume, VolumeStep
from dfs.rules.namespace import acls
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.shard_inodes import shard_of

if TYPE_CHECKING:
    from dfs.admin.operator import Operator

MODE = 0o755
TOKEN_BYTES = 4


@dataclass(frozen=True)
class InShard:
    """An `Operator` in one shard, whose paths begin at that shard's inode 1."""

    client: Client
    caller: Credentials

    @property
    def tree(self) -> Tree:
        return Tree(self.client, self.caller)


async def make_root(
    session: Operator, shard: Client, place: Place, mode: int = MODE
) -> tuple[bytes, int]:
    """Make the directory that a junction at that place will lead to. Returns its path and inode.

    It inherits from the junction's directory what any new directory would.
    """
    client, token = session.client, shard.shared.env.random.token(TOKEN_BYTES).hex().encode()
    parent = await client.attributes(place.parent)
    storage_class = await classes.number_in(client, parent, shard.shard)
    name = place.name.lstrip(b".")[: NAME_MAX_BYTES - len(token) - 1] + b"-" + token
    made = await shard.perform(MakeDirectory(ROOT_INODE, name, 0o700, session.caller))
    assert isinstance(made, Attributes)
    await classes.set_class(shard, made.inode, storage_class, ROOT)
    await _inherit_permissions(client, parent, made, mode)
    days = (await client.cluster_call(GetKeep(parent.inode), Kept)).days
    if days != (await shard.cluster_call(GetKeep(made.inode), Kept)).days:
        await shard.cluster_call(SetKeep(made.inode, days, ROOT))
    return b"/" + name, made.inode


async def _inherit_permissions(
    client: Client, parent: Attributes, root: Attributes, mode: int
) -> None:
    set_gid = parent.mode & stat.S_ISGID
    with ignoring(errno.ENODATA):
        default = await client.get_xattr(parent.inode, acls.DEFAULT, ROOT)
        acl, mode = acls.inherited(default, mode)
        await client.perform(SetXattr(root.inode, acls.DEFAULT, default, 0, ROOT))
        await client.perform(SetXattr(root.inode, acls.ACCESS, acl, 0, ROOT))
    gid = parent.gid if set_gid else root.gid
    await client.perform(SetAttributes(root.inode, ROOT, mode=mode | set_gid, gid=gid))


async def attach(session: Operator, place: Place, root: int) -> None:
    """Make the junction, once the root is committed."""
    await session.client.commit(root)
    if shard_of(place.parent) or (await session.client.attributes(place.parent)).quota:
        text = f"{quoted(place.path)} lies below a quota or volume, which ends at its shard"
        raise Failure(Code.CONFIG, text)
    with naming(place.path):
        await session.client.perform(MakeJunction(place.parent, place.name, root, session.caller))


async def root_at(session: Operator, place: Place) -> int:
    """Return the root to which the junction at that place leads; 0 if it is no junction.

    This does not need the root's shard.
    """
    with naming(place.path):
        found = await (await session.client.client_of(place.parent)).lookup(
            place.parent, place.name
        )
    return found.rdev if found.flags & JUNCTION else 0


async def detach(session: Operator, place: Place, root: int) -> None:
    with naming(place.path):
        await session.client.perform(RemoveJunction(place.parent, place.name, root, session.caller))


async def remove_root(shard: Client, root: int, caller: Credentials) -> None:
    """Remove a volume's root unless it is gone. Raises ENOTEMPTY, and nothing is changed then."""
    for name, inode in (await places.volume_roots(shard)).items():
        if inode == root:
            await shard.perform(RemoveDirectory(ROOT_INODE, name, caller, keep=Keep.ALONE))
    with ignoring(errno.ENOENT):
        await shard.cluster_call(SetVolume(root, VolumeStep.REMOVE))


async def detached(client: Client, shard: Client) -> dict[int, bytes]:
    """Return the roots in that shard to which no junction leads, with their names.

    The old and the incomplete copies of moves are left out.
    """
    roots = await places.volume_roots(shard)  # first: the junction of a new one comes later
    attached = {junction.root for junction in await places.junctions(client)}
    found = {root: name for name, root in roots.items() if root not in attached}
    return {
        root: name for root, name in found.items() if not await _is_copy(client, shard, root, name)
    }


async def _is_copy(client: Client, shard: Client, root: int, name: bytes) -> bool:
    """A move makes its copy's root, then marks it, and then gives it a quota."""
    if await why_unusable(shard, root):
        return True
    if (await shard.attributes(root)).quota:
        return False
    begun = [(move.shard, move.new_path) for move in await moves.listed(client)]
    return (shard.shard, b"/" + name) in begun
