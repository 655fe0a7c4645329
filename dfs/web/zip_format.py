"""The records of a zip archive whose entries are stored, not compressed. Pure.

Each entry is a header, its bytes and a descriptor with their CRC. The directory and the end follow.
No record's length depends on a CRC, so the archive's length is known before a file is read. Numbers
that do not fit into 32 bits stand in zip64 fields.
"""

from __future__ import annotations

import struct
from collections.abc import Sequence
from dataclasses import dataclass

from dfs.web.api.shapes import time_of

WIDE = 0xFFFFFFFF  # "see the zip64 field"
MANY = 0xFFFF
_FLAGS = 0x0808  # a descriptor follows the bytes; names are UTF-8
_UNIX = 3 << 8
_PLAIN, _ZIP64 = 20, 45  # the versions that a reader needs


@dataclass(slots=True)
class Entry:
    """A file, or a folder, whose name ends with a slash."""

    name: bytes
    mode: int
    size_bytes: int
    mtime_ns: int
    offset: int = 0
    crc: int = 0

    def header(self) -> bytes:
        """Return what precedes the bytes."""
        is_wide = self.size_bytes >= WIDE
        extra = self._extra((0, 0) if is_wide else ())
        size, version = (WIDE, _ZIP64) if is_wide else (0, _PLAIN)
        fields = version, _FLAGS, 0, *self._dos_time(), 0, size, size, len(self.name), len(extra)
        return b"PK\3\4" + struct.pack("<5H3I2H", *fields) + self.name + extra

    def descriptor(self) -> bytes:
        """Return what follows the bytes."""
        form = "<I2Q" if self.size_bytes >= WIDE else "<3I"
        return b"PK\7\x08" + struct.pack(form, self.crc, self.size_bytes, self.size_bytes)

    def listed(self) -> bytes:
        """Return its record in the directory."""
        numbers = self.size_bytes, self.size_bytes, self.offset
        wide = [number for number in numbers if number >= WIDE]
        extra, size = self._extra(wide), min(self.size_bytes, WIDE)
        first = _UNIX | _ZIP64, _ZIP64 if wide else _PLAIN, _FLAGS, 0, *self._dos_time()
        rest = len(self.name), len(extra), 0, 0, 0, self.mode << 16, min(self.offset, WIDE)
        fields = struct.pack("<6H3I5H2I", *first, self.crc, size, size, *rest)
        return b"PK\1\2" + fields + self.name + extra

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
