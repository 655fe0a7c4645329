"""The client of an outside bucket, with a real S3 server."""

import random
import tracemalloc
from collections.abc import Awaitable, Callable
from contextlib import closing
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from chunkserver.packs.bucket import Bucket, BucketSettings
from dfs.errors import Code, Failure
from dfs.runtime.real import RealEnv
from tests.support.real_bucket import Minio, minio, running  # noqa: F401

pytestmark = [pytest.mark.long(needs="minio"), pytest.mark.timeout(300)]

LARGEST_BYTES = 65 << 20


def use(settings: BucketSettings, work: Callable[[Bucket], Awaitable[Any]]) -> Any:
    async def main() -> Any:
        with closing(Bucket(RealEnv("server"), "cold", settings)) as bucket:
            return await work(bucket)

    return trio.run(main)


def refused(settings: BucketSettings, work: Callable[[Bucket], Awaitable[Any]], text: str) -> Code:
    with pytest.raises(Failure, match=f"^bucket cold: .*{text}") as caught:
        use(settings, work)
    return caught.value.code


def test_the_largest_object_goes_through_tls_without_a_copy(tmp_path: Path) -> None:
    data = random.Random(1).randbytes(LARGEST_BYTES)

    async def work(bucket: Bucket) -> None:
        await bucket.list("")  # reading `ca_file` takes a large buffer, once
        tracemalloc.start()
        try:
            await bucket.put("k", data)
            assert tracemalloc.get_traced_memory()[1] < LARGEST_BYTES // 8
        finally:
            tracemalloc.stop()
        for offset, length in ((0, len(data)), (7, 1), (len(data) - 3, 9), (len(data), 1)):
            assert await bucket.get("k", offset, length) == data[offset : offset + length]

    with running(tmp_path, tls=True) as server:
        use(server.settings, work)
        assert server.client().get_object(Bucket="cold", Key="dfs/k")["Body"].read() == data
        other_name = server.settings.endpoint.replace("127.0.0.1", "localhost")
        for wrong in ({"ca_file": ""}, {"ca_file": "/nowhere"}, {"endpoint": other_name}):
            assert refused(replace(server.settings, **wrong), work, "ca_file") is Code.CONFIG


def test_a_listing_comes_in_pages(minio: Minio) -> None:  # noqa: F811
    keys = [f"p/{number:04} +%ä&=" for number in range(1010)]

    async def work(bucket: Bucket) -> None:
        for key in (*keys, "q"):
            await bucket.put(key, b"abc")
        first, token = await bucket.list("p/")
        second, end = await bucket.list("p/", token)
        assert (first + second, len(first), end) == ([(key, 3) for key in keys], 1000, "")
        await bucket.put("q", b"")
        assert await bucket.get("q", 0, 1) == b""
        await bucket.delete("q")
        await bucket.delete("q")
        assert await bucket.list("q") == ([], "")

    use(minio.settings, work)


def test_its_errors_are_told_apart(minio: Minio) -> None:  # noqa: F811
    def put(bucket: Bucket) -> Awaitable[None]:
        return bucket.put("k", bytes(8 << 20))

    def get(bucket: Bucket) -> Awaitable[bytes]:
        return bucket.get("k", 0, 1)

    assert refused(minio.settings, get, "no object k") is Code.NO_REPLICA
    for key in ("access_key", "secret_key", "region", "bucket"):
        for work in (put, get, lambda bucket: bucket.delete("k"), lambda bucket: bucket.list("")):
            wrong = replace(minio.settings, **{key: "wrong"})
            assert refused(wrong, work, f"`{key}`") is Code.CONFIG
    use(minio.settings, put)
    minio.kill()
    assert refused(minio.settings, get, "no answer") is Code.UNAVAILABLE
    minio.start()
    assert use(minio.settings, get) == b"\0"


def test_data_that_does_not_match_its_checksum_is_not_stored(minio: Minio) -> None:  # noqa: F811
    data = bytearray(1000)

    class Flipping(RealEnv):
        async def run_blocking(self, work, lane=""):
            digest = await super().run_blocking(work, lane)
            data[0] = 1
            return digest

    bucket = Bucket(Flipping("server"), "cold", minio.settings)
    with closing(bucket), pytest.raises(Failure, match=r"XAmzContentSHA256Mismatch|BadDigest"):
        trio.run(bucket.put, "k", data)
    assert use(minio.settings, lambda bucket: bucket.list("")) == ([], "")


def test_throttling_is_an_error_only_while_it_lasts(tmp_path: Path) -> None:
    with running(tmp_path, MINIO_API_REQUESTS_MAX="1") as server:
        use(server.settings, lambda bucket: bucket.put("k", bytes(32 << 20)))
        unread = server.client().get_object(Bucket="cold", Key="dfs/k")["Body"]  # the one request
        for work in (lambda bucket: bucket.get("k", 0, 1), lambda bucket: bucket.put("l", b"x")):
            assert refused(server.settings, work, "answers (429|503)") is Code.UNAVAILABLE
        unread.close()
        assert use(server.settings, lambda bucket: bucket.get("k", 0, 1)) == b"\0"


def test_no_version_stays_of_a_deleted_object(minio: Minio) -> None:  # noqa: F811
    with closing(minio.client()) as client:
        use(minio.settings, lambda bucket: bucket.put("before", b"x"))
        client.put_bucket_versioning(Bucket="cold", VersioningConfiguration={"Status": "Enabled"})

        async def work(bucket: Bucket) -> None:
            for key in ("k +", "k +", "k +.label"):
                await bucket.put(key, b"x")
            for key in ("before", "k +", "absent"):
                await bucket.delete(key)

        use(minio.settings, work)
        left = client.list_object_versions(Bucket="cold")
    assert [version["Key"] for version in left["Versions"]] == ["dfs/k +.label"]
    assert "DeleteMarkers" not in left


def test_object_lock_takes_objects_and_its_refusal_to_delete_shows(minio: Minio) -> None:  # noqa: F811
    rule = {"DefaultRetention": {"Mode": "COMPLIANCE", "Days": 1}}
    with closing(minio.client()) as client:
        where = {"LocationConstraint": minio.settings.region}
        client.create_bucket(
            Bucket="locked", CreateBucketConfiguration=where, ObjectLockEnabledForBucket=True
        )
        lock = {"ObjectLockEnabled": "Enabled", "Rule": rule}
        client.put_object_lock_configuration(Bucket="locked", ObjectLockConfiguration=lock)
    settings = replace(minio.settings, bucket="locked")
    use(settings, lambda bucket: bucket.put("k", b"x"))
    use(settings, lambda bucket: bucket.delete("absent"))
    assert refused(settings, lambda bucket: bucket.delete("k"), "WORM") is Code.CONFIG
