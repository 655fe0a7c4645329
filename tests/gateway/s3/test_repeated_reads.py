"""Reads that are repeated on one connection: each is checked anew, and sees every change."""

import re
from base64 import b64encode
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from hashlib import md5
from pathlib import Path

import pytest
import trio
from msgspec.structs import replace

from dfs.gateway.accounts.accounts import Account, Accounts
from dfs.gateway.s3.auth.accounts import follow
from dfs.gateway.s3.auth.sigv4 import SKEW_S
from dfs.gateway.s3.gateway import Gateway
from dfs.gateway.s3.server import Server
from dfs.messages.common import ROOT
from dfs.messages.operations import Rename, SetAttributes
from dfs.net.http.connection import Request
from dfs.runtime import Stream
from dfs.runtime.network import send_all
from tests.gateway.s3.requests import signed
from tests.gateway.s3.simulated import BUCKET, KEY, SECRET, VERSIONED, Program, run
from tests.support.short_waits import advance_wall_time

ADDRESS = "a:9000"  # on the first program's node
NUMBER = "0e1c1d0c-4f8a-4bd8-8c0b-0a0c8c9b6b8{}"
POLICY = b"""{"Statement": [{"Effect": "Deny", "Principal": "*", "Action": "s3:GetObject",
"Resource": "arn:aws:s3:::bucket/*"}]}"""
_STAMP = re.compile(rb"(?<=id: )[0-9A-F]{16}|(?<=id-2: )[0-9A-F]{16}|[^ ]+(?= GMT\r\nServer)")


class Asking:
    """A program with one connection to the first gateway."""

    def __init__(self, program: Program, stream: Stream) -> None:
        self.program, self._stream, self._number = program, stream, 0
        self.above = f"/{BUCKET}"  # all keys, where the host does not name the bucket

    def request(self, method: str, key: str, **more: str) -> Request:
        """As programs sign it now."""
        self._number = (self._number + 1) % 10
        told = {name.replace("_", "-"): value for name, value in more.items()}
        told["amz-sdk-invocation-id"] = NUMBER.format(self._number)
        now_s = self.program.env.clock.wall_ns() / 1e9
        return signed(method, f"{self.above}/{key}", (KEY, SECRET), now_s, b"", told)

    async def sent(self, head: bytes) -> bytes:
        """What comes back for it."""
        await send_all(self._stream, [head])
        received, buffer = b"", memoryview(bytearray(65536))
        while not _is_whole(received, head.startswith(b"HEAD")):
            while (got := self._stream.recv_nowait(buffer)) is None:
                await self._stream.wait_readable()
            assert got, received
            received += buffer[:got]
        return received

    async def ask(self, method: str, key: str, **more: str) -> bytes:
        """The whole response to a request."""
        return await self.sent(_head(self.request(method, key, **more)))


def _head(request: Request) -> bytes:
    lines = (f"{name}: {value}\r\n" for name, value in request.headers.items())
    return f"{request.method} {request.target} HTTP/1.1\r\n{''.join(lines)}\r\n".encode()


def _is_whole(received: bytes, is_head: bool) -> bool:
    head, found, body = received.partition(b"\r\n\r\n")
    length = re.search(rb"Content-Length: (\d+)", head)
    return bool(found) and (is_head or length is None or len(body) == int(length[1]))


@asynccontextmanager
async def asking(program: Program) -> AsyncIterator[Asking]:
    async with trio.open_nursery() as nursery:
        await nursery.start(Server(program.env, program.gateway).run, ADDRESS)
        stream = await program.env.network.connect(ADDRESS)
        yield Asking(program, stream)
        nursery.cancel_scope.cancel()


def test_a_condition_holds_for_each_object_by_itself(tmp_path: Path) -> None:
    async def scenario(one: Program, _: Program) -> None:
        told = (await one.ask("PUT", "/k", b"data"))[2]
        await one.good("PUT", "/other", b"other")
        async with asking(one) as program:
            await program.ask("GET", "k", if_match=told["ETag"])
            assert (await program.ask("GET", "other", if_match=told["ETag"]))[9:12] == b"412"
            await program.ask("GET", "k", if_none_match='"none"')
            assert (await program.ask("GET", "k", if_none_match=told["ETag"]))[9:12] == b"304"

    run(tmp_path, scenario)


def test_a_key_for_what_is_not_encrypted_is_refused_each_time(tmp_path: Path) -> None:
    key = bytes(32)
    customers = {
        "x_amz_server_side_encryption_customer_algorithm": "AES256",
        "x_amz_server_side_encryption_customer_key": b64encode(key).decode(),
        "x_amz_server_side_encryption_customer_key_md5": b64encode(md5(key).digest()).decode(),
    }

    async def scenario(one: Program, _: Program) -> None:
        await one.good("PUT", "/k", b"data")
        async with asking(one) as program:
            for told in (customers, {"x_amz_server_side_encryption": "AES256"}):
                for method in ("GET", "HEAD") * 4:
                    assert (await program.ask(method, "k", **told))[9:12] == b"400"

    run(tmp_path, scenario)


def test_a_bucket_may_be_the_host(tmp_path: Path) -> None:
    async def scenario(one: Program, _: Program) -> None:
        await one.good("PUT", "/k", b"data")
        await one.good("PUT", "/a/k", b"other")
        one.gateway = Gateway(one.env, one.client, ("s3.test",))
        async with asking(one) as program:
            program.above = ""
            await program.ask("GET", "k", host=f"{BUCKET}.s3.test")
            told = await program.ask("GET", "a/k", host=f"{BUCKET}.s3.test")
            assert told.endswith(b"\r\n\r\nother")
            assert (await program.ask("GET", "k", host="none.s3.test"))[9:12] == b"404"

    run(tmp_path, scenario)


async def _written(program: Program) -> None:
    await program.good("PUT", "/a/k", b"other")


async def _deleted(program: Program) -> None:
    await program.good("DELETE", "/a/k")


async def _tagged(program: Program) -> None:
    tags = b"<Tagging><TagSet><Tag><Key>a</Key><Value>b</Value></Tag></TagSet></Tagging>"
    await program.good("PUT", "/a/k?tagging", tags)


async def _moved(program: Program) -> None:
    bucket = await program.directory()
    await program.client.perform(Rename(bucket, b"a", bucket, b"b", 0, ROOT))
    await program.client.commit()


async def _closed(program: Program) -> None:
    directory = await program.directory("a")
    await program.client.perform(SetAttributes(directory, ROOT, mode=0o700, uid=0))
    await program.client.commit()


async def _forbidden(program: Program) -> None:
    await program.good("PUT", "?policy", POLICY)


async def _versioned(program: Program) -> None:
    await program.good("PUT", "?versioning", VERSIONED)


async def _disabled(program: Program) -> None:
    await program.gateway.parts.keys.documents.change(KEY, lambda key: replace(key, enabled=False))


async def _account_disabled(program: Program) -> None:
    accounts = Accounts(program.env, program.client)
    await accounts.add(Account(7, "program", 7, enabled=False))
    await follow(program.gateway.parts.keys, accounts, 7)


@pytest.mark.parametrize("is_own", [True, False])
@pytest.mark.parametrize(
    ("change", "status"),
    [
        (_written, b"200"),
        (_deleted, b"404"),
        (_tagged, b"200"),
        (_moved, b"404"),
        (_closed, b"403"),
        (_forbidden, b"403"),
        (_versioned, b"200"),
        (_disabled, b"403"),
        (_account_disabled, b"403"),
    ],
)
def test_the_next_read_sees_a_change(
    tmp_path: Path,
    change: Callable[[Program], Awaitable[None]],
    status: bytes,
    is_own: bool,
) -> None:
    """Whether this gateway has changed that or another one."""

    async def scenario(one: Program, two: Program) -> None:
        await two.good("PUT", "/a/k", b"data")
        async with asking(one) as program:
            for method in ("GET", "HEAD"):
                await program.ask(method, "a/k")
            before = await program.ask("GET", "a/k")
            await change(one if is_own else two)
            told = [await program.ask(method, "a/k") for method in ("GET", "HEAD")]
            assert [answer[9:12] for answer in told] == [status, status]
            assert _STAMP.sub(b"", told[0]) != _STAMP.sub(b"", before)

    run(tmp_path, scenario)


def test_each_signature_is_checked(tmp_path: Path) -> None:
    async def scenario(one: Program, _: Program) -> None:
        await one.good("PUT", "/k", b"data")
        async with asking(one) as program:
            await program.ask("GET", "k")
            old = _head(program.request("GET", "k"))
            number = re.search(rb"invocation-id: (\S+)", old)
            assert number is not None
            others = (
                re.sub(rb"(?<=Signature=)\w", lambda m: b"1" if m[0] == b"0" else b"0", old),
                old.replace(number[1], number[1][::-1]),
                old.replace(number[1], number[1][:-18] + b"\r\nRange: bytes=1-2"),
                re.sub(rb"(?<=x-amz-date: \d{8}T)\d{6}", b"000000", old),
                re.sub(rb"(?<=x-amz-date: )\d{8}T\d{6}Z", b"9" * 16, old),
            )
            for head in others:
                assert head != old
                assert (await program.sent(head))[9:12] == b"403"
            assert (await program.sent(old))[9:12] == b"200"
            await advance_wall_time(one.env.clock, SKEW_S + 1)
            assert (await program.sent(old))[9:12] == b"403"

    run(tmp_path, scenario)


def test_what_is_no_request_is_refused_in_full(tmp_path: Path) -> None:
    """Also where the one before wanted nothing but a head."""

    async def scenario(one: Program, _: Program) -> None:
        async with asking(one) as program:
            await program.ask("HEAD", "none")
            assert b"<Code>InvalidRequest</Code>" in await program.sent(b"GET / HTTP/1.1\r\n\r\n")

    run(tmp_path, scenario)
