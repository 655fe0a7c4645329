"""A synced folder and its shares are one tree, and a team's files stay the team's (D11, D17)."""

from __future__ import annotations

import shutil
from unittest.mock import patch

import pytest
from msgspec.structs import replace

from dfs.drive import follower
from dfs.drive._team_modes import TeamModes
from dfs.drive.api import Remote
from tests.across.office import TEAM
from tests.drive.colleagues import Folder
from tests.waiting import until

pytestmark = pytest.mark.xdist_group("one tree")


def accepted(laptop, name):
    laptop.ok("accept", name)
    laptop.ok("status", "--wait")
    return laptop.folder / "Shared with me" / name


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


@pytest.mark.long
def test_a_teams_files_that_an_earlier_release_has_made_private_are_opened(office, laptop):
    team_folder(office, "earlier")
    with patch("dfs.drive.api.Remote", lambda *all: replace(Remote(*all), is_of_team=False)):
        team = accepted(laptop, "sales")
    assert (team / "earlier/offer").stat().st_mode & 0o077 == 0
    with patch.object(follower, "LISTED", "never listed"):
        laptop.ok("status", "--wait")
    shutil.copytree(team / "earlier", team / "later")
    laptop.ok("status", "--wait")
    assert (read_by_ann(office, "later/offer"), team.stat().st_mode & 0o077) == (b"offer", 0)


def test_a_move_into_a_share_removes_nothing_until_it_has_arrived(office, laptop, home, plans):
    plans.end_share()
    plans.share("view")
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


@pytest.mark.long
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


def test_a_refused_move_is_remembered_after_a_save_has_replaced_the_inode(laptop, home, plans):
    plans.end_share()
    plans.share("view")
    home.write("mine", b"mine")
    here = accepted(laptop, "plans")
    (laptop.folder / "mine").rename(here / "mine")
    laptop.sync()
    (here / "saved").write_bytes(b"edited")
    (here / "saved").replace(here / "mine")
    laptop.sync()
    assert home.names() == ["mine"]
    (here / "mine").unlink()
    laptop.sync()
    assert home.names() == []


def test_a_teams_files_stay_private_in_a_folder_that_cannot_be_closed(office, laptop):
    team_folder(office, "exposed")
    with patch.object(TeamModes, "_close", return_value=False):
        team = accepted(laptop, "sales")
    assert [(team / one).stat().st_mode & 0o077 for one in ("exposed", "exposed/offer")] == [0, 0]
