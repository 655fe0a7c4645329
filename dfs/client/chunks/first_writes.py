"""Prepares the first change of blocks that an overlay borrows.

Invariants:
- A block stops being borrowed only when all of it is durable on the overlay's replicas. So the
  bytes that a change leaves are read from the base, and sent with it in each attempt. Whatever a
  failed change or a dead writer has left there is overwritten.
- One request at a time changes a borrowed block. A second one would send the base's bytes again,
  over those of the first.

The commit cannot be deferred like a size: after a client's death the leader would have to resync
every overlay of the file, and tell whole blocks from torn ones. Nor can the write fan out, since no
server would know that the replicas differ if the client died meanwhile.
"""

from dataclasses import dataclass, field

from dfs.client.chunks import bases, overlays
from dfs.client.chunks.reader import ChunkReader
from dfs.client.shared import Shared
from dfs.layout import BLOCK_BYTES
from dfs.messages.metadata import ChunkLocation
from dfs.rules.chunk import bitmaps
from dfs.runtime.broadcast import Broadcast
from dfs.runtime.network import Buffer

PIECE_BYTES = 1 << 20


@dataclass(slots=True, eq=False)
class Change:
    """What one request does to the blocks of a chunk."""

    index: int
    touched: int
    replaced: int  # those of which no byte stays
    is_claimed: bool = False
    old: dict[int, Buffer] = field(default_factory=dict)  # by block: the bytes before the change

    def taken(self, location: ChunkLocation) -> int:
        """Return the blocks that the chunk stops borrowing."""
        return self.touched & overlays.borrowed(location)

    def kept(self, location: ChunkLocation) -> int:
        """Return the blocks whose old bytes have to be sent, too."""
        return self.taken(location) & ~self.replaced

    def lacking(self, location: ChunkLocation) -> int:
        """Return the blocks whose old bytes are needed, and have not been read yet."""
        needed = self.kept(location) | split_block(location)
        return needed & ~sum(1 << block for block in self.old)

    def old_bytes(self, offset: int, length_bytes: int) -> list[Buffer]:
        """Return the buffers of these whole blocks."""
        return [
            self.old[at // BLOCK_BYTES] for at in range(offset, offset + length_bytes, BLOCK_BYTES)
        ]


def split_block(location: ChunkLocation) -> int:
    """Return the borrowed block that a pending truncation removes in part, if there is one."""
    return bitmaps.split_at(location.cut_bytes or 0) & overlays.borrowed(location)


class FirstWrites:
    """The changes of borrowed blocks that are in progress in one file."""

    def __init__(self, reader: ChunkReader, shared: Shared | None = None) -> None:
        """With `shared`, scattered blocks are read in batches."""
        self._reader = reader
        self._shared = shared
        self._claimed: dict[int, int] = {}  # blocks, by the chunk's index
        self._released = Broadcast()

    async def prepare(self, location: ChunkLocation, change: Change) -> bool:
        """Whether the change can be sent. If not, this does the next step towards that.

        The location has to be looked up again then. Raises EIO if a base cannot be read.
        """
        if change.taken(location) and not change.is_claimed:
            await self._claim(change)
            return False
        lacking = change.lacking(location)
        if not lacking:
            return True
        if self._shared and location.cut_bytes is None and len(bitmaps.runs(lacking)) > 1:
            for base, lent in overlays.sources(location)[1:]:
                change.old |= await bases.read_blocks(self._shared, base, lacking & lent)
        try:
            for offset, length in bitmaps.pieces(change.lacking(location), PIECE_BYTES):
                data = memoryview(await self._reader.read(change.index, offset, length))
                for at in range(0, length, BLOCK_BYTES):
                    change.old[(offset + at) // BLOCK_BYTES] = data[at : at + BLOCK_BYTES]
        finally:
            self._reader.leave()
        return False

    async def _claim(self, change: Change) -> None:
        while self._claimed.get(change.index, 0) & change.touched:
            await self._released.wait()
        self._claimed[change.index] = self._claimed.get(change.index, 0) | change.touched
        change.is_claimed = True

    def release(self, change: Change) -> None:
        """The request is over. If it has succeeded, its blocks are not borrowed any more."""
        if change.is_claimed:
            left = self._claimed.pop(change.index) & ~change.touched
            if left:
                self._claimed[change.index] = left
            self._released.notify_all()

    def untouched(self, location: ChunkLocation) -> int:
        """Return how many borrowed blocks no request is changing: no replica counts these."""
        return (overlays.borrowed(location) & ~self._claimed.get(location.index, 0)).bit_count()
