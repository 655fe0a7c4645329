"""Deleting, the trash and versions through the REST interface."""

from pathlib import Path

from dfs.client import snapshots
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from dfs.messages.trash import SetKeep
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Site, on_site
from tests.support.web_reading import LARGE, names, read, status


def test_a_new_tree_is_deleted_and_comes_back_as_it_was(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, elsewhere = await site.user(ANN), await site.user(ANN, 1)
        top = await site.folder(ANN, "/ann/top")
        inner = await site.folder(ANN, "/ann/top/inner")
        await site.put(ANN, "/ann/top/inner/large", LARGE)
        await site.put(ANN, "/ann/top/empty")
        await site.put(ANN, "/ann/top/.dfs-s3-0123", b"of an upload")
        await ann.good("PUT", "content/ann/top/unwanted", b"junk")
        assert await status(ann, "DELETE", "content/ann/top/unwanted", if_match='"0-0"') == 412
        await ann.good("DELETE", "content/ann/top/unwanted")
        id = (await ann.good("DELETE", f"files/{top}"))["kept_id"]
        assert await status(elsewhere, "GET", f"files/{inner}") == 404
        [kept] = (await elsewhere.good("GET", "trash"))["kept"]
        assert (kept["kept_id"], kept["path"], kept["by"]) == (id, "/ann/top", "ann")
        assert await status(ann, "GET", f"kept/{id}/download") == 409
        assert (await elsewhere.good("POST", f"kept/{id}/restore"))["file_id"] == top
        assert await names(ann, top) == ["empty", "inner"]
        assert await read(ann, "content/ann/top/inner/large") == LARGE
        assert await status(ann, "POST", f"kept/{id}/restore") == 404

        large = (await ann.good("DELETE", "content/ann/top/inner/large"))["kept_id"]
        await site.scene.clock.sleep(30.0)  # until the reaper has put the files away
        listed = await ann.good("GET", "trash")
        assert [one["file_name"] for one in listed["kept"]] == ["large", "unwanted"]
        assert listed["complete"]
        assert not (await ann.good("GET", "trash?limit=1"))["complete"]
        assert len((await ann.good("GET", f"trash?under={inner}"))["kept"]) == 1
        junk = listed["kept"][1]["kept_id"]
        for _ in range(2):
            assert await read(elsewhere, f"kept/{large}/download") == LARGE
            assert await read(elsewhere, f"kept/{junk}/download") == b"junk"
            await site.scene.clock.sleep(15.0)
        await site.put(ANN, "/ann/top/inner/large", b"another")
        assert await status(ann, "POST", f"kept/{large}/restore") == 409
        both = await ann.good("POST", f"kept/{large}/restore", {"on_conflict": "keep_both"})
        assert await read(ann, f"files/{both['file_id']}/download") == LARGE
        assert both["file_name"] == "large (2)"

        deleted = []
        for pause_s in (0.0, 0.0, 20.0, 0.0):  # versions this close together would be thinned out
            await ann.good("PUT", "content/ann/again", b"data")
            deleted.append((await ann.good("DELETE", "content/ann/again"))["kept_id"])
            await site.scene.clock.sleep(pause_s)
        assert [await read(ann, f"kept/{id}/download") for id in deleted] == [b"data"] * 4

        await site.mount.cluster_call(SetKeep(int(inner), 0, ROOT))
        days = [(await ann.good("GET", f"files/{id}/keep"))["days"] for id in (top, inner)]
        assert days == [30, 0]
        assert await status(ann, "GET", f"files/{both['file_id']}/keep") == 409
        assert await status(await site.user(BOB), "GET", f"files/{top}/keep") == 404
        assert await ann.good("DELETE", f"files/{both['file_id']}") == {"kept_id": None}
        for bad in ("x", "1-2-", f"{top}-1-A", f"{top}-{'9' * 19}-YQ", f"{top}-s1-YQ", "0-0-Li4"):
            assert await status(ann, "GET", f"kept/{bad}/download") == 404

    on_site(tmp_path, work)


def test_replaced_emptied_and_frozen_files_are_versions(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        await ann.good("PUT", "content/ann/a.txt", b"first")
        id = (await ann.good("PUT", "content/ann/a.txt", b"second"))["file_id"]
        await snapshots.create(site.mount, b"then")
        await site.put(ANN, "/ann/a.txt", b"SECOND")  # in place
        await site.scene.clock.sleep(10.0)
        await site.mount.perform(SetAttributes(int(id), ROOT, 0o640, size_bytes=0))
        found = (await ann.good("GET", f"files/{id}/versions"))["versions"]
        assert [one["how"] for one in found] == ["emptied", "snapshot", "replaced"]
        for one, data in zip(found, (b"SECOND", b"second", b"first"), strict=True):
            assert await read(ann, f"kept/{one['kept_id']}/download") == data
        for one, data in zip(found, (b"SECOND", b"second", b"first"), strict=True):
            id = (await ann.good("POST", f"kept/{one['kept_id']}/restore", {}))["file_id"]
            assert await read(ann, "content/ann/a.txt") == data
        newest = (await ann.good("GET", f"files/{id}/versions"))["versions"][0]
        assert await read(ann, f"kept/{newest['kept_id']}/download") == b"second"
        home = (await ann.good("GET", "files?path=/ann"))["file_id"]
        order = {"file_name": "a.txt", "file_size": 5, "parent_folder_id": home}
        upload = await ann.good("POST", "files/upload/initiate", order | {"on_conflict": "replace"})
        await ann.good("PUT", f"files/upload/{upload['upload_id']}/0", b"third")
        id = (await ann.good("POST", f"files/upload/{upload['upload_id']}/complete"))["file_id"]
        newest = (await ann.good("GET", f"files/{id}/versions"))["versions"][0]
        assert await read(ann, f"kept/{newest['kept_id']}/download") == b"first"
        await snapshots.set_access(site.mount, root_only=True)
        assert await status(ann, "GET", f"kept/{found[1]['kept_id']}/download") == 404

    on_site(tmp_path, work)


def test_the_trash_gives_nobody_more_than_the_folder_does(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob, eve, guest = [await site.user(one) for one in (ANN, BOB, EVE, GUEST)]
        lent, public = await site.folder(ANN, "/ann/lent"), await site.folder(ANN, "/public")
        file = await site.put(ANN, "/ann/lent/file", b"lent")
        reading, limited = (
            await site.user(ANN, scope="read"),
            await site.user(ANN, directory=int(public)),
        )
        await ann.good("POST", f"files/{lent}/share", {"users": ["bob"], "permission": "view"})
        for user, code in ((bob, 403), (eve, 404), (guest, 404), (reading, 403), (limited, 404)):
            assert await status(user, "DELETE", f"files/{file}") == code
        assert await status(site.stranger(), "DELETE", f"files/{file}") == 401
        assert await status(ann, "DELETE", "content/") == 403
        id = (await ann.good("DELETE", f"files/{file}"))["kept_id"]
        for user in (bob, eve, guest, limited):
            assert await status(user, "GET", f"kept/{id}/download") == 404
            assert await status(user, "POST", f"kept/{id}/restore") == 404
            assert await status(user, "GET", f"trash?under={lent}") in (403, 404)
            assert (await user.good("GET", "trash"))["kept"] == []
        root = (await eve.good("GET", "files?path=/"))["file_id"]
        assert (await eve.good("GET", f"trash?under={root}"))["kept"] == []
        assert await status(reading, "POST", f"kept/{id}/restore") == 403
        await ann.good("POST", f"files/{lent}/share", {"users": ["guest"], "permission": "edit"})
        assert await status(guest, "POST", f"kept/{id}/restore") == 404
        await ann.good("POST", f"kept/{id}/restore")
        id = (await ann.good("DELETE", f"files/{file}"))["kept_id"]
        assert (await guest.good("GET", f"trash?under={lent}"))["kept"][0]["path"] == "lent/file"
        assert await status(guest, "POST", f"kept/{id}/restore", {"to": public}) == 404
        assert (await guest.good("POST", f"kept/{id}/restore"))["file_id"] == file
        assert await status(guest, "DELETE", f"files/{lent}") == 403

        home = (await eve.good("GET", "files?path=/eve"))["file_id"]
        for name, mode, codes in (("open", 0o4755, (200, 200)), ("secret", 0o600, (403, 403))):
            await site.put(ANN, f"/public/{name}", b"data", mode)
            id = (await ann.good("DELETE", f"content/public/{name}"))["kept_id"]
            assert await status(eve, "POST", f"kept/{id}/restore") == 403
            taken = await status(eve, "POST", f"kept/{id}/restore", {"to": home})
            assert (await status(eve, "GET", f"kept/{id}/download"), taken) == codes
        copy = await site.mount.lookup(int(home), b"open")
        assert (copy.uid, copy.mode & 0o7777, await names(eve, home)) == (EVE.uid, 0o755, ["open"])

        await site.folder(BOB, "/ann/lent/bobs")
        await site.put(BOB, "/ann/lent/bobs/his")
        assert await status(ann, "DELETE", f"files/{lent}") == 403
        assert await names(ann, lent) == ["bobs", "file"]

    on_site(tmp_path, work)
