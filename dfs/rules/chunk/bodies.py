"""The body of a pack, and the label that ends each stored copy or piece of it. Pure.

A body, big-endian:

    …   the items (`dfs.rules.chunk.segments`), in the order of their numbers
    …   the trailer: a `messages.packs.Trailer`, encoded as a message
    …   the index; for each item: 2 number, 4 length, 8 xxh3_64
    8   magic "dfspackb"
    4   format version (1)
    8   the pack's number
    4   number of items
    4   length of the trailer
    16  digest of the key; zeros if there is none
    16  salt
    8   xxh3_64 of the trailer
    8   xxh3_64 of the index, and of the fields after it

An item keeps its number and its bytes when the pack is rewritten, so no recipe has to change. Only
items are encrypted: rewriting, repair and recovery need no key.

A coded body is padded with zeros and cut into k contiguous pieces; m pieces of parity follow
(`dfs.rules.chunk.codes`). A label has `LABEL_BYTES`:

    8   magic "dfspackl"
    4   format version (1)
    8   the pack's number
    8   the body's number
    4   the body's length
    3   k, m, and the number of this piece; a whole body has 1, 0 and 0
    128 xxh3_64 of each piece without its label; then zeros
    8   xxh3_64 of the bytes before

Labels are written last, after the body was synced and read back. A recovery trusts only what has
one.
"""

import struct
from array import array
from bisect import bisect_left
from itertools import accumulate

from dfs.errors import Code, Failure
from dfs.layout import CHUNK_BYTES
from dfs.messages.packs import Body, Trailer
from dfs.net.rpc.codec import decode_as, encode
from dfs.rules.chunk.checksums import checksum
from dfs.rules.chunk.item_sets import ITEMS_MAX
from dfs.rules.chunk.redundancy import PIECES_MAX
from dfs.runtime.network import Buffer

BODY_MAGIC, LABEL_MAGIC, FORMAT_VERSION = b"dfspackb", b"dfspackl", 1
_ENTRY = struct.Struct(">HIQ")
_FOOTER = struct.Struct(">8sIQII16s16sQ")
_LABEL = struct.Struct(f">8sIQQI3B{PIECES_MAX}Q")
_SUM = struct.Struct(">Q")
FOOTER_BYTES, LABEL_BYTES = _FOOTER.size + _SUM.size, _LABEL.size + _SUM.size
BODY_MAX_BYTES = CHUNK_BYTES - LABEL_BYTES
NO_KEY = bytes(16)


class BodyBuilder:
    """Collects the items of one body, in the order of their numbers."""

    def __init__(self, pack: int, key_digest: bytes, salt: bytes) -> None:
        self.pack, self._key_digest, self._salt = pack, key_digest, salt
        self._data = bytearray()
        self._index = bytearray()
        self.items = 0  # a bitmap

    @property
    def next_item(self) -> int:
        return self.items.bit_length()

    def fits(self, more_bytes: int, most_bytes: int = BODY_MAX_BYTES) -> bool:
        """Whether there is space for another item and the trailer, if they have so many bytes."""
        taken = len(self._data) + len(self._index) + _ENTRY.size + FOOTER_BYTES
        return self.next_item < ITEMS_MAX and taken + more_bytes <= most_bytes

    def add(self, number: int, item: Buffer) -> None:
        assert number >= self.next_item, "items come in the order of their numbers"
        self._data += item
        self._index += _ENTRY.pack(number, len(item), checksum(item))
        self.items |= 1 << number

    def finish(self, trailer: Trailer) -> bytearray:
        """Return the body. The builder gives up its memory."""
        encoded, body, self._data = encode(trailer), self._data, bytearray()
        about = self.pack, self.items.bit_count(), len(encoded), self._key_digest, self._salt
        end = self._index + _FOOTER.pack(BODY_MAGIC, FORMAT_VERSION, *about, checksum(encoded))
        body += b"".join((encoded, end, _SUM.pack(checksum(end))))
        return body


def index_bytes(end: Buffer) -> int:
    """Return how much of a body's end `Index` needs, given at least `FOOTER_BYTES` of it."""
    count: int = _footer(end)[3]
    return count * _ENTRY.size + FOOTER_BYTES


def _footer(end: Buffer) -> tuple[bytes, int, int, int, int, bytes, bytes, int]:
    if len(end) < FOOTER_BYTES or bytes(end[-FOOTER_BYTES:][:8]) != BODY_MAGIC:
        raise Failure(Code.CORRUPT, "the end of a pack is missing")
    fields = _FOOTER.unpack_from(end, len(end) - FOOTER_BYTES)
    if fields[1] != FORMAT_VERSION:
        text = f"a pack has format {fields[1]}, this program knows {FORMAT_VERSION}"
        raise Failure(Code.CORRUPT, text)
    return fields


class Index:
    """Where the items of a body are. It is made from the body's end. Raises Failure CORRUPT."""

    def __init__(self, pack: int, end: Buffer) -> None:
        _, _, found, _, trailer_bytes, self.key_digest, self.salt, self._trailer_sum = _footer(end)
        view = memoryview(end)[-index_bytes(end) :]
        if found != pack or _SUM.pack(checksum(view[: -_SUM.size])) != view[-_SUM.size :]:
            raise Failure(Code.CORRUPT, f"pack {pack:x}: its index is damaged")
        entries = list(_ENTRY.iter_unpack(view[:-FOOTER_BYTES]))
        self.pack = pack
        self.numbers = array("H", (entry[0] for entry in entries))
        self.offsets = array("I", accumulate((entry[1] for entry in entries), initial=0))
        self.checksums = array("Q", (entry[2] for entry in entries))
        self.trailer_range = self.offsets[-1], self.offsets[-1] + trailer_bytes

    def position(self, number: int) -> int:
        """Return the place of an item in the arrays. Raises STALE_VERSION if it is gone."""
        at = bisect_left(self.numbers, number)
        if at == len(self.numbers) or self.numbers[at] != number:
            raise Failure(Code.STALE_VERSION, f"pack {self.pack:x} has no item {number} any more")
        return at

    def split(self, first: int, stop: int, data: Buffer) -> list[memoryview]:
        """Return the items at these places, given their bytes. Raises Failure CORRUPT."""
        view, start, items = memoryview(data), self.offsets[first], []
        for at in range(first, stop):
            items.append(view[self.offsets[at] - start : self.offsets[at + 1] - start])
            if checksum(items[-1]) != self.checksums[at]:
                text = f"pack {self.pack:x}: item {self.numbers[at]} is damaged"
                raise Failure(Code.CORRUPT, text)
        return items

    def trailer(self, data: Buffer) -> Trailer:
        """Decode the bytes at `trailer_range`. Raises Failure CORRUPT."""
        if checksum(data) != self._trailer_sum:
            raise Failure(Code.CORRUPT, f"pack {self.pack:x}: its trailer is damaged")
        return decode_as(Trailer, data)


def label(body: Body, piece: int) -> bytes:
    """Return the label of one piece of the body."""
    digests = (*body.digests, *[0] * (PIECES_MAX - len(body.digests)))
    about = body.pack, body.number, body.length_bytes, body.k, body.m, piece
    fields = _LABEL.pack(LABEL_MAGIC, FORMAT_VERSION, *about, *digests)
    return fields + _SUM.pack(checksum(fields))


def read_label(data: Buffer) -> tuple[Body, int] | None:
    """Return the body, without handles, and the number of the piece; None if this is no label."""
    if len(data) != LABEL_BYTES or _SUM.pack(checksum(data[: _LABEL.size])) != data[_LABEL.size :]:
        return None
    magic, version, pack, number, length, k, m, piece, *digests = _LABEL.unpack_from(data)
    if (magic, version) != (LABEL_MAGIC, FORMAT_VERSION):
        return None
    return Body(pack, number, length, k, m, tuple(digests[: k + m])), piece
