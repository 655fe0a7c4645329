"""Gives what a person moves into a team folder the permissions of a new file there.

A rename keeps group and mode, so the team could not change the file, or not even read it. That is
right for mounts, the library and the sync client, which follow POSIX. In the pages and in WebDAV,
people cannot change permissions, and moving a file there means giving it to the team.

Only files that the mover owns, or may read and write, are changed: he could have copied those.
"""

from __future__ import annotations

import stat

from dfs.files.user_files import CHANGE, Files, attribute_of
from dfs.gateway.accounts._team_trees import TeamGrant
from dfs.gateway.common.rights import Node
from dfs.gateway.web.call import Call
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.operations import SetAttributes, SetXattr
from dfs.namespace import acls
from dfs.namespace.permissions import READ, WRITE, may, owns


async def adopt(call: Call, source: Node, target: Node, name: bytes) -> None:
    """Adapt the file or tree that has moved from the folder `source` to `name` in `target`."""
    teams = await call.parts.teams.all()
    entered = [step for step in target.ancestry if str(step.attributes.inode) in teams]
    left = {step.attributes.inode for step in source.ancestry}
    if not entered or entered[-1].attributes.inode in left:
        return
    files = call.files(ROOT)
    default_acl = await attribute_of(files.client, target.inode, acls.DEFAULT, ROOT)
    top = await files.child(target.inode, name)
    if default_acl is None or top is None:
        return
    movers = target.callers_for(CHANGE)
    gid = target.attributes.gid
    grant = TeamGrant(
        files,
        teams,
        gid,
        give=lambda found: _inherit(files, found, gid, default_acl),
        allowed=lambda found: any(_may_give_away(found, mover) for mover in movers),
    )
    await grant.tree(top)
    await files.commit()


def _may_give_away(found: Attributes, mover: Credentials) -> bool:
    needed = READ | (CHANGE if stat.S_ISDIR(found.mode) else WRITE)
    return owns(found, mover) or may(found, mover, needed)


async def _inherit(files: Files, found: Attributes, gid: int, default_acl: bytes) -> None:
    is_folder = stat.S_ISDIR(found.mode)
    wanted = 0o777 if is_folder or found.mode & stat.S_IXUSR else 0o666
    acl, mode = acls.inherited(default_acl, wanted)
    await files.perform(SetAttributes(found.inode, ROOT, gid=gid))
    await files.perform(SetXattr(found.inode, acls.ACCESS, acl, 0, ROOT))
    if is_folder:
        mode |= stat.S_ISGID | found.mode & stat.S_ISVTX
        await files.perform(SetXattr(found.inode, acls.DEFAULT, default_acl, 0, ROOT))
    await files.perform(SetAttributes(found.inode, ROOT, mode=mode))
