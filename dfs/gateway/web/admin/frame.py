"""Lets only administrators in, asks them again before grave actions, and records all actions.

Only a browser's session counts, never a token.
"""

from collections.abc import Awaitable, Callable
from dataclasses import dataclass
from functools import partial
from typing import Any, NamedTuple
from urllib.parse import quote, urlencode

from dfs.admin.formatting import duration
from dfs.client import Client
from dfs.client.shards.isolation import has_missed
from dfs.client.tree import Tree
from dfs.config import units
from dfs.errors import Code, Failure
from dfs.gateway.web import errors
from dfs.gateway.web.api.schemas import time_of
from dfs.gateway.web.call import Call, Route
from dfs.gateway.web.errors import WebError, invalid
from dfs.gateway.web.pages import Form, form_of, page_for, redirect
from dfs.messages.common import ROOT, Credentials
from dfs.net.http.connection import Response, number_in

PROVEN_NS = 600 * 10**9  # for so long an administrator is not asked for the password again
PROOF, SURE = "proof", "sure"
TABS = {
    "": "Overview",
    "servers": "Servers",
    "clients": "Clients",
    "load": "Load",
    "usage": "Usage",
    "credentials": "Credentials",
    "people": "People",
    "teams": "Team folders",
    "access": "Access",
    "snapshots": "Snapshots",
    "classes": "Storage",
    "mirror": "Second site",
    "audit": "Audit",
}
Values = dict[str, Any]


class Action(NamedTuple):
    """What a form does. `run` may return values for the page, which is then shown at once.

    An action that `gives_access` needs the password again. One with a `question` destroys
    something: it needs that, too, and is always confirmed. Texts may name the form's fields.
    """

    run: Callable[[Call, Form], Awaitable[Values | None]]
    done: str
    gives_access: bool = False
    question: str = ""


class Page(NamedTuple):
    """`path` follows /admin, and begins with the page's tab. Its template is `admin_NAME.html`.

    One that `is_of_shard` is about the shard that its query names (`shard_client`).
    """

    path: str
    name: str
    values: Callable[[Call], Awaitable[Values]]
    actions: dict[str, Action]
    is_of_shard: bool = False

    def routes(self) -> tuple[Route, ...]:
        path = f"/admin/{self.path}".rstrip("/")
        return (
            Route("GET", path, partial(admitted, partial(_show, self)), is_open=True),
            Route("POST", path, partial(admitted, partial(_post, self)), is_open=True),
        )


@dataclass(frozen=True)
class Root:
    """An `Operator` with root's rights."""

    client: Client
    caller: Credentials = ROOT

    @property
    def tree(self) -> Tree:
        return Tree(self.client, self.caller)


def shard_asked(call: Call) -> int:
    shard = number_in(call.request.query.get("shard", "0"))
    if shard is None or shard not in call.parts.client.shards:
        raise WebError(404, "not_found", "There is no such shard.", "Choose one on the overview.")
    return shard


async def shard_client(call: Call) -> Client:
    """Return the client of the shard that a page is about."""
    return await call.parts.client.client_in(shard_asked(call))


def _own_address(call: Call, page: Page, **query: str) -> str:
    if page.is_of_shard and (shard := shard_asked(call)):
        query["shard"] = str(shard)
    return f"{call.request.raw_path}?{urlencode(query)}".removesuffix("?")


async def admitted(handler: Callable[[Call], Awaitable[Response]], call: Call) -> Response:
    """Call a handler if the request is an administrator's."""
    if call.known is None or not call.known.session:
        return redirect(f"/login?next={quote(call.request.raw_path, safe='')}")
    if call.known.account.role != "admin":
        raise WebError(403, "forbidden", "This page is for administrators.", "Ask one of them.")
    return await handler(call)


def _rendered(call: Call, page: Page, name: str, status: int, values: Values) -> Response:
    shared = {
        "tabs": TABS,
        "tab": page.path.partition("/")[0],
        "me": call.principal.account,
        "shards": call.parts.client.shards if page.is_of_shard else (),
        "shard": shard_asked(call) if page.is_of_shard else 0,
        "is_partial": has_missed(),
        "duration": duration,
        "time": lambda time_ns: f"{time_of(time_ns):%Y-%m-%d %H:%M} UTC",
    }
    return page_for(call, f"admin_{name}.html", status, **shared | values)


async def _show(page: Page, call: Call, status: int = 200, **more: object) -> Response:
    done = page.actions.get(call.request.query.get("done", ""))
    values = {"notice": done and done.done, "form": Form()} | await page.values(call) | more
    return _rendered(call, page, page.name, status, values)


async def _post(page: Page, call: Call) -> Response:
    form = await form_of(call)
    action, proof = page.actions.get(form["do"]), form.pop(PROOF, "")
    if action is None:
        raise invalid("The form names no action.", "Load the page again.")
    if asking := await _confirmation(page, call, action, form, proof):
        return asking
    fields = " ".join(
        f"{name}={value}" for name, value in form.items() if value and name not in ("do", SURE)
    )
    if page.is_of_shard and (shard := shard_asked(call)):
        fields += f" shard={shard}"
    line = f"{call.request.path.removeprefix('/admin/')} {form['do']} {fields}".strip()
    try:
        values = await action.run(call, form)
    except (WebError, Failure) as error:
        call.record("admin", None, f"{line}: failed")
        status, problem = _explained(error)
        return await _show(page, call, status, problem=problem, form=form, notice="")
    call.record("admin", None, line)
    if values is None:
        return redirect(_own_address(call, page, done=form["do"]))
    return (
        redirect(values["next"])
        if "next" in values
        else await _show(page, call, 200, **{"notice": ""} | values)
    )


def _explained(error: WebError | Failure) -> tuple[int, str]:
    if isinstance(error, WebError):
        return error.status, f"{error.message} {error.help}"
    status = 400 if error.code is Code.CONFIG else errors.of_failure(error).status
    return status, f"That has failed: {error.message}."


async def _confirmation(
    page: Page, call: Call, action: Action, form: Form, proof: str
) -> Response | None:
    """Return the page that asks first; None if the action may be carried out."""
    if not (action.gives_access or action.question):
        return None
    parts, principal, problem = call.parts, call.principal, ""
    session, account = await parts.sessions.documents.read(principal.session), principal.account
    is_proven = session is not None and session.proven_ns > call.began_ns - PROVEN_NS
    if proof and not is_proven:
        if account.password:
            is_proven = await parts.login_checks.again(account, proof) is not None
        elif account.factor:
            is_proven = await parts.login_checks.by_code(account, proof, call.request.address)
        if is_proven:
            await parts.sessions.prove(principal.session)
        else:
            problem = "That is wrong. Try again."
            call.record("login-failed", None, f"{account.name}, on an administrator's page")
    if is_proven and (form[SURE] or not action.question):
        return None
    providers = [one.provider for one in await parts.identities.providers.of(account.uid)]
    question = action.question.format_map(Form(form | call.segments)) or "Confirm that it is you"
    values = {"question": question, "form": form, "is_proven": is_proven, "providers": providers}
    back = _own_address(call, page)
    values |= {"problem": problem, "back": back, "destroys": bool(action.question)}
    return _rendered(call, page, "confirm", 403 if problem else 200, values)


def number(form: Form, name: str) -> int:
    """Return a field that counts something. Raises 400."""
    if (found := number_in(form[name].strip())) is None:
        raise invalid(f"{form[name]!r} is no number.", "Type digits.")
    return found


def parsed(parse: Callable[[str], float], text: str) -> int:
    """Return a size or a time, by a function of `dfs.config.units`. Raises 400."""
    try:
        return min(round(parse(text.strip())), 2**62)
    except (ValueError, OverflowError) as error:
        example = "10GB" if parse is units.size else "30m, 2h or 7d"
        raise invalid(f"{error}.", f"Write it like {example}.") from None
