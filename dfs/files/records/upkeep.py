"""Changes and removes records of any kind, together with their indexes and dependents.

All of it can be interrupted and repeated: a record is listed in an index before it changes, and
is removed after whatever is found through it. Gateways may change records meanwhile.

No gateway can use a damaged record, so it is left as it is, and holds up no work on others.
"""

import errno
import logging
from collections.abc import AsyncIterator, Callable, Iterable, Iterator
from contextlib import contextmanager
from functools import partial
from typing import NamedTuple

import msgspec

from dfs.client import Client
from dfs.errors import Code, Failure, ignoring
from dfs.files.documents import Documents
from dfs.files.records.catalogue import KINDS
from dfs.files.records.schema import DOCUMENT_NAME, WHOLE, Copies, FileReference, Index, Json, Kind
from dfs.messages.identities import FileIdentity
from dfs.rules.namespace.paths import HIDDEN

log = logging.getLogger(__name__)


class Record(NamedTuple):
    kind: Kind
    name: str
    value: Json
    files: list[FileReference]
    uids: list[object]


@contextmanager
def naming_damage(folder: str, name: str) -> Iterator[None]:
    """Raise Failure in place of an error in decoding that record."""
    try:
        yield
    except msgspec.DecodeError, ValueError:
        raise Failure(Code.ERRNO, _about_damage(folder, name), errno=errno.EIO) from None


def _about_damage(folder: str, name: str) -> str:
    return f"the record /{HIDDEN.decode()}/{folder}/{name} is damaged: remove it"


def is_named_after(uid: int, name: str) -> bool:
    return name.partition("-")[0] == str(uid)


class Records:
    """The records in the client's own shard, which for a router is shard 0. Raises Failure.

    `skipped` gets a line for each damaged record. With `is_strict` such a record is an error: an
    erasure cannot tell whether it has what is to be erased.
    """

    def __init__(self, client: Client, *, is_strict: bool = False) -> None:
        self._client, self._is_strict = client, is_strict
        self.skipped: list[str] = []

    def documents(self, folder: str, leaf: str = "") -> Documents[Json]:
        return Documents(self._client.env, self._client, object, folder, leaf, kept_bytes=0)

    async def each(self, kind: Kind) -> AsyncIterator[Record]:
        documents = self.documents(kind.folder)
        async for name in documents.each_name():
            if record := await self._read(documents, kind, name):
                yield record

    async def _read(self, documents: Documents[Json], kind: Kind, name: str) -> Record | None:
        with self._unless_damaged(kind.folder, name):
            if (value := await documents.read(name)) is not None:
                return Record(kind, name, value, kind.files_of(name, value), kind.uids_of(value))
        return None

    @contextmanager
    def _unless_damaged(self, folder: str, name: str) -> Iterator[None]:
        try:
            yield
        except msgspec.DecodeError, ValueError:
            text = _about_damage(folder, name)
            if self._is_strict:
                raise Failure(Code.ERRNO, text, errno=errno.EIO) from None
            if text not in self.skipped:
                self.skipped.append(text)
                log.warning("%s", text)

    # -- removing

    async def remove(self, record: Record) -> None:
        for folder in record.kind.dependents:
            await self.documents(folder).remove(record.name)
        await self._unlist(record, record.kind.index_keys(record.value))
        await self.documents(record.kind.folder).remove(record.name)

    async def of_person(self, uid: int, kind: Kind) -> AsyncIterator[Record]:
        """Records that are found by their names are not read."""
        if kind.is_named_by_uid:
            prefix = str(uid)[:-1]  # a listing leaves out the name that equals its prefix
            async for name in self.documents(kind.folder).each_name(prefix):
                if is_named_after(uid, name):
                    yield Record(kind, name, value=None, files=[], uids=[uid])
        elif kind.uid_fields:
            async for record in self.each(kind):
                if uid in record.uids:
                    yield record

    async def forget_account(self, uid: int) -> None:
        for kind in (one for one in KINDS if one.ends_with_account):
            async for record in self.of_person(uid, kind):
                await self.remove(record)

    async def forget_files(self, is_gone: Callable[[FileReference], bool]) -> int:
        """Remove the records and entries about these files. Returns how many records had any."""
        count = 0
        for kind in (one for one in KINDS if one.file and not one.is_sharded):
            async for record in self.each(kind):
                if not any(map(is_gone, record.files)):
                    continue
                count += 1
                if kind.entries:
                    change = partial(_without, record, is_gone)
                    await self.documents(kind.folder).change(record.name, change)
                else:
                    await self.remove(record)
        return count

    # -- following

    async def follow(self, copies: Copies) -> None:
        """Have records lead to the copies of their files. The originals must still exist."""
        for kind in KINDS:
            async for record in self._candidates(kind, copies):
                if kind.follow is not None:
                    await self._change(record, partial(kind.follow, copies))
                else:
                    await self._follow(record, copies)

    async def _candidates(self, kind: Kind, copies: Copies) -> AsyncIterator[Record]:
        """Without directories only identities matter, which a kind may lack or have an index of."""
        if not (kind.follow or kind.follows_copy):
            return
        if not copies.directories and kind.file and not kind.file.identity:
            return
        if copies.directories or not (kind.index and kind.index.key_of_identity):
            async for record in self.each(kind):
                yield record
            return
        documents, lists = self.documents(kind.folder), self._lists(kind.index)
        for key in map(kind.index.key_of_identity, copies.identities):
            names = None
            with self._unless_damaged(kind.index.folder, key):
                names = await lists.read(key) or []
            if names is None:  # the index is damaged, but its records may be intact
                names = await documents.names()
            for name in names:
                if listed := await self._read(documents, kind, name):
                    yield listed

    async def _follow(self, record: Record, copies: Copies) -> None:
        found = {file: copy for file in record.files if (copy := await self._copy_of(file, copies))}
        kind, fields = record.kind, record.kind.file
        if not found or fields is None:
            return
        if fields.inode == DOCUMENT_NAME:
            await self.documents(kind.folder).add(str(found[record.files[0]].holder), record.value)
            await self.remove(record)
            return

        def followed(value: Json) -> Json:
            entries = []
            for entry in kind.entries_of(value):
                file = fields.read(record.name, entry)
                copy = copies.identities.get(file.identity) or found.get(file)
                entries.append(fields.pointing_to(entry, copy) if copy else entry)
            if fields.identity == WHOLE:  # the copy may have been added meanwhile
                entries = list(dict.fromkeys(entries))
            return kind.with_entries(value, entries)

        await self._change(record, followed)

    async def _copy_of(self, file: FileReference, copies: Copies) -> FileIdentity | None:
        """A record from before 0.10.0 may have no identity. Its file has to be at its name."""
        if file.identity:
            return copies.identities.get(file.identity)
        if file.inode in copies.directories:
            return FileIdentity(holder=copies.directories[file.inode])
        folder = copies.directories.get(file.folder)
        if folder and file.name:
            with ignoring(errno.ENOENT, errno.EINVAL, errno.ENAMETOOLONG):
                if (await self._client.lookup(file.folder, file.name)).inode == file.inode:
                    copy = await self._client.lookup(folder, file.name)
                    return FileIdentity(holder=copy.inode, directory=folder)
        return None

    async def _change(self, record: Record, change: Callable[[Json], Json]) -> None:
        kind, expected = record.kind, change(record.value)
        if expected == record.value:
            return
        documents = self.documents(kind.folder)
        if kind.written_field and not expected.get(kind.written_field):
            expected[kind.written_field] = await documents.written_ns(record.name)
        old_keys, new_keys = kind.index_keys(record.value), kind.index_keys(expected)
        await self._list(record, (key for key in new_keys if key not in old_keys))
        await documents.change(
            record.name, lambda value: expected if value == record.value else change(value)
        )
        await self._unlist(record, (key for key in old_keys if key not in new_keys))

    # -- indexes

    def _lists(self, index: Index) -> Documents[list[str]]:
        return Documents(self._client.env, self._client, list[str], index.folder, kept_bytes=0)

    async def _list(self, record: Record, keys: Iterable[str]) -> None:
        if index := record.kind.index:
            lists, name = self._lists(index), record.name
            for key in keys:
                with self._unless_damaged(index.folder, key):
                    await lists.put(key, lambda old: list(dict.fromkeys((*(old or ()), name))))

    async def _unlist(self, record: Record, keys: Iterable[str]) -> None:
        if index := record.kind.index:
            lists, name = self._lists(index), record.name
            for key in keys:
                with self._unless_damaged(index.folder, key):
                    if not await lists.remove_if(key, lambda old: old == [name]):
                        await lists.change(key, lambda old: [one for one in old if one != name])


def _without(record: Record, is_gone: Callable[[FileReference], bool], value: Json) -> Json:
    kind = record.kind
    pairs = zip(kind.entries_of(value), kind.files_of(record.name, value), strict=True)
    return kind.with_entries(value, [entry for entry, file in pairs if not is_gone(file)])
