"""The records of a zip archive whose entries are not compressed. Pure.

Each entry is a header, its bytes and a descriptor with their CRC. The directory and the end follow.
No record's length depends on a CRC, so the archive's length is known before a file is read. Numbers
that do not fit into 32 bits stand in zip64 fields.

A reader of a stream, such as Java's, finds the end of an entry only if that is deflated or has its
size in the header. So the bytes stand in deflate's uncompressed blocks (RFC 1951, 3.2.4), and
empty entries have no descriptor.
"""

import struct
from collections.abc import Iterator, Sequence
from dataclasses import dataclass

from dfs.gateway.web.api.schemas import time_of
from dfs.runtime import Buffer

WIDE = 0xFFFFFFFF  # "see the zip64 field"
MANY = 0xFFFF
BLOCK_BYTES = 0xFFFF
_BLOCK_HEAD = struct.Struct("<B2H")  # whether it is the last, its length, and that inverted
_UTF8, _DESCRIPTOR = 0x0800, 0x0008  # flags
_STORED, _DEFLATED = 0, 8
_UNIX = 3 << 8
_PLAIN, _ZIP64 = 20, 45  # the versions that a reader needs


@dataclass(slots=True)
class ZipEntry:
    """A file, or a folder, whose name ends with a slash. `in_blocks`: `blocks` packs its bytes."""

    name: bytes
    mode: int
    size_bytes: int
    mtime_ns: int
    offset: int = 0
    crc: int = 0
    in_blocks: bool = False

    @property
    def packed_bytes(self) -> int:
        """The length of what stands between header and descriptor."""
        blocks = -(-self.size_bytes // BLOCK_BYTES) if self.in_blocks else 0
        return self.size_bytes + blocks * _BLOCK_HEAD.size

    def header(self) -> bytes:
        """Return what precedes the bytes."""
        is_wide = self.packed_bytes >= WIDE
        extra = self._extra((0, 0) if is_wide else ())
        size, version = (WIDE, _ZIP64) if is_wide else (0, _PLAIN)
        fields = version, *self._how(), *self._dos_time(), 0, size, size, len(self.name), len(extra)
        return b"PK\3\4" + struct.pack("<5H3I2H", *fields) + self.name + extra

    def blocks(self, start: int, piece: Buffer) -> Iterator[Buffer]:
        """Yield the bytes from `start` on, with the head of each block that begins in them."""
        rest = memoryview(piece)
        while len(rest):
            if not start % BLOCK_BYTES:
                length = min(BLOCK_BYTES, self.size_bytes - start)
                yield _BLOCK_HEAD.pack(start + length == self.size_bytes, length, length ^ 0xFFFF)
            part = rest[: BLOCK_BYTES - start % BLOCK_BYTES]
            yield part
            start, rest = start + len(part), rest[len(part) :]

    def descriptor(self) -> bytes:
        """Return what follows the bytes."""
        form = "<I2Q" if self.packed_bytes >= WIDE else "<3I"
        packed = b"PK\7\x08" + struct.pack(form, self.crc, self.packed_bytes, self.size_bytes)
        return packed if self.size_bytes else b""

    def listed(self) -> bytes:
        """Return its record in the directory."""
        is_wide = self.packed_bytes >= WIDE
        sizes = (WIDE, WIDE) if is_wide else (self.packed_bytes, self.size_bytes)
        wide = [self.size_bytes, self.packed_bytes] if is_wide else []
        wide += [self.offset] if self.offset >= WIDE else []
        extra = self._extra(wide)
        first = _UNIX | _ZIP64, _ZIP64 if wide else _PLAIN, *self._how(), *self._dos_time()
        rest = len(self.name), len(extra), 0, 0, 0, self.mode << 16, min(self.offset, WIDE)
        fields = struct.pack("<6H3I5H2I", *first, self.crc, *sizes, *rest)
        return b"PK\1\2" + fields + self.name + extra

    def _how(self) -> tuple[int, int]:
        """The flags and the method."""
        if not self.size_bytes:
            return _UTF8, _STORED
        return _UTF8 | _DESCRIPTOR, _DEFLATED if self.in_blocks else _STORED

    def _extra(self, wide: Sequence[int]) -> bytes:
        """The time in UTC, and the zip64 field."""
        time = struct.pack("<2HBI", 0x5455, 5, 1, min(max(0, self.mtime_ns // 10**9), WIDE))
        return time + (struct.pack(f"<2H{len(wide)}Q", 1, 8 * len(wide), *wide) if wide else b"")

    def _dos_time(self) -> tuple[int, int]:
        at = time_of(self.mtime_ns)
        day = min(max(at.year - 1980, 0), 127) << 9 | at.month << 5 | at.day
        return at.hour << 11 | at.minute << 5 | at.second // 2, day


def end(count: int, offset: int, size_bytes: int) -> bytes:
    """Return what follows a directory of `count` records, which begins at `offset`."""
    few = min(count, MANY)
    fields = 0, 0, few, few, min(size_bytes, WIDE), min(offset, WIDE), 0
    last = b"PK\5\6" + struct.pack("<4H2IH", *fields)
    if count < MANY and max(offset, size_bytes) < WIDE:
        return last
    wide = struct.pack("<Q2H2I4Q", 44, _ZIP64, _ZIP64, 0, 0, count, count, size_bytes, offset)
    return b"PK\6\6" + wide + b"PK\6\7" + struct.pack("<IQI", 0, offset + size_bytes, 1) + last
