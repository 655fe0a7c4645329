"""Public links count their downloads, keep their limits, and are cached only by choice."""

from datetime import UTC, datetime

import trio

from dfs.gateway.accounts.link_terms import RESUME_NS
from tests.gateway.web.site import ANN, on_site
from tests.support.short_waits import advance_wall_time
from tests.support.web_shares import share, status

DATA = bytes(range(256)) * 4


async def linked(site, *, of_folder=False, **options):
    """Ann, a link's path, and the target that changes the link."""
    ann = await site.user(ANN)
    folder = await site.folder(ANN, "/ann/d")
    file = await site.put(ANN, "/ann/d/a.png", DATA)
    made = await share(ann, folder if of_folder else file, link=options)
    return ann, made["url"].removeprefix("http://localhost"), f"shares/{made['share_id']}"


async def shown(user):
    (link,) = (await user.good("GET", "shares"))["given"]
    return link


async def flush(site):
    for gateway in site.gateways:
        await gateway.parts.shares.terms.flush()


def test_downloads_of_all_gateways_are_counted_but_no_pages_or_later_ranges(tmp_path):
    async def work(site):
        ann, path, target = await linked(site, of_folder=True)
        assert (await shown(ann))["downloads"] == 0
        for visitor in site.stranger(0), site.stranger(1):
            file = f"{path}/a.png?download"
            etag = (await visitor.ask("GET", file)).headers["ETag"]
            assert await status(visitor, f"{path}?download") == 200
            assert (await visitor.ask("GET", file, range="bytes=5-")).status == 206
            assert (await visitor.ask("GET", file, if_none_match=etag)).status == 304
            assert await status(visitor, file, "HEAD") == await status(visitor, path) == 200
        await flush(site)
        assert (await shown(ann))["downloads"] == 4

        await visitor.ask("GET", file)
        await ann.good("DELETE", target)
        await flush(site)
        assert await site.gateways[0].parts.shares.terms.documents.names() == []

    on_site(tmp_path, work)


def test_gateways_keep_a_download_limit_together(tmp_path):
    async def work(site):
        ann, path, target = await linked(site, max_downloads=7)
        answers = []

        async def download(gateway):
            answers.append(await site.stranger(gateway).ask("GET", f"{path}?download"))

        async with trio.open_nursery() as nursery:
            for number in range(60):
                nursery.start_soon(download, number % 2)
        assert sorted(one.status for one in answers) == [200] * 7 + [410] * 53
        assert all(one.data == DATA or b"download limit" in one.data for one in answers)
        link = await shown(ann)
        assert (link["downloads"], link["max_downloads"]) == (7, 7)
        assert link["url"].endswith(path)

        visitor = site.stranger()
        await ann.good("PUT", "content/ann/d/a.png", b"saved")
        assert await status(visitor, path) == 410
        await ann.good("PATCH", target, {"max_downloads": None})
        assert (await visitor.ask("GET", f"{path}?download")).data == b"saved"

    on_site(tmp_path, work)


def test_only_its_visitor_resumes_the_last_download_and_no_preview_evades_it(tmp_path):
    async def work(site):
        _, path, _ = await linked(site, of_folder=True, max_downloads=1)
        await site.put(ANN, "/ann/d/b", DATA)
        visitor, other = site.stranger(), site.stranger()
        other.address = "127.0.0.2"
        assert await status(visitor, f"{path}/a.png?size=2048") == 403
        assert b"size=" not in (await visitor.ask("GET", path)).data

        async def part(who, name, first):
            return await who.ask("GET", f"{path}/{name}?inline", range=f"bytes={first}-")

        assert (await part(visitor, "a.png", 1)).status == 206
        assert (await part(site.stranger(1), "a.png", 500)).data == DATA[500:]
        for refused in (visitor, "a.png", 0), (visitor, "b", 1), (other, "a.png", 1):
            assert (await part(*refused)).status == 410
        await advance_wall_time(site.scene.clock, RESUME_NS / 1e9 + 1)
        assert (await part(visitor, "a.png", 500)).status == 410

    on_site(tmp_path, work)


def test_a_limited_link_whose_removal_was_interrupted_serves_nothing(tmp_path):
    async def work(site):
        ann, path, _ = await linked(site, max_downloads=1)
        await site.gateways[0].parts.shares.terms.documents.remove((await shown(ann))["share_id"])
        assert await status(site.stranger(1), f"{path}?download") == 404

    on_site(tmp_path, work)


def in_seconds(site, seconds):
    now_s = site.gateways[0].parts.env.clock.wall_ns() // 10**9
    return datetime.fromtimestamp(now_s + seconds, UTC).isoformat()


def test_unknown_ended_and_expired_links_answer_alike_whatever_their_terms(tmp_path):
    async def work(site):
        ann, path, target = await linked(site, max_downloads=1, requests_per_s=1)
        visitor, file = site.stranger(), (await shown(ann))["file"]["file_id"]
        expiring = await share(ann, file, link={"cache_s": 60}, expires_at=in_seconds(site, 2))
        assert await status(visitor, f"{path}?download") == 200
        await ann.good("DELETE", target)
        await site.scene.clock.sleep(2)
        unknown = await visitor.ask("GET", f"/s/{'0' * 32}?download")
        assert (unknown.status, unknown.headers["Cache-Control"]) == (404, "no-store")
        for gone in path, expiring["url"].removeprefix("http://localhost"):
            assert await visitor.ask("GET", f"{gone}?download") == unknown

    on_site(tmp_path, work)


def test_a_link_is_cached_by_choice_until_its_end_a_password_or_a_limit(tmp_path):
    async def work(site):
        ann, path, target = await linked(site)

        async def caching():
            return (await site.stranger(1).ask("GET", f"{path}?download")).headers["Cache-Control"]

        assert await caching() == "private, no-cache"
        stricter = {"password": "a", "max_downloads": 99, "requests_per_s": 9, "bytes_per_s": 10**6}
        for name, value in stricter.items():
            await ann.good("PATCH", target, {"cache_s": 60})
            assert await caching() == "public, max-age=0, s-maxage=59, must-revalidate"
            assert "cache_s" not in await ann.good("PATCH", target, {name: value})
            assert await caching() in ("private, no-cache", "no-store")
            refused = await ann.ask("PATCH", target, {"cache_s": 60})
            assert refused.status == 400
            assert "cannot be cached" in refused.json["message"]
            await ann.good("PATCH", target, {name: None})
        await ann.good("PATCH", target, {"cache_s": 60, "expires_at": in_seconds(site, 10)})
        assert await caching() in [
            f"public, max-age=0, s-maxage={left_s}, must-revalidate" for left_s in (7, 8)
        ]

    on_site(tmp_path, work)


def test_impossible_terms_make_no_share(tmp_path):
    async def work(site):
        ann, folder = await site.user(ANN), await site.folder(ANN, "/ann/d")
        for wanted in (
            {"link": {"max_downloads": 0}},
            {"link": {"bytes_per_s": 5}},
            {"link": {"cache_s": 10**9}},
            {"link": {"cache_s": 60, "max_downloads": 1}, "users": ["bob"]},
            {"link": {"max_downloads": 1}, "permission": "upload"},
        ):
            assert await status(ann, f"files/{folder}/share", "POST", wanted) == 400, wanted
        given = await share(ann, folder, users=["bob"])
        assert await status(ann, f"shares/{given['share_id']}", "PATCH", {"cache_s": 9}) == 400
        assert "downloads" not in await shown(ann)

    on_site(tmp_path, work)
