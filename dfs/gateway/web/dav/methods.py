"""The routes of WebDAV, and the methods that read and change files."""

import errno
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack
from functools import partial

from dfs.errors import os_failure
from dfs.files.user_files import CHANGE
from dfs.gateway.common.rights import Node
from dfs.gateway.web.api.schemas import etag_of
from dfs.gateway.web.api.shares import replace_file
from dfs.gateway.web.call import Call, Route
from dfs.gateway.web.conditions import Conditions, SaveOptions
from dfs.gateway.web.dav import locking, properties, resources, safe_saves, single_shares
from dfs.gateway.web.dav.resources import TOP, Resource
from dfs.gateway.web.download import TEXT, send_file
from dfs.gateway.web.errors import WebError, invalid
from dfs.gateway.web.jobs.job_steps import Work
from dfs.gateway.web.name_locks import LASTS_S
from dfs.gateway.web.saving import Destination
from dfs.gateway.web.sharing.shared_file_replacement import GAP_S
from dfs.net.http.connection import PIECE_BYTES, Body, Response, number_in
from dfs.rules.namespace.permissions import READ
from dfs.runtime import Buffer

Method = Callable[[Call, Resource], Awaitable[Response]]


def _not_for_this(text: str) -> WebError:
    allow = {"Allow": ", ".join(name for name in ALLOWED if name not in ("PUT", "MKCOL"))}
    return WebError(405, "method", text, "Choose another name.", headers=allow)


async def get(call: Call, resource: Resource) -> Response:
    if resource.is_folder:
        text = b"This is a WebDAV folder. Open it with a file manager or another WebDAV client.\n"
        return Response(200, {"Content-Type": TEXT}, text)
    node = resource.file()
    return await send_file(call, node.inode, node.name, node.caller_for(READ))


class _Expected:
    """A body whose length Finder has announced. Some proxies pass on none of it."""

    def __init__(self, body: Body, length_bytes: int) -> None:
        self._body, self._left, self.length_bytes = body, length_bytes, body.length_bytes

    async def read(self, most_bytes: int = PIECE_BYTES) -> Buffer:
        self._left -= len(piece := await self._body.read(most_bytes))
        if self._left and not len(piece):
            text = "The body has another length than X-Expected-Entity-Length says."
            raise invalid(text, "Send it again, and check the proxy.")
        return piece


class _Then:
    """A body at whose end something is done."""

    def __init__(self, body: Body, then: Callable[[], Awaitable[None]]) -> None:
        self._body, self._then, self.length_bytes = body, [then], body.length_bytes

    async def read(self, most_bytes: int = PIECE_BYTES) -> Buffer:
        piece = await self._body.read(most_bytes)
        if not len(piece) and self._then:
            await self._then.pop()()
        return piece


async def put(call: Call, resource: Resource) -> Response:
    headers, body, old = call.request.headers, call.request.body, resource.node
    if resource.is_folder:
        raise _not_for_this("That is a folder.")
    if "content-range" in headers:
        raise invalid("A PUT takes a whole file.", "Send all of it.")
    if (expected := number_in(headers.get("x-expected-entity-length", ""))) is not None:
        body = _Expected(body, expected)
    seconds = number_in(headers.get("x-oc-mtime", "").partition(".")[0])
    time_ns = None if seconds is None or seconds >= 2**33 else seconds * 10**9
    promotions = call.promotions_at((old or resource.parent()).inode)
    conditions = Conditions.of(headers, promotions)
    if old is not None and conditions == Conditions() and "[" in headers.get("if", ""):
        etag = etag_of(old.attributes, promotions=promotions)  # must hold to the end
        conditions = Conditions(etag, promotions=promotions)
    may_be_save = old is None and await safe_saves.was_vacated(
        call, resource.parent(), resource.names[-1]
    )
    if may_be_save:
        conditions.check(None)
        conditions = Conditions()  # the former file is put back, and would fail them
    options = SaveOptions(resource.place[1], "replace", time_ns, conditions)
    if old is not None and resource.folder is None:
        new = await replace_file(call, old, options, body)
    else:
        to = Destination.of(call, resource.parent(), options)
        async with AsyncExitStack() as undo:
            if may_be_save:
                body = _Then(body, partial(_follow_former, call, resource, None, undo))
            new, _ = await to.save(body)
    if old is not None:
        await safe_saves.drop_placeholder(call, old)
    answer = {"ETag": etag_of(call.noted(new).attributes, promotions=promotions)}
    accepted = {} if time_ns is None else {"X-OC-MTime": "accepted"}
    return Response(204 if old else 201, answer | accepted)


async def _follow_former(call: Call, to: Resource, new: Node | None, undo: AsyncExitStack) -> None:
    """Prepare a name that the principal has just moved a file away from for its new version."""
    if await safe_saves.reinstate(call, to.parent(), to.names[-1], new, undo):
        await locking.set_end(call, to, LASTS_S)


async def make_folder(call: Call, resource: Resource) -> Response:
    if len(await call.request.body.read(1)):
        raise WebError(415, "invalid", "MKCOL takes no body.", "Leave it out.")
    if resource.exists:
        raise _not_for_this("That name exists already.")
    folder, name = resource.parent(), resource.names[-1]
    files = call.files(folder.caller_for(CHANGE))
    await call.require_free(folder, name, comes_or_goes=True)
    made = await files.make_directory(folder.inode, name)
    await files.commit()
    call.note(str(made.inode), name)
    return Response(201)


async def delete(call: Call, resource: Resource) -> Response:
    node = resource.file()
    conditions = call.conditions_at(node.inode)
    conditions.check(node.attributes)
    if single_shares.is_single_share(resource):
        await single_shares.pretend_deletion(call, node)
        return Response(204)
    folder = resource.parent()
    node.remover()
    await call.require_removable(node)
    if resource.is_in_shared:
        await single_shares.discard(call, folder, node)
    else:
        await safe_saves.before_deletion(call, folder, node)
        with Work(call) as work:
            await work.delete(node, unchanged=conditions.is_of_version and not node.is_folder)
    await locking.set_end(call, resource, 0)
    return Response(204)


async def _destination(call: Call, source: Node) -> Resource:
    headers = call.request.headers
    call.conditions_at(source.inode).check(source.attributes)
    if "destination" not in headers:
        raise invalid("The header Destination is missing.", "Say where it is to go.")
    to = await resources.at_url(call, headers["destination"])
    if to is None:
        raise WebError(502, "invalid", "The destination is not below /dav/.", "Choose another one.")
    if not source.is_folder:
        to = await single_shares.staged(call, to)
    folder = to.file() if single_shares.is_single_share(to) else to.parent()
    must_be_free = headers.get("overwrite", "T").upper() == "F"
    if to.node is not None and must_be_free and not await single_shares.seems_free(call, to):
        raise WebError(412, "exists", "That name exists already.", "Choose another one.")
    is_inside = any(step.attributes.inode == source.inode for step in folder.ancestry)
    if is_inside or any(
        to.node and step.attributes.inode == to.node.inode for step in source.ancestry
    ):
        raise os_failure(errno.EACCES)
    return to


async def _clear_unlike(work: Work, source: Node, to: Resource) -> None:
    """`Work` replaces a file only by a file, and a folder by a folder."""
    if to.node is not None and to.node.is_folder != source.is_folder:
        await work.delete(to.node)


async def copy(call: Call, resource: Resource) -> Response:
    source = resource.file()
    to = await _destination(call, source)
    to.parent()
    source.caller_for(READ)
    with Work(call, "replace") as work:
        if source.is_folder and call.request.headers.get("depth") == "0":
            if to.node is not None:
                await work.delete(to.node)
            await make_folder(call, Resource(to.names, None, to.folder))
        else:
            await _clear_unlike(work, source, to)
            await work.copy(source, to.parent(), to.names[-1])
    if to.is_in_shared and single_shares.is_single_share(resource):
        await single_shares.note_backup(call, source, to)
    return Response(204 if to.node else 201)


async def move(call: Call, resource: Resource) -> Response:
    to = await _destination(call, resource.file())
    if single_shares.is_single_share(to):
        await single_shares.save(call, resource, to.file())
    elif single_shares.is_single_share(resource):
        await single_shares.back_up(call, resource.file(), to)
    elif to.is_in_shared and not resource.is_in_shared:
        raise os_failure(errno.EACCES)  # deleting it there would bypass the trash
    else:
        await _move(call, resource, to)
    return Response(204 if to.node else 201)


async def _move(call: Call, resource: Resource, to: Resource) -> None:
    source, above = resource.file(), resource.parent()
    folder, name = to.parent(), to.names[-1]
    source.remover()
    folder.caller_for(CHANGE)
    await call.require_removable(source)
    await call.require_free(folder, to.place[1], comes_or_goes=to.node is None)
    async with AsyncExitStack() as undo:
        if to.node is None and not source.is_folder:
            await _follow_former(call, to, source, undo)
        old = await call.finder.alike(folder.inode, name)
        is_save = old is not None and await safe_saves.pass_identity(
            call, source, folder, old, undo
        )
        if old is not None and is_save:
            await safe_saves.take_over(call, source, folder, old.attributes)
            source = await call.finder.child(above, source.name) or source
        with Work(call, "replace" if old else "fail") as work:
            await _clear_unlike(work, source, to)
            await work.move(source, folder, name, keeps_permissions=is_save)
    if not source.is_folder:
        await safe_saves.note_vacated(call, above, source)
    await locking.set_end(call, resource, GAP_S)  # a new version may be on its way


async def options(_call: Call) -> Response:
    """Windows also asks the server's top, and before it has a password."""
    return Response(200, {"DAV": "1, 2", "Allow": ", ".join(ALLOWED), "MS-Author-Via": "DAV"})


async def _answer(method: Method, call: Call) -> Response:
    if call.known is None:
        help = "Give your name, and as the password a token from your account page."
        challenge = {"WWW-Authenticate": 'Basic realm="dfs", charset="UTF-8"'}
        raise WebError(401, "unauthenticated", "You are not logged in.", help, headers=challenge)
    resource = await resources.find(call, call.segments.get("path", ""))
    await resources.evaluate_if(call, resource)
    if method in (put, locking.lock):
        resource = await single_shares.staged(call, resource)
    return await method(call, resource)


METHODS: dict[str, Method] = {
    "GET": get,
    "PUT": put,
    "DELETE": delete,
    "MKCOL": make_folder,
    "COPY": copy,
    "MOVE": move,
    "PROPFIND": properties.find,
    "PROPPATCH": properties.patch,
    "LOCK": locking.lock,
    "UNLOCK": locking.unlock,
}
ALLOWED = ("OPTIONS", "HEAD", *METHODS)
_PATHS = (TOP, TOP + "/{path*}")
ROUTES = (
    *(Route("OPTIONS", path, options, is_open=True) for path in ("/", *_PATHS)),
    *(
        Route(name, path, partial(_answer, method), is_open=True)
        for path in _PATHS
        for name, method in METHODS.items()
    ),
)
