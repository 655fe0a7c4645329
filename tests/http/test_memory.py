"""What clients make a gateway hold stays within its budget, and others are still served."""

import random
from collections.abc import AsyncIterator
from contextlib import asynccontextmanager, suppress
from pathlib import Path

import pytest
import trio

from dfs.daemon.memory_budget import Budget, Claim
from dfs.files.documents import Documents
from dfs.gateway.s3 import server as s3_server
from dfs.gateway.web import gateway
from dfs.net.http.server import Server
from dfs.runtime import Stream
from dfs.runtime.network import send_all
from tests.conftest import ExpectedLogs
from tests.files.access_methods import KEY, S3, stat
from tests.gateway.s3.requests import signed
from tests.gateway.web.site import ANN, BOB, Site, on_site
from tests.support.http_heads import MIB, head

LIMIT = 32 * MIB
ADDRESS = "web-1:8080"


def test_claims_add_up_and_never_exceed_the_budget() -> None:
    chance, budget = random.Random(1), Budget(8 * MIB)
    claims = [
        Claim(budget, lambda: chance.choice("abc"), chance.choice((0, 999))) for _ in range(40)
    ]
    refused = 0
    for _ in range(3000):
        claim, size = chance.choice(claims), int(chance.expovariate(1 / 200_000))
        step = chance.choice((claim.try_take, claim.try_take, claim.give_back, claim.release))
        refused += step(size) is False
        assert sum(one.held_bytes - 999 for one in claims) <= budget.used_bytes <= 8 * MIB
    for claim in claims:
        claim.release()
    assert refused > 0 == budget.used_bytes


@asynccontextmanager
async def serving(server: Server) -> AsyncIterator[Server]:
    server.budget.limit_bytes = LIMIT
    async with trio.open_nursery() as nursery:
        await nursery.start(server.run, ADDRESS)
        yield server
        nursery.cancel_scope.cancel()


async def sent(site: Site, data: bytes) -> Stream:
    stream = await site.mount.shared.env.network.connect(ADDRESS)
    with suppress(OSError):
        await send_all(stream, [data])
    return stream


async def answer_on(site: Site, stream: Stream) -> bytes:
    """The first bytes of the answer; b"" if the request is still being served."""
    buffer = bytearray(2000)
    with site.scene.clock.move_on_after(1.0), suppress(OSError):
        await stream.wait_readable()
        return bytes(buffer[: stream.recv_nowait(memoryview(buffer)) or 0])
    return b""


async def flood(
    site: Site, server: Server, data: bytes, count: int
) -> tuple[list[bytes], list[Stream]]:
    """Send that on many connections, and read nearly nothing. Returns statuses and streams."""
    streams = [await sent(site, data) for _ in range(count)]
    statuses = [(await answer_on(site, stream))[9:12] for stream in streams]
    assert LIMIT // 4 < server.budget.used_bytes <= LIMIT
    return statuses, streams


async def ended(site: Site, server: Server, streams: list[Stream]) -> None:
    for stream in streams:
        stream.close()
    await site.scene.clock.sleep(1.0)
    assert server.budget.used_bytes == 0


def test_the_web_gateway_refuses_who_holds_much_and_serves_the_others(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("memory for requests is used up")

    async def work(site: Site) -> None:
        ann, bob = await site.user(ANN), await site.user(BOB)
        await ann.good("PUT", "content/ann/large", bytes(12 * MIB))
        await site.put(BOB, "/bob/a", bytes(MIB))
        floods = (
            head("POST", "/api/v1/tokens", ann.headers, MIB) + b"{",
            head("GET", "/api/v1/content/ann/large", ann.headers),
            head("GET", "/api/v1/content/ann", ann.headers),
        )
        async with serving(gateway.Server(ann.gateway.parts.env, ann.gateway)) as server:
            for data in floods:
                statuses, streams = await flood(site, server, data, 16)
                assert b"429" in statuses
                streams.append(await sent(site, head("GET", "/api/v1/content/bob/a", bob.headers)))
                answer = await answer_on(site, streams[-1])
                while b"\r\n\r\n" not in answer and (more := await answer_on(site, streams[-1])):
                    answer += more
                assert answer.startswith(b"HTTP/1.1 200 ")
                assert b"\r\nDate: " in answer
                await ended(site, server, streams)

    on_site(tmp_path, work)


def test_the_s3_gateway_counts_what_strangers_send(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("memory for requests is used up")

    async def work(site: Site) -> None:
        s3 = await S3.at(site)
        form = {"content-type": "multipart/form-data; boundary=b"}
        field = (
            b'--b\r\nContent-Disposition: form-data; name="%d"\r\n\r\n' + bytes(20_000) + b"\r\n"
        )
        fields = b"".join(field % number for number in range(4))
        many = {f"x{number}": "y" for number in range(2500)}
        floods = (
            head("POST", "/box?delete", {}, 100_000) + b"<",
            head("POST", "/box", form, MIB) + fields,
            head("POST", "/box?delete", many, 10),
        )
        async with serving(s3_server.Server(s3.env, s3.gateway)) as server:
            for data in floods:
                statuses, streams = await flood(site, server, data, 20)
                assert b"503" in statuses
                own = signed("GET", "/box", KEY, s3.env.clock.wall_ns() / 1e9).headers
                streams.append(await sent(site, head("GET", "/box", own)))
                assert (await answer_on(site, streams[-1])).startswith(b"HTTP/1.1 200 ")
                await ended(site, server, streams)

    on_site(tmp_path, work)


def test_listings_are_claimed_and_idle_connections_give_way(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("memory for requests is used up")

    async def work(site: Site) -> None:
        ann, path = await site.user(ANN), "/ann"
        for _ in range(14):
            folder = await site.folder(ANN, path := f"{path}/{'x' * 250}")
        for number in range(30):
            await site.put(ANN, f"{path}/{number}")
        async with serving(gateway.Server(ann.gateway.parts.env, ann.gateway)) as server:
            server.budget.limit_bytes = MIB
            idle = [await sent(site, b"") for _ in range(40)]
            for limit, status in ((30, b"429"), (2, b"200")):
                asked = head("GET", f"/api/v1/files/{folder}/children?limit={limit}", ann.headers)
                assert (await answer_on(site, await sent(site, asked)))[9:12] == status
            assert idle[0].recv_nowait(memoryview(bytearray(1))) == 0
            assert server.budget.used_bytes <= MIB

    on_site(tmp_path, work)


@pytest.mark.parametrize(
    ("headers", "status"),
    [({"transfer-encoding": "chunked"}, b"303"), ({"x": "y" * 33_000}, b"431")],
    ids=["two lengths", "long head"],
)
def test_a_doubtful_request_ends_its_connection(
    tmp_path: Path, headers: dict[str, str], status: bytes
) -> None:
    async def work(site: Site) -> None:
        web, own = site.gateways[0], {"sec-fetch-site": "same-origin"}
        async with serving(gateway.Server(web.parts.env, web)):
            data = head("POST", "/login/code", own | headers, 5) + b"0\r\n\r\n"
            answer = await answer_on(site, await sent(site, data))
        assert answer[9:12] == status
        assert b"\r\nConnection: close\r\n" in answer

    on_site(tmp_path, work)


def test_names_that_strangers_ask_for_are_not_remembered_without_end(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        client = site.gateways[0].parts.client
        held, keys = client.shared.leases.held, Documents(client.shared.env, client, int, "keys")
        await Documents(site.mount.shared.env, site.mount, int, "keys").add("one", 1)
        for number in range(300):  # more than come with a look-up, so the listing is not known
            await site.put(ANN, f"/.dfs-s3/keys/{number}")
        await site.scene.clock.sleep(1.0)
        held.most_bytes, folder = 20_000, (await stat(site, "/.dfs-s3/keys")).inode
        for number in range(100):
            assert await keys.read(f"wrong-{number}") is None
        assert held.find_name(folder, b"wrong-0") == b""
        await site.scene.clock.sleep(2.0)
        assert held.find_name(folder, b"wrong-0") is None
        assert await keys.read("one") == 1

    on_site(tmp_path, work)
