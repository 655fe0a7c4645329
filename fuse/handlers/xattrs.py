"""Handles the kernel's requests for extended attributes.

The kernel asks for `security.capability` before every write through the page cache. The mount
remembers that a file has none while it has the file open for writing, until another client changes
the file.

pyfuse3 turns XATTR_CREATE and XATTR_REPLACE into a `getxattr` before a `setxattr` without flags,
and two mounts could both pass that check. Both calls have the same request context. So the flag is
recovered from the first call, and the master enforces it.

The mount itself answers `system.dfs.mount`: what `dfs umount` needs to know of its process, and
what would be lost with it.

Setting `system.dfs.sync` on any file, to any value, makes everything durable that was written
through the mount. `dfs sync` uses this, since sync(2) does not reach a FUSE file system. Reading it
does the same, because nothing can be set on a read-only mount.
"""

import contextvars
import errno
import json
from collections.abc import Callable
from dataclasses import dataclass

import pyfuse3

from dfs.errors import Code, Failure
from dfs.messages.common import ROOT
from dfs.messages.operations import RemoveXattr, XattrFlags
from dfs.rules.namespace import acls
from fuse.backend import Backend
from fuse.callers.caller_credentials import caller_of, groups_may_help, permitted_caller_of
from fuse.errors import refusal
from fuse.handlers.root import Root
from fuse.lifecycle.mountpoints import MOUNT_NAME

CAPABILITY = b"security.capability"


@dataclass(frozen=True, slots=True)
class _Probe:
    """A `getxattr` that may be the first half of a `setxattr` with a flag."""

    # Kept here, so that no other request's context can be the same object.
    ctx: pyfuse3.RequestContext
    found: bool


# Each worker task has its own: both halves of a request run in the same task.
_last_probe: contextvars.ContextVar[_Probe | None] = contextvars.ContextVar("probe", default=None)


class Xattrs:
    """Reads extended attributes. `about` is the answer to `system.dfs.mount`.

    `on_acl` is called with the inode in the step that answers a request for its ACL.
    """

    def __init__(
        self,
        backend: Backend,
        root: Root,
        about: dict[str, str | int],
        without_capability: set[int],
        on_acl: Callable[[int], None] = lambda inode: None,
    ) -> None:
        self._backend, self._root = backend, root
        self._about, self._on_acl = about, on_acl
        self._without_capability = without_capability

    async def get(
        self, inode: int, name: bytes, ctx: pyfuse3.RequestContext, *, written: bool
    ) -> bytes:
        """The value of an attribute. `written`: this mount has the inode open for writing."""
        if name == MOUNT_NAME:
            born_ns = 0 if self._root.last is None else self._root.last.btime_ns
            now = {"unwritten": self._backend.unwritten(), "born_ns": born_ns}
            return json.dumps(self._about | now).encode()
        if self._root.is_unknown:
            raise refusal(errno.ENODATA)
        try:
            value = await self._ask(inode, name, ctx)
        except Failure as failure:
            if failure.code is Code.ERRNO and failure.errno == errno.ENODATA:
                _last_probe.set(_Probe(ctx, found=False))
                if name == CAPABILITY and written:
                    self.has_no_capability(inode)
            raise
        finally:
            if name in (acls.ACCESS, acls.DEFAULT):
                self._on_acl(inode)
        _last_probe.set(_Probe(ctx, found=True))
        return value

    async def _ask(self, inode: int, name: bytes, ctx: pyfuse3.RequestContext) -> bytes:
        caller = caller_of(ctx)
        try:
            return await self._backend.get_xattr(inode, name, caller)
        except Failure as failure:
            if not groups_may_help(ctx, caller, failure):
                raise
        member = await permitted_caller_of(ctx, self._backend, inode)
        return await self._backend.get_xattr(inode, name, member)

    def flags_of(self, ctx: pyfuse3.RequestContext) -> XattrFlags:
        """The flags of the `setxattr` request with this context."""
        probe = _last_probe.get()
        if probe is None or probe.ctx is not ctx:
            return XattrFlags.NONE
        return XattrFlags.REPLACE if probe.found else XattrFlags.CREATE

    def has_no_capability(self, inode: int) -> None:
        """Remember that an inode which is open for writing has no capability.

        This is only remembered if other clients cannot add one without a recall (`KernelCache`).
        """
        if self._backend.trust_s(inode):
            self._without_capability.add(inode)

    def lacks_capability(self, inode: int) -> bool:
        """Whether the file is known to have no capability."""
        return inode in self._without_capability

    async def lose_capability(self, inode: int) -> None:
        """Remove the file's capabilities before a write that bypasses the kernel's cache.

        Otherwise a user could change a program and keep its capabilities. For writes through its
        cache the kernel does this itself.
        """
        if inode in self._without_capability:
            return
        try:
            await self._backend.get_xattr(inode, CAPABILITY, ROOT)
            await self._backend.perform(RemoveXattr(inode, CAPABILITY, ROOT))
        except Failure as failure:
            if failure.code is not Code.ERRNO or failure.errno != errno.ENODATA:
                raise
        self.has_no_capability(inode)

    def invalidate_capability(self, inode: int) -> None:
        """The file may have a capability from now on."""
        self._without_capability.discard(inode)
