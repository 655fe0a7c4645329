"""A share shows only what was lost under it, and the trash names who has used it."""

from pathlib import Path

from dfs.client import snapshots
from dfs.messages.common import ROOT
from dfs.messages.operations import RemoveDirectory, Unlink
from tests.gateway.web.site import ANN, GUEST, Site, User, on_site
from tests.support.web_reading import read, status
from tests.support.web_shares import share


async def earlier(user: User, target: str) -> list[bytes]:
    """Return the contents of all that a trash, or a list of versions, has."""
    answer = await user.good("GET", target)
    listed = answer["kept"] if "kept" in answer else answer["versions"]
    return sorted([await read(user, f"kept/{one['kept_id']}/download") for one in listed])


def test_a_share_does_not_give_away_the_past(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, guest = await site.user(ANN), await site.user(GUEST)
        top, private = await site.folder(ANN, "/ann/top"), await site.folder(ANN, "/ann/private")
        for name in ("top/deleted", "top/saved", "private/deleted", "draft"):
            await ann.good("PUT", f"content/ann/{name}", b"secret")
        await snapshots.create(site.mount, b"before")
        hidden = (await ann.good("DELETE", "content/ann/top/deleted"))["kept_id"]
        saved = (await ann.good("PUT", "content/ann/top/saved", b"public"))["file_id"]
        await share(ann, top, users=[GUEST.name], permission="edit")
        await ann.good("DELETE", "content/ann/private/deleted")
        draft = (await ann.good("PUT", "content/ann/draft", b"public"))["file_id"]
        for moved in (private, draft):
            await ann.good("PATCH", f"files/{moved}", {"parent_folder_id": top})
        again = (await guest.good("PUT", f"files/{top}/children/deleted", b""))["file_id"]
        assert await earlier(guest, f"trash?under={top}") == []
        for file in (saved, draft, again):
            assert await earlier(guest, f"files/{file}/versions") == []
        for file in (saved, draft):
            assert b"secret" in await earlier(ann, f"files/{file}/versions")
        assert await earlier(ann, f"files/{again}/versions") == []  # it is another file
        assert b"secret" in await earlier(ann, "posix/versions?path=/ann/top/deleted")
        assert await status(guest, "GET", f"kept/{hidden}/download") == 404
        assert await status(guest, "POST", f"kept/{hidden}/restore") == 404
        saved = (await guest.good("PUT", f"files/{saved}/content", b"third"))["file_id"]
        assert await earlier(guest, f"files/{saved}/versions") == [b"public"]

    on_site(tmp_path, work)


def test_a_folder_comes_back_without_what_it_lost_just_before_the_share(tmp_path):
    async def work(site):
        ann, guest = await site.user(ANN), await site.user(GUEST)
        top, inner = await site.folder(ANN, "/ann/top"), await site.folder(ANN, "/ann/top/inner")
        for name in ("secret", "public"):
            await site.put(ANN, f"/ann/top/inner/{name}", b"")
        await site.scene.clock.sleep(30)
        await site.mount.perform(Unlink(int(inner), b"secret", ROOT))
        await share(ann, top, users=[GUEST.name], permission="edit")
        await site.mount.perform(Unlink(int(inner), b"public", ROOT))
        await site.mount.perform(RemoveDirectory(int(top), b"inner", ROOT))
        [kept] = (await guest.good("GET", f"trash?under={top}"))["kept"]
        await guest.good("POST", f"kept/{kept['kept_id']}/restore")
        back = (await guest.good("GET", f"files/{inner}/children"))["files"]
        assert [file["file_name"] for file in back] == ["public"]

    on_site(tmp_path, work)


def test_the_trash_names_who_has_used_a_share(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, guest = await site.user(ANN), await site.user(GUEST)
        top = await site.folder(ANN, "/ann/top")
        first = await ann.good("PUT", "content/ann/top/plan", b"first")
        await ann.good("PUT", "content/ann/top/other", b"other")
        await share(ann, top, users=[GUEST.name], permission="edit")
        await site.scene.clock.sleep(2)
        file = (await guest.good("PUT", f"files/{first['file_id']}/content", b"second"))["file_id"]
        [version] = (await ann.good("GET", f"files/{file}/versions"))["versions"]
        assert (version["by"], version["modified_at"]) == (GUEST.name, first["modified_at"])
        assert version["modified_at"] < version["when"]
        await guest.good("DELETE", f"files/{file}")
        await ann.good("DELETE", "content/ann/top/other")
        assert [one["by"] for one in (await ann.good("GET", "trash"))["kept"]] == [
            "ann",
            GUEST.name,
        ]
        assert await earlier(guest, "trash") == [b"second"]

    on_site(tmp_path, work)
