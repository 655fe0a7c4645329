"""Encrypted objects whose files were copied on a mount, restored from a backup, or written to.

Their extended attribute says how S3 has encrypted the original bytes. It is not always known
whether the file still has these bytes (`Found.is_doubtful`). Then the bytes are examined:
    the first bytes differ from S3's            a mount has written the file anew: not encrypted
    decrypted, it has the ETag from S3          it is the object; its record is updated
    neither                                     only a part is still encrypted: an error

Records of earlier versions of dfs do not contain the first bytes. In that case, a file counts as
not encrypted if it does not look like encrypted data, or if a mount has written to the very file
that S3 had made.
"""

import errno
import hashlib
from contextlib import aclosing
from dataclasses import replace
from itertools import accumulate, pairwise

import msgspec

from dfs.errors import ignoring
from dfs.files.encrypted import BEGIN_BYTES, SAMPLE_BYTES, TEXT, is_plain
from dfs.gateway.s3.api.call import Call
from dfs.gateway.s3.api.fitting_headers import fitted
from dfs.gateway.s3.auth.keys import Identity
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import encryption
from dfs.gateway.s3.store import record as records
from dfs.gateway.s3.store.cipher import Sealer
from dfs.gateway.s3.store.record import Found
from dfs.messages.common import ROOT

FEW_BYTES = 4  # so few bytes may be equal by chance
_READER = Identity(ROOT)


async def to_read(call: Call, found: Found) -> tuple[Found, Sealer | None]:
    """Like `opened`, for requests that only read."""
    encryption.check_reader(call)
    return await opened(call, found)


async def opened(call: Call, found: Found, source: str = "") -> tuple[Found, Sealer | None]:
    """The object as its bytes are, and what decrypts them (None if they are not encrypted).

    Raises S3Error. `source` is as in `encryption.for_old`.
    """
    sealed = found.record.sealed
    if sealed is None or not found.is_doubtful:
        found = await fitted(call.parts.objects, found)
        return found, await encryption.for_old(call, found.sealed, source)
    sample = await call.parts.objects.beginning(found.attributes, SAMPLE_BYTES)
    if not is_plain(sealed.begin, sample):
        sealer = await encryption.for_old(call, sealed, source)
        assert sealer is not None
        if await _has_etag(call, found, sealer):
            return await _remembered(call, found, sample), sealer
        is_own = found.attributes.inode == found.record.inode
        # The best guess for records of earlier versions.
        is_changed = is_own or TEXT.issuperset(sample)
        if len(sample) >= FEW_BYTES and (sealed.begin or not is_changed):
            text = "its file was changed on a mount, and cannot be decrypted any more"
            raise S3Error("InvalidObjectState", text)
    record = msgspec.structs.replace(found.record, sealed=None)
    return replace(found, record=record), await encryption.for_old(call, None, source)


async def _has_etag(call: Call, found: Found, sealer: Sealer) -> bool:
    """Whether the decrypted bytes are those that S3 once received. Reads all of them."""
    sizes = [run.size_bytes for run in sealer.sealed.parts for _ in range(run.count)]
    if not sizes:
        whole = await _md5(call, found, sealer, 0, found.size_bytes)
        return encryption.etag_of(sealer.sealed, whole) == found.record.etag
    if sum(sizes) != found.size_bytes:
        return False
    ends = list(accumulate(sizes, initial=0))
    each = [await _md5(call, found, sealer, start, stop) for start, stop in pairwise(ends)]
    whole = hashlib.md5(b"".join(each), usedforsecurity=False).digest()
    return f"{whole.hex()}-{len(sizes)}" == found.record.etag


async def _md5(call: Call, found: Found, sealer: Sealer, start: int, stop: int) -> bytes:
    """The MD5 of a range of the decrypted bytes."""
    objects, digest = call.parts.objects, hashlib.md5(usedforsecurity=False)
    content = await objects.content(objects.files(_READER), found, start, stop)
    async with aclosing(sealer.open(content, start)) as pieces:
        async for piece in pieces:
            digest.update(piece)
    return digest.digest()


async def _remembered(call: Call, found: Found, sample: bytes) -> Found:
    """Store in the record that the file has the encrypted bytes, so that nobody has to read it
    again."""
    files, inode = call.parts.objects.files(_READER), found.attributes.inode
    raw = await files.record(inode)
    record = records.decode(raw)
    if record.sealed is None:
        return found
    record.sealed = msgspec.structs.replace(record.sealed, begin=sample[:BEGIN_BYTES])
    record.mtime_ns = found.attributes.mtime_ns
    # Another client is changing the object, or it is locked.
    with ignoring(errno.ESTALE, errno.EPERM, errno.ENOENT):
        await files.set_record(inode, record.encode(), raw)
    return replace(found, record=record)
