"""Gives what a person moves into a team folder the permissions of a new file there.

A rename keeps group and mode, so the team could not change the file, or not even read it. That is
right for mounts and the library, which follow POSIX. In the pages, in WebDAV and on synced devices,
people cannot change groups, and moving a file there means giving it to the team. That does not
include what a folder had lost before, which is closed to others.

A move within a team's tree changes nothing, even into a team folder of that group further down.
Only files that the mover owns, or may read and write, are changed: he could have copied those.
"""

import stat
from collections.abc import Mapping
from functools import partial

from dfs.files.user_files import CHANGE, Files, attribute_of
from dfs.gateway.accounts.team_trees import TeamGrant
from dfs.gateway.accounts.trashed_files import change_trash
from dfs.gateway.common.rights import Node
from dfs.gateway.web.call import Call
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.operations import SetAttributes, SetXattr
from dfs.rules.namespace import acls
from dfs.rules.namespace.permissions import READ, WRITE, may, owns


async def adopt(
    call: Call, source: Node, target: Node, name: bytes, *, spares_private: bool = False
) -> None:
    """Adapt the file or tree that has moved from the folder `source` to `name` in `target`."""
    if source.inode == target.inode:
        return
    teams = await call.parts.teams.all()
    entered, left = (
        [step.attributes.inode for step in folder.ancestry if str(step.attributes.inode) in teams]
        for folder in (target, source)
    )
    if left and not entered:
        await _take_out(call, teams, teams[str(left[-1])], target, name)
    groups_above_both = {teams[str(folder)] for folder in entered if folder in left}
    if not entered or teams[str(entered[-1])] in groups_above_both:
        return
    files = call.files(ROOT)
    default_acl = await attribute_of(files.client, target.inode, acls.DEFAULT, ROOT)
    top = await files.child(target.inode, name)
    if default_acl is None or top is None:
        return
    movers = target.callers_for(CHANGE)
    gid = target.attributes.gid

    def is_allowed(found: Attributes) -> bool:
        is_spared = spares_private and not found.mode & (stat.S_IRGRP | stat.S_IROTH)
        return not is_spared and any(_may_give_away(found, mover) for mover in movers)

    async def give(found: Attributes) -> None:
        if stat.S_ISDIR(found.mode):
            await change_trash(files.client, found.inode, partial(_close, files), recursive=False)
        await _inherit(files, found, gid, default_acl)

    await TeamGrant(files, teams, gid, give=give, allowed=is_allowed).tree(top)
    await files.commit()


async def _take_out(call: Call, teams: Mapping[str, int], gid: int, to: Node, name: bytes) -> None:
    """What a member takes into a folder of his own becomes his, as a copy would."""
    files, mover = call.files(ROOT), to.caller_for(CHANGE)
    top = await files.child(to.inode, name)
    if top is None or to.attributes.uid != mover.uid:
        return
    has_own_group = mover.gid == mover.uid  # any other might have more members than the team

    def is_allowed(found: Attributes) -> bool:
        if stat.S_ISDIR(found.mode) and found.mode & stat.S_ISVTX and not owns(found, mover):
            return False  # as its owner he could delete his colleagues' files
        return str(found.inode) not in teams and _may_give_away(found, mover)

    async def give(found: Attributes) -> None:
        await files.give(found.inode, mover.uid, mover.gid if has_own_group else found.gid)

    await TeamGrant(files, teams, gid, give=give, allowed=is_allowed).tree(top)
    await files.commit()


async def _close(files: Files, lost: Attributes) -> None:
    """Only the folders above had kept others from it."""
    if lost.mode & stat.S_IRWXO and not stat.S_ISLNK(lost.mode):
        mode = stat.S_IMODE(lost.mode) & ~stat.S_IRWXO
        await files.perform(SetAttributes(lost.inode, ROOT, mode=mode))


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
