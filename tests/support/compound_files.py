"""Writes small compound documents (MS-CFB), the container of Outlook's messages."""

import struct

SECTOR_BYTES = 4096
NONE, END, TABLE = 0xFFFFFFFF, 0xFFFFFFFE, 0xFFFFFFFD
STORAGE, STREAM, ROOT = 1, 2, 5
_ENTRY = struct.Struct("<64sHBx3I36xIQ")
_HEADER = struct.Struct("<8s16x5H6x10I")


def compound_file(tree: dict) -> bytes:
    """Values are dicts or bytes. Each stream is padded with zeros to one sector."""
    entries = [b""]
    streams = []

    def entry(name, kind, sibling, child=NONE, sector=END, size=0):
        wide = f"{name}\0".encode("utf-16-le")
        return _ENTRY.pack(wide, len(wide), kind, NONE, sibling, child, sector, size)

    def add_children(directory) -> int:
        last = NONE
        for name, value in directory.items():
            if isinstance(value, dict):
                entries.append(entry(name, STORAGE, last, child=add_children(value)))
            else:
                entries.append(entry(name, STREAM, last, NONE, 2 + len(streams), SECTOR_BYTES))
                streams.append(value)
            last = len(entries) - 1
        return last

    entries[0] = entry("Root Entry", ROOT, NONE, child=add_children(tree))
    version_4 = (b"\xd0\xcf\x11\xe0\xa1\xb1\x1a\xe1", 0x3E, 4, 0xFFFE, 12, 6)
    # Sector 0 is the allocation table, and sector 1 the directory.
    header = _HEADER.pack(*version_4, 1, 1, 1, 0, SECTOR_BYTES, END, 0, END, 0, 0)
    table = struct.pack("<I", TABLE) + struct.pack("<I", END) * (1 + len(streams))
    sectors = [header.ljust(512, b"\xff"), table.ljust(SECTOR_BYTES, b"\xff"), b"".join(entries)]
    return b"".join(sector.ljust(SECTOR_BYTES, b"\0") for sector in sectors + streams)
