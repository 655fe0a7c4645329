"""Puts a new file into a folder: whole or not at all, and durable before the answer.

The file has a hidden name until one rename gives it the final one. That rename replaces only the
file that was checked, so two writers with the same If-Match cannot both succeed. A long body is
written to a file without any name, which ends with its gateway. Hidden names that a killed gateway
leaves are removed later (`dfs.web.leftovers`).
"""

from __future__ import annotations

import errno
import stat
from dataclasses import dataclass
from datetime import UTC, datetime, timedelta

from dfs.client import OpenFile
from dfs.errors import Failure, os_failure
from dfs.files.acting import CHANGE, Files, is_errno, stamp_of
from dfs.files.inheritance import take_after
from dfs.files.names import Step
from dfs.files.rights import Node, check_name
from dfs.http.connection import FIRST_BYTES, Body
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import Create, MakeLink, SetAttributes, SetXattr
from dfs.namespace import acls
from dfs.web.call import Call
from dfs.web.conditions import Wish
from dfs.web.errors import invalid
from dfs.web.folders import must_be_folder, numbered
from dfs.web.leftovers import Leftovers

ATTEMPTS = 20  # while others take or replace the name
NUMBERS_MAX = 1000  # of files that are kept beside one with the same name
UMASK = 0o022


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
    """A folder that the visitor may change, and his wish for a file in it."""

    folder: Node
    files: Files
    wish: Wish
    leftovers: Leftovers

    @classmethod
    def of(cls, call: Call, folder: Node, wish: Wish) -> Destination:
        """Raises ENOTDIR, EACCES, and EINVAL for the name."""
        caller = must_be_folder(folder).caller_for(CHANGE)
        check_name(wish.name)
        return cls(folder, call.files(caller), wish, call.parts.uploads.leftovers)

    async def save(self, body: Body) -> tuple[Node, bool]:
        """Write the body as the file. Returns the file, and whether it has replaced one."""
        mode, first = await self.mode(), await body.read()
        is_short = len(first) == body.length_bytes and len(first) <= FIRST_BYTES
        hidden, file = await (self.create(mode) if is_short else self._create(b"", mode))
        try:
            offset, piece = 0, first
            while len(piece):
                await file.write(offset, piece)
                offset, piece = offset + len(piece), await body.read()
            if not hidden:
                hidden = await self.leftovers.new_name(self.folder.inode)
                link = MakeLink(file.inode, self.folder.inode, hidden, self.files.caller, True)
                await self.files.perform(link)
            return await self.publish(hidden, await self.files.finish(file))
        except BaseException:
            await self.as_root().discard(self.folder.inode, hidden, file)
            raise

    def as_root(self) -> Files:
        """Return the files for removing a hidden name, whoever owns its file by now."""
        return Files(self.files.env, self.files.client, ROOT, lasts=True)

    async def mode(self) -> int:
        """Return the new file's first mode. Raises what `publish` would raise now.

        A replacement is private until it takes over the old file's permissions.
        """
        return 0o666 if (await self.place())[1] is None else 0o600

    async def create(self, mode: int) -> tuple[bytes, OpenFile]:
        """Create a file with a hidden name."""
        return await self._create(await self.leftovers.new_name(self.folder.inode), mode)

    async def _create(self, name: bytes, mode: int) -> tuple[bytes, OpenFile]:
        caller = self.files.caller
        create = Create(self.folder.inode, name, mode, True, caller, UMASK, nameless=not name)
        return name, await self.files.client.create_file(create)

    async def place(self) -> tuple[bytes, Attributes | None]:
        """Return the name that the file would get now, and the file that it would replace."""
        wish, folder = self.wish, self.folder.inode
        old = await self.files.child(folder, wish.name)
        wish.conditions.check(old)
        if old is None:
            return wish.name, None
        if wish.on_conflict == "replace":
            await self._must_replace(old)
            return wish.name, old
        for number in range(2, NUMBERS_MAX if wish.on_conflict == "keep_both" else 0):
            if await self.files.child(folder, name := numbered(wish.name, number)) is None:
                return name, None
        raise os_failure(errno.EEXIST)

    async def _must_replace(self, old: Attributes) -> None:
        if not stat.S_ISREG(old.mode):
            raise os_failure(errno.EISDIR if stat.S_ISDIR(old.mode) else errno.EEXIST)
        await self._replacing(old).must_remove(self.folder.inode, old)

    def _replacing(self, old: Attributes) -> Files:
        """Return the files under a right that fits the old file, too. Raises EACCES."""
        caller = self.folder.replacer(old)
        if caller is None:
            raise os_failure(errno.EACCES)
        return self.files.as_user(caller)

    async def publish(self, hidden: bytes, new: Attributes) -> tuple[Node, bool]:
        """Give a whole hidden file its name. Returns the file, and whether it has replaced one."""
        files, folder = self.files, self.folder.inode
        if self.wish.modified_ns is not None:
            await files.perform(SetAttributes(new.inode, ROOT, mtime_ns=self.wish.modified_ns))
        for _ in range(ATTEMPTS):
            name, old = await self.place()
            if await self._rename(hidden, new, name, old):
                step = Step(name, await files.attributes(new.inode))
                return Node((*self.folder.way, step), self.folder.rights), old is not None
            if await files.child(folder, hidden) is None:
                raise os_failure(errno.ENOENT)
        raise os_failure(errno.EBUSY)

    async def _rename(
        self, hidden: bytes, new: Attributes, name: bytes, old: Attributes | None
    ) -> bool:
        """Returns False if the name no longer leads to `old`."""
        folder, expects = self.folder.inode, None if old is None else stamp_of(old)
        files = self.files if old is None else self._replacing(old)
        try:
            if old is not None:
                await take_after(files, new, old)
            elif not new.mode & 0o077:
                await self._make_as_new(new)
            await files.give_name(
                folder, hidden, folder, name, expects=expects, exclusive=old is None
            )
        except Failure as failure:
            if is_errno(failure, errno.ESTALE, errno.EEXIST, errno.ENOENT):
                return False
            raise
        return True

    async def _make_as_new(self, new: Attributes) -> None:
        """Give a file that was begun as a replacement the permissions of a new one."""
        files, folder, acl, mode = self.files, self.folder.inode, b"", 0o666 & ~UMASK
        if acls.DEFAULT in await files.client.list_xattrs(folder, ROOT):
            default = await files.client.get_xattr(folder, acls.DEFAULT, ROOT)
            acl, mode = acls.inherited(default, 0o666)
        await files.perform(SetXattr(new.inode, acls.ACCESS, acl, 0, ROOT))
        await files.perform(SetAttributes(new.inode, ROOT, mode=mode, uid=new.uid, gid=new.gid))
