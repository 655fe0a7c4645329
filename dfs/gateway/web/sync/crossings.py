"""Lets links, comments, keys and attributes follow a file that a device has moved to another top.

The device has uploaded it there, and now removes the original. Its word counts only where the same
person could have done the move in the browser. What a share's receiver takes out stays behind.
"""

from collections.abc import Mapping

from dfs.errors import Code, ignoring
from dfs.files.metadata import keep_own_key, read_metadata
from dfs.files.user_files import CHANGE
from dfs.gateway.common.rights import Node
from dfs.gateway.web.jobs import move_by_copy
from dfs.gateway.web.jobs.job_steps import item_of
from dfs.gateway.web.sync.scope import Scope
from dfs.messages.operations import SetXattr
from dfs.remote.crypt.marks import MARK
from dfs.remote.sync_protocol.messages import Destination
from dfs.rules.namespace.copies import DUPLICATED
from dfs.rules.namespace.permissions import READ, WRITE, owns
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.storage_classes import key_of


async def xattrs_of(scope: Scope, original: Node) -> Mapping[bytes, bytes]:
    """Return the extended attributes that follow. Without a trash they go with the removal."""
    metadata = await read_metadata(scope.root, original.attributes, DUPLICATED)
    return {name: value for name, value in metadata.xattrs.items() if name != MARK}


async def follow(
    scope: Scope, removed: Node, to: Destination, xattrs: Mapping[bytes, bytes]
) -> None:
    """Pass on identity and attributes of what was just removed, and a key that its top lacks."""
    parts = scope.call.parts
    identity = await parts.share_rights.identities.held_by(removed.inode)
    with ignoring(Code.ERRNO):
        has_key = key_of(removed.attributes.storage_class)
        new = await _at(scope, to) if identity.number or has_key or xattrs else None
        if new is None or not _may_succeed(removed, new):
            return
        with ignoring(Code.ERRNO):  # the other shard may lack the class
            await keep_own_key(parts.client, removed.attributes, scope.top.inode, new.attributes)
        for name, value in xattrs.items():
            with ignoring(Code.ERRNO):  # the identity follows even so
                await scope.root.perform(SetXattr(new.inode, name, value, 0, new.caller_for(WRITE)))
        if not identity.number:
            return
        if shard_of(new.inode) == shard_of(removed.inode):
            await parts.share_rights.identities.pass_if_deleted(identity, new.inode, new.directory)
        else:
            made = {removed.inode: new.inode}
            await move_by_copy.follow_into_shard(parts, [item_of(removed)], item_of(new), made)


async def _at(scope: Scope, to: Destination) -> Node | None:
    node: Node | None = await scope.finder.by_id(to.top)
    for name in to.path.split(b"/"):
        node = None if node is None else await scope.finder.child(node, name)
    # Only a lookup by id finds the rights of shares below the top.
    return None if node is None else await scope.finder.by_id(node.inode)


def _may_succeed(old: Node, new: Node) -> bool:
    """Raises EACCES and EPERM unless the person could take the new one from its place."""
    new.remover()
    mover = old.remover()
    if new.parent is None:
        return False
    stays_same = mover.actor is None or mover in new.parent.callers_for(CHANGE)
    is_owner = mover.actor is None and owns(old.attributes, mover)  # who could make it writable
    may_change = bool((is_owner or old.right_to(READ | WRITE)) and new.right_to(READ | WRITE))
    return stays_same and may_change and old.is_folder == new.is_folder
