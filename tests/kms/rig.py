"""A simulated cluster with a fake key management service, an S3 gateway and the commands."""

import base64
import io
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from functools import partial
from pathlib import Path

import trio

from dfs.cli.operators import kms, kms_status
from dfs.cli.operators.kms_options import ServiceChoice
from dfs.cli.target import CommandSession
from dfs.client import Client
from dfs.client.tree import Tree
from dfs.gateway.s3 import xml
from dfs.gateway.s3.auth.keys import Key, User
from dfs.gateway.s3.gateway import Gateway
from dfs.gateway.s3.store import encryption
from dfs.gateway.s3.store.key_ids import KeyIds
from dfs.messages.common import ROOT
from dfs.net.kms.settings import path_in
from dfs.net.kms.transit import open_transit
from dfs.net.kms.wrapped import key_file_text
from master.backup.format import Reader
from tests.gateway.s3.inside import SECRET, USERS, Inside, access_key
from tests.kms.services import OPERATOR, SERVER, FakeService
from tests.simulation.cluster import KEYS_DIR, Knobs, SimCluster
from tests.support import sim_packs
from tests.support.scenarios import content
from tests.support.sim_packs import Packs
from tests.support.small_clusters import SmallCluster

NODE, ADDRESS = "kms", "localhost:8200"  # the simulated network has no TLS
REFRESH_S, KEEP_S = 5, 30
CLASS_KEY = content(99, 32)
OPERATOR_TOKEN = "/keys-of-the-operator/token"


def sse(key_id: str = "acme") -> dict[str, str]:
    return {encryption.HEADER: "aws:kms"} | ({encryption.KEY_ID: key_id} if key_id else {})


def default_encryption(key_id: str) -> bytes:
    default = {"SSEAlgorithm": "aws:kms", "KMSMasterKeyID": key_id}
    rule = {"Rule": {"ApplyServerSideEncryptionByDefault": default}}
    return xml.write(encryption.CONFIGURATION, rule)


def decompressed(dump: bytes) -> bytes:
    batches = Reader(io.BytesIO(dump).read, "the dump").batches()
    return b"".join(key + value for _, rows in batches for key, value in rows)


def spellings(secret: bytes) -> list[bytes]:
    return [secret, secret.hex().encode(), base64.b64encode(secret)[:-2]]


class Rig(Packs):
    """One site. Its chunkservers and its client have `kms.toml`."""

    def __init__(self, cluster: SimCluster, client: Client, service: FakeService) -> None:
        super().__init__(cluster, client, {})
        self.service, self.clock = service, cluster.world.clock
        self.token, self.operator_token = service.token(SERVER), service.token(OPERATOR)
        self.servers = [address.partition(":")[0] for address in cluster.chunkservers.values()]
        for node in self.servers:
            self.configure(node)
        self.use_client(client)

    def use_client(self, client: Client) -> None:
        self.client, self.env = client, client.shared.env
        self.ids = KeyIds(self.env, client)
        self.configure(self.env.name)
        self.put_file(self.env.name, OPERATOR_TOKEN, self.operator_token)

    def put_file(self, node: str, path: str, text: str) -> None:
        disk = self.world.env(node).disk
        for parent in reversed(Path(path).parents[:-1]):
            disk.make_directory(str(parent))
        disk.write_file(path, text.encode())

    def configure(self, node: str, token: str = "", keep_s: int = KEEP_S) -> None:
        path = path_in(self.cluster.client_config())
        text = f'address = "http://{ADDRESS}"\ntoken_file = "token"\n'
        self.put_file(node, path, f"{text}refresh_s = {REFRESH_S}\nkeep_s = {keep_s}\n")
        self.put_file(node, str(Path(path).with_name("token")), token or self.token)

    # -- commands

    @property
    def session(self) -> CommandSession:
        client = self.client
        return CommandSession(self.env, client, Tree(client, ROOT), ROOT, 0, client.shared.config)

    def transit(self, token_file: str = OPERATOR_TOKEN):
        return open_transit(self.env, path_in(self.client.shared.config), token_file)

    async def add(self, id_: str = "acme", *buckets: str, transit_key: str | None = None) -> None:
        choice = ServiceChoice(token_file=OPERATOR_TOKEN)
        await kms.add(self.session, id_, buckets or ("bucket",), transit_key, choice)

    async def rotate(self, id_: str = "acme") -> None:
        async with self.transit() as transit:
            await self.ids.rotate(transit, id_)

    async def rewrap(self, id_: str = "acme", other: str | None = None) -> None:
        async with self.transit() as transit:
            await self.ids.rewrap(transit, id_, other)

    async def survey(self) -> kms_status.Survey:
        return await kms_status.survey(self.session, self.transit)

    async def findings(self) -> dict[str, str]:
        problems = (await self.health()).problems
        assert len({one.code for one in problems}) == len(problems), problems
        return {one.code: one.text for one in problems}

    # -- classes

    async def put_wrapped_key(self, key: bytes = CLASS_KEY) -> None:
        async with self.transit() as transit:
            self.put_key_file(key_file_text(await transit.wrap("packs", key)))

    def put_key_file(self, text: str, servers: list[str] | None = None) -> None:
        for node in servers or self.servers:
            self.put_file(node, f"{KEYS_DIR}/archive.key", text)

    async def with_class(self, **fields) -> None:
        """Give the root a class with a wrapped key."""
        await self.put_wrapped_key()
        await self.set_class((await self.create("secret", key="archive", **fields)).number)

    # -- S3

    @asynccontextmanager
    async def gateway(self, node: str = "gateway") -> AsyncIterator[Inside]:
        """A new gateway, with the buckets "bucket" and "other"."""
        self.configure(node)
        async with self.cluster.client(node, sync=False) as client:
            inside = Inside(Gateway(client.shared.env, client), client)
            if await inside.parts.keys.find(access_key("alice")) is None:
                key = Key(SECRET, USERS["alice"], USERS["alice"])
                await inside.parts.keys.create(key, User("alice"), access_key("alice"))
                await inside.do("PUT", "/bucket")
                await inside.do("PUT", "/other")
            jobs = trio.CancelScope()
            self.world.spawn(node, partial(_run_jobs, inside, jobs))
            try:
                yield inside
            finally:
                jobs.cancel()

    async def secrets(self) -> list[bytes]:
        """Return the tokens and all plain keys, in each spelling."""
        stored = (await self.ids.data_keys.all()).values()
        keys = [CLASS_KEY, *(self.service.plain(key.wrapped) for key in stored)]
        tokens = [self.token.encode(), self.operator_token.encode()]
        return [*tokens, *(spelling for key in keys for spelling in spellings(key))]

    def stored_bytes(self) -> bytes:
        """Return all files of masters and chunkservers but their tokens."""
        found = []
        for node in (*self.servers, *map(self.cluster.master_node, self.cluster.masters)):
            media = self.world.disk(node)
            for path in (path for path in media.files("/") if not path.endswith("/token")):
                found += [page for _, page in sorted(media.inode(path).content(0, 8 << 20).items())]
        return b"".join(found)


async def _run_jobs(inside: Inside, scope: trio.CancelScope, _env) -> None:
    with scope:
        async with trio.open_nursery() as nursery:
            for job in inside.parts.data_keys.jobs:
                nursery.start_soon(job.run)


async def start_service(world) -> FakeService:
    service = FakeService()
    service.now_s = world.clock.monotonic
    service.create("packs", "acme")
    await world.start(NODE, partial(service.run, ADDRESS))
    return service


def play(
    directory: Path,
    scene: Callable[[Rig], Awaitable[None]],
    knobs: Knobs | None = None,
    chunkservers: int = 3,
) -> None:
    """Run a scene. Afterwards the files that it has written must be readable."""

    async def scenario(packs: Packs) -> None:
        rig = Rig(packs.cluster, packs.client, await start_service(packs.world))
        rig.files = packs.files
        await scene(rig)

    sim_packs.simulate(directory, chunkservers, scenario, knobs=knobs or Knobs(), kind=SmallCluster)
