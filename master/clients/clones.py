"""Ends the write tokens of chunks that a clone shares, before the clone is answered.

Otherwise whoever could write the source could change the copy later. A shared chunk gets no new
write tokens, so it is enough to raise its version once. A new leader may do that once more. Frozen
chunks need nothing, since chunkservers refuse limited writes to them. A fresh one stays fresh, and
so reads as zeros (`master.state.chunks.file_chunks`).
"""

from dfs.caches.lru import LruCache
from dfs.errors import Code, Failure
from dfs.messages.operations import CloneChunks
from dfs.rules.namespace import extents
from dfs.rules.namespace.cloning import CHUNKS_AT_ONCE
from master.chunks.resync import Resync
from master.shared import Shared
from master.state import queries, snapshots
from master.state.records import Chunk
from master.state.volumes import credentials, volume_rows

REMEMBERED = 16 * CHUNKS_AT_ONCE


class CloneSealer:
    """Raises the versions of cloned chunks, for one leadership."""

    def __init__(self, shared: Shared, resync: Resync) -> None:
        self._tables = shared.tables
        self._limits = shared.limits
        self._resync = resync
        # By handle: the highest version for which a write token may exist.
        self._exposed = LruCache[int, int](most_entries=REMEMBERED)

    async def seal(self, clone: CloneChunks) -> None:
        """Call this after the commit. Raises OUTCOME_UNKNOWN, on which the client asks again."""
        if not credentials.has_writers(self._tables, volume_rows.tag_of(self._tables, clone.inode)):
            return
        chunks = self._unfrozen(clone)
        try:
            for chunk in chunks:
                if self._is_exposed(chunk):
                    await self._resync.retire_version(chunk.handle)
        except Failure as failure:
            raise Failure(Code.OUTCOME_UNKNOWN, failure.message) from failure
        handles = [chunk.handle for chunk in chunks]
        is_resynced = await self._resync.until_resynced(handles, self._limits.raise_timeout_s)
        if not is_resynced or any(map(self._is_exposed, self._unfrozen(clone))):
            text = f"the chunks of inode {clone.inode} are not resynced for their clone yet"
            raise Failure(Code.OUTCOME_UNKNOWN, text)

    def _unfrozen(self, clone: CloneChunks) -> list[Chunk]:
        frontier = snapshots.catalog(self._tables).frontier
        count = min(clone.count, CHUNKS_AT_ONCE)
        found = []
        for _, extent in extents.between(self._tables, clone.target, clone.at, count):
            chunk = queries.chunk_by_handle(self._tables, extent.handle)
            if chunk is None or chunk.handle < frontier or chunk.packing is not None:
                continue
            if chunk.shared and not chunk.fresh:
                found.append(chunk)
        return found

    def _is_exposed(self, chunk: Chunk) -> bool:
        if self._exposed.get(chunk.handle) is None:
            self._exposed.put(chunk.handle, chunk.version)
        return self._exposed.get(chunk.handle) == chunk.version
