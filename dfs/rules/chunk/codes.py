"""Reed-Solomon codes: k pieces of data and m of parity, of which any k give all others. Pure.

The code is ISA-L's Cauchy matrix over GF(2^8), through pyeclib. It works byte by byte, so any range
of the pieces can be decoded by itself. The parity is part of the stored format, and test vectors
pin it. pyeclib's own headers are not stored: they depend only on the code and the length.

pyeclib holds the GIL, so it gets at most one block of each piece at a time.
"""

from collections.abc import Mapping, Sequence
from functools import cache

from pyeclib.ec_iface import ECDriver

from dfs.layout import BLOCK_BYTES
from dfs.runtime.network import Buffer

_STEP_BYTES = 4096  # lengths are rounded up to this for decoding, so that there are few headers


def parity(data: Sequence[Buffer], m: int) -> list[bytes]:
    """Return the m pieces of parity for these pieces of data, which are equally long."""
    driver, views = _driver(len(data), m), [memoryview(piece) for piece in data]
    found: list[list[memoryview]] = [[] for _ in range(m)]
    for at in range(0, len(views[0]), BLOCK_BYTES):
        blocks = [view[at : at + BLOCK_BYTES] for view in views]
        fragments = driver.encode(b"".join(blocks))
        for parts, fragment in zip(found, fragments[len(data) :], strict=True):
            parts.append(memoryview(fragment)[-len(blocks[0]) :])
    return [b"".join(parts) for parts in found]


def rebuild(k: int, m: int, known: Mapping[int, Buffer], wanted: int) -> bytes:
    """Return one piece, given the same range of k others by their numbers."""
    views = {number: memoryview(piece) for number, piece in known.items()}
    length, parts = len(next(iter(views.values()))), []
    for at in range(0, length, BLOCK_BYTES):
        size = min(BLOCK_BYTES, length - at)
        padding = bytes(-size % _STEP_BYTES)
        headers = _headers(k, m, size + len(padding))
        fragments = [b"".join((headers[n], v[at : at + size], padding)) for n, v in views.items()]
        [fragment] = _driver(k, m).reconstruct(fragments, [wanted])
        parts.append(memoryview(fragment)[len(headers[0]) :][:size])
    return b"".join(parts)


@cache
def _driver(k: int, m: int) -> ECDriver:
    return ECDriver(k=k, m=m, ec_type="isa_l_rs_cauchy")


@cache
def _headers(k: int, m: int, length_bytes: int) -> list[bytes]:
    fragments = _driver(k, m).encode(bytes(k * length_bytes))
    return [fragment[:-length_bytes] for fragment in fragments]
