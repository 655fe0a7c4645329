"""The digest of a whole state. States with equal digests are equal (C7).

It is xxh3_128 over all tables in order: the table's name and a NUL byte, then for each record, in
key order, the lengths of key and value (two big-endian integers of 64 bits), the key and the value.
A dump stores its records in the same form (`master.backup.format`), so they can be digested as they
are.
"""

import struct
from collections.abc import Iterable

import xxhash

Pair = tuple[bytes, bytes]

_LENGTHS = struct.Struct(">QQ")


class StateDigest:
    """Computes the digest. The caller passes the tables in their order, each with its records."""

    def __init__(self) -> None:
        self._digest = xxhash.xxh3_128()

    def table(self, name: str) -> None:
        """Begin a table. The records that follow belong to it."""
        self._digest.update(name.encode() + b"\0")

    def records(self, packed: bytes) -> None:
        """Add whole records, as `pack` makes them."""
        self._digest.update(packed)

    def hex(self) -> str:
        return str(self._digest.hexdigest())


def pack(key: bytes, value: bytes) -> bytes:
    """Encode one record."""
    return _LENGTHS.pack(len(key), len(value)) + key + value


def unpack(packed: bytes) -> Iterable[Pair]:
    """Split those bytes into records.

    Raises ValueError when they do not end with a whole record.
    """
    at, end = 0, len(packed)
    while at < end:
        if at + _LENGTHS.size > end:
            raise ValueError("a record is cut short")
        key_bytes, value_bytes = _LENGTHS.unpack_from(packed, at)
        border = at + _LENGTHS.size + key_bytes
        at, start = border + value_bytes, at + _LENGTHS.size
        if at > end:
            raise ValueError("a record is cut short")
        yield packed[start:border], packed[border:at]
