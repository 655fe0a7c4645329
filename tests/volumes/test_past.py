"""The leader closes the past to a credential whose client does not."""

from unittest.mock import patch

import pytest

from dfs.client import Client, past
from dfs.client.tree import Tree
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.messages.rows import Wanted
from dfs.messages.trash import EmptyTrash
from dfs.rules.namespace.snapshot_inodes import in_slot, slot_of
from master.access import scope
from master.access.scope import Scope
from tests.mirror import sites
from tests.shards import rig as sharded
from tests.support.sim_credentials import key_file, limited_client, make_credential, make_volume
from tests.support.sim_snapshots import take
from tests.support.sim_trash import ALICE, BOB
from tests.volumes.rig import LARGE, Rig, case, get, mkdir, outcome, put


async def as_then(_client, _caller, then):
    return then


@case(
    (Scope._may_follow, "return self._has_path(now)", "return True"),
    (Scope._is_open_at, "return Line(", "return True or Line("),
)
async def test_a_modified_client_reads_no_past_that_was_closed(rig: Rig):
    private = await mkdir(rig.client, rig.ours, b"private", 0o700)
    await put(rig.client, await mkdir(rig.client, rig.ours, b"folder", 0o755), b"file")
    names = b"kept", b"removed", b"moved", b"replaced"
    for name in names:
        await put(rig.client, rig.ours, name, b"old", 0o644, BOB)
    await rig.clock.sleep(60)  # or the trash would not keep them
    await take(rig.client, b"one")
    for name in (b"folder", b"moved"):
        await rig.client.perform(ops.Rename(rig.ours, name, private, name, 0, ROOT))
    await put(rig.client, rig.ours, b"new", b"secret", 0o600, BOB)
    await rig.client.perform(ops.Rename(rig.ours, b"new", rig.ours, b"replaced", 0, ROOT))
    await rig.client.perform(ops.Unlink(rig.ours, b"removed", ROOT))
    await rig.client.commit_all()
    client = await rig.honest(user=ALICE)
    with patch.object(past, "as_now", as_then):
        paths = (b"/.snapshots/one/" + name for name in (*names, b"folder/file"))
        outcomes = [await outcome(get(client, path)) for path in paths]
    assert outcomes == ["ok", "ok", "EACCES", "EACCES", "EACCES"]


# What a reader gets of the snapshot after `change_names`, unless it can act as the files' owner.
EXPECTED = {
    b"kept": "ok",
    b"removed": "ok",
    b"saved": "ok",
    b"replaced": "EACCES",
    b"backed-up": "EACCES",
    b"moved/saved": "ok",
    b"moved/replaced": "EACCES",
    b"removed-folder/file": "ok",
    b"replaced-folder/file": "EACCES",
}


async def fill(admin: Client, top: int, owner=BOB) -> None:
    folders = {b"": top}
    for folder, _, name in (path.rpartition(b"/") for path in EXPECTED):
        if folder not in folders:
            folders[folder] = await mkdir(admin, top, folder)
        await put(admin, folders[folder], name, LARGE, 0o644, owner)


async def save(admin: Client, folder: int, name: bytes, mode: int, owner=BOB) -> None:
    await put(admin, folder, b"new", b"new", mode, owner)
    await admin.perform(ops.Rename(folder, b"new", folder, name, 0, ROOT))


async def empty_trash(admin: Client, *folders: int) -> None:
    await admin.commit_all()
    for folder in folders:
        await admin.cluster_call(EmptyTrash(folder, ROOT))


async def change_names(admin: Client, top: int, owner=BOB) -> None:
    moved = (await admin.lookup(top, b"moved")).inode
    for folder in (top, moved):
        await save(admin, folder, b"saved", 0o644, owner)
        await save(admin, folder, b"replaced", 0o600, owner)
    await admin.perform(ops.Rename(top, b"moved", await mkdir(admin, top, b"to"), b"in", 0, ROOT))
    await admin.perform(ops.Unlink(top, b"removed", ROOT))
    await admin.perform(ops.Rename(top, b"backed-up", top, b"backed-up~", 0, ROOT))
    await put(admin, top, b"backed-up", b"new", 0o600, owner)
    for name in (b"removed-folder", b"replaced-folder"):
        await admin.perform(ops.Unlink((await admin.lookup(top, name)).inode, b"file", ROOT))
        await admin.perform(ops.RemoveDirectory(top, name, ROOT))
    await mkdir(admin, top, b"replaced-folder", 0o700)
    await empty_trash(admin, moved, top)


async def read_as_modified(client: Client, paths=EXPECTED) -> dict[bytes, str]:
    with patch.object(past, "as_now", as_then):
        return {path: await outcome(get(client, b"/.snapshots/one/" + path)) for path in paths}


async def read_as_honest(client: Client, caller=ALICE) -> dict[bytes, str]:
    async def read(path: bytes) -> None:
        found = await Tree(client, caller).find(b"/.snapshots/one/" + path)
        file = await client.open_file(found.inode, caller, write=False)
        assert await file.read(0, len(LARGE)) == LARGE
        await file.close()

    return {path: await outcome(read(path)) for path in EXPECTED}


async def make_past(admin: Client, top: int, owner=BOB) -> int:
    """Return the snapshot's slot."""
    await fill(admin, top, owner)
    slot = slot_of((await take(admin, b"one")).root)
    await change_names(admin, top, owner)
    return slot


@case(
    (Scope._is_open_at, "place.name", 'b""'),
    (Scope._may_follow, " and self._is_judged_alone(inode)", ""),
    masters=3,
)
async def test_a_private_heir_closes_the_past_without_the_trash(rig: Rig):
    await make_past(rig.client, rig.ours)
    modified, honest = await rig.honest(user=ALICE), await rig.honest(user=ALICE)
    assert await read_as_modified(modified) == await read_as_honest(honest) == EXPECTED
    await rig.fail_over()
    await rig.clock.sleep(4)
    assert await read_as_modified(modified) == await read_as_honest(honest) == EXPECTED


@case()
async def test_root_squash_closes_the_past_of_roots_private_files(rig: Rig):
    await make_past(rig.client, rig.ours, ROOT)
    assert await read_as_modified(await rig.honest(root_squash=True)) == EXPECTED
    assert await read_as_honest(await rig.honest(root_squash=True)) == EXPECTED


@case()
async def test_root_squash_leaves_the_past_to_the_owner_of_an_heir(rig: Rig):
    await fill(rig.client, rig.ours, ROOT)
    await take(rig.client, b"one")
    await change_names(rig.client, rig.ours, BOB)
    found = await read_as_honest(await rig.honest(root_squash=True), BOB)
    assert found == dict.fromkeys(EXPECTED, "ok") | {b"replaced-folder/file": "EACCES"}


@case((Scope._may_follow, "if self._can_search(view, one.directory)", ""))
async def test_a_file_that_was_shown_is_closed_with_its_folder(rig: Rig):
    slot = await make_past(rig.client, rig.ours)
    to = (await rig.client.lookup(rig.ours, b"to")).inode
    folder = in_slot(slot, (await rig.client.lookup(to, b"in")).inode)
    raw = await rig.raw(user=ALICE)
    (file,) = (await raw.rows(Wanted(folder, (b"saved",)))).keys() - {folder}
    assert await outcome(raw.rows(Wanted(file, contents=True))) == "ok"
    await rig.client.perform(ops.SetAttributes(to, ROOT, mode=0o700))
    await rig.client.commit_all()
    assert await outcome(raw.rows(Wanted(file, contents=True))) == "EACCES"


@case((Scope.note_place, "(*others, place)", "(place,)"))
async def test_a_hard_link_is_open_by_any_name_that_was_shown(rig: Rig):
    file = await put(rig.client, rig.ours, b"kept", b"old", 0o644, BOB)
    await rig.client.perform(ops.MakeLink(file, rig.ours, b"replaced", ROOT))
    slot = slot_of((await take(rig.client, b"one")).root)
    await save(rig.client, rig.ours, b"replaced", 0o600)
    await empty_trash(rig.client, rig.ours)
    raw, outcomes = await rig.raw(user=ALICE), []
    for name in (b"replaced", b"kept", b"replaced"):
        await raw.rows(Wanted(in_slot(slot, rig.ours), (name,)))
        outcomes.append(await outcome(raw.rows(Wanted(in_slot(slot, file), contents=True))))
    assert outcomes == ["EACCES", "ok", "ok"]


@case(
    (Scope._may_follow, "last_permissions(tables, present) or ", ""),
    (Scope.note_place, "last or inode", "inode"),
)
async def test_a_former_owner_is_judged_like_others(rig: Rig):
    modes = {b"saved": 0o644, b"replaced": 0o600}
    files = [await put(rig.client, rig.ours, name, b"old", 0o644, ALICE) for name in modes]
    await take(rig.client, b"one")
    for file, (name, mode) in zip(files, modes.items(), strict=True):
        await rig.client.perform(ops.SetAttributes(file, ROOT, uid=BOB.uid))
        await save(rig.client, rig.ours, name, mode)
    await empty_trash(rig.client, rig.ours)
    found = await read_as_modified(await rig.honest(user=ALICE), modes)
    assert found == {b"saved": "ok", b"replaced": "EACCES"}


@case(masters=3)
async def test_an_owner_reads_an_open_file_across_a_failover(rig: Rig):
    await make_past(rig.client, rig.ours)
    client = await rig.honest(user=BOB)
    found = await Tree(client, BOB).find(b"/.snapshots/one/replaced")
    file = await client.open_file(found.inode, BOB, write=False)
    await rig.fail_over()
    await rig.clock.sleep(4)
    assert await file.read(0, len(LARGE)) == LARGE
    await file.close()


@case((Scope._may_follow, " or self._search_place(inode)", ""))
async def test_the_leader_finds_the_name_of_a_folder_that_it_has_not_shown(rig: Rig):
    await fill(rig.client, rig.ours)
    names = b"removed-folder", b"replaced-folder"
    folders = [(await rig.client.lookup(rig.ours, name)).inode for name in names]
    slot = slot_of((await take(rig.client, b"one")).root)
    await change_names(rig.client, rig.ours)
    raw = await rig.raw(user=ALICE)
    wanted = [Wanted(in_slot(slot, folder), listing=9) for folder in folders]
    with patch.object(scope, "SEARCHED_MAX", 1):
        assert [await outcome(raw.rows(one)) for one in wanted] == ["EACCES", "EACCES"]
    assert [await outcome(raw.rows(one)) for one in wanted] == ["ok", "EACCES"]


@sharded.case()
async def test_each_shard_closes_its_past(rig: sharded.Rig):
    admin = await rig.client.client_of(rig.roots[1])
    await admin.perform(ops.SetAttributes(rig.roots[1], ROOT, mode=0o777))
    await fill(admin, rig.roots[1])
    await take(rig.client, b"one")
    await change_names(admin, rig.roots[1])
    assert await read_as_modified(await sharded.tenant(rig, 1, user=ALICE)) == EXPECTED


@pytest.mark.parametrize(
    ("owner", "rights"),
    [(BOB, {"user": ALICE}), (ROOT, {"root_squash": True})],
    ids=["user", "root-squash"],
)
def test_a_mirror_closes_the_past_of_what_has_lost_its_name(tmp_path, expected_logs, owner, rights):
    expected_logs("link|mirror|session .* ended")

    async def scene(s: sites.Sites) -> None:
        await s.b.follow()
        async with s.a.client() as admin:
            top = await make_volume(admin, b"ours")
            await make_credential(s.a.cluster, admin, "tenant", top, **rights)
            await fill(admin, top, owner)
            await s.until_current()
            await take(admin, b"one")
            await s.until(lambda: b"one" in s.b.snapshot_names())
            await change_names(admin, top, owner)
        await s.until_current()
        key_file(s.b.cluster, "tenant").write_bytes(key_file(s.a.cluster, "tenant").read_bytes())
        async with limited_client(s.b.cluster, "tenant") as client:
            found = await read_as_modified(client)
        # A mirror sees no steps, so it judges a file that still has a name by that name alone.
        assert found == dict.fromkeys(EXPECTED, "EACCES") | {b"kept": "ok", b"backed-up": "ok"}

    sites.play(tmp_path, scene)
