"""Finds out who asks."""

from __future__ import annotations

from dfs.http.connection import Request
from dfs.people.visitor import Visitor
from dfs.web.errors import WebError
from dfs.web.parts import Parts


async def visitor_of(parts: Parts, request: Request) -> Visitor | None:
    """Return who has sent the request; None if it proves nobody."""
    scheme, _, secret = request.headers.get("authorization", "").partition(" ")
    token = await parts.tokens.find(secret.strip()) if scheme.lower() == "bearer" else None
    account = None if token is None else await parts.accounts.active(token.uid)
    if token is None or account is None:
        return None
    return Visitor(account, token.scope == "write", token.directory)


def unknown() -> WebError:
    """Return the error for a request that needs a login."""
    help = "Log in, or send a token as `Authorization: Bearer`."
    challenge = {"WWW-Authenticate": "Bearer"}
    return WebError(401, "unauthenticated", "You are not logged in.", help, headers=challenge)
