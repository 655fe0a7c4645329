"""Thumbnails of pictures, and Markdown as a tree."""

from __future__ import annotations

import stat

from dfs.files.user_files import Files
from dfs.gateway.common.rights import Node
from dfs.gateway.web.api.schemas import etag_of
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.markdown import COMMAND, Document
from dfs.gateway.web.thumbnails import PICTURE_MAX_BYTES, output_of, start_of
from dfs.http.connection import Response
from dfs.namespace.permissions import READ

SIZE, SIZE_MAX = 256, 2048
MARKDOWN_MAX_BYTES = 256 << 10
DOCUMENT_MAX_BYTES = 8 << 20


async def thumbnail(call: Call) -> Response:
    node, size = await call.node(), call.number("size", SIZE, SIZE_MAX) or 1
    files = _reading(call, node, PICTURE_MAX_BYTES)
    headers = {"ETag": f'{etag_of(node.attributes, promotions=call.promotions)[:-1]}-{size}"'}
    if call.request.headers.get("if-none-match") == headers["ETag"]:
        return Response(304, headers)
    picture = await call.parts.thumbnails.of(files, node.attributes, size)
    if not picture:
        raise _no_preview("The file is no picture that the server can read.")
    return Response(200, headers | {"Content-Type": "image/webp"}, picture)


async def markdown(call: Call) -> Response:
    node = await call.node()
    files = _reading(call, node, MARKDOWN_MAX_BYTES)
    async with call.parts.parsing:
        data = await start_of(files, node.inode, MARKDOWN_MAX_BYTES)
        document = await output_of(call.parts.env, COMMAND, data, DOCUMENT_MAX_BYTES)
    if not document:
        raise _no_preview("The text makes too large a document.")
    return Response(200, {"Content-Type": "application/json"}, document)


def _reading(call: Call, node: Node, most_bytes: int) -> Files:
    files = call.files(node.caller_for(READ))
    if not stat.S_ISREG(node.attributes.mode):
        raise _no_preview("Only files have previews.")
    if node.attributes.size_bytes > most_bytes:
        raise _no_preview(f"The file has more than {most_bytes} bytes.")
    return files


def _no_preview(why: str) -> WebError:
    return WebError(415, "no_preview", why, "Download it instead.")


_FILE = API + "/files/{file_id}"
ROUTES = (
    Route("GET", f"{_FILE}/thumbnail", thumbnail, "A small picture", bytes, query={"size": int}),
    Route("GET", f"{_FILE}/markdown", markdown, "Markdown as a tree of elements", Document),
)
