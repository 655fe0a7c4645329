"""A synced folder and its shares are one tree, and a team's files stay the team's (D11, D17)."""

import os
import shutil
from unittest.mock import patch

import pytest

from dfs.errors import Code, Failure
from dfs.remote.drive.engine import HELD
from dfs.remote.drive.mass_removals import FILES_MIN
from dfs.remote.drive.real.machine import Connection
from dfs.remote.drive.team_modes import TeamModes
from tests.across.office import TEAM, Person
from tests.drive.colleagues import Folder
from tests.waiting import until

pytestmark = pytest.mark.xdist_group("one tree")


def accepted(laptop, name):
    laptop.ok("accept", name)
    laptop.ok("status", "--wait")
    return laptop.folder / "Shared with me" / name


def view_only(folder):
    folder.end_share()
    folder.share("view")


def save(path):
    """Replace the inode, as editors do."""
    path.with_name("saved").write_bytes(b"edited")
    path.with_name("saved").replace(path)


def read_by_ann(office, path):
    answer = office.ann.try_rest("GET", f"/content{TEAM}/{path}")
    return answer.data if answer.status == 200 else None


def team_folder(office, name):
    top = office.ann.rest("GET", f"/files?path={TEAM}")["file_id"]
    office.ann.rest("POST", f"/files/{top}/children", file_name=name)
    office.ann.rest("PUT", f"/content{TEAM}/{name}/offer", b"offer")


def test_copies_in_a_team_folder_are_the_teams_unless_they_are_made_private(office, laptop):
    team_folder(office, "template")
    team = accepted(laptop, "sales")
    assert team.stat().st_mode & 0o077 == 0
    shutil.copytree(team / "template", team / "project")
    shutil.copy(team / "template/offer", team / "private").chmod(0o600)
    laptop.ok("status", "--wait")
    assert read_by_ann(office, "project/offer") == b"offer"
    assert read_by_ann(office, "private") is None


def test_what_moves_between_teams_belongs_to_the_new_one(office, laptop):
    team_folder(office, "leaving")
    cy = Person(office, "cy", "--groups", "legal")
    office.dfs("user", "set", "bob", "--groups", "sales,legal")
    office.dfs("user", "folder", "/teams/legal", "--group", "legal")
    (accepted(laptop, "sales") / "leaving/offer").rename(accepted(laptop, "legal") / "offer")
    laptop.ok("status", "--wait")
    assert cy.try_rest("GET", "/content/teams/legal/offer").data == b"offer"
    cy.rest("PUT", "/content/teams/legal/offer", b"checked")
    assert read_by_ann(office, "leaving/offer") is None


@pytest.mark.long(
    covered_by=(
        "test_commands.py::test_a_folder_of_the_last_release_goes_on",
        "test_a_move_into_a_share_removes_nothing_until_it_has_arrived",
    )
)
def test_a_device_of_the_last_release_goes_on_and_can_go_back(office, laptop, home, plans):
    old = laptop.with_release("d2be394d")
    team_folder(office, "earlier")
    view_only(plans)
    home.write("mine", b"mine")
    shutil.rmtree(laptop.folder)
    os.remove(laptop.folder.parent / "config/dfs/drive.json")
    old.begin("pc", home.path)
    team, here = accepted(old, "sales"), accepted(old, "plans")
    before = (team / "earlier/offer").stat()
    assert before.st_mode & 0o077 == 0

    (laptop.folder / "mine").rename(here / "mine")
    laptop.sync()
    assert (home.names(), (laptop.folder / ".dfs/moves.json").exists()) == (["mine"], True)
    assert (team / "earlier/offer").stat().st_ino == before.st_ino
    shutil.copytree(team / "earlier", team / "later")
    laptop.sync()
    assert (read_by_ann(office, "later/offer"), team.stat().st_mode & 0o077) == (b"offer", 0)

    (here / "mine").rename(laptop.folder / "mine")
    (team / "later/offer").write_bytes(b"edited")
    old.ok("status", "--wait")
    assert (read_by_ann(office, "later/offer"), home.names()) == (b"edited", ["mine"])


def test_a_move_into_a_share_removes_nothing_until_it_has_arrived(office, laptop, home, plans):
    view_only(plans)
    drafts, work = Folder(office.ann, "drafts", plans), Folder(office.bob, "work", home)
    drafts.share()
    work.write("mine", b"mine")
    file = office.bob.rest("GET", f"/files?path={work.path}/mine")["file_id"]
    for id in (work.id, file):
        office.bob.rest("PUT", f"/files/{id}/favourite")
    here = accepted(laptop, "plans")
    (laptop.folder / "work").rename(here / "work")
    [waiting] = laptop.sync()["Drive"]["unsynced"]
    assert "move to plans is synced: the folder is shared for viewing only" in waiting["reason"]
    assert work.names() == ["mine"]

    (here / "work").rename(here / "drafts/work")
    laptop.ok("status", "--wait")
    assert (home.names(), drafts.read("work/mine")) == ([], b"mine")
    favourites = office.bob.rest("GET", "/favourites")["files"]
    assert sorted(one["file_name"] for one in favourites) == ["mine", "work"]


@pytest.mark.long_except("False")
@pytest.mark.parametrize("is_running", [False, True])
def test_files_cross_in_both_directions_at_once(office, laptop, home, plans, is_running):
    home.write("mine", b"mine")
    here = accepted(laptop, "plans")
    theirs = office.ann.rest("GET", f"/files?path={plans.path}/a")["file_id"]
    [link] = office.ann.rest("POST", f"/files/{theirs}/share", link=True)["shares"]
    (laptop.folder / "mine").rename(here / "mine")
    (here / "a").rename(laptop.folder / "a")
    if is_running:
        with laptop.running():
            until(lambda: (home.names(), plans.names()) == (["a"], ["mine"]), 60)
    laptop.ok("status", "--wait")
    assert (home.names(), plans.names()) == (["a"], ["mine"])
    assert office.ask("GET", link["url"]).status == 404


@pytest.mark.long_except("unseen")
@pytest.mark.parametrize("case", ["unseen", "backup", "renamed", "renamed offline"])
def test_a_refused_move_removes_nothing_after_a_save(laptop, home, plans, case):
    view_only(plans)
    home.write("mine", b"mine")
    moved = accepted(laptop, "plans") / ("other" if "renamed" in case else "mine")
    (laptop.folder / "mine").rename(moved)
    if case == "backup":
        moved.rename(f"{moved}~")
    elif case == "renamed":
        laptop.sync()
    elif case == "renamed offline":
        cut = patch.object(Connection, "send", side_effect=Failure(Code.UNAVAILABLE, "no network"))
        with cut:
            assert laptop.sync()["Drive"]["state"] == "offline"
    save(moved)
    [waiting] = laptop.sync()["Drive"]["unsynced"]
    assert (home.names(), "for viewing only" in waiting["reason"]) == (["mine"], True)
    plans.share("edit")
    laptop.ok("status", "--wait")
    assert (home.names(), plans.read(moved.name)) == ([], b"edited")


@pytest.mark.long_except("False")
@pytest.mark.parametrize("has_ended", [False, True])
def test_a_synced_namesake_delays_no_removal_and_gets_no_link(laptop, home, plans, has_ended):
    bob = home.owner
    for name in "ab":
        home.write(name, b"Bob's")
    file = bob.rest("GET", f"/files?path={home.path}/a")["file_id"]
    bob.rest("PUT", f"/files/{file}/favourite")
    here = accepted(laptop, "plans")
    if has_ended:
        plans.end_share()
    (laptop.folder / "a").unlink()
    save((laptop.folder / "b").rename(here / "b"))
    laptop.sync()
    assert home.names() == ["b"] * has_ended
    assert "a" not in [one["file_name"] for one in bob.rest("GET", "/favourites")["files"]]
    (here / "b").unlink()
    laptop.sync()
    assert home.names() == []


def test_a_moved_file_leaves_its_link_to_no_new_file_with_its_name(office, laptop, home):
    home.write("report", b"public")
    file = office.bob.rest("GET", f"/files?path={home.path}/report")["file_id"]
    [link] = office.bob.rest("POST", f"/files/{file}/share", link=True)["shares"]
    team = accepted(laptop, "sales")
    (laptop.folder / "report").rename(team / "last report")
    (laptop.folder / "report").write_bytes(b"secret")
    laptop.ok("status", "--wait")
    assert home.read("report") == b"secret"
    assert office.ask("GET", link["url"] + "?download").data == b"public"


def test_a_removal_waits_also_if_an_older_file_takes_the_name(laptop, home, plans, tmp_path):
    (older := tmp_path / "older").write_bytes(b"older")
    view_only(plans)
    home.write("mine", b"mine")
    here = accepted(laptop, "plans")
    (laptop.folder / "mine").rename(here / "mine")
    older.rename(laptop.folder / "mine")
    laptop.sync()
    assert home.read("mine") == b"mine"


@pytest.mark.long(covered_by="test_swaps.py")
def test_files_swap_their_places_across_the_border(laptop, home, plans):
    here, theirs = accepted(laptop, "plans"), plans.read("a")
    (laptop.folder / "a").write_bytes(b"mine")
    laptop.sync()
    aside = (laptop.folder / "a").rename(laptop.folder / "aside")
    (here / "a").rename(laptop.folder / "a")
    aside.rename(here / "a")
    laptop.ok("status", "--wait")
    assert (home.read("a"), plans.read("a")) == (theirs, b"mine")


def test_only_a_move_out_of_a_share_is_a_mass_removal(laptop, home, plans):
    (laptop.folder / "many").mkdir()
    for number in range(FILES_MIN):
        (laptop.folder / f"many/{number}").write_text(str(number))
    here = accepted(laptop, "plans")
    (laptop.folder / "many").rename(here / "many")
    laptop.ok("status", "--wait")
    assert (home.names(), plans.read("many/7")) == ([], b"7")
    (here / "many").rename(laptop.folder / "many")
    assert HELD in [one["reason"] for one in laptop.sync()["plans"]["unsynced"]]


def test_a_mass_move_that_has_not_arrived_confirms_no_removal(laptop, home, plans):
    view_only(plans)
    (laptop.folder / "many").mkdir()
    for number in range(FILES_MIN):
        (laptop.folder / f"many/{number}").write_text(str(number))
    moved = accepted(laptop, "plans") / "many"
    (laptop.folder / "many").rename(moved)
    laptop.sync()
    shutil.rmtree(moved)
    assert HELD in [one["reason"] for one in laptop.sync()["Drive"]["unsynced"]]
    assert home.read("many/7") == b"7"


def test_a_folder_takes_its_key_into_a_share(office, laptop, home):
    office.dfs("class", "key", "moving")
    office.dfs("class", "create", "keyed", "--key", "moving", "--force")
    Folder(office.bob, "pay", home).write("list", b"1")
    office.dfs("class", "set", "-r", "keyed", f"{home.path}/pay")
    team = accepted(laptop, "sales")
    (laptop.folder / "pay").rename(team / "pay")
    laptop.ok("status", "--wait")
    for path in ("pay", "pay/list"):
        assert "keyed" in office.dfs("class", "list", f"{TEAM}/{path}")


def test_a_teams_files_stay_private_in_a_folder_that_cannot_be_closed(office, laptop):
    team_folder(office, "exposed")
    with patch.object(TeamModes, "_close", return_value=False):
        team = accepted(laptop, "sales")
    assert [(team / one).stat().st_mode & 0o077 for one in ("exposed", "exposed/offer")] == [0, 0]
