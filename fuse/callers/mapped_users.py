"""Checks reads on a mount whose credential maps users.

The kernel checks callers before they are mapped, so root passes. The leader only knows what any
user of the credential may do. So the mount checks a mapped caller again at each look-up, and when a
file or directory is opened or a user's extended attribute is read. The client checks changes.

All users share the kernel's cached names, and these need no look-up. So the kernel caches none in a
*closed* directory: one that some mapped caller may not search. It can still have some after a
chmod or rename. Then it may not cache the directory's attributes, and so asks for them before it
enters. A mapped caller gets that answer only once the names are invalidated.
"""

import errno
from typing import Any

import pyfuse3
from pyfuse3 import FileHandleT, FileNameT, FlagT, InodeT, XAttrNameT
from pyfuse3 import RequestContext as Ctx

from dfs.client import Client
from dfs.rules.namespace import acls, rights
from dfs.rules.namespace.permissions import EXECUTE, READ, may
from fuse.callers import caller_credentials
from fuse.errors import handler, refusal
from fuse.handlers.operations import Operations

_SEARCHABLE_BY_ALL = 0o111


class MappedOperations(Operations):
    def __init__(self, client: Client, *arguments: Any, **options: Any) -> None:
        super().__init__(client, *arguments, **options)
        self._sessions = client.shared.sessions
        self.kernel_cache.is_closed = self._is_closed

    @handler
    async def lookup(
        self, parent_inode: InodeT, name: FileNameT, ctx: Ctx
    ) -> pyfuse3.EntryAttributes:
        if name != b"." and self._is_mapped(ctx):
            await self._must_permit(parent_inode, ctx, EXECUTE)
        return await super().lookup(parent_inode, name, ctx)

    @handler
    async def open(self, inode: InodeT, flags: FlagT, ctx: Ctx) -> pyfuse3.FileInfo:
        if self._is_mapped(ctx) and not self.pages.files.notices.is_own(ctx.pid):
            want = (
                EXECUTE
                if flags & caller_credentials.FOR_EXECUTION
                else caller_credentials.wanted_by(flags)
            )
            await self._must_permit(inode, ctx, want)
        return await super().open(inode, flags, ctx)

    @handler
    async def opendir(self, inode: InodeT, ctx: Ctx) -> FileHandleT:
        if self._is_mapped(ctx):
            await self._must_permit(inode, ctx, READ)
        return await super().opendir(inode, ctx)

    @handler
    async def getattr(self, inode: InodeT, ctx: Ctx) -> pyfuse3.EntryAttributes:
        if self.kernel_cache.has_names_though_closed(inode) and self._is_mapped(ctx):
            await self.kernel_cache.invalidate_names_in(inode)
        return await super().getattr(inode, ctx)

    @handler
    async def getxattr(self, inode: InodeT, name: XAttrNameT, ctx: Ctx) -> bytes:
        if name.startswith(b"user.") and self._is_mapped(ctx):
            await self._must_permit(inode, ctx, READ)
        return await super().getxattr(inode, name, ctx)

    def _is_closed(self, directory: int) -> bool:
        """Whether some mapped caller may not search the directory. True if that is not known."""
        credential = self._sessions.credential
        if credential is None or not rights.limits_users(credential):
            return False
        found = self.backend.known_row(directory)
        if found is None:
            return True
        if credential.user is not None:
            return not may(found, credential.user, EXECUTE)
        if found.mode & _SEARCHABLE_BY_ALL != _SEARCHABLE_BY_ALL:
            return True
        return any(not entry.permissions & EXECUTE for entry in acls.parse(found.acl))

    def _is_mapped(self, ctx: Ctx) -> bool:
        credential = self._sessions.credential
        if credential is None or not rights.limits_users(credential):
            return False
        acting = credential.user or rights.mapped(credential, caller_credentials.caller_of(ctx))
        return (acting.uid, acting.gid) != (ctx.uid, ctx.gid)

    async def _must_permit(self, inode: int, ctx: Ctx, want: int) -> None:
        credential = self._sessions.credential
        assert credential is not None
        found = self.backend.known_attributes(inode) or await self.attributes_or_last(inode)
        if may(found, rights.mapped(credential, caller_credentials.caller_of(ctx)), want):
            return
        if not may(found, rights.mapped(credential, caller_credentials.full_caller_of(ctx)), want):
            raise refusal(errno.EACCES)
