"""Adds the S3 metadata xattr to copies that root makes of encrypted objects without xattrs.

Ciphertext has no header, so without that *record* every gateway would serve a copy as plaintext.
Only root reads ciphertext, for backups. The mount remembers the first bytes of the objects that
root has opened. A file that root then writes with such a beginning gets the record before those
bytes. Others' files never do, or whoever can read a backup could have a gateway decrypt it.

The remembered beginnings (*notes*) are in an LRU cache. If the record cannot be set, the write
fails.
"""

import msgspec

from dfs.caches.lru import LruCache
from dfs.errors import Code, ignoring
from dfs.files.encrypted import BEGIN_BYTES, RECORD, decode, has_ciphertext
from dfs.messages.common import ROOT
from dfs.messages.operations import SetXattr
from dfs.runtime import Buffer
from fuse.backend import Backend, BackendFile

NOTES_MAX, NOTES_MAX_BYTES = 65536, 32 << 20
CERTAIN_BYTES = 8  # fewer may be equal by chance, so they count only for the process that read them
# A copy is another object. So it gets neither the version's id, nor its lock or grants.
_OF_BYTES = "inode", "version", "mtime_ns", "etag", "parts", "sealed"


def _key(data: Buffer, pid: int) -> tuple[bytes, int]:
    return bytes(data[:BEGIN_BYTES]), pid if len(data) < CERTAIN_BYTES else 0


class CiphertextCopies:
    """The notes of one mount. Without `has_notes`, writes need not be shown to it."""

    def __init__(self, backend: Backend) -> None:
        self._backend = backend
        self._records = LruCache[tuple[bytes, int], bytes](
            most_entries=NOTES_MAX, most_bytes=NOTES_MAX_BYTES
        )
        self.has_notes = False

    async def opened(self, file: BackendFile, pid: int) -> None:
        """Remember the first bytes of a file that root has opened, if it is an encrypted object."""
        raw = await self._record(file.inode)
        if not raw or (record := decode(raw)).sealed is None:
            return
        if await has_ciphertext(record, file.attributes, file.read):
            fields = msgspec.json.decode(raw, type=dict[str, msgspec.Raw])
            kept = msgspec.json.encode({name: fields[name] for name in _OF_BYTES if name in fields})
            begin = record.sealed.begin or await file.read(0, BEGIN_BYTES)
            self._records.put(_key(begin, pid), kept, len(kept))
            self.has_notes = True

    def record_for(self, data: Buffer, pid: int) -> bytes | None:
        """Return the record for a file that begins so, if that is known as ciphertext."""
        return self._records.get(_key(data, pid))

    async def beginning(self, inode: int, data: Buffer, pid: int) -> None:
        """Set the record on a file that will begin with `data`, if that is known ciphertext."""
        wanted = self.record_for(data, pid)
        # tar sets the attributes first.
        if wanted and decode(await self._record(inode)).sealed != decode(wanted).sealed:
            await self._backend.perform(SetXattr(inode, RECORD, wanted, 0, ROOT))

    async def sharing(self, source: BackendFile, inode: int) -> None:
        """Like `beginning`, for a file that is about to share the source's first chunk."""
        await self.beginning(inode, await source.read(0, BEGIN_BYTES), 0)

    async def _record(self, inode: int) -> bytes:
        if (known := self._backend.known_xattr(inode, RECORD)) is not None:
            return known
        with ignoring(Code.ERRNO):
            return await self._backend.get_xattr(inode, RECORD, ROOT)
        return b""
