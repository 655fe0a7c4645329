"""The gateways' own data, as small JSON files that all of them see at once.

They are below `/.dfs-s3`, which only root may enter. `dfs.files.records.catalogue` says which
there are. Each shard has such a folder. Documents are in that of shard 0, unless they depend on the
files of another (S8).

A document is replaced as a whole, and only if it has not changed since the gateway read it.
Gateways read documents from leased rows. So none uses an old one, and none has to ask for one that
has not changed.
"""

import errno
from collections.abc import AsyncIterator, Callable, Iterator, Mapping
from contextlib import contextmanager
from contextvars import ContextVar
from dataclasses import dataclass
from typing import Self

import msgspec

from dfs.caches.lru import LruCache
from dfs.client import Client
from dfs.client.classes import is_with_masters
from dfs.daemon import memory_budget
from dfs.errors import Failure, ignoring, os_failure
from dfs.files.replacing import PRIVATE, NewFile
from dfs.files.user_files import Files, Stamp, is_errno, stamp_of
from dfs.messages.common import ROOT, Attributes
from dfs.rules.namespace.paths import HIDDEN
from dfs.rules.namespace.rights import insufficient
from dfs.rules.namespace.storage_classes import key_of, when_restored
from dfs.runtime import Env

ATTEMPTS = 50  # attempts to change a document that others change, too
BUSY = "others change this all the time; try again"
KEPT = 30_000  # decoded documents that are kept
KEPT_BYTES = 16 << 20  # of memory, for one type
ENTRY_BYTES = 1000  # what a decoded document takes in any case
DECODED = 4  # how many times its length it takes besides, if its type is not `Any`


_noted: ContextVar[dict[int, None] | None] = ContextVar("documents_read", default=None)


@contextmanager
def noting_reads() -> Iterator[dict[int, None]]:
    """A context that collects the inodes of the documents which this task reads."""
    inodes: dict[int, None] = {}
    token = _noted.set(inodes)
    try:
        yield inodes
    finally:
        _noted.reset(token)


def _note(inode: int) -> None:
    if (inodes := _noted.get()) is not None:
        inodes[inode] = None


@dataclass(slots=True)
class _Read[T]:
    """A decoded document, and its file's row, which shows whether it is still current."""

    stamp: Stamp
    value: T
    row: Attributes | None
    size_bytes: int


class Documents[T]:
    """Documents of one type. Each is a file `NAME` in a directory, or `NAME/leaf`.

    The cache holds `kept_bytes`. A document takes `decoded` times its length.
    """

    def __init__(
        self,
        env: Env,
        client: Client,
        kind: type[T],
        folder: str,
        leaf: str = "",
        *,
        kept_bytes: int = KEPT_BYTES,
        decoded: int = DECODED,
        shard: int = 0,
    ) -> None:
        self._kind, self._shard = kind, shard
        self._kept_bytes, self._decoded = kept_bytes, decoded
        self._files = Files(env, client, ROOT, lasts=True)
        self._decoder = msgspec.json.Decoder(kind)
        self._folder, self._leaf = tuple(folder.split("/")), leaf
        self._known: LruCache[str, _Read[T]] = LruCache(most_entries=KEPT, most_bytes=kept_bytes)
        # Document name -> its directory. A removed directory is empty, so it cannot mislead.
        self._places: dict[str, int] = {}
        self._all: tuple[Attributes, dict[str, T]] | None = None  # with their directory's row
        self._in_other_shards: dict[int, Self] = {}

    def in_shard(self, shard: int) -> Self:
        """The same folder in that shard. It has a cache of its own."""
        if shard == self._shard:
            return self
        if shard not in self._in_other_shards:
            self._in_other_shards[shard] = type(self)(
                self._files.env,
                self._files.client,
                self._kind,
                "/".join(self._folder),
                self._leaf,
                kept_bytes=self._kept_bytes,
                decoded=self._decoded,
                shard=shard,
            )
        return self._in_other_shards[shard]

    def known(self, name: str) -> T | None:
        """The document if it is known to be current without asking the masters, else None.

        As long as the document is unchanged this is the same object.
        """
        known = self._current(name)
        return None if known is None else known.value

    def row(self, name: str) -> Attributes | None:
        """The row of the document's file if it is known to be current without asking, else None."""
        known = self._current(name)
        return None if known is None else known.row

    async def read(self, name: str) -> T | None:
        """The document, or None. Do not modify it: use `change`."""
        if (known := self._current(name)) is not None:
            memory_budget.keep(self._folder[0], known.size_bytes)  # it may outlast the cache
            _note(known.stamp[0])
            return known.value
        if (found := await self._find(name)) is None:
            return None
        _note(found.inode)
        return await self._parse(name, found)

    async def written_ns(self, name: str) -> int:
        """Return when a document was last written, by the cluster's clock; now if there is none."""
        found = await self._find(name)
        return self._files.client.now_ns() if found is None else found.btime_ns

    async def add(self, name: str, value: T, *, protect_as: int = 0) -> bool:
        """Write a new document. Returns False if there is one of that name.

        `protect_as` is the storage class of a user's file whose text the document has. If that
        class is encrypted, the document gets it, and keeps it through later changes.
        """
        with ignoring(errno.EEXIST):
            await self._write(name, value, None, protect_as)
            return True
        return False

    async def change(self, name: str, change: Callable[[T], T], *, protect_as: int = 0) -> T | None:
        """Replace the document by the result of `change`. Returns None if there is no document."""
        for _ in range(ATTEMPTS):
            found = await self._find(name)
            if found is None:
                return None
            value = change(await self._parse(name, found))
            # Another gateway was faster; it may have removed the document.
            with ignoring(errno.ESTALE, errno.ENOENT):
                storage_class = when_restored(await self._protection_of(found), protect_as)
                await self._write(name, value, stamp_of(found), storage_class)
                return value
        raise self._too_busy()

    async def put(self, name: str, change: Callable[[T | None], T], *, protect_as: int = 0) -> T:
        """Like `change`. If there is no document, `change` gets None and makes one."""
        for _ in range(ATTEMPTS):
            if (value := await self.change(name, change, protect_as=protect_as)) is not None:
                return value
            if await self.add(name, value := change(None), protect_as=protect_as):
                return value
        raise self._too_busy()

    async def remove(self, name: str) -> bool:
        """Remove a document. Returns whether it existed."""
        folder = await self._directory(name, make=False)
        is_gone = folder is not None and await self._files.unlink(folder, self._file_name(name))
        if folder is not None and self._leaf:
            above = await self._path(self._folder, make=False)
            assert above is not None
            await self._files.remove_directory(above, name.encode())
        await self._files.client.commit()
        return is_gone

    async def remove_all(self, name: str) -> None:
        """Remove the document, and everything beside it."""
        await self.remove(name)
        await self._clear(name)

    async def remove_meant(self, name: str, is_meant: Callable[[T], bool]) -> None:
        """Like `remove_all`, unless another document has that name by now."""
        if await self.remove_if(name, is_meant):
            await self._clear(name)

    async def remove_if(self, name: str, is_meant: Callable[[T], bool]) -> bool:
        """Remove a document's file if it is the one that is meant. Returns whether it was."""
        for _ in range(ATTEMPTS):
            found, folder = await self._find(name), await self._directory(name, make=False)
            if found is None or folder is None or not is_meant(await self._parse(name, found)):
                return False
            try:
                await self._files.unlink(folder, self._file_name(name), stamp_of(found))
            except Failure as failure:
                if not is_errno(failure, errno.ESTALE):
                    raise
                continue  # the document was changed
            await self._files.client.commit()
            return True
        raise self._too_busy()

    def _too_busy(self) -> Exception:
        return os_failure(errno.EBUSY, BUSY)

    async def _clear(self, name: str) -> None:
        """Remove what is left beside a removed document. A new document stays."""
        above = await self._path(self._folder, make=False)
        found = None if above is None else await self._files.child(above, name.encode())
        if above is not None and found is not None:
            await self._files.empty(found.inode, self._file_name(name))
            await self._files.remove_directory(above, name.encode())
            await self._files.client.commit()

    async def has_folder(self) -> bool:
        """Whether a document of this type has ever been written."""
        return await self._path(self._folder, make=False) is not None

    async def names(self, prefix: str = "") -> list[str]:
        """The names of all documents, in order; or of those that go on after a prefix."""
        found = []
        async for name in self.each_name(prefix):
            found.append(name)
            memory_budget.keep(f"names of {self._folder[0]}", len(found) * (100 + len(name)))
        return found

    async def each_name(self, prefix: str = "") -> AsyncIterator[str]:
        """Like `names`, but only one page of them is held at a time."""
        folder = await self._path(self._folder, make=False)
        if folder is not None:
            async for entry in self._files.listed(folder, prefix.encode()):
                if not entry.name.startswith(HIDDEN):
                    yield entry.name.decode()

    async def each(self, prefix: str = "") -> AsyncIterator[tuple[str, T]]:
        """Yield the documents with their names."""
        async for name in self.each_name(prefix):
            if (value := await self.read(name)) is not None:
                yield name, value

    async def all(self) -> Mapping[str, T]:
        """All documents, which must be few. While none changes, this asks for nothing."""
        client = self._files.client
        if self._all is not None and client.is_unchanged(self._all[0]):
            return self._all[1]
        row = await self._row_of(self._folder[:-1])  # it changes when the folder is made
        found = {}
        if await self.has_folder():
            row = await self._row_of(self._folder)
            found = {name: one async for name, one in self.each()}
        self._all = None if row is None else (row, found)
        return found

    async def _row_of(self, names: tuple[str, ...]) -> Attributes | None:
        """The leased row of a directory; None if it is missing, or not leased."""
        if (directory := await self._path(names, make=False)) is None:
            return None
        await self._files.client.attributes(directory)
        return self._files.client.known_row(directory)

    def claim(self, name: str) -> None:
        """Claim the memory of a document that was just read, and is held beside others."""
        known = self._known.get(name)
        memory_budget.take(self._kept_bytes if known is None else known.size_bytes)

    async def directory(self, name: str, *below: str) -> int:
        """The inode of a directory beside a document. It is made if it is missing."""
        found = await self._path((*self._folder, name, *below), make=True)
        assert found is not None
        return found

    def _file_name(self, name: str) -> bytes:
        return (self._leaf or name).encode()

    async def _directory(self, name: str, *, make: bool) -> int | None:
        path = (*self._folder, name) if self._leaf else self._folder
        return await self._path(path, make=make)

    async def _path(self, names: tuple[str, ...], *, make: bool) -> int | None:
        if (rights := self._files.client.rights) is not None:  # its root is not the cluster's
            raise insufficient(rights.credential, "manage accounts, shares or S3")
        return await self._files.gateway_folder(*names, shard=self._shard, make=make)

    async def _find(self, name: str) -> Attributes | None:
        """The document's file, in the directory where it was last time, or else by its path."""
        if not name.isascii() or "/" in name or not 0 < len(name) < 256 or name in (".", ".."):
            return None
        place = name if self._leaf else ""
        last = self._places.get(place)
        found = None if last is None else await self._child(last, name)
        if found is not None:
            return found
        folder = await self._directory(name, make=False)
        if folder is None or folder == last:
            return None
        if len(self._places) > min(KEPT, self._kept_bytes // ENTRY_BYTES):
            self._places.clear()
        self._places[place] = folder
        return await self._child(folder, name)

    async def _child(self, folder: int, name: str) -> Attributes | None:
        return await self._files.child(folder, self._file_name(name))

    async def _parse(self, name: str, found: Attributes) -> T:
        stamp, known = stamp_of(found), self._known.get(name)
        size_bytes = ENTRY_BYTES + self._decoded * found.size_bytes
        memory_budget.keep(self._folder[0], size_bytes)
        row = self._files.client.known_row(found.inode)
        if row is not None and (stamp_of(row) != stamp or not row.nlink):
            row = None  # the row was just changed or replaced
        if known is not None and known.stamp == stamp:
            known.row = row
            return known.value
        value = self._decoder.decode(await self._files.read_all(found.inode))
        self._known.put(name, _Read(stamp, value, row, size_bytes), size_bytes)
        return value

    def _current(self, name: str) -> _Read[T] | None:
        known = self._known.get(name)
        if known is not None and known.row and self._files.client.is_unchanged(known.row):
            return known  # a new document under that name would be another file
        return None

    async def _protection_of(self, found: Attributes) -> int:
        """A document that the masters store may have a key only because the root has one."""
        is_encrypted = key_of(found.storage_class) > 0
        is_encrypted = is_encrypted and not await is_with_masters(self._files.client, found.inode)
        return found.storage_class if is_encrypted else 0

    async def _write(self, name: str, value: T, expects: Stamp | None, protect_as: int) -> None:
        folder, files = await self._directory(name, make=True), self._files.anew()
        assert folder is not None
        async with await NewFile.begin(files, folder, PRIVATE) as new:
            await new.protect_as(protect_as)
            if not key_of(protect_as):
                new.file.keep_with_masters()
            await new.file.write(0, msgspec.json.encode(value))
            await new.finish()
            names = folder, new.temporary, folder, self._file_name(name)
            await files.give_name(*names, expects=expects, exclusive=expects is None)
