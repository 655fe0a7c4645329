"""The page of files, and the scripts and style sheets of all pages.

The address of such a file has a digest of all of them, so browsers may keep it for good.
"""

import hashlib
from functools import cache
from importlib import resources

from dfs.gateway.web.call import Call, Route
from dfs.gateway.web.errors import not_found
from dfs.net.http.connection import Response

PAGE_POLICY = (
    "default-src 'none'; script-src 'self'; style-src 'self'; img-src 'self' blob:; "
    "media-src 'self'; connect-src 'self'; frame-src 'self'; form-action 'self'; "
    "base-uri 'none'; frame-ancestors 'none'"
)
_TYPES = {"css": "text/css", "js": "text/javascript", "svg": "image/svg+xml"}
_FOR_GOOD = "public, max-age=31536000, immutable"


@cache
def _files() -> dict[str, bytes]:
    entries = (resources.files("dfs.gateway.web") / "static").iterdir()
    return {entry.name: entry.read_bytes() for entry in entries if entry.is_file()}


@cache
def _digest() -> str:
    return hashlib.sha256(repr(sorted(_files().items())).encode()).hexdigest()[:16]


def static_url(name: str) -> str:
    """Return the address of a file of dfs/gateway/web/static."""
    return f"/static/{_digest()}/{name}"


async def static(call: Call) -> Response:
    """Another release's digest gets this release's file, which the browser must not keep."""
    name = call.segments["name"]
    media_type = _TYPES.get(name.rpartition(".")[2])
    if media_type is None or name not in _files():
        raise not_found()
    keeping = _FOR_GOOD if call.segments["digest"] == _digest() else "no-store"
    headers = {"Content-Type": f"{media_type}; charset=utf-8", "Cache-Control": keeping}
    return Response(200, headers, _files()[name])


async def document(call: Call) -> Response:
    if call.known is None:
        return Response(303, {"Location": "/login"})
    base = call.parts.base
    page = _files()["index.html"].replace(b"STATIC/", (base + static_url("")).encode())
    page = page.replace(b"BASE/", f"{base}/".encode())
    headers = {"Content-Type": "text/html; charset=utf-8", "Content-Security-Policy": PAGE_POLICY}
    return Response(200, headers, page)


ROUTES = (
    Route("GET", "/", document, is_open=True),
    Route("GET", "/static/{digest}/{name}", static, is_open=True),
)
