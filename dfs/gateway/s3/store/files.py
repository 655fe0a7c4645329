"""The cluster's files as the S3 gateway uses them: `dfs.files.user_files`, and objects' records.

In buckets that were made through S3, the rules of S3 decide about permissions, and the mount is
open to fewer users (`mount_access`). So the gateway may act for a user in directories that the user
cannot change on a mount: those of the bucket's owner, and those made for objects. The permissions
of the files themselves still count.
"""

import errno
import stat
from collections.abc import AsyncIterator

from dfs.client.tree import require
from dfs.errors import ignoring, os_failure
from dfs.files import user_files
from dfs.files.encrypted import RECORD
from dfs.files.user_files import PAGE, listed
from dfs.gateway.s3.store import record as records
from dfs.messages.common import ROOT, Credentials
from dfs.messages.operations import SetXattr
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE, may
from dfs.rules.namespace.queries import Listed
from dfs.tasks.depth_first import DepthFirst


class Files(user_files.Files):
    """The cluster's files as one user of S3 may use them."""

    is_s3 = True
    # The owner of the directories that are open because S3's rules have decided. None: the file
    # system decides.
    owner: int | None = None
    replaces_in = 0  # a directory in which the user may replace a file, since that is writable

    def anew(self) -> Files:
        """A copy for steps that belong together and begin now."""
        files = Files(self.env, self.client, self.caller, self.umask)
        files.owner = self.owner
        return files

    async def acting(self, directory: int, want: int) -> Credentials:
        """The user on whose behalf to act in a directory: the caller, or root. Raises EACCES."""
        if self.caller.uid == 0:
            return self.caller
        if directory == self.replaces_in:
            return ROOT
        found = await self.client.attributes(directory)
        if may(found, self.caller, want):
            return self.caller
        if self.owner is None:
            raise os_failure(errno.EACCES)
        # Earlier versions gave directories made for objects to their writers.
        if found.uid != self.owner:
            is_passed = want & WRITE and may(found, self.caller, want & ~WRITE)
            if not is_passed or not records.decode(await self.record(directory)).implicit:
                raise os_failure(errno.EACCES)
        return ROOT

    async def entries_after(
        self, directory: int, after: bytes, limit: int
    ) -> tuple[list[Listed], bool]:
        """The entries after that name, and whether these are all. Raises EACCES."""
        await self.acting(directory, READ | EXECUTE)
        return await self.client.entries_after(directory, after, limit, RECORD)

    async def entries(
        self, directory: int, after: bytes = b"", page: int = PAGE
    ) -> AsyncIterator[Listed]:
        """Yield the entries after that name, with their records, or stand-ins. Raises EACCES."""
        await self.acting(directory, READ | EXECUTE)
        entries = listed(self.client, directory, after, page=page, xattr=RECORD, stand_ins=True)
        async for entry in entries:
            yield entry

    async def walk(self, directory: int, *, revisits: bool = False) -> DepthFirst[Listed]:
        """Return a walk over the `entries` of a whole tree."""
        return DepthFirst(
            Listed(b"", await self.attributes(directory), b""),
            entries=lambda one: self.entries(one.attributes.inode),
            is_folder=lambda one: stat.S_ISDIR(one.attributes.mode),
            revisits=revisits,
        )

    async def record(self, inode: int) -> bytes:
        """The record that S3 has stored with the inode; b"" for none."""
        known = self.client.known_xattr(inode, RECORD)
        if known is not None:
            return known
        with ignoring(errno.ENODATA, errno.ENOENT):
            return await self.client.get_xattr(inode, RECORD, ROOT)
        return b""

    async def set_record(self, inode: int, record: bytes, expects: bytes | None = None) -> None:
        """Change the record, if it is still the one that the caller `expects`.

        Raises ESTALE, and EACCES if the file system decides and refuses.
        """
        await self.must_describe(inode)
        await self.perform(SetXattr(inode, RECORD, record, 0, ROOT, expects))

    async def must_describe(self, inode: int) -> None:
        """Raise EACCES unless the user may change the inode's record."""
        if self.owner is None:
            require(await self.client.attributes(inode), self.caller, WRITE, b"")
