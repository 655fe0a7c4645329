"""Jobs: copying, moving, deleting and restoring many files, through two gateways."""

import io
import zipfile
from pathlib import Path

from msgspec.structs import replace

from dfs.gateway.web.jobs.job_records import SILENT_NS
from dfs.gateway.web.jobs.job_steps import Work
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeSymlink, QuotaState, SetAttributes, SetQuota, SetXattr
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Site, on_site
from tests.support.web_files import as_volume
from tests.support.web_jobs import Jobs
from tests.support.web_reading import LARGE, names, read, status


async def tree(site: Site) -> str:
    top = await site.folder(ANN, "/ann/top")
    await site.folder(ANN, "/ann/top/inner")
    await site.put(ANN, "/ann/top/inner/large", LARGE)
    small = await site.put(ANN, "/ann/top/small", b"small", 0o666)
    await site.mount.perform(SetXattr(int(small), b"user.note", b"mine", 0, ROOT))
    await site.mount.perform(MakeSymlink(int(top), b"link", b"/bob", ANN.credentials))
    return top


def test_jobs_copy_move_and_delete_and_their_results_undo_them(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, elsewhere, jobs = await site.user(ANN), await site.user(ANN, 1), Jobs(site)
        top, to = await tree(site), await site.folder(ANN, "/ann/to")
        file = await site.put(ANN, "/ann/a.txt", b"new")
        job = await jobs.do(ann, "size", top, file)
        assert (job["bytes"], job["done"], job["of"]) == (len(LARGE) + 8, 6, 6)
        job = await jobs.do(ann, "copy", top, file, "999999", to=to)
        assert [one["code"] for one in job["failed"]] == ["not_found"]
        order = {"do": "copy", "files": [top, file, "999999"], "to": to}
        assert await elsewhere.good("PUT", jobs.last, order) == job
        assert await status(elsewhere, "PUT", jobs.last, order | {"do": "move"}) == 409
        assert await read(elsewhere, "content/ann/to/top/inner/large") == LARGE
        assert await names(ann, job["results"][0]["new_file_id"]) == ["inner", "link", "small"]

        assert await jobs.codes(ann, "copy", top, file, to=to) == ["folder_exists", "exists"]
        assert await jobs.codes(ann, "move", top, to=top) == ["invalid"]
        assert (await jobs.do(ann, "move", file, to=to, on_conflict="skip"))["results"] == []
        await jobs.do(ann, "copy", file, to=to, on_conflict="keep_both")
        assert await names(ann, to) == ["a (2).txt", "a.txt", "top"]
        await ann.good("PUT", "content/ann/to/top/only", b"here")
        moved = (await jobs.do(ann, "move", top, file, to=to, on_conflict="replace"))["results"]
        assert [one["new_file_id"] for one in moved] == [top, file]
        assert await status(ann, "GET", "content/ann/to/top/only") == 404
        assert not await jobs.codes(ann, "move", top, file, to=moved[0]["from_folder_id"])
        assert not await jobs.codes(elsewhere, "restore", *(one["kept_id"] for one in moved))
        assert await read(ann, "content/ann/to/top/only") == b"here"

        deleted = (await jobs.do(ann, "delete", top, file))["results"]
        assert await names(ann, moved[0]["from_folder_id"]) == ["to"]
        assert not await jobs.codes(elsewhere, "restore", *(one["kept_id"] for one in deleted))
        url = (await jobs.do(ann, "zip", top, file))["download_url"]
        with zipfile.ZipFile(io.BytesIO(await read(elsewhere, url))) as archive:
            assert (archive.read("top/inner/large"), archive.read("a.txt")) == (LARGE, b"new")

    on_site(tmp_path, work)


def test_a_move_between_volumes_removes_only_what_has_arrived(tmp_path: Path, monkeypatch) -> None:
    async def work(site: Site) -> None:
        ann, jobs, top = await site.user(ANN), Jobs(site), await tree(site)
        tight, wide = await as_volume(site, "/ann/tight"), await as_volume(site, "/ann/wide")
        for folder, most in ((tight, 4), (wide, 100)):
            await site.mount.perform(SetQuota(int(folder), most, 0, int(QuotaState.IN_FORCE), ROOT))
        before = await site.mount.lookup(int(top), b"small")
        assert await jobs.codes(ann, "move", top, to=tight) == ["quota"]
        assert (await names(ann, tight), await names(ann, top)) == ([], ["inner", "link", "small"])
        [moved] = (await jobs.do(ann, "move", top, to=wide))["results"]
        assert await status(ann, "GET", "files?path=/ann/top") == 404
        assert await read(ann, "content/ann/wide/top/inner/large") == LARGE
        after = await site.mount.lookup(int(moved["new_file_id"]), b"small")
        assert (after.mode, after.mtime_ns) == (before.mode, before.mtime_ns)
        assert await site.mount.get_xattr(after.inode, b"user.note", ROOT) == b"mine"

        file = await site.put(ANN, "/ann/busy", LARGE)

        async def append_and_copy(*arguments, copy=Work._copy, **options):
            await site.mount.perform(SetAttributes(int(file), ROOT, size_bytes=len(LARGE) + 1))
            return await copy(*arguments, **options)

        monkeypatch.setattr(Work, "_copy", append_and_copy)
        assert await jobs.codes(ann, "move", file, to=wide) == ["changed"]
        assert await names(ann, wide) == ["top"]
        assert await read(ann, "content/ann/busy") == LARGE + b"\0"

    on_site(tmp_path, work)


def test_jobs_have_their_makers_rights_and_any_gateway_stops_them(
    tmp_path: Path, monkeypatch
) -> None:
    kept = 10
    monkeypatch.setattr("dfs.gateway.web.jobs.job_records.KEPT", kept)

    async def work(site: Site) -> None:
        ann, bob, eve, guest = [await site.user(one) for one in (ANN, BOB, EVE, GUEST)]
        jobs, top, to = Jobs(site), await tree(site), await site.folder(BOB, "/bob/to")
        await ann.good("POST", f"files/{top}/share", {"users": ["bob", "guest"]})
        for do in ("size", "zip", "delete"):
            assert await jobs.codes(eve, do, top) == ["not_found"]
        assert await jobs.codes(bob, "move", top, to=to) == ["forbidden"]
        assert await jobs.codes(guest, "delete", top) == ["forbidden"]
        assert not await jobs.codes(bob, "copy", top, to=to)
        assert (await bob.good("GET", "files?path=/bob/to/top/small"))["owner"] == "bob"
        url = (await jobs.do(ann, "zip", top))["download_url"]
        for user in (bob, eve, guest, await site.user(ANN, directory=int(top))):
            for method, target in (("GET", url), ("GET", jobs.last), ("DELETE", jobs.last)):
                assert await status(user, method, target) == 404
        reading = await site.user(ANN, scope="read")
        for user, order, code in (
            (reading, {"do": "delete"}, 403),
            (guest, {"do": "copy", "to": top}, 403),
            (eve, {"do": "copy", "to": to}, 404),
            (ann, {"do": "copy"}, 400),
            (ann, {"do": "burn"}, 400),
            (ann, {"do": "size", "files": []}, 400),
        ):
            assert await status(user, "PUT", jobs.new(), {"files": [top], **order}) == code
        assert await status(ann, "GET", "jobs/..") == 400

        order = {"do": "copy", "files": [top] * 900, "to": to, "on_conflict": "keep_both"}
        monkeypatch.setattr("dfs.gateway.web.api.jobs.WAIT_S", 0.1)
        assert (await bob.good("PUT", jobs.new(), order))["state"] == "running"
        elsewhere = await site.user(BOB, 1)
        await elsewhere.good("DELETE", jobs.last)
        job = await jobs.end(elsewhere)
        assert (job["state"], job["failed"]) == ("stopped", [])
        assert len(await names(bob, to)) == 1 + len(job["results"])  # no half copy is left

        records = site.gateways[0].parts.jobs.of(BOB.uid)
        await records.change(  # as a gateway leaves it that has died
            jobs.last.removeprefix("jobs/"),
            lambda old: replace(
                old, job=replace(old.job, state="running"), at_ns=old.at_ns - SILENT_NS
            ),
        )
        assert (await elsewhere.good("GET", jobs.last))["state"] == "stopped"

        for _ in range(kept):
            await jobs.do(bob, "size", to + "0000")
        assert kept // 2 <= len(await records.names()) < kept

    on_site(tmp_path, work)
