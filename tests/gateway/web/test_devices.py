"""Confirming the login of a sync client on the account's pages."""

from pathlib import Path

from dfs.gateway.accounts.tokens import digest_of
from tests.gateway.web.site import ANN, BOB, Site, User, on_site
from tests.support.web_login import Browser, logged_in, with_passwords


def test_a_device_belongs_to_the_account_that_confirms_it_first(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        fields = {"digest": digest_of("dfs_secret"), "name": "pc"}
        ann, bob = await logged_in(site, ANN), await logged_in(site, BOB)
        answers = [await one.post("/account/devices", **fields) for one in (ann, ann, bob)]
        assert [answer.status for answer in answers] == [303, 303, 409]
        device = User(site.gateways[1], {"authorization": "Bearer dfs_secret"})
        assert (await device.good("GET", "me"))["name"] == "ann"
        # That is where gateways before 0.6.0 look for it.
        assert await site.gateways[0].parts.tokens.by_digest(fields["digest"]) is None

    on_site(tmp_path, work)


def test_an_incomplete_link_is_refused_after_the_login(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        await with_passwords(site)
        page = "/account/devices/new?digest=12&name=%ff"
        assert (await Browser(site).ask("GET", page)).headers["Location"].startswith("/login?")
        assert (await (await logged_in(site, ANN)).ask("GET", page)).status == 400

    on_site(tmp_path, work)
