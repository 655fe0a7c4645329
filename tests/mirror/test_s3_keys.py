"""Limited and temporary S3 keys work at a mirror, and end there too."""

from dataclasses import replace

from dfs.gateway.s3.gateway import Gateway
from tests.mirror.sites import play
from tests.support.s3_keys import DENIED, OK, new_key, outcome


def test_a_mirror_accepts_and_issues_temporary_keys(tmp_path, expected_logs):
    expected_logs("read-only mirror now|session|the other site does not answer")

    async def scene(sites):
        async with sites.a.client() as source:
            parent = await new_key(Gateway(source.env, source), 7, buckets=("one",))
            assert await parent.tries("PUT", "/one") == OK
            await sites.b.follow()
            await sites.must_be_equal()
            async with sites.b.client() as mirror:
                there = replace(parent, gateway=Gateway(mirror.env, mirror))
                assert outcome(await there.sts()) == DENIED
                first = replace(await parent.assume(), gateway=there.gateway)
                await sites.must_be_equal()
                second = await there.assume()
                assert await first.buckets() == await second.buckets() == ["one"]
                await parent.gateway.parts.key_ring.remove(parent.access_key)
                await sites.must_be_equal()
                assert await second.tries("GET", "/") == "InvalidAccessKeyId"

    play(tmp_path, scene)
