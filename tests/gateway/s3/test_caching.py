"""Shared caches may keep only the objects that anybody could read."""

import json

from dfs.gateway.s3.store.buckets import CACHE_SETTING
from tests.gateway.s3.requests import anonymous
from tests.gateway.s3.simulated import BUCKET, run, whole

SHARED = "public, max-age=0, s-maxage=59, must-revalidate"
STORED = "public, s-maxage=900, max-age=600"
CORS = (
    b"<CORSConfiguration><CORSRule><AllowedMethod>GET</AllowedMethod>"
    b"<AllowedOrigin>*</AllowedOrigin></CORSRule></CORSConfiguration>"
)


async def seen(program, target, header="Cache-Control", **headers):
    response = await program.gateway.answer(anonymous("GET", f"/{BUCKET}{target}", more=headers))
    await whole(response)
    return response.status, response.headers.get(header)


async def cache_for(program, seconds):
    setting = {CACHE_SETTING: seconds}
    await program.gateway.parts.buckets.change(BUCKET, lambda one: one.settings.update(setting))


def test_public_objects_have_their_own_time_or_the_buckets(tmp_path):
    async def scenario(one, two):
        await one.good("PUT", "?acl", x_amz_acl="public-read")
        await one.good("PUT", "/a", b"a", x_amz_acl="public-read")
        await one.good("PUT", "/b", b"b", x_amz_acl="public-read", cache_control="no-store")
        await one.good("PUT", "/private", b"c", cache_control=STORED)
        assert await seen(two, "/a") == (200, "no-cache")
        await cache_for(one, 60)
        for headers, status in ({}, 200), ({"if-none-match": "*"}, 304):
            assert await seen(two, "/a", **headers) == (status, SHARED)
            assert await seen(two, "/b", **headers) == (status, "no-store")
        for target, status in ("", 200), ("/private", 403), ("/missing", 404):
            assert await seen(two, target) == (status, "private")
        await one.good("PUT", "?cors", CORS)
        assert await seen(two, "/a", "Vary") == (200, "Origin")

        assert "Cache-Control" not in (await two.ask("HEAD", "/a"))[2]
        _, _, signed = await two.ask("GET", "/private")
        assert (signed["Cache-Control"], signed["Vary"]) == (STORED, "*")

    run(tmp_path, scenario)


def test_an_object_is_private_if_its_policy_tells_visitors_apart(tmp_path):
    def statement(effect, keys, **condition):
        target = {"Action": "s3:GetObject", "Resource": f"arn:aws:s3:::{BUCKET}/{keys}"}
        return {"Effect": effect, "Principal": "*", "Condition": condition, **target}

    async def scenario(one, two):
        statements = [
            statement("Allow", "open*"),
            statement("Deny", "*", StringEquals={"s3:ExistingObjectTag/secret": "yes"}),
            statement("Allow", "ours", StringEquals={"aws:Referer": "ours"}),
            statement("Deny", "open-to-most", StringEquals={"aws:UserAgent": "robot"}),
        ]
        await one.good("PUT", "?policy", json.dumps({"Statement": statements}).encode())
        private = "private, max-age=600"
        for key, expected in ("/open", STORED), ("/ours", private), ("/open-to-most", private):
            await one.good("PUT", key, b"a", cache_control=STORED)
            assert await seen(two, key, referer="ours") == (200, expected)

    run(tmp_path, scenario)
