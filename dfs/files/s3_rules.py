"""What only S3 may do with the files of a bucket. Mounts, gateways and commands all ask here.

- The current version of an object is the file itself, and only S3 keeps it when it is replaced. So
  nobody else changes its bytes or takes its name away, which a rename of a directory on its key
  would do, too. Such directories have the attribute `HAS_VERSIONS`.
- Only S3 decrypts. So nobody else reads an encrypted object, or writes into it.
- Only S3 encrypts. So nobody else adds files to a bucket that encrypts by default. Each directory
  of such a bucket has the attribute `ENCRYPTS`, so that no check needs a lease on what lies above.
  So has each file that is still plain, and nobody writes more into it.

Root on a mount makes and restores backups. It reads ciphertext, adds files, and changes copies of
objects, which then lose their version ids, but not the files that S3 itself has written.
"""

import errno
import os
import stat
from contextlib import aclosing
from typing import Protocol

import msgspec

from dfs.client.paging import entries_of
from dfs.errors import ONLY_S3, Code, Failure, ignoring
from dfs.files.encrypted import RECORD, Record, decode, has_ciphertext, is_as_recorded
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.metadata import Answer, DirectoryPage
from dfs.messages.operations import (
    Create,
    CreateSmallFile,
    MakeDirectory,
    MakeLink,
    MakeNode,
    Operation,
    Rename,
    RenameFlags,
    SetXattr,
    Unlink,
)
from dfs.rules.namespace.paths import HIDDEN
from dfs.runtime import Buffer

HAS_VERSIONS = b"trusted.dfs.has-versions"
ENCRYPTS = b"trusted.dfs.encrypting-bucket"
UNFINISHED = b"?"  # ends its value at the top of a bucket while the directories below are marked
_ADDING = (Create, CreateSmallFile, MakeDirectory, MakeNode, MakeLink)


class Source(Protocol):
    """A client, or the backend of a mount."""

    def known_name(self, directory: int, name: bytes) -> int | None: ...

    def known_xattr(self, inode: int, name: bytes) -> bytes | None: ...

    async def lookup(self, parent: int, name: bytes) -> Attributes: ...

    async def attributes(self, inode: int) -> Attributes: ...

    async def read_directory(self, inode: int, cookie: int, /, limit: int) -> DirectoryPage: ...

    async def get_xattr(self, inode: int, name: bytes, caller: Credentials) -> bytes: ...

    async def perform(self, operation: Operation, /) -> Answer: ...


class Opened(Protocol):
    @property
    def inode(self) -> int: ...

    @property
    def attributes(self) -> Attributes: ...

    async def read(self, offset: int, length_bytes: int, /) -> Buffer: ...


def _only_s3(text: str) -> Failure:
    return Failure(Code.ERRNO, text, errno=errno.EPERM, detail=ONLY_S3)


class S3Rules:
    """The checks raise EPERM. `root` is the top directory that the source shows."""

    def __init__(self, source: Source, root: int, *, for_backups: bool = False) -> None:
        self._source, self._root, self._for_backups = source, root, for_backups

    async def check(self, operation: Operation) -> None:
        """Check a change of names."""
        if type(operation) is Unlink:
            await self.check_removal(operation.parent, operation.name)
        elif type(operation) is Rename:
            await self.check_removal(operation.parent, operation.name)
            if operation.flags != RenameFlags.NOREPLACE:
                await self.check_removal(operation.new_parent, operation.new_name)
            if operation.parent != operation.new_parent and not self._for_backups:
                await self._check_crossing(operation)
        elif not self._for_backups and isinstance(operation, _ADDING):
            await self.check_adding(operation.parent)

    async def marked(self, operation: MakeDirectory, answer: Attributes) -> Attributes:
        """Pass `ENCRYPTS` on to a directory that a backup has made."""
        if self._for_backups and self._source.known_xattr(operation.parent, ENCRYPTS) != b"":
            mark = (await self._attribute(operation.parent, ENCRYPTS)).removesuffix(UNFINISHED)
            if mark:
                await self._source.perform(SetXattr(answer.inode, ENCRYPTS, mark, 0, ROOT))
                return await self._source.attributes(answer.inode)
        return answer

    async def check_adding(self, directory: int) -> None:
        if not self._for_backups and await self._attribute(directory, ENCRYPTS):
            raise _only_s3("the bucket encrypts by default, so upload through S3")

    async def check_removal(self, directory: int, name: bytes) -> None:
        if name.startswith(HIDDEN):
            return
        if (inode := self._source.known_name(directory, name)) is None:
            inode = await self._inode_at(directory, name)
        if inode and self._source.known_xattr(inode, RECORD) != b"":  # few files are objects
            await self.check_version(inode)

    async def check_version(self, inode: int) -> None:
        """Refuse a file that is a version of an object, or a directory with one below it."""
        if not await self._attribute(inode, RECORD):
            return
        if await self._is_version(inode):
            raise _only_s3("it is a version of an object, so change or remove it through S3")
        if await self._has_versions(inode):
            raise _only_s3("it has versions of objects, so move or remove them through S3")

    async def check_writing(self, inode: int) -> None:
        """Check a change of a file's bytes."""
        if raw := await self._attribute(inode, RECORD):
            await self.check_version(inode)
            if self._for_backups:
                await self._end_copied_version(inode, raw)
            record = await self._record(inode)
            if record.sealed and _is_intact(record, await self._source.attributes(inode)):
                raise _only_s3("it is encrypted by S3, so replace it as a whole")
        await self.check_adding(inode)

    async def check_opening(self, file: Opened, *, writes: bool) -> None:
        """For mounts. The other ways in read through `dfs.files.content.Version`."""
        if writes:
            await self.check_writing(file.inode)
            return
        record = None if self._for_backups else await self._record(file.inode)
        if record and await has_ciphertext(record, file.attributes, file.read):
            raise _only_s3("it is encrypted by S3, so download it through S3")

    async def _end_copied_version(self, inode: int, raw: bytes) -> None:
        """A copy loses its version id before it changes. tar gives the record to an empty file."""
        record = decode(raw)
        if (
            record.id
            and record.inode != inode
            and (await self._source.attributes(inode)).size_bytes
        ):
            fields = msgspec.json.decode(raw, type=dict[str, msgspec.Raw])
            del fields["id"]
            await self._source.perform(
                SetXattr(inode, RECORD, msgspec.json.encode(fields), 0, ROOT)
            )

    async def _is_version(self, inode: int) -> bool:
        record = await self._record(inode)
        if not record.id or not stat.S_ISREG((file := await self._source.attributes(inode)).mode):
            return False
        return _is_intact(record, file) and await self._may_exist(record.bucket)

    async def _has_versions(self, top: int) -> bool:
        waiting = [top]
        while waiting:
            if not await self._attribute(directory := waiting.pop(), HAS_VERSIONS):
                continue
            async with aclosing(entries_of(self._source, directory)) as entries:
                async for entry in entries:
                    with ignoring(errno.ENOENT):  # it was removed meanwhile
                        if stat.S_ISDIR(entry.attributes.mode):
                            waiting.append(entry.attributes.inode)
                        elif await self._is_version(entry.attributes.inode):
                            return True
        return False

    async def _check_crossing(self, move: Rename) -> None:
        """Nothing enters a bucket that encrypts, and nothing leaves it with its mark."""
        old, new = [await self._attribute(at, ENCRYPTS) for at in (move.parent, move.new_parent)]
        if bool(old) == bool(new):
            return
        await self.check_adding(move.new_parent)
        moved = await self._inode_at(move.parent, move.name)
        if move.flags == RenameFlags.EXCHANGE or (moved and await self._attribute(moved, ENCRYPTS)):
            raise _only_s3("the bucket encrypts by default, so move its objects through S3")

    async def _record(self, inode: int) -> Record:
        record = decode(await self._attribute(inode, RECORD))
        return Record() if self._for_backups and record.inode != inode else record

    async def _attribute(self, inode: int, name: bytes) -> bytes:
        if (known := self._source.known_xattr(inode, name)) is not None:
            return known
        with ignoring(Code.ERRNO):  # the operation itself says what is wrong
            return await self._source.get_xattr(inode, name, ROOT)
        return b""

    async def _inode_at(self, directory: int, name: bytes) -> int:
        """Return 0 for none."""
        if (known := self._source.known_name(directory, name)) is not None:
            return known
        with ignoring(Code.ERRNO):
            return (await self._source.lookup(directory, name)).inode
        return 0

    async def _may_exist(self, bucket: str) -> bool:
        """A volume's client cannot tell, and older records name no bucket."""
        if self._root != ROOT_INODE or not bucket:
            return True
        at = ROOT_INODE
        for name in (HIDDEN, b"buckets", os.fsencode(bucket)):
            if not (at := await self._inode_at(at, name)):
                return False
        return True


def _is_intact(record: Record, file: Attributes) -> bool:
    """Of a copy that is not known, so it counts as intact."""
    return record.inode != file.inode or is_as_recorded(file, file.inode, record.version, 0)
