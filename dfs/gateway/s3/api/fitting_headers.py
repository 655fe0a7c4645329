"""Gives a file that was not written through S3 the headers that fit its name and its bytes."""

from dataclasses import replace

import msgspec

from dfs.gateway.common.media_types import type_of
from dfs.gateway.s3.store.objects import Objects
from dfs.gateway.s3.store.record import Found

_UNKNOWN_TYPE = type_of(b"")
_MAGICS = {"gzip": b"\x1f\x8b", "zstd": b"\x28\xb5\x2f\xfd"}


async def fitted(objects: Objects, found: Found) -> Found:
    if found.is_as_written or found.record.sealed is not None:
        return found
    headers = dict(found.record.headers)
    guessed = type_of(found.key.encode(errors="surrogateescape"))
    if guessed != _UNKNOWN_TYPE:
        headers.setdefault("content-type", guessed)
    encoding = headers.get("content-encoding")
    if encoding and not await _is_encoded(objects, found, encoding):
        del headers["content-encoding"]
    return replace(found, record=msgspec.structs.replace(found.record, headers=headers))


async def _is_encoded(objects: Objects, found: Found, encoding: str) -> bool:
    """Without a magic number, a copy with its attributes counts as encoded, and a rewrite not."""
    if magic := _MAGICS.get(encoding.rpartition(",")[2].strip().lower()):
        return await objects.beginning(found.attributes, len(magic)) == magic
    return found.attributes.inode != found.record.inode
