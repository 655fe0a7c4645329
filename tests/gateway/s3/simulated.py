"""Gateways of a simulated cluster, in this process: where it matters who is faster, and when."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import aclosing, asynccontextmanager
from pathlib import Path
from typing import Any

import pytest

from dfs.client import Client
from dfs.gateway.common.election import Holder
from dfs.gateway.s3 import xml
from dfs.gateway.s3.auth.keys import Key, User
from dfs.gateway.s3.gateway import Gateway
from dfs.gateway.s3.store.documents import Documents
from dfs.gateway.s3.store.expiry import Expiry
from dfs.gateway.s3.store.objects import Objects
from dfs.gateway.s3.store.record import Found
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, Rename, SetAttributes
from dfs.net.http.connection import Response
from tests.gateway.s3.requests import signed
from tests.simulation.cluster import Knobs, SimCluster
from tests.support.small_clusters import simulate_small

KEY, SECRET, BUCKET = "SIMULATEDSIMULATED", "secret", "bucket"
VERSIONED = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


class Program:
    """A program that has a key, and a gateway to itself."""

    def __init__(self, client: Client) -> None:
        self.client, self.env = client, client.shared.env
        self.gateway = Gateway(self.env, client)

    async def ask(
        self, method: str, target: str, data: bytes = b"", **headers: str
    ) -> tuple[int, bytes, dict[str, str]]:
        """Status, body and headers of the answer to a request about the bucket."""
        now_s = self.env.clock.wall_ns() / 1e9
        more = {name.replace("_", "-"): value for name, value in headers.items()}
        request = signed(method, f"/{BUCKET}{target}", (KEY, SECRET), now_s, data, more)
        response = await self.gateway.answer(request)
        return response.status, await whole(response), response.headers

    async def good(self, method: str, target: str, data: bytes = b"", **headers: str) -> bytes:
        """The body of an answer that is no refusal."""
        status, body, _ = await self.ask(method, target, data, **headers)
        assert status < 300, (method, target, status, body)
        return body

    async def upload(self, key: str, data: bytes) -> tuple[str, bytes]:
        """Begin one whose parts have to be joined; where it is completed, and by what document."""
        begun = xml.read(
            await self.good("POST", f"/{key}?uploads"), "InitiateMultipartUploadResult"
        )
        place = f"/{key}?uploadId={begun['UploadId']}"
        for body in (b"first try", data):
            _, _, told = await self.ask("PUT", f"{place}&partNumber=1", body)
        part = {"Part": {"PartNumber": 1, "ETag": told["ETag"]}}
        return place, xml.write("CompleteMultipartUpload", part)

    async def versions(self, key: str) -> list[tuple[str, bool]]:
        """Ids of the key's versions, and whether each is the latest."""
        found = xml.read(await self.good("GET", f"?versions&prefix={key}"), "ListVersionsResult")
        listed = xml.items(found.get("Version")) + xml.items(found.get("DeleteMarker"))
        return [(one["VersionId"], one["IsLatest"] == "true") for one in listed]

    async def names(self, *path: str) -> list[str]:
        """What a directory of the bucket has, hidden files among it."""
        page, _ = await self.client.entries_after(await self.directory(*path), b"", 1000, b"")
        return [entry.name.decode() for entry in page]

    async def directory(self, *path: str) -> int:
        """The inode of a directory of the bucket, or the bucket's own."""
        at = self.client.root_inode
        for name in ("s3", BUCKET, *path):
            at = (await self.client.lookup(at, name.encode())).inode
        return at

    async def write_by_hand(self, name: str, data: bytes, mtime_ns: int) -> None:
        """As `rsync -a` does: a file with the time of where it comes from, renamed over the old."""
        directory = await self.directory()
        file = await self.client.create_file(Create(directory, b"new", 0o644, True, ROOT))
        await file.write(0, data)
        await file.flush()
        await file.close()
        await self.client.set_attributes(SetAttributes(file.inode, ROOT, mtime_ns=mtime_ns))
        await self.client.perform(Rename(directory, b"new", directory, name.encode(), 0, ROOT))
        await self.client.commit()

    async def expire(self, day_s: float) -> None:
        """Carry out the lifecycle rules now."""
        holders = Documents(self.env, self.client, Holder, "state")
        await Expiry(self.gateway.parts, holders, day_s).pass_once()


def delay_names(program: Program, monkeypatch: pytest.MonkeyPatch, seconds: float) -> None:
    """Have that gateway take its time before an object gets its name."""
    objects = program.gateway.parts.objects

    async def name(*arguments: object) -> Found:
        await program.env.clock.sleep(seconds)
        return await Objects.name(objects, *arguments)  # type: ignore[arg-type]

    monkeypatch.setattr(objects, "name", name)


async def whole(response: Response) -> bytes:
    """The body of an answer."""
    if response.pieces is None:
        return response.body
    async with aclosing(response.pieces) as pieces:
        return b"".join([bytes(piece) async for piece in pieces])


@asynccontextmanager
async def _two(cluster: SimCluster) -> AsyncIterator[tuple[Program, Program]]:
    async with (
        cluster.client("a", sync=False) as one,
        cluster.client("b", sync=False) as two,
    ):
        await cluster.until_registered(one, 1)
        programs = Program(one), Program(two)
        await programs[0].gateway.parts.keys.create(Key(SECRET, 7, 7), User("program"), KEY)
        await programs[0].good("PUT", "")
        yield programs


def run(
    directory: Path,
    scenario: Callable[[Program, Program], Awaitable[Any]],
    knobs: Knobs | None = None,
) -> None:
    """Run it with two programs and a new bucket."""

    async def main(cluster: SimCluster) -> None:
        async with _two(cluster) as (one, two):
            await scenario(one, two)

    # Gateways know of one leader only, and nothing of replicas.
    simulate_small(directory, main, knobs=knobs)
