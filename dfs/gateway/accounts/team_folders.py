"""Makes folders in which all members of a group may change everything.

Mode 2770 alone is not enough, since a new file gets its maker's umask. A default ACL replaces that.
Users and groups that an ACL names keep what they have, and get no more.
"""

import os
import stat
from collections.abc import AsyncIterator
from functools import partial

from dfs.files.user_files import Files, attribute_of
from dfs.gateway.accounts.registry import Registry
from dfs.gateway.accounts.team_trees import Change, TeamGrant
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import SetAttributes, SetXattr
from dfs.rules.namespace import acls


async def make_team_folder(
    registry: Registry,
    path: str,
    gid: int,
    *,
    recursive: bool = False,
    on_spared: Change | None = None,
) -> AsyncIterator[tuple[bytes, Attributes]]:
    """Make the folder or change it, and yield each name and file that is done. Raises Failure.

    `on_spared` gets the files that keep their permissions.
    """
    files = registry.files
    top, _ = await registry.make_folder(path, 0o700)
    give = partial(open_to_group, files, gid=gid)
    await give(top)
    yield os.fsencode(path), top
    if recursive:
        grant = TeamGrant(files, await registry.teams.all(), gid, give=give, spare=on_spared)
        async for item in grant.each_below(top):
            yield item.name, item.attributes
    await files.commit()
    await registry.teams.put(str(top.inode), lambda _: gid)


async def open_to_group(files: Files, found: Attributes, gid: int) -> None:
    """Let a group do with a folder or a regular file what its owner may."""
    is_folder, inode = stat.S_ISDIR(found.mode), found.inode
    allowed = 0o7 if is_folder else found.mode >> 6 & 0o7
    special = found.mode & stat.S_ISVTX | stat.S_ISGID if is_folder else 0
    await files.perform(SetAttributes(inode, ROOT, gid=gid))
    if found.acl:
        await files.perform(SetXattr(inode, acls.ACCESS, _opened(found.acl, allowed), 0, ROOT))
    mode = found.mode & 0o777 | allowed << 3 | special
    await files.perform(SetAttributes(inode, ROOT, mode=mode))
    if is_folder:
        default = await attribute_of(files.client, inode, acls.DEFAULT, ROOT) or _plain(mode)
        await files.perform(SetXattr(inode, acls.DEFAULT, _opened(default, allowed), 0, ROOT))


def _plain(mode: int) -> bytes:
    shifts = {acls.OWNER: 6, acls.GROUP_OWNER: 3, acls.OTHERS: 0}
    return acls.pack(tuple(acls.AclEntry(tag, mode >> by & 0o7, 0) for tag, by in shifts.items()))


def _opened(packed: bytes, allowed: int) -> bytes:
    """Return the list with more for the owning group. The wider mask gives no other entry more."""
    entries = acls.parse(packed)
    mask = next((one.permissions for one in entries if one.tag == acls.MASK), 0o7)

    def changed(entry: acls.AclEntry) -> acls.AclEntry:
        if entry.tag in (acls.GROUP_OWNER, acls.MASK):
            return entry._replace(permissions=entry.permissions | allowed)
        is_masked = entry.tag in (acls.USER, acls.GROUP)
        return entry._replace(permissions=entry.permissions & mask) if is_masked else entry

    return acls.pack(tuple(map(changed, entries)))
