"""A folder's entries as a principal sees them, and names for a second file of one name."""

import errno
from collections.abc import AsyncIterator
from contextlib import aclosing

import trio

from dfs.daemon import memory_budget
from dfs.errors import os_failure
from dfs.files.user_files import listed
from dfs.gateway.common.rights import Node
from dfs.gateway.web.call import Call, number_of
from dfs.gateway.web.errors import WebError, not_found
from dfs.rules.namespace.flags import check_not_junction
from dfs.rules.namespace.permissions import EXECUTE, READ

PAGE = 1000


def must_be_folder(node: Node) -> Node:
    """Return the node. Raises ENOTDIR."""
    if not node.is_folder:
        raise os_failure(errno.ENOTDIR)
    check_not_junction(node.attributes, node.inode)
    return node


async def by_meant_name(call: Call, node: Node, folder: str | None) -> Node:
    """Return a file by the one name that the principal can mean. Hard links have the same id.

    `folder` is the id of the folder in which the client has seen it. Raises 404 and 409.
    """
    if node.is_folder or node.attributes.nlink < 2:
        return node
    found = list[Node]()
    async with aclosing(call.finder.all_by_id(node.inode)) as nodes:
        async for one in nodes:
            if folder is None or one.ancestry[-2].attributes.inode == number_of(folder):
                found.append(one)
            if len(found) > 1:
                help = "Name its folder in `folder`, or use its path or a mount."
                raise WebError(409, "several_names", "The file has several names.", help)
    if not found:
        raise not_found()
    return found[0]


async def page(call: Call, folder: Node, after: bytes, limit: int) -> tuple[list[Node], bool]:
    """Return up to `limit` entries behind a name, and whether they are the last. Raises EACCES.

    An entry may be the stand-in of a volume.
    """
    found = list[Node]()
    async for node in entries(call, folder, after, min(PAGE, limit + 1), stand_ins=True):
        if len(found) == limit:
            return found, False
        memory_budget.take(node.weight)
        found.append(node)
    return found, True


async def entries(
    call: Call, folder: Node, after: bytes = b"", page: int = PAGE, *, stand_ins: bool = False
) -> AsyncIterator[Node]:
    """Yield all entries in the order of their names' bytes. Raises EACCES."""
    must_be_folder(folder).caller_for(READ | EXECUTE)
    count = 0
    async for one in listed(call.parts.client, folder.inode, after, page=page, stand_ins=stand_ins):
        if (node := folder.below(one.name, one.attributes)) is not None:
            yield node
        if (count := count + 1) % PAGE == 0:
            await trio.lowlevel.checkpoint()
    await trio.lowlevel.checkpoint()
