"""The operator's limit for edge caches, and what an erasure says of them."""

import pytest

from dfs.client import erasure, snapshots
from dfs.gateway.common.cache_limit import CacheLimits
from dfs.messages.erasure import PlanErasure
from dfs.net.http.caching import shared_lifetime_s
from tests.access.rig import simulated
from tests.gateway.web.site import ANN

DAY_S = 86_400


async def cached_link(rig, path):
    ann, id = await rig.site.user(ANN), await rig.site.put(ANN, path, b"x")
    (made,) = (await ann.good("POST", f"files/{id}/share", {"link": {"cache_s": DAY_S}}))["shares"]
    return made["share_id"], f"/s/{made['url'].partition('/s/')[2]}?download"


async def served_s(rig, path):
    """For how long a cache may serve the path, by an erasure's plan."""
    plan = await erasure.plan(rig.client, PlanErasure((path.encode(),), ""))
    return max(0, round((plan.cached_until_ns - rig.client.now_ns()) / 1e9, -1))


@pytest.mark.parametrize(
    ("value", "seconds"),
    [
        ("max-age=9, s-maxage=5, stale-if-error=2", 7),
        ("max-age=900, max-age=1", 900),
        ('no-cache="set-cookie, private", max-age=9', 9),
        ("private=x, max-age=9", 9),
        ("max-age=9, No-Store", 0),
    ],
)
def test_the_longest_reading_of_a_header_counts(value, seconds):
    assert shared_lifetime_s(value, "", 0) == seconds


@simulated
async def test_the_limit_caps_objects_and_links(rig):
    _, link = await cached_link(rig, "/ann/k")
    await rig.allow(["s3:GetObject"])
    await rig.do("PUT", "/box/k", b"", {"cache-control": f"max-age={DAY_S}"})
    await rig.do("PUT", "/box/plain")
    assert (await rig.stranger.ask("GET", "/box/plain")).headers["Cache-Control"] == "no-cache"
    for limit_s, most_s in (None, DAY_S), (60, 60), (0, 0):
        await CacheLimits(rig.client.env, rig.client).set(limit_s)
        for answer in (
            await rig.stranger.ask("GET", "/box/k"),
            await rig.site.stranger().ask("GET", link),
        ):
            assert most_s - 1 <= shared_lifetime_s(answer.headers["Cache-Control"], "", 0) <= most_s


@simulated
async def test_an_erasure_says_until_when_a_cache_may_serve_a_file(rig):
    await rig.site.put(ANN, "/bob/plain")
    id, _ = await cached_link(rig, "/ann/linked")
    await rig.do("PUT", "/box/k", b"", {"cache-control": "max-age=600"})
    paths = "/bob/plain", "/ann/linked", "/s3/box/k"
    assert [await served_s(rig, path) for path in paths] == [0, DAY_S, 600]
    await (await rig.site.user(ANN)).good("DELETE", f"shares/{id}")
    await CacheLimits(rig.client.env, rig.client).set(0)
    await rig.site.scene.clock.sleep(100)
    assert [await served_s(rig, path) for path in paths] == [0, DAY_S - 100, 500]


@simulated
async def test_an_erasure_knows_the_longer_time_that_an_object_had_in_a_snapshot(rig):
    await rig.do("PUT", "/box/k", b"x", {"cache-control": f"max-age={DAY_S}"})
    await snapshots.create(rig.client, b"before")
    in_place = {"x-amz-copy-source": "/box/k", "x-amz-metadata-directive": "REPLACE"}
    await rig.do("PUT", "/box/k", b"", in_place | {"cache-control": "max-age=60"})
    assert await served_s(rig, "/s3/box/k") == DAY_S
