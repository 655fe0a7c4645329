"""The handlers for all operations that pyfuse3 dispatches.

A handler turns the kernel's arguments into one call of the client library, and the answer into the
kernel's form. Decisions are made by the client and the masters. Invariants:
- A handler raises nothing but `FUSEError` (`fuse.errors.handler`).
- The attributes in an answer are never older than its request, and include what this mount has
  written and not yet flushed. The kernel trusts them, and truncates its pages to that size.
- A handler never waits in the kernel, since that would deadlock. `fuse.coherence.kernel_cache` and
  `fuse.coherence` invalidate its caches.
- With `default_permissions` the kernel has checked the mode bits before it asks.

An inode that is gone (removed elsewhere, not open here) is answered with ESTALE if the kernel asks
for it by number. The kernel then looks the path up again.
"""

import errno
import logging
import stat
from collections.abc import Awaitable, Callable, Sequence
from functools import partial
from typing import cast

import pyfuse3
import trio
from msgspec.structs import replace
from pyfuse3 import FileHandleT, FileNameT, FlagT, InodeT, ModeT, XAttrNameT

from dfs.client import Client
from dfs.client.snapshot_names import SECOND_NAME, listing_at
from dfs.errors import Code, Failure, ignoring
from dfs.files.s3_rules import S3Rules
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.metadata import Answer
from dfs.messages.operations import (
    Create,
    MakeDirectory,
    MakeLink,
    MakeNode,
    MakeSymlink,
    RemoveDirectory,
    RemoveXattr,
    Rename,
    SetAttributes,
    SetXattr,
    Unlink,
)
from dfs.rules.namespace import acls, read_only
from dfs.rules.namespace.permissions import EXECUTE, READ
from dfs.rules.namespace.snapshot_inodes import HISTORY
from dfs.runtime import Buffer
from fuse.backend import Backend
from fuse.callers import caller_credentials
from fuse.callers.killed_callers import Waiting, killable
from fuse.callers.set_id_credentials import SetIdCredentials
from fuse.calls import (
    fills_pages,
    inode_of_request,
    number_of_request,
    owner_of_locks,
    pid_of_caller,
    times_are_now,
)
from fuse.coherence.files import CachedFile
from fuse.coherence.floods import Origin
from fuse.coherence.kernel_cache import KernelCache
from fuse.coherence.name_races import NameRaces
from fuse.coherence.notices import BARRIER_NAME, OWN_HANDLE
from fuse.coherence.pages import Pages
from fuse.coherence.sizes import Change
from fuse.errors import handler, must_fit, raise_stale, refusal
from fuse.handlers.changes import Changes
from fuse.handlers.ciphertext import CiphertextCopies
from fuse.handlers.decrypting_mounts import before_umask
from fuse.handlers.directories import Directories, Directory
from fuse.handlers.entries import changes_of, statvfs_of, statx_of
from fuse.handlers.flags import MountFlags
from fuse.handlers.handles import Handle, Handles
from fuse.handlers.locks import MountLocks
from fuse.handlers.opening import Opener
from fuse.handlers.own_keys import OwnKeys
from fuse.handlers.past import Past, original
from fuse.handlers.refused_attributes import as_the_kernel_checked
from fuse.handlers.removals import Removals
from fuse.handlers.root import Root
from fuse.handlers.space import MountSpace
from fuse.handlers.writes import Writes
from fuse.handlers.xattrs import CAPABILITY, Xattrs
from fuse.lifecycle.mountpoints import SYNC_NAME
from fuse.lifecycle.task_dump import describe_tasks

log = logging.getLogger(__name__)

Ctx = pyfuse3.RequestContext
STACKTRACE_NAME = b"fuse_stacktrace"


class Operations(pyfuse3.Operations):
    """The handlers of one mount. `about` is what the mount says of itself (`fuse.handlers.xattrs`).

    With `sync` every write is durable when it is answered. Other changes are durable then anyway.
    `sync_all` makes everything durable that was written. `snapshots` is the name that leads to the
    snapshots in every directory; b"" for none. `root` is the directory that the mount shows.
    """

    enable_acl = True  # the kernel asks for ACLs and checks them, as with `default_permissions`

    def __init__(
        self,
        backend: Backend,
        about: dict[str, str | int],
        kernel_cache: KernelCache,
        *,
        sync: bool = False,
        sync_all: Callable[[], Awaitable[None]] | None = None,
        snapshots: bytes = b"",
        root: int = pyfuse3.ROOT_INODE,
        make_opener: Callable[..., Opener] = Opener,
    ) -> None:
        super().__init__()
        self._snapshots = snapshots
        self.backend, self.kernel_cache, self._times = backend, kernel_cache, backend.access_times
        self.root = Root(backend, kernel_cache, root)
        without = kernel_cache.without_capability
        self.xattrs = Xattrs(backend, self.root, about, without, kernel_cache.note_acl)
        self.handles = Handles(self._last_writer_left)
        self._files = kernel_cache.files
        self.pages = Pages(self.handles, self._files)
        self._sizes = kernel_cache.sizes
        self._sizes.only_appends = self.handles.only_appends
        self.waiting = Waiting()
        self.locks = MountLocks(backend, self.handles, self._files, self.waiting)
        self._credentials = SetIdCredentials(backend)
        guards = self._credentials, CiphertextCopies(backend)
        self.space = MountSpace(backend, self.handles, kernel_cache, *guards, sync=sync)
        self.flags = MountFlags(backend, kernel_cache)
        self.directories = Directories(backend, kernel_cache)
        self._removals = Removals(backend.now_ns)
        self._own_keys = OwnKeys(backend)
        self._s3 = S3Rules(backend, root, for_backups=True), S3Rules(backend, root)  # by uid != 0
        self._name_races = NameRaces(backend, kernel_cache)
        self._changes = Changes(backend, self._s3, self._own_keys, self._name_races, self._perform)
        self._past = Past(cast("Client", backend))  # no other backend has snapshots
        self.opener = make_opener(
            backend, self.handles, kernel_cache, self.xattrs, *guards, self._s3, self._own_keys
        )
        self._sync_all = sync_all or backend.sync_all
        self.started = trio.Event()
        kernel_cache.restarts.request = self.waiting.current
        self.writes = Writes(self.pages, self._sizes, self.xattrs, *guards, self.waiting, sync=sync)

    def _last_writer_left(self, inode: int) -> None:
        self.xattrs.invalidate_capability(inode)
        if file := self._files.get(inode):
            file.calls.note_no_writers()

    def init(self) -> None:
        """The session with the kernel has begun. Requests follow."""
        self.started.set()

    async def close(self) -> None:
        """Close the files that the kernel has not released. To be called after the last request."""
        await self._files.finish()
        await self.handles.close_all()

    # -- names

    @handler
    async def lookup(
        self, parent_inode: InodeT, name: FileNameT, ctx: Ctx
    ) -> pyfuse3.EntryAttributes:
        must_fit(name)
        if self.root.checks and parent_inode == self.root.inode:
            await self._must_search_root(caller_credentials.full_caller_of(ctx))
        if name == b".":
            return await self._by_handle(parent_inode)
        if parent_inode >= HISTORY:
            return await self._lookup_in_past(parent_inode, name, ctx)
        last = self._name_races.take_last(ctx.pid)
        inode = self.backend.known_name(parent_inode, name)
        if inode == 0 and name not in (self._snapshots, SECOND_NAME):
            return self._absent(parent_inode, name)
        found = self.backend.known_attributes(inode) if inode else None
        if found is None:
            try:
                found = await self._find(parent_inode, name)
            except Failure as failure:
                if failure.code is not Code.ERRNO or failure.errno != errno.ENOENT:
                    raise
                return self._absent(parent_inode, name)
        await self._name_races.check(ctx.pid, (parent_inode, name), found, last)
        if self.kernel_cache.has_moved(parent_inode, name, found.inode):
            await self.kernel_cache.moved(parent_inode, name, found.inode)
        if stat.S_ISDIR(found.mode):
            self.backend.entered(parent_inode, name)
        return self.kernel_cache.entry(parent_inode, name, found)

    async def _lookup_in_past(self, parent: int, name: bytes, ctx: Ctx) -> pyfuse3.EntryAttributes:
        found = await self._past.lookup(parent, name, ctx)
        if name != b".." and self.kernel_cache.has_moved(parent, name, found.inode):
            await self.kernel_cache.moved(parent, name, found.inode)
        if stat.S_ISDIR(found.mode):
            self.backend.entered(original(parent), name)
        return self.kernel_cache.entry(parent, name, found)

    async def _by_handle(self, inode: int) -> pyfuse3.EntryAttributes:
        """Answer a look-up by file handle, as from an NFS server, of an inode the kernel lacks."""
        found = self.backend.known_attributes(inode) or await self._attributes(inode)
        if not found.nlink and not self.backend.is_open(inode):
            # It is about to be removed; the kernel turns this into ESTALE.
            raise refusal(errno.ENOENT)
        self.kernel_cache.known(inode)
        return self.kernel_cache.attributes(found)

    def _absent(self, directory: int, name: bytes) -> pyfuse3.EntryAttributes:
        """Return a negative entry, or raise ENOENT if the kernel may not cache one."""
        answer = self.kernel_cache.absent(directory, name)
        if answer is None:
            raise refusal(errno.ENOENT)
        return answer

    async def forget(self, inode_list: Sequence[tuple[InodeT, int]]) -> None:
        """The kernel has forgotten inodes, so the mount drops what it remembers of them."""
        self.kernel_cache.forgotten(inode_list)
        if self.opener.nameless:
            self.opener.nameless.difference_update(inode for inode, _ in inode_list)

    @handler
    @killable
    async def mknod(
        self, parent_inode: InodeT, name: FileNameT, mode: ModeT, rdev: int, ctx: Ctx
    ) -> pyfuse3.EntryAttributes:
        must_fit(name)
        caller = await caller_credentials.creator_of(ctx, self.backend, parent_inode, mode)
        return await self._make(MakeNode(parent_inode, name, mode, rdev, caller, ctx.umask), ctx)

    @handler
    @killable
    async def mkdir(
        self, parent_inode: InodeT, name: FileNameT, mode: ModeT, ctx: Ctx
    ) -> pyfuse3.EntryAttributes:
        must_fit(name)
        caller = await caller_credentials.creator_of(ctx, self.backend, parent_inode, mode)
        permissions = stat.S_IMODE(mode)
        if not ctx.umask:
            permissions = await before_umask(self.backend, parent_inode, name, permissions)
        operation = MakeDirectory(parent_inode, name, permissions, caller, ctx.umask)
        return await self._make(operation, ctx)

    @handler
    @killable
    async def symlink(
        self, parent_inode: InodeT, name: FileNameT, target: FileNameT, ctx: Ctx
    ) -> pyfuse3.EntryAttributes:
        must_fit(name)
        return await self._make(
            MakeSymlink(parent_inode, name, target, caller_credentials.caller_of(ctx)), ctx
        )

    @handler
    @killable
    async def link(
        self, inode: InodeT, new_parent_inode: InodeT, new_name: FileNameT, ctx: Ctx
    ) -> pyfuse3.EntryAttributes:
        must_fit(new_name)
        caller, first = caller_credentials.caller_of(ctx), inode in self.opener.nameless
        made = await self._make(MakeLink(inode, new_parent_inode, new_name, caller, first), ctx)
        self.opener.nameless.discard(inode)
        self._files.note_size_set(inode, ctx.pid)
        made.attr_timeout = 0  # see `fuse.coherence.kernel_cache`
        return made

    @handler
    @killable
    async def unlink(self, parent_inode: InodeT, name: FileNameT, ctx: Ctx) -> None:
        read_only.check_inode(parent_inode)
        self._removals.removing(ctx.pid)
        await self._files.note_locked_at(self.backend, parent_inode, name)
        caller = await caller_credentials.displacer_of(ctx, self.backend, (parent_inode, name))
        await self._changes.unlink(Unlink(parent_inode, name, caller), ctx)

    @handler
    @killable
    async def rmdir(self, parent_inode: InodeT, name: FileNameT, ctx: Ctx) -> None:
        read_only.check_inode(parent_inode)
        if name == self._snapshots:
            await self._must_be_real(parent_inode, name)
        known = self.backend.known_name(parent_inode, name)
        inode = known or (await self.backend.lookup(parent_inode, name)).inode
        self._removals.removing(ctx.pid)
        began_ns, caller = (
            self._removals.began_ns(ctx.pid, inode),
            caller_credentials.caller_of(ctx),
        )
        removal = RemoveDirectory(parent_inode, name, caller, began_ns=began_ns)
        await self._changes.perform(removal, ctx)
        self._removals.removed(ctx.pid, inode)
        self.kernel_cache.generations.removed(inode)

    @handler
    @killable
    async def rename(
        self,
        parent_inode_old: InodeT,
        name_old: FileNameT,
        parent_inode_new: InodeT,
        name_new: FileNameT,
        flags: FlagT,
        ctx: Ctx,
    ) -> None:
        must_fit(name_new)
        read_only.check_inode(max(parent_inode_old, parent_inode_new))
        if self._snapshots in (name_old, name_new):
            await self._must_be_real(parent_inode_old, name_old)
            await self._must_be_real(parent_inode_new, name_new)
        old, new = (parent_inode_old, name_old), (parent_inode_new, name_new)
        for place in (old, new):
            await self._files.note_locked_at(self.backend, *place)
        caller = await caller_credentials.displacer_of(ctx, self.backend, old, new)
        operation = Rename(parent_inode_old, name_old, parent_inode_new, name_new, flags, caller)
        replaced = None
        if not flags and self.kernel_cache.had_directory(parent_inode_new, name_new):
            with ignoring(errno.ENOENT):
                replaced = await self.backend.lookup(parent_inode_new, name_new)
        await self._changes.rename(operation, ctx)
        if replaced is not None and stat.S_ISDIR(replaced.mode):
            self.kernel_cache.generations.removed(replaced.inode)
        self.kernel_cache.renamed(old, new)

    # -- inodes

    @handler
    async def getattr(self, inode: InodeT, ctx: Ctx) -> pyfuse3.EntryAttributes:
        if self.kernel_cache.restarts.returning:
            await self.kernel_cache.restarts.until_invalidated(inode, ctx.pid)
        found = self.backend.known_attributes(inode) or await self.attributes_or_last(inode)
        found = await self._sizes.catch_up(found, ctx.pid)
        if inode == self.root.inode:
            self.root.last = found
        return self.kernel_cache.attributes(found)

    async def statx(self, inode: int) -> bytes:
        """Answer like `getattr`, with the time at which the inode was created."""
        found = self.backend.known_attributes(inode) or await self.attributes_or_last(inode)
        found = await self._sizes.catch_up(found)
        return statx_of(self.kernel_cache.attributes(found), found.btime_ns)

    async def attributes_or_last(self, inode: int) -> Attributes:
        """Raises ESTALE if the inode is gone, unless it is a directory that is still in use."""
        try:
            return await self._attributes(inode)
        except Failure as failure:
            return self.kernel_cache.removed(inode, failure) or raise_stale(failure)

    @handler
    @killable
    async def setattr(
        self,
        inode: InodeT,
        attr: pyfuse3.EntryAttributes,
        fields: pyfuse3.SetattrFields,
        fh: FileHandleT | None,
        ctx: Ctx,
    ) -> pyfuse3.EntryAttributes:
        now, by_handle = times_are_now(), fh is not None
        operation = changes_of(inode, attr, fields, now=now, through_handle=by_handle, ctx=ctx)
        operation = self._credentials.setting(operation)
        try:
            if operation.size_bytes is not None and not by_handle:
                await self._s3[ctx.uid != 0].check_writing(inode)
            if caller_credentials.needs_groups(ctx, operation.mode, operation.gid):
                groups = () if operation.gid is None else (operation.gid,)
                caller = await caller_credentials.permitted_caller_of(
                    ctx, self.backend, inode, *groups
                )
                operation = replace(operation, caller=caller)
            change: Change = partial(self._set_attributes, operation, ctx)
            if file := self._files.get(inode):
                truncates = operation.size_bytes is not None
                if truncates and fh is not None:
                    change = self.space.truncation(fh, operation, ctx.pid, change)
                found = await self._sizes.set_attributes(file, change, ctx.pid, truncates)
            else:
                found = await change()
                if self._files.get(inode):  # it was opened meanwhile, and may have grown
                    found = await self.backend.attributes(inode)
                self._files.note_size_set(inode, ctx.pid)
            return self.kernel_cache.attributes(found, of_setattr=True)
        except Failure as failure:
            raise_stale(failure)

    @handler
    @killable
    async def readlink(self, inode: InodeT, ctx: Ctx) -> FileNameT:
        try:
            target = await self.backend.read_link(inode)
            self._times.note(inode)
            return FileNameT(target)
        except Failure as failure:
            raise_stale(failure)

    @handler
    @killable
    async def statfs(self, ctx: Ctx) -> pyfuse3.StatvfsData:
        inode = inode_of_request()
        if inode != self.root.inode:
            return statvfs_of(await self.backend.stat_fs(original(inode)))
        return statvfs_of(await self.root.space())

    # -- extended attributes

    @handler
    async def getxattr(self, inode: InodeT, name: XAttrNameT, ctx: Ctx) -> bytes:
        if name == CAPABILITY:  # the kernel asks before each write through its cache
            if file := self._files.get(inode):
                file.truncations.note_question(ctx.pid)
            if file and file.cached_writers and not self.pages.begin_call_at_once(file, ctx.pid):
                return await self._getxattr(inode, name, ctx, file)
            if self.xattrs.lacks_capability(inode):
                raise refusal(errno.ENODATA)
        if inode >= HISTORY and name.startswith(b"user."):
            await self._past.must_permit(inode, ctx, READ)
        return await self._getxattr(InodeT(original(inode)), name, ctx)

    @killable
    async def _getxattr(
        self, inode: InodeT, name: XAttrNameT, ctx: Ctx, calling: CachedFile | None = None
    ) -> bytes:
        if calling is not None:
            await self.pages.begin_call(calling, ctx.pid)
        if name == SYNC_NAME:
            await self._sync_all()
            return b""
        written = self.handles.is_written(inode)
        try:
            return await self.xattrs.get(inode, name, ctx, written=written)
        except Failure as failure:
            if name == acls.ACCESS and self.kernel_cache.removed(inode, failure):
                raise refusal(errno.ENODATA) from None  # the kernel's look-up there gives ENOENT
            raise_stale(failure)

    @handler
    @killable
    async def setxattr(self, inode: InodeT, name: XAttrNameT, value: bytes, ctx: Ctx) -> None:
        if name == STACKTRACE_NAME and inode == self.root.inode and ctx.uid == 0:
            self.stacktrace()
            return
        if name == SYNC_NAME:
            await self._sync_all()
            return
        flags = self.xattrs.flags_of(ctx)
        caller = await caller_credentials.setter_of(ctx, self.backend, inode, name)
        await self._change_xattr(SetXattr(inode, name, value, flags, caller), ctx)

    @handler
    @killable
    async def removexattr(self, inode: InodeT, name: XAttrNameT, ctx: Ctx) -> None:
        if name == BARRIER_NAME:
            await self._files.note_barrier(inode)
            raise refusal(errno.ENODATA)
        # The kernel itself removes capabilities, on behalf of anybody who may write to the file.
        caller = ROOT if name == CAPABILITY else caller_credentials.caller_of(ctx)
        await self._change_xattr(RemoveXattr(inode, name, caller), ctx)

    @handler
    @killable
    async def listxattr(self, inode: InodeT, ctx: Ctx) -> list[XAttrNameT]:
        if self.root.is_unknown:
            return []
        try:
            names = await self.backend.list_xattrs(
                original(inode), caller_credentials.caller_of(ctx)
            )
        except Failure as failure:
            raise_stale(failure)
        return [XAttrNameT(name) for name in names]

    # -- files

    @handler
    @killable
    async def create(
        self, parent_inode: InodeT, name: FileNameT, mode: ModeT, flags: FlagT, ctx: Ctx
    ) -> tuple[pyfuse3.FileInfo, pyfuse3.EntryAttributes]:
        must_fit(name)
        caller = await caller_credentials.creator_of(ctx, self.backend, parent_inode, mode)
        permissions = stat.S_IMODE(mode)
        if not ctx.umask:
            permissions = await before_umask(self.backend, parent_inode, name, permissions)
        operation = Create(parent_inode, name, permissions, True, caller, ctx.umask)
        return await self.opener.create(operation, flags, ctx)

    @handler
    @killable
    async def open(self, inode: InodeT, flags: FlagT, ctx: Ctx) -> pyfuse3.FileInfo:
        if self._files.notices.is_own(ctx.pid):
            return pyfuse3.FileInfo(fh=FileHandleT(OWN_HANDLE), keep_cache=True)
        if inode >= HISTORY:
            want = EXECUTE if flags & caller_credentials.FOR_EXECUTION else READ
            try:
                await self._past.must_permit(inode, ctx, want)
            except Failure as failure:
                raise_stale(failure)
        return await self.opener.open(inode, flags, ctx)

    @handler
    async def read(self, fh: FileHandleT, off: int, size: int) -> bytes:
        handle = self.handles.get(fh)
        data = self.pages.read_at_once(handle, off, size, fills_pages=fills_pages())
        if data is None:
            data = await self._read(handle, off, size)
        handle.note_read(self._times)
        return data  # type: ignore[return-value]  # any buffer will do; it is copied at once

    @killable
    async def _read(self, handle: Handle, off: int, size: int) -> Buffer:
        origin = Origin(pid_of_caller(), number_of_request())
        return await self.pages.read(handle, off, size, fills_pages=fills_pages(), origin=origin)

    @handler
    async def write(self, fh: FileHandleT, off: int, buf: bytes) -> int:
        return await self.writes.write(fh, self.handles.get(fh), off, buf)

    @handler
    async def flush(self, fh: FileHandleT) -> None:
        """Handle close(2) of one of possibly several descriptors. Readers do not wait."""
        if fh != OWN_HANDLE and (self.handles.get(fh).writes or self.locks.are_used):
            await self._flush(fh, self.handles.get(fh))

    @killable
    async def _flush(self, number: int, handle: Handle) -> None:
        owner, file = owner_of_locks(), self._files.of(handle)
        try:
            if handle.writes:
                file.calls.note_closing(pid_of_caller())
                await file.write_backs.settle()
                await handle.file.leave()
                file.write_backs.raise_loss()
        finally:
            await self.locks.flushed(handle.file.inode, number, owner)

    @handler
    async def release(self, fh: FileHandleT) -> None:
        if fh == OWN_HANDLE:
            return
        handle = self.handles.get(fh)
        await self._files.settle(handle.file.inode)
        try:
            await self.locks.released(handle.file.inode, fh)
        finally:
            self._files.close(handle)
            await self.handles.close(fh)

    @handler
    @killable
    async def fsync(self, fh: FileHandleT, datasync: bool) -> None:
        handle = self.handles.get(fh)
        file = self._files.of(handle)
        file.calls.note_locked()
        await file.write_backs.settle()
        await handle.file.sync(only_data=datasync)
        file.write_backs.raise_loss()

    # -- directories

    @handler
    async def opendir(self, inode: InodeT, ctx: Ctx) -> FileHandleT:
        if inode >= HISTORY:
            await self._past.must_permit(inode, ctx, READ)
        opened = Directory(self.backend, self.kernel_cache, inode, self._removals, ctx.pid)
        if inode >= HISTORY:
            opened.fetch = self._past.read_directory
        if self.root.checks and inode == self.root.inode:
            opened.opener = caller_credentials.full_caller_of(ctx)
        return FileHandleT(self.directories.add(opened))

    @handler
    @killable
    async def readdir(self, fh: FileHandleT, start_id: int, token: pyfuse3.ReaddirToken) -> None:
        directory = self.directories.get(fh)
        if directory.opener is not None:
            await self.root.must_permit(directory.opener, READ)
            directory.opener = None
        await directory.read(start_id, token)
        self._times.note(directory.inode)

    @handler
    async def releasedir(self, fh: FileHandleT) -> None:
        self.directories.close(fh)

    @handler
    @killable
    async def fsyncdir(self, fh: FileHandleT, datasync: bool) -> None:
        await self.backend.commit(self.directories.get(fh).inode)

    def stacktrace(self) -> None:
        """Log the stack of every task.

        Called by root with `setfattr -n fuse_stacktrace MOUNTPOINT`.
        """
        log.warning("asked for by xattr: all tasks\n%s", describe_tasks())

    # -- calls that may wait, and retries with more rights

    @killable
    async def _find(self, directory: int, name: bytes) -> Attributes:
        try:
            return await self.backend.lookup(directory, name)
        except Failure as failure:
            listing = await self._instead(directory, name, failure)
            if listing is None:
                raise
            return listing

    async def _must_be_real(self, directory: int, name: bytes) -> None:
        """Raise EROFS if the name leads to the snapshots."""
        try:
            await self.backend.lookup(directory, name)
        except Failure as failure:
            listing = await self._instead(directory, name, failure)
            if listing is not None:
                read_only.check_inode(listing.inode)

    async def _instead(self, directory: int, name: bytes, failure: Failure) -> Attributes | None:
        """The list of snapshots, if a look-up of its name has found no entry."""
        if failure.errno != errno.ENOENT:
            return None
        return await listing_at(self.backend, directory, name, self._snapshots, self.root.inode)

    @killable
    async def _attributes(self, inode: int) -> Attributes:
        if inode == self.root.inode:
            return await self.root.attributes()
        if inode >= HISTORY:
            return await self._past.attributes(inode)
        return await self.backend.attributes(inode)

    @killable
    async def _must_search_root(self, caller: Credentials) -> None:
        await self.root.must_permit(caller, EXECUTE)

    async def _perform[C: caller_credentials.Change](self, operation: C, ctx: Ctx) -> Answer:
        """Carry out a change. Repeat it with the caller's groups if they may help."""
        try:
            return await self.backend.perform(operation)
        except Failure as failure:
            if not caller_credentials.groups_may_help(ctx, operation.caller, failure):
                raise
        caller = await caller_credentials.permitted_changer_of(ctx, self.backend, operation)
        return await self.backend.perform(replace(operation, caller=caller))

    async def _make(
        self,
        operation: MakeNode | MakeDirectory | MakeSymlink | MakeLink,
        ctx: Ctx,
    ) -> pyfuse3.EntryAttributes:
        made = await self._changes.perform(operation, ctx)
        assert isinstance(made, Attributes), made
        self.kernel_cache.restarts.note_done(ctx.pid)
        if isinstance(operation, MakeDirectory):
            made = await self._s3[ctx.uid != 0].marked(operation, made)
            made = await self._own_keys.created(operation, made, ctx.pid)
        elif self.backend.is_open(made.inode):
            # This is a new link to a file that is being written, of which the masters know an old
            # size.
            made = await self.backend.attributes(made.inode)
        return self.kernel_cache.entry(operation.parent, operation.name, made)

    async def _change_xattr(self, operation: SetXattr | RemoveXattr, ctx: Ctx) -> None:
        if operation.name == CAPABILITY:
            self.xattrs.invalidate_capability(operation.inode)
        try:
            await self._changes.perform(operation, ctx)
        except Failure as failure:
            raise_stale(failure)
        finally:
            if operation.name == CAPABILITY:
                self.xattrs.invalidate_capability(operation.inode)

    async def _set_attributes(self, operation: SetAttributes, ctx: Ctx) -> Attributes:
        try:
            return await self.backend.set_attributes(operation)
        except Failure as failure:
            if not caller_credentials.is_refusal(failure):
                raise
            again = await as_the_kernel_checked(self.backend, operation, ctx)
            if again == operation:
                raise
        return await self.backend.set_attributes(again)
