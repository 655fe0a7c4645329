"""Marks directories and plain files in a bucket that encrypts by default, for `dfs.files.s3_rules`.

The mark's value is the bucket's name. While a walk sets or removes marks, that of the top has
`UNFINISHED` behind it, so that the hourly repair completes an interrupted one.
"""

import errno
import stat

from dfs.errors import ignoring
from dfs.files.encrypted import decode, is_as_recorded
from dfs.files.s3_rules import ENCRYPTS, UNFINISHED
from dfs.files.user_files import attribute_of
from dfs.gateway.s3.store.files import Files
from dfs.messages.common import ROOT
from dfs.messages.operations import RemoveXattr, SetXattr
from dfs.rules.namespace.queries import Listed

CONFIGURATION = "ServerSideEncryptionConfiguration"
# The directory is gone or immutable, or at a mirror.
_UNCHANGEABLE = errno.ENOENT, errno.ENODATA, errno.EPERM, errno.EROFS


async def mark(files: Files, top: int, bucket: str, *, encrypts: bool) -> None:
    """Set or remove the marks of a whole bucket, unless that has been done."""
    own, known = bucket.encode(), await _mark_of(files, top)
    if known != own + UNFINISHED and (known == own) == encrypts:
        return
    await _set(files, top, own + UNFINISHED)
    if await _mark_of(files, top) != own + UNFINISHED:
        return
    async for entry in await files.walk(top):
        inode, mode = entry.attributes.inode, entry.attributes.mode
        if stat.S_ISDIR(mode) or (stat.S_ISREG(mode) and not _is_encrypted(entry)):
            if encrypts:
                await _set(files, inode, own)
            elif await _mark_of(files, inode) == own:
                await _set(files, inode, b"")
    await _set(files, top, own if encrypts else b"")
    await files.commit()


def _is_encrypted(file: Listed) -> bool:
    record = decode(file.xattr)
    is_same = is_as_recorded(file.attributes, record.inode, record.version, 0)
    return record.sealed is not None and is_same


async def inherit(files: Files, parent: int, made: int) -> None:
    """Give a new directory or plain file the mark of its parent."""
    if known := await _mark_of(files, parent):
        await files.perform(SetXattr(made, ENCRYPTS, known.removesuffix(UNFINISHED), 0, ROOT))


async def _mark_of(files: Files, directory: int) -> bytes:
    with ignoring(errno.ENOENT):
        return await attribute_of(files.client, directory, ENCRYPTS, ROOT) or b""
    return b""


async def _set(files: Files, directory: int, value: bytes) -> None:
    change = SetXattr(directory, ENCRYPTS, value, 0, ROOT)
    with ignoring(*_UNCHANGEABLE):
        await files.perform(change if value else RemoveXattr(directory, ENCRYPTS, ROOT))
