"""A team owns its files, whoever has made, moved, deleted or left them."""

from dfs.admin import quota_trees
from dfs.gateway.accounts.team_folders import make_team_folder
from dfs.gateway.identity import handover
from dfs.gateway.web.admin.frame import Root
from tests.gateway.web.site import ANN, BOB, EVE, Site, on_site
from tests.support.sim_files import change_mode
from tests.support.web_files import id_at
from tests.support.web_login import PASSWORD, logged_in, with_passwords
from tests.support.web_shares import share, status


async def team_of_ann_and_bob(site: Site) -> None:
    async for _ in make_team_folder(site.gateways[0].parts.people.registry, "/team", 2000):
        pass


def test_a_leavers_trash_goes_to_the_heir_and_her_links_show_to_her_team(tmp_path):
    async def work(site):
        ann, bob, eve = [await site.user(one) for one in (ANN, BOB, EVE)]
        await team_of_ann_and_bob(site)
        prices = await bob.good("PUT", "content/team/prices", b"prices")
        link = await share(bob, prices["file_id"], link=True)
        folder = await site.folder(BOB, "/bob/customers")
        await site.folder(BOB, "/bob/customers/old", 0o700)
        file = await site.put(BOB, "/bob/customers/old/list", b"list", 0o600)
        deleted = await bob.good("DELETE", f"files/{folder}")
        await site.scene.clock.sleep(20)
        assert "by_others" not in await ann.good("GET", "shares")

        people = site.gateways[0].parts.people
        await handover.hand_over(people, await handover.find_leaver(people.registry, "bob"), EVE)
        await eve.good("POST", f"kept/{deleted['kept_id']}/restore")
        assert (await eve.ask("GET", f"files/{file}/download")).data == b"list"
        await eve.good("PUT", f"files/{file}/content", b"more")

        [left] = (await ann.good("GET", "shares"))["by_others"]
        assert (left["file"]["file_name"], left["is_suspended"], left["url"]) == (
            "prices",
            True,
            None,
        )
        assert await status(eve, f"shares/{link['share_id']}", "DELETE") == 404
        await ann.good("DELETE", f"shares/{link['share_id']}")

    on_site(tmp_path, work, masters=1)


def test_a_folder_enters_a_teams_quota_with_its_ids_and_without_its_deleted_files(tmp_path):
    async def work(site):
        ann, bob = await site.user(ANN), await site.user(BOB)
        await team_of_ann_and_bob(site)
        await quota_trees.set_quota(Root(site.mount), b"/team", 1 << 30, None)
        folder = await site.folder(ANN, "/ann/work")
        plan, secret = [await site.put(ANN, f"/ann/work/{name}", b"x") for name in "ab"]
        kept = (await ann.good("DELETE", f"files/{secret}"))["kept_id"]
        await site.scene.clock.sleep(10)
        await ann.good("PATCH", f"files/{folder}", {"parent_folder_id": await id_at(ann, "/team")})
        await bob.good("PUT", f"files/{plan}/content", b"Bob's")
        assert [await status(one, f"kept/{kept}/download") for one in (ann, bob)] == [200, 404]
        await bob.good("PATCH", f"files/{folder}", {"parent_folder_id": await id_at(bob, "/bob")})
        assert (await bob.good("GET", "files?path=/bob/work/a"))["owner"] == "bob"

    on_site(tmp_path, work, masters=1)


def test_people_are_found_and_shown_as_colleagues_write_their_names(tmp_path):
    async def work(site):
        await with_passwords(site)
        ann, accounts = await logged_in(site, ANN), site.gateways[0].parts.accounts
        await accounts.full_names.set(EVE.uid, "Anna Maria Weber")
        await accounts.set(EVE.uid, email="amw@example.org")
        for text in ("Anna%20Weber", "weber,%20anna", "AMW@example.org"):
            [found] = (await ann.good("GET", f"people?q={text}"))["users"]
            assert found["name"] == "eve"
        assert (await ann.good("GET", "people?q=amw@"))["users"] == []

        form = {"do": "make", "members": "Anna Weber, ann bob", "sure": "yes", "proof": PASSWORD}
        refused = await ann.post("/admin/teams", name="Sales", **form)
        assert (refused.status, b"Write eve" in refused.data) == (400, True)
        form["members"] = "eve, ann bob"
        assert (await ann.post("/admin/teams", name="Sales", **form)).status == 303
        await (await site.user(EVE)).good("PUT", "content/teams/Sales/a", b"text")

        usage = (await ann.ask("GET", "/admin/usage")).data
        assert b"/teams/Sales" in usage
        assert b"Anna Maria Weber (eve)" in usage
        assert b"outside of volumes" not in usage

    on_site(tmp_path, work, masters=1)


def test_a_colleagues_drop_box_does_not_become_the_movers(tmp_path):
    async def work(site):
        await site.user(ANN)
        bob = await site.user(BOB)
        await team_of_ann_and_bob(site)
        box = await site.folder(ANN, "/team/box")
        await change_mode(site.mount, int(box), 0o1777)
        await bob.good("PATCH", f"files/{box}", {"parent_folder_id": await id_at(bob, "/bob")})
        assert (await bob.good("GET", "files?path=/bob/box"))["owner"] == "ann"

    on_site(tmp_path, work, masters=1)


def test_a_refused_form_keeps_what_was_typed(tmp_path):
    async def work(site):
        await with_passwords(site)
        ann = await logged_in(site, ANN)
        await team_of_ann_and_bob(site)
        team = await id_at(ann, "/team")
        for path, fixed, typed in (
            ("/admin/teams", {"do": "members", "inode": team}, {"members": "ann, bbo"}),
            ("/admin/teams", {"do": "quota", "inode": team}, {"quota": "much"}),
            ("/admin/people/bob", {"do": "quota"}, {"quota": "much"}),
            ("/admin/people/bob", {"do": "change"}, {"full_name": "B. B.", "email": "b at c"}),
            ("/admin/snapshots", {"do": "take"}, {"name": "1/2"}),
            ("/admin/audit", {"do": "on"}, {"days": "a year"}),
            ("/account/tokens", {"scope": "read", "days": "7"}, {"name": "CI", "folder": "/no"}),
        ):
            page = await ann.post(path, sure="yes", proof=PASSWORD, **fixed, **typed)
            assert page.status in (400, 404), (path, typed)
            for name, text in typed.items():
                assert page.data.decode().count(f'name="{name}" value="{text}"') == 1, (path, name)

    on_site(tmp_path, work, masters=1)
