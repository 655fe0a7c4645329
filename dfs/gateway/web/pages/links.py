"""Public links: `/s/TOKEN`, and paths below it. The principal's own login plays no part.

Whatever is not there for the link gets the same page. A link with a password needs its cookie: a
time of ending, signed with the token and the password's hash. Only the gateways know both.
"""

import errno
import hmac
import re
import stat
from typing import NamedTuple
from urllib.parse import quote

from dfs.client import origin
from dfs.errors import Failure, os_failure
from dfs.files.encrypted import EncryptedError
from dfs.files.user_files import is_errno
from dfs.gateway.accounts.link_terms import ExhaustedError
from dfs.gateway.accounts.shares import Share
from dfs.gateway.common.encrypted_folders import EncryptedFolders
from dfs.gateway.common.rights import Node
from dfs.gateway.web import authentication, folders
from dfs.gateway.web.api import previews
from dfs.gateway.web.api.schemas import text_of, time_of
from dfs.gateway.web.call import Call, Route, bytes_of
from dfs.gateway.web.download import UNPRINTABLE, headers_for
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.pages import (
    NEEDS_HTTPS,
    form_of,
    link_downloads,
    link_uploads,
    page_for,
    redirect,
    size_text,
)
from dfs.net.http.connection import Response, number_in
from dfs.rules.namespace.permissions import READ

COOKIE, LOCAL_COOKIE = "__Secure-dfs-link", "dfs-link"
COOKIE_S = 12 * 3600
ROWS = 1000
_PICTURES = (b"png", b"jpg", b"jpeg", b"gif", b"webp", b"bmp", b"tif", b"tiff", b"heic", b"heif")
_CLUTTER = re.compile(rb"\.DS_Store|\._.*|Thumbs\.db|desktop\.ini", re.DOTALL)
NEIGHBOURS_MAX = 20_000  # names among which a picture's neighbours are looked for
_FOR_BYTES = ("download", "inline", "size")  # parameters with which a program expects no page


class Row(NamedTuple):
    """A file or a folder as the page shows it."""

    name: str
    url: str
    is_folder: bool
    size: str
    day: str
    thumbnail: str = ""  # an address to which a size is added; "" unless it is a picture


async def answer(call: Call) -> Response:
    try:
        response = await _answer(call)
    except EncryptedError:
        response = page_for(call, "no_link.html", 409, is_encrypted=True)
    except ExhaustedError:
        response = page_for(call, "no_link.html", 410, is_exhausted=True)
    except Failure as failure:
        if not is_errno(failure, errno.ENOENT, errno.EACCES, errno.ENOTDIR):
            raise
        response = page_for(call, "no_link.html", 404)
    response.headers["X-Robots-Tag"] = "noindex, nofollow"
    return response


async def _answer(call: Call) -> Response:
    share = await call.parts.shares.of_link(call.segments["token"])
    if share is None:
        raise os_failure(errno.ENOENT)
    call.request.who = f"link:{share.id}"
    origin.identify_link(share.id)
    finder, top = await call.parts.share_rights.open(share)
    call.rely_on(top)
    terms = await call.parts.shares.terms_in_force(share)
    if terms is None:
        raise os_failure(errno.ENOENT)
    terms = await link_downloads.within_cache_limit(call, terms)
    await link_downloads.admit(call, share, terms)
    if call.request.method == "POST":
        return await _unlock(call, share)
    is_upload = call.request.method == "PUT"
    if share.password and not _is_unlocked(call, share):
        if is_upload:
            raise WebError(403, "forbidden", "This link has a password.", "Load its page again.")
        problem = NEEDS_HTTPS if "insecure" in call.request.query else ""
        status = 403 if call.request.query.keys() & _FOR_BYTES else 200
        action = _asked_url(call)
        return page_for(call, "link_password.html", status, action=action, problem=problem)
    if share.permission == "upload":
        if is_upload:
            return await link_uploads.receive(call, share, top)
        if call.segments.get("path"):
            raise os_failure(errno.ENOENT)
        maker, most = (
            await call.parts.accounts.display_name(share.maker),
            size_text(share.bytes_max),
        )
        return page_for(call, "link_upload.html", maker=maker, share=share, most=most)
    if is_upload:
        raise WebError(405, "method", "This link takes no uploads.", headers={"Allow": "GET"})
    ancestry = [top]
    for name in filter(None, bytes_of(call.segments.get("path", "")).split(b"/")):
        node = await finder.child(folders.must_be_folder(ancestry[-1]), name)
        if node is None or not _is_shown(node):
            raise os_failure(errno.ENOENT)
        ancestry.append(node)
    if await EncryptedFolders(call.parts.client).cover(ancestry[-1]):
        raise os_failure(errno.ENOENT)  # its wrapped key would let strangers try passphrases
    if call.request.query.keys() & {"download", "inline"}:
        response = await link_downloads.send(call, share, terms, ancestry[-1])
        return link_downloads.allow_caching(call, share, terms, response)
    if terms.is_exhausted:
        raise ExhaustedError
    has_previews = not terms.max_downloads  # they would show pictures without counting
    if "size" in call.request.query:
        if not has_previews:
            raise WebError(403, "forbidden", "This link has no previews.", "Download the file.")
        response = await previews.send_thumbnail(call, ancestry[-1])
        return link_downloads.allow_caching(call, share, terms, response)
    return await _page(call, share, ancestry, has_previews=has_previews)


def _is_shown(node: Node) -> bool:
    return node.is_folder or stat.S_ISREG(node.attributes.mode)


def _top_url(call: Call) -> str:
    return f"/s/{call.segments['token']}"


def _asked_url(call: Call) -> str:
    """Return the address to which a visitor returns after the password."""
    names = bytes_of(call.segments.get("path", "")).split(b"/")
    path = "".join(f"/{quote(name)}" for name in names if name not in (b"", b".", b".."))
    kept = [name for name in ("download", "inline") if name in call.request.query]
    return _top_url(call) + path + (f"?{kept[0]}" if kept else "")


async def _page(call: Call, share: Share, ancestry: list[Node], *, has_previews: bool) -> Response:
    node, steps = ancestry[-1], [_row(call, ancestry[0], _top_url(call))]
    node.caller_for(READ)
    for step in ancestry[1:]:
        steps.append(_row_in(call, steps[-1], step))
    after = bytes_of(call.request.query.get("after", ""))
    found, ends = await folders.page(call, node, after, ROWS) if node.is_folder else ([], True)
    shown = [one for one in found if _is_shown(one) and not _CLUTTER.fullmatch(one.name)]
    encrypted = EncryptedFolders(call.parts.client)
    rows = [_row_in(call, steps[-1], one) for one in shown if not await encrypted.cover(one)]
    if not has_previews:
        rows = [row._replace(thumbnail="") for row in rows]
        steps[-1] = steps[-1]._replace(thumbnail="")
    opens = headers_for(node.name, inline=True)["Content-Disposition"].startswith("inline")
    neighbours = await _neighbours(call, ancestry) if steps[-1].thumbnail else []
    return page_for(
        call,
        "link.html",
        above=steps[:-1],
        here=steps[-1],
        rows=[row for row in rows if not row.thumbnail],
        pictures=[row for row in rows if row.thumbnail],
        has_encrypted=len(rows) < len(shown),
        neighbours=[one and _row_in(call, steps[-2], one) for one in neighbours],
        after="" if ends else quote(found[-1].name, safe=""),
        maker=await call.parts.accounts.display_name(share.maker),
        message=share.message,
        opens=opens and has_previews,
    )


def _is_picture(node: Node) -> bool:
    is_file = stat.S_ISREG(node.attributes.mode) and not _CLUTTER.fullmatch(node.name)
    return is_file and node.name.rpartition(b".")[2].lower() in _PICTURES


async def _neighbours(call: Call, ancestry: list[Node]) -> list[Node | None]:
    """Return the pictures before and after the last node, in a folder that may be listed."""
    name, before = ancestry[-1].name, None
    if len(ancestry) < 2 or ancestry[-2].right_to(READ) is None:
        return []
    for one in (await folders.page(call, ancestry[-2], b"", NEIGHBOURS_MAX))[0]:
        if _is_picture(one) and one.name > name:
            return [before, one]
        before = one if _is_picture(one) and one.name < name else before
    return [before, None]


def _row_in(call: Call, folder: Row, node: Node) -> Row:
    return _row(call, node, f"{folder.url}/{quote(node.name, safe='')}")


def _row(call: Call, node: Node, url: str) -> Row:
    name, found = UNPRINTABLE.sub("_", text_of(node.name)) or "Files", node.attributes
    size, day = (
        "" if node.is_folder else size_text(found.size_bytes),
        time_of(found.mtime_ns).date(),
    )
    small = f"{url}?v={previews.version_in_url(call, node)}&size=" if _is_picture(node) else ""
    return Row(name, url, node.is_folder, size, day.isoformat(), small)


async def _unlock(call: Call, share: Share) -> Response:
    password, url = (await form_of(call))["password"], _asked_url(call)
    if not share.password:
        return redirect(url)
    try:
        is_right = await call.parts.login_checks.of_link(share, password, call.request.address)
    except WebError as error:
        problem = f"{error.message} {error.help}"
        page = page_for(call, "link_password.html", error.status, action=url, problem=problem)
        page.headers |= error.headers
        return page
    if not is_right:
        call.record("login-failed", None, f"link {share.id}")
        problem = "The password is wrong. Try again."
        return page_for(call, "link_password.html", 403, action=url, problem=problem)
    cookie = _cookie(call, share, call.parts.env.clock.wall_ns() // 10**9 + COOKIE_S)
    is_local = authentication.is_local_page(call.request)
    pair = f"{LOCAL_COOKIE}={cookie}" if is_local else f"{COOKIE}={cookie}; Secure"
    terms = f"HttpOnly; SameSite=Lax; Path={call.parts.base}{_top_url(call)}; Max-Age={COOKIE_S}"
    to = f"{_top_url(call)}?insecure" if authentication.drops_cookies(call.request) else url
    return redirect(to, {"Set-Cookie": f"{pair}; {terms}"})


def _cookie(call: Call, share: Share, ends_s: int) -> str:
    key = (call.segments["token"] + share.password).encode()
    return f"{ends_s}.{hmac.digest(key, b'%d' % ends_s, 'sha256').hex()}"


def _is_unlocked(call: Call, share: Share) -> bool:
    value = authentication.cookie_in(call.request, COOKIE, LOCAL_COOKIE)
    ends_s = number_in(value.partition(".")[0]) or 0
    is_right = value.isascii() and hmac.compare_digest(value, _cookie(call, share, ends_s))
    return is_right and ends_s * 10**9 > call.parts.env.clock.wall_ns()


ROUTES = (
    Route("GET", "/s/{token}", answer, is_open=True),
    Route("PUT", "/s/{token}/{path*}", answer, is_open=True),
    Route("POST", "/s/{token}", answer, is_open=True),
    Route("POST", "/s/{token}/{path*}", answer, is_open=True),
    Route("GET", "/s/{token}/{path*}", answer, is_open=True),
)
