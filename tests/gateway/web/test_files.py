"""Folders, whole files and their names, through two gateways and a mount."""

import stat
import struct
from pathlib import Path
from urllib.parse import quote

import trio
from openapi_spec_validator import validate

from dfs.gateway.web.api import openapi
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeSymlink, SetAttributes, SetQuota, SetXattr
from dfs.rules.namespace import acls
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Site, User, on_site
from tests.support.web_files import LONG, id_at, names_in, refusal
from tests.support.web_jobs import Jobs

HOSTILE = "a\"; x=\r\nSet-Cookie: <b>'\\\u202e+%ü.html"


def test_folders_are_made_listed_in_pages_and_changed(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, there = await site.user(ANN), await site.user(ANN, 1)
        home = await id_at(ann, "/ann")
        children = f"files/{home}/children"
        sub = (await ann.good("POST", children, {"file_name": "sub"}))["file_id"]
        for name in ("a+b &", ".dfs-s3-x", "ü"):
            await site.put(ANN, f"/ann/{name}")
        await ann.good("PUT", f"{children}/%FF")
        seen, after = list[str](), ""
        while after is not None:
            page = await there.good("GET", f"{children}?limit=1&after={after}")
            seen, after = seen + [file["file_name"] for file in page["files"]], page["next"]
        assert seen == ["a+b &", "sub", "ü", "\ufffd"]
        for name in ("", "..", "a/b", "a\0", ".dfs-s3", "x" * 256, 5):
            assert await refusal(ann, "POST", children, {"file_name": name}) == "400 invalid"
        assert await refusal(ann, "POST", children, {"file_name": "sub"}) == "409 exists"

        file = f"files/{await id_at(ann, '/ann/ü')}"
        assert await refusal(ann, "PATCH", file, {"file_name": "a+b &"}) == "409 exists"
        assert await refusal(ann, "PATCH", file, {}, if_match='"old"') == "412 changed"
        far = {"modified_at": "9999-01-01T00:00:00Z"}
        assert await refusal(ann, "PATCH", file, far) == "400 invalid"
        assert await refusal(ann, "GET", f"{file}/children") == "409 not_folder"
        to = {"parent_folder_id": sub}
        assert await refusal(ann, "PATCH", f"files/{sub}", to) == "400 invalid"
        when = "1960-02-03T04:05:06Z"
        moved = await there.good("PATCH", file, to | {"file_name": "n", "modified_at": when})
        assert (moved["path"], moved["modified_at"]) == ("/ann/sub/n", when)
        assert await names_in(site, sub) == [b"n"]
        above = (await ann.good("GET", f"{file}/ancestors"))["folders"]
        assert [one["path"] for one in above] == ["/", "/ann", "/ann/sub"]
        limited = await site.user(ANN, directory=int(sub))
        assert len((await limited.good("GET", f"{file}/ancestors"))["folders"]) == 1
        assert await refusal(limited, "PATCH", file, {"parent_folder_id": home}) == "404 not_found"
        assert (
            await refusal(limited, "PATCH", f"files/{sub}", {"file_name": "x"}) == "403 forbidden"
        )

        document = await site.stranger().good("GET", "openapi.json")
        validate(document)
        assert "put" in document["paths"]["/api/v1/content/{path}"]
        ids = {one["operationId"] for path in document["paths"].values() for one in path.values()}
        assert ids >= {*openapi.HEADERS}
        restore = document["paths"]["/api/v1/kept/{kept_id}/restore"]["post"]
        assert not restore["requestBody"]["required"]
        assert (await limited.ask("OPTIONS", "files/upload/initiate")).headers["Allow"] == "POST"
        for query in ("wait=x", "wait=x&wait=1"):
            assert await refusal(limited, "GET", f"sync/delta?{query}") == "400 invalid"

    on_site(tmp_path, work)


def test_a_put_is_atomic_and_keeps_what_the_old_file_had(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        bob, there = await site.user(BOB), await site.user(BOB, 1)
        team = await site.folder(ANN, "/team", 0o777)
        old = int(await site.put(ANN, "/team/a.txt", b"old", 0o640))
        assert await refusal(bob, "PUT", "content/team/a.txt") == "403 forbidden"
        rules = (1, 6, -1), (2, 6, BOB.uid), (4, 4, -1), (0x10, 6, -1), (0x20, 0, -1)
        acl = struct.pack("<I", 2) + b"".join(struct.pack("<HHi", *rule) for rule in rules)
        await site.mount.perform(SetXattr(old, acls.ACCESS, acl, 0, ROOT))
        await site.mount.perform(SetXattr(old, b"user.tag", b"red", 0, ROOT))
        await site.mount.perform(SetAttributes(old, ROOT, mode=0o4660))
        before = await site.mount.attributes(old)
        assert (await bob.ask("PUT", "content/team/a.txt", LONG)).status == 200
        new = await site.mount.lookup(int(team), b"a.txt")
        assert (new.uid, new.gid, new.acl) == (ANN.uid, ANN.gid, before.acl)
        assert stat.S_IMODE(new.mode) == 0o660
        assert await site.mount.get_xattr(new.inode, b"user.tag", ROOT) == b"red"
        got = await there.ask("GET", "content/team/a.txt")
        assert got.data == LONG

        won: dict[int, bytes] = {}

        async def put(user: User, data: bytes) -> None:
            answer = await user.ask("PUT", "content/team/a.txt", data, if_match=got.headers["ETag"])
            won[answer.status] = data

        async with trio.open_nursery() as nursery:
            nursery.start_soon(put, bob, b"one")
            nursery.start_soon(put, there, b"two")
        assert sorted(won) == [200, 412]
        assert (await bob.ask("GET", "content/team/a.txt")).data == won[200]

        child = f"files/{team}/children/a.txt"
        assert await refusal(bob, "PUT", child) == "409 exists"
        assert await refusal(bob, "PUT", "content/team/a.txt", if_none_match="*") == "412 exists"
        assert await refusal(bob, "PUT", "content/team/b", if_match="*") == "412 changed"
        assert await refusal(bob, "PUT", "content/team/none/b") == "404 not_found"
        assert await refusal(bob, "PUT", f"{child}?on_conflict=x") == "400 invalid"
        assert await refusal(bob, "PUT", child, content_range="bytes 0-0/9") == "400 invalid"
        when = "2020-01-02T03:04:05Z"
        second = await bob.good("PUT", f"{child}?on_conflict=keep_both&modified_at={when}", LONG)
        assert (second["modified_at"], second["owner"]) == (when, "bob")
        assert await names_in(site, team) == [b"a (2).txt", b"a.txt"]

        small = await site.folder(BOB, "/bob/small")
        await site.mount.perform(SetQuota(int(small), 0, 100_000, 0, ROOT))
        assert await refusal(bob, "PUT", "content/bob/small/a", LONG) == "507 quota"
        assert await names_in(site, small) == []

    on_site(tmp_path, work)


def test_downloads_stay_data_and_short_forms_do_the_same(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        file = await ann.good("PUT", f"content/ann/{quote(HOSTILE)}", b"0123456789")
        url, etag = f"files/{file['file_id']}/download", file["etag"]
        for told, status, data in (
            ({"range": "bytes=2-4"}, 206, b"234"),
            ({"range": "bytes=-2", "if_range": etag}, 206, b"89"),
            ({"range": "bytes=7-99"}, 206, b"789"),
            ({"range": "bytes=7-", "if_range": '"other"'}, 200, b"0123456789"),
            ({"range": "bytes=1-2,4-5"}, 200, b"0123456789"),
            ({"if_none_match": f'"x", W/{etag}'}, 304, b""),
        ):
            answer = await ann.ask("GET", url, **told)
            assert (answer.status, answer.data) == (status, data)
        assert await refusal(ann, "GET", url, range="bytes=10-") == "416 range"
        headers = (await ann.ask("GET", f"{url}?inline")).headers
        assert headers["Content-Type"] == "text/plain; charset=utf-8"
        assert headers["Content-Security-Policy"].endswith("sandbox")
        disposition = headers["Content-Disposition"]
        assert [disposition.count(one) for one in '";\r\n\\<'] == [2, 2, 0, 0, 0, 0]
        for name, kind, how in (
            ("a.js", "text/plain", "inline"),
            ("a.svg", "image/svg+xml", "inline"),
            ("a.pdf", "application/pdf", "inline"),
            ("a.mkv", "video/", "inline"),
            ("a.m4v", "video/", "inline"),
            ("a.wasm", "application/octet-stream", "attachment"),
        ):
            await ann.good("POST", f"/upload?file_name={name}", b"x")
            headers = (await ann.ask("GET", f"/download?path=/ann/{name}&inline")).headers
            assert headers["Content-Type"].startswith(kind)
            assert headers["Content-Disposition"].startswith(how)
            assert ("sandbox" in headers["Content-Security-Policy"]) == (name != "a.pdf")

        part, kind = b"--B\r\nContent-Disposition: form-data; ", "multipart/form-data; boundary=B"
        field, data = part + b'name="on_conflict"\r\n\r\nkeep_both\r\n', LONG * 4 + b"\r\n--"
        form = part + b'name="file"; filename="a.js"\r\n\r\n' + data + b"\r\n"
        made = await ann.good("POST", "/upload", field + form + b"--B--\r\n", content_type=kind)
        assert (await ann.good("GET", f"/metadata?file_id={made['file_id']}")) == made
        assert (await ann.ask("GET", "/download?path=/ann/a%20(2).js")).data == data
        for bad in (form, form + field + b"--B--", b"x" * 9000):
            why = await refusal(ann, "POST", "/upload?file_name=z", bad, content_type=kind)
            assert why == "400 invalid"
        assert await refusal(ann, "GET", "/metadata?path=/ann/z") == "404 not_found"
        await site.scene.clock.sleep(1.0)  # discarded files are closed in the background
        assert not site.gateways[0].parts.client.open_count

    on_site(tmp_path, work)


def test_every_call_needs_its_right(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        home, public = await id_at(ann, "/ann"), await site.folder(ANN, "/public")
        secret, told = await site.put(ANN, "/ann/a", b"x"), await site.put(ANN, "/public/a", b"x")

        def calls(folder: str, file: str, path: str) -> list[tuple[str, str, object]]:
            new = {"file_name": "n", "file_size": 1, "parent_folder_id": folder}
            return [
                ("POST", f"files/{folder}/children", {"file_name": "n"}),
                ("PUT", f"files/{folder}/children/n", b""),
                ("PUT", f"content/{path}/a", b""),
                ("PATCH", f"files/{file}", {"file_name": "n"}),
                ("PATCH", f"files/{file}", {"modified_at": "2020-01-01T00:00:00Z"}),
                ("POST", "files/upload/initiate", new),
                ("POST", f"/upload?file_name=n&parent_folder_id={folder}", b""),
                ("GET", f"files/{folder}/children", b""),
                ("GET", f"files/{folder}/download", b""),
                ("GET", f"files/{file}/ancestors", b""),
                ("GET", f"content/{path}/a", b""),
                ("GET", f"/download?file_id={file}", b""),
                ("GET", f"/metadata?file_id={file}", b""),
            ]

        async def statuses(user: User, *place: str) -> list[int]:
            return [(await user.ask(*call)).status for call in calls(*place)]

        private, shown = (home, secret, "ann"), (public, told, "public")
        only_reads = [403] * 7 + [200] * 6
        for other in (await site.user(BOB), await site.user(EVE, 1)):
            assert await statuses(other, *private) == [403] * 3 + [404] * 2 + [403] * 4 + [404] * 4
            assert await statuses(other, *shown) == only_reads
        assert await statuses(await site.user(ANN, scope="read"), *private) == only_reads
        assert await statuses(await site.user(ANN, directory=int(public)), *private) == [404] * 13
        assert await statuses(await site.user(GUEST), *shown) == [404] * 13
        assert await statuses(site.stranger(), *shown) == [401] * 13
        await site.mount.perform(MakeSymlink(int(public), b"link", b"/ann/a", ROOT))
        assert await refusal(ann, "GET", "content/public/link") == "409 not_file"
        assert await refusal(ann, "PUT", "content/public/link") == "409 exists"
        assert await refusal(ann, "GET", "content/public/../ann/a") == "404 not_found"

    on_site(tmp_path, work)


def test_names_that_look_the_same_count_as_one(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, composed, apart = await site.user(ANN), "M\u00fcller.txt", "Mu\u0308ller.txt"
        top, other = await site.folder(ANN, "/ann/top"), await site.put(ANN, f"/ann/{apart}")
        await site.put(ANN, f"/ann/top/{composed}", b"old")
        for asked in (
            ("PUT", f"files/{top}/children/{quote(apart)}", b"new"),
            ("POST", f"files/{top}/children", {"file_name": apart}),
            ("PATCH", f"files/{other}", {"parent_folder_id": top}),
        ):
            assert await refusal(ann, *asked) == "409 exists"
        assert await Jobs(site).codes(ann, "move", other, to=top) == ["exists"]
        new = await ann.good("PUT", f"content/ann/top/{quote(apart)}", b"new")
        assert new["file_name"] == composed
        assert (await ann.ask("GET", f"content/ann/top/{quote(apart)}")).data == b"new"
        await ann.good("PATCH", f"files/{new['file_id']}", {"file_name": apart})
        listed = (await ann.good("GET", f"files/{top}/children"))["files"]
        assert [one["file_name"] for one in listed] == [apart]

    on_site(tmp_path, work)
