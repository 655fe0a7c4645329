"""Sets of a chunk's blocks, as integers: bit i stands for block i."""

from dfs.layout import BLOCK_BYTES, BLOCKS_PER_CHUNK

ALL_BLOCKS = (1 << BLOCKS_PER_CHUNK) - 1
BASES_MAX = 7  # of one overlay


def encode(blocks: int) -> bytes:
    """Return the form in which messages have the set."""
    return blocks.to_bytes(BLOCKS_PER_CHUNK // 8, "big")


def decode(bitmap: bytes) -> int:
    return int.from_bytes(bitmap, "big")


def span(first: int, stop: int) -> int:
    """Return the blocks [first, stop)."""
    return (1 << stop) - (1 << first) if first < stop else 0


def touched(start: int, stop: int) -> int:
    """Return the blocks that have any of the bytes [start, stop)."""
    return span(start // BLOCK_BYTES, -(-stop // BLOCK_BYTES)) if start < stop else 0


def covered(start: int, stop: int) -> int:
    """Return the blocks that lie wholly within the bytes [start, stop)."""
    return span(-(-start // BLOCK_BYTES), stop // BLOCK_BYTES)


def cut_off(cut_bytes: int) -> int:
    """Return the blocks of which a truncation to that length removes any byte."""
    return span(cut_bytes // BLOCK_BYTES, BLOCKS_PER_CHUNK)


def split_at(length_bytes: int) -> int:
    """Return the block inside which that length ends; none if it ends at a border."""
    return bool(length_bytes % BLOCK_BYTES) << length_bytes // BLOCK_BYTES


def bytes_within(blocks: int, length_bytes: int) -> int:
    """Return how many bytes these blocks have in a chunk of that length."""
    whole = blocks & covered(0, length_bytes)
    last_bytes = length_bytes % BLOCK_BYTES if blocks & split_at(length_bytes) else 0
    return whole.bit_count() * BLOCK_BYTES + last_bytes


def runs(blocks: int) -> list[tuple[int, int]]:
    """Return the ranges of set bits."""
    found, at = list[tuple[int, int]](), 0
    while blocks >> at:
        at += ((blocks >> at) & -(blocks >> at)).bit_length() - 1
        ones = ~(blocks >> at)
        length = (ones & -ones).bit_length() - 1
        found.append((at, at + length))
        at += length
    return found


def pieces(blocks: int, most_bytes: int) -> list[tuple[int, int]]:
    """Return offset and length of the blocks' bytes, in pieces of at most `most_bytes`."""
    return [
        (at, min(most_bytes, stop * BLOCK_BYTES - at))
        for first, stop in runs(blocks)
        for at in range(first * BLOCK_BYTES, stop * BLOCK_BYTES, most_bytes)
    ]
