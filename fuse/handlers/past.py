"""A mount's part of snapshots: who may enter them, and `DIR/.snapshots/NAME` as a directory.

The kernel checks a snapshot's own permissions. Those of the present (`dfs.client.past`) are checked
here, at each look-up and opening. So the kernel caches no names in snapshots.

To the client, `DIR/.snapshots/NAME` is a symbolic link, of which `tar` and `cp -a` would save
nothing. The mount shows the directory to which it leads. But Linux allows a directory only one
name, and that directory has one below `/.snapshots`. So this one and all directories in it get a
second number for the kernel, their *twin*: the same with the bit `LINK`.
"""

import errno
import stat

from msgspec.structs import replace
from pyfuse3 import RequestContext as Ctx

from dfs.client import Client, past
from dfs.client.tree import Tree
from dfs.errors import ignoring
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.metadata import DirectoryEntry, DirectoryPage
from dfs.rules.namespace.permissions import EXECUTE
from dfs.rules.namespace.snapshot_inodes import LINK, is_history, is_link
from fuse.callers import caller_credentials
from fuse.errors import refusal


def original(inode: int) -> int:
    """Return the client's inode number for the kernel's, which may be a twin."""
    return inode & ~LINK if is_link(inode) else inode


class Past:
    """Answers for inodes of snapshots and of their lists. All numbers are the kernel's."""

    def __init__(self, client: Client) -> None:
        self._client = client

    async def must_permit(self, inode: int, ctx: Ctx, want: int) -> None:
        """Raise EACCES if the caller has lost that permission since the snapshot."""
        if ctx.uid == 0 and self._client.rights is None:
            return
        then, caller = (
            await self._client.attributes(original(inode)),
            caller_credentials.full_caller_of(ctx),
        )
        now = await past.as_now(self._client, caller, then)
        if now is not then and now.mode & want != want:  # it has the same bits for all
            raise refusal(errno.EACCES)

    async def lookup(self, parent: int, name: bytes, ctx: Ctx) -> Attributes:
        await self.must_permit(parent, ctx, EXECUTE)
        found = await self._client.lookup(original(parent), name)
        if is_link(found.inode):
            return await self._directory_at(parent, found, caller_credentials.full_caller_of(ctx))
        past.note_place(self._client, found.inode, original(parent), name)
        return _shown_in(parent, found)

    async def attributes(self, inode: int) -> Attributes:
        return _shown_in(inode, await self._client.attributes(original(inode)))

    async def read_directory(self, inode: int, after_cookie: int, limit: int) -> DirectoryPage:
        """Read a directory. `DIR/.snapshots` omits the snapshots in which DIR does not exist."""
        while True:
            page = await self._client.read_directory(original(inode), after_cookie, limit)
            shown = [entry for one in page.entries if (entry := await self._listed(inode, one))]
            if shown or page.complete:
                return replace(page, entries=tuple(shown))
            after_cookie = page.entries[-1].cookie

    async def _listed(self, directory: int, entry: DirectoryEntry) -> DirectoryEntry | None:
        found = entry.attributes
        if not is_link(found.inode):
            return replace(entry, attributes=_shown_in(directory, found))
        with ignoring(errno.ENOENT, errno.ENOTDIR, errno.ESTALE, errno.ELOOP, errno.EACCES):
            return replace(entry, attributes=await self._directory_at(directory, found, ROOT))
        return None

    async def _directory_at(
        self, listing: int, link: Attributes, caller: Credentials
    ) -> Attributes:
        """Follow the link as the caller, who has to pass all directories of that time."""
        target = await self._client.read_link(link.inode)
        found = await Tree(self._client, caller, listing).find(target, follow=False)
        if not stat.S_ISDIR(found.mode) or not is_history(found.inode):
            raise refusal(errno.ENOENT)
        return await self.attributes(found.inode | LINK)


def _shown_in(directory: int, found: Attributes) -> Attributes:
    is_twin = is_link(directory) and stat.S_ISDIR(found.mode)
    return replace(found, inode=found.inode | LINK) if is_twin else found
