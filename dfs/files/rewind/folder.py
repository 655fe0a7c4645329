"""The folder that is rewound, its user, and the snapshots that this user may use for it (R3)."""

import errno
import stat
from collections.abc import Callable
from dataclasses import dataclass
from datetime import UTC, datetime
from functools import partial
from itertools import dropwhile

from dfs.client import Client, snapshots, versions
from dfs.errors import Code, Failure, ignoring, os_failure
from dfs.files.rewind.readers import Gates, behind
from dfs.files.user_files import Files, attribute_of
from dfs.layout import PATH_MAX_BYTES, ROOT_INODE
from dfs.messages.common import ROOT, Attributes
from dfs.messages.snapshots import Snapshot
from dfs.rules.namespace import private_history
from dfs.rules.namespace.flags import JUNCTION
from dfs.rules.namespace.permissions import EXECUTE
from dfs.rules.namespace.rewinding import can, can_list
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.snapshot_inodes import present_of

DEPTH_MAX = PATH_MAX_BYTES // 2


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

    async def compute[**P, T](self, work: Callable[P, T], *args: P.args, **kwargs: P.kwargs) -> T:
        """Run a pure pass over a plan in a thread. It may take longer than a lease lasts."""
        return await self.files.env.run_blocking(partial(work, *args, **kwargs), "rewind")

    async def shard(self) -> Client:
        """Return the client of its shard, which takes junctions for empty directories."""
        return await self.files.client.client_of(self.inode)

    async def snapshots(self) -> list[Snapshot]:
        """Return those of its shard that the user may enter, the newest first."""
        found = await versions.open_to(await self.shard(), self.files.caller)
        return [one for one in found if one.taken_ns >= self.since_ns]

    async def are_snapshots_closed(self) -> bool:
        """Whether only root may enter snapshots, and the user is another."""
        return (
            bool(self.files.caller.uid) and (await snapshots.listed(await self.shard())).root_only
        )

    async def folders_above(self) -> list[Attributes]:
        """Return them as they are now, the nearest first."""
        client, found, at = self.files.client, list[Attributes](), self.inode
        while at != client.root_inode and len(found) < DEPTH_MAX:
            found.append(await client.lookup(at, b".."))
            at = found[-1].inode
        return found

    async def gates_above(self, frozen: Attributes, snapshot: Snapshot) -> Gates:
        """Return those of the folders that it was in. In other shards, the present ones count."""
        shard, then = await self.shard(), await self._folders_then(frozen, snapshot)
        outer = dropwhile(
            lambda one: shard_of(one.inode) == shard.shard, await self.folders_above()
        )
        return behind((), *[await self.unmasked(one) for one in then], *outer)

    async def unmasked(self, frozen: Attributes) -> Attributes:
        """Snapshots show an open bucket as closed. Its present permissions stand in for the old."""
        if frozen.mode & (stat.S_IRWXG | stat.S_IRWXO):
            return frozen
        shard, inode = await self.shard(), present_of(frozen.inode)
        with ignoring(errno.ENOENT, errno.EACCES, errno.EPERM):
            mark = await attribute_of(shard, inode, private_history.NAME, ROOT)
            if mark and private_history.decode(mark) == private_history.ALWAYS:
                return await shard.attributes(inode)
        return frozen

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
        shard, above = await self.shard(), await self._folders_then(frozen, snapshot)
        if not all(can(one, self.files.caller, EXECUTE) for one in above):
            return False
        passed = (present_of(one.inode) for one in (frozen, *above))
        return self.within in (0, *passed) or shard_of(self.within) != shard.shard

    async def _folders_then(self, frozen: Attributes, snapshot: Snapshot) -> list[Attributes]:
        """Return the folders above it in its shard, without the directory of a shard's volumes."""
        shard, found = await self.shard(), list[Attributes]()
        while frozen.inode != snapshot.root:
            frozen = await shard.lookup(frozen.inode, b"..")
            if not shard.shard or present_of(frozen.inode) != ROOT_INODE:
                found.append(frozen)
        return found
