"""The folder that is rewound, its user, and the snapshots that this user may use for it (R3)."""

from __future__ import annotations

import errno
import stat
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from typing import ParamSpec, TypeVar

from dfs.client import Client, versions
from dfs.errors import Code, Failure, ignoring, os_failure
from dfs.files.user_files import Files
from dfs.layout import ROOT_INODE
from dfs.messages.common import Attributes
from dfs.messages.snapshots import Snapshot
from dfs.namespace._rewinding import can, can_list
from dfs.namespace.flags import JUNCTION
from dfs.namespace.permissions import EXECUTE
from dfs.namespace.shard_inodes import shard_of
from dfs.namespace.snapshot_inodes import present_of

P = ParamSpec("P")
T = TypeVar("T")


class RefusedError(Failure):
    """Nothing was changed. The message has cause and remedy, and only paths within the folder."""

    def __init__(self, kind: str, number: int, text: str, client: str = "") -> None:
        super().__init__(Code.ERRNO, text, errno=number)
        self.kind = kind  # the code of the REST interface
        self.client = client  # that the message names, in parentheses


def time_text(time_ns: int) -> str:
    return datetime.fromtimestamp(time_ns // 10**9, UTC).strftime("%Y-%m-%d %H:%M:%S UTC")


@dataclass(frozen=True)
class Folder:
    """`path` leads to it from the root, without symlinks.

    A share or a token reaches only what was below the directory `within`, and from `since_ns` on.
    `admit` is called for each name that is held in memory, and may refuse it.
    """

    files: Files
    inode: int
    path: bytes
    within: int = 0
    since_ns: int = 0
    admit: Callable[[], None] = lambda: None

    @property
    def has_root(self) -> bool:
        """Whether the client can take steps as root on its user's behalf."""
        rights = self.files.client.rights
        return rights is None or not rights.limits_users

    async def compute(self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a pure pass over a plan in a thread. It may take longer than a lease lasts."""
        return await self.files.env.run_blocking(partial(work, *args, **kwargs), "rewind")

    async def shard(self) -> Client:
        """Return the client of its shard, which takes junctions for empty directories."""
        return await self.files.client.client_of(self.inode)

    async def snapshots(self) -> list[Snapshot]:
        """Return those of its shard that the user may enter, the newest first."""
        found = await versions.open_to(await self.shard(), self.files.caller)
        return [one for one in found if one.taken_ns >= self.since_ns]

    async def in_snapshot(self, snapshot: Snapshot) -> Attributes | None:
        """Return the folder as it was, under any name, or else the one that had its path.

        None: there was none, or the user could not list it.
        """
        shard, found = await self.shard(), None
        with ignoring(errno.ENOENT, errno.EACCES):
            found = await shard.attributes(await shard.in_snapshot(snapshot.root, self.inode))
        with ignoring(errno.ENOENT, errno.ENOTDIR, errno.EACCES, errno.EREMOTE):
            found = found or await self._at_path(shard, snapshot)
        if found is None or not stat.S_ISDIR(found.mode) or found.flags & JUNCTION:
            return None
        is_open = can_list(found, self.files.caller) and await self._was_reached(found, snapshot)
        return found if is_open else None

    async def _at_path(self, shard: Client, snapshot: Snapshot) -> Attributes:
        """The path begins at the nearest directory above that the snapshot has."""
        names, below, at = self.path.split(b"/"), list[bytes](), self.inode
        found = None
        while found is None and names and at != shard.root_inode:
            below.append(names.pop())
            at = (await shard.lookup(at, b"..")).inode
            with ignoring(errno.ENOENT):
                found = await shard.attributes(await shard.in_snapshot(snapshot.root, at))
        if found is None or (at == ROOT_INODE and shard.shard):
            raise os_failure(errno.ENOENT)
        for name in reversed(below):
            found = await shard.lookup(found.inode, name)
        return found

    async def _was_reached(self, frozen: Attributes, snapshot: Snapshot) -> bool:
        """Above a volume of another shard, the present permissions and `since_ns` count."""
        shard, passed = await self.shard(), [present_of(frozen.inode)]
        while frozen.inode != snapshot.root:
            frozen = await shard.lookup(frozen.inode, b"..")
            passed.append(present_of(frozen.inode))
            is_above_volumes = shard.shard and passed[-1] == ROOT_INODE
            if not is_above_volumes and not can(frozen, self.files.caller, EXECUTE):
                return False
        return self.within in (0, *passed) or shard_of(self.within) != shard.shard
