"""A file keeps its link and comments through saves and moves, and no other file gets them."""

import errno
from posixpath import split
from uuid import UUID

import pytest

from dfs.client import snapshots
from dfs.errors import Failure
from dfs.gateway.accounts.team_folders import make_team_folder
from dfs.messages.common import ROOT
from dfs.messages.operations import (
    Create,
    MakeDirectory,
    MakeLink,
    QuotaState,
    RemoveDirectory,
    Rename,
    RenameFlags,
    SetQuota,
    Unlink,
)
from dfs.messages.trash import ListLost, SetKeep
from tests.files.access_methods import S3, stat
from tests.gateway.web.site import ANN, BOB, EVE, on_site
from tests.support.short_waits import advance_wall_time
from tests.support.web_files import as_volume
from tests.support.web_shares import share, store_no_identities

# Steps, and whose contents the link to a.txt sends afterwards. A file has the name under which it
# was written as its contents; a.txt has "old". The file before.txt is older than the link.
SEQUENCES = {
    "write sedXb12; mv sedXb12 a.txt": "sedXb12",
    "mv a.txt b.txt; write tmp; mv tmp b.txt; mv b.txt c.txt": "tmp",
    "mv a.txt a.txt~; write a.txt": "a.txt",
    "mv a.txt a.txt~; write a.txt; mv a.txt~ a.txt": "old",
    "write ~D.tmp; mv a.txt ~L.tmp; mv ~D.tmp a.txt; rm ~L.tmp": "~D.tmp",
    "write 1A2B; mv a.txt 3C4D; mv 1A2B a.txt; rm 3C4D": "1A2B",
    "write a.tmp; rm a.txt; mv a.tmp a.txt": "a.tmp",
    "rm a.txt; write a.txt": "a.txt",
    "mv a.txt b.txt; write a.txt": "old",
    "mv a.txt b.txt; write a.txt; rm b.txt": None,
    "mv a.txt a.txt.1; write a.txt": "old",
    "mv a.txt t.tmp; mv before.txt a.txt; mv t.tmp before.txt": "old",
    "mv before.txt a.txt": None,
    "rm a.txt; mv before.txt a.txt": None,
    "rm a.txt; wait; write a.txt": None,
}
ONLY_IN_WEBDAV = {
    "rm a.txt; create a.txt": "a.txt",
    "rm a.txt; reserve a.txt; write a.txt": "a.txt",
    "mv a.txt ~x.tmp; reserve a.txt; write a.txt; rm ~x.tmp": "a.txt",
}
ONLY_ON_MOUNTS = {
    "write new; exchange new a.txt; rm new": "new",
    "exchange before.txt a.txt": "old",
    "ln a.txt a.bak; write new; mv new a.txt": "new",
    "mkdir d; ln a.txt d/a.txt; write d/new; mv d/new d/a.txt": "old",
    "ln a.txt b.txt; write new; mv new b.txt": "old",
    "ln a.txt b.txt; write new; mv new a.txt": "new",
    "ln a.txt b.txt; mv b.txt b.txt~; write b.txt; rm b.txt~": "old",
    "ln a.txt b.txt; mv a.txt a.txt~; write a.txt; rm a.txt~": "a.txt",
    "ln a.txt b.txt; mv a.txt c.txt; write new; mv new b.txt": "old",
    "ln a.txt b.txt; mv a.txt c.txt; write new; mv new c.txt": "new",
    "ln a.txt b.txt; rm a.txt; write a.txt": "old",
}


class Mount:
    def __init__(self, site, top, account=ANN):
        self.site, self.top, self.caller = site, top, account.credentials

    async def run(self, steps):
        for step in steps.split("; "):
            verb, *names = step.split()
            await getattr(self, verb)(*names)

    async def place(self, path):
        above, name = split(f"{self.top}/{path}")
        return (await stat(self.site, above)).inode, name.encode()

    async def wait(self):
        await advance_wall_time(self.site.scene.clock, 62)

    async def write(self, path, data=None):
        file = await self.site.mount.create_file(
            Create(*await self.place(path), 0o664, True, self.caller)
        )
        await file.write(0, (data or path).encode())
        await file.close()

    async def mv(self, old, new, flags=0):
        rename = Rename(*await self.place(old), *await self.place(new), flags, self.caller)
        await self.site.mount.perform(rename)

    async def exchange(self, one, other):
        await self.mv(one, other, int(RenameFlags.EXCHANGE))

    async def ln(self, old, new):
        file = await stat(self.site, f"{self.top}/{old}")
        await self.site.mount.perform(MakeLink(file.inode, *await self.place(new), self.caller))

    async def rm(self, path):
        await self.site.mount.perform(Unlink(*await self.place(path), self.caller))

    async def mkdir(self, path):
        await self.site.mount.perform(MakeDirectory(*await self.place(path), 0o755, self.caller))

    async def rmdir(self, path):
        await self.site.mount.perform(RemoveDirectory(*await self.place(path), self.caller))


class Dav(Mount):
    def __init__(self, site, top, user):
        super().__init__(site, top.replace("/ann", "/dav"))
        self.user = user

    async def write(self, path):
        await self.user.good("PUT", f"{self.top}/{path}", path.encode())

    async def create(self, path):
        await self.user.good("PUT", f"{self.top}/{path}", path.encode(), if_none_match="*")

    async def reserve(self, path):
        lock = await self.user.ask("LOCK", f"{self.top}/{path}", b'<lockinfo xmlns="DAV:"/>')
        await self.user.good("UNLOCK", f"{self.top}/{path}", lock_token=lock.headers["Lock-Token"])

    async def mv(self, old, new):
        await self.user.good("MOVE", f"{self.top}/{old}", destination=f"{self.top}/{new}")

    async def rm(self, path):
        await self.user.good("DELETE", f"{self.top}/{path}")


async def link_to(user, id):
    return (await share(user, id, link=True))["url"].removeprefix("http://localhost")


async def sent_by(site, link):
    answer = await site.stranger(1).ask("GET", f"{link}?download")
    return answer.data.decode() if answer.status == 200 else None


@pytest.mark.parametrize(("way", "has_trash"), [("mount", False), ("dav", True), ("dav", False)])
def test_a_link_follows_saves_and_nothing_else(tmp_path, way, has_trash):
    wanted = SEQUENCES | (ONLY_ON_MOUNTS if way == "mount" else ONLY_IN_WEBDAV)

    async def work(site):
        ann, found = await site.user(ANN), {}
        if not has_trash:
            await site.mount.cluster_call(SetKeep(site.mount.root_inode, 0, ROOT))
        for number, steps in enumerate(wanted):
            top = f"/ann/{number}"
            await site.folder(ANN, top)
            await site.put(ANN, f"{top}/before.txt", b"secret")
            link = await link_to(ann, await site.put(ANN, f"{top}/a.txt", b"old"))
            await (Mount(site, top) if way == "mount" else Dav(site, top, ann)).run(steps)
            found[steps] = await sent_by(site, link)
        assert found == wanted

    on_site(tmp_path, work, masters=1)


def test_only_somebody_who_may_write_the_old_file_and_read_the_new_one_saves(tmp_path):
    async def work(site):
        ann, bob = await site.user(ANN), Mount(site, "/open", BOB)
        await site.folder(ANN, "/open", 0o777)
        modes = {"read-only": 0o644, "writable": 0o666, "bait": 0o666}
        links = [
            await link_to(ann, await site.put(ANN, f"/open/{name}", b"old", mode))
            for name, mode in modes.items()
        ]
        await site.put(ANN, "/open/secret", b"secret", 0o600)
        await bob.run("write x; mv x read-only; write y; mv y writable; mv secret bait")
        assert [await sent_by(site, link) for link in links] == [None, "y", None]

    on_site(tmp_path, work, masters=1)


def test_the_pages_replace_without_saving_and_restores_bring_the_link_back(tmp_path):
    async def work(site):
        ann = await site.user(ANN)
        link = await link_to(ann, await site.put(ANN, "/ann/a", b"first", 0o600))
        await snapshots.create(site.mount, b"then")
        await ann.good("PUT", "content/ann/a", b"second")
        kept = (await ann.good("DELETE", "content/ann/a"))["kept_id"]
        other = (await ann.good("PUT", "content/ann/a", b"another"))["file_id"]
        links = link, await link_to(ann, other)
        assert [await sent_by(site, one) for one in links] == [None, "another"]
        await ann.good("POST", f"kept/{kept}/restore", {"on_conflict": "replace"})
        assert [await sent_by(site, one) for one in links] == ["second", None]

        await ann.good("DELETE", "content/ann/a")
        versions = (await ann.good("GET", "posix/versions?path=/ann/a"))["versions"]
        (frozen,) = [one for one in versions if one["how"] == "snapshot"]
        await ann.good("POST", f"kept/{frozen['kept_id']}/restore")
        assert [await sent_by(site, one) for one in links] == ["first", None]
        assert (await stat(site, "/ann/a")).mode & 0o777 == 0o600

    on_site(tmp_path, work, masters=1)


def test_shares_and_versions_follow_mv_into_another_volume(tmp_path):
    async def work(site):
        ann, bob, mount = await site.user(ANN), await site.user(BOB, 1), Mount(site, "/ann")
        await as_volume(site, "/ann/q")
        await share(ann, await site.folder(ANN, "/ann/d"), users=["bob"])
        link = await link_to(ann, await site.put(ANN, "/ann/d/a", b"first"))
        second = "x" * 20_000  # a mount writes so much behind, after the source's removal
        await ann.good("PUT", "content/ann/d/a", second.encode())
        with pytest.raises(Failure) as refusal:
            await mount.mv("d", "q/e")
        assert refusal.value.errno == errno.EXDEV
        await mount.run(f"mkdir q/e; write q/e/a {second}; rm d/a; rmdir d")
        assert await sent_by(site, link) == second
        file = f"files/{(await stat(site, '/ann/q/e/a')).inode}"
        assert (await bob.good("GET", file))["path"] == "e/a"
        assert [one["size"] for one in (await ann.good("GET", f"{file}/versions"))["versions"]] == [
            5
        ]

        await site.put(ANN, "/ann/secret", b"secret")
        link = await link_to(ann, await site.put(ANN, "/ann/q/public"))
        with pytest.raises(Failure):
            await mount.mv("secret", "q/public")
        await mount.run("rm q/public; write q/public secret; rm secret")
        assert await sent_by(site, link) is None

    on_site(tmp_path, work, masters=1)


def test_shares_and_comments_that_were_stored_without_an_identity_get_one(tmp_path, monkeypatch):
    store_no_identities(monkeypatch)

    async def work(site):
        ann, mount, parts = await site.user(ANN), Mount(site, "/ann"), site.gateways[0].parts
        file = await site.put(ANN, "/ann/a", b"old")
        link = await link_to(ann, file)
        await ann.good("POST", f"files/{file}/comments", {"text": "Check the sum"})
        await mount.run("write x; mv x a")
        assert [one.identity for one in await parts.shares.all()] == [0]
        monkeypatch.undo()
        await parts.share_rights.replacements.record()
        await parts.comments.tidy()
        await mount.run("mv a b; write y; mv y b")
        assert await sent_by(site, link) == "y"
        comments = await ann.good("GET", f"files/{(await stat(site, '/ann/b')).inode}/comments")
        assert len(comments["comments"]) == 1

    on_site(tmp_path, work, masters=1)


def test_a_webdav_address_never_leads_to_another_file(tmp_path):
    async def work(site):
        ann, bob, eve = [await site.user(one) for one in (ANN, BOB, EVE)]
        hers = await site.put(EVE, "/eve/notes", b"of eve")
        given = await share(
            ann, await site.put(ANN, "/ann/notes"), users=["bob"], permission="edit"
        )
        await share(eve, hers, users=["bob"], permission="edit")
        address = "/dav/Shared%20with%20me/notes"
        for data in (b"one", b"two"):
            await bob.good("PUT", address, data)
            assert (await ann.ask("GET", "content/ann/notes")).data == data
        await ann.good("DELETE", f"shares/{given['share_id']}")
        assert (await bob.ask("PUT", address, b"three")).status == 403
        assert (await bob.ask("GET", f"{address}%20(2)")).data == b"of eve"

    on_site(tmp_path, work, masters=1)


def test_a_file_that_is_shared_alone_is_saved_but_never_removed(tmp_path):
    async def work(site):
        ann, bob = await site.user(ANN), await site.user(BOB, 1)
        await share(ann, await site.put(ANN, "/ann/a.txt"), users=["bob"], permission="edit")
        dav = Dav(site, "/dav/Shared%20with%20me", bob)
        await dav.run("write ~D.tmp; mv a.txt ~L.tmp; mv ~D.tmp a.txt; rm ~L.tmp")
        assert (await bob.ask("DELETE", f"{dav.top}/a.txt")).status == 403
        assert (await bob.ask("PUT", f"{dav.top}/holiday.jpg", b"x")).status == 403
        assert (await ann.ask("GET", "content/ann/a.txt")).data == b"~D.tmp"
        assert (await bob.good("GET", "posix/list?path=/bob"))["entries"] == []
        assert (await bob.good("GET", "trash"))["kept"] == []

    on_site(tmp_path, work, masters=1)


def test_staged_backups_end_with_their_share_and_the_receivers_own_work_stays(tmp_path):
    async def work(site):
        ann, bob = await site.user(ANN), await site.user(BOB, 1)
        given = await share(ann, await site.put(ANN, "/ann/a"), users=["bob"], permission="edit")
        await share(ann, await site.put(ANN, "/ann/b"), users=["bob"], permission="edit")
        dav = Dav(site, "/dav/Shared%20with%20me", bob)
        await dav.run("mv a a~; write a; mv a a~; write a; mv a~ a.orig; mv b b~; write b")
        await dav.write("own.tmp")
        await bob.good("COPY", f"{dav.top}/a", destination=f"{dav.top}/a.bak")
        await ann.good("DELETE", f"shares/{given['share_id']}")
        staging = (await stat(site, "/bob/.webdav-saves")).inode
        entries, _ = await site.mount.entries_after(staging, b"", 10, b"")
        assert [entry.name for entry in entries] == [b"b~", b"own.tmp"]
        assert not (await site.mount.cluster_call(ListLost(staging, ROOT, None))).lost

    on_site(tmp_path, work, masters=1)


def test_a_save_by_id_keeps_the_link_whichever_name_the_gateway_finds(tmp_path):
    async def work(site):
        ann = await site.user(ANN)
        file = await site.put(ANN, "/ann/b", b"old")
        link = await link_to(ann, file)
        await Mount(site, "/ann").ln("b", "a")
        elsewhere = await site.user(ANN, 1)
        await elsewhere.good("PUT", f"files/{file}/content", b"new")
        assert await sent_by(site, link) == "new"

    on_site(tmp_path, work, masters=1)


def test_what_is_moved_into_a_team_folder_becomes_the_teams(tmp_path):
    async def work(site):
        ann, bob = await site.user(ANN), await site.user(BOB, 1)
        registry = site.gateways[0].parts.people.registry
        [(_, team)] = [one async for one in make_team_folder(registry, "/team", ANN.groups[0])]
        project = await site.folder(ANN, "/ann/project", 0o700)
        await site.put(ANN, "/ann/project/plan", b"", 0o600)
        await site.put(EVE, "/ann/project/hers", b"", 0o600)
        await ann.good("PATCH", f"files/{project}", {"parent_folder_id": str(team.inode)})
        for name in ("plan", "new"):
            await bob.good("PUT", f"content/team/project/{name}", b"of bob")
        await ann.good("PUT", "content/team/project/new", b"of ann")
        assert (await bob.ask("GET", "content/team/project/hers")).status == 403
        private = await site.put(ANN, "/team/private", b"", 0o600)
        await ann.good("PATCH", f"files/{private}", {"parent_folder_id": project})
        assert (await bob.ask("GET", "content/team/project/private")).status == 403
        await move_by_job(site, ann, await site.put(ANN, "/ann/late", b"", 0o600), str(team.inode))
        await bob.good("PUT", "content/team/late", b"of bob")

    on_site(tmp_path, work, masters=1)


async def move_by_job(site, user, id, to):
    order = {"do": "move", "files": [id], "to": to, "on_conflict": "replace"}
    await user.good("PUT", f"jobs/{UUID(int=int(id))}", order)
    await site.scene.clock.sleep(1)


def test_a_file_that_is_moved_over_is_deleted_and_comes_back_as_itself(tmp_path):
    async def work(site):
        ann, folder = await site.user(ANN), await site.folder(ANN, "/ann/d")
        await site.put(ANN, "/ann/d/a", b"secret", 0o600)
        await snapshots.create(site.mount, b"then")
        link = await link_to(ann, public := await site.put(ANN, "/ann/a", b"public"))
        await move_by_job(site, ann, public, folder)
        assert (await ann.good("GET", f"files/{public}/versions"))["versions"] == []
        assert [one["path"] for one in (await ann.good("GET", "trash"))["kept"]] == ["/ann/d/a"]
        frozen = (await ann.good("GET", "posix/versions?path=/ann/d/a"))["versions"][-1]
        await ann.good("POST", f"kept/{frozen['kept_id']}/restore")
        assert await sent_by(site, link) is None
        assert (await stat(site, "/ann/d/a")).mode & 0o777 == 0o600

    on_site(tmp_path, work, masters=1)


def test_a_snapshot_of_a_file_that_has_moved_on_is_no_version_of_the_next_one(tmp_path):
    async def work(site):
        ann, limited = await site.user(ANN), await as_volume(site, "/ann/q")
        files = {name: await site.put(ANN, f"/ann/{name}", b"old") for name in "abcd"}
        await snapshots.create(site.mount, b"then")
        for name in "abc":
            await ann.good("PATCH", f"files/{files[name]}", {"file_name": f"{name}2"})
        await move_by_job(site, ann, files["a"], limited)
        await ann.good("DELETE", "content/ann/b2")
        await ann.good("PUT", "content/ann/c2", b"saved")
        await Mount(site, "/ann").run("mv d ~L.tmp; write d; write a; write b; write c")
        await ann.good("DELETE", "content/ann/~L.tmp")
        for name in files:
            file = (await stat(site, f"/ann/{name}")).inode
            versions = (await ann.good("GET", f"files/{file}/versions"))["versions"]
            assert [one["how"] for one in versions] == (["snapshot"] if name == "d" else []), name

    on_site(tmp_path, work, masters=1)


@pytest.mark.parametrize("last_name", ["b.txt.locked", "b.txt~"])
def test_nor_is_one_that_was_lost_under_a_backup_name_of_another_document(tmp_path, last_name):
    async def work(site):
        ann, first = await site.user(ANN), await site.put(ANN, "/ann/a.txt", b"old")
        await snapshots.create(site.mount, b"then")
        await ann.good("PATCH", f"files/{first}", {"file_name": last_name})
        await ann.good("DELETE", f"content/ann/{last_name}")
        second = await site.put(ANN, "/ann/a.txt", b"new")
        assert (await ann.good("GET", f"files/{second}/versions"))["versions"] == []

    on_site(tmp_path, work, masters=1)


def test_nor_is_one_that_only_a_later_snapshot_shows_under_another_name(tmp_path):
    async def work(site):
        ann, mount = await site.user(ANN), Mount(site, "/ann")
        first = await site.put(ANN, "/ann/a", b"old")
        await snapshots.create(site.mount, b"then")
        await ann.good("PATCH", f"files/{first}", {"file_name": "b"})
        await snapshots.create(site.mount, b"later")
        await mount.run("rm b")  # too young for the trash
        second = await site.put(ANN, "/ann/a", b"new")
        assert (await ann.good("GET", f"files/{second}/versions"))["versions"] == []

    on_site(tmp_path, work, masters=1)


def test_a_receiver_takes_only_a_copy_out_of_a_share(tmp_path):
    async def work(site):
        ann, bob = await site.user(ANN), await site.user(BOB, 1)
        await share(ann, await site.folder(ANN, "/ann/d"), users=["bob"], permission="edit")
        link = await link_to(ann, file := await site.put(ANN, "/ann/d/a", b"hers"))
        await move_by_job(site, bob, file, str((await stat(site, "/bob")).inode))
        (kept,) = (await ann.good("GET", "trash"))["kept"]
        await ann.good("POST", f"kept/{kept['kept_id']}/restore")
        assert await sent_by(site, link) == "hers"

    on_site(tmp_path, work, masters=1)


@pytest.mark.parametrize("has_quota", [False, True])
def test_a_version_of_s3_comes_back_with_its_own_link_and_no_other(tmp_path, has_quota):
    async def work(site):
        ann, s3 = await site.user(ANN), await S3.at(site)
        if has_quota:
            bucket = (await stat(site, "/s3/box")).inode
            await site.mount.perform(SetQuota(bucket, 1000, 0, int(QuotaState.IN_FORCE), ROOT))
        enabled = b"<VersioningConfiguration><Status>Enabled</Status></VersioningConfiguration>"
        await s3.good("PUT", "/box?versioning", enabled)
        links = []

        async def add(method, data=b"", *, is_shared=False):
            version = (await s3.begin(method, "/box/a", data)).headers["x-amz-version-id"]
            if is_shared:
                links.append(await link_to(ann, (await stat(site, "/s3/box/a")).inode))
            return version

        async def sent_without(*versions):
            for version in versions:
                await s3.good("DELETE", f"/box/a?versionId={version}")
            return [await sent_by(site, link) for link in links]

        await add("PUT", b"secret")
        after_secret = await add("DELETE")
        first = await add("PUT", b"first", is_shared=True)
        second = await add("PUT", b"second")
        marker = await add("DELETE")
        assert await sent_without() == [None]
        assert await sent_without(marker) == ["second"]
        marker = await add("DELETE")
        other = await add("PUT", b"other", is_shared=True)
        assert await sent_without(marker, other) == ["second", None]
        assert await sent_without(second) == ["first", None]
        assert await sent_without(after_secret, first) == [None, None]
        assert (await ann.ask("GET", "content/s3/box/a")).data == b"secret"

    on_site(tmp_path, work, masters=1)
