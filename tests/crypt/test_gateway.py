"""Gateways show an encrypted folder as such, find nothing in it, and take no plain names (E6)."""

import pytest

from dfs.errors import Failure
from dfs.gateway.search.embedded import Embedded
from dfs.layout import ROOT_INODE
from dfs.messages.common import ROOT
from dfs.messages.operations import (
    Create,
    MakeDirectory,
    MakeLink,
    MakeSymlink,
    Rename,
    SetAttributes,
    SetXattr,
)
from dfs.remote.crypt.keys import Key
from dfs.remote.crypt.marks import MARK, MARK_VALUE
from dfs.rules.levels import PLAIN_NAMES
from dfs.rules.namespace.flags import NO_DUMP
from dfs.rules.namespace.queries import find_inode
from master import upgrade
from master.state.commands import RaiseLevel
from master.state.files import odd_names
from tests.gateway.web.site import ANN, Site, on_site
from tests.master.state.machine_driver import Driver
from tests.support.searching import rest, searching

FOLDER, FILE = (Key(bytes(32)).names.encrypt(name).decode() for name in (b"d", b"f"))


async def with_encrypted_folder(site: Site) -> tuple[str, str, str]:
    """Returns the ids of its top, of a folder in it, and of a plain file beside it."""
    top = await site.folder(ANN, "/ann/payroll")
    await site.mount.perform(SetXattr(int(top), MARK, MARK_VALUE, 0, ROOT))
    inner = await site.folder(ANN, f"/ann/payroll/{FOLDER}")
    await site.put(ANN, "/ann/payroll/gocryptfs.conf", b"Creator")
    await site.put(ANN, f"/ann/payroll/{FOLDER}/{FILE}", b"Creator")
    return top, inner, await site.put(ANN, "/ann/plain", b"Creator")


def test_no_way_in_takes_a_plain_name_or_makes_a_link(tmp_path):
    async def work(site: Site) -> None:
        top, inner, plain = await with_encrypted_folder(site)
        ann, path = await site.user(ANN), f"/ann/payroll/{FOLDER}"
        home = (await ann.good("GET", "me"))["home_folder_id"]
        listed = (await ann.good("GET", f"files/{home}/children"))["files"]
        assert [one["is_encrypted"] for one in listed] == [True, False]
        assert (await ann.good("GET", f"files?path={path}/{FILE}"))["is_encrypted"]
        upload = {"parent_folder_id": top, "file_name": "a", "file_size": 1}
        for request in (
            ("PUT", f"content{path}/a.txt", b"a"),
            ("PUT", f"content{path}/gocryptfs.conf", b"a"),
            ("PUT", f"files/{top}/children/a.txt", b"a"),
            ("POST", f"files/{inner}/children", {"file_name": "d"}),
            ("PATCH", f"files/{plain}", {"parent_folder_id": inner}),
            ("PATCH", f"files/{inner}", {"file_name": "renamed"}),
            ("POST", f"files/{top}/share", {"link": True}),
            ("POST", "files/upload/initiate", upload),
            ("POST", f"posix/copy?path=/ann/plain&to={path}/a"),
        ):
            answer = await ann.ask(*request)
            assert (answer.status, answer.json["code"]) == (409, "encrypted"), request
        for method in ("PUT", "MKCOL", "LOCK"):
            body = b'<lockinfo xmlns="DAV:"><lockscope><exclusive/></lockscope></lockinfo>'
            answer = await ann.ask(method, "/dav/payroll/a", body * (method == "LOCK"))
            assert (answer.status, b"encrypted" in answer.data) == (409, True), method
        await ann.good("PUT", f"content/ann/payroll/{FILE}", b"ciphertext")
        names = [
            one["file_name"] for one in (await ann.good("GET", f"files/{top}/children"))["files"]
        ]
        assert set(names) == {FOLDER, FILE, "gocryptfs.conf"}

    on_site(tmp_path, work)


@pytest.mark.parametrize("is_local", [True, False])
def test_the_cluster_takes_no_plain_name(tmp_path, is_local):
    """A client that owns the directories applies the rule itself. Otherwise the masters do."""

    async def work(site: Site) -> None:
        top, inner, plain = map(int, await with_encrypted_folder(site))
        await site.mount.commit()
        home = (await site.mount.lookup(top, b"..")).inode
        async with site.scene.cluster.client(sync=not is_local) as client:
            deep = (await client.perform(MakeDirectory(inner, FOLDER.encode(), 0o755, ROOT))).inode
            await client.perform(SetAttributes(deep, ROOT, flags=NO_DUMP))
            assert (await client.attributes(deep)).flags == NO_DUMP
            for directory in (top, inner, deep):
                for operation in (
                    Create(directory, b"a.txt", 0o644, True, ROOT),
                    MakeDirectory(directory, b"d", 0o755, ROOT),
                    MakeSymlink(directory, b"link", b"target", ROOT),
                    MakeLink(plain, directory, b"a.txt", ROOT),
                    Rename(home, b"plain", directory, b"plain", 0, ROOT),
                ):
                    with pytest.raises(Failure, match="it is an encrypted folder"):
                        await client.perform(operation)
            for name in (FILE, f".{FILE}.AbC123", "gocryptfs.conf.tmp"):
                await client.perform(Create(deep, name.encode(), 0o644, True, ROOT))
            await client.perform(Rename(top, FOLDER.encode(), home, FOLDER.encode(), 0, ROOT))
            await client.perform(Create(deep, b"outside now", 0o644, True, ROOT))

    on_site(tmp_path, work)


def test_plain_names_are_refused_only_from_their_level_on():
    driver = Driver()
    driver.command(RaiseLevel(PLAIN_NAMES - 1))
    driver.perform(SetXattr(ROOT_INODE, MARK, MARK_VALUE, 0, ROOT))
    made = driver.perform(MakeDirectory(ROOT_INODE, FOLDER.encode(), 0o755, ROOT))
    assert not find_inode(driver.tables, made.inode).flags
    driver.file(b"a")
    driver.command(RaiseLevel(PLAIN_NAMES))
    assert driver.fails(Create(ROOT_INODE, b"b", 0o644, True, ROOT)) == "EPERM"


def test_a_copy_and_a_restored_folder_keep_the_mark(tmp_path):
    async def work(site: Site) -> None:
        top, _, _ = await with_encrypted_folder(site)
        ann = await site.user(ANN)
        await site.scene.clock.sleep(5)  # or the trash keeps nothing
        await ann.good("POST", "posix/copy?path=/ann/payroll&to=/ann/copy")
        deleted = await ann.good("DELETE", f"files/{top}")
        await ann.good("POST", f"kept/{deleted['kept_id']}/restore")
        for name in ("copy", "payroll"):
            found = await ann.good("GET", f"files?path=/ann/{name}/{FOLDER}/{FILE}")
            assert found["is_encrypted"], name

    on_site(tmp_path, work)


async def finds_only_the_top(site: Site) -> None:
    await with_encrypted_folder(site)
    await rest(site)
    ann = await site.user(ANN)

    async def names(route: str) -> set[str]:
        return {one["file_name"] for one in (await ann.good("GET", route))["files"]}

    assert await names("search?q=payroll") == {"payroll"}
    assert await names("recent") == {"plain"}
    for words in ("gocryptfs", FILE[:8], FOLDER[:8], "Creator"):
        assert await names(f"search?q={words}") <= {"plain"}


def test_a_walk_finds_nothing_in_it(tmp_path):
    on_site(tmp_path, finds_only_the_top)


def test_the_index_has_nothing_of_it(tmp_path, expected_logs):
    expected_logs("search: session not closed|is silent")
    (tmp_path / "index").mkdir()
    searching(tmp_path, Embedded(str(tmp_path / "index")), finds_only_the_top)


def test_older_subdirectories_take_no_plain_name_after_the_upgrade(tmp_path, monkeypatch):
    monkeypatch.setattr(upgrade, "HIGHEST", PLAIN_NAMES - 1)

    async def work(site: Site) -> None:
        _, inner, _ = map(int, await with_encrypted_folder(site))
        deep = await site.mount.perform(MakeDirectory(inner, FOLDER.encode(), 0o755, ROOT))
        await site.mount.commit()
        monkeypatch.setattr(upgrade, "HIGHEST", PLAIN_NAMES)
        await site.scene.cluster.leadership().finish_upgrade()
        await site.scene.clock.sleep(10)
        for directory in (inner, deep.inode):
            with pytest.raises(Failure, match="it is an encrypted folder"):
                await site.mount.perform(Create(directory, b"a.txt", 0o644, True, ROOT))
        assert not odd_names.are_pending(site.scene.cluster.leading().tables)

    on_site(tmp_path, work)
