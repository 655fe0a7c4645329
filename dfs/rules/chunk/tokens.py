"""Tokens: the leader's word to chunkservers that a credential may read or write a chunk.

Format: one byte, "r" or "w"; 8 bytes for when writing ends, in seconds of the masters' time; 16
bytes of an HMAC-SHA256; the addresses of the chunk's servers in the order of its chain, separated
by line feeds. The HMAC covers all that, and the chunk's handle, version and recipe. A later format
takes other first bytes. A write token allows reading, too, and reading does not end.

The HMAC's key is derived from a cluster key, the credential's number, and the masters' founding
id, since handles may repeat after a recovery. So a token is useless with any other credential.
"""

import hmac
from collections.abc import Callable, Iterable

import msgspec

WRITE_S = 600  # the life of a write token; enough to copy a chunk under the lowest rate limit
_READ = b"r"
_WRITE = b"w"
_MAC_BYTES = 16
_TIME_BYTES = 8
_MAC_AT = 1 + _TIME_BYTES
_ADDRESSES_AT = _MAC_AT + _MAC_BYTES

# Handle, version and recipe.
ChunkId = tuple[int, int, tuple[int, int] | None]


def key_for(cluster_key: bytes, founding: int, credential: int) -> bytes:
    return hmac.digest(cluster_key, b"dfs chunk tokens %d %d" % (founding, credential), "sha256")


def make(
    key: bytes, chunk: ChunkId, addresses: Iterable[str], *, write: bool, now_ns: int
) -> bytes:
    ends_s = now_ns // 10**9 + WRITE_S if write else 0
    access = (_WRITE if write else _READ) + ends_s.to_bytes(_TIME_BYTES)
    return _signed(key, chunk, access, "\n".join(addresses).encode())


def is_valid(key: bytes, chunk: ChunkId, token: bytes) -> bool:
    return hmac.compare_digest(token, _signed(key, chunk, token[:_MAC_AT], token[_ADDRESSES_AT:]))


def is_read_only(token: bytes) -> bool:
    """False also for b"", which clients with the cluster key have."""
    return token.startswith(_READ)


def write_left_s(token: bytes, now_ns: int) -> int:
    """Return for how much longer the token allows writing."""
    return int.from_bytes(token[1:_MAC_AT]) - now_ns // 10**9


def issued_s(token: bytes) -> int:
    """Return when a write token was made."""
    return int.from_bytes(token[1:_MAC_AT]) - WRITE_S


def needs_renewal(token: bytes, now_ns: Callable[[], int]) -> bool:
    """Whether this is a write token in the second half of its life."""
    return token.startswith(_WRITE) and write_left_s(token, now_ns()) < WRITE_S / 2


def addresses_of(token: bytes) -> list[str]:
    """Return the chain that a valid token names."""
    return token[_ADDRESSES_AT:].decode().split("\n")


def _signed(key: bytes, chunk: ChunkId, access: bytes, addresses: bytes) -> bytes:
    mac = hmac.digest(key, msgspec.msgpack.encode((access, chunk, addresses)), "sha256")
    return access + mac[:_MAC_BYTES] + addresses
