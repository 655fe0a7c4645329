"""Finds what a path below /dav/ names, and evaluates the header `If`.

The top is the principal's home, or the folder of a token. `SHARED` in it has the team folders and
what others share. It hides a real entry of that name. Only files and folders exist here.
"""

from __future__ import annotations

import errno
import os
import re
import stat
from dataclasses import dataclass
from urllib.parse import quote, unquote, urlsplit

from dfs.errors import os_failure
from dfs.gateway.common.ancestors import Ancestry
from dfs.gateway.common.rights import Node, check_name
from dfs.gateway.web.api.schemas import etag_of
from dfs.gateway.web.call import Call, bytes_of
from dfs.gateway.web.errors import WebError, invalid, not_found
from dfs.gateway.web.folders import numbered
from dfs.gateway.web.share_rights import reached
from dfs.layout import PATH_MAX_BYTES
from dfs.namespace.permissions import EXECUTE

TOP, SHARED = "/dav", b"Shared with me"
LISTS_MAX = 100  # in the header `If`
_LIST = re.compile(r"\s*(?:<([^>]*)>)?\s*\(((?:\s*(?:not)?\s*(?:<[^>]*>|\[[^\]]*\]))+)\s*\)", re.I)
_CONDITION = re.compile(r"(not)?\s*(?:<([^>]*)>|\[([^\]]*)\])", re.IGNORECASE)


@dataclass(frozen=True, slots=True)
class Resource:
    """A path, and what it leads to.

    Without a `node` the name is free, or it `is_virtual`: a folder that only exists here. `folder`
    has the name. It is None for a top, which can be neither removed nor renamed.
    """

    names: tuple[bytes, ...]
    node: Node | None = None
    folder: Node | None = None
    is_virtual: bool = False

    @property
    def exists(self) -> bool:
        return self.is_virtual or self.node is not None

    @property
    def is_folder(self) -> bool:
        return self.is_virtual or (self.node is not None and self.node.is_folder)

    @property
    def place(self) -> tuple[Ancestry, bytes]:
        """Where its locks lie. Raises 403 and 409."""
        if self.node is not None:
            return self.node.ancestry[:-1], self.node.name
        return self.parent().ancestry, self.names[-1]

    def file(self) -> Node:
        """Return the node. Raises 403 and 404."""
        if self.node is None:
            raise os_failure(errno.EACCES) if self.is_virtual else not_found()
        return self.node

    def parent(self) -> Node:
        """Return the folder in which the name can be changed. Raises 403 and 409."""
        if self.folder is not None:
            check_name(self.names[-1])
            return self.folder
        if self.exists or len(self.names) == 1 or self.names[:-1] == (SHARED,):
            raise os_failure(errno.EACCES)
        raise WebError(409, "not_found", "The folder above it is missing.", "Make that first.")

    def href(self, base: str, levels_up: int = 0) -> str:
        names = self.names[: max(0, len(self.names) - levels_up)]
        end = "/" if self.is_folder or levels_up else ""
        return base + TOP + "".join(f"/{quote(name, safe='')}" for name in names) + end


def is_shown(node: Node) -> bool:
    return node.is_folder or stat.S_ISREG(node.attributes.mode)


async def shared(call: Call) -> dict[bytes, Node]:
    """Return the entries of `SHARED`. Of two with one name, the younger file gets a number."""
    found = dict[bytes, Node]()
    for node in sorted(await call.parts.shared_with(call.principal), key=lambda one: one.inode):
        name, number = node.name or b"All files", 1
        while name in found:
            name = numbered(node.name or b"All files", number := number + 1)
        found[name] = node
    return found


async def find(call: Call, path: str) -> Resource:
    """Return what a decoded path below the top names. Raises EACCES."""
    names = tuple(filter(None, bytes_of(path).split(b"/")))
    if len(os.fsencode(path)) >= PATH_MAX_BYTES:
        raise os_failure(errno.ENAMETOOLONG)
    principal, finder, rest = call.principal, call.finder, names
    if principal.top:
        node: Node | None = await finder.by_id(principal.top)
    elif names[:1] == (SHARED,):
        if len(names) == 1:
            return Resource(names, is_virtual=True)
        node, rest = (await shared(call)).get(names[1]), names[2:]
    else:
        home = bytes_of(principal.account.home)
        node = await reached(finder.by_path(home)) if home else None
    folder = None
    for name in rest:
        folder, node = node if node and node.is_folder else None, None
        if folder is not None:
            folder.caller_for(EXECUTE)
            step = await finder.alike(folder.inode, name)
            node = step and folder.below(*step)
            node = node if node and is_shown(node) else None
    return Resource(names, node and call.noted(node), folder, not names and node is None)


async def at_url(call: Call, url: str) -> Resource | None:
    """Like `find`, for an address in a header; None if it is not ours.

    Its host is not compared: a proxy may have changed that of the request.
    """
    try:
        path = urlsplit(url).path
    except ValueError:
        return None
    for top in (call.parts.base + TOP, TOP):
        if f"{path}/".startswith(f"{top}/"):
            return await find(call, unquote(path.removeprefix(top), errors="surrogateescape"))
    return None


async def evaluate_if(call: Call, resource: Resource) -> None:
    """Raise 412 unless one list of the header `If` is true. Note the tokens that it submits."""
    header, at, lists = call.request.headers.get("if", "").strip(), 0, list[tuple[str, str]]()
    while at < len(header):
        found = _LIST.match(header, at)
        if found is None or len(lists) >= LISTS_MAX:
            raise invalid("The header If cannot be read.", "See RFC 4918, section 10.4.")
        lists.append((found[1] or (lists[-1][0] if lists else ""), found[2]))
        at = found.end()
    is_true = not lists
    for url, text in lists:
        conditions = _CONDITION.findall(text)
        call.held += [(call.principal.account.uid, token) for _, token, _ in conditions if token]
        state = await _state(call, await at_url(call, url) if url else resource)
        is_true |= all(((token or tag) in state) != bool(no) for no, token, tag in conditions)
    if not is_true:
        text = "The file has changed, or its lock has ended."
        raise WebError(412, "changed", text, "Open it again.")


async def _state(call: Call, resource: Resource | None) -> list[str]:
    """Return a resource's ETag and the tokens of its locks."""
    if resource is None or not (resource.node or resource.folder):
        return []
    tokens = [lock.token for lock in await call.parts.locks.covering(*resource.place)]
    if resource.node is None:
        return tokens
    etag = etag_of(resource.node.attributes, promotions=call.promotions)
    return [*tokens, etag, f"W/{etag}"]
