"""Logging in through a provider of OpenID Connect, and linking one's account to it.

While the browser is at the provider, a cookie has its `_Pending` login, signed with the cluster's
key. So any gateway can finish it, and only in the browser that began it.
"""

import base64
import hmac
import logging
from contextlib import suppress

import msgspec

from dfs.client import services
from dfs.errors import Code, Failure
from dfs.gateway.identity.claims import Claims
from dfs.gateway.identity.open_id import Attempt, RefusedError
from dfs.gateway.identity.providers import Provider
from dfs.gateway.web import authentication
from dfs.gateway.web.call import Call, Route
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.pages import login, page_for, redirect
from dfs.net.http.connection import Response

log = logging.getLogger(__name__)

COOKIE, LOCAL_COOKIE, PENDING_S = "__Host-dfs-login", "dfs-login", 900
FRESH_S = 120  # a login at the provider that is younger proves who sits at the browser


class _Pending(msgspec.Struct, array_like=True):
    """`uid` is the account that is being linked, or 0. A first round may prove a subject."""

    provider: str
    attempt: Attempt
    next: str
    prompt: str
    uid: int
    ends_ns: int
    proven_subject: str = ""


def _signature(key: bytes, text: str) -> str:
    return hmac.digest(key, f"dfs login {text}".encode(errors="replace"), "sha256").hex()


def _pending(call: Call) -> _Pending | None:
    text, _, given = authentication.cookie_in(call.request, COOKIE, LOCAL_COOKIE).partition(".")
    signatures = (_signature(key, text) for key in services.cluster_keys(call.parts.client))
    if given.isascii() and any(hmac.compare_digest(one, given) for one in signatures):
        with suppress(msgspec.DecodeError):
            found = msgspec.msgpack.decode(base64.urlsafe_b64decode(text), type=_Pending)
            return found if found.ends_ns > call.began_ns else None
    return None


def _back(call: Call, provider: Provider) -> str:
    url = call.parts.url or authentication.origin_of(call.request)
    return f"{url}/login/with/{provider.name}/back"


async def _provider(call: Call) -> Provider:
    found = await call.parts.identities.providers.documents.read(call.segments["provider"])
    if found is None or found.for_programs:
        raise WebError(404, "not_found", "There is no such provider.", "Go back to the login.")
    return found


def _problem(call: Call, provider: Provider, failure: Failure) -> WebError:
    label = provider.label or provider.name
    log.info(
        "%s: a login with %s has failed: %s", call.parts.env.name, provider.name, failure.message
    )
    call.record("login-failed", None, f"{provider.name}: {failure.message}")
    if isinstance(failure, RefusedError):
        return WebError(
            403, "wrong", f"The login with {label} is refused.", f"Why: {failure.message}."
        )
    help = "Try again later. The gateway's log has the reason."
    return WebError(502, "unavailable", f"{label} cannot be used just now.", help)


async def _send_away(
    call: Call, next: str, prompt: str = "", uid: int = 0, proven_subject: str = ""
) -> Response:
    provider, parts = await _provider(call), call.parts
    attempt = Attempt(*(parts.env.random.token(32).hex() for _ in Attempt._fields))
    try:
        url = await parts.identities.open_id.login_url(
            provider, attempt, _back(call, provider), prompt
        )
    except Failure as failure:
        raise _problem(call, provider, failure) from None
    ends_ns = call.began_ns + PENDING_S * 10**9
    pending = _Pending(provider.name, attempt, next, prompt, uid, ends_ns, proven_subject)
    text = base64.urlsafe_b64encode(msgspec.msgpack.encode(pending)).decode()
    value = f"{text}.{_signature(services.cluster_keys(parts.client)[0], text)}"
    is_local = authentication.is_local(call.request)
    pair = f"{LOCAL_COOKIE}={value}" if is_local else f"{COOKIE}={value}; Secure"
    terms = f"HttpOnly; SameSite=Lax; Path=/; Max-Age={PENDING_S}"
    return redirect(url, {"Set-Cookie": f"{pair}; {terms}"})


async def begin(call: Call) -> Response:
    return await _send_away(call, login.next_of(call), "login" * ("again" in call.request.query))


async def begin_linking(call: Call) -> Response:
    """The caller has proven the password. No form may lead to another site, so a page does."""
    away = await _send_away(call, "/account?done=provider", "login", call.principal.account.uid)
    page = page_for(
        call, "provider.html", url=away.headers["Location"], provider=await _provider(call)
    )
    page.headers["Set-Cookie"] = away.headers["Set-Cookie"]
    return page


async def come_back(call: Call) -> Response:
    provider, pending, query = await _provider(call), _pending(call), call.request.query
    is_ours = pending is not None and pending.provider == provider.name
    is_owner = pending and pending.uid in (0, call.known and call.known.account.uid)
    if not (pending and is_ours and is_owner) or query.get("state") != pending.attempt.state:
        text = "This login has taken too long, or was begun in another browser."
        raise WebError(400, "invalid", text, "Begin again.")
    try:
        return await _finish(call, provider, pending)
    except Failure as failure:
        if failure.code not in (Code.UNAUTHENTICATED, Code.UNAVAILABLE):
            raise
        raise _problem(call, provider, failure) from None


async def _finish(call: Call, provider: Provider, pending: _Pending) -> Response:
    identities, query = call.parts.identities, call.request.query
    if query.get("iss", provider.issuer) != provider.issuer:
        raise RefusedError("the answer names another issuer")
    if not query.get("code", "").isascii() or not query.get("code"):
        raise RefusedError(f"it says {query.get('error', 'nothing')[:60]!r}")
    vouched = await identities.open_id.redeem(
        provider, pending.attempt, _back(call, provider), query["code"]
    )
    claims = vouched.claims or {}
    if not await identities.open_id.asks_offline(provider, pending.prompt):
        vouched = vouched._replace(refresh_token="")  # it ends with the session at the provider
    if pending.uid:
        await identities.link(provider, claims["sub"], pending.uid)
        call.record("provider", None, f"linked to {provider.name}")
    can_be_checked = await identities.can_be_checked(provider, vouched)
    account = await identities.log_in(provider, vouched)
    is_fresh = await _is_fresh(call, provider, pending, claims)
    if not can_be_checked and pending.prompt != "consent":
        proven_subject = claims["sub"] if is_fresh else ""
        return await _send_away(call, pending.next, "consent", proven_subject=proven_subject)
    is_same = (
        call.known is not None
        and bool(call.known.session)
        and call.known.account.uid == account.uid
    )
    how = login.Begin(pending.next, bool(account.factor) and not is_same, is_proven=is_fresh)
    return await login.begin_session(call, account, how)


async def _is_fresh(call: Call, provider: Provider, pending: _Pending, claims: Claims) -> bool:
    """Whether the login confirms who sits at the browser, as far as the provider can tell."""
    typed_s = claims.get("auth_time")
    if isinstance(typed_s, int | float):
        return typed_s > call.began_ns / 1e9 - FRESH_S
    described = await call.parts.identities.open_id.discover(provider)
    if "auth_time" in (described.claims_supported or ()):
        return bool(pending.proven_subject == claims["sub"])
    # Google tells no time. That it was asked for a new login has to do.
    return pending.prompt == "login" or pending.proven_subject == claims["sub"]


ROUTES = (
    Route("GET", "/login/with/{provider}", begin, is_open=True),
    Route("GET", "/login/with/{provider}/back", come_back, is_open=True),
)
