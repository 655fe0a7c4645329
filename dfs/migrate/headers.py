"""Converts the header of a replica between the old and the new format. Does no I/O.

Both versions keep it in three slots of 512 bytes, and use the valid one with the highest
sequence. A slot has the magic "dfsreplc", a u32 format, fields, and the xxh3_64 of all before. The
fields of the old format 2 are those of the new format 1. The old format 1, which f1cdf44 only read,
lacks the last two: the run of the machine, which is unknown then, and the blocks that were touched,
which may be all that were announced.

A damaged slot stays one, but gets the new number: it must not look like another version's.
"""

import struct

from dfs.rules.chunk.checksums import checksum

SLOT_BYTES = 512
HEADER_BYTES = 3 * SLOT_BYTES

_START = struct.Struct(">8sI")
_MAGIC, _OLD, _OLDEST, _NEW = b"dfsreplc", 2, 1, 1
_FIELDS_END, _OLDEST_END = 320, 184
_INTENT = slice(56, 184)
_BOOT_UNKNOWN = bytes(8)
_CHECKSUM = struct.Struct(">Q")


def convert(header: bytes) -> bytes:
    """The new header, as long as the old one. A new one stays as it is."""
    return b"".join(map(_convert_slot, _slots(header)))


def revert(header: bytes) -> bytes:
    """The same in the old format. An old one stays as it is."""
    slots = _slots(header)
    return b"".join(_numbered(s, _OLD) if _is_whole(s, _NEW, _FIELDS_END) else s for s in slots)


def is_old(header: bytes) -> bool:
    """Whether any slot has an old format."""
    slots = _slots(header)
    return any(_is_whole(s, _OLD, _FIELDS_END) or _is_whole(s, _OLDEST, _OLDEST_END) for s in slots)


def is_new(header: bytes) -> bool:
    """Whether any slot has the new format."""
    return any(_is_whole(slot, _NEW, _FIELDS_END) for slot in _slots(header))


def _slots(header: bytes) -> list[bytes]:
    return [header[at : at + SLOT_BYTES] for at in range(0, len(header), SLOT_BYTES)]


def _convert_slot(slot: bytes) -> bytes:
    if _is_whole(slot, _OLDEST, _OLDEST_END):
        return _numbered(slot[:_OLDEST_END] + _BOOT_UNKNOWN + slot[_INTENT], _NEW)
    if _is_whole(slot, _OLD, _FIELDS_END):
        return _numbered(slot, _NEW)
    if len(slot) >= _START.size and _START.unpack_from(slot) == (_MAGIC, _OLD):
        return _START.pack(_MAGIC, _NEW) + slot[_START.size :]
    return slot


def _numbered(slot: bytes, form: int) -> bytes:
    """A whole slot with these fields, of that format."""
    content = _START.pack(_MAGIC, form) + slot[_START.size : _FIELDS_END]
    return (content + _CHECKSUM.pack(checksum(content))).ljust(SLOT_BYTES, b"\0")


def _is_whole(slot: bytes, form: int, end: int) -> bool:
    """Whether the slot is of that format, whose fields end there, and undamaged."""
    if len(slot) < end + _CHECKSUM.size or _START.unpack_from(slot) != (_MAGIC, form):
        return False
    expected: int = _CHECKSUM.unpack_from(slot, end)[0]
    return checksum(slot[:end]) == expected
