"""Objects as files. Each is put, copied or removed in one step that everybody sees at once.

An upload is written to a hidden file in the directory of the object (`dfs.files.replacing`). The
file gets its name when it is complete and durable. So under a name there is always the whole old
object or the whole new one, through S3 and through a mount.
"""

import errno
import stat
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing
from dataclasses import dataclass
from typing import Protocol

import msgspec

from dfs.client import Client, OpenFile, origin
from dfs.client.tree import require
from dfs.errors import ChangedError, Failure, ignoring, os_failure
from dfs.files.content import Content, Span, Version, whole
from dfs.files.encrypted import BEGIN_BYTES
from dfs.files.inheritance import take_after
from dfs.files.metadata import mode_of_duplicate
from dfs.files.replacing import FinalName, NewFile
from dfs.files.user_files import attribute_of, is_errno, pieces, stamp_of
from dfs.gateway.common.mirror import promotions_of
from dfs.gateway.s3.auth.keys import Identity
from dfs.gateway.s3.errors import S3Error
from dfs.gateway.s3.store import directories, encrypting, versioned
from dfs.gateway.s3.store import record as records
from dfs.gateway.s3.store.buckets import Bucket
from dfs.gateway.s3.store.classes import Classes
from dfs.gateway.s3.store.files import Files
from dfs.gateway.s3.store.notifications import Notice
from dfs.gateway.s3.store.paths import split
from dfs.gateway.s3.store.record import Found, Grant, Lock, Record
from dfs.gateway.s3.store.sections import Sections
from dfs.layout import NAME_MAX_BYTES
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import SetAttributes
from dfs.net.http.connection import nothing
from dfs.rules.namespace import acls
from dfs.rules.namespace.flags import IMMUTABLE
from dfs.rules.namespace.permissions import READ, WRITE, may
from dfs.rules.namespace.shard_inodes import shard_of
from dfs.rules.namespace.storage_classes import when_restored
from dfs.runtime import Buffer, Env

MODE = 0o644
OF_OTHERS = stat.S_IRWXG | stat.S_IRWXO
ATTEMPTS = 50  # attempts to change a name that others change, too
DIRECTORY_BODY_MAX_BYTES = 16 << 10  # limit for an object whose key ends with a /

# Checks the object that would be replaced or removed (None: there is none). Raises S3Error if it is
# not the one that the client expects.
Check = Callable[[Found | None], None]


class VersionArchive(Protocol):
    """Keeps the versions that are replaced."""

    async def is_needed(self) -> bool:
        """Whether the bucket keeps versions now."""
        ...

    async def prepare(self, current: Found | None, new: Found) -> None:
        """Called before the new object replaces the current one."""
        ...


@dataclass(frozen=True, slots=True)
class Rules:
    """The checks and steps that are required before an object gets its name."""

    check: Check | None = None
    archive: VersionArchive | None = None
    notice: Notice | None = None
    taker: int | None = None  # the user who becomes the owner if granted full control
    like: Attributes | None = None  # the file whose attributes the new one gets
    still: Callable[[], Awaitable[None]] = nothing  # has the client wait during long work
    storage_class: int | None = None  # None: that of the directory
    prepare: Callable[[Found], Awaitable[None]] | None = None  # gets the file while it is hidden
    umask: int = 0  # the permissions that a new file must not get
    is_private: bool = False  # nor does it take over any for others from the file that it replaces

    async def are_idle(self) -> bool:
        """Whether the object may get its name without any check."""
        return self.check is None and (self.archive is None or not await self.archive.is_needed())


class Objects:
    """The objects of all buckets."""

    def __init__(self, env: Env, client: Client) -> None:
        self._env, self._client = env, client
        self.classes = Classes(env, client)
        self._classes = {0: self.classes}  # by shard
        self._sections = Sections(env, client)

    @property
    def client(self) -> Client:
        return self._client

    def classes_of(self, inode: int) -> Classes:
        """The classes as the inode's shard numbers them. `classes` are those of shard 0."""
        if (shard := shard_of(inode)) not in self._classes:
            self._classes[shard] = Classes(self._env, self._client, shard)
        return self._classes[shard]

    async def classes_at(self, bucket: Bucket, key: str) -> Classes:
        """The same for the shard in which an object with that key lies."""
        return self.classes_of((await self._sections.of_key(bucket.section, key)).top)

    def files(self, identity: Identity) -> Files:
        """The file system as this user may use it, for one request."""
        return Files(self._env, self._client, identity.credentials, umask=0)

    # -- finding

    async def find(self, files: Files, bucket: Bucket, key: str) -> Found | None:
        """The object with that key, or None. Raises EACCES."""
        try:
            names, is_directory = split(key)
        except S3Error:
            return None
        if len(max(names, key=len)) > NAME_MAX_BYTES:
            return None
        at, above = bucket.directory, None
        for name in names[:-1]:
            above = await files.child(at, name, above)
            if above is None or not stat.S_ISDIR(above.mode):
                return None
            at = above.inode
        found = await files.child(at, names[-1], above)
        if found is None or stat.S_ISDIR(found.mode) != is_directory:
            return None
        record = records.decode(await files.record(found.inode))
        if not (record.is_object if is_directory else stat.S_ISREG(found.mode)):
            return None
        return Found(key, at, names[-1], found, record, promotions_of(self._client, at))

    async def content(self, files: Files, found: Found, start: int, stop: int) -> Content:
        """A range of the object's bytes. A replacement of the object does not change them.

        Raises ENOENT if the object was just removed, and ESTALE if a mount writes to it.
        """
        small = await self.cached(files, found)
        if small is not None:
            return Content(None, small, start, stop)
        version = await self.version(files, found, lambda _: (start, stop))
        if stamp_of(version.attributes) != found.stamp:
            await version.close()
            raise ChangedError
        return version.content(start, stop)

    async def version(self, files: Files, found: Found, span: Span = whole) -> Version:
        """The object's file as it is now, which may be newer than `found`. Raises ENOENT."""
        file = await files.open(found.attributes.inode)
        return await Version.of(files, file, span, takes_ciphertext=True)

    async def cached(self, files: Files, found: Found) -> bytes | None:
        """All bytes of a small object if they are cached, and still as found. Raises EACCES."""
        if found.record.is_object:
            return found.record.body
        require(file := found.attributes, files.caller, READ, b"")
        origin.note_read(file.inode)
        return files.client.known_contents(file.inode, file.data_version)

    # -- putting

    async def put(
        self,
        files: Files,
        bucket: Bucket,
        key: str,
        data: AsyncIterator[Buffer],
        describe: Callable[[], Record],
        rules: Rules,
    ) -> Found:
        """Write an object.

        `describe` returns its record once all data has arrived. Raises S3Error.
        """
        if split(key)[1]:
            return await self._put_directory(files, bucket, key, data, describe, rules)
        new = await self.begin(
            files, bucket, key, storage_class=rules.storage_class, umask=rules.umask
        )
        try:
            offset = 0
            async for piece in data:
                await new.file.write(offset, piece)
                offset += len(piece)
            return await self._end(files, bucket, key, new, describe(), rules)
        except BaseException:
            await self._give_up(files, bucket, key, new)
            raise

    async def begin(
        self,
        files: Files,
        bucket: Bucket,
        key: str,
        *,
        lasts: bool = False,
        storage_class: int | None = None,
        umask: int = 0,
    ) -> NewFile:
        """Create a hidden file in the object's directory. One that `lasts` outlives the gateway.

        The directory is made if it is missing.
        """
        for _ in range(ATTEMPTS):
            try:
                names = split(key)[0]
                directory = await directories.above(files, bucket.directory, names)
                return await self.create(
                    files,
                    bucket,
                    directory,
                    names[-1],
                    lasts=lasts,
                    storage_class=storage_class,
                    umask=umask,
                )
            except Failure as failure:
                if not is_errno(failure, errno.ENOENT):
                    await self._give_up(files, bucket, key)
                    raise  # otherwise the directory was just removed with its last object
        raise S3Error("OperationAborted", "the object's directory is removed again and again")

    async def _mode_in(self, bucket: Bucket, directory: int) -> int:
        """Where files' permissions decide, a default ACL may let the group write, as for a team."""
        if bucket.as_mounted and await attribute_of(self._client, directory, acls.DEFAULT, ROOT):
            return MODE | stat.S_IWGRP
        return MODE

    async def create(
        self,
        files: Files,
        bucket: Bucket,
        directory: int,
        name: bytes,
        *,
        lasts: bool = False,
        storage_class: int | None = None,
        umask: int = 0,
    ) -> NewFile:
        """Create a hidden file that will get that name.

        It is private if it replaces a user's file.
        """
        there: Attributes | None = None
        if bucket.as_mounted or self._client.known_name(directory, name) is None:
            # Check this first: once the hidden file exists, a request to the masters waits for its
            # commit.
            there = await files.child(directory, name)
        old = there if bucket.as_mounted and there and stat.S_ISREG(there.mode) else None
        if old is not None:
            files.replaces_in = directory if may(old, files.caller, WRITE) else 0

        async def lasting_name(_directory: int) -> bytes:
            return files.hidden_name()

        namer = lasting_name if lasts else None
        mode = await self._mode_in(bucket, directory) & ~umask
        new = await NewFile.begin(files, directory, mode, replaces=old is not None, namer=namer)
        if storage_class is not None:
            async with new:
                await new.take_class(when_restored(storage_class, new.attributes.storage_class))
        return new

    async def _give_up(
        self, files: Files, bucket: Bucket, key: str, new: NewFile | None = None
    ) -> None:
        """Remove what is left of an object that was not put.

        Its directories would conflict with other keys.
        """
        if new is not None:
            await new.discard()
        with files.clearing_up():
            await directories.tidy(files.anew(), bucket.directory, split(key)[0])

    async def _end(
        self,
        files: Files,
        bucket: Bucket,
        key: str,
        new: NewFile,
        record: Record,
        rules: Rules,
        *,
        is_sure: bool = True,
    ) -> Found:
        attributes = await new.finish()
        await self.describe(files, attributes, record, is_sure=is_sure)
        promotions = promotions_of(self._client, new.directory)
        found = Found(key, new.directory, new.temporary, attributes, record, promotions)
        return await self.name(files, bucket, found, rules)

    async def describe(
        self, files: Files, file: Attributes, record: Record, *, is_sure: bool = True
    ) -> None:
        """Store the record of a finished file.

        Without `is_sure`, the bytes may not match the record.
        """
        if is_sure and record.sealed is not None:
            begin = await self.beginning(file, BEGIN_BYTES)
            record.sealed = msgspec.structs.replace(record.sealed, begin=begin)
        record.belongs_to(file if is_sure else None)
        await files.set_record(file.inode, record.encode())

    async def beginning(self, file: Attributes, most_bytes: int) -> bytes:
        """The first stored bytes of a file."""
        original = await self._client.open_file(file.inode, ROOT, write=False)
        try:
            stop = min(most_bytes, original.size_bytes)
            return b"".join([bytes(piece) async for piece in pieces(original, 0, stop)])
        finally:
            await original.close()

    async def name(self, files: Files, bucket: Bucket, new: Found, rules: Rules) -> Found:
        """Give a finished file the object's name, after the checks that `rules` asks for.

        After a refusal it is where it was, so that the caller can discard it or try again.
        """
        moved = await self._where_the_key_leads(files, bucket, new)
        try:
            return await self._name(files, bucket, moved, rules)
        except BaseException:
            if moved is not new:
                root = Files(self._env, self._client, ROOT, lasts=True)
                with root.clearing_up():
                    await root.give_name(moved.directory, moved.name, new.directory, new.name)
                left = NewFile(files, moved.directory, moved.name, moved.attributes, MODE)
                await self._give_up(files, bucket, new.key, left)
            raise

    async def _name(self, files: Files, bucket: Bucket, new: Found, rules: Rules) -> Found:
        name = (names := split(new.key)[0])[-1]
        if bucket.keeps_versions:
            await versioned.mark_path(files, bucket.directory, names)
        if new.record.sealed is None:  # such as an old version that comes back
            await encrypting.inherit(files, new.directory, new.attributes.inode)
        named = Found(new.key, new.directory, name, new.attributes, new.record, new.promotions)
        if rules.like is not None:
            await take_after(files, new.attributes, rules.like, is_peoples=bucket.as_mounted)
        if rules.prepare is not None:
            await rules.prepare(new)
        if rules.taker is not None and _is_given(new, rules.taker):
            await files.change(SetAttributes(new.attributes.inode, ROOT, uid=rules.taker))
        if rules.notice is not None:
            await rules.notice.begin()
        try:
            await self._rename(files, bucket, new, name, rules)
        except Failure as failure:
            is_in_way = is_errno(failure, errno.EISDIR)
            if not is_in_way or not await directories.give_way(files, new.directory, name):
                raise
            await self._rename(files, bucket, new, name, rules)
        if rules.notice is not None:
            rules.notice.made(named)
        if new.record.lock != Lock():
            await self.guard(files, new.attributes.inode)
        return named

    async def _rename(
        self, files: Files, bucket: Bucket, new: Found, name: bytes, rules: Rules
    ) -> None:
        if await self._is_idle(files, bucket, new.directory, name, rules):
            await files.give_name(new.directory, new.name, new.directory, name)
        else:
            await self._replace(files, bucket, new, name, rules)

    async def _is_idle(
        self, files: Files, bucket: Bucket, directory: int, name: bytes, rules: Rules
    ) -> bool:
        """Whether the file under that name need not be looked at."""
        if not await rules.are_idle():
            return False
        there = await files.child(directory, name) if bucket.as_mounted else None
        return not bucket.as_mounted or (there is not None and not stat.S_ISREG(there.mode))

    async def _replace(
        self, files: Files, bucket: Bucket, new: Found, name: bytes, rules: Rules
    ) -> None:
        """Check the file under that name, and replace it if it has not changed since."""
        mode = await self._mode_in(bucket, new.directory) & ~rules.umask
        file = NewFile(files, new.directory, new.name, new.attributes, mode)
        for _ in range(ATTEMPTS):
            current = await self.find(files, bucket, new.key)
            if current is not None and current.attributes.inode == new.attributes.inode:
                new.record.id = current.record.id
                return  # another request has given the file its name
            if rules.check is not None:
                rules.check(current)
            place = FinalName(name, None if current is None else current.attributes)
            if bucket.as_mounted:
                may_write = place.old is not None and may(place.old, files.caller, WRITE)
                files.replaces_in = new.directory if may_write else 0
                # An object does not take over the class of the one that it replaces.
                if not await file.inherit(place, with_class=False):
                    continue
                if rules.is_private:
                    await self.make_private(files, new.attributes.inode)
            locked = None if current is None or current.record.lock == Lock() else current
            try:
                if locked is not None:
                    judged = locked.record.lock
                    if not await self.release(files, locked.attributes.inode, judged):
                        continue
                if rules.archive is not None and await rules.archive.is_needed():
                    await rules.archive.prepare(current, new)
                if await file.rename(place):
                    await files.commit()
                    return
            except Failure as failure:
                guarded = locked is not None and is_errno(failure, errno.EPERM)
                if not guarded and not is_errno(failure, errno.ESTALE, errno.EEXIST, errno.ENOENT):
                    raise
                await file.must_go_on(name)
            finally:
                if locked is not None:  # it may be an old version now
                    await self.guard(files, locked.attributes.inode)
        raise S3Error("OperationAborted", "others change this object all the time; try again")

    async def make_private(self, files: Files, inode: int) -> None:
        """Close a file to all but its owner. Raises S3Error if the caller may not."""
        file = await files.attributes(inode)
        if files.caller.uid not in (0, file.uid):
            text = "the file belongs to somebody else, so you cannot make it private"
            raise S3Error("AccessDenied", f"{text}: send no ACL")
        if file.mode & OF_OTHERS:
            mode = stat.S_IMODE(file.mode) & ~OF_OTHERS
            await files.change(SetAttributes(inode, ROOT, mode=mode))

    async def _put_directory(
        self,
        files: Files,
        bucket: Bucket,
        key: str,
        data: AsyncIterator[Buffer],
        describe: Callable[[], Record],
        rules: Rules,
    ) -> Found:
        """Put an object whose key ends with a slash.

        It is a directory, and its record has the bytes.
        """
        body = bytearray()
        async for piece in data:
            body += piece
            if len(body) > DIRECTORY_BODY_MAX_BYTES:
                text = f"an object whose key ends with / has {DIRECTORY_BODY_MAX_BYTES} bytes"
                raise S3Error("EntityTooLarge", f"{text} at most: it is a directory")
        if body and rules.umask & stat.S_IRGRP:
            text = "the source is private, and an object whose key ends with / cannot be"
            raise S3Error("InvalidRequest", f"{text}: copy it to another key")
        names, _ = split(key)
        for _ in range(ATTEMPTS):
            if rules.check is not None:
                rules.check(await self.find(files, bucket, key))
            try:
                above = await directories.above(files, bucket.directory, [*names, b""])
                raw = await files.record(above)
                before, record = records.decode(raw), describe()
                if rules.check is not None:  # check exactly the object that is replaced
                    there = Found(key, above, names[-1], await files.attributes(above), before)
                    rules.check(there if before.is_object else None)
                if await before.lock.holds(self._client):
                    text = "the object is locked, and no old one can be kept"
                    raise S3Error("AccessDenied", text)
                record.implicit = before.implicit
                record.is_object, record.body = True, bytes(body)
                if rules.notice is not None:
                    await rules.notice.begin()
                await files.set_record(above, record.encode(), raw)
                await files.commit()
            except Failure as failure:
                if not is_errno(failure, errno.ESTALE, errno.ENOENT):
                    raise
            else:
                made = Found(key, above, names[-1], await files.attributes(above), record)
                if rules.notice is not None:
                    rules.notice.made(made)
                return made
        raise S3Error("OperationAborted", "others change this object all the time; try again")

    async def describe_anew(
        self, files: Files, found: Found, change: Callable[[Record], None]
    ) -> None:
        """Change the record of an object, even if other clients change it at the same time."""
        inode = found.attributes.inode
        for _ in range(ATTEMPTS):
            raw = await files.record(inode)
            record = records.decode(raw)
            change(record)
            await files.must_describe(inode)
            if not await self.release(files, inode, records.decode(raw).lock):
                continue
            try:
                await files.set_record(inode, record.encode(), raw)
                await files.commit()
            except Failure as failure:
                if not is_errno(failure, errno.ESTALE, errno.EPERM):
                    raise
                continue
            finally:
                await self.guard(files, inode)
            # A client that removes the object checks its lock first, and `guard` makes it fail from
            # then on.
            if not (await files.attributes(inode)).nlink:
                raise os_failure(errno.ENOENT)
            return
        raise S3Error("OperationAborted", "others change this object all the time; try again")

    # -- a locked object is an immutable file, so that mounts respect the lock, too

    async def _where_the_key_leads(self, files: Files, bucket: Bucket, new: Found) -> Found:
        """Move the finished file to the directory that its key leads to now.

        The directory in which it was written may have been renamed on a mount. The response says
        that the object is at its key, so it has to be there.
        """
        at: int | None = bucket.directory
        for name in split(new.key)[0][:-1]:
            above = None if at is None else await files.child(at, name)
            at = above.inode if above is not None and stat.S_ISDIR(above.mode) else None
        if at == new.directory:
            return new
        there = await self.begin(files, bucket, new.key)
        try:
            await files.give_name(new.directory, new.name, there.directory, there.temporary)
        except BaseException as error:
            await self._give_up(files, bucket, new.key, there)
            if isinstance(error, Failure) and is_errno(error, errno.EXDEV):
                text = "the object's directory was renamed to another quota or key; send it again"
                raise S3Error("OperationAborted", text) from None
            raise
        await files.discard(there.directory, b"", there.file)
        return Found(
            new.key, there.directory, there.temporary, new.attributes, new.record, new.promotions
        )

    async def guard(self, files: Files, inode: int) -> None:
        """Make the file immutable exactly as long as the object's lock forbids its removal."""
        before, now = Lock(), records.decode(await files.record(inode)).lock
        while now != before:
            held = await now.holds(self._client)
            await self._set_immutable(files, inode, IMMUTABLE if held else 0)
            before, now = now, records.decode(await files.record(inode)).lock

    async def release(self, files: Files, inode: int, judged: Lock | None = None) -> bool:
        """Make the file changeable, so that S3 can change or rename it. S3 checks the lock itself.

        Returns False if the lock is not the one that was `judged`.
        """
        lock = records.decode(await files.record(inode)).lock
        if judged is not None and lock != judged:
            return False
        if lock == Lock():
            return True
        await self._set_immutable(files, inode, 0)
        if judged is None or records.decode(await files.record(inode)).lock == judged:
            return True
        await self.guard(files, inode)  # the flag may have belonged to another lock
        return False

    async def _set_immutable(self, files: Files, inode: int, wanted: int) -> None:
        with ignoring(errno.ENOENT):
            found = await files.attributes(inode)
            if stat.S_ISREG(found.mode) and found.flags & IMMUTABLE != wanted:
                new = found.flags & ~IMMUTABLE | wanted
                await files.change(SetAttributes(inode, ROOT, flags=new))

    # -- copying

    async def umask_for_copy(self, source: Found, bucket: Bucket, key: str) -> int:
        """A copy is closed to its group and to others, if its source is closed to its own."""
        directory = await directories.nearest(self._client, bucket.directory, split(key)[0])
        mode = await mode_of_duplicate(self._client, source.attributes, directory.inode)
        of_group = 0 if mode & stat.S_IRGRP else stat.S_IRWXG
        of_others = 0 if mode & stat.S_IROTH else stat.S_IRWXO
        return of_group | of_others

    async def copy(
        self, files: Files, source: Found, bucket: Bucket, key: str, record: Record, rules: Rules
    ) -> Found:
        """Put a copy. It shares the source's chunks as far as possible."""
        if split(key)[1] or source.record.is_object:
            content = await self.content(files, source, 0, source.size_bytes)
            async with aclosing(content):
                return await self.put(files, bucket, key, content, lambda: record, rules)
        new = await self.begin(
            files, bucket, key, storage_class=rules.storage_class, umask=rules.umask
        )
        try:
            is_sure = await self.copy_bytes(files, source, new.file)
            return await self._end(files, bucket, key, new, record, rules, is_sure=is_sure)
        except BaseException:
            await self._give_up(files, bucket, key, new)
            raise

    async def copy_bytes(self, files: Files, source: Found, target: OpenFile) -> bool:
        """Copy one version of an object's file. Returns whether the record describes that one."""
        version = await self.version(files, source)
        try:
            await version.copy_to(target)
        finally:
            await version.close()
        return stamp_of(version.attributes) == source.stamp and not source.is_doubtful

    # -- removing

    async def delete(
        self, files: Files, bucket: Bucket, found: Found, *, is_kept: bool = False
    ) -> bool:
        """Remove exactly this object.

        Returns False if another object is there by now, or if the lock has changed. With `is_kept`
        the object stays as an old version, so its lock does not matter.
        """
        inode, judged = found.attributes.inode, None if is_kept else found.record.lock
        if not await self.release(files, inode, judged):
            return False
        try:
            if found.record.is_object:
                record, raw = Record(implicit=found.record.implicit), await files.record(inode)
                if judged is not None and records.decode(raw).lock != judged:
                    return False
                await files.set_record(inode, record.encode(), raw)
                now = await files.attributes(inode)
                await files.remove_directory(found.directory, found.name, now)
            elif not await files.unlink(found.directory, found.name, found.stamp):
                return False
        except Failure as failure:
            if is_errno(failure, errno.ESTALE, errno.ENOENT):
                return False
            lock = records.decode(await files.record(inode)).lock
            if is_errno(failure, errno.EPERM) and lock != Lock():
                return False  # another client has just locked the object
            raise
        await directories.tidy(files, bucket.directory, split(found.key)[0])
        await files.commit()
        return True


def _is_given(found: Found, taker: int) -> bool:
    gives = Grant(f"uid:{taker}", "FULL_CONTROL") in (found.record.acl or ())
    return gives and found.attributes.uid != taker
