"""A gateway within the test, on a simulated cluster: no processes, no network, no waiting."""

import json
import re
from collections.abc import Awaitable, Callable
from pathlib import Path
from typing import Any

from dfs.client import Client
from dfs.gateway.s3.auth.keys import Key, User
from dfs.gateway.s3.gateway import Gateway
from dfs.net.http.connection import Response
from tests.gateway.s3.requests import anonymous, signed
from tests.simulation.cluster import SimCluster
from tests.support.small_clusters import simulate_small

SECRET = "secret"
USERS = {"root": 0, "alice": 2001, "bob": 2002, "carol": 2003}
BUCKET = "/bucket"
PEER = "10.1.2.3:4567"

Headers = dict[str, str]


class Inside:
    """Who asks it needs no client: a request is its method, its target, its headers."""

    def __init__(self, gateway: Gateway, client: Client) -> None:
        self.gateway, self.parts, self.client = gateway, gateway.parts, client
        self.peer, self.is_secure = PEER, False

    async def ask(
        self,
        method: str,
        target: str,
        data: bytes = b"",
        headers: Headers | None = None,
        user: str = "alice",
    ) -> Response:
        """What it answers; `user` "" is anybody."""
        if user:
            now_s = self.parts.env.clock.wall_ns() / 1e9
            request = signed(method, target, (access_key(user), SECRET), now_s, data, headers or {})
        else:
            request = anonymous(method, target, data, headers)
        request.peer, request.is_secure = self.peer, self.is_secure
        return await self.gateway.answer(request)

    async def do(
        self,
        method: str,
        target: str,
        data: bytes = b"",
        headers: Headers | None = None,
        user: str = "alice",
    ) -> Response:
        """The same, and it has to work."""
        response = await self.ask(method, target, data, headers, user)
        assert response.status < 300, (method, target, response.body)
        return response

    async def refusal(
        self,
        method: str,
        target: str,
        data: bytes = b"",
        headers: Headers | None = None,
        user: str = "alice",
    ) -> str:
        """The code with which it is refused."""
        response = await self.ask(method, target, data, headers, user)
        found = re.search(rb"<Code>([\w.]+)</Code>", response.body)
        assert response.status >= 400, (method, target, response.status)
        assert found is not None, response
        return found[1].decode()

    async def read(self, target: str, user: str = "alice") -> bytes:
        """The bytes of an object, or of a document."""
        response = await self.do("GET", target, user=user)
        if response.pieces is None:
            return response.body
        data = b"".join([bytes(piece) async for piece in response.pieces])
        await response.pieces.aclose()
        return data

    async def set_policy(self, *statements: dict[str, Any], bucket: str = BUCKET) -> None:
        await self.do("PUT", f"{bucket}?policy", policy(*statements))


def access_key(user: str) -> str:
    return user.upper() + "0" * 16


def policy(*statements: dict[str, Any]) -> bytes:
    """Of the bucket, about everybody and all that is in it where a statement does not say."""
    resources = ["arn:aws:s3:::bucket", "arn:aws:s3:::bucket/*"]
    usual = {"Effect": "Deny", "Principal": "*", "Resource": resources}
    return json.dumps({"Statement": [usual | statement for statement in statements]}).encode()


def play_inside(
    tmp_path: Path, scene: Callable[[Inside], Awaitable[None]], headers: Headers | None = None
) -> None:
    """Run a test with a bucket of alice's, made with these headers."""

    async def main(cluster: SimCluster) -> None:
        async with cluster.client("gateway", sync=False) as client:
            await cluster.until_registered(client, 1)
            inside = Inside(Gateway(client.shared.env, client), client)
            for name, uid in USERS.items():
                key = Key(SECRET, uid, uid)
                await inside.parts.keys.create(key, User(name), access_key(name))
            await inside.do("PUT", BUCKET, b"", headers)
            await scene(inside)

    simulate_small(tmp_path, main)
