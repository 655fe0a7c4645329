"""Cuts data into segments by their contents, and turns bytes into the items of a pack. Pure.

FastCDC chooses the borders, so an insertion changes only the segments around it. A segment's
fingerprint is its SHA-256. A chunk's smallest fingerprints, shortened, are its hooks: chunks that
share many segments share some of those, too.

An item begins with its kind, in one byte. Kind 0 is followed by the raw data, and kind 1 by a zstd
frame. A segment has one or more frames, so that a small read needs only one. That is kind 2,
big-endian:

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

import hashlib
import heapq
import hmac
import struct
import sys
from collections.abc import Iterable, Sequence
from compression import zstd
from typing import NamedTuple

from cryptography.exceptions import InvalidTag
from cryptography.hazmat.primitives.ciphers.aead import AESGCM
from pyfastcdc import FastCDC
from xxhash import xxh3_64_digest

from dfs.errors import Code, Failure
from dfs.runtime.network import Buffer

SEGMENT_MIN_BYTES, SEGMENT_AIM_BYTES, SEGMENT_MAX_BYTES = 16 << 10, 64 << 10, 256 << 10
ZSTD_LEVEL = 6
HOOKS, HOOK_BYTES = 8, 8  # that a chunk leaves at the masters
PROBES = 64  # hooks with which a new chunk looks for similar ones
KEY_DIGEST_BYTES = SALT_BYTES = 16
_RAW, _ZSTD, _FRAMES = b"\0", b"\1", b"\2"
_FRAMES_HEAD = struct.Struct(">cB")
_FRAME_ENTRY = struct.Struct(">II8s")
_XXH3_BYTES = 8
_NONCE_BYTES = 12


class Segment(NamedTuple):
    fingerprint: bytes
    data: memoryview


class Frame(NamedTuple):
    """Where an item of kind 0 or 1 lies within a stored item; the length and digest of its data."""

    start: int
    stop: int
    length_bytes: int
    digest: bytes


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


def compress(data: Buffer, compressor: zstd.ZstdCompressor | None = None) -> bytes:
    """Return the plain form of an item of kind 0 or 1."""
    compressor = compressor or zstd.ZstdCompressor(ZSTD_LEVEL)
    frame = compressor.compress(data, compressor.FLUSH_FRAME)
    return _ZSTD + frame if len(frame) < len(data) else _RAW + data


def compress_frames(pieces: Sequence[Buffer], compressor: zstd.ZstdCompressor) -> bytes:
    """Return the plain form of an item of kind 2, with a frame for each piece."""
    frames = [compress(piece, compressor) for piece in pieces]
    entries = (
        _FRAME_ENTRY.pack(len(frame), len(piece), xxh3_64_digest(piece))
        for frame, piece in zip(frames, pieces, strict=True)
    )
    return b"".join((_FRAMES_HEAD.pack(_FRAMES, len(frames)), *entries, *frames))


def frames_of(item: memoryview) -> list[Frame]:
    """Return the frames of an item of kind 2, and none for other kinds. Raises Failure CORRUPT."""
    if item[:1] != _FRAMES:
        return []
    count = int.from_bytes(item[1 : _FRAMES_HEAD.size])
    start = _FRAMES_HEAD.size + count * _FRAME_ENTRY.size
    table = item[_FRAMES_HEAD.size : start] if start <= len(item) else b""
    frames = []
    for stored_bytes, length_bytes, digest in _FRAME_ENTRY.iter_unpack(table):
        frames.append(Frame(start, start + stored_bytes, length_bytes, digest))
        start += stored_bytes
    if not frames or start != len(item):
        raise Failure(Code.CORRUPT, "an item's table of frames is malformed")
    return frames


def decompress(item: Buffer) -> Buffer:
    """Return the data of an item in its plain form. Raises Failure CORRUPT.

    Frames are compared with their table, so a read-back also proves what small reads rely on (P15).
    """
    view = memoryview(item)
    frames = frames_of(view)
    if not frames:
        return _whole(view, sys.maxsize)
    pieces = []
    for frame in frames:
        piece = verified(view[frame.start : frame.stop], frame.digest)
        if len(piece) != frame.length_bytes:
            raise Failure(Code.CORRUPT, "a frame has another length than its table says")
        pieces.append(piece)
    return b"".join(pieces)


def verified(item: memoryview, digest: bytes) -> memoryview:
    """Return the data of a frame or segment with that xxh3 or SHA-256. Raises Failure CORRUPT."""
    data = _whole(item, SEGMENT_MAX_BYTES)
    found = xxh3_64_digest(data) if len(digest) == _XXH3_BYTES else hashlib.sha256(data).digest()
    if found != digest:
        raise Failure(Code.CORRUPT, "an item does not match its digest")
    return data


def extract(
    items: memoryview, lengths: Iterable[int], skipped_bytes: int, length_bytes: int
) -> bytes:
    """Return a range of the data of consecutive items of kind 0 or 1.

    Nothing behind that range is decompressed. Raises Failure CORRUPT.
    """
    parts = []
    missing_bytes = length_bytes
    for item_bytes in lengths:
        data, _ = _beginning(items[:item_bytes], skipped_bytes + missing_bytes)
        parts.append(data[skipped_bytes:])
        missing_bytes -= len(parts[-1])
        items = items[item_bytes:]
        skipped_bytes = max(0, skipped_bytes - len(data))
    if missing_bytes:
        raise Failure(Code.CORRUPT, "the segments of a packed chunk are too short")
    return b"".join(parts)


def _whole(item: memoryview, most_bytes: int) -> memoryview:
    data, is_whole = _beginning(item, most_bytes)
    if not is_whole:
        raise Failure(Code.CORRUPT, "an item cannot be decompressed: it is too short or too long")
    return data


def _beginning(item: memoryview, most_bytes: int) -> tuple[memoryview, bool]:
    """Return the first bytes of an item's data, and whether the item ends properly with them."""
    kind, body = item[:1], item[1:]
    if kind == _RAW:
        return body[:most_bytes], len(body) <= most_bytes
    if kind != _ZSTD:
        raise Failure(Code.CORRUPT, "an item cannot be decompressed: its kind is unknown")
    decompressor = zstd.ZstdDecompressor()
    try:
        data = decompressor.decompress(body, most_bytes)
    except zstd.ZstdError as error:
        raise Failure(Code.CORRUPT, f"an item cannot be decompressed: {error}") from None
    return memoryview(data), decompressor.eof and not decompressor.unused_data


def key_digest(key: bytes) -> bytes:
    """Return what identifies a key, without giving it away."""
    return _derived(key, b"digest")[:KEY_DIGEST_BYTES]


class Cipher:
    """Encrypts the items of one pack. With the key b"" they stay as they are."""

    OVERHEAD_BYTES = 16

    def __init__(self, key: bytes, salt: bytes) -> None:
        self.pack_key = _derived(key, b"pack" + salt) if key else b""
        self._aes = AESGCM(self.pack_key) if key else None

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
