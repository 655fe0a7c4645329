"""The checksum table of one replica file, with an entry for each block, in memory and on disk.

`format` describes its place in the file and the meaning of an entry. The table in memory is
authoritative. `write` stores it in the file, when the caller chooses.
"""

import struct

from chunkserver.disk import format as layout
from chunkserver.disk.format import ENTRY_BYTES, TABLE_BYTES, TABLE_OFFSET
from dfs.runtime import File

_ENTRY = struct.Struct(">Q")
_NO_ENTRY = bytes(ENTRY_BYTES)

pack_entry = _ENTRY.pack


class BlockTable:
    """The entries, by block. `length_bytes` is always the length of the replica."""

    def __init__(self, file: File, content: bytes = b"") -> None:
        self._file = file
        self._content = bytearray(content[:TABLE_BYTES].ljust(TABLE_BYTES, b"\0"))
        given = self._content[: len(content) + -len(content) % ENTRY_BYTES]
        self.written = _written(given)  # bitmap of the blocks that are not holes

    def entry(self, block: int, length_bytes: int) -> int:
        """The block's checksum. For a block that was never written, that of zeros."""
        (entry,) = _ENTRY.unpack_from(self._content, block * ENTRY_BYTES)
        return entry or layout.zeros_checksum(layout.extent(block, length_bytes))

    def raw(self, first: int, stop: int) -> bytes:
        """The entries of blocks first to stop - 1, as they are in the file."""
        return bytes(self._content[first * ENTRY_BYTES : stop * ENTRY_BYTES])

    def put(self, block: int, entry: int) -> None:
        self.written = self.written & ~(1 << block) | (entry != 0) << block
        _ENTRY.pack_into(self._content, block * ENTRY_BYTES, entry)

    def write_packed(self, first: int, entries: bytes) -> None:
        """Set the entries of consecutive blocks, and write them to the file. Raises OSError."""
        at = first * ENTRY_BYTES
        self._content[at : at + len(entries)] = entries
        changed = layout.block_bits(first, first + len(entries) // ENTRY_BYTES)
        self.written = self.written & ~changed | _written(entries) << first
        self._file.pwrite([entries], TABLE_OFFSET + at)

    def packed(self, first: int, stop: int, length_bytes: int) -> bytes:
        """The checksums of blocks first to stop - 1, packed as in `dfs.rules.chunk.checksums`."""
        packed = self.raw(first, stop)
        if _NO_ENTRY not in packed:
            return packed
        return b"".join(
            _ENTRY.pack(self.entry(block, length_bytes)) for block in range(first, stop)
        )

    def drop_beyond(self, length_bytes: int) -> None:
        """Remove the entries of blocks beyond the length."""
        kept = layout.block_count(length_bytes) * ENTRY_BYTES
        self.written &= layout.block_bits(0, layout.block_count(length_bytes))
        self._content[kept:] = bytes(TABLE_BYTES - kept)

    def write(self, first: int, stop: int) -> None:
        """Write entries to the file. Raises OSError."""
        self._file.pwrite([self.raw(first, stop)], TABLE_OFFSET + first * ENTRY_BYTES)


def _written(entries: bytes | bytearray) -> int:
    """The bitmap of the entries that are not 0."""
    if _NO_ENTRY not in entries:
        return (1 << len(entries) // ENTRY_BYTES) - 1
    return sum((entry != 0) << at for at, (entry,) in enumerate(_ENTRY.iter_unpack(entries)))
