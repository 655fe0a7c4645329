"""Commands and an S3 gateway beside the web gateways of a simulated cluster."""

from contextlib import aclosing

from dfs.cli.files import cp, get, put
from dfs.cli.files.copy_options import CopyOptions
from dfs.cli.target import CommandSession
from dfs.client import Client
from dfs.client.tree import Tree
from dfs.gateway.accounts.accounts import Account
from dfs.gateway.s3.auth.keys import Key, User
from dfs.gateway.s3.gateway import Gateway
from dfs.messages.common import ROOT, Attributes
from dfs.net.http.connection import Response
from tests.gateway.s3.requests import signed
from tests.gateway.web.site import ANN, Site

KEY = "ANN0ANN0ANN0ANN0", "secret"
VERBS = {"cp": cp.copy, "get": get.get, "put": put.put}


def session_of(site: Site, who: Account, client: Client | None = None) -> CommandSession:
    client = client or site.gateways[1].parts.client
    caller, settings = who.credentials, site.scene.cluster.client_config()
    return CommandSession(client.shared.env, client, Tree(client, caller), caller, 0o022, settings)


async def command(
    session: CommandSession, verb: str, source: object, to: object, **how: bool
) -> int:
    code = await VERBS[verb](session, (str(source),), str(to), CopyOptions(quiet=True, **how))
    await session.client.commit()
    return code


async def stat(site: Site, path: str) -> Attributes:
    return await Tree(site.mount, ROOT).find(path.encode())


async def write(site: Site, path: str, offset: int, data: bytes) -> None:
    """In place, as programs on a mount do."""
    file = await site.mount.open_file((await stat(site, path)).inode, ROOT, write=True)
    await file.write(offset, data)
    await file.close()


class S3:
    """Ann's program, and her bucket `/s3/box`."""

    def __init__(self, site: Site) -> None:
        client = site.gateways[0].parts.client
        self.env, self.gateway = client.shared.env, Gateway(client.shared.env, client)

    @classmethod
    async def at(cls, site: Site) -> S3:
        s3 = cls(site)
        await s3.gateway.parts.keys.create(Key(KEY[1], ANN.uid, ANN.gid), User("ann"), KEY[0])
        await s3.good("PUT", "/box")
        return s3

    async def begin(self, method: str, target: str, data: bytes = b"", **told: str) -> Response:
        more = {name.replace("_", "-"): value for name, value in told.items()}
        now_s = self.env.clock.wall_ns() / 1e9
        return await self.gateway.answer(signed(method, target, KEY, now_s, data, more))

    async def good(self, method: str, target: str, data: bytes = b"", **told: str) -> bytes:
        response = await self.begin(method, target, data, **told)
        assert response.status < 300, response
        if response.pieces is None:
            return response.body
        async with aclosing(response.pieces):
            return b"".join([bytes(piece) async for piece in response.pieces])
