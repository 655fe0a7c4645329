"""Walks a tree and its copy together: to compare them, and to learn which inode has become which.

Neither tree may change meanwhile. So a repeated command finds the same successors, and these need
not be stored. The memory follows the number of directories and identities.
"""

import errno
import hashlib
import stat
from collections.abc import AsyncIterator
from dataclasses import dataclass, field
from typing import NamedTuple

import trio

from dfs.client import Client
from dfs.errors import Code, Failure, quoted
from dfs.files.encrypted import RECORD
from dfs.files.identities import IdentityFinder
from dfs.files.tree_copies import AT_ONCE
from dfs.files.user_files import READ_BYTES, Files, listed
from dfs.files.walk import entries
from dfs.gateway.s3.store.version_identities import COPIED
from dfs.messages.common import ROOT, Attributes
from dfs.messages.identities import FileIdentity
from dfs.rules.namespace import flags
from dfs.rules.namespace.junctions import UNUSABLE
from dfs.rules.namespace.paths import join
from dfs.rules.namespace.storage_classes import key_of
from dfs.rules.namespace.vacated import VACATED
from dfs.volume_moves.copying import ShardCopier, data_ranges, one_failure

ASKED_AT_ONCE = 1000  # identities
_REWRITTEN = (RECORD, COPIED)  # attributes that name inodes


class Pair(NamedTuple):
    """An inode and its copy, which has a name in `directory`. `path` begins at the trees' tops."""

    path: bytes
    old: Attributes
    new: Attributes
    directory: int


class Successor(NamedTuple):
    """The numbers of a `Pair`."""

    old: int
    new: int
    directory: int
    is_directory: bool


@dataclass
class Successors:
    """The copies of all directories, and of all files that have an identity, by their originals."""

    directories: dict[int, int] = field(default_factory=dict)
    identities: dict[int, FileIdentity] = field(default_factory=dict)


async def pairs(files: Files, top: Pair) -> AsyncIterator[Pair]:
    """Yield the names that both trees have, each directory before what is in it."""
    yield top
    waiting = [top]
    while waiting:
        above = waiting.pop()
        originals = listed(files.client, above.old.inode)
        old = await anext(originals, None)
        async for copy in listed(files.client, above.new.inode):
            while old is not None and old.name < copy.name:
                old = await anext(originals, None)
            if old is None or old.name != copy.name:
                continue
            path = join(above.path, copy.name)
            yield (pair := Pair(path, old.attributes, copy.attributes, above.new.inode))
            if stat.S_ISDIR(pair.old.mode) and stat.S_ISDIR(pair.new.mode):
                waiting.append(pair)


async def successors(files: Files, top: Pair) -> Successors:
    found = (
        Successor(one.old.inode, one.new.inode, one.directory, stat.S_ISDIR(one.old.mode))
        async for one in pairs(files, top)
    )
    return await with_identities(files.client, found)


async def with_identities(client: Client, copies: AsyncIterator[Successor]) -> Successors:
    """A copy gets an identity if its original has one. That needs a writable copy, once."""
    found, finder, some = Successors(), IdentityFinder(client), list[Successor]()

    async def take_identities() -> None:
        known = await finder.of_versions([one.old for one in some])
        for one, identity in zip(some, known, strict=True):
            if identity.holder == one.old:
                number = await finder.assign(one.new, one.directory)
                found.identities[identity.number] = FileIdentity(number, one.new, one.directory)
        some.clear()

    async for one in copies:
        some.append(one)
        if one.is_directory:
            found.directories[one.old] = one.new
        if len(some) == ASKED_AT_ONCE:
            await take_identities()
    await take_identities()
    return found


async def compare(copier: ShardCopier, top: Pair) -> None:
    """Raise Failure unless the copy has all names, attributes and bytes of the original."""
    slots = trio.Semaphore(AT_ONCE)

    async def compare_beside(pair: Pair) -> None:
        try:
            await compare_one(copier, pair)
        finally:
            slots.release()

    with one_failure():
        async with trio.open_nursery() as nursery:
            async for pair in pairs(copier.files, top):
                await slots.acquire()
                nursery.start_soon(compare_beside, pair)


async def compare_one(copier: ShardCopier, pair: Pair) -> None:
    client, (path, old, new, _) = copier.files.client, pair
    if _shown(old) != _shown(new):
        raise _differs(path, "attributes")
    if key_of(old.storage_class) and not key_of(new.storage_class) and _has_class(old):
        raise _differs(path, "encryption")
    if await _xattrs(client, old.inode) != await _xattrs(client, new.inode):
        raise _differs(path, "extended attributes")
    if stat.S_ISDIR(old.mode):
        if await _names(copier, old) != await _names(copier, new):
            raise _differs(path, "entries")
    elif stat.S_ISLNK(old.mode):
        if await client.read_link(old.inode) != await client.read_link(new.inode):
            raise _differs(path, "target")
    elif old.size_bytes and not await _have_same_bytes(copier, old, new):
        raise _differs(path, "contents")
    copier.progress.files += 1


async def _names(copier: ShardCopier, directory: Attributes) -> bytes:
    digest = hashlib.sha256()
    async for item in entries(copier.files, directory):
        digest.update(b"" if copier.skips(item) else item.name + b"/")
    return digest.digest()


def _has_class(found: Attributes) -> bool:
    return stat.S_ISDIR(found.mode) or stat.S_ISREG(found.mode)


def _shown(found: Attributes) -> tuple[object, ...]:
    """A file may have further names outside of S3's old versions, so links are not counted."""
    size_bytes = 0 if stat.S_ISDIR(found.mode) else found.size_bytes
    owner = found.uid, found.gid, found.mode, found.acl
    device = 0 if stat.S_ISDIR(found.mode) else found.rdev  # see `ChargeDirectory`
    return owner, size_bytes, device, found.mtime_ns, found.flags & flags.KNOWN


async def _xattrs(client: Client, inode: int) -> dict[bytes, bytes]:
    names = await client.list_xattrs(inode, ROOT)
    return {
        name: b"" if name in _REWRITTEN else await client.get_xattr(inode, name, ROOT)
        for name in names
        if name not in (UNUSABLE, COPIED, VACATED)
    }


async def _have_same_bytes(copier: ShardCopier, old: Attributes, new: Attributes) -> bool:
    original = await copier.files.open(old.inode)
    try:
        copy = await copier.files.open(new.inode)
        try:
            async for start, stop in data_ranges(original, old):
                for at in range(start, stop, READ_BYTES):
                    length = min(READ_BYTES, stop - at)
                    if bytes(await original.read(at, length)) != bytes(await copy.read(at, length)):
                        return False
                    copier.progress.size_bytes += length
        finally:
            await copy.close()
    finally:
        await original.close()
    return True


def _differs(path: bytes, what: str) -> Failure:
    text = f"the copy of {quoted(path)} differs from the original in its {what}: run `dfs fsck`"
    return Failure(Code.ERRNO, text, errno=errno.EIO)
