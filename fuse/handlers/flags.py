"""Flags of inodes, for lsattr(1) and chattr(1): ioctl_iflags(2).

The kernel checks the caller's permission before it sends the request. Older kernels do not
(`fuse.kernel`), so flags cannot be changed there.
"""

import errno
import struct
from collections.abc import Coroutine
from typing import Any

from dfs.errors import os_failure
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.rules.namespace.flags import APPEND, IMMUTABLE, NO_ATIME, NO_DUMP
from fuse.backend import Backend
from fuse.coherence.kernel_cache import KernelCache
from fuse.kernel import CHECKS_FLAGS, is_at_least

GET_FLAGS, SET_FLAGS = 0x80086601, 0x40086602
GET_XFLAGS, SET_XFLAGS = 0x801C581F, 0x401C5820  # the same in the form of XFS
COMMANDS = (GET_FLAGS, SET_FLAGS, GET_XFLAGS, SET_XFLAGS)
_FLAGS = struct.Struct("=I")
_XATTR = struct.Struct("=5I8x")  # struct fsxattr: its flags come first; the rest is not used
_XFLAGS = {IMMUTABLE: 0x08, APPEND: 0x10, NO_ATIME: 0x40, NO_DUMP: 0x80}


class MountFlags:
    """Answers the ioctl requests that `fuse.calls` passes on."""

    def __init__(self, backend: Backend, kernel_cache: KernelCache) -> None:
        self._backend, self._kernel_cache = backend, kernel_cache
        self._is_checked = is_at_least(CHECKS_FLAGS)

    def ioctl(
        self, inode: int, handle: int, command: int, flags: int, data: bytes, capacity_bytes: int
    ) -> Coroutine[Any, Any, tuple[int, bytes]]:
        """Carry out an ioctl. Returns its result and data.

        Any other command fails at once with ENOTTY.
        """
        if command not in COMMANDS:
            raise os_failure(errno.ENOTTY, f"inode {inode}: ioctl {command:#x}")
        return self._carry_out(inode, command, data)

    async def _carry_out(self, inode: int, command: int, data: bytes) -> tuple[int, bytes]:
        if command == GET_FLAGS:
            return 0, _FLAGS.pack(await self._flags(inode))
        if command == GET_XFLAGS:
            found = await self._flags(inode)
            return 0, _XATTR.pack(sum(x for f, x in _XFLAGS.items() if found & f), 0, 0, 0, 0)
        if command == SET_FLAGS and len(data) >= _FLAGS.size:
            await self._set(inode, _FLAGS.unpack_from(data)[0])
            return 0, b""
        if command == SET_XFLAGS and len(data) >= _XATTR.size:
            wanted = _XATTR.unpack_from(data)[0]
            if wanted & ~sum(_XFLAGS.values()):
                raise os_failure(errno.EOPNOTSUPP, f"inode {inode}: flags {wanted:#x}")
            await self._set(inode, sum(f for f, x in _XFLAGS.items() if wanted & x))
            return 0, b""
        raise os_failure(errno.ENOTTY, f"inode {inode}: ioctl {command:#x}")

    async def _flags(self, inode: int) -> int:
        return (await self._backend.attributes(inode)).flags

    async def _set(self, inode: int, flags: int) -> None:
        if not self._is_checked:
            raise os_failure(errno.EOPNOTSUPP, f"inode {inode}: flags need Linux 5.13 or newer")
        await self._backend.set_attributes(SetAttributes(inode, ROOT, flags=flags))
        self._kernel_cache.changed(inode)
