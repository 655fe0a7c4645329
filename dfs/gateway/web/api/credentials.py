"""A person's tokens and sessions: list them, make a token, end one.

A token with a limit of any kind can do none of this, or it could make one without the limit.
Removing a token ends the tokens and shares that were made with it.
"""

from datetime import datetime
from typing import Annotated, Literal

from msgspec import Meta, Struct

from dfs.gateway.accounts import tokens
from dfs.gateway.accounts.accounts import Account
from dfs.gateway.web.api.schemas import time_of
from dfs.gateway.web.call import API, Call, Route
from dfs.gateway.web.errors import WebError, invalid

TOKENS_MAX = 100  # of one person
ID_LENGTH = 16  # the end of a document's name, which reveals nothing of the secret
LAST_YEAR = 2200


class NewToken(Struct, forbid_unknown_fields=True):
    """A token that is wanted. With `folder_id` it reaches nothing outside that folder."""

    name: Annotated[str, Meta(min_length=1, max_length=100)]
    scope: Literal["read", "write"] = "write"
    folder_id: str | None = None
    expires_at: Annotated[datetime, Meta(tz=True)] | None = None


class Token(Struct):
    """A token. Its secret, `token`, is returned only when it is made.

    `made_by` is the id of the token that has made it, and with which it ends.
    """

    token_id: str
    name: str
    scope: Literal["read", "write"]
    folder_id: str | None
    created_at: datetime
    expires_at: datetime | None
    token: str | None
    made_by: str | None = None
    is_device: bool = False


class Tokens(Struct):
    """All of the user's tokens."""

    tokens: list[Token]


class Session(Struct):
    """A browser that is logged in. `seen_at` is exact to an hour."""

    session_id: str
    device: str
    address: str
    created_at: datetime
    seen_at: datetime
    is_this: bool


class Sessions(Struct):
    """All of the user's sessions."""

    sessions: list[Session]


def owner_of(call: Call) -> Account:
    """Return the account whose credentials the caller may manage. Raises 403."""
    principal = call.principal
    if principal.top or principal.ends_ns or principal.is_device or not principal.may_change:
        text = "A token with limits cannot manage tokens, keys and sessions."
        raise WebError(403, "forbidden", text, "Use the account's page in a browser.")
    return principal.account


def _shown(name: str, token: tokens.Token, secret: str | None = None) -> Token:
    folder = str(token.directory) if token.directory else None
    ends = time_of(token.expires_ns) if token.expires_ns else None
    made = time_of(token.created_ns)
    by = token.parent[-ID_LENGTH:] or None
    about = token.name, token.scope, folder, made, ends, secret, by, token.is_device
    return Token(name[-ID_LENGTH:], *about)


async def list_tokens(call: Call) -> Tokens:
    found = await call.parts.tokens.of(owner_of(call).uid)
    return Tokens([_shown(name, token) for name, token in found.items()])


async def post_token(call: Call) -> Token:
    return await make_token(call, await call.json(NewToken))


async def make_token(call: Call, wanted: NewToken) -> Token:
    """Make a token for the principal."""
    uid, now_ns = owner_of(call).uid, call.parts.env.clock.wall_ns()
    folder = None if wanted.folder_id is None else await call.node(wanted.folder_id)
    if folder is not None and not folder.is_folder:
        raise WebError(409, "not_folder", "That is no folder.", "Name a folder.")
    ends = wanted.expires_at
    if ends is not None and not (ends.year < LAST_YEAR and ends > time_of(now_ns)):
        raise invalid("The token cannot end then.", f"Choose a time from now to {LAST_YEAR}.")
    await _require_space(call, uid)
    top, ends_ns = folder.inode if folder else 0, int(ends.timestamp() * 1e6) * 1000 if ends else 0
    token = tokens.Token(uid, wanted.name, wanted.scope, top, now_ns, ends_ns, call.principal.token)
    secret = await call.parts.tokens.create(token)
    call.record("token", None, f"made: {wanted.name} ({wanted.scope})")
    return _shown(tokens.digest_of(secret), token, secret)


async def add_device(call: Call, digest: str, name: str) -> None:
    """Accept the token that a sync client has made for itself."""
    uid, now_ns = owner_of(call).uid, call.parts.env.clock.wall_ns()
    await _require_space(call, uid)
    token = tokens.Token(uid, name, created_ns=now_ns, is_device=True)
    documents, at = call.parts.tokens.documents, tokens.name_of(digest, token)
    if not await documents.add(at, token):
        known = await documents.read(at)
        if known is None or known.uid != uid:
            text = "Another account has confirmed this device."
            raise WebError(409, "exists", text, "Run `dfs drive login` again.")
    call.record("token", None, f"made for the device {name}")


async def _require_space(call: Call, uid: int) -> None:
    if len(await call.parts.tokens.of(uid)) >= TOKENS_MAX:
        raise WebError(409, "too_many", f"You have {TOKENS_MAX} tokens.", "Remove one first.")


async def end_token(call: Call) -> None:
    uid, parts, own = owner_of(call).uid, call.parts, call.principal.token
    name = _among(list(await parts.tokens.of(uid)), call.segments["token_id"], "token")
    if name != own and name in await parts.tokens.line(own):
        text = "That token has made the one that you use, which would end with it."
        raise WebError(409, "made_by", text, "Make the new token on the account's page.")
    token = await parts.tokens.documents.read(name)
    await parts.tokens.documents.remove(name)
    call.record("token", None, f"removed: {token and token.name}")
    # What it has made has ended by now. This removes their documents.
    await parts.tokens.of(uid)
    await parts.shares.tidy(uid)


async def list_sessions(call: Call) -> Sessions:
    found, this = await call.parts.sessions.of(owner_of(call).uid), call.principal.session
    shown = []
    for name, one in found.items():
        times = time_of(one.created_ns), time_of(one.seen_ns)
        if not one.is_half:
            shown.append(Session(name[-ID_LENGTH:], one.device, one.address, *times, name == this))
    return Sessions(shown)


async def end_session(call: Call) -> None:
    sessions = call.parts.sessions
    names = list(await sessions.of(owner_of(call).uid))
    await sessions.documents.remove(_among(names, call.segments["session_id"], "session"))
    call.record("logout", None, "of another browser")


def _among(names: list[str], id: str, what: str) -> str:
    for name in names:
        if name[-ID_LENGTH:] == id:
            return name
    raise WebError(404, "not_found", f"You have no such {what}.", "It may have ended already.")


ROUTES = (
    Route("GET", f"{API}/tokens", list_tokens, "List your tokens", Tokens),
    Route("POST", f"{API}/tokens", post_token, "Make a token", Token, NewToken, status=201),
    Route("DELETE", f"{API}/tokens/{{token_id}}", end_token, "Remove a token", status=204),
    Route("GET", f"{API}/sessions", list_sessions, "List your browsers", Sessions),
    Route("DELETE", f"{API}/sessions/{{session_id}}", end_session, "Log one out", status=204),
)
