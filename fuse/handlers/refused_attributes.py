"""Restates a change of attributes that the kernel has permitted and the master has refused."""

import stat

from msgspec.structs import replace
from pyfuse3 import RequestContext

from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.rules.namespace.permissions import owns
from fuse.backend import Backend
from fuse.callers import caller_credentials

SET_ID_BITS = stat.S_ISUID | stat.S_ISGID


async def as_the_kernel_checked(
    backend: Backend, operation: SetAttributes, ctx: RequestContext
) -> SetAttributes:
    """The operation as the kernel meant it, for a caller whom the master has refused.

    The kernel has checked permissions already, and knew more than pyfuse3 passes on. If the
    caller is not the owner, the times therefore mean "now": every user with write permission
    may set that, and append-only files allow it. A mode that lacks nothing but set-id bits
    comes from the kernel itself, because of a write.
    """
    caller = await caller_credentials.permitted_caller_of(ctx, backend, operation.inode)
    current = await backend.attributes(operation.inode)
    sets_times = owns(current, caller) and not backend.access_times.is_now(
        operation.atime_ns, operation.mtime_ns
    )
    if operation.mode is not None:
        mode = stat.S_IMODE(current.mode)
        if operation.mode in (mode & ~SET_ID_BITS, mode & ~stat.S_ISUID):
            caller = ROOT
    if sets_times:
        return replace(operation, caller=caller)
    return replace(
        operation,
        caller=caller,
        atime_ns=None,
        mtime_ns=None,
        atime_now=operation.atime_now or operation.atime_ns is not None,
        mtime_now=operation.mtime_now or operation.mtime_ns is not None,
    )
