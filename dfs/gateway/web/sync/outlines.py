"""Computes and caches the sums and the tables of runs of large files, for delta transfers.

One request works for `WORK_S` at most, and the next one goes on from there. An entry counts only
within one session of the gateway: after a restore of the masters, versions are used again.
"""

import errno
from dataclasses import dataclass, field

import trio

from dfs.caches.lru import LruCache
from dfs.client import Client, OpenFile
from dfs.errors import os_failure
from dfs.files.content import claim_reading
from dfs.files.user_files import READ_BYTES
from dfs.messages.common import Attributes
from dfs.remote.sync_protocol.deltas import Outliner
from dfs.remote.sync_protocol.messages import Outlined
from dfs.runtime import Env

WORK_S = 10.0
KEPT_BYTES = 32 << 20
ENTRY_BYTES, UNFINISHED_BYTES = 1000, 80 << 10
BYTES_PER_TABLE_BYTE = 50_000  # about


@dataclass(slots=True)
class _Entry:
    outliner: Outliner = field(default_factory=Outliner)
    lock: trio.Lock = field(default_factory=trio.Lock)
    result: Outlined | None = None


class Outlines:
    """The outlines that one gateway knows. It checks no rights."""

    def __init__(self, env: Env, client: Client) -> None:
        self._clock, self._client = env.clock, client
        self._known = LruCache[tuple[int, ...], _Entry](most_bytes=KEPT_BYTES)

    async def of(self, file: OpenFile, version: Attributes) -> Outlined:
        """Return the outline of a version; an empty one if that needs more time. Raises ESTALE."""
        session = self._client.known_client(version.inode).session
        key = session, version.inode, version.data_version, version.size_bytes
        entry = self._known.get(key) or _Entry()
        self._keep(key, entry, version.size_bytes)
        claim_reading(version.size_bytes)
        with self._clock.move_on_after(WORK_S):
            async with entry.lock:
                while entry.outliner.length_bytes < version.size_bytes:
                    piece = await file.read(entry.outliner.length_bytes, READ_BYTES)
                    now = await self._client.attributes(version.inode)
                    if not len(piece) or (now.data_version, now.size_bytes) != key[2:]:
                        raise os_failure(errno.ESTALE)
                    entry.outliner.add(memoryview(piece))
                    await trio.lowlevel.checkpoint()
                if entry.result is None:
                    entry.result = Outlined(*entry.outliner.finish())
                    self._keep(key, entry, version.size_bytes)
        return entry.result or Outlined()

    def _keep(self, key: tuple[int, ...], entry: _Entry, file_bytes: int) -> None:
        """Even the largest outline is kept, since it may take several requests."""
        weight = ENTRY_BYTES + 2 * file_bytes // BYTES_PER_TABLE_BYTE
        if entry.result is None:
            weight += UNFINISHED_BYTES
        self._known.put(key, entry, min(weight, KEPT_BYTES))
