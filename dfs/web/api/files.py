"""Files and folders: what they are, and what is in them."""

from __future__ import annotations

from dfs.files.rights import Node
from dfs.web.api.shapes import File, shown
from dfs.web.call import API, Call, Route, bytes_of


async def described(call: Call, node: Node) -> File:
    """Return a file as JSON has it."""
    return shown(node, await call.parts.accounts.shown(node.attributes.uid))


async def by_id(call: Call) -> File:
    return await described(call, await call.node())


async def by_path(call: Call) -> File:
    path = bytes_of(call.request.query.get("path", "/"))
    return await described(call, await call.finder.by_path(path))


ROUTES = (
    Route("GET", f"{API}/files", by_path, "The file at a path", File, query={"path": str}),
    Route("GET", API + "/files/{file_id}", by_id, "The file with an id", File),
)
