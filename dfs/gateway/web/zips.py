"""Sends files and folders as one zip archive.

The folders are walked first, so the answer has a length. If one version of a file cannot be read
with the planned size, the answer stops short of that length, and the client knows that it is
broken. Links, special files, ciphertext, paths that are too long and what the principal may not
read are left out, and a note in the archive names them.
"""

import logging
import re
import stat
import unicodedata
import zlib
from collections.abc import AsyncGenerator, Iterator, Sequence
from contextlib import aclosing
from itertools import count

import trio

from dfs.client import origin
from dfs.daemon import memory_budget
from dfs.errors import ChangedError, Code, Failure
from dfs.files.content import Version, claim_reading
from dfs.files.encrypted import RECORD, record_if_encrypted
from dfs.files.user_files import READ_BYTES
from dfs.gateway.common.encrypted_folders import is_marked
from dfs.gateway.common.rights import Node, numbered
from dfs.gateway.web import zip_format
from dfs.gateway.web.api.schemas import text_of
from dfs.gateway.web.call import Call
from dfs.gateway.web.download import UNPRINTABLE, headers_for
from dfs.gateway.web.errors import RETRY, WebError
from dfs.gateway.web.folders import entries
from dfs.gateway.web.zip_format import ZipEntry
from dfs.layout import PATH_MAX_BYTES
from dfs.messages.audit import EVENTS_MAX
from dfs.messages.common import Attributes, Credentials
from dfs.net.http.connection import Response
from dfs.rules.namespace.permissions import EXECUTE, READ
from dfs.runtime import Buffer

log = logging.getLogger(__name__)

ENTRIES_MAX = 200_000
ALL_ENTRIES_MAX = 2 * ENTRIES_MAX  # of all zips that a gateway is sending
SMALL_ENTRIES = 500  # a zip with no more than these is always sent
NAMES_MAX_BYTES = 32 << 20  # of all paths together
ENTRY_BYTES = 500  # of memory, besides its path
NOTE = "left out.txt"
_NOTE_HEAD = (
    "These were left out. They are links or special files, or encrypted, "
    "or their paths are too long, or you may not read them:\n"
)
_NOT_ON_WINDOWS = re.compile(r'[\\*?:"<>|]|[. ]+$')
_DEVICE = re.compile(r"(con|prn|aux|nul|(com|lpt)[0-9¹²³])(?= *(\.|$))", re.IGNORECASE)

Source = tuple[int, Credentials] | bytes  # an inode and its reader, or the bytes themselves


async def send_zip(call: Call, nodes: Sequence[Node], name: bytes) -> Response:
    """Return the answer with these files and folders as an archive, called `name` and ".zip"."""
    archive = _Archive(call)
    claim_reading(READ_BYTES)  # now, so that the answer does not end halfway for lack of memory
    memory_budget.take(READ_BYTES // 2)
    await archive.plan(nodes)
    for node in nodes:
        origin.note_read(node.inode, "as a zip")
    for inode in archive.inodes():
        origin.note_read(inode, "as a zip")
        await call.parts.events.flush(at_least=EVENTS_MAX)
    headers = headers_for((name or b"files") + b".zip")
    return Response(200, headers, pieces=archive.pieces(), length_bytes=archive.length_bytes)


def _free_name(name: str, taken: set[str]) -> str:
    """Return a harmless name that no file system confuses with a taken one, and take it."""
    name = _NOT_ON_WINDOWS.sub("_", UNPRINTABLE.sub("_", name)) or "files"
    if _DEVICE.match(name):
        name = f"_{name}"
    free = name
    for number in count(len(taken) + 1 if len(taken) > 100 else 2):  # many equal names stay cheap
        if _folded(free) not in taken:
            break
        free = text_of(numbered(name.encode(), number))
    taken.add(_folded(free))
    return free


def _folded(name: str) -> str:
    return unicodedata.normalize("NFC", name.casefold())


class _Archive:
    def __init__(self, call: Call) -> None:
        self._call = call
        self._entries: list[tuple[ZipEntry, Source]] = []
        self._left_out: list[str] = []
        self._offset = self._listed_bytes = self._names_bytes = 0
        call.parts.zips.add(self)

    def __len__(self) -> int:
        return len(self._entries) + len(self._left_out)

    @property
    def length_bytes(self) -> int:
        return self._offset + self._listed_bytes + len(self._end())

    def inodes(self) -> Iterator[int]:
        """Yield the files whose contents it has."""
        return (source[0] for _, source in self._entries if not isinstance(source, bytes))

    def _end(self) -> bytes:
        return zip_format.end(len(self._entries), self._offset, self._listed_bytes)

    async def plan(self, nodes: Sequence[Node]) -> None:
        top: set[str] = set()
        waiting = [found for node in nodes if (found := await self._take(node, "", top))]
        while waiting:
            (folder, path), taken = waiting.pop(), set[str]()
            async for node in entries(self._call, folder):
                if found := await self._take(node, path, taken):
                    waiting.append(found)
        if self._left_out:
            text = (_NOTE_HEAD + "".join(f"{path}\n" for path in self._left_out)).encode()
            name, now_ns = _free_name(NOTE, top).encode(), self._call.parts.env.clock.wall_ns()
            self._add(ZipEntry(name, stat.S_IFREG | 0o644, len(text), now_ns), text)

    async def _take(self, node: Node, above: str, taken: set[str]) -> tuple[Node, str] | None:
        """Add an entry. Returns it with its path if it is a folder."""
        path, found = above + _free_name(text_of(node.name), taken), node.attributes
        self._count(path)
        memory_budget.take(
            2 * len(path.encode()) + (node.weight if node.is_folder else 0) + ENTRY_BYTES
        )
        right = node.right_to(READ | EXECUTE if node.is_folder else READ)
        mode = stat.S_IFMT(found.mode) | found.mode & 0o777
        if (
            right is None
            or len(path.encode()) >= PATH_MAX_BYTES
            or await self._is_closed_to_links(node)
            or not (node.is_folder or await self._is_plain(found, right.caller))
        ):
            self._left_out.append(path)
        elif node.is_folder:
            self._add(ZipEntry(path.encode() + b"/", mode, 0, found.mtime_ns), b"")
            return node, path + "/"
        else:
            entry = ZipEntry(path.encode(), mode, found.size_bytes, found.mtime_ns)
            self._add(entry, (node.inode, right.caller))
        return None

    async def _is_closed_to_links(self, node: Node) -> bool:
        """The wrapped key in an encrypted folder would let strangers try passphrases."""
        is_for_link = "token" in self._call.segments
        return (
            is_for_link and node.is_folder and await is_marked(self._call.parts.client, node.inode)
        )

    async def _is_plain(self, found: Attributes, reader: Credentials) -> bool:
        files = self._call.files(reader)
        return stat.S_ISREG(found.mode) and not await record_if_encrypted(files, found, None)

    def _count(self, path: str) -> None:
        self._names_bytes += len(path.encode())
        is_many = len(self) >= ENTRIES_MAX
        if is_many or self._names_bytes > NAMES_MAX_BYTES:
            text = "These folders have too many files for one zip."
            raise WebError(413, "too_large", text, "Download their subfolders one by one.")
        if len(self) >= SMALL_ENTRIES and sum(map(len, self._call.parts.zips)) >= ALL_ENTRIES_MAX:
            text = "The server is sending too many large zips."
            raise WebError(429, "too_many", text, "Try again later.", headers=RETRY)

    def _add(self, entry: ZipEntry, source: Source) -> None:
        entry.offset, entry.in_blocks = self._offset, True
        self._offset += len(entry.header()) + entry.packed_bytes + len(entry.descriptor())
        self._listed_bytes += len(entry.listed())
        self._entries.append((entry, source))

    async def pieces(self) -> AsyncGenerator[Buffer]:
        """Yield the archive. Small records are sent together, and large pieces without a copy."""
        small = bytearray()
        try:
            async with aclosing(self._records()) as records:
                async for record in records:
                    if len(small) + len(record) >= READ_BYTES // 4:
                        yield small
                        yield record
                        small = bytearray()
                        await trio.lowlevel.checkpoint()
                    else:
                        small += record
        except Failure as failure:
            level = logging.INFO if failure.code is Code.ERRNO else logging.WARNING
            log.log(
                level, "%s: a zip is broken off: %r", self._call.parts.env.name, failure.message
            )
        finally:
            self._call.parts.zips.discard(self)
        yield small

    async def _records(self) -> AsyncGenerator[Buffer]:
        for entry, source in self._entries:
            yield entry.header()
            start = 0
            async with aclosing(self._content(source, entry)) as content:
                async for piece in content:
                    entry.crc = zlib.crc32(piece, entry.crc)
                    for part in entry.blocks(start, piece):
                        yield part
                    start += len(piece)
            yield entry.descriptor()
        for entry, _ in self._entries:
            yield entry.listed()
        yield self._end()

    async def _content(self, source: Source, entry: ZipEntry) -> AsyncGenerator[Buffer]:
        """Yield one version of a file. Raises ESTALE if it has none of the planned size."""
        if isinstance(source, bytes):
            yield source
            return
        inode, files = source[0], self._call.files(source[1])
        known = await files.contents(inode)
        is_plain = files.client.known_xattr(inode, RECORD) == b""
        if known is not None and is_plain and len(known) == entry.size_bytes:
            yield known
            return
        version = await Version.of(files, await files.open(inode))
        async with aclosing(version.content(0, entry.size_bytes)) as content:
            if version.attributes.size_bytes != entry.size_bytes:
                raise ChangedError(f"file {inode}")
            async for piece in content:
                yield piece
