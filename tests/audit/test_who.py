"""The trail names who has really seen or changed a file."""

from io import BytesIO
from uuid import UUID

from msgspec.structs import replace
from PIL import Image

from dfs.client import classes
from dfs.gateway.accounts.accounts import Names
from dfs.messages.common import ROOT
from tests.files.access_methods import S3
from tests.gateway.web.site import ANN, BOB, EVE, on_site
from tests.support.audit_trail import records, turn_on
from tests.support.web_files import as_volume
from tests.support.web_shares import share

VERSIONING = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"


def test_every_way_to_see_a_file_leaves_a_record_with_its_path(tmp_path):
    async def work(site):
        ann, folder = await site.user(ANN), await site.folder(ANN, "/ann/d")
        Image.new("RGB", (4, 4)).save(picture := BytesIO(), "PNG")
        await site.put(ANN, "/ann/d/a.png", b"old")
        id = (await ann.good("PUT", "content/ann/d/a.png", picture.getvalue()))["file_id"]
        (version,) = (await ann.good("GET", f"files/{id}/versions"))["versions"]
        await ann.good("POST", f"files/{id}/comments", {"text": "x"})
        copy = {"do": "copy", "files": [folder], "to": await site.folder(ANN, "/ann/copies")}
        await turn_on(site.mount, reads=True)
        requests = [
            ("GET", f"files/{id}/thumbnail"),
            ("GET", f"files/{id}/thumbnail"),  # from the cache
            ("GET", f"files/{id}/comments"),
            ("GET", f"files/{folder}/download"),
            ("GET", f"kept/{version['kept_id']}/download"),
            ("PUT", f"jobs/{UUID(int=1)}", copy),
        ]
        for count, request in enumerate(requests, 1):
            assert (await ann.ask(*request)).status < 300
            await site.scene.clock.sleep(1)
            found = await records(site.mount, path="/ann/d/a.png", actions=["read"], uid=ANN.uid)
            assert len(found) == count, request

    on_site(tmp_path, work, masters=1)


def test_old_versions_of_s3_are_recorded_under_their_key(tmp_path):
    async def work(site):
        s3 = await S3.at(site)
        await s3.good("PUT", "/box?versioning", VERSIONING)
        version = (await s3.begin("PUT", "/box/d/a", b"old")).headers["x-amz-version-id"]
        await s3.good("PUT", "/box/d/a", b"new")
        await turn_on(site.mount, reads=True)
        for method in ("GET", "DELETE"):
            await s3.good(method, f"/box/d/a?versionId={version}")
        found = [(one.uid, one.action, one.path) for one in await records(site.mount)]
        assert found == [(ANN.uid, action, "/s3/box/d/a") for action in ("read", "purge")]

    on_site(tmp_path, work, masters=1)


def test_a_visitor_is_recorded_with_his_link(tmp_path):
    async def work(site):
        ann, folder = await site.user(ANN), await site.folder(ANN, "/ann/d")
        links = [await share(ann, folder, link=True, permission=one) for one in ("upload", "view")]
        inward, outward = (one["url"].removeprefix("http://localhost") for one in links)
        await turn_on(site.mount, reads=True)
        await site.stranger().good("PUT", f"{inward}/a", b"1")
        await site.stranger().good("GET", f"{outward}/a?download")
        found = await records(site.mount, path="/ann/d/a")
        assert [one.link for one in found] == [one["share_id"] for one in links]
        assert {one.address for one in found} == {"127.0.0.1"}

    on_site(tmp_path, work, masters=1)


def test_records_keep_their_person_when_names_and_uids_are_used_again(tmp_path):
    async def work(site):
        parts = site.gateways[0].parts
        await site.folder(ANN, "/open", 0o777)
        await turn_on(site.mount)
        await (await site.user(BOB)).good("PUT", "content/open/of-bob")
        await parts.accounts.set(BOB.uid, name="robert")
        await parts.people.delete(BOB.uid)
        await parts.accounts.add(replace(BOB, name="newcomer"))
        await parts.accounts.set(EVE.uid, name="robert")
        await (await site.user(BOB)).good("PUT", "content/open/of-newcomer")
        await (await site.user(EVE)).good("PUT", "content/open/of-eve")

        async def done_by(name):
            found = await records(site.mount, is_by_person=await parts.accounts.ever_called(name))
            return {one.path: await Names(parts.accounts).of(one.uid, one.time_ns) for one in found}

        assert await done_by("bob") == {"/open/of-bob": "robert (deleted)"}
        assert await done_by("newcomer") == {"/open/of-newcomer": "newcomer"}
        assert await done_by("robert") == await done_by("bob") | {"/open/of-eve": "robert"}
        assert await parts.accounts.ever_called("nobody") is None

    on_site(tmp_path, work, masters=1)


def test_the_trail_names_classes_and_the_source_of_a_move_between_volumes(tmp_path):
    async def work(site):
        ann, limited = await site.user(ANN), await as_volume(site, "/ann/q")
        moved = [await site.put(ANN, "/ann/a", b"a"), await site.folder(ANN, "/ann/d")]
        await site.put(ANN, "/ann/d/inner", b"inner")
        await turn_on(site.mount)
        await ann.good("PUT", f"jobs/{UUID(int=1)}", {"do": "move", "files": moved, "to": limited})
        await site.scene.clock.sleep(1)
        found = await records(site.mount, path="/ann/q", uid=ANN.uid)
        assert [(one.path, one.to) for one in found if one.detail == "moved by a copy"] == [
            ("/ann/a", "/ann/q/a"),
            ("/ann/d", "/ann/q/d"),
        ]
        numbers = {name: number for number, name in (await classes.names(site.mount)).items()}
        await classes.set_class(site.mount, int(limited), numbers["hot"], ROOT)
        assert [one.detail for one in await records(site.mount, actions=["class"])] == ["hot"]

    on_site(tmp_path, work, masters=1)
