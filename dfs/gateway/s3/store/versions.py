"""Old versions of objects, in buckets that keep them.

The current version is under its key, like any file. The others are among the records of its
section (`sections`), in directories with the same names as in their keys. Only root can enter
these. Each is a link to the file that was once under the key. So no data is copied to keep it.

The name of a version begins with the time at which it was made, counted down, so that the newest
sorts first. Then come a random part and a letter: `o` for an object; `n` for one that was put while
the bucket did not keep versions (its id is `null`); `d` and `e` for delete markers of both kinds.
The name of an `n` has no time. Instead it has a number that sorts it before all others, and its
inode.
"""

import errno
import os
import stat
from collections.abc import AsyncIterator
from dataclasses import dataclass
from functools import partial

from dfs.client import Client, origin
from dfs.client.classes import number_in, set_class
from dfs.daemon import memory_budget
from dfs.errors import Failure, ignoring
from dfs.files.encrypted import RECORD
from dfs.files.identities import IdentityFinder
from dfs.files.inheritance import take_after
from dfs.files.replacing import NewFile
from dfs.files.user_files import is_errno, listed
from dfs.gateway.common.mirror import promotions_of
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import record as records
from dfs.gateway.s3.store import version_identities
from dfs.gateway.s3.store.buckets import Bucket, Buckets
from dfs.gateway.s3.store.files import Files
from dfs.gateway.s3.store.objects import ATTEMPTS, MODE, Objects, Rules
from dfs.gateway.s3.store.paths import can_be, split
from dfs.gateway.s3.store.record import Found, Lock, Record
from dfs.gateway.s3.store.sections import Section, raw
from dfs.messages.common import ROOT
from dfs.rules.namespace.storage_classes import key_of
from dfs.runtime import Env

NULL = "null"
NO_LOCK = Lock()
MARK = b"\x01"  # first byte in the name of a version; names of directories may also begin with it
_TIME_END = 2**64
# Errors if there is no place for an object that is brought back.
_NO_PLACE = (errno.ENOTDIR, errno.EISDIR, errno.EDQUOT, errno.ENOSPC)


@dataclass(frozen=True, slots=True)
class Version:
    """One old version. `name` is the name of its file."""

    id: str
    is_marker: bool
    found: Found

    @property
    def name(self) -> bytes:
        return self.found.name


class Versions:
    """The old versions of all buckets."""

    def __init__(self, env: Env, client: Client, buckets: Buckets, objects: Objects) -> None:
        self._env, self._client = env, client
        self._buckets, self._objects = buckets, objects
        self._files = Files(env, client, ROOT, umask=0, lasts=True)

    def new_id(self) -> str:
        """A new id for the present moment. Later ids sort first."""
        time = _TIME_END - self._env.clock.wall_ns()
        return f"{time:016x}{self._env.random.token(4).hex()}"

    # -- keeping versions

    async def keep(self, bucket: Bucket, found: Found) -> None:
        """Keep the object as an old version, before it is replaced or removed."""
        id_ = found.record.id
        if not id_ and bucket.versioning == "Suspended":
            return  # there is only one null version, and this object is it
        files = self._files.anew()
        name = self._name(id_, b"o") if id_ else await self._drop_old_null(bucket, found)
        directory = await self._make_node(bucket, found.key)
        own = found.attributes.storage_class
        if key_of(own) != key_of((await files.attributes(directory)).storage_class):
            await set_class(self._client, directory, own, ROOT)  # a link needs the same key
        try:
            await files.link(found.attributes.inode, directory, name)
        except Failure as failure:
            # The bucket has a quota, or a class has just changed. The copy shares the chunks.
            if is_errno(failure, errno.EXDEV):
                await self._copy(files, bucket, found, directory, name)
            elif not is_errno(failure, errno.EEXIST):  # another request has kept it already
                raise
        await files.commit()

    async def _drop_old_null(self, bucket: Bucket, found: Found) -> bytes:
        """Remove the old null version, and return the name for the new one.

        The new one has to sort first, although its file may have any time. Other requests that keep
        the same object get the same name.
        """
        end = b"%08xn" % (found.attributes.inode % 2**32)
        kept = [version.name for version in await self.of_key(bucket, found.key)]
        known = next((name for name in kept if name.endswith(end)), None)
        first = int(kept[0][1:17], 16) if kept else _TIME_END
        name = known or MARK + b"%016x" % (first - 1) + end
        if not await self.drop(bucket, found, but=name):
            raise S3Error("AccessDenied", "the old version that is called null is locked")
        return name

    async def _copy(
        self, files: Files, bucket: Bucket, found: Found, directory: int, name: bytes
    ) -> None:
        is_new = await files.child(directory, name) is None
        async with await NewFile.begin(files, directory, MODE) as new:
            await new.take_class(found.attributes.storage_class)
            is_sure = await self._objects.copy_bytes(files, found, new.file)
            attributes = await new.finish()
            await self._objects.describe(files, attributes, found.handed_on(), is_sure=is_sure)
            await take_after(files, attributes, found.attributes, is_peoples=bucket.as_mounted)
            await version_identities.note_copy(files, found.attributes.inode, attributes.inode)
            await files.give_name(directory, new.temporary, directory, name)
        if is_new:
            await self._charge(bucket, found.key, attributes.allocated_bytes)

    async def _charge(self, bucket: Bucket, key: str, more_bytes: int) -> None:
        await self._buckets.charges.add(await self._section(bucket, key), key, more_bytes)

    def _name(self, id_: str, letter: bytes) -> bytes:
        return MARK + (id_ or self.new_id()).encode() + letter

    async def mark_deleted(self, bucket: Bucket, key: str) -> str:
        """Add a delete marker. Returns its id."""
        files, directory = self._files.anew(), await self._make_node(bucket, key)
        id_ = "" if bucket.versioning == "Suspended" else self.new_id()
        name = self._name(id_, b"d" if id_ else b"e")
        async with await NewFile.begin(files, directory, MODE) as new:
            await new.finish()
            await files.give_name(directory, new.temporary, directory, name)
        return id_ or NULL

    async def drop_null(self, bucket: Bucket, key: str, but: str = "") -> None:
        """Remove old null versions after a put, when the bucket no longer keeps versions."""
        nulls = [v for v in await self.of_key(bucket, key) if v.id == NULL]
        for version in nulls[1:] if but else nulls:
            await self._unlink(bucket, version)
        await self._tidy(bucket, key)

    async def drop(
        self, bucket: Bucket, current: Found, but: bytes = b"", judged: Lock = NO_LOCK
    ) -> bool:
        """Remove old versions that have the current one's id, except the one with the name `but`.

        Returns False if one stays because of a lock other than the one that was `judged`.
        """
        id_, stays = current.record.id or NULL, False
        for version in await self.of_key(bucket, current.key):
            if version.id == id_ and version.name != but and not version.is_marker:
                lock, inode = version.found.record.lock, version.found.attributes.inode
                is_free = lock == judged or not await lock.holds(self._client)
                # Another link to the current file; the file itself stays.
                is_free = is_free or inode == current.attributes.inode
                if not is_free or await self._purge(bucket, version) is None:
                    stays = True
        await self._tidy(bucket, current.key)
        return not stays

    async def _purge(self, bucket: Bucket, version: Version) -> bool | None:
        """Remove a version. Returns whether it existed; None if its lock has changed."""
        found = version.found
        inode, judged = found.attributes.inode, found.record.lock
        if not await self._objects.release(self._files, inode, judged):
            is_there = await self._files.child(found.directory, version.name) is not None
            return None if is_there else False
        with ignoring(errno.EPERM):
            return await self._unlink(bucket, version)
        return None

    async def _unlink(self, bucket: Bucket, version: Version) -> bool:
        found = version.found
        if was_there := await self._files.unlink(found.directory, version.name):
            await self._charge(bucket, found.key, -found.attributes.allocated_bytes)
        return was_there

    # -- finding versions

    async def of_key(self, bucket: Bucket, key: str) -> list[Version]:
        """The old versions of a key, newest first. A directory has none."""
        found = list[Version]()
        if not key.endswith("/") and can_be(key):
            for top, names in await self._tops(bucket, key):
                if (directory := await self._files.descend(top, names)) is not None:
                    found += await self._in(directory, key)
        return found

    async def _in(self, directory: int, key: str) -> list[Version]:
        found, size_bytes, promotions = list[Version](), 0, promotions_of(self._client, directory)
        async for entry in listed(self._client, directory, MARK, prefix=MARK, xattr=RECORD):
            if stat.S_ISDIR(entry.attributes.mode):
                continue  # a directory for longer keys
            size_bytes += 2 * memory_budget.ENTRY_BYTES + records.DECODED * len(entry.xattr)
            memory_budget.keep("versions", size_bytes)
            record = records.decode(entry.xattr)
            letter = entry.name[-1:]
            id_ = entry.name[1:-1].decode() if letter in b"od" else NULL
            old = Found(key, directory, entry.name, entry.attributes, record, promotions)
            found.append(Version(id_, letter in b"de", old))
        return found

    async def keys(self, bucket: Bucket, start: bytes, prefix: bytes = b"") -> AsyncIterator[str]:
        """The keys from `start` on that may have old versions, in order.

        Those without the prefix may be left out, so that their shards are not needed.
        """
        if bucket.keeps_versions:
            own = self._keys(await self._top(bucket.section), b"", start)
            async for key in _merged(own, self._keys_in_volumes(bucket, start, prefix)):
                yield key.decode("utf-8", "surrogateescape")

    async def _keys_in_volumes(
        self, bucket: Bucket, start: bytes, wanted: bytes
    ) -> AsyncIterator[bytes]:
        for section in await self._buckets.sections.volumes_in(bucket.section, wanted):
            prefix = raw(section.prefix)
            if prefix >= start[: len(prefix)]:
                async for key in self._keys(await self._top(section), prefix, start):
                    yield key

    async def _keys(self, directory: int, path: bytes, start: bytes) -> AsyncIterator[bytes]:
        """Sorted by keys: `a` comes before `a-b`, and that before `a/x` (see `walk`)."""
        waiting: list[tuple[bytes, int]] = []
        async for entry in listed(self._client, directory):
            while waiting and waiting[0][0] < entry.name:
                name, inode = waiting.pop(0)
                async for key in self._keys(inode, path + name, start):
                    yield key
            if not stat.S_ISDIR(entry.attributes.mode):
                continue
            if path + entry.name >= start:
                yield path + entry.name
            waiting.append((entry.name + b"/", entry.attributes.inode))
            waiting.sort()
        for name, inode in waiting:
            async for key in self._keys(inode, path + name, start):
                yield key

    # -- removing versions

    async def remove(self, bucket: Bucket, version: Version) -> bool:
        """Remove an old version. If it was the latest delete marker, the version before it becomes
        current.

        Returns False if another client has removed it, if it is current by now, or if its lock has
        changed.
        """
        key = version.found.key
        if version.is_marker and (await self.of_key(bucket, key))[:1] == [version]:
            await self.bring_back(bucket, key, None, version)
        is_gone = await self._purge(bucket, version)
        await self._tidy(bucket, key)
        await self._client.commit()
        return is_gone is True

    async def bring_back(
        self, bucket: Bucket, key: str, instead_of: Found | None, but: Version | None = None
    ) -> bool:
        """Replace the current version by the newest old one, in one step.

        Returns False if there is none, if it is a delete marker, or if the current version has
        changed.
        """
        gone = "" if instead_of is None else instead_of.record.id or NULL
        found = (v for v in await self.of_key(bucket, key) if v != but and v.id != gone)
        newest = next(found, None)
        if newest is None or newest.is_marker:
            return False

        def check(current: Found | None) -> None:
            known = [
                None if one is None else (one.stamp, one.record.lock)
                for one in (current, instead_of)
            ]
            if known[0] != known[1]:
                raise S3Error("OperationAborted", "another object was put there meanwhile")

        record = newest.found.handed_on()
        record.id = "" if newest.id == NULL else newest.id
        like, files = newest.found.attributes, self._files.anew()
        section = await self._section(bucket, key)
        own = await number_in(self._client, like, section.shard)
        is_given = own == await self._objects.classes.given(bucket, key)
        storage_class = None if is_given else own
        prepare = None
        if instead_of is not None:
            prepare = partial(version_identities.keep_apart, files, newest.found, instead_of)
        rules = Rules(check, like=like, storage_class=storage_class, prepare=prepare)
        origin.note_read_of_version(like.inode, bucket.directory, os.fsencode(key))
        identities = IdentityFinder(self._client)
        identity = await version_identities.identity_of(files, like.inode)
        copy = partial(self._objects.copy, files, newest.found, bucket, key, record, rules)
        try:
            back = await self._buckets.charges.exempting(section, key, copy)
        except S3Error as error:
            if error.code != "OperationAborted":
                raise
            return False
        except Failure as failure:
            if not is_errno(failure, *_NO_PLACE):
                raise
            return False
        was_there = await self._replaced(bucket, newest, back)
        await identities.pass_if_deleted(identity, back.attributes.inode, back.directory)
        await self._tidy(bucket, key)
        if not was_there and not await self.bring_back(bucket, key, back, but):
            # Other clients have removed it meanwhile.
            await self._objects.delete(self._files, bucket, back)
        return True

    async def _replaced(self, bucket: Bucket, old: Version, copy: Found) -> bool:
        """Remove an old version after it was copied back. The copy gets the version's present lock.

        Returns False if other clients have removed the version.
        """
        for _ in range(ATTEMPTS):
            is_gone = await self._purge(bucket, old)
            if is_gone is not None:
                return is_gone
            raw = await self._files.record(old.found.attributes.inode)
            lock = old.found.record.lock = records.decode(raw).lock

            def change(record: Record, lock: Lock = lock) -> None:
                record.lock = lock

            await self._objects.describe_anew(self._files, copy, change)
        raise S3Error("OperationAborted", "others lock this version all the time; try again")

    async def _tidy(self, bucket: Bucket, key: str) -> None:
        for top, names in await self._tops(bucket, key):
            await self._tidy_below(top, names)

    async def _tidy_below(self, top: int, names: list[bytes]) -> None:
        chain: list[int | None] = [top]
        for name in names:
            above = chain[-1]
            found = None if above is None else await self._files.child(above, name)
            chain.append(None if found is None else found.inode)
        for depth in range(len(names), 0, -1):
            above = chain[depth - 1]
            if above is None or not await self._files.remove_directory(above, names[depth - 1]):
                return

    async def _section(self, bucket: Bucket, key: str) -> Section:
        return await self._buckets.sections.of_key(bucket.section, key.removesuffix("/"))

    async def _top(self, section: Section) -> int:
        """The directory with a section's old versions."""
        return await self._buckets.sections.directory(section, "versions")

    async def _tops(self, bucket: Bucket, key: str) -> list[tuple[int, list[bytes]]]:
        """From where which names lead to a key's versions, the newer ones first.

        A key in a volume may still have versions from before the volume came.
        """
        if not bucket.keeps_versions:
            return []
        inner = await self._section(bucket, key)
        sections = dict.fromkeys((inner, bucket.section))
        return [(await self._top(one), split(key.removeprefix(one.prefix))[0]) for one in sections]

    async def _make_node(self, bucket: Bucket, key: str) -> int:
        section = await self._section(bucket, key)
        names, _ = split(key.removeprefix(section.prefix))
        node = await self._files.descend(await self._top(section), names, make=True)
        assert node is not None
        return node


async def _merged(one: AsyncIterator[bytes], other: AsyncIterator[bytes]) -> AsyncIterator[bytes]:
    """Yield the keys of two sorted streams in order, each once."""
    waiting = await anext(other, None)
    async for key in one:
        while waiting is not None and waiting <= key:
            if waiting != key:
                yield waiting
            waiting = await anext(other, None)
        yield key
    while waiting is not None:
        yield waiting
        waiting = await anext(other, None)
