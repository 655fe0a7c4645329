"""Creating shares through the REST API, and seeing how requests are answered and logged."""

from typing import Any
from unittest.mock import AsyncMock

import pytest

from dfs.files.identities import IdentityFinder
from dfs.gateway.web.sharing.shared_file_replacement import Replacements
from dfs.net.http.connection import Request
from tests.gateway.web.site import Body, User

LOCK = (
    b'<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope>'
    b"<locktype><write/></locktype></lockinfo>"
)


def store_no_identities(monkeypatch: pytest.MonkeyPatch) -> None:
    """Have shares and comments stored as releases before 0.10.0 did."""
    monkeypatch.setattr(IdentityFinder, "assign", AsyncMock(return_value=0))
    monkeypatch.setattr(Replacements, "_assign_identity", AsyncMock(return_value=False))


async def share(user: User, id: str, **terms: Any) -> Any:
    return (await user.good("POST", f"files/{id}/share", terms))["shares"][0]


async def status(user: User, target: str, method: str = "GET", body: Any = b"") -> int:
    return (await user.ask(method, target, body)).status


async def logged(user: User, target: str, method: str = "GET") -> str:
    """What the access log gets of a request."""
    request = Request(method, target, user.headers, Body(b""))
    await user.gateway.answer(request)
    return f"{request.who} {request.operation}"
