"""Creates and opens files for programs, and gives each open file a handle (`handles`).

A file that cannot be given to the kernel, as when a guard refuses it, is closed again at once.
"""

import errno
import os
import stat

import pyfuse3
from msgspec.structs import replace
from pyfuse3 import FileHandleT
from pyfuse3 import RequestContext as Ctx

from dfs.errors import Code, Failure
from dfs.files.encrypted import RECORD
from dfs.files.s3_rules import S3Rules
from dfs.messages.operations import Create, SetAttributes
from dfs.rules.namespace.flags import check_open
from dfs.rules.namespace.permissions import may
from fuse.backend import Backend, BackendFile, abandon
from fuse.callers import caller_credentials
from fuse.callers.set_id_credentials import SetIdCredentials
from fuse.coherence.kernel_cache import KernelCache
from fuse.errors import raise_stale, refusal
from fuse.handlers.ciphertext import CiphertextCopies
from fuse.handlers.entries import entry_of
from fuse.handlers.handles import Handles
from fuse.handlers.own_keys import OwnKeys
from fuse.handlers.xattrs import Xattrs

NAMELESS = b"/"  # the name in the kernel's request for open(O_TMPFILE): see `fuse/_calls.c`
CREATE_ATTEMPTS = 8  # a name may appear and vanish between two requests, but not for ever

type Created = tuple[pyfuse3.FileInfo, pyfuse3.EntryAttributes]


class Opener:
    """Opens the files of one mount. `s3` has the rules for root, and for others.

    `fuse.resuming` extends the three steps `create_or_none`, `open_checked` and `add_handle`.
    """

    def __init__(
        self,
        backend: Backend,
        handles: Handles,
        kernel_cache: KernelCache,
        xattrs: Xattrs,
        credentials: SetIdCredentials,
        copies: CiphertextCopies,
        s3: tuple[S3Rules, S3Rules],
        own_keys: OwnKeys,
    ) -> None:
        self._backend, self._handles, self._xattrs = backend, handles, xattrs
        self._kernel_cache = kernel_cache
        self._files, self._sizes = kernel_cache.files, kernel_cache.sizes
        self._credentials, self._copies = credentials, copies
        self._s3, self._own_keys = s3, own_keys
        self.nameless: set[int] = set()  # inodes made by open(O_TMPFILE) that may still get a name

    async def create(self, operation: Create, flags: int, ctx: Ctx) -> Created:
        """Create a file and open it. Without O_EXCL, a file that has the name already will do."""
        await self._s3[ctx.uid != 0].check(operation)
        if operation.name == NAMELESS:
            nameless = replace(operation, name=b"", nameless=True)
            return await self._create_nameless(nameless, flags, ctx)
        for _ in range(CREATE_ATTEMPTS):
            file = await self.create_or_none(operation, flags, ctx)
            if file is not None:
                try:
                    made = await self._own_keys.created(operation, file.attributes, ctx.pid)
                except BaseException:
                    await abandon(file)
                    raise
                info = self.add_handle(file, flags, creator=ctx.pid)
                if self._handles.is_written(file.inode):
                    self._xattrs.has_no_capability(file.inode)
                return info, self._kernel_cache.entry(operation.parent, operation.name, made)
            found = await self._open_found(operation, flags, ctx)
            if found is not None:
                return found
        raise refusal(errno.ESTALE)

    async def create_or_none(self, operation: Create, flags: int, ctx: Ctx) -> BackendFile | None:
        """None if the name exists, and the caller can use that file.

        The caller's supplementary groups are looked up only after a refusal.
        """
        try:
            try:
                return await self._backend.create_file(operation)
            except Failure as failure:
                if not caller_credentials.groups_may_help(ctx, operation.caller, failure):
                    raise
            caller = await caller_credentials.permitted_changer_of(ctx, self._backend, operation)
            return await self._backend.create_file(replace(operation, caller=caller))
        except Failure as failure:
            exists = failure.code is Code.ERRNO and failure.errno == errno.EEXIST
            if not exists or flags & os.O_EXCL:
                raise
            return None

    async def _create_nameless(self, operation: Create, flags: int, ctx: Ctx) -> Created:
        """Create a file without a name: open(O_TMPFILE).

        The kernel remembers whether it may get a name later (O_EXCL).
        """
        file = await self.create_or_none(operation, flags | os.O_EXCL, ctx)
        assert file is not None  # a file without a name cannot exist already
        self.nameless.add(file.inode)
        self._kernel_cache.known(file.inode)
        return self.add_handle(file, flags), self._kernel_cache.attributes(file.attributes)

    async def _open_found(self, operation: Create, flags: int, ctx: Ctx) -> Created | None:
        """Open a file that another mount has created since the look-up. None if it is gone again.

        The kernel has not seen this file, and so has not checked its mode. ESTALE makes the kernel
        look the name up again and open it in the ordinary way. This is the answer if the caller may
        not open the file, or if it is not a regular file.
        """
        try:
            found = await self._backend.lookup(operation.parent, operation.name)
            want = caller_credentials.wanted_by(flags)
            is_regular = stat.S_ISREG(found.mode)
            if not is_regular or not may(found, caller_credentials.full_caller_of(ctx), want):
                raise refusal(errno.ESTALE)
            file = await self.open_checked(found.inode, flags, ctx)
        except Failure as failure:
            if failure.code is Code.ERRNO and failure.errno == errno.ENOENT:
                return None
            raise
        self._kernel_cache.known(file.inode)
        return self.add_handle(file, flags, creator=ctx.pid), entry_of(file.attributes)

    async def open(self, inode: int, flags: int, ctx: Ctx) -> pyfuse3.FileInfo:
        """Open a file that the kernel has looked up. Raises ESTALE if it is gone."""
        try:
            file = await self.open_checked(inode, flags, ctx)
        except Failure as failure:
            raise_stale(failure)
        info = self.add_handle(file, flags)
        self._files.of(self._handles.get(info.fh)).calls.user = ctx.pid
        if not flags & os.O_TRUNC:
            await self._sizes.opened(file)
        return info

    async def open_checked(self, inode: int, flags: int, ctx: Ctx) -> BackendFile:
        """Open a file in the client, if the guards allow it. O_TRUNC empties it."""
        write = flags & os.O_ACCMODE != os.O_RDONLY
        caller = caller_credentials.caller_of(ctx)
        changer = self._credentials.whole(inode, caller, ctx.pid) if flags & os.O_TRUNC else None
        file = await self._sizes.open(inode, caller, write=write)
        truncates, appends = bool(flags & os.O_TRUNC), bool(flags & os.O_APPEND)
        try:
            check_open(file.attributes, inode, write=write, append=appends, cut=truncates)
            await self._s3[ctx.uid != 0].check_opening(file, writes=write or truncates)
            if not ctx.uid and self._backend.known_xattr(inode, RECORD) != b"":
                await self._copies.opened(file, ctx.pid)
            if truncates:
                await self._files.settle(inode)
                change = SetAttributes(inode, changer or caller, size_bytes=0, through_handle=True)
                await self._backend.set_attributes(change)
        except BaseException:
            await abandon(file)
            raise
        return file

    def add_handle(self, file: BackendFile, flags: int, creator: int = 0) -> pyfuse3.FileInfo:
        """Give an open file its handle, and tell the kernel how to cache it."""
        number = self._handles.add(file, flags)
        handle = self._handles.get(number)
        cached = self._files.open(handle, creator=creator)
        return pyfuse3.FileInfo(
            fh=FileHandleT(number),
            direct_io=handle.is_direct,
            keep_cache=not (cached.has_old_pages or flags & os.O_TRUNC),
        )
