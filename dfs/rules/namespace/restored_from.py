"""Marks a file that was restored to another place, so that an erasure of its old path reports it.

The extended attribute has the number of the directory (64 bits), and 8 bytes of a SHA-256 of that
number and the name. For earlier contents these are their file, and the empty name.
"""

import hashlib

from dfs.rules.namespace.records import key

NAME = b"trusted.dfs.restored-from"
_DIGEST_BYTES = 8


def encode(holder: int, name: bytes) -> bytes:
    return key(holder) + hashlib.sha256(key(holder) + name).digest()[:_DIGEST_BYTES]


def holder_in(value: bytes) -> int:
    return int.from_bytes(value[:-_DIGEST_BYTES])
