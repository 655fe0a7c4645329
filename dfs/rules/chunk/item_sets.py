"""Sets of a pack's items. In memory a set is a bitmap: bit i stands for item i.

Stored and sent, it is a sequence of ranges: the first item and the last one, each as a big-endian
number of 16 bits. Chunks mostly use long runs of items, so that is short.
"""

import struct

from dfs.errors import Code, Failure
from dfs.layout import runs_in

ITEMS_MAX = 1 << 16  # of one pack
_RANGE = struct.Struct(">2H")


def encode(items: int) -> bytes:
    return b"".join(_RANGE.pack(first, stop - 1) for first, stop in runs_in(items))


def decode(ranges: bytes) -> int:
    """Raises Failure BAD_MESSAGE."""
    if len(ranges) % _RANGE.size:
        raise Failure(Code.BAD_MESSAGE, f"{len(ranges)} bytes are no ranges of items")
    items = 0
    for first, last in _RANGE.iter_unpack(ranges):
        items |= ((1 << max(0, last + 1 - first)) - 1) << first
    return items


def has(ranges: bytes, others: bytes) -> bool:
    """Whether a set has all items of another. Both are encoded."""
    return not decode(others) & ~decode(ranges)
