"""PROPFIND and PROPPATCH.

All dead properties of a file are one extended attribute, `DEAD`: a `DAV:prop` element in UTF-8. So
they change atomically, and a listing brings them along. Mounts can write it, so it is parsed like
a request, and ignored if that fails.
"""

import errno
from collections.abc import AsyncGenerator, Callable
from contextlib import suppress
from dataclasses import dataclass
from email.utils import formatdate, parsedate_to_datetime
from xml.etree.ElementTree import Element

import trio

from dfs.daemon import memory_budget
from dfs.errors import ignoring, os_failure
from dfs.files.documents import ATTEMPTS
from dfs.files.user_files import attribute_of, listed
from dfs.gateway.common.ancestors import Ancestry
from dfs.gateway.common.media_types import type_of
from dfs.gateway.common.rights import Node
from dfs.gateway.web.api.schemas import etag_of, text_of, time_of
from dfs.gateway.web.call import Call
from dfs.gateway.web.dav import documents, locking
from dfs.gateway.web.dav.documents import DAV, tagged
from dfs.gateway.web.dav.resources import (
    SHARED,
    Resource,
    is_shown,
    shared_or_away,
    staging_of,
)
from dfs.gateway.web.errors import WebError, invalid, not_found
from dfs.gateway.web.folders import must_be_folder
from dfs.gateway.web.name_locks import Lock
from dfs.gateway.web.saving import nanoseconds
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes, SetXattr
from dfs.net.http.connection import Response
from dfs.rules.namespace.permissions import EXECUTE, READ, WRITE

DEAD, DEAD_MAX_BYTES = b"user.dav.properties", 16 << 10
WINDOWS_TIME = "{urn:schemas-microsoft-com:}Win32LastModifiedTime"
AVAILABLE, USED = DAV + "quota-available-bytes", DAV + "quota-used-bytes"
PIECE_LETTERS, PAGE = 64 << 10, 250


def _dead(stored: bytes | None) -> dict[str, Element]:
    with suppress(WebError):
        found = documents.parsed(stored, "prop") if stored else Element("")
        return {one.tag: one for one in found if not one.tag.startswith(DAV)}
    return {}


@dataclass
class _Describer:
    """Answers one PROPFIND. `wanted` is None for all properties."""

    call: Call
    wanted: list[str] | None
    only_names: bool
    covering: Callable[[Ancestry, bytes], list[tuple[int, Lock]]]

    async def response(self, resource: Resource, stored: bytes | None) -> str:
        node, live = resource.node, await self._live(resource)
        wants_space = {AVAILABLE, USED} & {*(self.wanted or ())}
        if node is not None and node.is_folder and not node.is_away and wants_space:
            space = await self.call.parts.client.stat_fs(node.inode)
            free, total = space.available_bytes, space.total_bytes
            live |= {AVAILABLE: str(free), USED: str(max(0, total - free))}
        dead = _dead(stored) if stored and node and node.right_to(READ) else {}
        found, missing = list[str](), list[str]()
        for name in (*live, *dead) if self.wanted is None else self.wanted:
            if self.only_names:
                found.append(tagged(name))
            elif name in live:
                found.append(tagged(name, live[name]))
            elif name in dead:
                found.append(documents.written(dead[name]))
            else:
                missing.append(tagged(name))
        return documents.response(resource.href(self.call.parts.base), {200: found, 404: missing})

    async def _live(self, resource: Resource) -> dict[str, str]:
        call, node = self.call, resource.node
        mtime_ns = node.attributes.mtime_ns if node else call.began_ns
        live = {
            "resourcetype": "<D:collection/>" * resource.is_folder,
            "displayname": documents.text(text_of(resource.names[-1])) if resource.names else "",
            "getlastmodified": formatdate(max(0, mtime_ns // 10**9), usegmt=True),
        }
        if node is not None:
            found = self.covering(node.ancestry[:-1], node.name)
            locks = [(up, lock) for up, lock in found if await call.parts.locks.is_in_force(lock)]
            live |= {
                "creationdate": f"{time_of(node.attributes.btime_ns):%Y-%m-%dT%H:%M:%SZ}",
                "getetag": etag_of(node.attributes, promotions=call.promotions_at(node.inode)),
                "supportedlock": locking.SUPPORTED,
                "lockdiscovery": "".join(
                    locking.described(call, resource, lock, up) for up, lock in locks
                ),
            }
        if node is not None and not node.is_folder:
            live["getcontentlength"] = str(node.attributes.size_bytes)
            live["getcontenttype"] = type_of(node.name)
        return {DAV + name: value for name, value in live.items()}

    async def pieces(self, first: str, resource: Resource) -> AsyncGenerator[bytes]:
        """Yield the answer for a folder. Only a page of its entries is held at a time."""
        parts, letters = [documents.opening("multistatus"), first], 0
        async for entry, stored in _entries(self.call, resource):
            parts.append(await self.response(entry, stored))
            if (letters := letters + len(parts[-1])) > PIECE_LETTERS:
                yield "".join(parts).encode()
                parts, letters = [], 0
                await trio.lowlevel.checkpoint()
        yield "".join((*parts, "</D:multistatus>\n")).encode()


async def _stored(call: Call, node: Node | None) -> bytes | None:
    return await attribute_of(call.parts.client, node.inode, DEAD, ROOT) if node else None


async def _entries(call: Call, resource: Resource) -> AsyncGenerator[tuple[Resource, bytes | None]]:
    folder, has_shared = resource.node, not resource.names and not call.principal.top
    if has_shared and any(await shared_or_away(call)):
        yield Resource((SHARED,), is_virtual=True), None
    if folder is None:
        tops, away = await shared_or_away(call) if resource.names else ({}, [])
        for name, top in tops.items():
            yield Resource((SHARED, name), top), await _stored(call, top)
        for unreachable in away:
            yield unreachable, None
        folder = await staging_of(call) if resource.names else None
    if folder is None:
        return
    async for one in listed(call.parts.client, folder.inode, page=PAGE, xattr=DEAD, stand_ins=True):
        node = folder.below(one.name, one.attributes)
        if node is not None and is_shown(node) and not (has_shared and one.name == SHARED):
            yield Resource((*resource.names, one.name), node, folder), one.xattr


async def find(call: Call, resource: Resource) -> Response:
    body, depth = (
        await call.data(documents.MAX_BYTES),
        call.request.headers.get("depth", "infinity"),
    )
    asked = documents.parsed(body, "propfind") if body else Element("")
    if not resource.exists:
        raise not_found()
    if depth not in ("0", "1") and resource.is_folder:
        error = documents.whole("error", "<D:propfind-finite-depth/>")
        return Response(403, dict(documents.TYPE), error)
    named, only_names = asked.find(DAV + "prop"), asked.find(DAV + "propname") is not None
    wanted = None if named is None or only_names else [one.tag for one in named]
    memory_budget.take(4 * (PIECE_LETTERS + sum(map(len, wanted or ()))))
    describer = _Describer(call, wanted, only_names, await call.parts.locks.view())
    first = await describer.response(resource, await _stored(call, resource.node))
    if depth == "0" or not resource.is_folder:
        return Response(207, dict(documents.TYPE), documents.whole("multistatus", first))
    if resource.node is not None:
        must_be_folder(resource.node).caller_for(READ | EXECUTE)
    return Response(207, dict(documents.TYPE), pieces=describer.pieces(first, resource))


async def patch(call: Call, resource: Resource) -> Response:
    update = documents.parsed(await call.data(documents.MAX_BYTES), "propertyupdate")
    node = resource.file()
    files = call.files(node.caller_for(WRITE))
    await call.parts.locks.require_free(*resource.place, call.held)
    steps = [
        (step.tag == DAV + "set", one)
        for step in update
        if step.tag in (DAV + "set", DAV + "remove")
        for one in step.iterfind(f"{DAV}prop/*")
    ]
    if not steps:
        raise invalid("The request changes no property.", "See RFC 4918, section 9.2.")
    names = dict.fromkeys(one.tag for _, one in steps)
    refused = [tagged(name) for name in names if name.startswith(DAV)]
    others = [tagged(name) for name in names if not name.startswith(DAV)]
    by_status = {403: refused, 424: others}
    if not refused:
        by_status = {200 if await _store(call, node, steps) else 507: others}
    for is_set, one in steps if 200 in by_status else ():
        with suppress(ValueError, OverflowError):
            if is_set and one.tag == WINDOWS_TIME:
                time_ns = nanoseconds(parsedate_to_datetime(one.text or ""))
                await files.perform(SetAttributes(node.inode, ROOT, mtime_ns=time_ns))
    await files.commit()
    xml = documents.response(resource.href(call.parts.base), by_status)
    return Response(207, dict(documents.TYPE), documents.whole("multistatus", xml))


async def _store(call: Call, node: Node, steps: list[tuple[bool, Element]]) -> bool:
    """Returns False if the properties would be too long."""
    files = call.files(node.caller_for(WRITE))
    for _ in range(ATTEMPTS):
        dead = _dead(old := await _stored(call, node))
        for is_set, one in steps:
            dead.pop(one.tag, None)
            dead |= {one.tag: one} if is_set else {}
        new = documents.whole("prop", "".join(map(documents.written, dead.values())))
        if len(new) > DEAD_MAX_BYTES or len(_dead(new)) != len(dead):
            return False
        with ignoring(errno.ESTALE):
            await files.perform(SetXattr(node.inode, DEAD, new, 0, files.caller, old or b""))
            return True
    raise os_failure(errno.EBUSY)
