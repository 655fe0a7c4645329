"""The replicas whose files are open, and the limit on their number.

The least recently used files are closed first, even if they have changes that are not synced.

Invariants:
- Every entry that has a `replica` is listed here.
- The limit never closes a file that is pinned, or whose chunk's turn is taken.
- A pinned file that is closed for another reason keeps its descriptor until the last `unpin`.

The `Store` opens files, and handles what it finds in them.
"""

from collections import OrderedDict
from collections.abc import Iterator
from itertools import islice

from chunkserver.disk.chunk_queues import ChunkQueues
from chunkserver.disk.entries import ReplicaEntry
from chunkserver.disk.replica import Replica


class OpenReplicas:
    """The open files of one server. Iteration yields their handles."""

    def __init__(self, turns: ChunkQueues) -> None:
        self._turns = turns
        self._entries: OrderedDict[int, ReplicaEntry] = OrderedDict()  # the last used comes last
        self.touch = self._entries.move_to_end  # takes a handle; every read and write calls it

    def __len__(self) -> int:
        return len(self._entries)

    def __iter__(self) -> Iterator[int]:
        return iter(self._entries)

    def add(self, entry: ReplicaEntry, *, limit: int) -> None:
        """List an entry whose file was opened, and close idle files if there are too many."""
        self._entries[entry.handle] = entry
        excess = len(self._entries) - limit
        if excess <= 0:
            return
        for oldest in list(islice(self._entries.values(), 2 * excess)):
            is_pinned = oldest.replica is not None and oldest.replica.pins
            if not is_pinned and not self._turns.busy(oldest.handle):
                self.close(oldest)

    def close(self, entry: ReplicaEntry) -> None:
        """Close the entry's file, if it is open."""
        self._turns.on_work(entry.handle)
        replica = entry.replica
        entry.replica = None
        self._entries.pop(entry.handle, None)
        if replica is not None and not replica.pins:
            replica.close()

    def close_all(self) -> None:
        for entry in list(self._entries.values()):
            self.close(entry)

    def unpin(self, entry: ReplicaEntry, replica: Replica) -> None:
        """Note that a user of the file, who was counted in `pins`, has finished."""
        replica.pins -= 1
        if entry.replica is not replica and not replica.pins:
            replica.close()
