"""Sends a user's file, with headers that keep its scripts from running in the gateway's origin."""

import re
import stat
from email.utils import formatdate
from functools import partial
from urllib.parse import quote

from dfs.client import OpenFile
from dfs.files.content import Version
from dfs.files.user_files import Files
from dfs.gateway.common.media_types import type_of
from dfs.gateway.web.api.schemas import etag_of, text_of
from dfs.gateway.web.call import Call
from dfs.gateway.web.conditions import Conditions, range_of
from dfs.gateway.web.errors import WebError
from dfs.gateway.workers.plain_text import charset_of
from dfs.messages.common import Attributes, Credentials
from dfs.net.http.connection import Response

FILE_POLICY = "default-src 'none'; style-src 'unsafe-inline'; sandbox"
# The browser's own player fetches the file again, which a page without an origin may not.
MEDIA_POLICY = f"media-src 'self'; {FILE_POLICY} allow-same-origin"
PDF_POLICY = "frame-ancestors 'self'"  # with `sandbox` Chromium shows no PDF
PDF, TEXT, BYTES = "application/pdf", "text/plain; charset=utf-8", "application/octet-stream"
SNIFFED_BYTES = 64 << 10  # of a text that the browser shows, to find its encoding

_SHOWN = re.compile(r"image/(png|jpeg|gif|webp|avif|bmp|svg\+xml)|(audio|video)/[\w.-]+|" + PDF)
_TEXTS = re.compile(r"text/.*|message/.*|application/(.*\+)?(json|xml|javascript|x-sh|x-tex)")
_NOT_PLAIN = re.compile(r"[^A-Za-z0-9 ._()+,=@-]")
# Control characters, and those that reverse the direction of text and so disguise an ending.
UNPRINTABLE = re.compile(r"[\x00-\x1f\x7f-\x9f\u202a-\u202e\u2066-\u2069]")


async def send_file(call: Call, inode: int, name: bytes, caller: Credentials) -> Response:
    """Return the answer with a file's bytes, as the request's headers and `?inline` want them.

    The handler has made sure that the principal reaches the file. Raises EACCES and EncryptedError.
    """
    files = call.files(caller)
    if not stat.S_ISREG((await files.attributes(inode)).mode):
        raise WebError(409, "not_file", "That is no regular file.", "Name a file.")
    return await send_open(call, files, await files.open(inode), name)


async def send_open(call: Call, files: Files, file: OpenFile, name: bytes) -> Response:
    """Like `send_file`, for a file that is open. The answer closes it."""

    def span(found: Attributes) -> tuple[int, int]:
        wanted = _head(call, found, name)[1:]
        return (0, 0) if call.request.method == "HEAD" else wanted

    version = await Version.of(files, file, span)
    try:
        response, start, stop = _head(call, version.attributes, name)
        if "inline" in call.request.query and response.headers["Content-Type"] == TEXT:
            response.headers["Content-Type"] = await _text_type(call, version)
    except BaseException:
        await version.close()
        raise
    response.pieces, response.length_bytes = version.content(start, stop), stop - start
    return response


async def _text_type(call: Call, version: Version) -> str:
    beginning = bytes(await version.file.read(0, SNIFFED_BYTES))
    guess = partial(charset_of, beginning)
    return f"text/plain; charset={await call.parts.env.run_blocking(guess, 'charset')}"


def _head(call: Call, file: Attributes, name: bytes) -> tuple[Response, int, int]:
    request, promotions = call.request, call.promotions_at(file.inode)
    headers = headers_for(name, inline="inline" in request.query)
    headers["ETag"], headers["Accept-Ranges"] = etag_of(file, promotions=promotions), "bytes"
    headers["Last-Modified"] = formatdate(max(0, file.mtime_ns // 10**9), usegmt=True)
    conditions = Conditions.of(request.headers, promotions)
    conditions.check_match(file)
    if conditions.is_known(file):
        return Response(304, headers), 0, 0
    wanted = range_of(request.headers, file, promotions)
    if wanted is None:
        return Response(200, headers), 0, file.size_bytes
    headers["Content-Range"] = f"bytes {wanted[0]}-{wanted[1] - 1}/{file.size_bytes}"
    return Response(206, headers), *wanted


def headers_for(name: bytes, *, inline: bool = False) -> dict[str, str]:
    """Return type, disposition and policy for a user's file of that name."""
    kind = _served_as(type_of(name))
    inline = inline and (kind == TEXT or _SHOWN.fullmatch(kind) is not None)
    text = UNPRINTABLE.sub("_", text_of(name))
    names = f"filename=\"{_NOT_PLAIN.sub('_', text)}\"; filename*=UTF-8''{quote(text, safe='')}"
    return {
        "Content-Type": kind,
        "Content-Disposition": f"{'inline' if inline else 'attachment'}; {names}",
        "Content-Security-Policy": _policy(kind) if inline else FILE_POLICY,
    }


def _policy(kind: str) -> str:
    if kind.startswith(("audio/", "video/")):
        return MEDIA_POLICY
    return PDF_POLICY if kind == PDF else FILE_POLICY


def _served_as(kind: str) -> str:
    """No file has the type of a script or a style sheet: our pages would accept it as theirs."""
    if _SHOWN.fullmatch(kind) or kind == "application/zip":
        return kind
    return TEXT if _TEXTS.fullmatch(kind) else BYTES
