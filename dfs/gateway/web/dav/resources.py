"""Finds what a path below /dav/ names, and evaluates the header `If`.

The top is the principal's home, or the folder of a token. `SHARED` in it has the team folders and
what others share. It hides a real entry of that name. Only files and folders exist here.
"""

import errno
import os
import re
import stat
from dataclasses import dataclass
from urllib.parse import quote, unquote, urlsplit

from dfs.errors import os_failure
from dfs.gateway.common.ancestors import Ancestry
from dfs.gateway.common.rights import Node, check_name, spellings
from dfs.gateway.web.api.schemas import etag_of
from dfs.gateway.web.call import Call, bytes_of
from dfs.gateway.web.errors import RETRY, WebError, invalid, not_found
from dfs.gateway.web.sharing.share_rights import reached
from dfs.layout import PATH_MAX_BYTES
from dfs.rules.namespace.permissions import EXECUTE

TOP, SHARED = "/dav", b"Shared with me"
STAGING = b".webdav-saves"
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
    is_in_shared: bool = False  # it is a name directly in `SHARED`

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
    """Return the team folders and shares in `SHARED`."""
    return (await shared_or_away(call))[0]


async def shared_or_away(call: Call) -> tuple[dict[bytes, Node], list[Resource]]:
    """Also returns the names of those whose shards are away, which must not look removed."""
    names, uid = call.parts.shared_names, call.principal.account.uid
    received, kinds = await call.parts.received_or_away(call.principal)
    nodes = await names.of(uid, received)
    reserved = await names.reserved_for(uid, kinds) if kinds else ()
    folders = {one.name: any(map(kinds.get, one.keys)) for one in reserved if one.name not in nodes}
    return nodes, [Resource((SHARED, name), is_virtual=kind) for name, kind in folders.items()]


async def home_of(call: Call) -> Node | None:
    home = bytes_of(call.principal.account.home)
    return await reached(call.finder.by_path(home)) if home and not call.principal.top else None


async def staging_of(call: Call) -> Node | None:
    """Return the folder that has the temporary files of `SHARED` (`single_shares`), if any."""
    home = await home_of(call)
    found = await call.finder.child(home, STAGING) if home and home.right_to(EXECUTE) else None
    return found if found and found.is_folder else None


async def _in_shared(call: Call, name: bytes) -> Resource:
    names, (tops, away) = (SHARED, name), await shared_or_away(call)
    for spelling in spellings(name):
        if spelling in tops:
            return Resource(names, call.noted(tops[spelling]), is_in_shared=True)
    if any(one.names[1] in spellings(name) for one in away):
        text = "The servers that have it do not answer just now."
        raise WebError(503, "unavailable", text, "Try again in a moment.", headers=RETRY)
    staging = await staging_of(call)
    temporary = None if staging is None else await call.finder.child(staging, name)
    if temporary is None or not stat.S_ISREG(temporary.attributes.mode):
        return Resource(names, is_in_shared=True)
    return Resource(names, call.noted(temporary), staging, is_in_shared=True)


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
        top = await _in_shared(call, names[1])
        if len(names) == 2:
            return top
        node, rest = top.node, names[2:]
    else:
        node = await home_of(call)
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
    etag = etag_of(resource.node.attributes, promotions=call.promotions_at(resource.node.inode))
    return [*tokens, etag, f"W/{etag}"]
