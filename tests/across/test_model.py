"""The model test across features: faults lie where two of them meet.

Several people use every way in, in an order that a seed decides. After each action the model checks
contents, who may read, what is attached to each file, and the audit trail. `--seed 100-120` runs
other seeds. `-k shards` runs them on three shards.
"""

import json
import os
from random import Random

import pytest

from tests.across.actions import INCOMPLETE, Actions
from tests.across.model import Model
from tests.across.office import ENCRYPTED, TEAM, Office, Person
from tests.across.ways import Dav, Device, Mount, Pages
from tests.local.driver import Local
from tests.support.saves import DOCUMENT, SAVES
from tests.waiting import until

LAYOUTS = {
    "one-shard": None,
    "team-in-one": {TEAM: 1},
    "team-in-all": {f"{TEAM}/limited": 1, f"{TEAM}/plans": 2},
}

pytestmark = [
    pytest.mark.mount,
    pytest.mark.timeout(900),
    pytest.mark.skipif(os.getuid() != 0, reason="only root makes accounts"),
]


@pytest.fixture
def office(tmp_path, request):
    yield from _running_office(tmp_path, getattr(request, "param", None))


@pytest.fixture
def office_of_seed(tmp_path, seed):
    """Seeds take the layouts in turn."""
    yield from _running_office(tmp_path, list(LAYOUTS.values())[seed % len(LAYOUTS)])


@pytest.fixture(scope="module")
def shared_office(tmp_path_factory):
    """For tests that keep to folders of their own."""
    yield from _running_office(tmp_path_factory.mktemp("office"), volumes=None)


def _running_office(base, volumes):
    local = Local(base)
    try:
        office = Office(local, base, volumes)
        yield office
        for record in office.new_records():  # those of an action that has failed
            print(*record.values())
    finally:
        local("down", "--force", "--purge", "--yes")


def test_files_stay_what_people_expect_through_a_few_actions(office):
    _play(office, seed=1, deck=Actions.short_deck)


@pytest.mark.long(covered_by="test_files_stay_what_people_expect_through_a_few_actions")
@pytest.mark.seeds(1, 527777312, weight=8)
def test_files_stay_what_people_expect(office, seed):
    _play(office, seed)


@pytest.mark.long(
    covered_by=("test_files_stay_what_people_expect_through_a_few_actions", "shards/test_web.py")
)
@pytest.mark.parametrize("office", [LAYOUTS["team-in-all"]], ids=["team-in-all"], indirect=True)
@pytest.mark.seeds(1, weight=8)
def test_files_stay_what_people_expect_on_three_shards(office, seed):
    _play(office, seed)


@pytest.mark.long(
    covered_by=(
        "test_files_stay_what_people_expect_through_a_few_actions",
        "files/test_copies.py",
        "shards/test_moves_and_gateways.py",
    )
)
@pytest.mark.seeds(1, weight=8)
@pytest.mark.timeout(1800)
def test_files_stay_what_people_expect_through_copies_and_moves(office_of_seed, seed):
    _play(office_of_seed, seed, Actions.deck_of_copies_and_moves)


def _play(office, seed, deck=Actions.deck):
    model = Model(office)
    actions = Actions(model, Random(seed))
    model.check(actions.begin())
    for action in deck(actions):
        print(getattr(action, "func", action).__name__, *getattr(action, "args", ()))
        if deleters := actions.tidy():  # an action may check the audit trail before it returns
            model.check(deleters)
        model.check(action())
    for person in office.members:
        device = Device(office, person)
        device.sync()
        for document in model.present:
            if document.path.startswith(TEAM) and person in model.users_of(document):
                assert device.local(document.path).read_bytes() == document.contents[-1]
    model.check([])
    office.dfs("fsck")


def test_a_mount_keeps_keys_through_saves_and_moves_between_volumes(shared_office):
    office, ann = shared_office, shared_office.ann
    mount, tree = Mount(office, ann), f"{TEAM}/tree"
    ann.shell('mkdir -p "$1/vault" "$2"', tree, f"{TEAM}/limited")
    office.dfs("volume", "create", f"{TEAM}/limited")
    encrypted = [*Mount.saves, "vault", "vault/inner"]
    for name in (*Mount.saves, "vault/inner", "vault/released", "plain"):
        mount.write(f"{tree}/{name}", b"old")
    office.dfs("class", "set", "-r", ENCRYPTED, *(f"{tree}/{name}" for name in encrypted))
    data = Random(1).randbytes(100_000)
    for save in Mount.saves:
        getattr(mount, save)(f"{tree}/{save}", data)
    mount.move(f"{tree}/vault/released", f"{tree}/released")
    moved = f"{TEAM}/limited/tree"
    mount.move(tree, moved)
    paths = [f"{moved}/{name}" for name in (*encrypted, "plain", "released")]
    found = [one["class"] for one in json.loads(office.dfs("class", "list", "--json", *paths))]
    assert found == [ENCRYPTED] * len(encrypted) + ["standard"] * 2
    assert {office.on_mount(f"{moved}/{save}").read_bytes() for save in Mount.saves} == {data}
    # The original that was written under another name is plain in the trash, and is packed, too.
    with_or_without_it = tuple(f"class {ENCRYPTED}: {size} of data" for size in ("488K", "391K"))
    assert office.dfs("class", "apply", moved).startswith(with_or_without_it)


def test_a_share_survives_when_a_folders_owner_saves_a_colleagues_file(shared_office):
    """She needs no group to replace the name, but one to be a writer of the file."""
    office = shared_office
    office.ann.shell('mkdir "$1"', f"{TEAM}/hers")
    pages = Pages(office, office.bob)
    for save in Mount.saves:
        path = f"{TEAM}/hers/{save}.txt"
        pages.write(path, b"old")
        office.bob.rest("POST", f"/files/{pages.id_of(path)}/share", users=["cy"])
        getattr(Mount(office, office.ann), save)(path, b"new")
        assert office.cy.try_rest("GET", f"/files/{pages.id_of(path)}/download").data == b"new"


def test_each_programs_save_keeps_a_share_by_every_way(shared_office):
    office = shared_office
    pages, lost = Pages(office, office.ann), []
    for kind in (Mount, Dav, Device):
        folders = {f"{TEAM}/{kind.__name__} {name}": save for name, save in SAVES.items()}
        for folder in folders:
            office.make_folder(folder)
            pages.write(f"{folder}/{DOCUMENT}", b"old " + folder.encode())
            id = pages.id_of(f"{folder}/{DOCUMENT}")
            office.ann.rest("POST", f"/files/{id}/share", users=["cy"])
        with kind(office, office.ann).in_use() as way:
            for folder, save in folders.items():
                save.replay(way, folder, folder.encode())
        for folder in folders:
            id = pages.id_of(f"{folder}/{DOCUMENT}")
            if office.cy.try_rest("GET", f"/files/{id}/download").data != folder.encode():
                lost.append(folder)
    assert lost == []


def test_an_erased_person_leaves_only_files_of_the_team(shared_office):
    office, hers = shared_office, f"{TEAM}/by-zoe.txt"
    zoe = Person(office, "zoe", "--groups", "sales")
    pages = Pages(office, zoe)
    pages.write("/home/zoe/diary.txt", b"private")
    pages.write(hers, b"for the team")
    zoe.s3.list_buckets()
    comments = f"/files/{pages.id_of(hers)}/comments"
    for person in (office.bob, zoe):
        person.rest("POST", comments, text=f"by {person.name}")

    erase = "erase", "--user", "zoe", "--id", "leaver", "--yes", "--json"
    report = json.loads(office.dfs(*erase, code=INCOMPLETE))
    assert [(one["path"], one["reason"]) for one in report["kept"]] == [(hers, "owned")]
    until(lambda: not office.on_mount("/home/zoe").exists(), 60)
    until(lambda: len(office.bob.rest("GET", comments)["comments"]) == 1, 60)
    assert office.bob.rest("GET", comments)["comments"][0]["text"] == "by bob"
    assert zoe.try_rest("GET", "/me").status == 401
    with pytest.raises(Exception, match="InvalidAccessKeyId"):
        zoe.s3.list_buckets()
    office.dfs("user", "create", "newcomer")
    assert office.on_mount("/home/newcomer").stat().st_uid != zoe.uid
