"""Every piece of a range has its own checksum: what lies in one block is one piece."""

import random

import pytest

from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES, block_pieces
from dfs.rules.chunk.checksums import checksum, pack_checksums, piece_checksums, verify

DATA = random.Random(1).randbytes(4 * BLOCK_BYTES)


@pytest.mark.parametrize("offset", [0, 1, BLOCK_BYTES - 1, BLOCK_BYTES, 5 * BLOCK_BYTES + 4096])
@pytest.mark.parametrize(
    "length",
    [0, 1, 4096, BLOCK_BYTES - 1, BLOCK_BYTES, BLOCK_BYTES + 1, 3 * BLOCK_BYTES, len(DATA)],
)
def test_pieces_end_where_blocks_do(offset: int, length: int) -> None:
    data, pieces = DATA[:length], block_pieces(offset, length)
    sums = [checksum(data[at - offset : at - offset + size]) for at, size in pieces]
    assert piece_checksums(data, offset) == pack_checksums(sums)


def test_one_changed_bit_is_found() -> None:
    packed = piece_checksums(DATA, 7)
    verify(DATA, 7, packed, "data")
    changed = bytearray(DATA)
    changed[-1] ^= 1
    with pytest.raises(Failure) as caught:
        verify(changed, 7, packed, "data")
    assert caught.value.code is Code.CORRUPT
