"""Detects whether a file has the ciphertext of an object that S3 has encrypted.

Only the S3 gateway decrypts. Every other access method refuses such a file, so that nobody takes
the ciphertext for the document. `dfs.gateway.s3.store.record` describes the attribute.
"""

import errno
import zlib
from collections.abc import Awaitable, Callable
from typing import Protocol

import msgspec

from dfs.client import Client, OpenFile
from dfs.errors import Code, Failure, ignoring
from dfs.layout import RECOVERY_JUMP
from dfs.messages.common import ROOT, Attributes
from dfs.runtime import Buffer

RECORD = b"trusted.s3"
BEGIN_BYTES = 16  # of the ciphertext, which the record has
SAMPLE_BYTES = 4096
TEXT = frozenset((*range(0x20, 0x7F), *b"\t\n\r"))


class EncryptedError(Failure):
    """A file was wanted that only S3 can decrypt. `path` is for the message."""

    def __init__(self, path: str = "the file") -> None:
        text = f"{path} is encrypted by S3: download it through the S3 gateway"
        super().__init__(Code.ERRNO, text, errno=errno.EOPNOTSUPP)


class Files(Protocol):
    """`dfs.files.user_files.Files`, which depends on this module."""

    client: Client

    async def open(self, inode: int) -> OpenFile: ...

    async def discard(self, directory: int, name: bytes, file: OpenFile) -> None: ...


class _Sealed(msgspec.Struct):
    begin: bytes = b""


class Record(msgspec.Struct):
    """The fields that count outside of S3."""

    id: str = ""
    bucket: str = ""
    inode: int = 0
    version: int = 0
    mtime_ns: int = 0
    sealed: _Sealed | None = None


def decode(raw: bytes) -> Record:
    """As for S3, an invalid record counts as empty."""
    try:
        return msgspec.json.decode(raw, type=Record) if raw else Record()
    except msgspec.MsgspecError:
        return Record()


def is_as_recorded(file: Attributes, inode: int, version: int, mtime_ns: int) -> bool:
    """Whether a file certainly has the bytes for which a record with these fields was written.

    A recovery of the masters raises all versions without changing any byte.
    """
    is_same = file.inode == inode and (file.data_version - version) % RECOVERY_JUMP == 0
    return is_same or file.mtime_ns == (mtime_ns or None)


def is_plain(begin: bytes, sample: bytes) -> bool:
    """Whether a file that starts with `sample` was written anew. Old records have no `begin`."""
    if begin:
        return not sample or not begin.startswith(sample[:BEGIN_BYTES])
    is_text = len(sample) >= BEGIN_BYTES and TEXT.issuperset(sample)
    return not sample or is_text or len(zlib.compress(sample)) < len(sample)


async def has_ciphertext(
    record: Record, file: Attributes, read: Callable[[int, int], Awaitable[Buffer]]
) -> bool:
    """`read` takes an offset and a length. It is called only if the record does not tell."""
    if record.sealed is None or not file.size_bytes:
        return False
    if is_as_recorded(file, record.inode, record.version, record.mtime_ns):
        return True
    return not is_plain(record.sealed.begin, bytes(await read(0, SAMPLE_BYTES)))


async def record_if_encrypted(files: Files, file: Attributes, opened: OpenFile | None) -> bytes:
    """Return S3's record if the file has ciphertext, else b"". It is opened if that is needed."""

    async def read(offset: int, length_bytes: int) -> Buffer:
        source = opened or await files.open(file.inode)
        try:
            return await source.read(offset, length_bytes)
        finally:
            if opened is None:
                await files.discard(0, b"", source)

    raw = b""
    with ignoring(errno.ENODATA):
        raw = await files.client.get_xattr(file.inode, RECORD, ROOT)
    return raw if b'"sealed"' in raw and await has_ciphertext(decode(raw), file, read) else b""
