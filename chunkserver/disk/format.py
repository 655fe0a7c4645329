"""The format of a replica file. This module has every offset in it, and does no I/O.

    offset  length
         0     512  header slot 0
       512     512  header slot 1; the valid slot with the highest sequence counts
      1024     512  header slot 2
      2048    1024  the deferred size of the file, in two slots (`deferred_size`)
      4096    8192  checksum table: 1024 entries of 8 bytes, big-endian, one per 64 KiB block
     65536       -  data; the file ends where the replica ends

Header slot, big-endian, zeros up to 512 bytes:

         0       8  magic "dfsreplc"
         8       4  format version: 1, or from level 22 on 3 for an encrypted replica
        12       4  flags: bit 0 CUTTING, bits 1 and 2 the replica's state (`chunks.ReplicaState`)
        16       8  sequence: one more than the slot written before
        24       8  chunk handle
        32       8  chunk version
        40       8  generation
        48       8  length in bytes
        56     128  intent: bit i of the integer is block i
       184       8  boot: the machine's boot during which the slot was written (`Disk.boot`)
       192     128  touched: blocks of the intent that may have been written since the last rest
       320       8  xxh3_64 of the bytes before

Format 3 has the digest of the key at 320, in 16 bytes, and the xxh3_64 after it. Its table and data
are encrypted, and 512 bytes follow the data (`encryption`). Sizes below do not count these.

Each slot is in a separate sector. There are three, so that a new slot overwrites neither the newest
one nor the one that the last sync made durable. So if a write is interrupted, an older slot is
still valid. A table entry is the checksum of the block's bytes within the replica's length (the
last block is usually shorter). It is 0 for a block that was never written and reads as zeros.
Entries of blocks beyond the length have no meaning.

The intent has all blocks whose data may be newer than the last sync, and others that may be written
soon, also beyond the end. While it is not empty, the replica's length follows from the file's size
(minus 65536), and the length in the header is only a lower bound. CUTTING is an exception: the file
still has to be truncated to the header's length. After a process was killed, only blocks in
`touched` may differ from their checksums. After a power loss the newest header may be missing, so
every block of the intent counts as touched. `replica` describes the order of the writes on which
this relies.

Every format, including future ones, begins with the magic and its number. It ends with the xxh3_64
of all bytes before, followed by zeros. So a program can distinguish a slot of an unknown format
from a damaged one (`is_of_unknown_format`). The next number is 4, because 2 is taken.
"""

import struct

from msgspec import Struct

from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK, CHUNK_BYTES
from dfs.messages.chunks import ReplicaState
from dfs.rules.chunk.checksums import checksum
from dfs.rules.chunk.encrypted_file import PADDING_BYTES
from dfs.rules.chunk.segments import KEY_DIGEST_BYTES

MAGIC = b"dfsreplc"
FORMAT_VERSION = 1
ENCRYPTED_VERSION = 3
FLAG_CUTTING = 1
_STATE_SHIFT, _STATE_MASK = 1, 3

SLOT_BYTES = 512
SLOTS = 3
HEADER_BYTES = SLOT_BYTES * SLOTS
TABLE_OFFSET = 4096
ENTRY_BYTES = 8
TABLE_BYTES = BLOCKS_PER_CHUNK * ENTRY_BYTES
DATA_OFFSET = 65536

_BITMAP_BYTES = BLOCKS_PER_CHUNK // 8
_FIELDS = struct.Struct(f">8sIIQQQQQ{_BITMAP_BYTES}sQ{_BITMAP_BYTES}s")
_CHECKSUM = struct.Struct(">Q")
_CHECKSUM_OFFSETS = {
    FORMAT_VERSION: _FIELDS.size,
    ENCRYPTED_VERSION: _FIELDS.size + KEY_DIGEST_BYTES,
}
_NUMBER = struct.Struct(">I")  # the number of the format, after the magic

_ZERO_BLOCK = bytes(BLOCK_BYTES)
ZERO_BLOCK_CHECKSUM = checksum(_ZERO_BLOCK)


class Header(Struct, frozen=True):
    """The contents of one header slot. `intent` is a bitmap of blocks."""

    sequence: int
    handle: int
    version: int
    generation: int
    length_bytes: int
    intent: int = 0
    cutting: bool = False
    state: ReplicaState = ReplicaState.SETTLED
    boot: int = 0
    touched: int = 0
    key_digest: bytes = b""  # of the key that encrypts the replica


def new_header(
    handle: int,
    version: int,
    generation: int = 0,
    state: ReplicaState = ReplicaState.SETTLED,
    key_digest: bytes = b"",
) -> Header:
    """Return the header of a replica that is about to be created."""
    return Header(0, handle, version, generation, 0, state=state, key_digest=key_digest)


def pack_header(header: Header) -> bytes:
    """Encode a header as a slot of SLOT_BYTES bytes."""
    fields = _FIELDS.pack(
        MAGIC,
        ENCRYPTED_VERSION if header.key_digest else FORMAT_VERSION,
        (FLAG_CUTTING if header.cutting else 0) | header.state << _STATE_SHIFT,
        header.sequence,
        header.handle,
        header.version,
        header.generation,
        header.length_bytes,
        header.intent.to_bytes(_BITMAP_BYTES, "big"),
        header.boot,
        header.touched.to_bytes(_BITMAP_BYTES, "big"),
    )
    fields += header.key_digest
    return (fields + _CHECKSUM.pack(checksum(fields))).ljust(SLOT_BYTES, b"\0")


def unpack_header(slot: bytes) -> Header | None:
    """Decode a slot. None when it is incomplete, empty, damaged or of an unknown format."""
    if len(slot) < _FIELDS.size:
        return None
    magic, form, flags, sequence, handle, version, generation, length, intent, boot, touched = (
        _FIELDS.unpack_from(slot)
    )
    end = _CHECKSUM_OFFSETS.get(form)
    if magic != MAGIC or end is None or length > CHUNK_BYTES:
        return None
    if slot[end : end + _CHECKSUM.size] != _CHECKSUM.pack(checksum(slot[:end])):
        return None
    return Header(
        sequence,
        handle,
        version,
        generation,
        length,
        int.from_bytes(intent, "big"),
        bool(flags & FLAG_CUTTING),
        ReplicaState(flags >> _STATE_SHIFT & _STATE_MASK),
        boot,
        int.from_bytes(touched, "big"),
        slot[_FIELDS.size : end],
    )


def valid_headers(slots: bytes) -> list[tuple[Header, int]]:
    """Return the valid headers of the three slots with their slot numbers, newest first."""
    found = [(unpack_header(slots[i * SLOT_BYTES : (i + 1) * SLOT_BYTES]), i) for i in range(SLOTS)]
    valid = [(header, i) for header, i in found if header is not None]
    return sorted(valid, key=lambda pair: -pair[0].sequence)


def bad_slots(slots: bytes, handle: int) -> list[int]:
    """Return the slots that were written but have no valid header of this chunk."""
    bad = []
    for slot in range(SLOTS):
        content = slots[slot * SLOT_BYTES : (slot + 1) * SLOT_BYTES]
        header = unpack_header(content)
        if any(content) and (header is None or header.handle != handle):
            bad.append(slot)
    return bad


def is_of_unknown_format(slots: bytes) -> bool:
    """Whether another version of this program wrote any of the three slots.

    A complete slot of an unknown format proves it. So do two slots with the same unknown number,
    since damage would not produce the same number twice.
    """
    found = [slots[i * SLOT_BYTES : (i + 1) * SLOT_BYTES] for i in range(SLOTS)]
    marked = [slot for slot in found if slot.startswith(MAGIC) and unpack_header(slot) is None]
    numbers = [_NUMBER.unpack_from(slot.ljust(SLOT_BYTES, b"\0"), len(MAGIC))[0] for slot in marked]
    unknown = [number for number in numbers if number not in (0, *_CHECKSUM_OFFSETS)]
    if len(unknown) > len(set(unknown)):
        return True
    ends = [_end_of_fields(slot) for slot in marked]
    ours = _CHECKSUM_OFFSETS.items()
    return any(end and (n, end) not in ours for n, end in zip(numbers, ends, strict=True))


def _end_of_fields(slot: bytes) -> int:
    """Return where the slot has the checksum of all bytes before. 0: it has none, or is damaged."""
    content = len(slot.rstrip(b"\0"))  # the checksum itself may end with zeros
    for end in range(max(len(MAGIC), content - _CHECKSUM.size), content):
        if slot[end : end + _CHECKSUM.size] == _CHECKSUM.pack(checksum(slot[:end])):
            return end
    return 0


def pack_bitmap(blocks: int) -> bytes:
    """Encode a bitmap for messages; b"" for an empty one."""
    return blocks.to_bytes(_BITMAP_BYTES, "big") if blocks else b""


def unpack_bitmap(packed: bytes) -> int:
    return int.from_bytes(packed, "big")


def state_after_stop(header: Header, boot: int) -> ReplicaState:
    """Return the state that a starting process gives to a replica with this header.

    If there is an intent, the replica was in use when the last process ended. So it may have
    applied unacknowledged changes. After a power loss it may also lack acknowledged ones.
    """
    if not header.intent or header.state is ReplicaState.JOINING:
        return header.state
    since = ReplicaState.UNSETTLED if header.boot == boot else ReplicaState.LOST
    return max(header.state, since)


def data_bytes(header: Header, file_bytes: int) -> int:
    """Return how much data a file of that size has."""
    return file_bytes - DATA_OFFSET - (PADDING_BYTES if header.key_digest else 0)


def true_length(header: Header, file_bytes: int) -> int:
    """Return the replica's length in bytes, from its header and the file's size (see above)."""
    if header.intent and not header.cutting:
        return min(max(data_bytes(header, file_bytes), header.length_bytes), CHUNK_BYTES)
    return header.length_bytes


def block_count(length_bytes: int) -> int:
    """Return how many blocks a replica of that length has."""
    return -(-length_bytes // BLOCK_BYTES)


def extent(block: int, length_bytes: int) -> int:
    """Return how many bytes of the block are within the length."""
    return max(0, min(BLOCK_BYTES, length_bytes - block * BLOCK_BYTES))


def block_bits(first: int, end: int) -> int:
    """Return the bitmap of the blocks first to end - 1."""
    return (1 << max(first, end)) - (1 << first)


def blocks_in(bitmap: int) -> list[int]:
    """Return the blocks of a bitmap in order."""
    return [block for block in range(bitmap.bit_length()) if bitmap >> block & 1]


def zeros_checksum(length_bytes: int) -> int:
    """Return the checksum of that many zeros, at most one block."""
    if length_bytes == BLOCK_BYTES:
        return ZERO_BLOCK_CHECKSUM
    return checksum(memoryview(_ZERO_BLOCK)[:length_bytes])
