"""Finds the file from which a device's new file stems: a neighbour, or one in the trash.

The device's word is not enough for links: the file must be the last one that was removed from that
very name, and the caller must have been allowed to read and write it.
"""

from itertools import dropwhile

from dfs.client.classes import protection_in
from dfs.errors import Code, ignoring
from dfs.gateway.common.history import History
from dfs.gateway.web.sync.scope import Scope
from dfs.messages.common import Attributes
from dfs.remote.sync_protocol.messages import BeginUpload, File, Save
from dfs.rules.namespace.permissions import READ, WRITE
from dfs.rules.namespace.shard_inodes import shard_of


async def removed_file(scope: Scope, wanted: File) -> Attributes | None:
    """Return the last version of a file that is in the trash."""
    with ignoring(Code.ERRNO):
        folder = await scope.folder(wanted.folder)
        history = History(scope.call.parts.env, scope.call.parts.client, folder)
        kept = await history.in_trash(wanted.name)
        versions = [one for one in kept if one.holder == folder.inode and not one.lost.has_moved_on]
        since = list(dropwhile(lambda one: one.inode != wanted.version[0], versions))
        if since and not any(one.lost.is_deleted for one in since[:-1]):
            _, file = await history.open(since[-1])
            attributes = file.attributes
            await scope.root.discard(0, b"", file)
            return attributes
    return None


async def encrypted_class(scope: Scope, wanted: Save | BeginUpload) -> int:
    """Return the storage class of a new file's original if that has a key, else 0."""
    original = await removed_file(scope, wanted.revives) if wanted.revives else None
    if original is None and wanted.copy_of:
        with ignoring(Code.ERRNO):
            node = await scope.finder.child(await scope.folder(wanted.folder), wanted.copy_of)
            original = node.attributes if node else None
    if original is None:
        return 0
    return await protection_in(scope.call.parts.client, original, shard_of(wanted.folder))


async def revive(scope: Scope, save: Save, inode: int) -> None:
    """Give a saved file the identity of the removed one of which it is an edit."""
    wanted = save.revives
    if wanted is None or save.replaces or (wanted.folder, wanted.name) != (save.folder, save.name):
        return
    removed = await removed_file(scope, wanted)
    folder = await scope.folder(save.folder)
    node = folder.below(save.name, removed) if removed else None
    if node is not None and node.right_to(READ | WRITE):
        await scope.root.commit()
        await scope.call.parts.share_rights.identities.revive(node.inode, inode, save.folder)
