"""Keeps a removal behind the copy that a move has made (S7).

mv(1) copies and then removes, without fsync. The commit queues of two shards could commit the
removal and lose the copy.

A copy is made after its source was read. So a removal waits for what other shards have got from
this client since the file was first read here. Other removals wait for nothing, and a shard that is
away does not hold them up. If something has been lost there since, the removal fails once, with
EIO. So a move keeps its source, and a person can still remove the file.

A power cut could still take the copy's data. So those of the files that have the size of the
removed one are synced, too. Syncing all of them would make a removal wait for unrelated data.

A move also copies within a shard, as between two volumes. So from the first rename that a shard has
refused with EXDEV, its own removals wait for such data, too. Its names are in order anyway.
"""

import errno
import logging
import math
import stat

from dfs.caches.lru import LruCache
from dfs.client.client import Client
from dfs.client.shards.clients import ShardClients
from dfs.errors import Code, Failure, ignoring, quoted
from dfs.rules.namespace.shard_inodes import shard_of

log = logging.getLogger(__name__)


def _has_made(client: Client) -> bool:
    return client.shared.made_at > -math.inf


async def _size_of(client: Client, inode: int) -> int:
    """Return the size of a regular file; 0 for anything else."""
    with ignoring(Code.ERRNO):  # the removal itself says what is wrong
        found = await client.attributes(inode)
        return found.size_bytes if stat.S_ISREG(found.mode) else 0
    return 0


class RemovalOrder:
    """Remembers when the last `limits.remembered_files` inodes were first read."""

    def __init__(self, clients: ShardClients, *, is_on: bool = True) -> None:
        self._is_on = is_on
        self._clients, self._env = clients, clients.home.shared.env
        self._limits = clients.home.shared.limits
        self._read_at = LruCache[int, float](most_entries=max(1, self._limits.remembered_files))
        self.copies_within_shards = False

    def note_read(self, inode: int) -> None:
        """A program opens the file, lists the directory, or reads the link."""
        if self._is_on and self._read_at.get(inode) is None:
            self._read_at.put(inode, self._env.clock.monotonic())

    async def before_removing(self, client: Client, parent: int, name: bytes) -> None:
        """Return when the name in that client's shard may be removed. Raises Failure with EIO."""
        targets = [
            one
            for one in self._clients
            if (one is not client or self.copies_within_shards) and _has_made(one)
        ]
        if not targets or not self._is_on:
            return
        inode = client.known_name(parent, name)
        if inode is None:
            with ignoring(Code.ERRNO):  # the removal itself says what is wrong
                inode = (await client.lookup(parent, name)).inode
        read_at = self._read_at.get(inode) if inode else None
        if not inode or read_at is None:
            return
        size_bytes = 0
        for target in targets:
            if target.shared.made_at >= read_at:
                size_bytes = size_bytes or await _size_of(client, inode)
                if not await self._until_durable(target, inode, read_at, size_bytes):
                    raise self._refusal(target, name, "does not take changes of this client")
                if target.shared.lost_at >= read_at:
                    self._read_at.pop(inode)
                    raise self._refusal(target, name, "has lost changes of this client")

    async def _until_durable(
        self, target: Client, source: int, since: float, size_bytes: int
    ) -> bool:
        """Returns False if the copies are neither durable nor known to be lost."""
        with self._env.clock.move_on_after(self._limits.retry_for_s):
            if target.shard != shard_of(source):
                await target.commit_closed(since)
            is_synced = not size_bytes or await target.sync_copies(source, since, size_bytes)
            return is_synced or target.shared.lost_at >= since
        return False

    def _refusal(self, target: Client, name: bytes, what: str) -> Failure:
        text = f"{quoted(name)} is not removed: shard {target.shard} {what}, perhaps its copy"
        log.warning("%s: %s", self._env.name, text)
        return Failure(Code.UNAVAILABLE, text, errno=errno.EIO)
