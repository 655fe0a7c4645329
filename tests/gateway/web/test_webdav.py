"""WebDAV on two gateways: locks, the ways in which programs save, and what is refused."""

import base64
import re
from pathlib import Path
from xml.etree import ElementTree

import pytest

from dfs.errors import Refusal
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes, SetXattr
from dfs.net.http.connection import Request
from tests.gateway.web.site import ANN, BOB, EVE, GUEST, Body, Site, User, on_site
from tests.support.short_waits import advance_wall_time

LOCK = (
    b'<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope><locktype><write/></locktype>'
    b"<owner><href>a program</href></owner></lockinfo>"
)
SHARED = "/dav/Shared%20with%20me"


async def expect(user: User, status: int, method: str, path: str, body=b"", **headers: str):
    answer = await user.ask(method, path, body, **headers)
    assert answer.status == status, (method, path, answer)
    return answer


async def lock(user: User, path: str, **headers: str) -> dict[str, str]:
    """Return the header that submits the new lock."""
    answer = await user.ask("LOCK", path, LOCK, **headers)
    assert answer.status in (200, 201), answer
    return {"if": f"<{path}> ({answer.headers['Lock-Token']})"}


async def names(user: User, path: str) -> list[str]:
    answer = await expect(user, 207, "PROPFIND", path, depth="1")
    return [one.text for one in ElementTree.fromstring(answer.data).iterfind("*/{DAV:}href")]


async def versions(user: User, path: str) -> list[bytes]:
    file = await user.good("GET", f"files?path={path}")
    kept = (await user.good("GET", f"files/{file['file_id']}/versions"))["versions"]
    return [(await user.ask("GET", f"kept/{one['kept_id']}/download")).data for one in kept]


def test_two_gateways_and_all_calls_honour_one_lock(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob = await site.user(ANN), await site.user(BOB, 1)
        folder = await site.folder(ANN, "/ann/plans")
        file = await site.put(ANN, "/ann/plans/a.docx", b"one")
        await ann.good("POST", f"files/{folder}/share", {"users": ["bob"], "permission": "edit"})
        held, theirs = await lock(ann, "/dav/plans/a.docx"), f"{SHARED}/plans/a.docx"
        for method, target, body in (
            ("PUT", theirs, b"two"),
            ("DELETE", theirs, b""),
            ("LOCK", theirs, LOCK),
            ("PUT", f"files/{file}/content", b"two"),
            ("PATCH", f"files/{file}", {"file_name": "b"}),
            ("DELETE", f"files/{file}", b""),
            ("POST", f"files/{file}/edit", b""),
        ):
            answer = await expect(bob, 423, method, target, body)
            assert answer.json["message"] == "ann has locked it."
        stolen = {"if": held["if"].replace("/dav/plans/a.docx", theirs)}
        await expect(bob, 423, "PUT", theirs, b"two", **stolen)
        await expect(ann, 423, "DELETE", "/dav/plans")
        elsewhere = await site.user(ANN, 1)
        await expect(elsewhere, 204, "PUT", "/dav/plans/a.docx", b"three", **held)
        await expect(bob, 423, "PUT", theirs, b"four")  # although it is another inode now
        await site.put(ANN, "/ann/plans/a.docx", b"mount")
        await advance_wall_time(site.scene.clock, 50)
        await expect(ann, 200, "LOCK", "/dav/plans/a.docx", timeout="Second-5", **held)
        await site.scene.clock.sleep(6)
        await expect(bob, 204, "PUT", theirs, b"five")
        await expect(ann, 412, "PUT", "/dav/plans/a.docx", b"late", **held)

    on_site(tmp_path, work)


def test_a_lock_needs_the_right_to_write_and_stays_within_it(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        top = await site.folder(ANN, "/open", 0o777)
        await site.folder(ANN, "/open/private", 0o755)
        await site.put(ANN, "/open/private/f")
        ann, eve = [await site.user(one, directory=int(top)) for one in (ANN, EVE)]
        await expect(eve, 403, "LOCK", "/dav/private/f", LOCK)
        await expect(await site.user(ANN, scope="read"), 403, "LOCK", "/dav/new", LOCK)
        await lock(eve, "/dav/")
        await expect(ann, 423, "PUT", "/dav/new", b"x")
        await expect(ann, 204, "PUT", "/dav/private/f", b"x")

    on_site(tmp_path, work)


class Broken(Body):
    """A chunked body whose connection ends."""

    def __init__(self) -> None:
        super().__init__(b"half" * 50_000)
        self.length_bytes = None

    async def read(self, most_bytes: int = 1 << 16):
        if not len(piece := await super().read(most_bytes)):
            raise Refusal("IncompleteBody", "the connection ended")
        return piece


def test_finders_requests_leave_no_empty_version_and_no_broken_file(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, path = await site.user(ANN), "/dav/Gru%CC%88%C3%9Fe.txt"  # in NFD
        assert (await expect(site.stranger(), 200, "OPTIONS", "/dav/")).headers["DAV"] == "1, 2"
        asked = await expect(site.stranger(), 401, "PROPFIND", "/dav/", depth="0")
        assert asked.headers["WWW-Authenticate"].startswith("Basic")
        login = base64.b64encode(b"ann:" + ann.headers["authorization"][7:].encode()).decode()
        finder = User(ann.gateway, {"authorization": f"Basic {login}"})
        quota = b'<propfind xmlns="DAV:"><prop><quota-available-bytes/><quota/></prop></propfind>'
        space = await expect(finder, 207, "PROPFIND", "/dav/", quota, depth="0")
        assert re.search(rb"<D:quota-available-bytes>[1-9]", space.data)
        await expect(finder, 404, "PROPFIND", "/dav/._Gru%CC%88%C3%9Fe.txt", depth="0")
        await expect(finder, 201, "PUT", path)
        held = await lock(finder, path, depth="0", timeout="Second-600")
        await expect(finder, 204, "PUT", path, b"hello", x_expected_entity_length="5", **held)
        assert await versions(ann, "/ann/Gr%C3%BC%C3%9Fe.txt") == []
        await expect(finder, 400, "PUT", path, x_expected_entity_length="9", **held)
        broken = Request("PUT", path, finder.headers | held | {"host": "localhost"}, Broken())
        assert (await finder.gateway.answer(broken)).status == 400
        await expect(finder, 204, "UNLOCK", path, lock_token=held["if"].split(" ")[1][1:-1])
        assert (await expect(finder, 200, "GET", "/dav/Gr%C3%BC%C3%9Fe.txt")).data == b"hello"
        assert await names(finder, "/dav") == ["/dav/", path]

    on_site(tmp_path, work)


def test_explorers_requests_set_the_time_and_keep_its_properties(tmp_path: Path) -> None:
    update = (
        b'<?xml version="1.0" encoding="utf-8" ?><D:propertyupdate xmlns:D="DAV:" '
        b'xmlns:Z="urn:schemas-microsoft-com:"><D:set><D:prop>'
        b"<Z:Win32LastModifiedTime>Wed, 04 Mar 2020 10:00:00 GMT</Z:Win32LastModifiedTime>"
        b"<Z:Win32FileAttributes>00000020</Z:Win32FileAttributes>"
        b"</D:prop></D:set></D:propertyupdate>"
    )

    async def work(site: Site) -> None:
        ann, path = await site.user(ANN), "/dav/New%20folder/a.txt"
        await expect(site.stranger(), 200, "OPTIONS", "/")
        await expect(ann, 201, "MKCOL", "/dav/New%20folder")
        await expect(ann, 201, "PUT", path)
        held = await lock(ann, path, timeout="Second-3600")
        await expect(ann, 207, "PROPPATCH", path, update, **held)
        await expect(ann, 200, "HEAD", path)
        await expect(ann, 204, "PUT", path, b"text", **held)
        await expect(ann, 207, "PROPPATCH", path, update, **held)
        await expect(ann, 204, "UNLOCK", path, lock_token=held["if"].split(" ")[1][1:-1])
        await expect(ann, 201, "MOVE", "/dav/New%20folder", destination="http://x/dav/Mine")
        listing = (await expect(ann, 207, "PROPFIND", "/dav/Mine", depth="1")).data
        assert b"<D:getlastmodified>Wed, 04 Mar 2020 10:00:00 GMT<" in listing
        assert b">00000020<" in listing
        assert await versions(ann, "/ann/Mine/a.txt") == []
        await expect(ann, 201, "PUT", "/dav/b", b"x", x_oc_mtime="1000000000")
        assert (await ann.good("GET", "files?path=/ann/b"))["modified_at"].startswith("2001-09-09")

    on_site(tmp_path, work)


@pytest.mark.parametrize("moves_away", [False, True])
def test_an_office_programs_new_file_takes_over(tmp_path: Path, moves_away: bool) -> None:
    async def work(site: Site) -> None:
        top = await site.folder(ANN, "/team", 0o777)
        ann, bob = [await site.user(one, directory=int(top)) for one in (ANN, BOB)]
        old = await site.put(ANN, "/team/a.docx", b"one", 0o666)
        owner, guest = await site.user(ANN), await site.user(GUEST, 1)
        await owner.good("POST", f"files/{old}/share", {"users": ["guest"]})
        await ann.good("POST", f"files/{old}/comments", {"text": "Look at this"})
        held = await lock(bob, "/dav/a.docx")
        await expect(bob, 201, "PUT", "/dav/~$a.docx", b"bob")
        await expect(bob, 201, "PUT", "/dav/~WRD1.tmp", b"two")
        if moves_away:
            await expect(bob, 201, "MOVE", "/dav/a.docx", destination="/dav/~WRL2.tmp", **held)
        status = 201 if moves_away else 204
        await expect(bob, status, "MOVE", "/dav/~WRD1.tmp", destination="/dav/a.docx", **held)
        if moves_away:
            await expect(bob, 204, "DELETE", "/dav/~WRL2.tmp")
        await advance_wall_time(site.scene.clock, 70)
        await expect(ann, 423, "PUT", "/dav/a.docx", b"three")
        new = await site.mount.lookup(int(top), b"a.docx")
        assert (new.uid, new.mode & 0o777, new.nlink) == (ANN.uid, 0o666, 1)
        assert await versions(owner, "/team/a.docx") == [b"one"]
        assert (await expect(guest, 200, "GET", f"{SHARED}/a.docx")).data == b"two"
        assert len((await ann.good("GET", f"files/{new.inode}/comments"))["comments"]) == 1

    on_site(tmp_path, work)


def test_nobody_renames_a_secret_into_his_own_file(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        top = await site.folder(ANN, "/open", 0o777)
        eve = await site.user(EVE, directory=int(top))
        for moves_away in (False, True):
            await site.put(ANN, "/open/secret", b"salaries", 0o600)
            await expect(eve, 201, "PUT", path := f"/dav/mine{moves_away}", b"mine")
            if moves_away:
                await expect(eve, 201, "MOVE", path, destination="/dav/away")
            await eve.ask("MOVE", "/dav/secret", destination=path)
            await expect(eve, 403, "GET", path)

    on_site(tmp_path, work)


def test_shared_folders_appear_under_one_name_and_nothing_else_does(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob, guest = [await site.user(one) for one in (ANN, BOB, GUEST)]
        for user, account in ((ann, ANN), (bob, BOB)):
            folder = await site.folder(account, f"{account.home}/Photos")
            await user.good("POST", f"files/{folder}/share", {"users": ["guest"]})
        assert await names(guest, "/dav/") == ["/dav/", f"{SHARED}/"]
        assert await names(guest, SHARED) == [
            f"{SHARED}/{end}" for end in ("", "Photos/", "Photos%20%282%29/")
        ]
        for method, path in (
            ("PUT", "/dav/a"),
            ("PUT", f"{SHARED}/a"),
            ("PUT", f"{SHARED}/Photos/a"),
            ("DELETE", f"{SHARED}/Photos"),
        ):
            await expect(guest, 403, method, path)
        for path in (f"{SHARED}/Photos/..", f"{SHARED}/Photos/%2e%2e/", "/dav/../bob"):
            await expect(guest, 404, "PROPFIND", path, depth="0")
        await expect(ann, 403, "DELETE", "/dav/")
        await expect(ann, 403, "MOVE", "/dav/Photos", destination="/dav/Photos/in")
        await expect(ann, 502, "MOVE", "/dav/Photos", destination="/api/v1/x")

    on_site(tmp_path, work)


def test_hostile_xml_and_names_harm_nothing(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, file = await site.user(ANN), int(await site.put(ANN, "/ann/<a&\x01>"))
        entity = b'<!DOCTYPE a [<!ENTITY b "c">]><propfind xmlns="DAV:">&b;</propfind>'
        deep = b'<propfind xmlns="DAV:">' + b"<a>" * 40 + b"</a>" * 40 + b"</propfind>"
        for body, status in (
            (entity, 400),
            (entity.decode().encode("utf-16"), 400),
            (deep, 400),
            (b" " * (1 << 20), 413),
        ):
            await expect(ann, status, "PROPFIND", "/dav/", body, depth="0")
        await expect(ann, 403, "PROPFIND", "/dav/", depth="infinity")
        forged = b"</D:prop><D:href>/forged</D:href>"
        await site.mount.perform(SetXattr(file, b"user.dav.properties", forged, 0, ROOT))
        await site.mount.perform(SetAttributes(file, ROOT, mtime_ns=-(2**62)))
        assert await names(ann, "/dav/") == ["/dav/", "/dav/%3Ca%26%01%3E"]
        acl = b'<propertyupdate xmlns="DAV:"><set><prop><posix_acl_access xmlns="system.">x'
        await expect(
            ann,
            207,
            "PROPPATCH",
            "/dav/",
            acl + b"</posix_acl_access></prop></set></propertyupdate>",
        )
        home = await site.mount.lookup(site.mount.root_inode, b"ann")
        assert await site.mount.list_xattrs(home.inode, ROOT) == (b"user.dav.properties",)

    on_site(tmp_path, work)


def test_a_move_into_a_share_needs_the_movers_own_right_to_read(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob = await site.user(ANN), await site.user(BOB)
        team = await site.folder(ANN, "/team", 0o770)
        await site.mount.perform(SetAttributes(int(team), ROOT, gid=2000))
        await site.gateways[0].parts.teams.add(team, 2000)
        await site.put(ANN, "/team/secret", b"salaries", 0o600)
        shared = await site.folder(ANN, "/ann/x")
        await site.put(ANN, "/ann/x/doc", b"doc", 0o644)
        await ann.good("POST", f"files/{shared}/share", {"users": ["bob"], "permission": "edit"})
        await expect(bob, 403, "MOVE", f"{SHARED}/team/secret", destination=f"{SHARED}/x/doc")
        await expect(bob, 403, "GET", f"{SHARED}/team/secret")

    on_site(tmp_path, work)


def test_a_former_file_is_linked_back_only_for_a_whole_file_and_within_reach(
    tmp_path: Path,
) -> None:
    async def work(site: Site) -> None:
        ann, bob = await site.user(ANN), await site.user(BOB)
        shared = await site.folder(ANN, "/ann/x")
        await site.put(ANN, "/ann/x/a", b"old")
        await ann.good("POST", f"files/{shared}/share", {"users": ["bob"], "permission": "edit"})
        await expect(bob, 201, "MOVE", f"{SHARED}/x/a", destination=f"{SHARED}/x/b")
        await expect(bob, 400, "PUT", f"{SHARED}/x/a", b"ne", x_expected_entity_length="3")
        await expect(bob, 404, "GET", f"{SHARED}/x/a")
        await expect(ann, 201, "MOVE", "/dav/x/b", destination="/dav/private")
        await expect(bob, 201, "PUT", f"{SHARED}/x/a", b"new")
        assert await versions(ann, "/ann/x/a") == []

    on_site(tmp_path, work)


def test_versions_outlast_an_emptied_file_and_an_emptied_trash(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, file = await site.user(ANN), await site.put(ANN, "/ann/a", b"thesis")
        await advance_wall_time(site.scene.clock, 400)
        await site.mount.perform(SetAttributes(int(file), ANN.credentials, size_bytes=0))
        await site.mount.commit()
        await expect(ann, 204, "PUT", "/dav/a", b"second")
        assert b"thesis" in await versions(ann, "/ann/a")
        await advance_wall_time(site.scene.clock, 400)
        await expect(ann, 204, "DELETE", "/dav/a")
        await site.put(ANN, "/ann/a", b"third")
        assert (await ann.good("DELETE", "trash"))["purged"] == 1
        assert b"thesis" in await versions(ann, "/ann/a")

    on_site(tmp_path, work)


def test_pages_of_other_sites_may_use_all_methods(tmp_path):
    async def work(site):
        offered = (await site.stranger().ask("OPTIONS", "/dav/a")).headers["Allow"]
        preflight = await site.stranger().ask(
            "OPTIONS", "/dav/a", access_control_request_method="MOVE"
        )
        allowed = preflight.headers["Access-Control-Allow-Methods"]
        assert {*offered.split(", ")} <= {*allowed.split(", ")}

    on_site(tmp_path, work, masters=1)


def test_a_folder_that_may_not_be_read_is_not_listed(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        await site.folder(BOB, "/ann/closed", 0o711)
        await site.put(BOB, "/ann/closed/secret", b"")
        await expect(ann, 207, "PROPFIND", "/dav/closed", depth="0")
        await expect(ann, 403, "PROPFIND", "/dav/closed", depth="1")

    on_site(tmp_path, work, masters=1)


def test_a_listing_goes_on_over_several_pages(tmp_path: Path, monkeypatch) -> None:
    monkeypatch.setattr("dfs.gateway.web.dav.properties.PAGE", 2)

    async def work(site: Site) -> None:
        ann = await site.user(ANN)
        for name in "abcde":
            await site.put(ANN, f"/ann/{name}")
        answer = await expect(ann, 207, "PROPFIND", "/dav/", depth="1")
        assert [answer.data.count(b">/dav/%c<" % name) for name in b"abcde"] == [1] * 5

    on_site(tmp_path, work)
