"""Requests and answers as they go over a connection."""

from pathlib import Path

import h11
import pytest
import trio
from hypothesis import given
from hypothesis import strategies as st

from dfs.client import OpenFile
from dfs.files.user_files import READ_BYTES
from dfs.gateway.s3 import xml
from dfs.gateway.s3.http import STILL_S
from dfs.gateway.s3.server import Server
from dfs.net.http.connection import IDLE_S, plain_head
from dfs.net.http.server import WATCH_S
from dfs.runtime import Buffer
from dfs.runtime.network import send_all
from tests.gateway.s3.requests import signed
from tests.gateway.s3.simulated import BUCKET, KEY, SECRET, Program, delay_names, run
from tests.support.s3_wire import ADDRESS, exchange


@pytest.mark.parametrize("is_refused", [False, True])
def test_who_waits_long_for_a_completion_hears_that_it_goes_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_refused: bool
) -> None:
    async def scenario(one: Program, two: Program) -> None:
        delay_names(two, monkeypatch, 2.5 * STILL_S)
        place, parts = await one.upload("k", b"data")
        if is_refused:
            await one.good("PUT", "/k", b"there")
        async with trio.open_nursery() as nursery:
            await nursery.start(Server(one.env, one.gateway).run, ADDRESS)
            nursery.start_soon(lambda: two.ask("POST", place, parts, if_none_match="*"))
            await one.env.clock.sleep(1)
            wanted = parts.replace(b"<PartNumber>1<", b"<PartNumber>2<") if is_refused else parts
            head, body = await exchange(one, "POST", f"/{BUCKET}{place}", wanted)
            nursery.cancel_scope.cancel()
        assert head.startswith(b"HTTP/1.1 200 ")
        assert b"Content-Length" not in head
        pieces = body.split(b"\r\n")
        assert pieces[:6] == [b"27", xml.DECLARATION, b"1", b" ", b"1", b" "]
        assert pieces[-3:] == [b"0", b"", b""]
        root = "Error" if is_refused else "CompleteMultipartUploadResult"
        told = xml.read(b"".join(pieces[1::2]), root)
        assert told.get("Code") == "InvalidPart" if is_refused else told["Key"] == "k"

    run(tmp_path, scenario)


@pytest.mark.parametrize("is_part", [True, False])
def test_who_waits_long_for_a_copy_hears_that_it_goes_on(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_part: bool
) -> None:
    async def scenario(one: Program, _: Program) -> None:
        await one.good("PUT", "/source", bytes(3 * READ_BYTES))
        place = (await one.upload("k", b""))[0] + "&partNumber=2" if is_part else "/k"
        told = {"x_amz_copy_source": f"{BUCKET}/source"}
        if not is_part:  # else the chunks are shared, which takes no time
            told["x_amz_server_side_encryption"] = "AES256"

        async def slowly(file: OpenFile, offset: int, data: Buffer) -> None:
            await one.env.clock.sleep(STILL_S)
            await write(file, offset, data)

        write = OpenFile.write
        monkeypatch.setattr(OpenFile, "write", slowly)
        async with trio.open_nursery() as nursery:
            await nursery.start(Server(one.env, one.gateway).run, ADDRESS)
            head, body = await exchange(one, "PUT", f"/{BUCKET}{place}", b"", "", **told)
            nursery.cancel_scope.cancel()
        assert head.startswith(b"HTTP/1.1 200 ")
        pieces = body.split(b"\r\n")
        assert pieces[1:6] == [xml.DECLARATION, b"1", b" ", b"1", b" "]
        root = "CopyPartResult" if is_part else "CopyObjectResult"
        assert xml.read(b"".join(pieces[1::2]), root)["ETag"]

    run(tmp_path, scenario)


def test_who_reads_slowly_gets_it_all(tmp_path: Path) -> None:
    async def scenario(one: Program, _: Program) -> None:
        size = 2 << 20
        await one.good("PUT", "/k", bytes(size), x_amz_acl="public-read")
        async with trio.open_nursery() as nursery:
            await nursery.start(Server(one.env, one.gateway).run, ADDRESS)
            stream, buffer = await one.env.network.connect(ADDRESS), memoryview(bytearray(size))
            await send_all(stream, [f"GET /{BUCKET}/k HTTP/1.1\r\nHost: a\r\n\r\n".encode()])
            received = 0
            while received < size:
                await stream.wait_readable()
                await one.env.clock.sleep(IDLE_S / 14)
                got = stream.recv_nowait(buffer[: 64 << 10])
                assert got, received
                received += got
            nursery.cancel_scope.cancel()

    run(tmp_path, scenario)


def test_who_sends_slowly_after_all_is_listened_to(tmp_path: Path) -> None:
    """The first megabytes are often taken by buffers on the way, and fast."""

    async def scenario(one: Program, _: Program) -> None:
        data = bytes(5 << 20)
        async with trio.open_nursery() as nursery:
            await nursery.start(Server(one.env, one.gateway).run, ADDRESS)
            now_s = one.env.clock.wall_ns() / 1e9
            request = signed("PUT", f"/{BUCKET}/k", (KEY, SECRET), now_s, data)
            told = request.headers | {"content-length": str(len(data))}
            lines = [f"PUT /{BUCKET}/k HTTP/1.1", *(f"{n}: {value}" for n, value in told.items())]
            stream = await one.env.network.connect(ADDRESS)
            await send_all(stream, ["\r\n".join([*lines, "", ""]).encode(), data[: 4 << 20]])
            for piece in [bytes(64 << 10)] * 16:
                await one.env.clock.sleep(IDLE_S / 14)
                await send_all(stream, [piece])
            buffer = bytearray(65536)
            while (got := stream.recv_nowait(memoryview(buffer))) is None:
                await stream.wait_readable()
            assert buffer[:got].startswith(b"HTTP/1.1 200 ")
            nursery.cancel_scope.cancel()

    run(tmp_path, scenario)


def test_a_request_may_have_the_whole_url(tmp_path: Path) -> None:
    async def scenario(one: Program, _: Program) -> None:
        await one.good("PUT", "/k", b"data")
        async with trio.open_nursery() as nursery:
            await nursery.start(Server(one.env, one.gateway).run, ADDRESS)
            for url in ("", "http://gateway", "HTTP://gateway:80"):
                assert (await exchange(one, "GET", f"/{BUCKET}/k", url=url))[1] == b"data"
            nursery.cancel_scope.cancel()

    run(tmp_path, scenario)


@pytest.mark.parametrize(
    ("method", "target", "headers"),
    [
        ("PUT", "/k?renameObject", {}),
        ("PUT", "/k?annotation&annotationName=a", {}),
        ("DELETE", "/k?annotation&annotationName=a", {}),
        ("PUT", "/k?append&position=3", {}),
        ("PUT", "/k", {"x_amz_write_offset_bytes": "3"}),
        ("DELETE", "?metadataTable", {}),
    ],
)
def test_a_call_that_is_not_known_changes_nothing(
    tmp_path: Path, method: str, target: str, headers: dict[str, str]
) -> None:
    async def scenario(one: Program, _: Program) -> None:
        await one.good("PUT", "/k", b"all")
        told = await one.ask(method, target, b"more", **headers)
        assert told[0] == 501
        assert await one.good("GET", "/k") == b"all"
        await one.good("DELETE", "/k?versionId=")

    run(tmp_path, scenario)


WORDS = "GET|PUT|get||GET /|/a?b=%20|*| |HTTP/1.1|HTTP/1.0"
LINES = (
    "Host: a|host:a|Host : a|X-A: b|x-a: B|X-A:  b | folded|X-\u00e4: b|: b||Upgrade: a"
    "|X-B: \u00e4|X-B: \t|X-B:|X-B: a\tb|X-B: a\nb|X-B: a\0|X-B: a\x01"
    "|Content-Length: 3|content-length: 4|Content-Length: -1|Content-Length: 3, 3"
    "|Content-Length: 1_0|Transfer-Encoding: chunked|Transfer-Encoding: gzip"
)


@given(
    st.lists(st.sampled_from(WORDS.split("|")), max_size=4),
    st.lists(st.sampled_from(LINES.split("|")), max_size=5),
    st.sampled_from(["", "abc"]),
)
def test_a_plain_head_is_read_as_h11_reads_it(first: list[str], rest: list[str], body: str) -> None:
    raw = "\r\n".join([" ".join(first), *rest, "", body]).encode("latin-1")
    compare(raw)
    raw = "\r\n".join(["GET /a HTTP/1.1", "Host: a", *rest, "", body]).encode("latin-1")
    compare(raw)


def compare(raw: bytes) -> None:
    """Compare, unless the head is left to h11 anyway."""
    found = plain_head(raw)
    if found is None:
        return
    reader = h11.Connection(h11.SERVER)
    reader.receive_data(raw)
    event = reader.next_event()
    assert isinstance(event, h11.Request)
    assert event.http_version == b"1.1"
    method, target, headers, end = found
    assert (method.encode(), target.encode()) == (event.method, event.target)
    assert [(n.encode(), v.encode()) for n, v in headers.items()] == list(event.headers)
    assert raw[end:] == reader.trailing_data[0]


def test_most_heads_are_plain() -> None:
    found = plain_head(b"GET /a?b HTTP/1.1\r\nHost: a:1\r\nX-A: b c\r\n\r\nrest")
    assert found is not None
    assert found[:3] == ("GET", "/a?b", {"host": "a:1", "x-a": "b c"})


def test_a_newcomer_displaces_who_has_been_silent_for_longest(tmp_path: Path) -> None:
    async def scenario(one: Program, _: Program) -> None:
        await one.good("PUT", "/k", b"data")
        async with trio.open_nursery() as nursery:
            server = Server(one.env, one.gateway, connections_max=2)
            await nursery.start(server.run, ADDRESS)
            silent = [await one.env.network.connect(ADDRESS) for _ in range(2)]
            await one.env.clock.sleep(1)
            assert (await exchange(one, "GET", f"/{BUCKET}/k"))[1] == b"data"
            await one.env.clock.sleep(1)  # for the end of the other connection to arrive
            buffer = memoryview(bytearray(1))
            assert [stream.recv_nowait(buffer) for stream in silent] == [0, None]
            nursery.cancel_scope.cancel()

    run(tmp_path, scenario)


def test_who_asks_nothing_for_long_is_left_without_a_word(tmp_path: Path) -> None:
    """An answer to no request would be taken for that to the next one."""

    async def scenario(one: Program, _: Program) -> None:
        async with trio.open_nursery() as nursery:
            await nursery.start(Server(one.env, one.gateway).run, ADDRESS)
            stream, buffer = await one.env.network.connect(ADDRESS), memoryview(bytearray(1))
            await one.env.clock.sleep(IDLE_S - 1)
            assert stream.recv_nowait(buffer) is None
            await one.env.clock.sleep(WATCH_S + 2)
            assert stream.recv_nowait(buffer) == 0
            nursery.cancel_scope.cancel()

    run(tmp_path, scenario)
