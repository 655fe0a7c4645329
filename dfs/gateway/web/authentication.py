"""Authenticates a request: by a token, or else by the cookie of a session.

A browser sends its cookie with requests that other sites cause, too. So the cookie changes things
only if the request comes from our own pages. From elsewhere it counts only for following a link.

Browsers drop a `Secure` cookie that comes by plain HTTP, Safari even on localhost. So a page on
localhost gets a cookie without that mark and with another name, which counts nowhere else.
"""

import base64
from ipaddress import ip_address

from dfs.gateway.accounts import sessions, tokens
from dfs.gateway.accounts.principal import Principal
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.parts import Parts
from dfs.net.http.connection import Request

COOKIE, LOCAL_COOKIE = "__Host-dfs", "dfs-local"
COOKIE_S = 400 * 86_400  # the most that browsers allow; the session's document says when it ends
READING = ("GET", "HEAD")
_JWT = "eyJ"  # how the tokens begin that proxies for single sign-on add


async def principal_of(parts: Parts, request: Request) -> Principal | None:
    """Return who has sent the request; None if it is not authenticated."""
    if (secret := secret_of(request)) is not None:
        return await _by_token(parts, secret)
    name = session_name(request, parts.url)
    session = await parts.sessions.use(name) if name else None
    account = None if session is None else await parts.accounts.active(session.uid)
    if session is None or session.is_half or account is None:
        return None
    return Principal(account, session=name)


async def _by_token(parts: Parts, secret: str) -> Principal | None:
    token = await parts.tokens.find(secret) if secret else None
    account = None if token is None else await parts.accounts.active(token.uid)
    if token is None or account is None:
        return None
    may_change, name = token.scope == "write", tokens.name_of(tokens.digest_of(secret), token)
    return Principal(
        account,
        may_change,
        token.directory,
        "",
        token.expires_ns,
        name,
        token.is_device,
        token.name,
    )


def secret_of(request: Request) -> str | None:
    """Return the request's token. A proxy's own login does not count."""
    authorization = request.headers.get("authorization", "")
    secret = _secret_in(authorization)
    is_bearer = authorization.lower().startswith("bearer") and not secret.startswith(_JWT)
    return secret if is_bearer or secret.startswith(tokens.PREFIX) else None


def _secret_in(authorization: str) -> str:
    scheme, _, encoded = authorization.partition(" ")
    if scheme.lower() != "basic":
        return encoded.strip() if scheme.lower() == "bearer" else ""
    try:
        return base64.b64decode(encoded).decode().partition(":")[2]
    except ValueError:
        return ""


def session_name(request: Request, url: str = "") -> str:
    """Return the name of the cookie's session; "" if there is no cookie that counts.

    Raises 403 if another site tries to change something with it.
    """
    cookie = cookie_in(request, COOKIE, LOCAL_COOKIE)
    if cookie and request.method not in READING:
        require_own_page(request, url)
    is_foreign = request.headers.get("sec-fetch-site") in ("cross-site", "same-site")
    if not cookie or (is_foreign and request.headers.get("sec-fetch-dest") != "document"):
        return ""
    return sessions.name_of(cookie)


def require_own_page(request: Request, url: str = "") -> None:
    """Raise 403 unless one of our own pages has sent the request. `url` is the public address."""
    site, origin = request.headers.get("sec-fetch-site"), request.headers.get("origin")
    ours = {origin_of(request), "/".join(url.split("/")[:3])} - {""}
    is_own = site == "same-origin" if site else origin in ours
    if not is_own:
        help = "Use this server's own pages, or a token."
        raise WebError(403, "cross_site", "The request comes from another site.", help)


def origin_of(request: Request) -> str:
    """Return scheme and host under which the client knows this gateway."""
    forwarded = request.headers.get("x-forwarded-host") if request.is_forwarded else None
    host = (forwarded or request.headers.get("host", "")).rpartition(",")[2].strip()
    return f"{'https' if request.is_secure else 'http'}://{host}"


def cookie_in(request: Request, name: str, local_name: str) -> str:
    """Return the value of a cookie, which has another name on localhost; "" if there is none."""
    pairs = (pair.strip().partition("=") for pair in request.headers.get("cookie", "").split(";"))
    found = {one: value for one, _, value in reversed(list(pairs))}
    return (is_local(request) and found.get(local_name)) or found.get(name, "")


def is_local(request: Request) -> bool:
    """Whether the client knows this gateway as localhost, by plain HTTP."""
    return _is_local(origin_of(request))


def is_local_page(request: Request) -> bool:
    """Whether a page on localhost has sent the request by plain HTTP."""
    return _is_local(request.headers.get("origin", "")) and _is_local(origin_of(request))


def drops_cookies(request: Request) -> bool:
    """Whether the page that has sent the request cannot keep a cookie of ours."""
    return request.headers.get("origin", "").startswith("http://") and not is_local_page(request)


def _is_local(origin: str) -> bool:
    scheme, _, host = origin.partition("://")
    return scheme == "http" and is_loopback(host)


def is_loopback(address: str) -> bool:
    """Whether `HOST` or `HOST:PORT` is an address that only this machine reaches."""
    host = address[1:].partition("]")[0] if address.startswith("[") else address.rsplit(":", 1)[0]
    try:
        return ip_address(host).is_loopback
    except ValueError:
        return host == "localhost"


def cookie_header(cookie: str, *, is_local: bool = False) -> dict[str, str]:
    """Return the header that sets the cookie; for "" the one that removes it."""
    pair = f"{LOCAL_COOKIE}={cookie}" if is_local else f"{COOKIE}={cookie}; Secure"
    age = f"Max-Age={COOKIE_S if cookie else 0}"
    return {"Set-Cookie": f"{pair}; HttpOnly; SameSite=Lax; Path=/; {age}"}


def unknown() -> WebError:
    """Return the error for a request that needs a login."""
    help = "Log in, or send a token as `Authorization: Bearer`."
    challenge = {"WWW-Authenticate": "Bearer"}
    return WebError(401, "unauthenticated", "You are not logged in.", help, headers=challenge)
