"""Logging in and out, and accepting an invitation.

After the password, an account with a second factor has a pending session, which opens nothing. The
code replaces it by a full one with a new cookie.
"""

import logging
import re
from typing import NamedTuple
from urllib.parse import quote

from dfs.client import origin
from dfs.gateway.accounts import passwords
from dfs.gateway.accounts.accounts import Account
from dfs.gateway.accounts.invitations import LASTS_NS
from dfs.gateway.accounts.sessions import name_of
from dfs.gateway.identity.providers import Provider
from dfs.gateway.web import authentication
from dfs.gateway.web.call import Call, Route
from dfs.gateway.web.errors import WebError
from dfs.gateway.web.pages import NEEDS_HTTPS, Form, form_of, page_for, redirect
from dfs.net.http.connection import Response

log = logging.getLogger(__name__)

_OWN_PATH = re.compile(r"/(?!/)[!-\[\]-~]{0,2000}")  # browsers take a backslash for a slash
ASKED_AGAIN_NS = 900 * 10**9  # after so long a person gets another mail for a new password
_BROWSERS = {"Edg": "Edge", "Firefox": "Firefox", "Chrome": "Chrome", "Safari": "Safari"}
_SYSTEMS = ("Android", "iPhone", "iPad", "Windows", "Mac", "Linux")


def next_of(call: Call) -> str:
    """The page to which the login leads. It is always one of ours."""
    wanted = call.request.query.get("next", "")
    return wanted if _OWN_PATH.fullmatch(wanted) else "/"


def _query(call: Call) -> str:
    return _query_for(next_of(call))


def _query_for(path: str) -> str:
    return "" if path == "/" else f"?next={quote(path, safe='')}"


async def _providers(call: Call) -> list[Provider]:
    return await call.parts.identities.providers.for_logins()


def _page(call: Call, template: str, error: WebError | None = None, **values: object) -> Response:
    problem = f"{error.message} {error.help}" if error else ""
    page = page_for(call, template, 200, problem=problem, query=_query(call), **values)
    if error is not None:
        page.status, page.headers = error.status, page.headers | error.headers
    return page


async def show(call: Call) -> Response:
    is_in = call.known is not None and call.known.session
    is_insecure = "insecure" in call.request.query
    if is_in or (is_insecure and await _half_in(call)):
        return redirect(next_of(call))
    problem = NEEDS_HTTPS if is_insecure else ""
    return page_for(
        call, "login.html", problem=problem, query=_query(call), providers=await _providers(call)
    )


async def log_in(call: Call) -> Response:
    form, address = await form_of(call), call.request.address
    try:
        account = await call.parts.login_checks.by_password(
            form["name"].strip(), form["password"], address
        )
        if account is None:
            log.info("%s: a login from %s has failed", call.parts.env.name, address)
            known = await call.parts.accounts.by_name(form["name"].strip().lower())
            call.record("login-failed", None, known.name if known else "an unknown name")
            raise WebError(403, "wrong", "The name or the password is wrong.", "Try again.")
    except WebError as error:
        return _page(call, "login.html", error, name=form["name"], providers=await _providers(call))
    return await begin_session(call, account, Begin(next_of(call), bool(account.factor)))


class Begin(NamedTuple):
    """How a session begins, and the page that follows. See `LoginSession`."""

    next: str
    is_half: bool
    is_proven: bool = False


async def begin_session(call: Call, account: Account, how: Begin) -> Response:
    """Give the browser a new session in place of its present one."""
    await _end(call)
    request, is_half = call.request, how.is_half
    request.who, device = str(account.uid), _device(request.headers.get("user-agent", ""))
    cookie = await call.parts.sessions.begin(account.uid, device, request.address, is_half=is_half)
    if not is_half:
        origin.identify(account.uid)
        call.record("login", None, device)
        await call.parts.login_checks.remember(account, request.address)
    if how.is_proven:
        await call.parts.sessions.prove(name_of(cookie))
    to = f"/login/code{_query_for(how.next)}" if is_half else how.next
    if authentication.drops_cookies(request):  # the form says so, unless the cookie does come back
        to = f"/login?insecure&next={quote(to, safe='')}"
    is_local = authentication.is_local if request.method == "GET" else authentication.is_local_page
    return redirect(to, authentication.cookie_header(cookie, is_local=is_local(request)))


async def _end(call: Call) -> None:
    name, documents = (
        authentication.session_name(call.request, call.parts.url),
        call.parts.sessions.documents,
    )
    if name and await documents.read(name) is not None:
        await documents.remove(name)


def _device(agent: str) -> str:
    browser = next((name for mark, name in _BROWSERS.items() if mark in agent), "A browser")
    return next((f"{browser} on {system}" for system in _SYSTEMS if system in agent), browser)


async def _half_in(call: Call) -> Account | None:
    name = authentication.session_name(call.request, call.parts.url)
    session = await call.parts.sessions.use(name) if name else None
    return await call.parts.accounts.active(session.uid) if session and session.is_half else None


async def ask_code(call: Call) -> Response:
    return _page(call, "code.html") if await _half_in(call) else redirect(f"/login{_query(call)}")


async def take_code(call: Call) -> Response:
    form, account = await form_of(call), await _half_in(call)
    if account is None:
        return redirect(f"/login{_query(call)}")
    try:
        if not await call.parts.login_checks.by_code(account, form["code"], call.request.address):
            call.record("login-failed", None, f"{account.name}, second factor")
            raise WebError(403, "wrong", "That code is wrong or used.", "Wait for the next one.")
    except WebError as error:
        return _page(call, "code.html", error)
    return await begin_session(call, account, Begin(next_of(call), False))


async def log_out(call: Call) -> Response:
    authentication.require_own_page(call.request, call.parts.url)
    await _end(call)
    call.record("logout")
    is_local = authentication.is_local_page(call.request)
    return redirect("/login", authentication.cookie_header("", is_local=is_local))


def new_password(form: Form) -> str:
    """Return the password that a form chooses. Raises 400."""
    if not passwords.is_acceptable(form["new"]):
        raise WebError(400, "invalid", passwords.RULE, "Choose another one.")
    if form["new"] != form["again"]:
        raise WebError(400, "invalid", "The two passwords differ.", "Type them again.")
    return form["new"]


async def show_invitation(call: Call) -> Response:
    account = await call.parts.invitations.invited(call.segments["token"])
    return page_for(call, "invite.html", 200 if account else 404, name=account and account.name)


async def accept_invitation(call: Call) -> Response:
    form, secret, parts = await form_of(call), call.segments["token"], call.parts
    account = await parts.invitations.invited(secret)
    if account is None:
        return page_for(call, "invite.html", 404)
    try:
        stored = await parts.passwords.hash(new_password(form))
    except WebError as error:
        return _page(call, "invite.html", error, name=account.name)
    if not await parts.invitations.accept(account.uid, secret, stored):
        return page_for(call, "invite.html", 404)
    await parts.sessions.end_all(account.uid)
    origin.identify(account.uid)
    call.record("password", None, "chosen by an invitation")
    return await begin_session(call, account, Begin(next_of(call), bool(account.factor)))


async def ask_who_forgot(call: Call) -> Response:
    return page_for(call, "forgot.html", has_mail=await call.parts.notices.outbox.server())


async def mail_new_password(call: Call) -> Response:
    """The answer is the same for every name. Asking again soon changes nothing."""
    name, parts = (await form_of(call))["name"].strip().lower(), call.parts
    await parts.login_checks.count_request(call.request.address)
    for account in await parts.accounts.all():
        is_meant = name in (account.name.lower(), account.email.lower()) and account.email
        is_fresh = account.invitation_ends_ns - LASTS_NS > call.began_ns - ASKED_AGAIN_NS
        if is_meant and account.enabled and account.password and not is_fresh:
            await parts.notices.outbox.add("password", account.uid)
            call.record("password-request", None, account.name)
    return page_for(call, "forgot.html", is_sent=True)


ROUTES = (
    Route("GET", "/login/forgot", ask_who_forgot, is_open=True),
    Route("POST", "/login/forgot", mail_new_password, is_open=True),
    Route("GET", "/login", show, is_open=True),
    Route("POST", "/login", log_in, is_open=True),
    Route("GET", "/login/code", ask_code, is_open=True),
    Route("POST", "/login/code", take_code, is_open=True),
    Route("POST", "/logout", log_out, is_open=True),
    Route("GET", "/invite/{token}", show_invitation, is_open=True),
    Route("POST", "/invite/{token}", accept_invitation, is_open=True),
)
