"""EME over AES: the wide-block mode with which gocryptfs encrypts names. Pure.

It follows figure 2 of Halevi and Rogaway, "A Parallelizable Enciphering Mode" (2003), and has the
paper's names for intermediate values. Blocks are little-endian numbers, as in IEEE P1619's EME-32,
whose test vectors are in `tests/crypt/test_format.py`.
"""

from collections.abc import Callable
from functools import reduce
from operator import xor

BLOCK_BYTES, BLOCKS_MAX = 16, 128
_POLYNOMIAL = 1 << 128 | 0x87


def _doubled(block: int) -> int:
    """Multiply by 2 in GF(2^128)."""
    return block << 1 ^ _POLYNOMIAL * (block >> 127)


def _blocks(data: bytes) -> list[int]:
    starts = range(0, len(data), BLOCK_BYTES)
    return [int.from_bytes(data[at : at + BLOCK_BYTES], "little") for at in starts]


def _joined(blocks: list[int]) -> bytes:
    return b"".join([block.to_bytes(BLOCK_BYTES, "little") for block in blocks])


class Eme:
    """One key. Data has 1 to 128 whole blocks, and a tweak has one. Threads must not share it."""

    def __init__(self, key: bytes) -> None:
        from cryptography.hazmat.primitives.ciphers import Cipher, algorithms, modes

        aes = Cipher(algorithms.AES(key), modes.ECB())
        self._forward = aes.encryptor().update
        self._backward = aes.decryptor().update
        (mask,) = _blocks(self._forward(bytes(BLOCK_BYTES)))
        self._masks = [mask := _doubled(mask) for _ in range(BLOCKS_MAX)]  # L, 2L, 4L, ...

    def encrypt(self, tweak: bytes, data: bytes) -> bytes:
        return self._transform(self._forward, tweak, data)

    def decrypt(self, tweak: bytes, data: bytes) -> bytes:
        return self._transform(self._backward, tweak, data)

    def _transform(self, aes: Callable[[bytes], bytes], tweak: bytes, data: bytes) -> bytes:
        if len(data) % BLOCK_BYTES or not 0 < len(data) <= BLOCKS_MAX * BLOCK_BYTES:
            raise ValueError(f"EME cannot take {len(data)} bytes")
        (t,) = _blocks(tweak)
        ppp = _blocks(aes(self._masked(_blocks(data))))
        mp = reduce(xor, ppp, t)
        (mc,) = _blocks(aes(_joined([mp])))
        m = mp ^ mc
        rest = [block ^ (m := _doubled(m)) for block in ppp[1:]]
        ccc = [reduce(xor, rest, mc ^ t), *rest]
        return self._masked(_blocks(aes(_joined(ccc))))

    def _masked(self, blocks: list[int]) -> bytes:
        return _joined(list(map(xor, blocks, self._masks)))
