"""Keeps a file's attributes when a command or a gateway replaces the file.

The replacement is a new file. It takes over what `cp` would leave unchanged: owner, group,
permissions, ACL and extended attributes.
"""

import errno
import stat

from dfs.errors import ignoring
from dfs.files.encrypted import RECORD
from dfs.files.user_files import Files, attribute_of
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import SetAttributes, SetXattr
from dfs.rules.namespace import acls
from dfs.rules.namespace.copies import acl_for_another_group, for_another_group
from dfs.rules.namespace.permissions import WRITE, bits_lost_by_change, in_group, may

# Not taken over: S3's record of the old bytes, capabilities (which any write removes), and the ACL
# (copied separately).
_NOT_KEPT = (RECORD, b"security.capability", b"system.")


async def take_after(
    files: Files,
    new: Attributes,
    old: Attributes,
    *,
    is_peoples: bool = True,
    taken: list[bytes] | None = None,
) -> None:
    """Give a new file the attributes of the old one; only owner and permissions unless
    `is_peoples`. The names of the copied extended attributes are added to `taken`.

    If the old file is another user's and may not be written, the new one is the writer's, with the
    same permissions. It keeps the group if the writer is in it. Another group gets no more than all
    others. The same happens if the client's credential cannot give it the old owner and group.
    """
    is_others = old.uid != files.caller.uid
    rights = files.client.rights
    needs_root = is_others or not (old.gid == new.gid or in_group(files.caller, old.gid))
    lacks_root = needs_root and rights is not None and rights.limits_users
    if lacks_root or (is_others and not may(old, files.caller, WRITE)):
        gid = old.gid if in_group(files.caller, old.gid) else new.gid
        mode = old.mode & 0o777 if gid == old.gid else for_another_group(old.mode & 0o777)
        if old.acl:  # without it, the group would get all that its mask allows
            acl = old.acl if gid == old.gid else acl_for_another_group(old.acl)
            await files.perform(SetAttributes(new.inode, ROOT, gid=gid))
            await files.perform(SetXattr(new.inode, acls.ACCESS, acl, 0, ROOT))
        else:
            await files.perform(SetAttributes(new.inode, ROOT, mode=mode, gid=gid))
        return
    lost = 0 if files.caller.uid == 0 else bits_lost_by_change(old, files.caller)
    mode = stat.S_IMODE(old.mode) & ~lost
    # The owner comes first: the old permissions must never apply to the writer's group.
    await files.perform(SetAttributes(new.inode, ROOT, uid=old.uid, gid=old.gid))
    if is_peoples:
        for name in await files.client.list_xattrs(old.inode, ROOT):
            is_kept = not name.startswith(_NOT_KEPT)
            value = await attribute_of(files.client, old.inode, name, ROOT) if is_kept else None
            if value is not None:
                await files.perform(SetXattr(new.inode, name, value, 0, ROOT))
                if taken is not None:
                    taken.append(name)
        await files.perform(SetXattr(new.inode, acls.ACCESS, old.acl, 0, ROOT))
    await files.perform(SetAttributes(new.inode, ROOT, mode=mode))


async def give_attribute(files: Files, inode: int, name: bytes, value: bytes) -> None:
    """Set an extended attribute of a new copy, even if the copy is read-only."""
    operation = SetXattr(inode, name, value, 0, ROOT)
    with ignoring(errno.EACCES):
        await files.perform(operation)
        return
    # A credential without root acts as the copy's owner, who needs write permission.
    mode = stat.S_IMODE((await files.attributes(inode)).mode)
    await files.perform(SetAttributes(inode, ROOT, mode=mode | stat.S_IWUSR))
    await files.perform(operation)
    await files.perform(SetAttributes(inode, ROOT, mode=mode))
