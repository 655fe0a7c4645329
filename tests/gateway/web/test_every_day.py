"""Full names, the start page's lists, marks, connecting a device, and handing over files."""

import re
from pathlib import Path

import pytest

from dfs.admin import quota_trees
from dfs.client.tree import Tree
from dfs.gateway.identity import handover
from dfs.gateway.web.admin.frame import Root
from dfs.gateway.web.api import start
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeLink
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Site, User, on_site
from tests.support.web_login import PASSWORD, logged_in, with_passwords
from tests.support.web_shares import LOCK, share, status

SURE = {"sure": "yes", "proof": PASSWORD}
HAND_OVER = {"do": "hand-over", **SURE}


async def names(user: User, call: str) -> list[str]:
    return [file["file_name"] for file in (await user.good("GET", call))["files"]]


def test_full_names_are_shown_and_found_and_stay_text(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        ann, bob = await logged_in(site, ANN), await site.user(BOB, 1)
        for name in ("李明", "علی\u200cرضا", "<b>Anna Müller"):
            assert (await ann.post("/account/name", full_name=f" {name} ")).status == 303
        for bad in ("a\u202eb", "x" * 101, "\u200b", "\u3164"):
            assert (await ann.post("/account/name", full_name=bad)).status == 400
        file = await site.put(ANN, "/ann/a")
        await share(ann, file, users=["bob"], permission="comment")
        comment = await ann.good("POST", f"files/{file}/comments", {"text": "Fine"})
        assert (comment["author"], comment["author_full_name"]) == ("ann", name)
        [got] = (await bob.good("GET", "shares"))["received"]
        assert got["maker_full_name"] == got["file"]["owner_full_name"] == name
        assert (await bob.good("GET", "notices"))["notices"][0]["title"].startswith(name)
        found = await bob.good("GET", "people?q=MULLER")
        assert found["users"] == [{"name": "ann", "full_name": name}]
        own = await site.put(BOB, "/bob/b")
        refused = await bob.ask("POST", f"files/{own}/share", {"users": [name.lower()]})
        assert (refused.status, refused.json["help"]) == (400, "Give the login name: ann.")
        link = (await share(ann, file, link=True))["url"].partition("localhost")[2]
        for address in ("/account", "/admin/people", "/admin/people/bob", link):
            page = (await ann.ask("GET", address)).data
            assert (b"&lt;b&gt;Anna" in page, b"<b>" in page) == (True, False), address

        accounts = site.gateways[1].parts.accounts
        invite = {"do": "invite", "role": "user", **SURE}
        for name, login in (("Jürgen Müller", "jurgen.muller"), ("李明", "liming")):
            assert (await ann.post("/admin/people", name=name, **invite)).status == 200
            uid = (await accounts.by_name(login)).uid
            assert await accounts.display_name(uid) == name
        assert b"eve exists" in (await ann.post("/admin/people", name="Eve", **invite)).data
        assert (await ann.post("/admin/people", name="Eve", login="eve2", **invite)).status == 200
        await ann.post("/admin/people/liming", do="delete", **SURE)
        assert await accounts.display_name(uid) == "liming (deleted)"

    on_site(tmp_path, work, masters=1)


def test_favourites_and_marks_follow_a_file_and_end_with_the_right(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    monkeypatch.setattr(start, "FAVOURITES_MAX", 2)

    async def work(site: Site) -> None:
        ann, bob, guest = await site.user(ANN), await site.user(BOB, 1), await site.user(GUEST)
        own, folder = await site.put(BOB, "/bob/old"), await site.folder(BOB, "/bob/.git")
        file = await site.put(ANN, "/ann/a")
        given = await share(ann, file, users=["bob"], permission="comment")
        await share(ann, file, users=["guest"])
        for id in (folder, file, file):
            await bob.good("PUT", f"files/{id}/favourite")
        assert await status(bob, f"files/{own}/favourite", "PUT") == 409
        await bob.good("POST", f"files/{file}/comments", {"text": "Fine"})
        await ann.good("PATCH", f"files/{file}", {"file_name": "b"})
        file = (await ann.good("PUT", "content/ann/b", b"new"))["file_id"]
        await ann.ask("LOCK", "/dav/b", LOCK)
        await site.put(BOB, "/bob/.git/index")
        await bob.good("PUT", "content/bob/young?modified_at=2001-01-01T00:00:00Z", b"x")
        await site.put(BOB, "/bob/Thumbs.db")
        assert await names(bob, "favourites") == ["b", ".git"]
        assert await names(await site.user(BOB, directory=int(folder)), "favourites") == [".git"]
        assert await names(bob, "recent?limit=2") == ["young", "b"]
        asked = f"marks?ids={file},{own}"
        marks = {"is_favourite": True, "comments": 1, "locked_by": "ann"}
        assert (await bob.good("GET", asked))["marks"] == {file: marks, own: {}}
        assert (await guest.good("GET", asked))["marks"] == {file: {"locked_by": "ann"}}

        await ann.good("DELETE", f"shares/{given['share_id']}")
        assert await names(bob, "favourites") == [".git"]
        assert await names(bob, "recent") == ["young", "old"]
        await bob.good("PUT", f"files/{own}/favourite")
        await bob.good("DELETE", f"files/{folder}/favourite")
        assert await names(bob, "favourites") == ["old"]

    on_site(tmp_path, work, masters=1)


def test_the_password_for_a_device_writes_by_webdav_but_makes_no_tokens(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        bob = await logged_in(site, BOB)
        assert (await bob.post("/account/connect", name=" ")).status == 400
        page = (await bob.post("/account/connect", name="Phone")).data.decode()
        address, name, secret = re.findall('"secret">(.*?)<', page)
        assert (address, name) == ("http://localhost/dav/", "bob")
        phone = User(site.gateways[1], {"authorization": f"Bearer {secret}"})
        assert await status(phone, "/dav/photo", "PUT", b"x") == 201
        assert await status(phone, "/dav/photo", "LOCK", LOCK) == 200
        assert await status(bob, "content/bob/photo", "PUT") == 423
        assert await status(phone, "tokens") == 403

    on_site(tmp_path, work, masters=1)


def test_a_leavers_files_go_to_one_colleague(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        ann, bob, eve = await logged_in(site, ANN), await site.user(BOB), await site.user(EVE, 1)
        folder = await site.folder(BOB, "/bob/work", 0o700)
        foreign = await site.put(ANN, "/ann/private", b"private", 0o600)
        await site.mount.perform(
            MakeLink(inode=int(foreign), parent=int(folder), name=b"link", caller=ROOT)
        )
        await site.put(BOB, "/bob/work/plan", b"first", 0o600)
        file = (await bob.good("PUT", "content/bob/work/plan", b"second"))["file_id"]
        await bob.good("POST", f"files/{file}/comments", {"text": "Urgent"})
        link = (await share(bob, file, link=True))["url"].partition("localhost")[2]
        for home in (b"/bob", b"/eve"):
            await quota_trees.set_quota(Root(site.mount), home, 1 << 30, None)
        await site.put(ANN, "/Files of bob")
        for leaver, to in (
            ("bob", "bob"),
            ("bob", "guest"),
            ("bob", "none"),
            ("guest", "eve"),
            ("ann", "eve"),
        ):
            assert (await ann.post(f"/admin/people/{leaver}", to=to, **HAND_OVER)).status == 400
        assert await status(bob, "me") == 200

        assert (await ann.post("/admin/people/bob", to="eve", **HAND_OVER)).status == 200
        assert await names(eve, "teams") == ["Files of bob (2)"]
        found = await eve.good("GET", f"files/{file}")
        assert (found["owner"], found["may"]) == ("eve", ["read", "write", "remove", "share"])
        assert len((await eve.good("GET", f"files/{file}/comments"))["comments"]) == 1
        assert await status(eve, f"files/{foreign}/download") == 403
        assert await status(ann, f"files/{file}") == await status(site.stranger(), link) == 404
        assert await status(bob, "me") == 401
        assert len((await eve.good("GET", f"files/{file}/versions"))["versions"]) == 1

    on_site(tmp_path, work, masters=1)


def test_a_leaver_who_returns_has_a_new_home_and_suspended_shares(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        ann, bob, eve = await logged_in(site, ANN), await site.user(BOB), await site.user(EVE)
        file = await site.put(BOB, "/bob/plan")
        await share(bob, file, users=["eve"], link=True)
        assert "is_suspended" not in (await eve.good("GET", "shares"))["received"][0]
        assert (await ann.post("/admin/people/bob", to="eve", **HAND_OVER)).status == 200
        for _ in ("disabled", "enabled"):
            shares = (await eve.good("GET", "shares"))["by_others"]
            assert [one.get("is_suspended") for one in shares] == [True, True]
            await ann.post("/admin/people/bob", do="enable", **SURE)
        home = (await bob.good("GET", "me"))["home_folder_id"]
        assert (await bob.good("GET", f"files/{home}"))["path"] == "/home/bob"

    on_site(tmp_path, work, masters=1)


def test_a_guest_is_told_to_sync_a_share(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        for person, command in ((BOB, b"dfs drive accept"), (GUEST, b"--share NAME")):
            user = await logged_in(site, person)
            assert command in (await user.ask("GET", "/account/connect?way=laptop")).data

    on_site(tmp_path, work, masters=1)


def test_a_deleted_accounts_name_is_free_once_its_files_are_handed_over(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        ann = await logged_in(site, ANN)
        invite = {"do": "invite", "name": "cem", "role": "user", **SURE}
        await ann.post("/admin/people", **invite)
        await site.put(await site.gateways[0].parts.accounts.by_name("cem"), "/home/cem/plan")
        await ann.post("/admin/people/cem", do="delete", **SURE)
        assert b"Hand them over below" in (await ann.post("/admin/people", **invite)).data
        assert (await ann.post("/admin/people", leaver="cem", to="bob", **HAND_OVER)).status == 200
        assert (await ann.post("/admin/people", **invite)).status == 200
        # The same form again does not hit the newcomer.
        assert (await ann.post("/admin/people", leaver="cem", to="bob", **HAND_OVER)).status == 400
        assert (await Tree(site.mount, ROOT).find(b"/home/Files of cem/plan")).uid == BOB.uid

    on_site(tmp_path, work, masters=1)


def test_a_handover_opens_nothing_that_was_closed_to_the_leaver(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        ann, eve = await logged_in(site, ANN), await site.user(EVE)
        await site.folder(ANN, "/bob/closed", 0o700)
        inner = await site.put(ANN, "/bob/closed/inner", b"private")
        private = await site.put(ANN, "/bob/private", b"private", 0o640)
        assert (await ann.post("/admin/people/bob", to="eve", **HAND_OVER)).status == 200
        assert await status(eve, f"files/{private}/download") == 403
        assert await status(eve, f"files/{inner}/download") == 404

    on_site(tmp_path, work, masters=1)


@pytest.mark.parametrize("is_deleted", [False, True])
def test_a_handover_that_stopped_after_its_rename_can_be_repeated(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, is_deleted: bool
) -> None:
    rename = handover._rename

    async def interrupted(*arguments):
        await rename(*arguments)
        raise InterruptedError

    async def work(site: Site) -> None:
        await with_passwords(site)
        ann, people = await logged_in(site, ANN), site.gateways[0].parts.people
        await ann.post("/admin/people", do="invite", name="cem", role="user", **SURE)
        if is_deleted:
            await ann.post("/admin/people/cem", do="delete", **SURE)

        async def hand_over() -> str:
            leaver = await handover.find_leaver(people.registry, "cem")
            return await handover.hand_over(people, leaver, await people.registry.named("bob"))

        with monkeypatch.context() as patch:
            patch.setattr(handover, "_rename", interrupted)
            with pytest.raises(InterruptedError):
                await hand_over()
        assert await hand_over() == "/home/Files of cem"
        assert (await Tree(site.mount, ROOT).find(b"/home/Files of cem")).uid == BOB.uid

    on_site(tmp_path, work, masters=1)
