"""Loads ranges of several open replicas into the page cache, in one trip to each disk's thread.

This is only a hint. It skips replicas that are closed or in use, and leaves errors to the reads
that follow.
"""

from __future__ import annotations

from collections.abc import Sequence

from chunkserver.disk.entries import ReplicaEntry, together
from chunkserver.disk.store import Store
from dfs.messages.chunks import ReadChunk


async def load_together(store: Store, reads: Sequence[ReadChunk]) -> None:
    by_handle = {read.handle: read for read in reads if store.has(read.handle)}

    def load(entry: ReplicaEntry) -> None:
        read = by_handle[entry.handle]
        if (replica := entry.replica) is not None:
            replica.blocks.warm(read.offset, read.length_bytes)

    with store.turns.enter_idle(by_handle) as idle:  # their turns keep the files open
        await together([store.find(handle) for handle in idle], load, lambda *_: None)
