"""Cuts data into segments by their contents, and turns bytes into the items of a pack. Pure.

FastCDC chooses the borders, so an insertion changes only the segments around it. A segment's
fingerprint is its SHA-256. A chunk's smallest fingerprints, shortened, are its hooks: chunks that
share many segments share some of those, too.

An item begins with its kind, in one byte. Kind 0 is followed by the raw data, and kind 1 by a zstd
frame. From level 14 on, a segment may be split into frames, so that a small read needs only one.
That is kind 2, big-endian:

    1   kind (2)
    1   number of frames
    …   for each frame: 4 its stored length, 4 the length of its data, 8 xxh3_64 of its data
    …   the frames, each an item of kind 0 or 1

Clients get single frames, and never an item of kind 2.

With a key the whole item is encrypted with AES-256-GCM. Each pack has its own key, derived from the
class's key and a random salt. The nonce is the item's number, which a pack never gives to other
bytes. With a key, borders and hooks depend on it, too, so that they do not show which known files
are stored.
"""

from __future__ import annotations

import hashlib
import heapq
import hmac
import sys
from collections.abc import Iterable
from typing import NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from pyfastcdc import FastCDC

from dfs.errors import Code, Failure
from dfs.runtime.network import Buffer

if sys.version_info >= (3, 14):
    from compression import zstd
else:
    from backports import zstd

SEGMENT_MIN_BYTES, SEGMENT_AIM_BYTES, SEGMENT_MAX_BYTES = 16 << 10, 64 << 10, 256 << 10
ZSTD_LEVEL = 6
HOOKS, HOOK_BYTES = 8, 8  # that a chunk leaves at the masters
PROBES = 64  # hooks with which a new chunk looks for similar ones
KEY_DIGEST_BYTES = SALT_BYTES = 16
_RAW, _ZSTD = b"\0", b"\1"
_NONCE_BYTES = 12


class Segment(NamedTuple):
    fingerprint: bytes
    data: memoryview


def cut(data: Buffer, key: bytes = b"") -> list[Segment]:
    """Return the segments of the data. They are views of it."""
    seed = int.from_bytes(_derived(key, b"borders")[:3], "big") if key else 0
    sizes = {"min_size": SEGMENT_MIN_BYTES, "max_size": SEGMENT_MAX_BYTES}
    cutter = FastCDC(SEGMENT_AIM_BYTES, seed=seed, normalized_chunking=1, **sizes)
    view = memoryview(data)
    parts = (view[part.offset : part.offset + part.length] for part in cutter.cut_buf(view))
    return [Segment(hashlib.sha256(part).digest(), part) for part in parts]


def probes(fingerprints: Iterable[bytes], key: bytes = b"") -> tuple[bytes, ...]:
    """Return the smallest hooks, in rising order."""
    hooks = {(_derived(key, b"hook" + one) if key else one)[:HOOK_BYTES] for one in fingerprints}
    return tuple(heapq.nsmallest(PROBES, hooks))


def compress(data: Buffer) -> bytes:
    """Return the plain form of an item."""
    frame = zstd.compress(data, ZSTD_LEVEL)
    return _ZSTD + frame if len(frame) < len(data) else _RAW + data


def decompress(item: Buffer) -> Buffer:
    """Return the data of an item in its plain form. Raises Failure CORRUPT."""
    view = memoryview(item)
    try:
        return view[1:] if view[:1] == _RAW else zstd.decompress(view[1:])
    except zstd.ZstdError as error:
        raise Failure(Code.CORRUPT, f"an item cannot be decompressed: {error}") from None


def extract(
    items: memoryview, lengths: Iterable[int], skipped_bytes: int, length_bytes: int
) -> bytes:
    """Return a range of the data of consecutive items in their plain form.

    Nothing behind that range is decompressed. Raises Failure CORRUPT.
    """
    parts = []
    missing_bytes = length_bytes
    for item_bytes in lengths:
        data = _beginning(items[:item_bytes], skipped_bytes + missing_bytes)
        parts.append(data[skipped_bytes:])
        missing_bytes -= len(parts[-1])
        items = items[item_bytes:]
        skipped_bytes = 0
    if missing_bytes:
        raise Failure(Code.CORRUPT, "the segments of a packed chunk are too short")
    return b"".join(parts)


def _beginning(item: memoryview, most_bytes: int) -> memoryview:
    if item[:1] == _RAW:
        return item[1 : 1 + most_bytes]
    try:
        return memoryview(zstd.ZstdDecompressor().decompress(item[1:], most_bytes))
    except zstd.ZstdError as error:
        raise Failure(Code.CORRUPT, f"an item cannot be decompressed: {error}") from None


def key_digest(key: bytes) -> bytes:
    """Return what identifies a key, without giving it away."""
    return _derived(key, b"digest")[:KEY_DIGEST_BYTES]


class Cipher:
    """Encrypts the items of one pack. With the key b"" they stay as they are."""

    OVERHEAD_BYTES = 16

    def __init__(self, key: bytes, salt: bytes) -> None:
        self._aes = AESGCM(_derived(key, b"pack" + salt)) if key else None

    def encrypt(self, number: int, item: bytes) -> bytes:
        if self._aes is None:
            return item
        return self._aes.encrypt(number.to_bytes(_NONCE_BYTES, "big"), item, None)

    def decrypt(self, number: int, item: Buffer) -> Buffer:
        """Raises Failure CORRUPT."""
        if self._aes is None:
            return item
        try:
            return self._aes.decrypt(number.to_bytes(_NONCE_BYTES, "big"), item, None)
        except InvalidTag:
            raise Failure(Code.CORRUPT, f"item {number} of a pack is not authentic") from None


def _derived(key: bytes, purpose: bytes) -> bytes:
    return hmac.digest(key, b"dfs " + purpose, "sha256")
