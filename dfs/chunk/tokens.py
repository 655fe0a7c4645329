"""Tokens: the leader's word to chunkservers that a credential may read or write a chunk.

Format: one byte, "r" or "w"; 16 bytes of an HMAC-SHA256; the addresses of the chunk's servers in
the order of its chain, separated by line feeds. The HMAC covers all that, and the chunk's handle,
version and recipe. A later format takes other first bytes. A write token allows reading, too.

The HMAC's key is derived from a cluster key, the credential's number, and the masters' founding
id, since handles may repeat after a recovery. So a token is useless with any other credential.
"""

from __future__ import annotations

import hmac
from collections.abc import Iterable

import msgspec

_READ = b"r"
_WRITE = b"w"
_MAC_BYTES = 16
_ADDRESSES_AT = 1 + _MAC_BYTES

# Handle, version and recipe.
ChunkId = tuple[int, int, tuple[int, int] | None]


def key_for(cluster_key: bytes, founding: int, credential: int) -> bytes:
    return hmac.digest(cluster_key, b"dfs chunk tokens %d %d" % (founding, credential), "sha256")


def make(key: bytes, chunk: ChunkId, addresses: Iterable[str], *, write: bool) -> bytes:
    return _signed(key, chunk, _WRITE if write else _READ, "\n".join(addresses).encode())


def is_valid(key: bytes, chunk: ChunkId, token: bytes) -> bool:
    return hmac.compare_digest(token, _signed(key, chunk, token[:1], token[_ADDRESSES_AT:]))


def is_read_only(token: bytes) -> bool:
    """False also for b"", which clients with the cluster key have."""
    return token.startswith(_READ)


def addresses_of(token: bytes) -> list[str]:
    """Return the chain that a valid token names."""
    return token[_ADDRESSES_AT:].decode().split("\n")


def _signed(key: bytes, chunk: ChunkId, access: bytes, addresses: bytes) -> bytes:
    mac = hmac.digest(key, msgspec.msgpack.encode((access, chunk, addresses)), "sha256")
    return access + mac[:_MAC_BYTES] + addresses
