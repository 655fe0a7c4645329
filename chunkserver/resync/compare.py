"""Compares two replicas of a chunk by their checksum tables.

It decides which blocks the source needs from another replica, because its own are damaged or
doubtful, and which blocks it has to send to a peer. It does no I/O; `source` does.
"""

from collections.abc import Iterable, Iterator, Sequence
from dataclasses import dataclass

from chunkserver.disk import format as layout
from chunkserver.disk.deferred_size import NO_END, End
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import ReplicaState, ReplicaTable
from dfs.rules.chunk.checksums import unpack_checksums


@dataclass(frozen=True, slots=True)
class Table:
    """The blocks of one replica, by their checksums. `address` is its server."""

    address: str
    generation: int
    length_bytes: int
    state: int
    entries: tuple[int, ...]
    damaged: frozenset[int]
    doubtful: frozenset[int]
    end: End = NO_END  # the file's deferred size
    key_digest: bytes = b""

    @staticmethod
    def of(address: str, message: ReplicaTable, packed: bytes) -> Table:
        """Convert a `ReplicaTable` and its payload."""
        return Table(
            address,
            message.generation,
            message.length_bytes,
            message.state,
            unpack_checksums(packed),
            frozenset(layout.blocks_in(layout.unpack_bitmap(message.damaged))),
            frozenset(layout.blocks_in(layout.unpack_bitmap(message.doubtful))),
            End(message.note, message.end_bytes),
            message.key_digest,
        )

    def is_good(self, block: int, length_bytes: int) -> bool:
        """Whether the replica has at least that much of the block, undamaged and without doubt."""
        reaches = layout.extent(block, self.length_bytes) >= length_bytes
        return reaches and block not in self.damaged and block not in self.doubtful

    def is_like(self, other: Table) -> bool:
        """Whether both replicas have the same data, all of it good."""
        same = (self.generation, self.length_bytes) == (other.generation, other.length_bytes)
        return same and self.entries == other.entries and self.damaged == other.damaged


@dataclass(frozen=True, slots=True)
class BlockRepair:
    """A block that the source needs and another replica has."""

    block: int
    length_bytes: int
    addresses: tuple[str, ...]  # servers with a good block, best first


def block_repairs(own: Table, peers: Sequence[Table]) -> Iterator[BlockRepair]:
    """Yield each damaged or doubtful block of the source that another replica can replace.

    A complete replica with a good block has all acknowledged data. Without one, any replica will do
    whose block has the source's own checksum.
    """
    for block in sorted(own.damaged | own.doubtful):
        length = layout.extent(block, own.length_bytes)
        able = [p for p in peers if length and p.is_good(block, length)]
        complete = [p for p in able if p.state != ReplicaState.JOINING]
        alike = [p for p in able if p.entries[block] == own.entries[block]]
        helpers = complete or (alike if block in own.damaged else [])
        if helpers and (block in own.damaged or not alike):
            yield BlockRepair(block, length, tuple(p.address for p in helpers))


def missing(own: Table, peer: Table) -> list[int]:
    """Return the blocks that the source has to send to the peer, without its own damaged ones.

    Blocks of zeros beyond the peer's end are not sent, except the last one, which sets the length.
    """
    count = len(own.entries)
    return [
        block
        for block in range(count)
        if block not in own.damaged
        and not _has(own, peer, block)
        and not (block >= len(peer.entries) and block < count - 1 and _is_hole(own, block))
    ]


def _has(own: Table, peer: Table, block: int) -> bool:
    if block >= len(peer.entries) or block in peer.damaged:
        return False
    if layout.extent(block, own.length_bytes) != layout.extent(block, peer.length_bytes):
        return False
    return own.entries[block] == peer.entries[block]


def _is_hole(own: Table, block: int) -> bool:
    return own.entries[block] == layout.ZERO_BLOCK_CHECKSUM


def runs(blocks: Iterable[int], length_bytes: int, limit_bytes: int) -> Iterator[tuple[int, int]]:
    """Join consecutive blocks.

    Yields (offset, length) of at most `limit_bytes`, or of one block.
    """
    start, stop = 0, 0
    for block in blocks:
        if stop > start and (block != stop or (block + 1 - start) * BLOCK_BYTES > limit_bytes):
            yield _range(start, stop, length_bytes)
            start = block
        elif stop == start:
            start = block
        stop = block + 1
    if stop > start:
        yield _range(start, stop, length_bytes)


def _range(start: int, stop: int, length_bytes: int) -> tuple[int, int]:
    offset = start * BLOCK_BYTES
    return offset, min(stop * BLOCK_BYTES, length_bytes) - offset


def furthest_end(own: Table, peers: Sequence[Table]) -> End:
    """Return the largest deferred size among the replicas that have the source's data.

    A replica whose newest end is damaged has the one before, and cannot know that. A complete
    replica with the same data could be the source just as well, so its end is as good.
    """
    trusted = (ReplicaState.SETTLED, ReplicaState.UNSETTLED)
    return max([own.end, *(p.end for p in peers if p.state in trusted and p.is_like(own))])
