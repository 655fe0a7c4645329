"""Turns a file into a `Document`: its names, labels, attributes and text.

Labels say in which folders it is (`p`), which inode (`i`) and kind (`k`) it is, who owns it (`o`),
and who may perhaps read it (`u`, `g`, `a`). `tags` adds those of tags and metadata. Contents that
S3 or a storage class encrypts are left out, since the index is not encrypted.
"""

import errno
import stat
from collections.abc import Sequence
from typing import NamedTuple

import msgspec

from dfs.client import Client
from dfs.errors import ChangedError, Failure, ignoring
from dfs.files.content import start_of
from dfs.files.encrypted import record_if_encrypted
from dfs.files.user_files import Files, attribute_of, is_errno
from dfs.gateway.common.media_types import kinds_of, type_of
from dfs.gateway.search import words
from dfs.gateway.search.engine import Document
from dfs.gateway.search.folders import Folder, inside
from dfs.gateway.search.recency import arrived_ns
from dfs.gateway.search.tags import IGNORE, Tags, read_tags
from dfs.gateway.workers import extraction
from dfs.gateway.workers.plain_text import decoded
from dfs.gateway.workers.pool import MissingLibraryError, Workers
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.rules.namespace import acls
from dfs.rules.namespace.permissions import READ
from dfs.rules.namespace.storage_classes import key_of

FOLDER = "kfolder"
SNIFFED_BYTES, PLAIN_MAX_BYTES, STORED_LETTERS = 16 << 10, 2 << 20, 32 << 10
_NO_TEXT = ("image/", "audio/", "video/", "application/zip", "application/x-tar")

Name = tuple[int, bytes]  # a folder and a name in it


class Permissions(NamedTuple):
    """Who may read a file. Its labels only say who perhaps may."""

    mode: int
    uid: int
    gid: int
    acl: bytes


class Stored(msgspec.Struct, omit_defaults=True):
    """What a hit returns. `text` is the start of the contents, for snippets."""

    name: Name
    data_version: int
    ctime_ns: int
    text: str = ""
    folder: Folder | None = None
    permissions: Permissions | None = None


def reader_labels(caller: Credentials) -> list[str]:
    """Return the labels of which a file has one if the user may read it."""
    return ["a", f"u{caller.uid}", *(f"g{gid}" for gid in (caller.gid, *caller.groups))]


def _labels(file: Attributes, names: Sequence[Name]) -> str:
    bits = {stat.S_IRUSR: f"u{file.uid}", stat.S_IRGRP: f"g{file.gid}", stat.S_IROTH: "a"}
    found = [label for bit, label in bits.items() if file.mode & bit]
    named = {acls.USER: "u", acls.GROUP: "g"}
    for entry in acls.parse(file.acl):
        if entry.tag in named and entry.permissions & READ:
            found.append(f"{named[entry.tag]}{entry.id}")
    found += (f"k{kind}" for _, name in names for kind in kinds_of(file.mode, name))
    return " ".join((*found, f"i{file.inode}", f"o{file.uid}", *(inside(at) for at, _ in names)))


def _as_text(tags: Tags) -> str:
    parts = [
        b" ".join(pair).decode() for pair in (*tags.s3_metadata.items(), *tags.s3_tags.items())
    ]
    for key, value in tags.attributes.items():
        parts += key.decode(errors="replace"), decoded(value) or ""
    return "\n".join(parts)


class Reader:
    """Reads files as root. `problem` says why documents cannot be parsed, if that is so."""

    def __init__(self, client: Client) -> None:
        self._env, self._client = client.env, client
        self._files = Files(self._env, client, ROOT, lasts=True)
        self._workers = Workers(self._env, "dfs.gateway.workers.extraction")
        self.problem = ""

    async def document(
        self, file: Attributes, names: Sequence[Name], *, with_text: bool = True
    ) -> Document:
        """Raises ENOENT, and ChangedError if it is written to."""
        is_regular, text = stat.S_ISREG(file.mode), ""
        if is_regular and await record_if_encrypted(self._files, file, None):
            with_text = False
        if is_regular and with_text and file.size_bytes and not key_of(file.storage_class):
            text = await self._text(file, names[0][1])
            if (await self._client.attributes(file.inode)).data_version != file.data_version:
                raise ChangedError
        shown = [name.decode(errors="replace") for _, name in names]
        forms = [form for name in shown for form in words.forms(name)]
        tags = await read_tags(self._client, file.inode)
        # Whoever reads a file with several names may not know all of them.
        parts = *shown[: int(file.nlink == 1 or not is_regular)], _as_text(tags), text
        stored = Stored(names[0], file.data_version, file.ctime_ns, text[:STORED_LETTERS])
        stored.permissions = Permissions(file.mode, file.uid, file.gid, file.acl)
        if stat.S_ISDIR(file.mode):
            stored.folder = Folder(names[0][0], file.mode, file.uid, file.gid, file.acl)
        return Document(
            file.inode,
            msgspec.json.encode(stored).decode(),
            " ".join((_labels(file, names), *tags.labels())),
            " ".join(gram for form in forms for gram in words.trigrams(form)),
            await self._tokens("\n".join(parts)),
            arrived_ns(file),
            long_text=text if len(text) > STORED_LETTERS else "",
            size_bytes=file.size_bytes,
            modified_ns=file.mtime_ns,
        )

    async def _tokens(self, text: str) -> str:
        def work() -> str:
            return words.indexed(text)

        return work() if len(text) < STORED_LETTERS else await self._env.run_blocking(work, "words")

    async def _text(self, file: Attributes, name: bytes) -> str:
        try:
            if format := extraction.format_of(name):
                return await self._extracted(file, format)
            return "" if type_of(name).startswith(_NO_TEXT) else await self._plain(file)
        except MissingLibraryError as error:
            self.problem = error.message
        except Failure as failure:
            if not is_errno(failure, errno.EIO):  # damaged: its name is still found
                raise
        return ""

    async def _plain(self, file: Attributes) -> str:
        text = None
        for most in (SNIFFED_BYTES, PLAIN_MAX_BYTES):
            data = bytes(await start_of(self._files, file.inode, most))
            text = decoded(data, is_cut=len(data) == most)
            if text is None or len(data) < most:
                break
        return (text or "")[: extraction.LETTERS_MAX]

    async def _extracted(self, file: Attributes, format: str) -> str:
        if file.size_bytes > extraction.DOCUMENT_MAX_BYTES:
            return ""
        async with self._workers.turns:
            data = await start_of(self._files, file.inode, extraction.DOCUMENT_MAX_BYTES)
            output = await self._workers.output(data, extraction.OUTPUT_MAX_BYTES, format)
        blocks = extraction.blocks_of(output)
        return "\n".join(" ".join(block.texts) for block in blocks)[: extraction.LETTERS_MAX]

    async def is_ignored(self, folder: int) -> bool:
        with ignoring(errno.ENOENT):
            return await attribute_of(self._client, folder, IGNORE, ROOT) is not None
        return True
