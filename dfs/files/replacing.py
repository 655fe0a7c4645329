"""How commands and gateways write a file: whole or not at all.

A `NewFile` is written under a temporary name in its directory, or without any name. One rename
gives it its name. That rename replaces only the file that was looked at, so two writers with the
same condition cannot both succeed. Before it, the new file takes over owner, group, permissions and
attributes of the old one (`dfs.files.inheritance`), and its storage class. Until then a replacement
is private.

Nothing is committed here: `Files.commit` does that. `dfs.files.leftovers` removes the temporary
names of killed processes.
"""

import errno
import stat
from collections.abc import Awaitable, Callable
from typing import NamedTuple, Self

from msgspec.structs import replace

from dfs.client import OpenFile
from dfs.client.classes import for_replacement, set_class
from dfs.errors import ignoring, os_failure
from dfs.files.inheritance import take_after
from dfs.files.user_files import CHANGE, Files, attribute_of, stamp_of
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.operations import Create, MakeLink, RemoveXattr, SetAttributes, SetXattr
from dfs.rules.namespace import acls
from dfs.rules.namespace.storage_classes import key_of

ATTEMPTS = 50  # while others take or replace the name
PRIVATE = 0o600

# Returns a temporary name for a directory.
Namer = Callable[[int], Awaitable[bytes]]


class FinalName(NamedTuple):
    """The name that a new file shall get, and the file that has it now.

    `is_exact`: `old` is replaced only with its present bytes. `caller` replaces it, if that is not
    the writer.
    """

    name: bytes
    old: Attributes | None
    is_exact: bool = False
    caller: Credentials | None = None


class NewFile:
    """A file that does not have its name yet. As a context, it is discarded after an exception.

    `attributes` are those before it takes over any. `mode` is what it gets as a new file, less the
    umask. `file` is its handle, if it was begun here.
    """

    file: OpenFile

    def __init__(
        self, files: Files, directory: int, temporary: bytes, attributes: Attributes, mode: int
    ) -> None:
        self.files, self.directory, self.temporary = files, directory, temporary
        self.attributes, self._mode = attributes, mode
        self._namer: Namer | None = None
        self._is_open, self._storage_class = False, attributes.storage_class
        self._inherited: list[bytes] | None = None  # extended attributes, from an earlier attempt

    @classmethod
    async def begin(
        cls,
        files: Files,
        directory: int,
        mode: int,
        *,
        replaces: bool = False,
        is_long: bool = False,
        namer: Namer | None = None,
    ) -> Self:
        """Create the file. Raises EACCES.

        One that `is_long` has no name until it is finished, so it ends with a killed process. That
        takes two more commits. By default the temporary name is `Files.temporary_name`.
        """
        first = PRIVATE if replaces else mode
        if is_long:
            caller, name = await files.acting(directory, CHANGE), b""
            create = Create(directory, name, first, True, caller, files.umask, nameless=True)
            file = await files.create_file(create)
        else:
            name = await namer(directory) if namer else files.temporary_name()
            name, file = await files.create(directory, first, name)
        new = cls(files, directory, name, file.attributes, mode)
        new.file, new._is_open, new._namer = file, True, namer
        return new

    @property
    def name(self) -> bytes:
        """The name that it has now: the temporary one."""
        return self.temporary

    async def __aenter__(self) -> Self:
        return self

    async def __aexit__(self, _kind: object, error: object, _trace: object) -> None:
        if error is not None:
            await self.discard()

    async def finish(self, *, sync: bool = True) -> Attributes:
        """Close the written file. With `sync` its data is durable by the next commit."""
        files, file = self.files, self.file
        if not self.temporary:
            namer, directory = self._namer, self.directory
            self.temporary = await namer(directory) if namer else files.temporary_name()
            await files.perform(MakeLink(file.inode, directory, self.temporary, files.caller, True))
        self.attributes = await files.finish(file, sync=sync)
        return self.attributes

    async def discard(self) -> None:
        """Remove the file, whoever owns it by now. Errors are ignored."""
        root = Files(self.files.env, self.files.client, ROOT, lasts=True)
        if self._is_open:
            await root.discard(self.directory, self.temporary, self.file)
            return
        with root.clearing_up():
            await root.unlink(self.directory, self.temporary)

    async def publish(
        self,
        choose: Callable[[], Awaitable[FinalName]],
        adjust: Callable[[FinalName], Awaitable[None]] | None = None,
    ) -> FinalName:
        """Give the finished file its name. Returns where it went.

        `choose` checks the name and may refuse; it is asked again if others change the name
        meanwhile. `adjust` changes attributes after those of the old file are taken over.
        """
        before: Attributes | None = None
        for _ in range(ATTEMPTS):
            place = await choose()
            old = place.old
            if not await self.inherit(place):
                continue
            if adjust is not None:
                await adjust(place)
            # A file that is written all the time never has the stamp that was seen.
            is_busy = old is not None and before is not None and old.inode == before.inode
            if await self.rename(place, blindly=is_busy and not place.is_exact):
                return place
            before = old
        raise os_failure(errno.EBUSY)

    async def inherit(self, place: FinalName, *, with_class: bool = True) -> bool:
        """Take over the old file's attributes, or get those of a new file. False: it is gone."""
        is_private = self.attributes.mode & 0o777 == PRIVATE
        if self._inherited is not None or (place.old is None and is_private):
            await self._make_as_new()
        if place.old is None:
            return True
        self._inherited = []
        with ignoring(errno.ENOENT):
            await take_after(self._acting(place), self.attributes, place.old, taken=self._inherited)
            if with_class:
                await self.take_class(await for_replacement(self.files.client, place.old))
            return True
        await self.must_go_on(place.name)
        return False

    async def take_class(self, storage_class: int) -> None:
        """Give the file that storage class, if it has another one."""
        client, inode = self.files.client, self.attributes.inode
        if client.rights is not None and key_of(storage_class) in (0, key_of(self._storage_class)):
            return  # a credential sets no classes, which is an error only if a key would be lost
        if storage_class != self._storage_class:
            await set_class(client, inode, storage_class, ROOT)
            self._storage_class = storage_class

    async def protect_like(self, old: Attributes | None) -> None:
        """Take the key that `inherit` would take from that file. It has to precede the data."""
        if old is not None and key_of(old.storage_class):
            await self.protect_as(await for_replacement(self.files.client, old))

    async def protect_as(self, storage_class: int) -> None:
        """Give the file the class of the one whose data it gets, if that is encrypted."""
        if key_of(storage_class) not in (0, key_of(self._storage_class)):
            await self.take_class(storage_class)
            self.attributes = replace(self.attributes, storage_class=storage_class)

    async def rename(self, place: FinalName, *, blindly: bool = False) -> bool:
        """Make one attempt. Returns False if the name no longer leads to the old file."""
        name, old, at = place.name, place.old, self.directory
        expects = None if old is None or blindly else stamp_of(old)
        with ignoring(errno.ESTALE, errno.EEXIST, errno.ENOENT):
            await self._acting(place).rename(
                at, self.temporary, at, name, expects=expects, exclusive=old is None
            )
            return True
        await self.must_go_on(name)
        return False

    def _acting(self, place: FinalName) -> Files:
        return self.files if place.caller is None else self.files.as_user(place.caller)

    async def must_go_on(self, name: bytes) -> None:
        """Raise EISDIR or ENOENT if another attempt cannot succeed."""
        there = await self.files.child(self.directory, name)
        if there is not None and stat.S_ISDIR(there.mode):
            raise os_failure(errno.EISDIR)
        is_named = there is not None and there.inode == self.attributes.inode
        if not is_named and await self.files.child(self.directory, self.temporary) is None:
            raise os_failure(errno.ENOENT)

    async def _make_as_new(self) -> None:
        """Undo what the file has got as a replacement."""
        files, new, inherited = self.files, self.attributes, self._inherited or ()
        self._inherited = None
        for name in inherited:
            await files.perform(RemoveXattr(new.inode, name, ROOT))
        default = await attribute_of(files.client, self.directory, acls.DEFAULT, ROOT)
        plain = b"", self._mode & ~files.umask
        acl, mode = acls.inherited(default, self._mode) if default else plain
        await files.perform(SetXattr(new.inode, acls.ACCESS, acl, 0, ROOT))
        await files.perform(SetAttributes(new.inode, ROOT, mode=mode, uid=new.uid, gid=new.gid))
        await self.take_class(new.storage_class)
