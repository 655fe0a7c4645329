"""The client of an outside bucket returns the right bytes or a clear error, whatever happens."""

from collections.abc import Awaitable, Callable
from dataclasses import replace

import pytest
import trio

from chunkserver.packs.bucket import ATTEMPTS, Bucket, BucketSettings, parse_settings
from dfs.errors import Code, Failure
from dfs.gateway.s3 import xml
from dfs.net.http.client import CONNECTIONS_MAX
from dfs.net.http.connection import Response
from tests.simulation.world import World
from tests.support import sim_bucket
from tests.support.sim_bucket import FAULTS, NODE, SETTINGS, SimBucket, answering, error

DATA = bytes(range(251)) * 5000
FILE = (
    'endpoint = "https://s3.test"\nbucket = "b"\naccess_key = "a"\nsecret_key = "hush"\n'
    'region = "r"\nprefix = ""\npath_style = false\nca_file = ""\n'
)
CALLS: dict[str, Callable[[Bucket], Awaitable[object]]] = {
    "put": lambda bucket: bucket.put("k", DATA),
    "get": lambda bucket: bucket.get("k", 10, 10),
    "delete": lambda bucket: bucket.delete("k"),
    "list": lambda bucket: bucket.list("", "t"),
}


def play(scenario, settings: BucketSettings = SETTINGS, served: BucketSettings = SETTINGS) -> str:
    world, outside = World(1), SimBucket(served)

    async def main() -> None:
        await world.start(NODE, outside.run)
        await scenario(Bucket(world.env("server"), "cold", settings), outside, world)

    world.run(main)
    return world.trace_hash()


async def fails(call: Awaitable[object], code: Code, text: str = "") -> None:
    with pytest.raises(Failure, match=f"^bucket cold: .*{text}") as caught:
        await call
    assert caught.value.code is code
    assert caught.value.message.isprintable()
    assert SETTINGS.secret_key not in caught.value.message


def test_settings_are_read_and_do_not_show_the_secret() -> None:
    settings = parse_settings("cold", FILE.encode())
    assert settings == BucketSettings("https://s3.test", "b", "a", "hush", "r", path_style=False)
    assert "hush" not in repr(settings)


@pytest.mark.parametrize(
    ("right", "wrong", "said"),
    [
        ('"hush"', "hush", "line 4 of its file is not valid TOML"),
        ('"hush"', '"hush "', "secret_key: expected the key without spaces"),
        ('"hush"', '["hush"]', "secret_key: expected text in quotes"),
        ('secret_key = "hush"', "", "'secret_key' is missing"),
        ("secret_key", "secretkey", "is 'secret_key' meant"),
        ("https://", "", "endpoint: expected https://HOST"),
        ("https://", "https://a:hush@", "endpoint: expected https://HOST"),
        ("s3.test", "s3.test:70000", "endpoint: expected https://HOST"),
        ("s3.test", "s3.test/b", "endpoint: expected https://HOST"),
        ("s3.test", "s3..test", "endpoint: its host's name"),
        ("s3.test", "127.0.0.1", "path_style: an IP address needs true"),
        ('"b"', '"s3://b/packs"', "bucket: expected the bucket's name alone"),
        ('"a"', '"ä"', "access_key: expected"),
        ('prefix = ""', 'prefix = "a/../"', "prefix: expected a relative path"),
    ],
)
def test_a_mistake_in_the_settings_gets_one_line(right: str, wrong: str, said: str) -> None:
    with pytest.raises(Failure, match=f"^bucket cold: .*{said}") as caught:
        parse_settings("cold", FILE.replace(right, wrong).encode())
    assert caught.value.code is Code.CONFIG
    assert "hush" not in caught.value.message


@pytest.mark.parametrize("path_style", [True, False])
def test_objects_are_stored_read_listed_and_deleted(path_style: bool) -> None:
    async def scenario(bucket: Bucket, outside: SimBucket, world: World) -> None:
        keys = [f"p/{number} +%ä&" for number in range(7)]
        outside.objects["other/p/0"] = b"not ours"
        for size, key in enumerate(keys):
            await bucket.put(key, DATA[:size])
        await bucket.put("large", memoryview(DATA))
        assert outside.objects["dfs/large"] == DATA
        for offset, length in ((0, 1), (7, 600_000), (len(DATA) - 3, 9), (len(DATA), 1), (5, 0)):
            assert await bucket.get("large", offset, length) == DATA[offset : offset + length]
        found, token = await bucket.list("p/")
        while token:
            page, token = await bucket.list("p/", token)
            found += page
        assert found == [(key, size) for size, key in enumerate(keys)]
        await bucket.delete("large")
        outside.faults.append(answering(error(404, "NoSuchKey")))
        await bucket.delete("large")
        await fails(bucket.get("large", 0, 1), Code.NO_REPLICA, "no object large")
        assert await bucket.list("large") == ([], "")

    settings = replace(SETTINGS, path_style=path_style)
    served = settings if path_style else replace(settings, endpoint="http://cold.outside:9000")
    play(scenario, settings, served)


@pytest.mark.parametrize("fault", FAULTS)
def test_what_may_pass_is_tried_a_few_times(fault: sim_bucket.Fault) -> None:
    async def scenario(bucket: Bucket, outside: SimBucket, world: World) -> None:
        for call, answer in zip(CALLS.values(), (None, DATA[10:20], None, ([], "")), strict=True):
            outside.faults.extend([fault] * ATTEMPTS)
            await fails(call(bucket), Code.UNAVAILABLE)
            assert not outside.faults
            outside.faults.extend([fault] * (ATTEMPTS - 1))
            assert await call(bucket) == answer

    assert play(scenario) == play(scenario)


@pytest.mark.parametrize("how", ["crash", "isolate", "silence"])
@pytest.mark.parametrize("call", ["put", "get"])
def test_a_server_that_is_away_is_given_up_in_time(how: str, call: str) -> None:
    async def scenario(bucket: Bucket, outside: SimBucket, world: World) -> None:
        await bucket.put("k", b"data")
        getattr(world, how)(NODE)
        if how == "silence":
            world.reset_links("server", NODE)
        await fails(CALLS[call](bucket), Code.UNAVAILABLE, "no answer from outside:9000")
        assert world.clock.monotonic() < 90

    play(scenario)


@pytest.mark.parametrize("key", ["access_key", "secret_key", "region", "bucket"])
def test_a_wrong_setting_is_named_at_the_first_attempt(key: str) -> None:
    async def scenario(bucket: Bucket, outside: SimBucket, world: World) -> None:
        for call in CALLS.values():
            await fails(call(bucket), Code.CONFIG, f"`{key}`")
        assert outside.requests == len(CALLS)

    play(scenario, replace(SETTINGS, **{key: "wrong"}))


def part(told: str, length_bytes: int) -> Response:
    return Response(206, {"Content-Range": told}, bytes(length_bytes))


def listing(**fields: object) -> Response:
    return Response(200, body=xml.write("ListBucketResult", fields))


@pytest.mark.parametrize(
    ("call", "response", "code"),
    [
        *((call, Response(307, {"Location": "/cold/dfs/k"}), Code.CONFIG) for call in CALLS),
        *((call, Response(404, body=b"<html>"), Code.CONFIG) for call in CALLS),
        ("put", Response(200, {"ETag": "x"}), Code.UNAVAILABLE),
        ("put", error(403, "Odd", f"two\nlines {SETTINGS.secret_key}"), Code.CONFIG),
        ("get", Response(429), Code.UNAVAILABLE),
        ("get", Response(416), Code.CONFIG),
        ("get", part("bytes 0-9/100", 10), Code.UNAVAILABLE),
        ("get", part("bytes 10-14/100", 5), Code.UNAVAILABLE),
        ("get", part("bytes 10-19/100", 9), Code.UNAVAILABLE),
        ("get", part("bytes 10-19/100", 1 << 20), Code.UNAVAILABLE),
        ("get", part("", 10), Code.UNAVAILABLE),
        ("list", error(404, "NoSuchKey"), Code.CONFIG),
        ("list", Response(200, body=b"<html/>"), Code.UNAVAILABLE),
        ("list", listing(), Code.UNAVAILABLE),
        ("list", listing(IsTruncated=True), Code.UNAVAILABLE),
        ("list", listing(IsTruncated=True, NextContinuationToken="t"), Code.UNAVAILABLE),
        ("list", listing(IsTruncated=False, Contents={"Key": "x", "Size": 1}), Code.UNAVAILABLE),
        ("list", listing(IsTruncated=False, Contents={"Key": "dfs/k"}), Code.UNAVAILABLE),
    ],
)
def test_an_answer_that_does_not_fit_is_an_error(call: str, response: Response, code: Code) -> None:
    async def scenario(bucket: Bucket, outside: SimBucket, world: World) -> None:
        outside.fault = answering(response)
        await fails(CALLS[call](bucket), code)

    play(scenario)


def test_a_server_that_ignores_the_range_gives_no_bytes() -> None:
    async def scenario(bucket: Bucket, outside: SimBucket, world: World) -> None:
        await bucket.put("k", DATA)
        outside.faults.append(sim_bucket.ignore_range)
        await fails(bucket.get("k", 10, 10), Code.CONFIG, "ignores Range")
        assert await bucket.get("k", 10, 10) == DATA[10:20]

    play(scenario)


def test_few_connections_are_kept_and_a_cancelled_request_leaves_no_answer_behind() -> None:
    peers = set()

    async def scenario(bucket: Bucket, outside: SimBucket, world: World) -> None:
        async def slowly(request, serve) -> Response:
            peers.add(request.peer)
            await world.clock.sleep(0.5)
            return await serve()

        outside.objects["dfs/k"], outside.fault = DATA, slowly
        async with trio.open_nursery() as nursery:
            for offset in range(5 * CONNECTIONS_MAX):
                nursery.start_soon(bucket.get, "k", offset, 1)
        assert len(peers) == CONNECTIONS_MAX
        with world.clock.move_on_after(0.1):
            await bucket.get("k", 0, 10)
        assert await bucket.get("k", 10, 10) == DATA[10:20]
        bucket.close()
        await world.clock.sleep(1.0)
        assert not world.are_connected("server", NODE)

    play(scenario)


def test_settings_are_read_as_people_write_them() -> None:
    text = FILE.replace('"b"', '"s3://b/"').replace('s3.test"', 's3.test/"')
    text = text.replace('ca_file = ""', 'ca_file = "ca.pem"').replace("\n", "\r\n")
    settings = parse_settings("cold", text.encode("utf-8-sig"), "/etc/dfs/buckets")
    assert (settings.bucket, settings.ca_file) == ("b", "/etc/dfs/buckets/ca.pem")


def test_a_range_that_covers_the_object_may_be_answered_with_all_of_it() -> None:
    async def scenario(bucket: Bucket, outside: SimBucket, world: World) -> None:
        await bucket.put("k", b"label")
        outside.fault = sim_bucket.ignore_range
        assert await bucket.get("k", 0, 5) == b"label"
        await fails(bucket.get("k", 0, 4), Code.CONFIG, "ignores Range")

    play(scenario)


def test_all_versions_of_an_object_are_deleted_and_none_of_another() -> None:
    async def scenario(bucket: Bucket, outside: SimBucket, world: World) -> None:
        outside.keeps_versions = True
        for key in ["k"] * 5 + ["k.label"] * 2:
            await bucket.put(key, b"data")
        await bucket.delete("k")
        await bucket.delete("absent")
        assert list(outside.objects) == [key for key, _ in outside.hidden] == ["dfs/k.label"]

    play(scenario)


def test_listing_versions_has_to_be_allowed_only_if_the_bucket_keeps_them() -> None:
    async def scenario(bucket: Bucket, outside: SimBucket, world: World) -> None:
        outside.fault = sim_bucket.denying(lambda request: "versions" in request.query)
        await bucket.put("k", b"data")
        await bucket.delete("k")
        assert not outside.objects
        outside.keeps_versions = True
        await bucket.put("k", b"data")
        for _ in range(3):
            await fails(bucket.delete("k"), Code.CONFIG, "keeps old versions")
        assert list(outside.hidden.values()) == [b"data", None]
        outside.fault = None
        await bucket.delete("k")
        assert not outside.hidden

    play(scenario)
