"""Loans to people and groups, and public links."""

import io
import zipfile
from pathlib import Path
from typing import Any

from dfs.gateway.web.api.schemas import time_of
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeSymlink
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Site, User, on_site
from tests.support.short_waits import advance_wall_time
from tests.support.web_shares import logged, share, status


def in_a_minute(site: Site) -> str:
    return time_of(site.scene.clock.wall_ns() + 60 * 10**9).isoformat()


def test_a_loan_gives_what_it_names_while_it_lasts(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        bob, eve, guest = [await site.user(one, 1) for one in (BOB, EVE, GUEST)]
        top, inner = await site.folder(ANN, "/ann/top"), await site.folder(ANN, "/ann/top/in")
        file = await site.put(ANN, "/ann/top/a", b"a", 0o600)
        closed = await site.put(EVE, "/ann/top/closed", b"c", 0o600)
        await share(ann, top, groups=["2000"], expires_at=in_a_minute(site))
        edit = await share(ann, top, users=["guest"], permission="edit")
        assert (await bob.ask("GET", f"files/{file}/download")).data == b"a"
        seen = await bob.good("GET", f"files/{top}")
        assert (seen["path"], seen["parent_folder_id"], seen["may"]) == ("top", None, ["read"])
        assert await status(bob, f"files/{closed}/download") == 403  # Ann may not, either
        assert await status(eve, f"files/{file}") == 404
        assert (await guest.good("PUT", f"files/{top}/children/b", b"b"))["owner"] == "ann"
        assert await status(guest, f"files/{top}/share", "POST", {"link": True}) == 403
        assert await status(guest, f"files/{top}", "PATCH", {"file_name": "x"}) == 403
        line = await logged(guest, f"/api/v1/files/{file}")
        assert line.startswith(f"{GUEST.uid},share:{edit['share_id']} ")
        reader = await site.user(GUEST, scope="read")
        assert await status(reader, f"files/{top}/children/c", "PUT") == 403
        narrow = await site.user(GUEST, directory=int(inner))
        assert [await status(narrow, f"files/{id}") for id in (inner, file)] == [200, 404]
        assert len((await ann.good("GET", f"shares?file_id={top}"))["given"]) == 2
        assert len((await guest.good("GET", "search?q=a"))["files"]) == 1
        for enabled in (False, True):
            await ann.gateway.parts.accounts.set(ANN.uid, enabled=enabled)
            assert await status(guest, f"files/{file}") == (200 if enabled else 404)
        await advance_wall_time(site.scene.clock, 61)
        assert await status(bob, f"files/{file}") == 404
        await ann.good("DELETE", f"shares/{edit['share_id']}")
        assert await status(guest, f"files/{file}") == 404
        assert await ann.good("GET", "shares") == {"given": [], "received": []}
        bad: Any
        for bad in (
            {},
            {"users": ["nobody"]},
            {"groups": ["none"]},
            {"link": True, "permission": "edit"},
            {"link": True, "expires_at": "0001-01-01T00:00:00+23:00"},
        ):
            assert await status(ann, f"files/{top}/share", "POST", bad) == 400

        await share(ann, file, users=["eve"])
        new = await ann.good("PUT", "content/ann/top/a", b"saved")
        (lent,) = (await eve.good("GET", "shares"))["received"]
        assert lent["file"]["file_id"] == new["file_id"] != file
        assert await status(eve, f"files/{new['file_id']}/content", "PUT", b"x") == 403
        await share(ann, new["file_id"], users=["eve"], permission="edit")
        new = await eve.good("PUT", f"files/{new['file_id']}/content", b"edited")
        assert (new["path"], new["owner"], new["parent_folder_id"]) == ("a", "ann", None)
        await ann.good("PATCH", f"files/{new['file_id']}", {"file_name": "renamed"})
        assert (await eve.ask("GET", f"files/{new['file_id']}/download")).data == b"edited"
        assert await status(eve, f"files/{top}") == 404
        await ann.good("DELETE", f"files/{new['file_id']}")
        assert not (await eve.good("GET", "shares"))["received"]
        assert [one["file"]["may"] for one in (await ann.good("GET", "shares"))["given"]] == [
            [],
            [],
        ]

    on_site(tmp_path, work)


def test_a_link_shows_its_folder_and_nothing_else(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, anybody = await site.user(ANN), site.stranger(1)
        top = await site.folder(ANN, "/ann/top")
        await site.put(ANN, "/ann/secret", b"secret")
        file = await site.put(ANN, '/ann/top/<b>"x.html', b"<script>")
        await site.mount.perform(MakeSymlink(int(top), b"out", b"..", ROOT))
        made = await share(ann, top, link=True, message="<i>", expires_at=in_a_minute(site))
        url, unknown = made["url"].removeprefix("http://localhost"), "/s/" + "0" * 32
        nothing, page = await anybody.ask("GET", unknown), (await anybody.ask("GET", url)).data
        assert f'href="{url}/%3Cb%3E%22x.html"'.encode() in page
        assert not any(markup in page for markup in (b"<b>", b"<i>"))
        opened = await anybody.ask("GET", f"{url}/%3Cb%3E%22x.html?inline")
        assert (opened.data, opened.headers["Content-Type"][:10]) == (b"<script>", "text/plain")
        archive = zipfile.ZipFile(io.BytesIO((await anybody.ask("GET", f"{url}?download")).data))
        assert not any("secret" in name for name in archive.namelist())
        for path in ("..", "../secret", "%2e%2e%2fsecret", "out", "out/secret", "%00", "x" * 300):
            assert await anybody.ask("GET", f"{url}/{path}?download") == nothing
        assert await anybody.ask("GET", f"/s/{made['share_id']}") == nothing
        assert (await anybody.ask("GET", "me", authorization=f"Bearer {url[3:]}")).status == 401
        assert await logged(anybody, url) == f"link:{made['share_id']} GET /s/{{token}}"
        assert (await ann.good("GET", "shares"))["given"][0]["url"] == made["url"]

        one, other = [await share(ann, file, link={"password": "open sesame"}) for _ in "12"]
        locked, other_url = (it["url"].removeprefix("http://localhost") for it in (one, other))
        browser = User(anybody.gateway, {"sec-fetch-site": "same-origin"})
        assert b"x.html" not in (await anybody.ask("GET", locked)).data
        assert await status(browser, locked, "POST", b"password=wrong") == 403
        entered = await browser.ask("POST", locked, b"password=open+sesame")
        cookie = entered.headers["Set-Cookie"].partition(";")[0]
        for target, told, opens in (
            (locked, cookie, True),
            (locked, "", False),
            (locked, cookie.replace("=", "=9"), False),
            (other_url, cookie, False),
        ):
            answer = await site.stranger().ask("GET", f"{target}?download", cookie=told)
            assert (answer.data == b"<script>") == opens
        await ann.good("DELETE", f"shares/{one['share_id']}")
        await advance_wall_time(site.scene.clock, 61)
        assert await anybody.ask("GET", locked, cookie=cookie) == nothing
        assert await anybody.ask("GET", url) == nothing

    on_site(tmp_path, work)


def test_a_locked_link_refuses_a_download_and_leads_back_to_it(tmp_path):
    async def work(site):
        ann, visitor = await site.user(ANN), site.stranger()
        link = await share(ann, await site.folder(ANN, "/ann/d"), link={"password": "secret"})
        await site.put(ANN, "/ann/d/a b.pdf", b"%PDF")
        asked = link["url"].removeprefix("http://localhost") + "/a%20b.pdf?download"
        locked = await visitor.ask("GET", asked)
        assert (locked.status, f'action="{asked}"'.encode() in locked.data) == (403, True)
        opened = await visitor.ask("POST", asked, b"password=secret", sec_fetch_site="same-origin")
        assert opened.headers["Location"] == asked
        cookie = opened.headers["Set-Cookie"].partition(";")[0]
        assert (await visitor.ask("GET", asked, cookie=cookie)).data == b"%PDF"

    on_site(tmp_path, work, masters=1)
