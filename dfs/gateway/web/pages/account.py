"""The page of one's own account: space, password, second factor, devices, tokens and S3 keys.

Only a session opens it, never a token. Changes of the password and of the second factor ask for
the password again.
"""

import errno
import re
from collections.abc import Awaitable, Callable, Mapping
from datetime import datetime, timedelta
from functools import partial
from urllib.parse import quote, urlencode

import msgspec
import segno

from dfs import __version__
from dfs.errors import Code, Failure, ignoring
from dfs.gateway.accounts import second_factor
from dfs.gateway.accounts import tokens as stored_tokens
from dfs.gateway.accounts.accounts import Account
from dfs.gateway.web import authentication, errors
from dfs.gateway.web.api import credentials, people, s3_keys
from dfs.gateway.web.api.schemas import text_of, time_of
from dfs.gateway.web.call import Call, Route, bytes_of
from dfs.gateway.web.errors import WebError, invalid
from dfs.gateway.web.pages import Form, form_of, page_for, provider_login, redirect
from dfs.gateway.web.pages.login import new_password
from dfs.net.http.connection import Response
from dfs.remote.sync_protocol.messages import device_code

Action = Callable[[Call, Form], Awaitable[Response]]

_DIGEST = re.compile("[0-9a-f]{64}")
_DAYS = ("7", "30", "90", "365")
_DONE = {
    "name": "Your name is changed.",
    "password": "Your password is changed. Your other browsers are logged out.",
    "factor": "Your second factor is off.",
    "provider": "Your account is linked. You can log in there from now on.",
    "session": "That device is logged out.",
    "token": "The token is removed.",
    "key": "The S3 key is removed.",
    "device": "The device is logged in. You can go back to its terminal.",
}


def _is_in(call: Call) -> bool:
    return call.known is not None and bool(call.known.session)


async def show(call: Call) -> Response:
    if not _is_in(call):
        return redirect("/login?next=/account")
    return await _page(call, notice=_DONE.get(call.request.query.get("done", "")))


async def _page(
    call: Call, status: int = 200, refused: Form | None = None, **values: object
) -> Response:
    tokens, providers = (
        (await credentials.list_tokens(call)).tokens,
        call.parts.identities.providers,
    )
    return page_for(
        call,
        "account.html",
        status,
        account=call.principal.account,
        full_name=await call.parts.accounts.full_names.of(call.principal.account.uid),
        space=(await people.me(call)).space,
        sessions=(await credentials.list_sessions(call)).sessions,
        devices=[token for token in tokens if token.is_device],
        tokens=[(t, await _folder_shown(call, t.folder_id)) for t in tokens if not t.is_device],
        s3=await s3_keys.list_s3_keys(call),
        days=_DAYS,
        form=refused or Form(),
        providers=await providers.for_logins(),
        linked=[one.provider for one in await providers.of(call.principal.account.uid)],
        has_mail=await call.parts.notices.outbox.server(),
        **values,
    )


async def _folder_shown(call: Call, id: str | None) -> str:
    with ignoring(errno.ENOENT):
        return "" if id is None else text_of((await call.node(id)).path)
    return "a folder that is gone"


async def _posted(action: Action, call: Call) -> Response:
    """Carry out a form's action. A refusal is shown on the page."""
    if not _is_in(call):
        return redirect("/login?next=/account")
    form = await form_of(call)
    try:
        return await action(call, form)
    except WebError as refusal:
        error = refusal
    except Failure as failure:
        if failure.code is not Code.ERRNO:
            raise
        error = errors.logged(failure, "changing an account")
    return await _page(call, error.status, form, problem=f"{error.message} {error.help}")


async def _proven(call: Call, form: Form) -> Account:
    account = await call.parts.login_checks.again(call.principal.account, form["password"])
    if account is None:
        raise WebError(403, "wrong", "Your present password is wrong.", "Try again.")
    return account


async def change_name(call: Call, form: Form) -> Response:
    full_names = call.parts.accounts.full_names
    try:
        name = full_names.checked(form["full_name"])
    except Failure as failure:
        raise invalid(f"Your name is unchanged, because {failure.message}.", "") from None
    await full_names.set(call.principal.account.uid, name)
    return redirect("/account?done=name")


async def change_password(call: Call, form: Form) -> Response:
    password, parts = new_password(form), call.parts
    uid = (await _proven(call, form)).uid
    await parts.accounts.set(uid, password=await parts.passwords.hash(password), invitation="")
    await parts.sessions.end_all(uid, but=call.principal.session)
    call.record("password")
    return redirect("/account?done=password")


async def offer_factor(call: Call, form: Form) -> Response:
    account = await call.parts.factors.offer((await _proven(call, form)).uid)
    return _offer(call, account) if account else redirect("/login")


def _offer(call: Call, account: Account) -> Response:
    host = authentication.origin_of(call.request).partition("//")[2].rsplit(":", 1)[0][:100]
    address = second_factor.address_for(account, host)
    picture = segno.make_qr(address).svg_inline(scale=5, light="#fff", title="QR code")
    return page_for(
        call, "factor.html", picture=picture, address=address, secret=account.factor_offered
    )


async def confirm_factor(call: Call, form: Form) -> Response:
    """The secret is not shown again: this request has not proven the password."""
    account = call.principal.account
    if not account.factor_offered:
        return redirect("/account")
    codes = await call.parts.login_checks.confirm(account, form["code"])
    if not codes:
        return page_for(call, "factor.html", 403, problem="That code is wrong. Type the next one.")
    await call.parts.sessions.end_all(account.uid, but=call.principal.session)
    call.record("second-factor", None, "on")
    return page_for(call, "recovery.html", codes=codes)


async def remove_factor(call: Call, form: Form) -> Response:
    await call.parts.factors.remove((await _proven(call, form)).uid)
    call.record("second-factor", None, "off")
    return redirect("/account?done=factor")


async def end_session(call: Call, _form: Form) -> Response:
    await credentials.end_session(call)
    return redirect("/account?done=session")


async def make_token(call: Call, form: Form) -> Response:
    fields: dict[str, object] = {"name": form["name"], "scope": form["scope"]}
    if form["folder"]:
        fields["folder_id"] = str((await call.finder.by_path(bytes_of(form["folder"]))).inode)
    fields["expires_at"] = _expiry(call, form)
    try:
        wanted = msgspec.convert(fields, credentials.NewToken)
    except msgspec.ValidationError:
        raise invalid("The token lacks a name or a scope.", "Fill in the form.") from None
    return await _page(call, made=await credentials.make_token(call, wanted))


def _expiry(call: Call, form: Form) -> datetime | None:
    if form["days"] == "never":
        return None
    days = int(form["days"] if form["days"] in _DAYS else _DAYS[0])
    return time_of(call.parts.env.clock.wall_ns()) + timedelta(days)


async def _make_s3_key(call: Call, form: Form) -> Response:
    wanted = s3_keys.NewS3Key(
        label=" ".join(form["label"].split()),
        buckets=form["buckets"].replace(",", " ").split(),
        read_only=form["access"] != "write",
        policy=form["policy"].strip() or None,
        expires_at=_expiry(call, form),
    )
    if not wanted.label:
        raise invalid("The key lacks a label.", "Fill in the form.")
    return await _page(call, made_key=await s3_keys.make_s3_key(call, wanted))


async def _end_s3_key(call: Call, _form: Form) -> Response:
    await s3_keys.end_s3_key(call)
    return redirect("/account?done=key")


def _device(fields: Mapping[str, str]) -> tuple[str, str]:
    digest, name = fields.get("digest", ""), fields.get("name", "")
    if not (_DIGEST.fullmatch(digest) and 0 < len(name) <= 100 and name.isprintable()):
        raise invalid("This link is incomplete.", "Copy all of it from `dfs drive login`.")
    return digest, name


async def offer_device(call: Call) -> Response:
    query = call.request.query
    if not _is_in(call):
        fields = {field: query.get(field, "") for field in ("digest", "name")}
        here = f"{call.request.raw_path}?{urlencode(fields, errors='replace')}"
        return redirect(f"/login?next={quote(here, safe='')}")
    digest, name = _device(query)
    account, code = call.principal.account, device_code(digest)
    return page_for(call, "device.html", account=account, digest=digest, name=name, code=code)


async def add_device(call: Call, form: Form) -> Response:
    await credentials.add_device(call, *_device(form))
    return redirect("/account?done=device")


async def show_connecting(call: Call, **values: object) -> Response:
    if not _is_in(call):
        return redirect("/login?next=/account/connect")
    return page_for(
        call,
        "connect.html",
        account=call.principal.account,
        is_laptop=call.request.query.get("way") == "laptop",
        url=call.parts.url or authentication.origin_of(call.request),
        version=__version__,
        **values,
    )


async def connect_by_webdav(call: Call, form: Form) -> Response:
    """The password is a device's token, which cannot make further tokens."""
    name = " ".join(form["name"].split())
    if not (0 < len(name) <= 100 and name.isprintable()):
        raise invalid("The device needs a name.", "Use up to 100 printable characters.")
    secret = call.parts.tokens.new_secret()
    await credentials.add_device(call, stored_tokens.digest_of(secret), name)
    return await show_connecting(call, secret=secret, device=name)


async def end_token(call: Call, _form: Form) -> Response:
    await credentials.end_token(call)
    return redirect("/account?done=token")


async def choose_mail(call: Call, form: Form) -> Response:
    await call.parts.accounts.set(call.principal.account.uid, wants_mail=form["wanted"] == "yes")
    return redirect("/account")


async def link_provider(call: Call, form: Form) -> Response:
    await _proven(call, form)
    return await provider_login.begin_linking(call)


_ACTIONS: dict[str, Action] = {
    "providers/{provider}": link_provider,
    "name": change_name,
    "connect": connect_by_webdav,
    "mail": choose_mail,
    "password": change_password,
    "factor": offer_factor,
    "factor/confirm": confirm_factor,
    "factor/remove": remove_factor,
    "sessions/{session_id}/end": end_session,
    "tokens": make_token,
    "devices": add_device,
    "tokens/{token_id}/end": end_token,
    "s3-keys": _make_s3_key,
    "s3-keys/{access_key}/end": _end_s3_key,
}
ROUTES = (
    Route("GET", "/account", show, is_open=True),
    Route("GET", "/account/connect", show_connecting, is_open=True),
    Route("GET", "/account/devices/new", offer_device, is_open=True),
    *(
        Route("POST", f"/account/{path}", partial(_posted, action), is_open=True)
        for path, action in _ACTIONS.items()
    ),
)
