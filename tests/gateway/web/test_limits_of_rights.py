"""Places that a right must not reach."""

from pathlib import Path

from dfs.client import snapshots
from dfs.gateway.accounts.registry import Registry
from dfs.gateway.accounts.system_users import Machine
from tests.gateway.web.site import ANN, BOB, EVE, Site, on_site
from tests.support.web_reading import read, status
from tests.support.web_shares import share


def test_no_name_leads_to_what_is_private_or_removed(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob = await site.user(ANN), await site.user(BOB, 1)
        team = await site.folder(ANN, "/team", 0o777)
        lent = await site.put(ANN, "/team/lent", b"lent")
        private = await site.put(ANN, "/team/private", b"private", 0o600)
        await share(ann, lent, users=["bob"])
        await bob.good("PATCH", f"files/{lent}", {"file_name": "other"})
        await bob.good("PATCH", f"files/{private}", {"file_name": "lent"})
        assert await status(bob, "GET", f"files/{private}/download") == 403

        await snapshots.create(site.mount, b"then")
        await ann.good("DELETE", f"files/{lent}")
        url = (await share(ann, team, link=True))["url"].removeprefix("http://localhost")
        for target in (f"{url}/.snapshots/then/other", "content/.snapshots/then/.dfs-s3/people"):
            assert await status(bob, "GET", target) == 404

        await site.folder(EVE, "/sticky", 0o1777)
        await site.put(BOB, "/sticky/a", b"his")
        kept = (await bob.good("DELETE", "content/sticky/a"))["kept_id"]
        await site.put(ANN, "/sticky/a", b"hers", 0o666)
        assert await status(bob, "POST", f"kept/{kept}/restore", {"on_conflict": "replace"}) == 403
        assert await status(bob, "PUT", "content/sticky/a", b"new") == 403
        assert await read(ann, "content/sticky/a") == b"hers"

    on_site(tmp_path, work)


def test_a_new_account_with_an_old_uid_inherits_no_share(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, parts = await site.user(ANN), site.gateways[0].parts
        registry = Registry(parts.env, parts.client, Machine(parts.env))
        folder = await site.folder(ANN, "/ann/lent")
        await share(ann, folder, users=["bob"], permission="edit")
        url = (await share(ann, folder, link=True))["url"].removeprefix("http://localhost")
        bob, children = await site.user(BOB), f"files/{folder}/children"
        assert await status(bob, "POST", children, {"file_name": ".snapshots"}) == 400
        await registry.remove(BOB.uid)
        await registry.add(BOB)
        assert await status(await site.user(BOB), "GET", children) == 404
        assert await status(site.stranger(), "GET", url) == 200
        await registry.remove(ANN.uid)
        await registry.add(ANN)
        assert await status(site.stranger(), "GET", url) == 404

    on_site(tmp_path, work)
