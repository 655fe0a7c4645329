"""The earlier states of a file that snapshots have. `dfs.client.trash` has the other ones."""

from __future__ import annotations

import errno
import stat
from dataclasses import dataclass

from dfs.client import Client, snapshots
from dfs.client.tree import Tree
from dfs.errors import Failure
from dfs.messages.common import Attributes, Credentials
from dfs.messages.snapshots import Snapshot
from dfs.namespace import history

_ABSENT = errno.ENOENT, errno.ENOTDIR, errno.EACCES, errno.ELOOP, errno.ESTALE


@dataclass(frozen=True)
class Frozen:
    """A file as a snapshot has it."""

    snapshot: Snapshot
    attributes: Attributes


async def in_snapshots(client: Client, caller: Credentials, path: bytes) -> list[Frozen]:
    """Return the file's states but the present one, each from the newest snapshot that has it."""
    now = await _file(Tree(client, caller), path)
    states: dict[tuple[int, int], Frozen | None] = {} if now is None else {_state(now): None}
    for snapshot in await open_to(client, caller):
        if (found := await in_snapshot(client, caller, snapshot, path)) is not None:
            states.setdefault(_state(found.attributes), found)
    return list(filter(None, states.values()))


async def open_to(client: Client, caller: Credentials) -> tuple[Snapshot, ...]:
    """Return the snapshots that the caller may enter, the newest first."""
    found = await snapshots.listed(client)
    return () if found.root_only and caller.uid != 0 else found.snapshots


async def in_snapshot(
    client: Client, caller: Credentials, snapshot: Snapshot, path: bytes
) -> Frozen | None:
    """Return the regular file at that path, if the caller could reach it then."""
    found = await _file(Tree(client, caller, snapshot.root), path)
    return None if found is None else Frozen(snapshot, found)


async def _file(tree: Tree, path: bytes) -> Attributes | None:
    try:
        found = await tree.find(path, follow=False)
    except Failure as failure:
        if failure.errno not in _ABSENT:
            raise
        return None
    return found if stat.S_ISREG(found.mode) else None


def _state(file: Attributes) -> tuple[int, int]:
    return history.present_of(file.inode), file.data_version
