"""Saves a request's body in a folder, as the principal's rights and conditions allow.

`dfs.files.replacing` does the writing. The file is durable before the answer.
"""

import errno
import stat
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from dfs.client.classes import for_replacement
from dfs.errors import os_failure
from dfs.files.leftovers import Leftovers
from dfs.files.replacing import FinalName, Namer, NewFile
from dfs.files.user_files import CHANGE, Files
from dfs.gateway.common.ancestors import Step
from dfs.gateway.common.rights import Node, check_name, numbered, spellings
from dfs.gateway.web.call import Call
from dfs.gateway.web.conditions import SaveOptions
from dfs.gateway.web.errors import invalid
from dfs.gateway.web.folders import must_be_folder
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.operations import SetAttributes
from dfs.net.http.connection import FIRST_BYTES, Body

NUMBERS_MAX = 1000  # of files that are kept beside one with the same name
MODE = 0o666  # of a new file, less the umask


def nanoseconds(time: datetime | None) -> int | None:
    """Return a request's time as files have it. Without a zone it is UTC. Raises 400."""
    if time is None:
        return None
    since = time.replace(tzinfo=time.tzinfo or UTC) - datetime.fromtimestamp(0, UTC)
    found = since // timedelta(microseconds=1) * 1000
    if abs(found) >= 2**63:
        raise invalid("No file can have that time.", "Use a year from 1678 to 2261.")
    return found


@dataclass(frozen=True, slots=True)
class Destination:
    """A folder that the principal may change, and the options for saving a file in it."""

    folder: Node
    files: Files
    options: SaveOptions
    leftovers: Leftovers
    call: Call | None = None  # whose locks count; None: locks are ignored

    @classmethod
    def of(cls, call: Call, folder: Node, options: SaveOptions) -> Destination:
        """Raises ENOTDIR, EACCES, and EINVAL for the name."""
        caller = must_be_folder(folder).caller_for(CHANGE)
        check_name(options.name)
        return cls(folder, call.files(caller), options, call.parts.uploads.leftovers, call)

    async def save(self, body: Body) -> tuple[Node, bool]:
        """Write the body as the file. Returns the file, and whether it has replaced one."""
        old, piece = (await self.place()).old, await body.read()
        is_long = len(piece) != body.length_bytes or len(piece) > FIRST_BYTES
        offset, namer = 0, self.leftovers.temporary_name
        async with await self.begin_replacing(old, namer, is_long=is_long) as new:
            while len(piece):
                await new.file.write(offset, piece)
                offset, piece = offset + len(piece), await body.read()
            await new.finish()
            return await self._publish(new)

    async def begin(self) -> NewFile:
        """Begin the file of an upload in pieces. Raises what `publish` would raise now."""
        return await self.begin_replacing((await self.place()).old)

    async def begin_replacing(
        self,
        old: Attributes | None,
        namer: Namer | None = None,
        *,
        is_long: bool = False,
        mode: int = MODE,
    ) -> NewFile:
        """A replacement gets its class at once, or it might be packed without the class's key."""
        mode &= ~self.options.umask
        about, namer = (self.files, self.folder.inode, mode), namer or self.leftovers.new_name
        new = await NewFile.begin(*about, replaces=old is not None, is_long=is_long, namer=namer)
        if old is not None:
            async with new:
                await new.take_class(await for_replacement(self.files.client, old))
        return new

    async def place(self) -> FinalName:
        """Return the name that the file would get now, and the file that it would replace."""
        place = await self._place()
        await self.require_free(place)
        return place

    async def require_free(self, place: FinalName) -> None:
        """Raise 423 if the name is locked."""
        if self.call is not None:
            await self.call.require_free(self.folder, place.name, comes_or_goes=place.old is None)

    async def _place(self) -> FinalName:
        options, (name, old) = self.options, await self._alike(self.options.name)
        options.conditions.check(old)
        if old is None:
            return FinalName(name, None)
        if options.on_conflict == "replace":
            return FinalName(name, old, options.conditions.is_of_version, self.replacer(old))
        for number in range(2, NUMBERS_MAX if options.on_conflict == "keep_both" else 0):
            if (await self._alike(other := numbered(name, number)))[1] is None:
                return FinalName(other, None)
        raise os_failure(errno.EEXIST)

    async def _alike(self, name: bytes) -> tuple[bytes, Attributes | None]:
        """Return the file whose name looks like this one, and how that is spelled."""
        for spelling in spellings(name):
            if (found := await self.files.child(self.folder.inode, spelling)) is not None:
                return spelling, found
        return name, None

    def replacer(self, old: Attributes) -> Credentials:
        """Return a user whose right fits the old file, too. Raises EISDIR, EEXIST, EACCES."""
        if not stat.S_ISREG(old.mode):
            raise os_failure(errno.EISDIR if stat.S_ISDIR(old.mode) else errno.EEXIST)
        caller = self.folder.replacer(old)
        if caller is None:
            raise os_failure(errno.EACCES)
        return caller

    async def publish(self, hidden: bytes, new: Attributes) -> tuple[Node, bool]:
        """Give a whole hidden file its name. Returns the file, and whether it has replaced one."""
        mode = MODE & ~self.options.umask
        return await self._publish(NewFile(self.files, self.folder.inode, hidden, new, mode))

    async def _publish(self, new: NewFile) -> tuple[Node, bool]:
        files, inode = self.files, new.attributes.inode
        if self.options.modified_ns is not None:
            await files.perform(SetAttributes(inode, ROOT, mtime_ns=self.options.modified_ns))
        place = await new.publish(self.place)
        await files.commit()
        step = Step(place.name, await files.attributes(inode))
        return Node((*self.folder.ancestry, step), self.folder.rights), place.old is not None
