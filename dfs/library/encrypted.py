"""An encrypted folder as a `backend.Backend`, around the cluster's or a gateway's.

Only encrypted names, contents and attributes pass to the inner backend. The key is the device's
(E1). What does not decrypt is reported (E4).
"""

import errno
import os
import stat
import warnings
from collections.abc import AsyncIterator, Callable, Sequence
from contextlib import AbstractAsyncContextManager, aclosing, asynccontextmanager

from dfs.errors import Code, Failure, os_failure, quoted
from dfs.layout import XATTR_VALUE_MAX_BYTES
from dfs.library import encrypted_folders
from dfs.library.backend import (
    Backend,
    Feed,
    FileVersion,
    Handle,
    OpenFlags,
    Tally,
    must_be_regular,
)
from dfs.library.encrypted_handles import DecryptingReader, EncryptingWriter
from dfs.library.encrypted_paths import EncryptedPaths, decrypting, plain_size
from dfs.library.location import Location
from dfs.library.records import Change, Matches, Snapshot, Stat, Version
from dfs.library.trees import find_or_none, walk
from dfs.remote.crypt import contents, keyring
from dfs.remote.crypt.keyring import Unlocked
from dfs.remote.crypt.marks import UNDECRYPTABLE
from dfs.rules.namespace.paths import base_name, parent_of
from dfs.rules.search_query import SearchQuery

Report = Callable[[Failure], None]
ATTRIBUTE_NAME_MAX_BYTES = 175  # encrypted and with its prefix, a longer one has over 255 bytes


def _warn(failure: Failure) -> None:
    warnings.warn(failure.message, RuntimeWarning, stacklevel=1)


@asynccontextmanager
async def open_encrypted(
    opening: AbstractAsyncContextManager[Backend], location: Location
) -> AsyncIterator[EncryptedBackend]:
    """Connect to an encrypted folder. Raises Failure CONFIG if it is locked."""
    folder = keyring.get(location.encrypted)
    async with opening as inner:
        yield await EncryptedBackend.checked(inner, folder, location.prefix, _warn)


class EncryptedBackend:
    """`report` gets the names that a listing leaves out because they do not decrypt."""

    def __init__(self, inner: Backend, paths: EncryptedPaths, report: Report) -> None:
        self._inner, self.paths, self._report = inner, paths, report
        self._key = paths.key

    @classmethod
    async def checked(
        cls, inner: Backend, folder: Unlocked, prefix: bytes, report: Report
    ) -> EncryptedBackend:
        """Raises Failure unless the folder is still at its path."""
        await encrypted_folders.require_same(inner, folder)
        return cls(inner, EncryptedPaths(folder.key(), folder.path, prefix), report)

    def durably(self) -> AbstractAsyncContextManager[None]:
        return self._inner.durably()

    async def stat(self, path: bytes, *, follow: bool = True) -> Stat:
        is_top = not self.paths.names(path)
        with self.paths.naming():
            return _plain(await self._inner.stat(self.paths.stored(path), follow=is_top))

    async def entries(self, directory: Stat, path: bytes) -> AsyncIterator[tuple[bytes, Stat]]:
        with self.paths.naming():
            async for stored, found in self._inner.entries(directory, self.paths.stored(path)):
                if name := self._key.names.decrypt(stored):
                    yield name, _plain(found)
                elif failure := self.paths.foreign(path, stored):
                    self._report(failure)

    async def read_link(self, link: Stat, path: bytes) -> bytes:
        with self.paths.naming():
            target = await self._inner.read_link(link, self.paths.stored(path))
        return self.paths.link_target(target, path)

    async def open(self, path: bytes, flags: OpenFlags) -> Handle:
        with self.paths.naming():
            if flags.writes:
                return await self._open_for_writing(path, flags)
            stored = await self._inner.open(self.paths.stored(path), flags)
        return DecryptingReader(stored, self.paths, path)

    async def _open_for_writing(self, path: bytes, flags: OpenFlags) -> Handle:
        old = await find_or_none(self, path)
        if old is None and not flags.creates:
            raise os_failure(errno.ENOENT, quoted(path))
        if old is not None and not flags.exclusive:
            must_be_regular(old.mode, path)
        writer = EncryptingWriter(self._inner, self.paths, path, is_atomic=False)
        try:
            if old is not None and not (flags.truncates or flags.exclusive):
                await writer.load(old)
            else:
                await writer.begin(exclusive=not flags.truncates)
            if flags.exclusive:
                await writer.sync()  # so that only one of several callers gets the name
        except BaseException:
            await writer.discard()
            raise
        return writer

    async def replace(
        self, path: bytes, *, exclusive: bool = False, replaces: FileVersion | None = None
    ) -> EncryptingWriter:
        writer = EncryptingWriter(self._inner, self.paths, path, is_atomic=True)
        writer.version = replaces
        try:
            with self.paths.naming():
                await writer.begin(exclusive=exclusive)
        except BaseException:
            await writer.discard()
            raise
        return writer

    async def mkdir(self, path: bytes, mode: int | None = None) -> None:
        with self.paths.naming():
            await self._inner.mkdir(self.paths.stored(path), mode)

    async def rename(self, source: bytes, target: bytes, *, replace: bool) -> None:
        old, new = self.paths.stored_entry(source), self.paths.stored_entry(target)
        with self.paths.naming():
            await self._inner.rename(old, new, replace=replace)

    async def move_by_copy(self, source: bytes, target: bytes, *, replace: bool) -> None:
        old, new = self.paths.stored_entry(source), self.paths.stored_entry(target)
        with self.paths.naming():
            await self._inner.move_by_copy(old, new, replace=replace)

    async def remove(self, path: bytes, tally: Tally, *, recursive: bool, missing_ok: bool) -> None:
        stored, named = self.paths.stored_entry(path), _NamingTally(tally, self.paths)
        if recursive:
            await self._refuse_foreign_names(path)
        with self.paths.naming():
            await self._inner.remove(stored, named, recursive=recursive, missing_ok=missing_ok)

    async def _refuse_foreign_names(self, path: bytes) -> None:
        """A tree is not removed with names that no listing shows (E4)."""
        foreign = list[Failure]()
        listing = EncryptedBackend(self._inner, self.paths, foreign.append)
        async with aclosing(walk(listing, path, encrypted_folders.Lenient())) as found:
            async for _ in found:
                if foreign:
                    break
        if foreign:
            text = f"{quoted(path)} is not removed, because it has {foreign[0].message}"
            raise Failure(Code.ERRNO, text, errno=errno.ENOTEMPTY, detail=UNDECRYPTABLE)

    async def rmdir(self, path: bytes) -> None:
        with self.paths.naming():
            await self._inner.rmdir(self.paths.stored_entry(path))

    async def copy(self, source: bytes, target: bytes) -> None:
        old, new = self.paths.stored_entry(source), self.paths.stored_entry(target)
        with self.paths.naming():
            await self._inner.copy(old, new)

    async def list_xattrs(self, path: bytes) -> Sequence[bytes]:
        with self.paths.naming():
            stored = await self._inner.list_xattrs(self.paths.stored(path))
        return list(filter(None, map(self._key.names.decrypt_attribute, stored)))

    async def get_xattr(self, path: bytes, name: bytes) -> bytes:
        with self.paths.naming():
            value = await self._inner.get_xattr(self.paths.stored(path), self._attribute(name))
        with decrypting(path):
            return self._key.contents.decrypt_value(value)

    async def set_xattr(self, path: bytes, name: bytes, value: bytes | None) -> None:
        if value and len(value) + contents.OVERHEAD_BYTES > XATTR_VALUE_MAX_BYTES:
            raise os_failure(errno.E2BIG, quoted(path))
        stored = value and self._key.contents.encrypt_value(value, os.urandom)
        with self.paths.naming():
            await self._inner.set_xattr(self.paths.stored(path), self._attribute(name), stored)

    def _attribute(self, name: bytes) -> bytes:
        if not name.startswith(b"user."):  # an encrypted ACL would seem to be set, and do nothing
            text = "an encrypted folder has only attributes named user.*"
            raise Failure(Code.ERRNO, text, errno=errno.ENOTSUP)
        if len(name) > ATTRIBUTE_NAME_MAX_BYTES:
            raise os_failure(errno.ERANGE, quoted(name))
        return self._key.names.encrypt_attribute(name)

    async def trash(self, path: bytes, *, recursive: bool) -> list[Version]:
        with self.paths.naming():
            lost = await self._inner.trash(self.paths.stored(path), recursive=recursive)
        places = (self.paths.plain(os.fsencode(one.path)) for one in lost)
        return [_plain_version(one, at) for one, at in zip(lost, places, strict=True) if at]

    async def versions(self, path: bytes) -> list[Version]:
        with self.paths.naming():
            found = await self._inner.versions(self.paths.stored_entry(path))
        return [_plain_version(one, path) for one in found]

    async def restore(self, path: bytes, id: int | str | None) -> None:
        with self.paths.naming():
            await self._inner.restore(self.paths.stored_entry(path), id)

    async def snapshots(self) -> list[Snapshot]:
        raise _of_whole_cluster()

    async def create_snapshot(self, name: bytes) -> Snapshot:
        raise _of_whole_cluster()

    async def remove_snapshot(self, name: bytes) -> None:
        raise _of_whole_cluster()

    async def search(
        self, path: bytes, query: SearchQuery, limit: int, cursor: str | None
    ) -> Matches:
        text = "no server can search an encrypted folder: use `walk`"
        raise Failure(Code.ERRNO, text, errno=errno.ENOTSUP)

    def feed(self, path: bytes, cursor: str | None) -> Feed:
        inner = self._inner.feed(self.paths.stored(path).rstrip(b"/"), cursor)
        return _DecryptingFeed(inner, self.paths, self._report)


def _of_whole_cluster() -> Failure:
    text = "snapshots are of the whole cluster: connect to that, not to an encrypted folder"
    return Failure(Code.ERRNO, text, errno=errno.ENOTSUP)


def _plain(found: Stat) -> Stat:
    return found._replace(size_bytes=plain_size(found.mode, found.size_bytes))


def _plain_version(stored: Version, path: bytes) -> Version:
    mode = {"file": stat.S_IFREG, "symlink": stat.S_IFLNK}.get(stored.kind, 0)
    return stored._replace(path=os.fsdecode(path), size_bytes=plain_size(mode, stored.size_bytes))


class _NamingTally:
    def __init__(self, tally: Tally, paths: EncryptedPaths) -> None:
        self._tally, self._paths = tally, paths

    def succeed(self) -> None:
        self._tally.succeed()

    def fail(self, error: Failure) -> None:
        error.message = self._paths.readable(error.message)
        self._tally.fail(error)


class _DecryptingFeed:
    def __init__(self, inner: Feed, paths: EncryptedPaths, report: Report) -> None:
        self._inner, self._paths, self._report = inner, paths, report
        self.cursor = inner.cursor

    async def more(self, *, waits: bool = False) -> list[Change]:
        with self._paths.naming():
            changes = await self._inner.more(waits=waits)
        self.cursor, found = self._inner.cursor, []
        for one in changes:
            stored = os.fsencode(one.path)
            if path := self._paths.plain(stored):
                now = None if one.stat is None else _plain(one.stat)
                found.append(one._replace(path=os.fsdecode(path), stat=now))
            elif one.stat is not None:
                self._report_name(stored)
        return found

    def _report_name(self, stored: bytes) -> None:
        directory = self._paths.plain(parent_of(stored))
        if directory and (failure := self._paths.foreign(directory, base_name(stored))):
            self._report(failure)
