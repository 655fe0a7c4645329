"""Owners and administrators see and end shares, and nothing outlasts the token that made it."""

from pathlib import Path
from typing import Any

from dfs.messages.common import ROOT
from dfs.messages.operations import Rename
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Site, User, on_site
from tests.support.web_shares import share, status


def link_of(made: Any) -> str:
    return str(made["url"].removeprefix("http://localhost"))


async def by_others(user: User, query: str = "") -> list[str]:
    found = (await user.good("GET", f"shares?{query}")).get("by_others", [])
    assert not any(one["url"] or one["message"] for one in found)
    return [one["share_id"] for one in found]


def test_an_owner_sees_and_ends_what_others_share_of_his(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        bob, eve, ann = await site.user(BOB), await site.user(EVE, 1), await site.user(ANN)
        above = await site.folder(ANN, "/above")
        own = await site.folder(EVE, "/above/own")
        file, hidden = (
            await site.put(EVE, "/above/own/a"),
            await site.put(EVE, "/above/b", mode=0o600),
        )
        direct = await share(bob, own, link=True, message="private")
        with_folder = await share(bob, above, link=True)
        by_its_owner = await share(ann, above, users=["guest"])
        ids = [one["share_id"] for one in (direct, with_folder, by_its_owner)]

        assert await by_others(eve) == ids[:1]
        assert await by_others(eve, "received=true") == []
        of_guest = await (await site.user(GUEST)).good("GET", "shares?received=true")
        assert [one["share_id"] for one in of_guest["received"]] == ids[2:]
        assert sorted(await by_others(eve, f"file_id={file}")) == sorted(ids)
        assert await by_others(eve, f"file_id={hidden}") == []  # its makers cannot read it
        assert await by_others(bob, f"file_id={file}") == []
        assert (
            await by_others(await site.user(EVE, directory=int(own)), f"file_id={file}") == ids[:1]
        )
        assert await status(await site.user(GUEST), f"shares/{ids[0]}", "DELETE") == 404
        assert await status(await site.user(EVE, scope="read"), f"shares/{ids[0]}", "DELETE") == 403
        assert await status(eve, f"shares/{ids[1]}?file_id={hidden}", "DELETE") == 404
        assert await status(eve, f"shares/{ids[2]}?file_id={file}", "DELETE") == 403

        await eve.good("DELETE", f"shares/{ids[0]}")
        await eve.good("DELETE", f"shares/{ids[1]}?file_id={file}")
        for ended in (direct, with_folder):
            assert await status(site.stranger(), link_of(ended)) == 404

    on_site(tmp_path, work)


def test_an_administrator_sees_all_shares_and_can_forbid_links(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob, parts = await site.user(ANN), await site.user(BOB), site.gateways[1].parts
        file = await site.put(BOB, "/bob/a")
        made = await share(bob, file, link=True)
        assert await by_others(ann) == []
        assert await by_others(ann, "all=true") == [made["share_id"]]
        assert await status(bob, "shares?all=true") == 403
        assert await status(ann, f"files/{file}") == 404

        await parts.shares.set_links(allowed=False)
        assert await status(site.stranger(), link_of(made)) == 404
        assert await status(bob, f"files/{file}/share", "POST", {"link": True}) == 403
        await share(bob, file, users=["eve"])
        await parts.shares.set_links(allowed=True)
        assert await status(site.stranger(), link_of(made)) == 200
        await ann.good("DELETE", f"shares/{made['share_id']}")
        assert await status(site.stranger(), link_of(made)) == 404

        homes = await site.folder(ANN, "/homes")
        home = await site.folder(BOB, "/homes/bob")
        await parts.accounts.set(BOB.uid, home="/homes/bob")
        for id, expected in ((site.mount.root_inode, 403), (homes, 403), (home, 201)):
            assert await status(bob, f"files/{id}/share", "POST", {"link": True}) == expected

    on_site(tmp_path, work)


async def child_of(user: User) -> tuple[User, str]:
    made = await user.good("POST", "tokens", {"name": "child"})
    return User(user.gateway, {"authorization": f"Bearer {made['token']}"}), made["token_id"]


def test_what_a_token_has_made_ends_with_it(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        bob, eve, parts = await site.user(BOB, 1), await site.user(EVE), site.gateways[0].parts
        file = await site.put(BOB, "/bob/a")
        stays = await share(bob, file, link=True)
        for is_by_old_gateway in (False, True):
            first, first_id = await child_of(bob)
            second, _ = await child_of(first)
            third, _ = await child_of(second)
            link = await share(third, file, link=True)
            await share(first, file, users=["eve"])
            assert await status(third, f"tokens/{first_id}", "DELETE") == 409
            assert await status(eve, f"files/{file}") == 200
            if is_by_old_gateway:  # which removes only the one document
                (name,) = (one for one in await parts.tokens.of(BOB.uid) if one.endswith(first_id))
                await parts.tokens.documents.remove(name)
            else:
                await bob.good("DELETE", f"tokens/{first_id}")
                assert len(await parts.tokens.documents.names()) == 2
            assert [await status(one, "me") for one in (first, second, third)] == [401] * 3
            assert await status(eve, f"files/{file}") == 404
            assert await status(site.stranger(), link_of(link)) == 404
            assert len((await bob.good("GET", "tokens"))["tokens"]) == 1
        assert await status(site.stranger(), link_of(stays)) == 200

    on_site(tmp_path, work)


def test_a_share_reaches_no_further_than_the_token_that_made_it(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        top, inner = await site.folder(BOB, "/bob/top"), await site.folder(BOB, "/bob/top/inner")
        limited, eve = await site.user(BOB, directory=int(top)), await site.user(EVE)
        link = link_of(await share(limited, inner, link=True))
        await share(limited, inner, users=["eve"])
        home = int((await (await site.user(BOB)).good("GET", "me"))["home_folder_id"])
        for source, target, expected in ((int(top), home, 404), (home, int(top), 200)):
            await site.mount.perform(Rename(source, b"inner", target, b"inner", 0, ROOT))
            assert await status(eve, f"files/{inner}") == expected
            assert await status(site.stranger(), link) == expected

    on_site(tmp_path, work)
