"""Finds suspect blocks in a replica file, without waiting for clients that may be writing to it.

This reads the file through its own descriptor, without the chunk's turn. So a block that does not
match is only suspect. `Replica.verify_blocks` decides under the turn whether it is damaged.

Reads bypass the page cache. So the bytes come from the disk. A scrub neither evicts what clients
use nor fills the memory with what they do not. Pieces and copies of packs are replica files, too.
"""

from chunkserver.disk import format as layout
from chunkserver.disk import sectors
from chunkserver.disk.encryption import Keys, contents_of, no_keys
from chunkserver.disk.format import DATA_OFFSET, ENTRY_BYTES, TABLE_BYTES, TABLE_OFFSET
from dfs.layout import BLOCK_BYTES
from dfs.rules.chunk.checksums import checksum
from dfs.runtime import File


class Precheck:
    """The precheck of one file.

    `suspects` is a bitmap of blocks. `bad_header`: a header slot is suspect.
    """

    def __init__(self, file: File, handle: int, keys: Keys = no_keys) -> None:
        start = sectors.salvage(file, 0, TABLE_OFFSET + TABLE_BYTES, uncached=True)
        slots = start[: layout.HEADER_BYTES]
        found = layout.valid_headers(slots)
        self.bad_header = not found or bool(layout.bad_slots(slots, handle))
        self.length_bytes = layout.true_length(found[0][0], file.size()) if found else 0
        self.suspects = 0
        self._file = contents_of(file, found[0][0], keys) if found else file
        self._table = start[TABLE_OFFSET:]
        if self._file is not file:
            self._table = sectors.salvage(self._file, TABLE_OFFSET, TABLE_BYTES, uncached=True)

    def look(self, offset: int, length_bytes: int) -> None:
        """Check a range of the data. It has to begin at a block."""
        stop = min(offset + length_bytes, self.length_bytes)
        if stop <= offset:
            return
        position, view = DATA_OFFSET + offset, memoryview(bytearray(stop - offset))
        got, bad = sectors.read_around(self._file, view, position, uncached=True)
        for at in range(0, len(view), BLOCK_BYTES):
            piece, block = view[at : at + BLOCK_BYTES], (offset + at) // BLOCK_BYTES
            unread = at // BLOCK_BYTES in bad or (not bad and at + len(piece) > got)
            if unread or checksum(piece) != self._entry(block, len(piece)):
                self.suspects |= 1 << block

    def _entry(self, block: int, length_bytes: int) -> int:
        packed = self._table[block * ENTRY_BYTES : (block + 1) * ENTRY_BYTES]
        return int.from_bytes(packed, "big") or layout.zeros_checksum(length_bytes)
