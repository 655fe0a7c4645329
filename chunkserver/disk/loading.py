"""Loads ranges of several replicas into the page cache, in one trip to each disk's thread.

This is only a hint. It skips replicas that are in use, and leaves errors to the reads
that follow.
"""

from collections.abc import Sequence

from chunkserver.disk.entries import ReplicaEntry, together
from chunkserver.disk.replica import Replica
from chunkserver.disk.store import Store
from dfs.messages.chunks import ReadChunk


async def open_and_load(store: Store, reads: Sequence[ReadChunk]) -> None:
    """Open the closed replicas. On a spinning disk, the seek for a header also gets the data."""
    by_handle = {read.handle: read for read in reads if store.has(read.handle)}
    on_spinning = {handle for handle in by_handle if store.find(handle).directory.seems_to_spin}

    def load(replica: Replica) -> None:
        if replica.handle in on_spinning:
            read = by_handle[replica.handle]
            replica.blocks.warm(read.offset, read.length_bytes)

    await store.open_together(by_handle, then=load)


async def load_together(store: Store, reads: Sequence[ReadChunk]) -> None:
    by_handle = {read.handle: read for read in reads if store.has(read.handle)}

    def load(entry: ReplicaEntry) -> None:
        read = by_handle[entry.handle]
        if (replica := entry.replica) is not None:
            replica.blocks.warm(read.offset, read.length_bytes)

    with store.turns.enter_idle(by_handle) as idle:  # their turns keep the files open
        await together([store.find(handle) for handle in idle], load, lambda *_: None)
