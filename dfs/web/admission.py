"""Finds out who asks: by a token, or else by the cookie of a session.

A browser sends its cookie with requests that other sites cause, too. So the cookie changes things
only if the request comes from our own pages. From elsewhere it counts only for following a link.
"""

from __future__ import annotations

import base64

from dfs.http.connection import Request
from dfs.people import sessions
from dfs.people.visitor import Visitor
from dfs.web.errors import WebError
from dfs.web.parts import Parts

COOKIE = "__Host-dfs"
COOKIE_S = 400 * 86_400  # the most that browsers allow; the session's document says when it ends
READING = ("GET", "HEAD")


async def visitor_of(parts: Parts, request: Request) -> Visitor | None:
    """Return who has sent the request; None if it proves nobody."""
    if "authorization" in request.headers:
        return await _by_token(parts, _secret_in(request.headers["authorization"]))
    name = session_name(request)
    session = await parts.sessions.use(name) if name else None
    account = None if session is None else await parts.accounts.active(session.uid)
    if session is None or session.is_half or account is None:
        return None
    return Visitor(account, session=name)


async def _by_token(parts: Parts, secret: str) -> Visitor | None:
    token = await parts.tokens.find(secret) if secret else None
    account = None if token is None else await parts.accounts.active(token.uid)
    if token is None or account is None:
        return None
    return Visitor(account, token.scope == "write", token.directory, ends_ns=token.expires_ns)


def _secret_in(authorization: str) -> str:
    scheme, _, told = authorization.partition(" ")
    if scheme.lower() != "basic":
        return told.strip() if scheme.lower() == "bearer" else ""
    try:
        return base64.b64decode(told).decode().partition(":")[2]
    except ValueError:
        return ""


def session_name(request: Request) -> str:
    """Return the name of the cookie's session; "" if there is no cookie that counts.

    Raises 403 if another site tries to change something with it.
    """
    pairs = (pair.strip().partition("=") for pair in request.headers.get("cookie", "").split(";"))
    cookie = next((value for name, _, value in pairs if name == COOKIE), "")
    if cookie and request.method not in READING:
        require_own_page(request)
    is_foreign = request.headers.get("sec-fetch-site") in ("cross-site", "same-site")
    if not cookie or (is_foreign and request.headers.get("sec-fetch-dest") != "document"):
        return ""
    return sessions.name_of(cookie)


def require_own_page(request: Request) -> None:
    """Raise 403 unless one of our own pages has sent the request."""
    site = request.headers.get("sec-fetch-site")
    is_own = site == "same-origin" if site else request.headers.get("origin") == origin_of(request)
    if not is_own:
        help = "Use this server's own pages, or a token."
        raise WebError(403, "cross_site", "The request comes from another site.", help)


def origin_of(request: Request) -> str:
    """Return scheme and host under which the client knows this gateway."""
    forwarded = request.headers.get("x-forwarded-host") if request.is_forwarded else None
    host = (forwarded or request.headers.get("host", "")).rpartition(",")[2].strip()
    return f"{'https' if request.is_secure else 'http'}://{host}"


def cookie_header(cookie: str) -> dict[str, str]:
    """Return the header that sets the cookie; for "" the one that removes it."""
    age = f"Max-Age={COOKIE_S if cookie else 0}"
    return {"Set-Cookie": f"{COOKIE}={cookie}; Secure; HttpOnly; SameSite=Lax; Path=/; {age}"}


def unknown() -> WebError:
    """Return the error for a request that needs a login."""
    help = "Log in, or send a token as `Authorization: Bearer`."
    challenge = {"WWW-Authenticate": "Bearer"}
    return WebError(401, "unauthenticated", "You are not logged in.", help, headers=challenge)
