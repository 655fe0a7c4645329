"""LOCK and UNLOCK, and locks as XML. `dfs.gateway.web.name_locks` keeps and enforces them."""

import errno
import re
from contextlib import AsyncExitStack
from functools import partial
from uuid import UUID

from msgspec.structs import replace

from dfs.errors import ignoring
from dfs.files.user_files import CHANGE
from dfs.gateway.web.call import Call
from dfs.gateway.web.dav import documents, safe_saves
from dfs.gateway.web.dav.documents import DAV
from dfs.gateway.web.dav.resources import Resource, find
from dfs.gateway.web.errors import WebError, invalid
from dfs.gateway.web.name_locks import LASTS_S, Lock, Locks
from dfs.messages.operations import Create
from dfs.net.http.connection import Response
from dfs.rules.namespace.permissions import WRITE

OWNER_MAX = 1000  # characters of XML
SUPPORTED = "".join(
    f"<D:lockentry><D:lockscope><D:{scope}/></D:lockscope>"
    "<D:locktype><D:write/></D:locktype></D:lockentry>"
    for scope in ("exclusive", "shared")
)


def described(call: Call, resource: Resource, lock: Lock, levels_up: int = 0) -> str:
    """Return a lock as XML. Its token is of no use to another person."""
    left_s = max(0, round((lock.ends_ns - call.began_ns) / 1e9))
    return (
        "<D:activelock><D:locktype><D:write/></D:locktype>"
        f"<D:lockscope><D:{'exclusive' if lock.is_exclusive else 'shared'}/></D:lockscope>"
        f"<D:depth>{'infinity' if lock.is_deep else 0}</D:depth>{lock.owner}"
        f"<D:timeout>Second-{left_s}</D:timeout>"
        f"<D:locktoken><D:href>{lock.token}</D:href></D:locktoken>"
        f"<D:lockroot><D:href>{resource.href(call.parts.base, levels_up)}</D:href></D:lockroot>"
        "</D:activelock>"
    )


def _answer(status: int, xml: str, **headers: str) -> Response:
    body = documents.whole("prop", documents.tagged(DAV + "lockdiscovery", xml))
    return Response(status, documents.TYPE | headers, body)


def _ends_ns(call: Call) -> int:
    wanted = re.match(r"\s*second-(\d{1,10})", call.request.headers.get("timeout", "").lower())
    return call.began_ns + max(1, min(int(wanted[1]) if wanted else LASTS_S, LASTS_S)) * 10**9


async def lock(call: Call, resource: Resource) -> Response:
    node, body = resource.node, await call.data(documents.MAX_BYTES)
    if node is None:
        caller = resource.parent().caller_for(CHANGE)
    else:
        caller = node.caller_for(CHANGE if node.is_folder else WRITE)
    if not body:
        return await _renew(call, resource)
    info, depth = documents.parsed(body, "lockinfo"), call.request.headers.get("depth", "infinity")
    owner = "".join(map(documents.written, info.findall(DAV + "owner")))
    if depth not in ("0", "infinity") or len(owner) > OWNER_MAX:
        raise invalid("The lock's depth or owner is not possible.", "See RFC 4918, section 9.10.")
    (above, name), locks = resource.place, call.parts.locks
    new = Lock(
        f"opaquelocktoken:{UUID(bytes=call.parts.env.random.token(16), version=4)}",
        call.principal.account.uid,
        replace(caller, actor=None),
        above[-1].attributes.inode if above else 0,
        _ends_ns(call),
        info.find(f"{DAV}lockscope/{DAV}shared") is None,
        depth != "0",
        owner,
        name=name,
        access_token=call.principal.token,
    )
    if node is None:  # it is reserved by an empty file
        await call.require_free(resource.parent(), name, comes_or_goes=True)
        files = call.files(caller)
        async with AsyncExitStack() as undo:
            if await safe_saves.reinstate(call, resource.parent(), name, None, undo):
                undo.pop_all()  # the former file reserves the name for its new version
            with ignoring(errno.EEXIST):
                await files.perform(Create(new.folder, name, 0o666, True, caller, files.umask))
        resource = await find(call, call.segments["path"])
    await locks.take(above, name, new, node.inode if node and node.is_folder and new.is_deep else 0)
    token = {"Lock-Token": f"<{new.token}>"}
    return _answer(200 if node else 201, described(call, resource, new), **token)


def _renewed(token: str, ends_ns: int, locks: Locks) -> Locks:
    return tuple(replace(one, ends_ns=ends_ns) if one.token == token else one for one in locks)


async def _change(call: Call, resource: Resource, up: int, token: str, ends_ns: int) -> None:
    above, name = resource.place
    place = (above[:-up], above[-up].name) if up else (above, name)
    renewed = partial(_renewed, token, ends_ns)
    await call.parts.locks.change(
        *place, lambda old: tuple(one for one in renewed(old) if one.ends_ns)
    )


async def _renew(call: Call, resource: Resource) -> Response:
    for up, one in (await call.parts.locks.view())(*resource.place):
        if (one.uid, one.token) in call.held:
            await _change(call, resource, up, one.token, ends_ns := _ends_ns(call))
            return _answer(200, described(call, resource, replace(one, ends_ns=ends_ns), up))
    raise WebError(412, "changed", "The lock has ended, or is not yours.", "Lock it anew.")


async def unlock(call: Call, resource: Resource) -> Response:
    token = call.request.headers.get("lock-token", "").strip().strip("<>")
    if not token:
        raise invalid("The header Lock-Token is missing.", "Name the lock.")
    for up, one in (await call.parts.locks.view())(*resource.place):
        if one.token == token:
            if one.uid != call.principal.account.uid or not call.principal.may_change:
                raise WebError(403, "forbidden", "That lock is not yours.", "Wait until it ends.")
            await _change(call, resource, up, token, 0)
            return Response(204)
    raise WebError(409, "not_found", "It has no such lock.", "It may have ended.")


async def set_end(call: Call, resource: Resource, after_s: float) -> None:
    """Let the locks on a name end after that time."""
    ends_ns = call.began_ns + int(after_s * 1e9)

    def ending(old: Locks) -> Locks:
        return tuple(replace(one, ends_ns=ends_ns) for one in old if after_s)

    await call.parts.locks.change(*resource.place, ending)
