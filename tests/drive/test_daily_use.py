"""Accepted shares, history on local paths and a new address: real folders at a real gateway."""

import json
import os
import shutil
from itertools import count
from pathlib import Path

import pytest

from dfs.cli.drive import tray
from tests.drive.colleagues import Folder
from tests.drive.devices import Killed
from tests.drive.laptops import Link
from tests.waiting import until

pytestmark = pytest.mark.xdist_group("daily use")

SHARED = "Shared with me"


@pytest.fixture
def here(laptop, plans) -> Path:
    """Where Bob has Ann's folder."""
    laptop.ok("accept", "ann/plans")
    laptop.ok("status", "--wait")
    return laptop.folder / SHARED / "plans"


def reasons(status: dict) -> dict[str, str]:
    return {one["path"]: one["reason"] for one in status["unsynced"]}


# -- shares


def test_shares_and_team_folders_appear_once_accepted(office, laptop, home, plans):
    offered = [(one["name"], one["by"], one["synced_in"]) for one in laptop.json("shares")]
    assert offered == [("plans", "ann", None), ("sales", None, None)]
    plans.write("big", b"big")
    laptop.ok("accept", "plans", "--exclude", "big")
    laptop.ok("accept", "sales")
    plans.rename("renamed before the first sync")
    (laptop.folder / SHARED / "sales" / "b").write_bytes(b"Bob's")
    laptop.ok("status", "--wait")
    assert laptop.files() == {
        b"Shared with me/plans/a": b"Ann's",
        b"Shared with me/sales/b": b"Bob's",
    }
    assert office.ann.try_rest("GET", "/content/teams/sales/b").data == b"Bob's"
    assert home.names() == []
    laptop.refuses("synced already", "accept", "sales")
    laptop.refuses("synced already", "accept", Folder(office.ann, "part", plans).share())
    laptop.refuses("no shared folder", "accept", "typo")
    laptop.refuses("place of shares", "exclude", laptop.folder / SHARED)
    laptop.ok("pause", laptop.folder)
    assert {one["state"] for one in laptop.sync().values()} == {"paused"}


def test_an_ended_share_keeps_work_and_gives_it_to_no_namesake(office, laptop, home, plans, here):
    (here / "work").write_bytes(b"unsynced")
    plans.end_share()
    namesake = Folder(office.ann, "plans", Folder(office.ann))
    laptop.refuses("must not join", "accept", namesake.share(), "--as", "plans")
    laptop.refuses("cannot be a folder's name", "accept", "plans", "--as", "../x")
    assert "plans (2)" in laptop.ok("accept", "plans")
    assert "no longer shared" in laptop.sync()["plans"]["message"]
    (here / "a").rename(laptop.folder / "rescued")
    plans.share()
    assert laptop.sync()["plans"]["held_removals"]["at_cluster"] == 1
    assert (plans.names(), namesake.names(), home.names()) == (["a", "work"], [], ["rescued"])


@pytest.mark.long(covered_by="test_mass_changes.py")
def test_mass_changes_in_a_share_are_undone_or_confirmed(laptop, plans, here, monkeypatch):
    def add_endings():
        for file in list(here.glob("*.txt*")):
            file.rename(f"{file}.locked")
        assert laptop.sync()["plans"]["held_changes"] == {"here": 0, "at_cluster": 10}

    for number in range(10):
        plans.write(f"{number}.txt", b"good")
    laptop.sync()
    good, names = laptop.files(), plans.names()
    add_endings()
    assert "encrypted or wiped 10 files here" in laptop.attempt("status").stdout
    assert "10 files will be copied back" in laptop.ok("undo", here)
    laptop.ok("status", "--wait")
    assert (laptop.files(), plans.names()) == (good, names)
    for number in range(10):
        plans.remove(f"{number}.txt")
        plans.write(f"{number}.txt.locked", b"evil")
    assert laptop.sync()["plans"]["held_changes"] == {"here": 10, "at_cluster": 0}
    laptop.ok("undo", here)
    laptop.ok("status", "--wait")
    assert (laptop.files(), plans.names()) == (good, names)
    add_endings()
    assert "10 files will be changed" in laptop.ok("confirm", here)
    laptop.ok("status", "--wait")
    add_endings()
    monkeypatch.setenv("XDG_CONFIG_HOME", laptop.variables["XDG_CONFIG_HOME"])
    commands = {entry.label: entry.command for entry in tray.describe().entries}
    tray.perform(commands["Confirm the change of 10 files"])
    laptop.ok("status", "--wait")
    assert plans.read("0.txt.locked.locked") == b"good"


def test_a_file_moved_into_a_view_only_share_stays_and_is_reported(laptop, plans, here):
    plans.end_share()
    plans.share("view")
    (laptop.folder / "mine").write_bytes(b"mine")
    laptop.sync()
    (laptop.folder / "mine").rename(here / "mine")
    (here / "a").unlink()
    assert "viewing only" in reasons(laptop.sync()["plans"])["mine"]
    assert (sorted(laptop.files().values()), plans.names()) == ([b"Ann's", b"mine"], ["a"])
    assert laptop.json("trash") == []


@pytest.mark.long(
    covered_by="test_status.py::test_refusals_name_their_cause_and_small_files_pass_a_proxy"
)
def test_a_full_share_keeps_the_file_and_names_the_quota(office, laptop, plans, here):
    office.dfs("quota", "set", plans.path, "--bytes=1M")
    (here / "big").write_bytes(os.urandom(6 << 20))
    assert "the folder's quota is used up" in laptop.attempt("status", "--wait").stdout


def test_without_a_synced_folder_accept_names_both_ways(laptop, plans):
    laptop.ok("remove", laptop.folder)
    laptop.refuses("with --share ann/plans", "accept", "ann/plans")


def test_ignored_files_stay_so_in_a_share_and_on_their_way_there(laptop, home, plans, here):
    (laptop.folder / ".dfsignore").write_text(f"*.key\n/office/*.pem\n/{SHARED}/plans/notes\n")
    (laptop.folder / "office").mkdir()
    for path in ("office/x.pem", "office/plain", here / "y.key", here / "notes"):
        (laptop.folder / path).write_text(str(path))
    laptop.sync()
    (laptop.folder / "office").rename(here / "office")
    here = here.rename(here.with_name("ours"))
    for _ in range(2):
        assert list(reasons(laptop.sync()["ours"])) == ["office/x.pem"]
        assert (plans.names(), plans.names("office"), home.names()) == (
            ["a", "office"],
            ["plain"],
            [],
        )
        (here / "saved").write_bytes(b"another secret")
        (here / "saved").rename(here / "office/x.pem")
    (here / ".dfsignore").write_text("!x.pem\n")
    laptop.ok("status", "--wait")
    assert plans.names("office") == ["plain", "x.pem"]


def test_what_a_share_ignores_is_not_uploaded_when_it_moves_out(laptop, home, here):
    (here / ".dfsignore").write_text("*.key\n")
    (here / "office").mkdir()
    for name in ("x.key", "plain"):
        (here / "office" / name).write_text(name)
    laptop.sync()
    moved = (here / "office").rename(laptop.folder / "office")
    for _ in range(2):
        assert list(reasons(laptop.sync()["Drive"])) == ["office/x.key"]
        assert home.names("office") == ["plain"]
        (moved / "saved").write_bytes(b"another secret")
        (moved / "saved").rename(moved / "x.key")
    (laptop.folder / ".dfsignore").write_text("!x.key\n")
    laptop.ok("status", "--wait")
    assert home.names("office") == ["plain", "x.key"]


def test_a_running_client_follows_what_happens_to_a_shares_folder(office, laptop, home, plans):
    here, there = (laptop.folder / SHARED / name for name in ("plans", "other"))
    other = Folder(office.ann, "other", Folder(office.ann))
    other.write("o", b"other")
    with laptop.running():
        laptop.ok("accept", "plans")
        laptop.ok("accept", other.share())
        until(lambda: len(laptop.files()) == 2)
        outside = here.rename(laptop.folder / "outside")
        there.rename(here)
        assert "move it back" in reasons(laptop.sync()["Drive"])["outside"]
        (outside / "b").write_bytes(b"b")
        (here / "p").write_bytes(b"p")
        outside.rename(there)
        until(lambda: (plans.names(), other.names()) == (["a", "b"], ["o", "p"]))
        laptop.ok("remove", here)
        shutil.rmtree(there, ignore_errors=True)  # the client may write its status meanwhile
        assert "no accepted share" in reasons(laptop.sync()["Drive"])[f"{SHARED}/plans"]
        here.rename(laptop.folder / "kept")
        until(lambda: home.names() == ["kept"] and home.names("kept") == ["o", "p"])
    assert (plans.names(), other.names()) == (["a", "b"], ["o", "p"])


@pytest.mark.long(covered_by="test_a_running_client_follows_what_happens_to_a_shares_folder")
def test_more_shares_than_the_usual_threads_stay_synced(office, laptop, plans):
    folders = [Folder(office.ann, within=plans) for _ in range(22)]
    for folder in folders:
        laptop.ok("accept", folder.share())
    with laptop.running():
        for name in ("1", "2"):
            for folder in folders:
                folder.write(name, b"x")
            until(lambda: len(laptop.files()) == int(name) * len(folders))  # noqa: B023


def test_a_copy_of_a_share_is_not_synced_until_it_is_accepted_again(laptop, home, plans, here):
    copy = shutil.copytree(here, here.with_name("copy"))
    (copy / "a").rename(copy / "b")
    Folder(home.owner, SHARED, home).write("own", b"own")
    found = reasons(laptop.sync()["Drive"])
    assert "no accepted share" in found[f"{SHARED}/copy"]
    assert "rename the one at the cluster" in found[SHARED]
    shutil.rmtree(here)
    laptop.sync()
    assert plans.names() == ["a"]
    laptop.ok("accept", "plans", "--as", "copy")
    laptop.sync()
    laptop.ok("remove", laptop.folder)
    laptop.ok("add", laptop.folder, home.path)
    assert list(laptop.sync()) == ["Drive"]
    assert (plans.names(), home.names(SHARED)) == (["a", "b"], ["own"])


def test_accepting_can_be_repeated_after_a_crash_at_each_step(laptop, home, plans, monkeypatch):
    def dying(call):
        def counted(*arguments):
            if next(calls) == last:
                raise Killed
            return call(*arguments)

        return counted

    for last in count():  # noqa: B007 -- `counted` reads it
        calls = count()
        with monkeypatch.context() as patch:
            for name in ("replace", "rename", "mkdir"):
                patch.setattr(os, name, dying(getattr(os, name)))
            if laptop.attempt("accept", "plans").returncode == 0:
                break
        assert [one["state"] for one in laptop.sync().values()] == ["synced"]
    laptop.ok("status", "--wait")
    assert (last > 3, [*laptop.files().values()], home.names()) == (True, [b"Ann's"], [])


def test_the_last_release_hands_over_its_folder_and_uploads_no_share(laptop, home, plans, tmp_path):
    old = laptop.with_release("e21d43be")
    home.write("f", b"first")
    with old.running():
        until(laptop.files)
        home.write("f", b"second")
        until(lambda: laptop.files() == {b"f": b"second"})
        laptop.ok("accept", "plans")
        laptop.ok("status", "--wait", laptop.folder / SHARED / "plans")
        until(lambda: "dfs drive 2" in laptop.json("status")[0]["message"])
    laptop.ok("status", "--wait")
    assert (home.names(), len(laptop.files())) == (["f"], 2)
    laptop.refuses("is not known", "restore", "--local", laptop.folder / "f")
    laptop.ok("restore", "--local", laptop.folder / "f", "--to", tmp_path / "f")
    assert (tmp_path / "f").read_bytes() == b"first"


# -- history


def test_versions_trash_and_links_take_local_paths(office, laptop, plans, here, tmp_path):
    link = laptop.ok("link", here / "a").strip()
    assert "since it began" in laptop.attempt("versions", here / "a").stderr
    (here / "a").write_bytes(b"Bob's edit")
    laptop.sync()
    linked = office.ann.try_rest("GET", f"/files/{link.removeprefix(f'{office.url}/#/file/')}")
    assert office.ann.rest("GET", f"/files/{linked.json()['file_id']}")["size"] == len("Bob's edit")
    (version,) = laptop.json("versions", here / "a")
    laptop.refuses("is not kept", "versions", here / "a", "--restore", "0")
    laptop.ok("versions", here / "a", "--restore", version["id"])
    plans.remove("a")
    laptop.refuses(f"{here / 'a'} is not in the cluster", "link", here / "a")
    (removed,) = laptop.json("trash")
    assert (removed["path"], removed["by"]) == (str(here / "a"), "ann")
    assert laptop.json("trash", here.parent) == [removed]
    laptop.variables |= {"DFS_CONFIG": "", "HOME": str(tmp_path), "XDG_DATA_HOME": str(tmp_path)}
    assert json.loads(laptop.dfs("trash", "list", "--json", here).stdout) == [removed]
    assert laptop.dfs("trash", "restore", here / "a").returncode == 0
    assert str(here / "a") in laptop.dfs("versions", here / "a").stdout
    laptop.sync()
    assert (here / "a").read_bytes() == b"Ann's"
    actions = [one["action"] for one in laptop.json("activity", here / "a")]
    assert actions == ["downloaded", "uploaded", "downloaded"]


def test_a_tree_that_was_removed_in_a_share_is_restored(laptop, plans, here):
    (here / "d/e").mkdir(parents=True)
    (here / "d/e/f").write_bytes(b"Bob's")
    laptop.sync()
    shutil.rmtree(here / "d")
    laptop.sync()
    laptop.ok("restore", here / "d")
    assert plans.read("d/e/f") == b"Bob's"


def test_the_local_trash_restores_a_tree_and_replaces_nothing(laptop, home):
    tree = laptop.folder / "tree"
    (tree / "inner").mkdir(parents=True)
    for name in ("f", os.fsdecode(b"inner/caf\xe9")):
        (tree / name).write_bytes(b"first")
    laptop.sync()
    home.write("tree/f", b"second")
    laptop.sync()
    before = laptop.files()
    home.remove("tree")
    laptop.sync()
    _, first = laptop.json("trash", "--local", tree / "f")
    laptop.ok("restore", "--local", tree)
    laptop.refuses("File exists", "restore", "--local", tree / "f")
    assert (laptop.files(), tree.stat().st_mode & 0o777) == (before, 0o700)
    laptop.ok("restore", "--local", tree / "f", "--id", first["id"], "--to", tree / "g")
    (laptop.folder / ".dfs" / "journal.db").write_bytes(b"damaged" * 1000)
    laptop.ok("status", "--wait")
    assert (home.read("tree/f"), home.read("tree/g")) == (b"second", b"first")


# -- addresses


def test_folders_and_shares_move_to_a_new_address_with_their_state(office, laptop, plans, here):
    (here / "a").unlink()
    with Link(int(office.url.rpartition(":")[2])) as new:
        login = "login", new.url, "--instead-of"
        laptop.refuses("no folder is synced with", *login, new.url, "--token", laptop.token)
        laptop.refuses("none of the synced", *login, office.url, "--token", office.ann.token)
        laptop.ok(*login, office.url, "--token", laptop.token)
        found = [(one["url"], one["state"]) for one in laptop.sync().values()]
    assert (found, plans.names()) == ([(new.url, "synced")] * 2, [])
