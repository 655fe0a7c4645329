"""Creates a file for a program. Its supplementary groups are looked up only after a refusal."""

import errno
import os

from msgspec.structs import replace
from pyfuse3 import RequestContext

from dfs.errors import Code, Failure
from dfs.messages.operations import Create
from fuse.backend import Backend, BackendFile
from fuse.callers import caller_credentials


async def create_or_none(
    backend: Backend, operation: Create, flags: int, ctx: RequestContext
) -> BackendFile | None:
    """Create and open a file. None if the name exists, and the caller can use that file."""
    try:
        try:
            return await backend.create_file(operation)
        except Failure as failure:
            if not caller_credentials.groups_may_help(ctx, operation.caller, failure):
                raise
        caller = await caller_credentials.permitted_changer_of(ctx, backend, operation)
        return await backend.create_file(replace(operation, caller=caller))
    except Failure as failure:
        exists = failure.code is Code.ERRNO and failure.errno == errno.EEXIST
        if not exists or flags & os.O_EXCL:
            raise
        return None
