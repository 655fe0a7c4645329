"""Closes in snapshots what has been closed since: the past is only for who may read it now, too.

A snapshot keeps the permissions of its time, so that a restore brings them back. They are one
condition, and `as_now` adds the other. Every way into a snapshot passes each file and directory on
its path through it. An inode that still has its name is judged by its present row. Any other is
judged by the leader, with the check that also serves the trash (`master.history.private`). So what
lies in a directory relies on the check of the way to it, which even its owner has to pass.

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
from dfs.messages.common import Attributes, Credentials
from dfs.messages.names import GetNames, Names
from dfs.messages.trash import Judged, JudgePast
from dfs.rules.levels import CLOSED_PAST
from dfs.rules.namespace import rights
from dfs.rules.namespace.permissions import EXECUTE, READ, may, still_allows
from dfs.rules.namespace.snapshot_inodes import in_slot, is_history, is_listing, present_of, slot_of

if TYPE_CHECKING:
    from dfs.client import Client

_FOR_ALL = 0o111  # times a permission: that one for owner, group and others
_QUESTIONS_MAX = 8  # about one inode; each takes it further along a line that is being changed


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
    kept = await _kept_permissions(client, caller, then)
    if stat.S_ISDIR(then.mode):
        return (READ | EXECUTE) & ~kept
    return 0 if kept & READ else READ | EXECUTE


async def _kept_permissions(client: Client, caller: Credentials, then: Attributes) -> int:
    inode, place = present_of(then.inode), client.shared.past_places.get(then.inode)
    named = await _unless_gone(client.lookup(*place)) if place else None
    if named is not None and named.inode == inode:
        return _allowed_by(named, caller)
    now = await _unless_gone(client.attributes(inode))
    if now and caller.uid == now.uid and not stat.S_ISDIR(now.mode):
        return READ | EXECUTE
    kept = _allowed_by(now, caller) if now else READ | EXECUTE
    if (await client.client_of(inode)).level >= CLOSED_PAST:
        directory = in_slot(slot_of(then.inode), place[0]) if place else then.inode
        where = directory, place[1] if place else b""
        top = client.root_inode
        asked = JudgePast(then.inode, then.mode, then.uid, *where, then.ctime_ns, caller, top)
        return kept & await _judged(client, asked)
    if now and now.nlink and place:  # the leader cannot follow a file yet
        return kept if await _reaches(client, caller, now, place[0]) else 0
    return kept


async def _judged(client: Client, asked: JudgePast) -> int:
    """Ask the leader, and again if clients had not committed a change of what it has looked at.

    Reading an inode here makes another client commit. After that it needs no second look.
    """
    checked = set[int]()
    for _ in range(_QUESTIONS_MAX):
        judged = await client.cluster_call(asked, Judged)
        new = [one for one in judged.seen if one[0] not in checked]
        checked.update(inode for inode, _ in new)
        if all([await _is_unchanged(client, *one) for one in new]):
            return judged.permissions
    return 0


async def _is_unchanged(client: Client, inode: int, ctime_ns: int) -> bool:
    with ignoring(errno.ENOENT, errno.ESTALE, errno.EACCES):
        return (await client.attributes(inode)).ctime_ns == ctime_ns
    return False


def _allowed_by(now: Attributes, caller: Credentials) -> int:
    return sum(want for want in (READ, EXECUTE) if still_allows(now, caller, want))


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
