"""Keeps a file's attributes when a gateway replaces the file.

The replacement is a new file. It takes over what `cp` would leave unchanged: owner, group,
permissions, ACL and extended attributes.
"""

from __future__ import annotations

import errno
import stat

from dfs.errors import Failure
from dfs.files.acting import Files, is_errno
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import SetAttributes, SetXattr
from dfs.namespace import acls
from dfs.namespace.permissions import WRITE, bits_lost_by_change, may

# Not taken over: S3's record of the old bytes, capabilities (which any write removes), and the ACL
# (copied separately).
_NOT_KEPT = (b"trusted.s3", b"security.capability", b"system.")


async def take_after(
    files: Files, new: Attributes, old: Attributes, *, is_peoples: bool = True
) -> None:
    """Give a new file the attributes of the old one; only owner and permissions unless
    `is_peoples`.

    If the user may not write to the old file, the new one belongs to the user, with the same
    permissions.
    """
    if not may(old, files.caller, WRITE):
        mode = stat.S_IMODE(old.mode) & 0o777
        await files.perform(SetAttributes(new.inode, ROOT, mode=mode))
        return
    if is_peoples:
        for name in await files.client.list_xattrs(old.inode, ROOT):
            if not name.startswith(_NOT_KEPT):
                await _copy(files, name, new, old)
        await files.perform(SetXattr(new.inode, acls.ACCESS, old.acl, 0, ROOT))
    lost = 0 if files.caller.uid == 0 else bits_lost_by_change(old, files.caller)
    mode = stat.S_IMODE(old.mode) & ~lost
    await files.perform(SetAttributes(new.inode, ROOT, mode=mode, uid=old.uid, gid=old.gid))


async def _copy(files: Files, name: bytes, new: Attributes, old: Attributes) -> None:
    try:
        value = await files.client.get_xattr(old.inode, name, ROOT)
    except Failure as failure:
        if not is_errno(failure, errno.ENODATA):
            raise
        return  # the attribute was just removed
    await files.perform(SetXattr(new.inode, name, value, 0, ROOT))
