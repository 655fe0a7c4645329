"""An id is no right: a file exists only for those who could reach it by its path."""

from pathlib import Path

from dfs.messages.common import ROOT
from dfs.messages.operations import MakeLink, Rename
from tests.gateway.web.site import ANN, BOB, GUEST, Site, on_site


def test_an_id_follows_its_file_and_the_permissions_of_its_place(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob, guest = [await site.user(one) for one in (ANN, BOB, GUEST)]
        home = (await ann.good("GET", "files?path=/ann"))["file_id"]
        public = await site.folder(ANN, "/public")
        id = await site.put(ANN, "/ann/secret", b"text")
        assert (await ann.good("GET", f"files/{id}"))["path"] == "/ann/secret"
        for other, status in ((bob, 404), (guest, 404), (site.stranger(), 401)):
            assert (await other.ask("GET", f"files/{id}")).status == status
        await site.mount.perform(Rename(int(home), b"secret", int(public), b"told", 0, ROOT))
        assert (await bob.good("GET", f"files/{id}"))["may"] == ["read", "share"]
        await site.mount.perform(Rename(int(public), b"told", int(home), b"again", 0, ROOT))
        assert (await bob.ask("GET", f"files/{id}")).status == 404
        await site.mount.perform(MakeLink(int(id), int(public), b"link", ROOT))
        assert (await bob.good("GET", f"files/{id}"))["path"] == "/public/link"

    on_site(tmp_path, work)


def test_the_id_of_a_replaced_file_leads_to_the_new_one(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob = await site.user(ANN), await site.user(BOB, 1)
        old, new = [(await ann.good("PUT", "content/ann/a", b"x"))["file_id"] for _ in range(2)]
        answer = await (await site.user(ANN, 1)).ask("GET", f"files/{old}/download")
        assert (answer.status, answer.json["code"], answer.json["file_id"]) == (
            410,
            "replaced",
            new,
        )
        assert (await bob.ask("GET", f"files/{old}")).status == 404
        await ann.good("DELETE", f"files/{new}")
        assert (await ann.ask("GET", f"files/{old}")).status == 404

    on_site(tmp_path, work)
