"""Block checksums (C5): the xxh3_64 hash of each piece of a range.

A range of a chunk is split at block borders. Each piece, whole block or not, has its own checksum.
In packed form, checksums have 8 bytes each, big-endian, in order. The writer computes them once
from its own memory, and every receiver verifies them.
"""

import struct
from collections.abc import Sequence

import xxhash
from xxhash import xxh3_64_digest  # big-endian, as checksums are packed

from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.runtime.network import Buffer


def checksum(data: Buffer) -> int:
    """Return the xxh3_64 hash of the bytes."""
    return xxhash.xxh3_64_intdigest(data)


def piece_checksums(data: Buffer, offset: int) -> bytes:
    """Return the packed checksums of `data`, which is at `offset` of a chunk."""
    view = memoryview(data)
    size, first = len(view), -offset % BLOCK_BYTES  # `first`: where the first whole block begins
    if size <= (first or BLOCK_BYTES):
        return xxh3_64_digest(view) if size else b""
    sums = [xxh3_64_digest(view[at : at + BLOCK_BYTES]) for at in range(first, size, BLOCK_BYTES)]
    return b"".join([xxh3_64_digest(view[:first]), *sums] if first else sums)


def pack_checksums(sums: Sequence[int]) -> bytes:
    """Pack checksums into the form in which they are sent and stored."""
    return struct.pack(f">{len(sums)}Q", *sums)


def unpack_checksums(packed: bytes) -> tuple[int, ...]:
    """Unpack checksums into integers."""
    return struct.unpack(f">{len(packed) // 8}Q", packed)


def verify(data: Buffer, offset: int, packed: bytes, about: str) -> None:
    """Raise Failure(CORRUPT) unless the packed checksums are those of `data` at `offset`.

    `about` names what was checked (chunk, replica, peer) for the error's sentence.
    """
    if piece_checksums(data, offset) != packed:
        text = f"{about}: checksum mismatch in [{offset}, {offset + len(memoryview(data))})"
        raise Failure(Code.CORRUPT, text)
