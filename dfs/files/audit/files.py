"""The files of the trail, in `/.dfs-s3/audit`, which only root may enter.

A file is `TIME-TRAIL-FIRST.jsonl.gz`: the time of its first record in seconds, the trail's id, and
that record's number. Its first line is a `Head`, with the magic `dfs-audit` and the version 1. The
records follow, one on each line. A file never changes. Its name follows from its first record, so
two leaders cannot both write it.

Each site has a trail of its own. A mirror also has the files of its source.
"""

import errno
import gzip
import hashlib
import re
import zlib
from collections.abc import Sequence
from functools import partial
from typing import Literal, NamedTuple

import msgspec

from dfs.client import Client
from dfs.errors import Code, Failure, ignoring
from dfs.files.audit import records
from dfs.files.replacing import PRIVATE, NewFile
from dfs.files.user_files import Files
from dfs.messages.common import ROOT
from dfs.rules.namespace.paths import HIDDEN

FOLDER = HIDDEN, b"audit"
_NAME = re.compile(rb"([0-9]{12})-([0-9a-f]{16})-([0-9]{16})\.jsonl\.gz")


class Head(msgspec.Struct, frozen=True):
    """`previous` is the SHA-256 of the trail's file before this one, in hex; "" for the first."""

    magic: Literal["dfs-audit"]
    version: Literal[1]
    first: int
    last: int
    previous: str


class Entry(NamedTuple):
    """A file, as its name describes it. `mtime_ns` is later than all its records."""

    time_s: int
    trail: int
    first: int
    name: bytes
    inode: int
    mtime_ns: int


class Contents(NamedTuple):
    head: Head
    lines: list[bytes]
    digest: bytes


class TrailFiles:
    """The files of all trails."""

    def __init__(self, client: Client) -> None:
        self._env = client.shared.env
        self._files = Files(self._env, client, ROOT, lasts=True)

    async def _folder(self, *, make: bool = False) -> int | None:
        return await self._files.descend(self._files.client.root_inode, FOLDER, make=make)

    async def entries(self) -> list[Entry]:
        """Return all files, the oldest first."""
        folder, found = await self._folder(), list[Entry]()
        if folder is not None:
            async for one in self._files.listed(folder):
                if name := _NAME.fullmatch(one.name):
                    file = one.name, one.attributes.inode, one.attributes.mtime_ns
                    found.append(Entry(int(name[1]), int(name[2], 16), int(name[3]), *file))
        return found

    async def read(self, name: bytes, inode: int) -> Contents:
        """Raises Failure(BAD_MESSAGE) for a file that is damaged, or of another format."""
        data = await self._files.read_all(inode)
        try:
            first, *lines = (
                await self._env.run_blocking(partial(gzip.decompress, data))
            ).splitlines()
            head = msgspec.json.decode(first, type=Head)
        except (OSError, EOFError, ValueError, zlib.error, msgspec.DecodeError) as error:
            text = f"{name.decode()} of the audit trail cannot be read: {error}"
            raise Failure(Code.BAD_MESSAGE, text) from None
        return Contents(head, lines, hashlib.sha256(data).digest())

    async def write(self, trail: int, previous: bytes, lines: Sequence[bytes]) -> Contents:
        """Make the file of these records, durably. Returns it, or the one that was there."""
        try:
            first = records.decode(lines[0])
        except IndexError, ValueError:
            raise Failure(Code.DISK, "the masters' queue of records is damaged") from None
        files, folder = self._files.anew(), await self._folder(make=True)
        assert folder is not None
        name = b"%012d-%016x-%016d.jsonl.gz" % (first.time_ns // 10**9, trail, first.number)
        if await files.child(folder, name) is None:
            head = Head("dfs-audit", 1, first.number, first.number + len(lines) - 1, previous.hex())
            text = b"\n".join((msgspec.json.encode(head), *lines, b""))
            data = await self._env.run_blocking(partial(gzip.compress, text, 3, mtime=0))
            with ignoring(errno.EEXIST):
                async with await NewFile.begin(files, folder, PRIVATE) as new:
                    await new.file.write(0, data)
                    await new.finish()
                    await files.give_name(folder, new.temporary, folder, name, exclusive=True)
                    return Contents(head, list(lines), hashlib.sha256(data).digest())
        return await self.read(name, (await files.client.lookup(folder, name)).inode)

    async def remove(self, entries: Sequence[Entry]) -> None:
        if entries and (folder := await self._folder()) is not None:
            for entry in entries:
                await self._files.unlink(folder, entry.name)
            await self._files.commit()
