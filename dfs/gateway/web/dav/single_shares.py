"""Lets programs save a file that is shared without its folder through a temporary name.

They put that name beside the file, into "Shared with me", which is no real folder. So temporary
names there lie in the folder `STAGING` of the person's home, and count against that quota. Moving
one onto a shared file replaces the contents of that file. That folder has no trash, where a backup
would outlast the share.

The receiver may neither delete nor rename the shared file. When a program does so as a step of its
save, the answer is "done", and the file stays until the new version replaces it.
"""

import errno
from dataclasses import replace

from dfs.client.classes import protection_in, set_class
from dfs.errors import Code, ignoring, os_failure
from dfs.files.user_files import CHANGE
from dfs.gateway.common.rights import Node
from dfs.gateway.web.call import Call
from dfs.gateway.web.dav import safe_saves
from dfs.gateway.web.dav.resources import STAGING, Resource, home_of, shared, staging_of
from dfs.gateway.web.jobs.job_steps import Work
from dfs.messages.common import ROOT
from dfs.messages.trash import SetKeep
from dfs.rules.namespace import saves
from dfs.rules.namespace.permissions import WRITE
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.storage_classes import key_of, when_restored


def is_single_share(resource: Resource) -> bool:
    """Whether it is a file that is shared for editing, without its folder."""
    node = resource.node
    is_top = resource.is_in_shared and resource.folder is None
    return is_top and node is not None and _is_editable(node)


def _is_editable(node: Node) -> bool:
    return not node.is_folder and node.right_to(WRITE) is not None


async def staged(call: Call, resource: Resource) -> Resource:
    """Return a resource that is about to be created, with `STAGING` as its folder if needed."""
    if not resource.is_in_shared or resource.exists:
        return resource
    documents = [
        node
        for name, node in (await shared(call)).items()
        if _is_editable(node) and saves.is_temporary_for(resource.names[-1], name)
    ]
    home = await home_of(call)
    if home is None or not documents:
        return resource
    files = call.files(home.caller_for(CHANGE))
    folder = await files.have_directory(home.inode, STAGING, 0o700)
    with ignoring(Code.ERRNO):  # at worst the trash keeps temporary files
        await files.client.cluster_call(SetKeep(folder.inode, 0, ROOT))
    shard = shard_of(folder.inode)
    numbers = [await protection_in(files.client, node.attributes, shard) for node in documents]
    strictest = max(numbers, key=key_of)
    if (fitting := when_restored(folder.storage_class, strictest)) != folder.storage_class:
        await set_class(files.client, folder.inode, fitting, ROOT)
    return replace(resource, folder=home.below(STAGING, folder))


async def pretend_deletion(call: Call, document: Node) -> None:
    """Raise EACCES unless a new version has just been uploaded."""
    staging = await staging_of(call)
    if staging is None or staging.attributes.mtime_ns < call.began_ns - saves.GAP_NS:
        raise os_failure(errno.EACCES)
    await call.require_removable(document)
    await safe_saves.note_vacated(call, staging, document)


async def back_up(call: Call, document: Node, to: Resource) -> None:
    """Make the backup that a program means by moving the file to a temporary name."""
    if not to.is_in_shared:
        raise os_failure(errno.EACCES)
    await call.require_removable(document)
    with Work(call, "replace") as work:
        await work.copy(document, to.parent(), to.names[-1])
    await note_backup(call, document, to)
    await safe_saves.note_vacated(call, to.parent(), document)


async def note_backup(call: Call, document: Node, to: Resource) -> None:
    """Have the copy that was just staged removed when the right to its original ends."""
    if copy := await call.finder.child(to.parent(), to.names[-1]):
        await call.parts.backups.note(call.principal.account.uid, document, copy)


async def seems_free(call: Call, to: Resource) -> bool:
    """Whether the program believes that it has moved or deleted this shared file."""
    staging = await staging_of(call) if is_single_share(to) else None
    return staging is not None and await safe_saves.has_vacated(call, staging, to.file())


async def save(call: Call, temporary: Resource, document: Node) -> None:
    """Replace a shared file by a copy of a temporary one, and remove that."""
    source = temporary.file()
    if not temporary.is_in_shared or source.is_folder:
        raise os_failure(errno.EACCES)
    staging = temporary.parent()
    with Work(call, "replace") as work:
        await work.copy(source, Node(document.ancestry[:-1], document.rights), document.name)
    await call.parts.share_rights.follow_hard_link(document)
    await discard(call, staging, source)


async def discard(call: Call, staging: Node, temporary: Node) -> None:
    """Remove a temporary file, and `STAGING` with the last one.

    It must not go to the receiver's trash, where it would outlast the share. The trash keeps no
    hidden names.
    """
    files = call.files(staging.caller_for(CHANGE))
    hidden = await call.parts.uploads.leftovers.temporary_name(staging.inode)
    await files.rename(staging.inode, temporary.name, staging.inode, hidden)
    await files.unlink(staging.inode, hidden)
    await files.remove_directory(staging.directory, STAGING)
    await files.commit()
