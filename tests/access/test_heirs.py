"""Today's file decides about its past, whichever saves and moves have led to it."""

from itertools import product

import pytest

from dfs.client import past, snapshots
from dfs.client.trash import TrashCan
from dfs.messages.common import ROOT
from dfs.messages.operations import RemoveDirectory, SetAttributes
from dfs.rules.namespace.records import key
from master.leases.dry_run import Scratch
from master.state.erasure.commands import DropTraces
from master.state.erasure.present import drop_traces
from master.state.transaction import Transaction
from master.state.trash import fates
from master.tables import SETTINGS
from tests.access import steps
from tests.access.documents import ENDS, STEPS, Document, misjudged, tables_of
from tests.access.rig import simulated
from tests.gateway.web.site import ANN, BOB


def rows_of_fates(rig):
    return list(tables_of(rig).scan(SETTINGS, fates.FATES, fates.WAITING + b"\xff"))


async def purge(rig):
    await TrashCan(rig.client, ROOT).empty(None)
    await rig.age()


async def in_snapshot(rig, cases):
    documents = {case: await Document(rig, f"/t{at}").begin() for at, case in enumerate(cases)}
    await rig.age()
    await snapshots.create(rig.client, b"then")
    for case, document in documents.items():
        await document.do(*case)
    return documents


@pytest.mark.parametrize("end", ENDS)
@pytest.mark.parametrize("length", [2, pytest.param(3, marks=pytest.mark.long)])
@simulated
async def test_the_present_file_decides_about_its_snapshots(rig, length, end):
    documents = await in_snapshot(rig, [(*some, end) for some in product(STEPS, repeat=length)])
    assert await misjudged(documents) == []
    await purge(rig)
    assert await misjudged(documents) == []
    for one in documents.values():
        await one.do("remove", "remove_folder")
    await purge(rig)
    assert await misjudged(documents) == []
    for one in (await snapshots.listed(rig.client)).snapshots:
        await snapshots.remove(rig.client, one)
    await rig.age()
    assert rows_of_fates(rig) == []


@pytest.mark.parametrize("end", ["nothing", "chmod", "hide", "hide_by_link"])
@simulated
async def test_the_present_file_decides_about_its_versions(rig, end):
    cases = product(("sed", "vim", "git", "link"), STEPS, ("nothing", "sed"), [end])
    documents = {case: await Document(rig, f"/t{at}").begin() for at, case in enumerate(cases)}
    await rig.age()
    for case, one in documents.items():
        await one.do(*case)
    await rig.client.commit()
    shown = [case for case, one in documents.items() if await one.is_in_trash_for(BOB)]
    assert shown == (list(documents) if end == "nothing" else [])
    assert all([await one.is_in_trash_for(ANN) for one in documents.values()])


@simulated
async def test_other_files_and_backups_close_nothing(rig):
    cases = [("sed", "rename", "nothing"), ("nothing",), ("nothing", "nothing")]
    documents = await in_snapshot(rig, cases)
    renamed, backed_up, linked = documents.values()
    await rig.site.put(ANN, renamed.first, b"another")
    await rig.chmod(renamed.first, 0o600)
    for one in (backed_up, linked):
        await rig.site.folder(ANN, f"{one.top}/backup", 0o700)
        await steps.link(rig, one.path, f"{one.top}/backup/f")
    await steps.unlink(rig, f"{linked.top}/backup/f")
    for one in (backed_up, linked):
        await one.sed()
    await purge(rig)
    assert await misjudged(documents) == []


@pytest.mark.parametrize("way_out", ["move", "link"])
@pytest.mark.parametrize("is_hidden", [False, True])
@simulated
async def test_closing_a_folder_closes_the_past_of_a_file_that_has_left_it(rig, way_out, is_hidden):
    [document] = (await in_snapshot(rig, [(way_out,)])).values()
    closed = left = document.first.rpartition("/")[0]
    if is_hidden:
        await rig.site.folder(ANN, closed := f"{document.top}/private", 0o700)
        await rig.move(left, f"{closed}/d")
    else:
        await rig.chmod(closed, 0o700)
    assert await steps.reads(rig, BOB, document.path)
    assert not await document.is_in_snapshot_for(BOB)
    assert await document.is_in_snapshot_for(ANN)
    await rig.chmod(closed, 0o755)
    assert await document.is_in_snapshot_for(BOB)


@pytest.mark.parametrize("case", ["owned then", "given later", "removed", "old leader"])
@simulated
async def test_owning_a_folder_does_not_open_the_way_to_it(rig, monkeypatch, case):
    if case == "old leader":
        monkeypatch.setattr(past, "CLOSED_PAST", 1000)
    for folder in ("/top", "/top/d", "/top/other"):
        await rig.site.folder(ANN, folder)
    await rig.site.put(ANN, "/top/d/f", b"secret")
    giving = SetAttributes((await rig.find("/top/d")).inode, ROOT, uid=BOB.uid)
    if case != "given later":
        await rig.client.perform(giving)
    await snapshots.create(rig.client, b"then")
    await rig.client.perform(giving)
    await rig.move("/top/d", "/top/other/d")
    if case == "removed":
        await steps.unlink(rig, "/top/other/d/f")
        await rig.client.perform(RemoveDirectory((await rig.find("/top/other")).inode, b"d", ROOT))
        await purge(rig)
    for mode in (0o700, 0o755):
        await rig.chmod("/top/other", mode)
        assert await steps.reads(rig, BOB, "/.snapshots/then/top/d/f") == (mode == 0o755)
        assert await steps.reads(rig, ANN, "/.snapshots/then/top/d/f")


@simulated
async def test_a_line_does_not_grow_with_the_saves(rig):
    [document] = (await in_snapshot(rig, [("vim", "rename") * 20])).values()
    await purge(rig)
    assert len(rows_of_fates(rig)) <= 3
    await document.chmod()
    assert not await document.is_in_snapshot_for(BOB)


@simulated
async def test_saving_and_removing_record_nothing(rig):
    await in_snapshot(rig, [("sed", "sed"), ("git", "git"), ("sed", "remove")])
    await rig.client.commit()
    assert rows_of_fates(rig) == []


@simulated
async def test_a_name_that_is_erased_leaves_only_its_directory(rig):
    [document] = (await in_snapshot(rig, [("move", "remove")])).values()
    await rig.client.commit()
    at = key((await rig.find(document.folder)).inode) + b"f"
    scratch = Scratch(tables_of(rig))
    assert [one.at for one in fates.find(scratch, document.inode).vacancies] == [at]
    drop_traces(Transaction(scratch, 0), DropTraces(ages=(at,)))
    assert [one.at for one in fates.find(scratch, document.inode).vacancies] == [at[:8]]
    assert fates.waiting_at(scratch, fates.Vacancy(at, False)) == []


@simulated
async def test_a_client_follows_a_move_until_the_leader_can(rig, monkeypatch):
    monkeypatch.setattr(past, "CLOSED_PAST", 1000)
    assert await misjudged(await in_snapshot(rig, [("hide",), ("move", "nothing")])) == []
