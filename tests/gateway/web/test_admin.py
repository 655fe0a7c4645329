"""The pages for administrators: who gets in, what is asked again, and what is recorded."""

import csv
import io
import re
from pathlib import Path
from types import SimpleNamespace
from urllib.parse import urlencode

import pytest

from dfs.gateway.accounts.accounts import Account
from dfs.gateway.web.admin.charts import Sample, Samples, charts_of
from dfs.gateway.web.admin.frame import TABS
from dfs.gateway.web.pages import _templates
from dfs.gateway.web.routes import ROUTES
from master.history.mass_changes import service as alerting
from tests.gateway.web.site import ANN, BOB, Answer, Site, User, on_site
from tests.master.history.expiring import first_alert
from tests.support.scenarios import content
from tests.support.sim_credentials import make_credential, make_volume
from tests.support.sim_snapshots import take
from tests.volumes.rig import put

PASSWORD = "a long password"


async def browser(site: Site, account: Account) -> User:
    parts = site.gateways[0].parts
    await parts.accounts.set(account.uid, password=await parts.passwords.hash(PASSWORD))
    cookie = f"dfs-local={await parts.sessions.begin(account.uid, '', '')}"
    return User(site.gateways[1], {"cookie": cookie, "sec-fetch-site": "same-origin"}, "10.1.2.3")


async def post(user: User, page: str, do: str, **fields: object) -> Answer:
    return await user.ask("POST", f"/admin/{page}", urlencode({"do": do} | fields).encode())


@pytest.mark.three_masters
def test_only_an_administrators_browser_gets_in(tmp_path: Path, expected_logs) -> None:
    expected_logs("chunkserver.1")

    async def work(site: Site) -> None:
        ann, others = (
            await browser(site, ANN),
            {403: await browser(site, BOB), 303: await site.user(ANN)},
        )
        routes = [route for route in ROUTES if route.path.startswith("/admin")]
        for route in routes:
            for status, user in others.items():
                path = route.path.replace("{name}", "bob")
                assert (
                    await user.ask(route.method, path, b"do=disable", sec_fetch_site="same-origin")
                ).status == status
        assert (
            await ann.ask("POST", "/admin/people/bob", b"do=disable", sec_fetch_site="cross-site")
        ).status == 403
        await Samples(site.gateways[0].parts).take()
        for tab in (*TABS, "people/bob"):
            assert (await ann.ask("GET", f"/admin/{tab}".rstrip("/"))).status == 200, tab
        assert b"Your data is safe" in (await ann.ask("GET", "/admin")).data
        await site.put(ANN, "/large", bytes(range(256)) * 400)
        await site.mount.sync_all()
        site.scene.kill(site.scene.servers[:1])
        await site.scene.clock.sleep(10)
        assert b"Your data is safe" not in (page := (await ann.ask("GET", "/admin")).data)
        assert b"Chunkserver 1" in page, page

    on_site(tmp_path, work, chunkservers=3)


def test_a_credential_is_listed_and_revoked(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, volume = await browser(site, ANN), await make_volume(site.mount, b"<acme>")
        await make_credential(site.scene.cluster, site.mount, "build", volume, read_only=True)
        assert b"for good?" in (await post(ann, "credentials", "revoke", name="build")).data
        page = (await ann.ask("GET", "/admin/credentials")).data
        assert b"/&lt;acme&gt;, read-only" in page
        assert b">active<" in page
        await post(ann, "credentials", "revoke", name="build", sure="yes", proof=PASSWORD)
        assert b">revoked<" in (await ann.ask("GET", "/admin/credentials")).data
        page = (await ann.ask("GET", "/admin/load")).data
        assert b"RegisterOpens" in page
        assert b"<rect" in page

    on_site(tmp_path, work)


def test_usage_is_plotted_by_volume(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await put(site.mount, await make_volume(site.mount, b"<acme>"), b"file", bytes(100_000))
        page = (await (await browser(site, ANN)).ask("GET", "/admin/usage")).data
        assert b"/&lt;acme&gt;" in page
        assert b"<rect" in page
        assert b"<polyline" in page
        assert b"Dead parts" in page
        assert b"The count of the disks began" in page

    on_site(tmp_path, work)


def test_a_mass_change_by_webdav_is_shown_and_dismissed(
    tmp_path: Path, expected_logs, monkeypatch
) -> None:
    expected_logs("mass change of", required=True)
    monkeypatch.setattr(alerting, "SUSPICIOUS_FILES", 3)

    async def work(site: Site) -> None:
        ann, bob = await browser(site, ANN), await site.user(BOB)
        for name, data in ((b"good", b"an offer"), (b"bad", content(3, 100))):
            for number in range(3):
                assert (await bob.ask("PUT", f"/dav/{number}.docx", data)).status < 300
            await take(site.mount, name)
        assert (await first_alert(site.mount)).uid == BOB.uid
        for page in ("/admin", "/admin/snapshots"):
            assert b"dfs rewind /bob --to good" in (await ann.ask("GET", page)).data
        await post(ann, "snapshots", "dismiss", alert=1, sure="yes", proof=PASSWORD)
        assert b"dfs rewind" not in (await ann.ask("GET", "/admin/snapshots")).data

    on_site(tmp_path, work)


def test_a_schedule_is_set_and_ended(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, sure = await browser(site, ANN), {"sure": "yes", "proof": PASSWORD}
        for do, keep, status, is_listed in (
            ("schedule", 5, 303, True),
            ("schedule", 0, 400, True),
            ("end", "", 303, False),
        ):
            assert (
                await post(ann, "snapshots", do, every="2h", keep=keep, **sure)
            ).status == status
            assert (b"the last 5" in (await ann.ask("GET", "/admin/snapshots")).data) == is_listed

    on_site(tmp_path, work)


def test_grave_actions_ask_again_and_all_are_recorded(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("dfs.gateway.web.admin.frame.PROVEN_NS", 20 * 10**9)

    async def work(site: Site) -> None:
        ann, accounts, sure = (
            await browser(site, ANN),
            site.gateways[0].parts.accounts,
            {"sure": "yes"},
        )
        for more, status in (({}, 200), (sure, 200), ({"proof": "wrong"} | sure, 403)):
            answer = await post(ann, "people/bob", "reset", **more)
            assert (answer.status, b"Your password" in answer.data) == (status, True)
        assert not (await accounts.find(BOB.uid)).invitation
        assert (await post(ann, "audit", "on", days=30, proof=PASSWORD, **sure)).status == 303
        await site.scene.clock.sleep(2)
        invited = await post(
            ann, "people", "invite", name="cem", role="user", groups="sales", quota="1GB"
        )
        assert re.search(rb"http://localhost/invite/\d+\.", invited.data)
        assert (
            await post(ann, "teams", "make", name="=Sales", members="cem, bob", group="sales")
        ).status == 303
        assert [
            one["path"] for one in (await (await site.user(BOB)).good("GET", "shares"))["teams"]
        ] == ["/teams/=Sales"]
        for page, do, fields in (
            ("teams", "make", {"name": "../bob"}),
            ("people", "invite", {"name": "cem", "role": "user"}),
            ("people/ann", "disable", {}),
            ("snapshots", "schedule", {"every": "soon", "keep": 1} | sure),
            ("servers", "drain", {"server": 99}),
        ):
            assert (await post(ann, page, do, **fields)).status == 400, do
        assert (await post(ann, "snapshots", "take", name="monday")).status == 303
        assert (
            b"Remove the snapshot monday"
            in (await post(ann, "snapshots", "remove", name="monday")).data
        )
        assert (await post(ann, "classes", "make", name="archive", after="7d")).status == 303
        assert (await post(ann, "servers", "maintenance", server=1)).status == 303
        await site.scene.clock.sleep(21)
        assert b"Your password" in (await post(ann, "people/cem", "delete", **sure)).data
        assert b"are complete and unchanged" in (await post(ann, "audit", "verify")).data

        export = (await ann.ask("GET", "/admin/audit.csv?user=ann")).data.decode("utf-8-sig")
        rows = [
            (one["action"], one["path"], one["detail"], one["address"])
            for one in csv.DictReader(io.StringIO(export))
        ]
        assert ("mkdir", "/teams/=Sales", "", "10.1.2.3") in rows
        assert ("admin", "", "snapshots take name=monday", "10.1.2.3") in rows
        assert ("admin", "", "people/ann disable: failed", "10.1.2.3") in rows
        assert PASSWORD not in export

    on_site(tmp_path, work)


def test_a_new_leaders_counters_make_no_negative_rate() -> None:
    samples = [Sample(0, 5, 0, 9000, 0), Sample(10, 7, 0, 19_240, 0), Sample(20, 6, 0, 5120, 0)]
    traffic = charts_of(samples)[2]
    assert (traffic.now, traffic.about) == ("512 B/s", "at most 1.0 KiB/s in 10 s")


def test_a_finding_may_begin_with_a_command() -> None:
    parts = _templates().get_template("admin_parts.html").module
    texts = "`dfs mirror run` is missing: see `dfs status`", "one disk"
    page = parts.findings([SimpleNamespace(state=None, text=text) for text in texts])
    assert "><code>dfs mirror run</code> is missing: see <code>dfs status</code><" in page
    assert ">One disk<" in page


def test_usual_mistakes_let_no_stranger_in(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, accounts = await browser(site, ANN), site.gateways[0].parts.accounts
        sure = {"sure": "yes", "proof": PASSWORD}
        for name, who in (("Sales", "bob"), ("SALES!", "ann")):
            assert (await post(ann, "teams", "make", name=name, members=who, **sure)).status == 303
        teams = (await (await site.user(BOB)).good("GET", "shares"))["teams"]
        assert [one["path"] for one in teams] == ["/teams/Sales"]
        assert (await post(ann, "teams", "make", name="Roots", group="root")).status == 400

        await post(ann, "people", "invite", name="cem", role="user", email="cm@example.org")
        assert (await accounts.by_name("cem")).invitation
        await post(ann, "people/cem", "change", role="user", email="cem@example.org")
        assert not (await accounts.by_name("cem")).invitation

    on_site(tmp_path, work)


def test_the_buttons_for_servers_and_accounts_take_effect(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann = await browser(site, ANN)
        for do, is_in_maintenance in (("maintenance", True), ("back", False)):
            assert (await post(ann, "servers", do, server=1)).status == 303
            page = (await ann.ask("GET", "/admin/servers")).data
            assert (b"maintenance (" in page) == is_in_maintenance

        accounts = site.gateways[0].parts.accounts
        for do, is_enabled in (("disable", False), ("enable", True)):
            assert (await post(ann, "people/bob", do, sure="yes", proof=PASSWORD)).status == 303
            assert (await accounts.find(BOB.uid)).enabled == is_enabled

        assert (await post(ann, "people/bob", "delete", sure="yes", proof=PASSWORD)).status == 303
        assert await accounts.find(BOB.uid) is None
        was_bob = await accounts.ever_called("bob")  # as the audit trail asks
        assert was_bob(BOB.uid, 0)
        assert not was_bob(BOB.uid, site.mount.now_ns() + 60 * 10**9)

    on_site(tmp_path, work, masters=1)


def test_a_new_disk_is_accepted(tmp_path: Path, expected_logs) -> None:
    expected_logs("chunkserver.1|disk")

    async def work(site: Site) -> None:
        ann, world = await browser(site, ANN), site.scene.world

        async def page() -> str:
            await site.scene.clock.sleep(5)
            return (await ann.ask("GET", "/admin/servers")).data.decode()

        disk = re.findall(r'name="disk" value="([^"]+)"', await page())[0]
        world.crash("chunkserver-1")
        world.disk("chunkserver-1").wipe(disk)
        world.restart("chunkserver-1")
        assert "Accept the new disk" in await page()
        form = {"server": 1, "disk": disk, "sure": "yes", "proof": PASSWORD}
        assert (await post(ann, "servers", "accept", **form)).status == 303
        assert "Accept the new disk" not in await page()
        assert b"Everything works" in (await ann.ask("GET", "/admin")).data

    on_site(tmp_path, work, chunkservers=3)


def test_the_page_on_access_says_what_decides(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, file = await browser(site, ANN), await site.put(BOB, "/bob/<b>")
        await (await site.user(BOB)).good("POST", f"files/{file}/share", {"link": {}})
        asked = urlencode({"who": "eve", "action": "read", "path": "/bob/<b>"})
        page = (await ann.ask("GET", f"/admin/access?{asked}")).data.decode()
        assert ("mode 0700" in page, "for whoever has the link" in page) == (True, True)
        page = (await ann.ask("GET", "/admin/access?public=1")).data.decode()
        assert "/bob/&lt;b&gt;" in page

    on_site(tmp_path, work)
