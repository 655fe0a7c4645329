"""`dfs drive` with encrypted folders at a real gateway: its commands, shares and team folders."""

import json

import pytest

from dfs.errors import Failure
from dfs.remote.drive.desktop.alerts import Alerts
from dfs.remote.drive.real import settings
from dfs.remote.drive.real.process import last_status
from dfs.remote.drive.real.settings import Own
from tests.across.office import TEAM
from tests.drive.colleagues import Folder
from tests.drive.laptops import files_below
from tests.waiting import until

pytestmark = pytest.mark.mount


def synced(desk):
    desk.ok("add", desk.folder, "crypt://hr")
    desk.ok("run", "--once")
    return desk


def alerts_of(desk) -> list[str]:
    alerts = Alerts(str(desk.folder))
    alerts.see(Own(str(desk.folder)).last_report().status, 0)
    return [one.text for one in alerts.due(100)]


def test_two_devices_with_a_merge_and_a_conflict(ann, desk_of, clinic):
    ann.put("a.txt", b"one\n-\ntwo\n")
    ann.put("b", b"b")
    bob = synced(desk_of(clinic.bob).unlock(synced(ann)))
    for desk, text in ((ann, b"1\n-\ntwo\n"), (bob, b"one\n-\n2\n")):
        (desk.folder / "a.txt").write_bytes(text)
        (desk.folder / "b").write_bytes(text)
    for desk in (ann, bob, ann):
        status = desk.synced()
    (copy,) = status["conflicts"]
    assert (status["state"], status["encrypted"], status["source"]) == (
        "synced",
        "hr",
        "crypt://hr",
    )
    assert "end-to-end encrypted" in ann.ok("status")
    assert ann.files() == bob.files()
    assert [ann.get(one) for one in ("a.txt", "b", copy)] == [b"1\n-\n2\n", b"1\n-\ntwo\n", text]
    assert copy in alerts_of(ann)[0]
    assert json.loads(ann.run("crypt", "list", "--json"))[0]["synced_in"] == [str(ann.folder)]


def test_versions_trash_and_links_by_local_paths(ann):
    ann.run("mkdir", "crypt://hr/d")
    ann.put("d/f", b"one")
    file = synced(ann).folder / "d/f"
    file.write_bytes(b"second")
    ann.synced()
    (old,) = ann.json("versions", file)
    assert (old["path"], old["size_bytes"]) == (str(file), 3)
    ann.ok("versions", file, "--restore", old["id"])
    ann.synced()
    file.unlink()
    ann.synced()
    assert [(one["path"], one["size_bytes"]) for one in ann.json("trash")] == [(str(file), 3)]
    ann.ok("restore", file)
    ann.synced()
    assert file.read_bytes() == b"one"
    ann.refuses("no browser can open it", "link", file)
    assert ann.ok("link", ann.folder) == f"{ann.url}/#/folder/{ann.stored().stat().st_ino}\n"


def test_locking_stops_syncing_and_another_key_does_not_go_on(ann):
    (synced(ann).folder / "a").write_bytes(b"a")
    assert "stay readable" in ann.dfs("crypt", "lock", "hr").stderr
    assert (ann.synced()["state"], "is locked" in alerts_of(ann)[0]) == ("stopped", True)
    ann.run("crypt", "create", "hr", f"{ann.path}-2", "--output", ann.home / "other")
    assert "now another folder" in ann.synced()["message"]
    ann.run("crypt", "lock", "hr")
    assert ann.unlock(ann).synced()["state"] == "synced"
    assert ann.get("a") == b"a"


def test_a_running_client_follows_lock_and_unlock(ann):
    own = Own(str(synced(ann).folder))
    with ann.running():
        until(lambda: own.is_running() and last_status(own).phase == "synced", 60)
        ann.run("crypt", "lock", "hr")
        (ann.folder / "a").write_bytes(b"a")
        until(lambda: "is locked" in own.last_report().status.message, 60)
        until(ann.unlock(ann).stored("a").exists, 60)


def test_its_files_are_never_synced_with_a_plain_folder(ann, clinic, monkeypatch):
    home = Folder(clinic.ann)
    synced(ann).refuses("is encrypted", "add", ann.home / "other", ann.path)
    ann.refuses("synced whole", "add", ann.home / "other", "crypt://hr/d")
    with monkeypatch.context() as older:
        older.setattr(settings, "FORMATS", settings.FORMATS[:2])
        with pytest.raises(Failure, match="another version of dfs"):
            Own(str(ann.folder)).read()
    ann.ok("remove", ann.folder)
    ann.refuses("has the files of an encrypted folder", "add", ann.folder, home.path)
    (ann.folder / "a").write_bytes(b"a")
    ann.ok("add", ann.home / "plain", home.path)
    ann.folder.rename(ann.home / "plain/moved")
    assert "would be uploaded unencrypted" in ann.synced()["unsynced"][0]["reason"]
    assert b"a" not in files_below(clinic.on_mount(home.path)).values()


def test_a_share_is_accepted_only_once_it_is_unlocked(desk_of, clinic):
    ann = desk_of(clinic.ann).create("/home/ann")
    ann.put("a", b"Ann's")
    route, name = f"/files/{ann.stored().stat().st_ino}/share", ann.stored().name
    (share,) = clinic.ann.rest("POST", route, users=["bob"], permission="edit")["shares"]
    bob, home = desk_of(clinic.bob), Folder(clinic.bob)
    bob.ok("add", bob.folder, home.path)
    assert [one["name"] for one in bob.json("shares") if one["is_encrypted"]] == [name]
    bob.refuses("dfs crypt unlock NAME --share", "accept", name)
    bob.refuses("is encrypted", "add", bob.home / "other", "--share", name)
    bob.unlock(ann, "--share", name).ok("accept", name)
    bob.fails("is a share", "ls", "crypt://hr", code=2)
    place = bob.folder / "Shared with me" / name
    (place / "b").write_bytes(b"Bob's")
    assert bob.sync()[name]["encrypted"] == "hr"
    assert (files_below(place), ann.get("b")) == ({b"a": b"Ann's", b"b": b"Bob's"}, b"Bob's")
    assert home.names() == []
    bob.ok("add", bob.home / "second", "crypt://hr")
    clinic.ann.rest("DELETE", f"/shares/{share['share_id']}")
    assert {one["state"] for folder, one in bob.sync().items() if folder != "Drive"} == {"stopped"}
    assert len(files_below(place)) == 2


def test_a_share_goes_on_syncing_after_a_move_into_a_quota(desk_of, clinic):
    ann, archive = desk_of(clinic.ann).create("/home/ann"), Folder(clinic.ann)
    route, name = f"/files/{ann.stored().stat().st_ino}", ann.stored().name
    (share,) = clinic.ann.rest("POST", f"{route}/share", users=["bob"], permission="edit")["shares"]
    bob = synced(desk_of(clinic.bob).unlock(ann, "--share", name))
    clinic.dfs("quota", "set", archive.path, "--bytes", "1G")
    clinic.ann.rest("PATCH", route, parent_folder_id=archive.id)
    (bob.folder / "b").write_bytes(b"Bob's")
    assert bob.synced()["state"] == "synced"
    assert len(files_below(clinic.on_mount(archive.path))) == 2  # with gocryptfs.conf
    clinic.ann.rest("DELETE", f"/shares/{share['share_id']}")


def test_an_encrypted_team_folder_and_one_within_a_plain_team_folder(desk_of, clinic):
    clinic.dfs("user", "folder", "/teams/hr", "--group", "sales")
    ann, bob = desk_of(clinic.ann), desk_of(clinic.bob)
    ann.path, ann.passphrase = "/teams/hr", ann.home / "pass"
    ann.run("crypt", "create", "hr", ann.path, "--output", ann.passphrase)
    ann.put("a", b"a")
    synced(bob.unlock(ann)).refuses("cannot hold shares", "accept", TEAM)
    bob.ok("remove", bob.folder)
    bob.ok("add", bob.home / "plain", Folder(clinic.bob).path)
    bob.ok("accept", "hr")
    assert bob.sync()["hr"]["state"] == "synced"
    assert files_below(bob.home / "plain") == {b"Shared with me/hr/a": b"a"}
    ann.run("crypt", "create", "inner", f"{TEAM}/inner", "--output", ann.home / "inner")
    bob.ok("accept", TEAM)
    reasons = {one["path"]: one["reason"] for one in bob.sync()["sales"]["unsynced"]}
    assert "it is an encrypted folder" in reasons["inner"]
    assert not (bob.home / "plain/Shared with me/sales/inner").exists()
    bob.ok("exclude", bob.home / "plain/Shared with me/sales/inner")
    assert "inner" not in [one["path"] for one in bob.sync()["sales"]["unsynced"]]


def test_a_full_quota_is_reported_by_the_plain_name(ann, clinic):
    clinic.dfs("quota", "set", ann.path, "--bytes", "1M")
    (synced(ann).folder / "large").write_bytes(bytes(2 << 20))
    assert [one["path"] for one in ann.synced()["unsynced"]] == ["large"]
    clinic.dfs("quota", "set", ann.path, "--bytes", "1G")
    assert ann.synced()["state"] == "synced"
    assert not list((ann.folder / ".dfs/staging").iterdir())


def test_a_gateway_s_new_address_is_passed_to_the_key(ann):
    other = ann.url.replace("127.0.0.1", "localhost")
    synced(ann).ok("login", other, "--token", ann.token, "--instead-of", ann.url)
    assert json.loads(ann.run("crypt", "list", "--json"))[0]["url"] == other
