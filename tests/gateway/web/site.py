"""Web gateways of a simulated cluster, with three users and a guest."""

import json
from collections.abc import Awaitable, Callable
from contextlib import AsyncExitStack, aclosing
from dataclasses import dataclass
from pathlib import Path
from typing import Any

from dfs.client import Client
from dfs.client.tree import Tree
from dfs.gateway.accounts.accounts import Account
from dfs.gateway.accounts.tokens import Token
from dfs.gateway.web.call import API
from dfs.gateway.web.gateway import Gateway
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, MakeDirectory, SetAttributes
from dfs.net.http.connection import PIECE_BYTES, Request, Response
from dfs.runtime import Buffer
from tests.client.doors import Doors
from tests.client.scene import Scene
from tests.simulation.cluster import Knobs, SimCluster
from tests.simulation.taps import Taps
from tests.support.small_clusters import simulate_small

ANN = Account(1001, "ann", 1001, (2000,), "admin", "/ann")
BOB = Account(1002, "bob", 1002, (2000,), home="/bob")
EVE = Account(1003, "eve", 1003, home="/eve")
GUEST = Account(1004, "guest", 1004, role="guest")
CHUNKSERVERS = 3  # of a site that names no number; tests/gateway/conftest.py lowers it


class Body:
    """The body of a request, which is there at once."""

    def __init__(self, data: bytes) -> None:
        self.length_bytes: int | None = len(data)
        self._rest = memoryview(data)

    async def read(self, most_bytes: int = PIECE_BYTES) -> Buffer:
        piece, self._rest = self._rest[:most_bytes], self._rest[most_bytes:]
        return piece


@dataclass
class Answer:
    status: int
    headers: dict[str, str]
    data: bytes

    @property
    def json(self) -> Any:
        return json.loads(self.data)


@dataclass
class User:
    """Somebody who asks one gateway. Targets without a leading slash are below /api/v1."""

    gateway: Gateway
    headers: dict[str, str]
    address: str = "127.0.0.1"

    async def begin(self, method: str, target: str, body: Any = b"", **headers: str) -> Response:
        """`body` is bytes, or goes as JSON. Names of headers have _ for -."""
        data = body if isinstance(body, bytes) else json.dumps(body).encode()
        told = {"host": "localhost", **self.headers}
        told |= {name.replace("_", "-"): value for name, value in headers.items()}
        target = target if target.startswith("/") else f"{API}/{target}"
        request = Request(method, target, told, Body(data), f"{self.address}:50000")
        return await self.gateway.answer(request)

    async def ask(self, method: str, target: str, body: Any = b"", **headers: str) -> Answer:
        """Like `begin`, and read the whole answer."""
        response = await self.begin(method, target, body, **headers)
        if response.pieces is None:
            return Answer(response.status, response.headers, response.body)
        async with aclosing(response.pieces):
            data = b"".join([bytes(piece) async for piece in response.pieces])
        return Answer(response.status, response.headers, data)

    async def good(self, method: str, target: str, body: Any = b"", **headers: str) -> Any:
        """The JSON of an answer that is no refusal."""
        answer = await self.ask(method, target, body, **headers)
        assert answer.status < 300, (method, target, answer)
        return answer.json if answer.data else None


@dataclass
class Site:
    """Two gateways and a mount. Each user has a home of mode 0700, named after him."""

    scene: Scene
    gateways: list[Gateway]
    mount: Client

    async def user(self, account: Account, gateway: int = 0, **limits: Any) -> User:
        """Log in with a new token, which has these limits."""
        secret = await self.gateways[0].parts.tokens.create(Token(account.uid, **limits))
        return User(self.gateways[gateway], {"authorization": f"Bearer {secret}"})

    def stranger(self, gateway: int = 0) -> User:
        return User(self.gateways[gateway], {})

    async def put(self, owner: Account, path: str, data: bytes = b"", mode: int = 0o644) -> str:
        """Write a file through the mount. Returns its id."""
        place = await Tree(self.mount, ROOT).place(path.encode())
        file = await self.mount.create_file(Create(place.parent, place.name, mode, False, ROOT))
        await file.write(0, data)
        await file.close()
        return await self._give(file.inode, owner)

    async def folder(self, owner: Account, path: str, mode: int = 0o755) -> str:
        """Make a directory through the mount. Returns its id."""
        place = await Tree(self.mount, ROOT).place(path.encode())
        await self.mount.perform(MakeDirectory(place.parent, place.name, mode, ROOT))
        return await self._give((await self.mount.lookup(place.parent, place.name)).inode, owner)

    async def _give(self, inode: int, owner: Account) -> str:
        await self.mount.perform(SetAttributes(inode, ROOT, uid=owner.uid, gid=owner.gid))
        return str(inode)


def on_site(
    directory: Path,
    work: Callable[[Site], Awaitable[None]],
    *,
    seed: int = 1,
    knobs: Knobs | None = None,
    masters: int | None = None,
    chunkservers: int | None = None,
) -> None:
    """Run a test on a new cluster."""
    doors = Doors()

    async def main(cluster: SimCluster) -> None:
        assert await cluster.until_redundant(10)
        scene = Scene(cluster, doors)
        async with AsyncExitStack() as stack:
            names = ("mount", "web-1", "web-2")
            mount, *clients = [await stack.enter_async_context(scene.mount(n)) for n in names]
            site = Site(scene, [Gateway(one.shared.env, one) for one in clients], mount)
            for account in (ANN, BOB, EVE, GUEST):
                await site.gateways[0].parts.accounts.add(account)
                if account.home:
                    await site.folder(account, account.home, 0o700)
            await work(site)

    with Taps() as taps:
        doors.attach(taps)
        servers = chunkservers or CHUNKSERVERS
        simulate_small(directory, main, seed, knobs, chunkservers=servers, masters=masters)
