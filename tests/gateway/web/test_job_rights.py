"""Which rights a job uses, and which permissions and shares its files have afterwards."""

import stat
from pathlib import Path

from dfs.client.tree import Tree
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import MakeLink, SetAttributes, SetXattr
from dfs.rules.namespace import acls
from dfs.rules.namespace.permissions import READ, may
from tests.gateway.web.site import ANN, BOB, EVE, Site, on_site
from tests.support.web_files import as_volume
from tests.support.web_jobs import Jobs
from tests.support.web_reading import names, read, status

TEAM = 2000  # the group of Ann and Bob


async def found(site: Site, path: str) -> Attributes:
    place = await Tree(site.mount, ROOT).place(path.encode())
    return await site.mount.lookup(place.parent, place.name)


async def owners(site: Site, path: str) -> tuple[int, int, int]:
    one = await found(site, path)
    return one.uid, one.gid, stat.S_IMODE(one.mode)


def acl_for(uid: int) -> bytes:
    """The owner may all, and that user and the owning group may read."""
    tags = acls.OWNER, acls.USER, acls.GROUP_OWNER, acls.MASK, acls.OTHERS
    return acls.pack(tuple(map(acls.AclEntry, tags, (7, 4, 4, 4, 0), [uid] * 5)))


def test_a_move_between_volumes_opens_nothing_to_others(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, to = await site.user(ANN), await as_volume(site, "/ann/to")
        await site.mount.perform(SetXattr(int(to), acls.DEFAULT, acl_for(EVE.uid), 0, ROOT))
        top = await site.folder(ANN, "/ann/top")
        await site.mount.perform(SetAttributes(int(top), ROOT, 0o2770, gid=TEAM))
        for name, gid, mode in (("ours", TEAM, 0o640), ("hr", 9, 0o664), ("listed", 9, 0o640)):
            id = await site.put(ANN, f"/ann/top/{name}")
            await site.mount.perform(SetAttributes(int(id), ROOT, mode, gid=gid))
        await site.mount.perform(SetXattr(int(id), acls.ACCESS, acl_for(EVE.uid), 0, ROOT))
        assert not await Jobs(site).codes(ann, "move", top, to=to)
        assert await owners(site, "/ann/to/top") == (ANN.uid, TEAM, 0o2770)
        assert await owners(site, "/ann/to/top/ours") == (ANN.uid, TEAM, 0o640)
        assert await owners(site, "/ann/to/top/hr") == (ANN.uid, ANN.gid, 0o644)
        assert not may(await found(site, "/ann/to/top/ours"), EVE.credentials, READ)
        listed = await found(site, "/ann/to/top/listed")
        assert may(listed, EVE.credentials, READ)
        assert not acls.allows(listed.acl, listed.uid, listed.gid, 7, {listed.gid}, READ)

    on_site(tmp_path, work)


def test_shares_and_tokens_follow_a_move_between_volumes(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob, to = await site.user(ANN), await site.user(BOB), await as_volume(site, "/ann/to")
        top, inner = await site.folder(ANN, "/ann/top"), await site.folder(ANN, "/ann/top/inner")
        for id in (inner, await site.put(ANN, "/ann/top/file")):
            await ann.good("POST", f"files/{id}/share", {"users": ["bob"]})
        limited = await site.user(ANN, directory=int(inner))
        assert not await Jobs(site).codes(ann, "move", top, to=to)
        await ann.good("PUT", "content/ann/to/top/file", b"saved again")
        received = (await bob.good("GET", "shares"))["received"]
        assert [one["file"]["file_name"] for one in received] == ["inner", "file"]
        await limited.good("PUT", "content/ann/to/top/inner/new", b"new")

    on_site(tmp_path, work)


def test_a_copy_or_a_version_takes_after_the_file_that_it_replaces(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, to = await site.user(ANN), await site.folder(ANN, "/ann/to")
        old = await site.put(BOB, "/ann/to/a", b"old")
        await site.mount.perform(SetAttributes(int(old), ROOT, 0o660, gid=TEAM))
        file = await site.put(ANN, "/ann/a", b"first")
        job = await Jobs(site).do(ann, "copy", file, to=to, on_conflict="replace")
        assert await owners(site, "/ann/to/a") == (BOB.uid, TEAM, 0o660)
        assert await read(ann, f"kept/{job['results'][0]['kept_id']}/download") == b"old"

        file = (await ann.good("PUT", "content/ann/a", b"second"))["file_id"]
        await site.mount.perform(SetAttributes(int(file), ROOT, 0o600))
        [version] = (await ann.good("GET", f"files/{file}/versions"))["versions"]
        await ann.good("POST", f"kept/{version['kept_id']}/restore")
        assert await read(ann, "content/ann/a") == b"first"
        assert await owners(site, "/ann/a") == (ANN.uid, ANN.gid, 0o600)

    on_site(tmp_path, work)


def test_a_loan_counts_where_ones_own_right_is_too_weak(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, bob, jobs = await site.user(ANN), await site.user(BOB), Jobs(site)
        top, to = await site.folder(ANN, "/top"), await site.folder(BOB, "/bob/to")
        await site.mount.perform(SetAttributes(int(top), ROOT, 0o2775, gid=TEAM))
        inner = await site.folder(ANN, "/top/inner")
        await site.folder(ANN, "/top/inner/closed", 0o700)
        secret = await site.put(ANN, "/top/inner/secret", b"secret", 0o600)
        common = await site.put(ANN, "/top/inner/common", mode=0o666)
        await site.put(ANN, "/top/a")
        wanted = {"users": ["bob"], "permission": "edit"}
        await ann.good("POST", f"files/{top}/share", wanted)
        for do in ("size", "copy"):
            assert not await jobs.codes(bob, do, inner, to=to)
        assert await read(bob, "content/bob/to/inner/secret") == b"secret"
        kept = (await bob.good("DELETE", f"files/{secret}"))["kept_id"]
        assert await read(bob, f"kept/{kept}/download") == b"secret"

        await bob.good("PUT", f"files/{common}/content", b"by id")
        order = {"file_name": "a", "file_size": 1, "parent_folder_id": top}
        upload = await bob.good("POST", "files/upload/initiate", order | {"on_conflict": "replace"})
        await bob.good("PUT", upload["upload_urls"][0], b"b")
        await bob.good("POST", f"files/upload/{upload['upload_id']}/complete")
        file = await site.put(BOB, "/bob/a", b"copied")
        assert not await jobs.codes(bob, "copy", file, to=top, on_conflict="replace")
        assert await owners(site, "/top/a") == (ANN.uid, ANN.gid, 0o644)

        assert not await jobs.codes(bob, "delete", inner)

    on_site(tmp_path, work)


def test_an_id_with_several_names_needs_its_folder(tmp_path: Path) -> None:
    async def work(site: Site) -> None:
        ann, jobs = await site.user(ANN), Jobs(site)
        one, two, to = [await site.folder(ANN, f"/ann/{name}") for name in ("one", "two", "to")]
        file = await site.put(ANN, "/ann/one/a")
        for folder in (two, await site.folder(BOB, "/bob/closed")):
            await site.mount.perform(MakeLink(int(file), int(folder), b"b", ROOT))
        assert await status(ann, "DELETE", f"files/{file}") == 409
        assert await status(ann, "PATCH", f"files/{file}", {"file_name": "c"}) == 409
        for do in ("delete", "move"):
            assert await jobs.codes(ann, do, file, to=to) == ["several_names"]
        assert await jobs.codes(ann, "delete", file, folder=to) == ["not_found"]
        await names(ann, one)  # the gateway has seen this name last
        renamed = await ann.good("PATCH", f"files/{file}?folder={two}", {"file_name": "c"})
        assert renamed["path"] == "/ann/two/c"
        await names(ann, one)
        assert not await jobs.codes(ann, "delete", file, folder=two)
        assert (await names(ann, one), await names(ann, two)) == (["a"], [])
        await ann.good("DELETE", f"files/{file}")  # she reaches no other name now

    on_site(tmp_path, work)
