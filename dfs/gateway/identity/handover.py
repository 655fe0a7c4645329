"""Hands the home of somebody who has left over to a colleague, as a team folder.

The folder is only renamed, within its directory. So nothing is copied, and it keeps its quota,
storage class, versions and comments. The folder's owner changes last: until then an interrupted
handover can be repeated. Afterwards a new account can have the old name.
"""

import errno
import os
import re
import stat
from functools import partial
from itertools import count
from pathlib import PurePosixPath
from typing import NamedTuple

from dfs.client.shards.isolation import unless_away
from dfs.client.tree import Tree
from dfs.errors import ignoring, quoted
from dfs.files.user_files import Files, listed
from dfs.files.walk import Walk
from dfs.gateway.accounts.accounts import Account
from dfs.gateway.accounts.registry import Registry, refusal
from dfs.gateway.accounts.team_folders import open_to_group
from dfs.gateway.accounts.team_trees import TeamGrant
from dfs.gateway.accounts.trashed_files import change_trash
from dfs.gateway.common.ancestors import AncestryFinder
from dfs.gateway.identity.management import People
from dfs.gateway.s3.store.below import buckets_in, version_folders
from dfs.gateway.s3.store.buckets import Bucket, Buckets
from dfs.gateway.s3.store.record import Grant
from dfs.messages.common import ROOT, Attributes

_GROUP_PREFIX = "handover-"


class Leaver(NamedTuple):
    """An account that may be deleted already."""

    name: str
    uid: int
    home: str


async def deleted_with_homes(registry: Registry, *, waits: bool = True) -> list[Leaver]:
    """Return the deleted accounts whose homes are still in /home.

    Unless it `waits`, homes whose shard is away are left out.
    """
    files, found = registry.files, list[Leaver]()
    homes = await files.descend(files.client.root_inode, (b"home",))
    if homes is None:
        return []
    async for entry in listed(files.client, homes, stand_ins=not waits):
        name, uid = os.fsdecode(entry.name), entry.attributes.uid
        if await registry.accounts.find(uid) is not None:
            continue
        for former in await registry.accounts.former_names(uid):
            if name == former.name or _is_new_name(name, former.name):
                found.append(Leaver(former.name, uid, f"/home/{name}"))
                break
    return found


async def find_leaver(registry: Registry, name: str) -> Leaver:
    """A deleted account comes before a newcomer of the same name. Raises Failure."""
    for leaver in await deleted_with_homes(registry):
        if leaver.name == name:
            return leaver
    account = await registry.named(name)
    return Leaver(name, account.uid, account.home)


async def hand_over(people: People, leaver: Leaver, receiver: Account, group: str = "") -> str:
    """Disable the leaver, and return the team folder's path. Raises Failure.

    Without a `group`, the team is a new one with only the receiver.
    """
    registry, files = people.registry, people.registry.files
    if receiver.uid == leaver.uid or receiver.role == "guest" or not receiver.enabled:
        raise refusal(f"{receiver.name} cannot take the files: choose another enabled user")
    leaver = await _with_present_home(registry, leaver)
    home = await _own_home(registry, leaver)
    gid = await _team_of(people, receiver, group, home)
    if await people.accounts.find(leaver.uid):
        await people.disable(leaver.uid)
    await _pass_on_inherited(people, leaver, receiver)
    await _give_contents(registry, home, leaver.uid, receiver.uid, gid)
    await open_to_group(files, home, gid)
    await registry.teams.put(str(home.inode), lambda _: gid)
    name = await _rename(registry, leaver)
    await files.give(home.inode, receiver.uid, gid)
    await files.commit()
    await people.accounts.set(leaver.uid, home="")
    return str(PurePosixPath(leaver.home).with_name(name))


async def _teams_without_members(registry: Registry) -> dict[int, int]:
    """Return the gids of the team folders that no enabled account is a member of, by inode."""
    if registry.accounts.machine and registry.accounts.machine.rules:
        return {}  # most members have no document
    accounts = [one for one in await registry.accounts.all() if one.enabled]
    gids = {gid for one in accounts for gid in (one.gid, *one.groups)}
    return {
        int(inode): gid for inode, gid in (await registry.teams.all()).items() if gid not in gids
    }


async def warnings_after_leaving(registry: Registry) -> list[str]:
    finder, found = AncestryFinder(registry.files.client), []
    for inode, gid in (await _teams_without_members(registry)).items():
        if path := await unless_away(
            registry.files.client, inode, partial(finder.path_of, inode), b""
        ):
            group = await registry.accounts.groups.name_of(gid)
            text = f"the team folder {quoted(path)} has no enabled member"
            found.append(f"{text}: add somebody to the group {group}")
    return found


async def _pass_on_inherited(people: People, leaver: Leaver, receiver: Account) -> None:
    """What only the leaver had taken over from others goes to the receiver, too."""
    registry = people.registry
    for inode, gid in (await _teams_without_members(registry)).items():
        if not (await people.accounts.groups.name_of(gid)).startswith(_GROUP_PREFIX):
            continue
        with ignoring(errno.ENOENT):
            folder = await registry.files.attributes(inode)
            if folder.uid == leaver.uid:
                await _give_contents(registry, folder, leaver.uid, receiver.uid, gid)
                await _join(people, receiver, gid)
                await registry.files.give(inode, receiver.uid, gid)


async def _join(people: People, account: Account, gid: int) -> None:
    account = await people.accounts.find(account.uid) or account
    if gid not in account.groups:
        await people.change(account, {"groups": (*account.groups, gid)})


def _is_new_name(name: str, login: str) -> bool:
    return re.fullmatch(rf"Files of {re.escape(login)}( \(\d+\))?", name) is not None


async def _with_present_home(registry: Registry, leaver: Leaver) -> Leaver:
    """An interrupted handover may have renamed the home already."""
    tree, path = Tree(registry.files.client, ROOT), PurePosixPath(leaver.home or "/")
    above = await tree.find_or_none(os.fsencode(path.parent))
    if above is None or await tree.find_or_none(os.fsencode(path)):
        return leaver
    async for entry in registry.files.listed(above.inode):
        name = os.fsdecode(entry.name)
        if entry.attributes.uid == leaver.uid and _is_new_name(name, leaver.name):
            return leaver._replace(home=str(path.with_name(name)))
    return leaver


async def _own_home(registry: Registry, leaver: Leaver) -> Attributes:
    path = PurePosixPath(leaver.home or "/")
    home = await Tree(registry.files.client, ROOT).find_or_none(os.fsencode(path))
    if home is None or not path.name or home.uid != leaver.uid or not stat.S_ISDIR(home.mode):
        raise refusal(f"{leaver.name} owns no home folder, so there is nothing to hand over")
    for other in await registry.accounts.all():
        if other.uid != leaver.uid and PurePosixPath(other.home).is_relative_to(path):
            raise refusal(f"{path} also has the home of {other.name}: give them another one first")
    return home


async def _team_of(people: People, receiver: Account, group: str, home: Attributes) -> int:
    if group:
        gid = await people.accounts.groups.gid_of(group)
        if gid is None or gid not in (receiver.gid, *receiver.groups):
            raise refusal(f"{receiver.name} is in no group {group!r}: name one of their groups")
        return gid
    if people.machine.rules:
        raise refusal(f'with people = "system" no group is made: name one of {receiver.name}')
    gid = await people.registry.gid_for(f"{_GROUP_PREFIX}{home.inode}")
    await _join(people, receiver, gid)
    return gid


async def _give_contents(
    registry: Registry, home: Attributes, old_uid: int, new_uid: int, gid: int
) -> None:
    """Other people's files keep their permissions.

    A file's owner changes last, so a repeated handover finds what is unfinished.
    """
    files, teams = registry.files, await registry.teams.all()

    async def give(found: Attributes) -> None:
        if found.uid == old_uid:
            await open_to_group(files, found, gid)
            await files.give(found.inode, new_uid, gid)

    async def change_owner(found: Attributes) -> None:
        if found.uid == old_uid:
            await files.give(found.inode, new_uid, found.gid)

    async def give_lost(lost: Attributes) -> None:
        is_plain = stat.S_ISDIR(lost.mode) or stat.S_ISREG(lost.mode)
        is_of_other_team = lost.gid != gid and lost.gid in teams.values()
        await (give if is_plain and not is_of_other_team else change_owner)(lost)

    await change_trash(files.client, home.inode, give_lost, recursive=True)
    async for item in TeamGrant(files, teams, gid, give=give, spare=change_owner).each_below(home):
        if item.is_folder:
            await change_trash(files.client, item.attributes.inode, give_lost, recursive=True)
    await _give_buckets(files, home, old_uid, new_uid)


async def _give_buckets(files: Files, home: Attributes, old_uid: int, new_uid: int) -> None:
    """Only its owner manages a bucket. Old versions lie elsewhere, and keep their permissions."""
    client = files.client
    path = await AncestryFinder(client).path_of(home.inode)
    for folder in await version_folders(client, path) if path else ():
        walk = Walk(files, folder.attributes, hidden="include", vanished="skip", junctions="skip")
        async for _, _, version in walk:
            if version.uid == old_uid and stat.S_ISREG(version.mode) and version.nlink == 1:
                with ignoring(errno.EPERM, errno.ENOENT):  # it is locked, or has just expired
                    await files.give(version.inode, new_uid, version.gid)

    def change_owner(bucket: Bucket) -> None:
        bucket.owner = new_uid
        if bucket.acl is not None:
            heirs = {f"uid:{old_uid}": f"uid:{new_uid}"}
            bucket.acl = tuple(Grant(heirs.get(g.who, g.who), g.permission) for g in bucket.acl)

    for bucket in await buckets_in(client, home):
        if bucket.owner == old_uid:
            await Buckets(client.env, client).change(bucket.name, change_owner)


async def _rename(registry: Registry, leaver: Leaver) -> str:
    files = registry.files
    place = await Tree(files.client, ROOT).place(os.fsencode(PurePosixPath(leaver.home)))
    if _is_new_name(os.fsdecode(place.name), leaver.name):
        return os.fsdecode(place.name)
    name, numbers = f"Files of {leaver.name}", count(2)
    while await files.child(place.parent, os.fsencode(name)):
        name = f"Files of {leaver.name} ({next(numbers)})"
    await files.rename(place.parent, place.name, place.parent, os.fsencode(name), exclusive=True)
    return name
