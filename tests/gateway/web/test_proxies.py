"""Logins and links work behind a proxy, and plain HTTP does not fail without a word."""

import base64
from pathlib import Path

from dfs.gateway.web.pages import NEEDS_HTTPS
from tests.gateway.web.site import ANN, BOB, Site, User, on_site
from tests.support.web_login import PASSWORD, Browser, logged_in, with_passwords
from tests.support.web_shares import share


def basic(password: str) -> str:
    return "Basic " + base64.b64encode(f"somebody:{password}".encode()).decode()


def test_the_login_of_a_proxy_leaves_the_cookie_in_force(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        ann, token = await logged_in(site, ANN), (await site.user(BOB)).headers["authorization"]
        for foreign in (basic("the proxy's"), "Negotiate YWJj", "Bearer eyJhbGciOi.e30.c2ln"):
            answer = await ann.ask("GET", "me", authorization=foreign)
            assert answer.json["name"] == "ann"
            assert "Access-Control-Allow-Origin" not in answer.headers
            assert (await site.stranger().ask("GET", "me", authorization=foreign)).status == 401
            forged = {"authorization": foreign, "sec_fetch_site": "cross-site"}
            assert (await ann.ask("POST", "tokens", {"name": "x"}, **forged)).status == 403
        assert (await ann.good("GET", "me", authorization=basic(token[7:])))["name"] == "bob"
        assert (await ann.ask("GET", "me", authorization=basic("dfs_ended"))).status == 401

    on_site(tmp_path, work)


def test_links_have_the_public_address(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        site.gateways[0].parts.url = url = "https://files.test:8443"
        ann = User(site.gateways[0], {"cookie": (await logged_in(site, ANN)).headers["cookie"]})
        file, ann.headers["origin"] = await site.put(ANN, "/ann/a"), url
        assert (await share(ann, file, link=True))["url"].startswith(f"{url}/s/")
        assert (await ann.good("GET", "me"))["public_url"] == url

    on_site(tmp_path, work)


def test_plain_http_works_on_localhost_and_is_explained_elsewhere(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        file = await site.put(ANN, "/ann/a")
        made = await share(await site.user(ANN), file, link={"password": PASSWORD})
        link = made["url"].removeprefix("http://localhost")
        for target in ("/login", link):
            for host in ("localhost:8080", "127.0.0.1", "[::1]:80", "files.test"):
                browser = Browser(site)
                browser.headers |= {"host": host, "origin": f"http://{host}"}
                answer = await browser.post(target, name="ann", password=PASSWORD)
                is_dropped = "Secure" in answer.headers["Set-Cookie"]
                assert is_dropped == (host == "files.test")
                after = answer.headers["Location"]
                assert NEEDS_HTTPS.encode() not in (await browser.ask("GET", after)).data
                if is_dropped:
                    assert NEEDS_HTTPS.encode() in (await browser.ask("GET", after, cookie="")).data
                elif target == link:
                    assert b"Download" in (await browser.ask("GET", link)).data
                else:
                    assert (await browser.ask("GET", "me", host="files.test")).status == 401
                    assert await browser.is_in()
                    assert "dfs-local=;" in (await browser.post("/logout")).headers["Set-Cookie"]

    on_site(tmp_path, work)
