"""A mirror cannot count, so a link with a download limit serves no downloads there."""

from dfs.gateway.web.gateway import Gateway
from tests.gateway.web.site import ANN, Site, User
from tests.mirror.sites import play
from tests.support.web_shares import share, status


def test_a_mirror_serves_only_links_without_a_download_limit(tmp_path, expected_logs):
    expected_logs("read-only mirror now|session|the other site does not answer")

    async def scene(sites):
        async with sites.a.client() as source:
            site = Site(scene=None, gateways=[Gateway(source.env, source)], mount=source)
            await site.gateways[0].parts.accounts.add(ANN)
            await site.folder(ANN, "/ann")
            ann, file = await site.user(ANN), await site.put(ANN, "/ann/a", b"data")
            links = [await share(ann, file, link={"max_downloads": most}) for most in (None, 2)]
            plain, limited = (one["url"].removeprefix("http://localhost") for one in links)
            assert await status(site.stranger(), f"{limited}?download") == 200
            await sites.b.follow()
            await sites.must_be_equal()
            async with sites.b.client() as mirror:
                gateway = Gateway(mirror.env, mirror)
                visitor = User(gateway, {})
                assert (await visitor.ask("GET", f"{plain}?download")).data == b"data"
                await gateway.parts.shares.terms.flush()
                for headers in {}, {"range": "bytes=1-"}:
                    refused = await visitor.ask("GET", f"{limited}?download", **headers)
                    assert refused.status == 503
                    assert b"read-only mirror" in refused.data
                assert await status(site.stranger(), f"{limited}?download") == 200
                await sites.must_be_equal()
                assert await status(visitor, limited) == 410

    play(tmp_path, scene)
