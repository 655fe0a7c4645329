"""Thumbnails of pictures, and Markdown and office documents as a tree."""

import stat
from itertools import groupby
from typing import Literal

from msgspec import Struct

from dfs.client import origin
from dfs.files.content import start_of
from dfs.files.user_files import Files
from dfs.gateway.common.rights import Node
from dfs.gateway.web.api.schemas import etag_of
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.previews.markdown import Document, Element
from dfs.gateway.web.previews.thumbnails import PICTURE_MAX_BYTES
from dfs.gateway.workers import extraction
from dfs.gateway.workers.blocks import Block
from dfs.gateway.workers.plain_text import decoded
from dfs.net.http.connection import Response
from dfs.rules.namespace.permissions import READ
from dfs.runtime import Buffer

SIZE, SIZE_MAX = 256, 2048
MARKDOWN_MAX_BYTES = 256 << 10
DOCUMENT_MAX_BYTES = 8 << 20
TEXT_SHOWN_BYTES = 512 << 10
BLOCKS_SHOWN = 2000
_FOR_A_MONTH = "private, max-age=2592000, immutable"


class Draft(Struct, forbid_unknown_fields=True):
    """Markdown that need not be saved yet."""

    text: str


def version_in_url(call: Call, node: Node) -> str:
    """Return the parameter `v`, with which a browser may keep a file's thumbnail."""
    return etag_of(node.attributes, promotions=call.promotions_at(node.inode)).strip('"')


async def thumbnail(call: Call) -> Response:
    return await send_thumbnail(call, await call.node())


async def send_thumbnail(call: Call, node: Node) -> Response:
    """Return the answer with a small picture, as the query's `size` and `v` want it."""
    size, version = call.number("size", SIZE, SIZE_MAX) or 1, version_in_url(call, node)
    files, headers = _reading(call, node, PICTURE_MAX_BYTES), {"ETag": f'"{version}-{size}"'}
    if call.request.query.get("v") == version:
        headers["Cache-Control"] = _FOR_A_MONTH
    if call.request.headers.get("if-none-match") == headers["ETag"]:
        origin.note_read(node.inode)
        return Response(304, headers)
    picture = await call.parts.thumbnails.of(files, node.attributes, size)
    if not picture:
        raise _no_preview("The file is no picture that the server can read.")
    return Response(200, headers | {"Content-Type": "image/webp"}, picture)


async def markdown(call: Call) -> Response:
    node, workers = await call.node(), call.parts.markdown
    files = _reading(call, node, MARKDOWN_MAX_BYTES)
    async with workers.turns:
        return await _tree_of(call, await start_of(files, node.inode, MARKDOWN_MAX_BYTES))


async def draft(call: Call) -> Response:
    data = (await call.json(Draft)).text.encode()
    if len(data) > MARKDOWN_MAX_BYTES:
        text = f"Only texts of up to {MARKDOWN_MAX_BYTES >> 10} KiB have a preview."
        raise WebError(415, "no_preview", text, "You can still edit this one.")
    async with call.parts.markdown.turns:
        return await _tree_of(call, data)


async def _tree_of(call: Call, data: Buffer) -> Response:
    document = await call.parts.markdown.output(data, DOCUMENT_MAX_BYTES)
    if not document:
        raise _no_preview("The text makes too large a document.")
    return Response(200, {"Content-Type": "application/json"}, document)


async def document(call: Call) -> Document:
    node, workers = await call.node(), call.parts.extraction
    if call.request.query.get("as") == "text":
        return await _plain_text(call, node)
    files, blocks = _reading(call, node, extraction.DOCUMENT_MAX_BYTES), list[Block]()
    if format := extraction.format_of(node.name):
        async with workers.turns:
            data = await start_of(files, node.inode, extraction.DOCUMENT_MAX_BYTES)
            output = await workers.output(data, extraction.OUTPUT_MAX_BYTES, format)
        blocks = extraction.blocks_of(output)
    if not blocks:
        raise _no_preview("The server finds no text in this file.")
    nodes = list[Element]()
    for tag, alike in groupby(blocks[:BLOCKS_SHOWN], lambda block: block.tag):
        if tag == "tr":
            rows = [[Element("td", text=text) for text in row.texts] for row in alike]
            nodes.append(Element("table", children=[Element("tr", children=one) for one in rows]))
        else:
            nodes += (
                Element(tag if tag == "h2" else "p", text=" ".join(one.texts)) for one in alike
            )
    more = [Element("p", text="… Download the file for the rest.")] * (len(blocks) > BLOCKS_SHOWN)
    return Document(nodes + more)


async def _plain_text(call: Call, node: Node) -> Document:
    """Return the start of a text in any encoding; no element if the file is no text."""
    files = _reading(call, node, node.attributes.size_bytes)
    async with call.parts.extraction.turns:
        data = bytes(await start_of(files, node.inode, TEXT_SHOWN_BYTES))
        text = decoded(data, is_cut=len(data) < node.attributes.size_bytes)
    return Document([] if text is None or "\0" in text else [Element("pre", text=text)])


def _reading(call: Call, node: Node, most_bytes: int) -> Files:
    files = call.files(node.caller_for(READ))
    if not stat.S_ISREG(node.attributes.mode):
        raise _no_preview("Only files have previews.")
    if node.attributes.size_bytes > most_bytes:
        raise _no_preview(f"The file has more than {most_bytes} bytes.")
    return files


def _no_preview(why: str) -> WebError:
    return WebError(415, "no_preview", why, "Download it instead.")


_FILE, _SMALL = API + "/files/{file_id}", {"size": int, "v": str}
ROUTES = (
    Route("GET", f"{_FILE}/thumbnail", thumbnail, "A small picture", bytes, query=_SMALL),
    Route("GET", f"{_FILE}/markdown", markdown, "Markdown as a tree of elements", Document),
    Route("POST", f"{API}/markdown", draft, "A draft as a tree of elements", Document, Draft),
    Route(
        "GET",
        f"{_FILE}/document",
        document,
        "An office file's text and tables",
        Document,
        query={"as": Literal["text"]},
    ),
)
