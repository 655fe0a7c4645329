"""Finds the earlier versions of a file in snapshots. `dfs.client.trash` has the other ones.

A file is looked for by its path. If a snapshot has none there, the file or a directory above it may
have been renamed since, and it is looked for by its inode. Its owner and root find it wherever it
was. Others find it if it was in the same directory, and they could list that and read the file
then. A snapshot does not say in which other directory a file was, nor thus who could reach it.
"""

import errno
import stat
from collections.abc import Iterable
from contextlib import aclosing, suppress
from dataclasses import dataclass
from typing import NamedTuple

from dfs.client import Client, past, snapshots
from dfs.client.paging import entries_of
from dfs.client.trash import TrashCan
from dfs.client.tree import Tree
from dfs.errors import NO_SNAPSHOT, Failure
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.snapshots import Snapshot
from dfs.messages.trash import How
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.permissions import EXECUTE, READ, may
from dfs.rules.namespace.snapshot_inodes import present_of

_ABSENT = errno.ENOENT, errno.ENOTDIR, errno.EACCES, errno.ELOOP, errno.ESTALE


class Trail(NamedTuple):
    """An inode; with `name`, that name in it."""

    inode: int
    name: bytes = b""


@dataclass(frozen=True)
class Frozen:
    """A file as a snapshot has it."""

    snapshot: Snapshot
    attributes: Attributes


async def in_snapshots(client: Client, caller: Credentials, path: bytes) -> list[Frozen]:
    """Return the file's states but the present one, each from the newest snapshot that has it."""
    now = await _file(Tree(client, caller), path)
    states: dict[tuple[int, int], Frozen | None] = {} if now is None else {_state(now): None}
    trails = await trails_of(client, caller, path)
    for snapshot in await open_to(client, caller):
        if (found := await in_snapshot(client, caller, snapshot, path, trails)) is not None:
            states.setdefault(_state(found.attributes), found)
    return list(filter(None, states.values()))


async def open_to(client: Client, caller: Credentials) -> tuple[Snapshot, ...]:
    """Return the snapshots that the caller may enter, the newest first."""
    found = await snapshots.listed(client)
    return () if found.root_only and caller.uid != 0 else found.snapshots


async def trails_of(client: Client, caller: Credentials, path: bytes) -> list[Trail]:
    """Return where else snapshots may have the file at a path, or those that it has replaced."""
    tree, trails = Tree(client, caller), list[Trail]()
    if (now := await _file(tree, path)) is None:
        return trails
    with suppress(Failure):
        lost = await TrashCan(client, caller).versions(path)
        trails += (Trail(one.lost.inode) for one in lost if one.lost.how == How.REPLACED)
    place = await tree.place(path)
    return [Trail(now.inode), *trails, Trail(place.parent, place.name)]


async def in_snapshot(
    client: Client,
    caller: Credentials,
    snapshot: Snapshot,
    path: bytes,
    trails: Iterable[Trail] = (),
) -> Frozen | None:
    """Return the regular file at that path, if the caller could reach it then.

    Otherwise return what `by_trails` finds.
    """
    found = await _file(Tree(client, caller, snapshot.root), path)
    return (
        await by_trails(client, caller, snapshot, trails)
        if found is None
        else Frozen(snapshot, found)
    )


async def by_trails(
    client: Client, caller: Credentials, snapshot: Snapshot, trails: Iterable[Trail], top: int = 0
) -> Frozen | None:
    """Return the first regular file at one of the trails that the caller owns or could read.

    A trail with a name says in which directory to look for other people's files. With `top`, only
    what was below that directory counts, also for the owner.
    """
    trails = list(trails)
    for inode, name in trails:
        try:
            then = await client.in_snapshot(snapshot.root, inode)
            if (found := await _file(Tree(client, ROOT, then), name)) is None:
                continue
            found = await past.as_now(client, caller, found)
            if not top and caller.uid in (0, found.uid):
                return Frozen(snapshot, found)
            for place in (one for one in trails if one.name and may(found, caller, READ)):
                directory = await client.in_snapshot(snapshot.root, place.inode)
                is_open = await _was_open(client, caller, snapshot, directory, top)
                if is_open and await _contains(client, directory, found.inode, place.name):
                    return Frozen(snapshot, found)
        except Failure as failure:
            _raise_unless_absent(failure)
    return None


async def _was_open(
    client: Client, caller: Credentials, snapshot: Snapshot, directory: int, top: int
) -> bool:
    """Whether the caller could reach and list a snapshot's directory, by way of `top` if given."""
    at, wanted, passed = await client.attributes(directory), READ | EXECUTE, list[int]()
    while may(at, caller, wanted) and present_of(at.inode) not in passed:
        passed.append(present_of(at.inode))
        if at.inode == snapshot.root:
            return not top or top in passed
        at, wanted = await client.lookup(at.inode, b".."), EXECUTE
    return False


async def _contains(client: Client, directory: int, file: int, name_now: bytes) -> bool:
    """The likely names come first, which mostly saves the listing."""
    for name in (name_now, name_now.rpartition(b".")[0]):
        found = await _file(Tree(client, ROOT, directory), name)
        if found is not None and found.inode == file:
            return True
    async with aclosing(entries_of(client, directory)) as entries:
        async for entry in entries:
            if entry.attributes.inode == file and not entry.name.startswith(HIDDEN):
                return True
    return False


async def _file(tree: Tree, path: bytes) -> Attributes | None:
    try:
        found = await tree.find(path, follow=False)
    except Failure as failure:
        _raise_unless_absent(failure)
        return None
    return found if stat.S_ISREG(found.mode) else None


def _raise_unless_absent(failure: Failure) -> None:
    if failure.errno not in _ABSENT and failure.detail != NO_SNAPSHOT:
        raise failure


def _state(file: Attributes) -> tuple[int, int]:
    return present_of(file.inode), file.data_version
