"""Writes and syncs little data in one trip to a thread, where work may not run inline.

On a fast disk, each trip costs more than the write. The chunk's turn is held during such a sync,
so this is only done while syncs are quick. It is an optimization: callers still use `Store.sync`,
which then finds nothing left to do.
"""

from collections.abc import Sequence

from chunkserver.disk import changes
from chunkserver.disk.changes import Part
from chunkserver.disk.deferred_size import End
from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.format import block_count
from chunkserver.disk.replica import Replica
from chunkserver.disk.store import FEW_BLOCKS, Store


def fits_one_trip(entry: ReplicaEntry, parts: Sequence[Part]) -> bool:
    replica = entry.replica
    if replica is None or replica.pins or not entry.directory.lane.joins_syncs_to_writes():
        return False
    new_blocks = sum(block_count(len(part.data)) for part in parts)
    is_small = replica.changed_blocks + new_blocks <= FEW_BLOCKS
    return is_small and not replica.must_announce(*changes.span(parts))


async def write_and_sync(
    store: Store, entry: ReplicaEntry, parts: Sequence[Part], end: End, *, is_alone: bool
) -> None:
    """Like `Store.write_parts`. The caller has the turn, and has checked `fits_one_trip`."""
    directory, took_s = entry.directory, 0.0

    def work(replica: Replica) -> None:
        nonlocal took_s
        changes.write(directory, parts, end, replica)
        took_s = directory.lane.time_sync(replica.sync)

    entry.unsynced_bytes = 0
    await store.change(entry, work, waits=not directory.lane.has_short_syncs(is_alone=is_alone))
    store.meter.syncs[directory.path].observe(took_s)
