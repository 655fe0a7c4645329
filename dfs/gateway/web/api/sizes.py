"""Adds up what is below a folder, as far as the principal may list it."""

import errno
import stat
from collections.abc import AsyncIterator

from msgspec import Struct

from dfs.errors import ignoring
from dfs.gateway.common.rights import Node
from dfs.gateway.web import folders
from dfs.gateway.web.api.files import FILE
from dfs.gateway.web.call import Call, Route
from dfs.rules.namespace.permissions import EXECUTE, READ
from dfs.tasks.depth_first import DepthFirst

NAMES, NAMES_MAX, TIME_S = 100_000, 10_000_000, 30.0


class Size(Struct):
    """The files below a folder, and their bytes. Unless it is `complete` there are more."""

    files: int
    bytes: int
    complete: bool


async def size(call: Call) -> Size:
    top, left = folders.must_be_folder(await call.node()), call.number("limit", NAMES, NAMES_MAX)
    top.caller_for(READ | EXECUTE)

    async def entries(folder: Node) -> AsyncIterator[Node]:
        with ignoring(errno.ENOENT, errno.EACCES):
            async for node in folders.entries(call, folder):
                yield node

    found = Size(0, 0, False)
    with call.parts.env.clock.move_on_after(TIME_S):
        async for node in DepthFirst(top, entries, lambda one: one.is_folder):
            if (left := left - 1) < 0:
                return found
            if stat.S_ISREG(node.attributes.mode):
                found.files += 1
                found.bytes += node.attributes.size_bytes
        found.complete = True
    return found


ROUTES = (Route("GET", f"{FILE}/size", size, "The size of a folder", Size, query={"limit": int}),)
