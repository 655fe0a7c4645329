"""Closes in snapshots what has been closed since: the past is only for who may read it now, too.

A snapshot keeps the permissions of its time, so that a restore brings them back. They are one
condition, and `as_now` adds the other. Every way into a snapshot passes each file and directory on
its path through it. `master.history._private` does the same for the trash.

The present is read under ordinary leases, so a `chmod` counts as soon as it has returned.
"""

from __future__ import annotations

import errno
import stat
from collections.abc import Awaitable
from typing import TYPE_CHECKING

from msgspec.structs import replace

from dfs.client.snapshot_names import name_of
from dfs.errors import Failure, ignoring
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.names import GetNames, Names
from dfs.messages.trash import ListLost, LostNames
from dfs.namespace import rights
from dfs.namespace.permissions import EXECUTE, READ, may, still_allows
from dfs.namespace.snapshot_inodes import is_history, is_listing, present_of

if TYPE_CHECKING:
    from dfs.client import Client

_FOR_ALL = 0o111  # times a permission: that one for owner, group and others


def note_place(client: Client, inode: int, directory: int, name: bytes) -> None:
    """Remember under which name an inode of a snapshot was found, for a later `as_now`."""
    if name not in (b".", b"..") and not is_listing(directory):
        client.shared.past_places.put(inode, (present_of(directory), name))


async def found_in(
    client: Client, caller: Credentials, directory: int, name: bytes, then: Attributes
) -> Attributes:
    """`as_now` for what a look-up or a listing has returned."""
    if not is_history(then.inode):
        return then
    note_place(client, then.inode, directory, name)
    return await as_now(client, caller, then)


async def as_now(client: Client, caller: Credentials, then: Attributes) -> Attributes:
    """Return the attributes without the permissions that this caller has lost since the snapshot.

    Those of the present, and of what is still open to the caller, are returned as they are.
    """
    if not is_history(then.inode) or is_listing(then.inode) or stat.S_ISLNK(then.mode):
        return then
    if (credential := client.shared.sessions.credential) is not None:
        caller = rights.mapped(credential, caller)
    if caller.uid == 0:
        return then
    try:
        lost = await _lost_permissions(client, caller, then)
    except Failure as failure:
        if failure.errno != errno.EACCES:  # the leader keeps the present from this credential
            raise
        lost = READ | EXECUTE
    kept = sum(one for one in (READ, EXECUTE) if not lost & one and may(then, caller, one))
    if not any(lost & one and may(then, caller, one) for one in (READ, EXECUTE)):
        return then
    return replace(then, mode=then.mode & ~0o777 | kept * _FOR_ALL, acl=b"")


async def _lost_permissions(client: Client, caller: Credentials, then: Attributes) -> int:
    later = await _later_states(client, caller, then)
    if later is None:
        return READ | EXECUTE
    if not stat.S_ISDIR(then.mode):
        return 0 if all(still_allows(one, caller, READ) for one in later) else READ | EXECUTE
    wants = READ, EXECUTE
    return sum(want for want in wants if not all(still_allows(one, caller, want) for one in later))


async def _later_states(
    client: Client, caller: Credentials, then: Attributes
) -> list[Attributes] | None:
    """Return what has become of an inode; None if it has moved out of the caller's reach."""
    inode, place = present_of(then.inode), client.shared.past_places.get(then.inode)
    named = await _unless_gone(client.lookup(*place)) if place else None
    if named is not None and named.inode == inode:
        return [named]
    now = await _unless_gone(client.attributes(inode))
    living = [now] if now is not None and now.nlink else []
    if place is None or caller.uid == (living or [then])[0].uid:
        return living
    kept = await _in_trash(client, caller, place)
    own = [one for one in kept if one.inode == inode]
    if living and not own:
        return living if await _reaches(client, caller, living[0], place[0]) else None
    return [*living, *own, *_successors(then, kept, named)]


async def _in_trash(
    client: Client, caller: Credentials, place: tuple[int, bytes]
) -> list[Attributes]:
    """Return what was lost under a name, the oldest first."""
    asker = ROOT if client.rights is None else caller
    asked = ListLost(place[0], asker, place[1], with_attributes=True)
    with ignoring(errno.ENOENT):
        lost = (await client.cluster_call(asked, LostNames)).lost
        return [one.attributes for one in lost if one.attributes is not None]
    return []


def _successors(
    then: Attributes, kept: list[Attributes], named: Attributes | None
) -> list[Attributes]:
    """Editors save a file as another inode, and a later `chmod` reaches only the last one."""
    last = kept[-1:] if named is None else [named]
    return [one for one in last if stat.S_IFMT(one.mode) == stat.S_IFMT(then.mode)]


async def _reaches(client: Client, caller: Credentials, moved: Attributes, before: int) -> bool:
    """Whether the caller gets to an inode that has left its name in the directory `before`."""
    if stat.S_ISDIR(moved.mode):
        directories = [(await client.lookup(moved.inode, b"..")).inode]
    elif await _is_in(client, before, moved.inode):
        return True
    elif client.rights is None:
        names = (await client.cluster_call(GetNames(moved.inode), Names)).names
        directories = [directory for directory, _ in names]
    else:
        return False  # a credential cannot ask where a file is
    for directory in directories:
        if await _can_search(client, caller, directory):
            return True
    return False


async def _is_in(client: Client, directory: int, inode: int) -> bool:
    with ignoring(errno.ENOENT, errno.ESTALE):
        return await name_of(client, directory, inode) is not None
    return False


async def _can_search(client: Client, caller: Credentials, directory: int) -> bool:
    at, below = await client.attributes(directory), 0
    while still_allows(at, caller, EXECUTE):
        if at.inode in (client.root_inode, below):
            return True
        at, below = await client.lookup(at.inode, b".."), at.inode
    return False


async def _unless_gone(found: Awaitable[Attributes]) -> Attributes | None:
    with ignoring(errno.ENOENT, errno.ESTALE, errno.ENOTDIR):
        return await found
    return None
