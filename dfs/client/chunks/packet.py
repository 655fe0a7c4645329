"""Packets: the parts of a file that travel to and from chunkservers.

A file is divided into slots of one packet, numbered from its beginning. No slot crosses a chunk
border.
"""

from collections.abc import Iterator, Sequence
from dataclasses import dataclass
from typing import Any

from dfs.layout import CHUNK_BYTES
from dfs.rules.chunk.checksums import piece_checksums
from dfs.runtime.network import Buffer


@dataclass(slots=True, eq=False)
class Packet:
    """Contiguous bytes of one slot bound for the replicas."""

    slot: int
    index: int  # of the chunk
    start: int  # in the file
    length_bytes: int
    buffers: tuple[Buffer, ...]
    oldest: int  # number of the oldest write in it
    charge_bytes: int
    sync: bool = False
    sync_covers: int = 0
    note: int = 0  # not 0: it carries the file's end (`dfs.client.file.deferred_size`)
    end_bytes: int = 0
    newest: int = 0  # number of the newest write in it

    @property
    def stop(self) -> int:
        return self.start + self.length_bytes

    @property
    def chunk_offset(self) -> int:
        return self.start % CHUNK_BYTES

    def checksums(self) -> bytes:
        """Return the packed checksums of its data (`dfs.rules.chunk.checksums`)."""
        found, at = b"", self.chunk_offset
        for buffer in self.buffers:
            found += piece_checksums(buffer, at)
            at += len(buffer)
        return found


def fields_of(packets: Sequence[Packet]) -> dict[str, Any]:
    """Return what a `WriteChunk` says about these packets of one chunk."""
    first = packets[0]
    fields = {
        "offset": first.chunk_offset,
        "checksums": b"".join(map(Packet.checksums, packets)),
        "sync": first.sync,
        "note": first.note,
        "end_bytes": first.end_bytes,
    }
    if len(packets) > 1:
        fields["runs"] = tuple(n for p in packets for n in (p.chunk_offset, p.length_bytes))
    return fields


class Grid:
    """The arithmetic of slots of `packet_bytes`. A chunk's last slot may be shorter."""

    def __init__(self, packet_bytes: int) -> None:
        self.packet_bytes = min(packet_bytes, CHUNK_BYTES)
        self._per_chunk = -(-CHUNK_BYTES // self.packet_bytes)

    def slot_at(self, offset: int) -> int:
        """Return the slot that holds that byte of the file."""
        index, within = divmod(offset, CHUNK_BYTES)
        return index * self._per_chunk + within // self.packet_bytes

    def chunk_of(self, slot: int) -> int:
        """Return the index of the chunk that the slot lies in."""
        return slot // self._per_chunk

    def slots_beside(self, slot: int) -> Iterator[int]:
        """Yield the other slots of its chunk, rising."""
        first = slot - slot % self._per_chunk
        return (number for number in range(first, first + self._per_chunk) if number != slot)

    def bounds(self, slot: int) -> tuple[int, int]:
        """Return the slot's first byte in the file, and the one after its last."""
        index, at = divmod(slot, self._per_chunk)
        start = index * CHUNK_BYTES + at * self.packet_bytes
        return start, min(start + self.packet_bytes, (index + 1) * CHUNK_BYTES)

    def pieces(self, start: int, stop: int) -> Iterator[tuple[int, int, int]]:
        """Split a range of the file at slot borders. Yields (slot, start, stop)."""
        while start < stop:
            slot = self.slot_at(start)
            end = min(self.bounds(slot)[1], stop)
            yield slot, start, end
            start = end
