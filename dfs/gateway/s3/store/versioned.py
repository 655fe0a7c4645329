"""Marks the directories between a bucket's top and its current versions, for `dfs.files.s3_rules`.

A mark only says where to look, so it stays when the versions are gone. A marked directory has a
record, if only an empty one: the checks pass over all that has none. Earlier releases set no marks,
so the hourly repair walks through each bucket once, and then sets `_WALKED` at its top.
"""

import errno

from dfs.errors import ignoring
from dfs.files.encrypted import RECORD
from dfs.files.s3_rules import HAS_VERSIONS
from dfs.files.user_files import attribute_of
from dfs.gateway.s3.store import record as records
from dfs.gateway.s3.store.files import Files
from dfs.messages.common import ROOT
from dfs.messages.operations import SetXattr

_WALKED = b"trusted.dfs.versions-walked"
_EMPTY = records.Record().encode()
# The directory is gone or immutable, has just got the attribute, or is at a mirror.
_UNCHANGEABLE = errno.ENOENT, errno.EPERM, errno.ESTALE, errno.EROFS


async def mark_path(files: Files, top: int, names: list[bytes]) -> None:
    """Mark the directories above the last name."""
    at = top
    for name in names[:-1]:
        if (found := await files.child(at, name)) is None:
            return
        await _mark(files, at := found.inode)


async def mark_all(files: Files, top: int) -> None:
    """Mark the directories of a whole bucket, unless that has been done."""
    if await attribute_of(files.client, top, _WALKED, ROOT):
        return
    walk = await files.walk(top)
    async for entry in walk:
        if records.decode(entry.xattr).id:
            for above in walk.trail[:-1]:
                await _mark(files, above.attributes.inode)
    with ignoring(*_UNCHANGEABLE):
        await files.perform(SetXattr(top, _WALKED, b"1", 0, ROOT))
    await files.commit()


async def _mark(files: Files, directory: int) -> None:
    for name, value in (RECORD, _EMPTY), (HAS_VERSIONS, b"1"):
        with ignoring(*_UNCHANGEABLE):
            if not await attribute_of(files.client, directory, name, ROOT):
                await files.perform(SetXattr(directory, name, value, 0, ROOT, b""))
