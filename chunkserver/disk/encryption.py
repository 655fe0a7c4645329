"""The keys of encrypted replicas. `dfs.rules.chunk.encrypted_file` has the cipher and the layout.

A replica's own key is the HMAC-SHA512 of "dfs replica" and its handle (8 bytes, big-endian), with
the key of the storage class that its header names. The checksum table is encrypted like the data,
since the checksum of a short file would give it away.

No key is kept here. Each read and write asks for it, so a key that is withdrawn stops all use at
once. Errors: Failure DISK without the key (`dfs.rules.chunk.key_errors`).
"""

import hmac
from collections.abc import Callable
from functools import partial

from chunkserver.disk.format import Header
from dfs.errors import Code, Failure
from dfs.rules.chunk.encrypted_file import EncryptedFile
from dfs.rules.chunk.key_errors import of_replica
from dfs.runtime import File

Keys = Callable[[bytes], bytes]  # returns the key with a digest, or raises Failure


def no_keys(digest: bytes) -> bytes:
    raise Failure(Code.DISK, f"the key {digest.hex()[:8]} is not loaded")


def replica_key(keys: Keys, digest: bytes, handle: int) -> bytes:
    """Return the own key of a replica whose header has that digest; b"" for a plain one."""
    if not digest:
        return b""
    try:
        return hmac.digest(keys(digest), b"dfs replica" + handle.to_bytes(8), "sha512")
    except Failure as failure:
        raise of_replica(failure) from None


def contents_of(file: File, header: Header, keys: Keys) -> File:
    """Return the file through which the table and the data of that replica are used."""
    if not header.key_digest:
        return file
    return EncryptedFile(file, partial(replica_key, keys, header.key_digest, header.handle))
