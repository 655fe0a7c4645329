"""A credential has the trash and snapshots of its volume, and can change neither."""

from dfs.admin import quota_trees, volumes
from dfs.client import snapshots
from dfs.client.paging import entries_of
from dfs.client.restore import Restore
from dfs.client.trash import TrashCan
from dfs.client.tree import Tree
from dfs.layout import ROOT_INODE
from dfs.messages import operations as ops
from dfs.messages.common import ROOT, Credentials
from dfs.messages.metadata import GetChunks
from dfs.messages.rows import Wanted
from dfs.messages.trash import (
    BringBack,
    FindLossesOf,
    ListLost,
    RestorePage,
    RestoreStep,
    SetKeep,
    ShowLost,
)
from dfs.rules.namespace.queries import inode_record
from dfs.rules.namespace.snapshot_inodes import in_slot, slot_of
from master.access import history
from master.check.trash import TrashRecords
from master.history import trash_limits
from master.history.restores import Restores
from master.state import trash
from master.state.snapshots import view
from master.state.trash import losses, restored_versions, restoring, versions
from master.state.volumes import volume_borders
from master.state.volumes.confinement import Confinement
from master.tables import SETTINGS
from tests.support.sim_snapshots import take
from tests.volumes.rig import LARGE, Rig, case, discard, get, mkdir, outcome, put


async def listing(client, path: bytes) -> list[bytes]:
    found = await Tree(client, ROOT).find(path)
    return [entry.name async for entry in entries_of(client, found.inode)]


@case(
    (view._is_shown, " or record.number <= subtree.after", ""),
    (volume_borders.contains, " or snapshot.number <= record.after_snapshot", ""),
    (
        volume_borders.contains,
        "then, volume, volume_rows.tag_of(then, number)",
        "tables, volume, volume_rows.tag_of(tables, number)",
    ),
)
async def test_snapshots_show_what_was_in_the_volume_at_their_time(rig: Rig):
    admin = rig.client
    late = await mkdir(admin, ROOT_INODE, b"late")
    await quota_trees.set_quota(rig, b"/late", 0, 0)
    file = await put(admin, await mkdir(admin, late, b"sub"), b"file", LARGE)
    await quota_trees.set_quota(rig, b"/late/sub", 0, 0)
    before = await take(admin, b"before")
    await volumes.create(rig, b"/late")
    after = await take(admin, b"after")
    await quota_trees.remove_quota(rig, b"/late/sub")
    await discard(admin, rig.theirs, b"secret")
    await Restore(admin, ROOT).path(b"/theirs/secret", to=await rig.tree.place(b"/late/given"))
    raw = await rig.raw(late)
    for snapshot, inode in ((before, file), (after, rig.secret), (after, ROOT_INODE)):
        then = in_slot(slot_of(snapshot.root), inode)
        assert not await raw.rows(Wanted(then))
        assert await outcome(raw.ask(GetChunks(then, 0, 1))) == "ENOENT"
    client = await rig.honest(late)
    assert [one.name for one in (await snapshots.listed(client)).snapshots] == [b"after"]
    assert await listing(client, b"/sub/.snapshots") == [b"after"]
    assert await listing(client, b"/.snapshots") == [b"after"]
    for path in (
        b"/.snapshots/after/sub/file",
        b"/sub/.snapshots/after/file",
        b"/.snapshots/after/../../given",
    ):
        assert await get(client, path) == LARGE
    await take(admin, b"next")
    assert await listing(client, b"/.snapshots") == [b"after", b"next"]
    frozen = in_slot(slot_of(after.root), file)
    assert await outcome(raw.submit(ops.SetAttributes(frozen, ROOT, size_bytes=0))) == "EROFS"
    copy = await put(client, late, b"copy", b"")
    await raw.submit(ops.CloneChunks(frozen, copy, 0, 0, 1, len(LARGE), ROOT))
    assert await get(client, b"/copy") == LARGE


@case(
    (history.VolumeTrash._is_open, "self._scope.contains(lost.inode)", "True"),
    (history.HistoryRules._check, "scope.require(inode)", "pass"),
)
async def test_what_was_lost_elsewhere_stays_closed_when_its_directory_moves_in(rig: Rig):
    admin, raw = rig.client, await rig.raw()
    folder = await mkdir(admin, rig.theirs, b"folder")
    await put(admin, folder, b"private")
    await discard(admin, folder, b"private")
    [lost] = (await admin.cluster_call(ListLost(folder, ROOT))).lost
    assert await outcome(raw.ask(ListLost(folder, ROOT))) == "ENOENT"
    await admin.perform(ops.RemoveDirectory(rig.theirs, b"folder", ROOT, keep=ops.Keep.ALONE))
    await Restore(admin, ROOT).path(b"/theirs/folder", to=await rig.tree.place(b"/ours/folder"))
    assert (await raw.ask(ListLost(folder, ROOT))).lost == ()
    assert await outcome(raw.ask(ShowLost(folder, b"private", lost.id, ROOT))) == "ENOENT"
    assert (
        await outcome(raw.ask(BringBack(folder, b"private", lost.id, folder, b"a", ROOT)))
        == "ENOENT"
    )
    assert (await raw.ask(RestorePage(RestoreStep(folder), ROOT, since_ns=1))).names == 0


@case((history.VolumeTrash._is_open, "< self._first_id", "< 0"))
async def test_the_trash_from_before_the_volume_stays_closed(rig: Rig):
    await volumes.remove(rig, b"/theirs")
    await discard(rig.client, rig.theirs, b"secret")
    await volumes.create(rig, b"/theirs")
    raw = await rig.raw(rig.theirs)
    assert (await raw.ask(ListLost(rig.theirs, ROOT))).lost == ()


@case((Confinement._must_be_inside, "if not volume_rows", "if False and volume_rows"))
async def test_its_own_trash_can_be_read_and_restored_but_not_changed(rig: Rig):
    client, raw = await rig.honest(), await rig.raw()
    folder = await mkdir(client, rig.ours, b"folder")
    file = await put(client, folder, b"file", LARGE)
    await client.perform(ops.Unlink(folder, b"file", ROOT, keep=ops.Keep.WITH_DIRECTORY))
    await client.perform(ops.RemoveDirectory(rig.ours, b"folder", ROOT, keep=ops.Keep.ALONE))
    while not (trash.is_kept(rig.tables, file) and trash.is_kept(rig.tables, folder)):
        await rig.clock.sleep(0.5)
    [lost] = (await raw.ask(ListLost(folder, ROOT))).lost
    await raw.ask(ShowLost(folder, b"file", lost.id, ROOT))
    assert (await raw.ask(GetChunks(file, 0, 1))).chunks
    assert not await raw.own(file)
    assert await outcome(raw.submit(ops.SetAttributes(file, ROOT, size_bytes=1))) == "ENOENT"
    assert (
        await outcome(raw.ask(BringBack(folder, b"file", lost.id, rig.theirs, b"a", ROOT)))
        == "ENOENT"
    )
    assert await outcome(TrashCan(client, ROOT).empty(b"/")) == "EACCES"
    await Restore(client, ROOT).path(b"/folder")
    assert await get(client, b"/folder/file") == LARGE
    await TrashCan(rig.client, ROOT).empty(None)
    await rig.cluster.until_clean()
    assert not list(rig.tables.scan(SETTINGS, b"volume k", b"volume l"))


@case((Restores.commit, "if self._is_limited", "if False"))
async def test_restoring_and_overwriting_does_not_empty_the_trash(rig: Rig):
    client = await rig.honest(rig.theirs)
    await discard(rig.client, rig.theirs, b"secret")
    await Restore(client, ROOT).path(b"/secret")
    await put(client, rig.theirs, b"secret", bytes(len(LARGE)))
    found = await TrashCan(client, ROOT).versions(b"/secret")
    assert len(found) == 1
    await Restore(client, ROOT).path(
        b"/secret", found[0].lost.id, await Tree(client, ROOT).place(b"/again")
    )
    assert await get(client, b"/again") == LARGE


@case((restoring._restore_contents, "if command.leaves_version", "if False"))
async def test_contents_that_are_restored_in_place_stay_in_the_trash_too(rig: Rig):
    raw = await rig.raw(rig.theirs)
    await rig.clock.sleep(5)  # younger contents are not kept
    await raw.submit(ops.SetAttributes(rig.secret, ROOT, size_bytes=0))
    for _ in range(2):
        found = (await raw.ask(ListLost(rig.secret, ROOT, b""))).lost
        assert found
        place = rig.theirs, b"secret"
        await raw.ask(
            BringBack(rig.secret, b"", found[0].id, *place, ROOT, replaces=True, in_place=True)
        )
        assert await get(rig.client, b"/theirs/secret") == LARGE
        await put(rig.client, *place, b"overwritten")


@case(
    (versions._too_many, "if transaction.is_limited", "if False"),
    (losses._would_hide_records, "return transaction", "return False and transaction"),
    constants=((versions, "VERSIONS_MAX", 4),),
)
async def test_neither_a_flood_nor_a_hidden_name_displaces_what_the_trash_has(rig: Rig):
    raw, folder = await rig.raw(), await mkdir(rig.client, rig.ours, b"folder")
    for _ in range(2):
        await put(rig.client, folder, b"file")
        await discard(rig.client, folder, b"file")
    before = trash.of_name(rig.tables, folder, b"file")
    for _ in range(6):
        await raw.submit(ops.Create(folder, b"file", 0o644, True, ROOT))
        await raw.submit(ops.Unlink(folder, b"file", ROOT, keep=ops.Keep.ALONE, called_ns=1))
    after = trash.of_name(rig.tables, folder, b"file")
    assert (after[:2], len(after)) == (before, 4)
    await raw.submit(ops.Rename(rig.ours, b"folder", rig.ours, trash.HIDDEN, 0, ROOT))
    await raw.submit(ops.RemoveDirectory(rig.ours, trash.HIDDEN, ROOT))
    assert trash.leads_to(rig.tables, folder)


@case((losses._lost_ns, "if lost_ns and transaction.is_limited", "if False"))
async def test_a_removal_that_is_dated_in_the_future_counts_from_now(rig: Rig):
    raw = await rig.raw()
    await put(rig.client, rig.ours, b"file")
    removal = ops.Unlink(rig.ours, b"file", ROOT, keep=ops.Keep.ALONE, called_ns=2**61)
    await raw.submit(removal)
    [(_, lost)] = trash.of_name(rig.tables, rig.ours, b"file")
    assert abs(lost.lost_ns - rig.client.now_ns()) < 60 * 10**9


async def save(rig: Rig, name: bytes) -> None:
    """Replace a file of our volume, so that it becomes a version."""
    await put(rig.client, rig.ours, b"new")
    await rig.client.perform(
        ops.Rename(rig.ours, b"new", rig.ours, name, 0, ROOT, keep=ops.Keep.ALONE)
    )
    await rig.client.commit()


@case((losses._after_earlier, "latest_ns + 1", "0"))
async def test_backdated_removals_do_not_thin_out_a_young_version(rig: Rig):
    raw = await rig.raw()
    await save(rig, b"file")
    await save(rig, b"file")
    [(id, version)] = trash.of_name(rig.tables, rig.ours, b"file")
    for offset_ns in (1, -1):
        called_ns = version.lost_ns + offset_ns
        keep = ops.Keep.WITH_DIRECTORY
        await raw.submit(ops.Unlink(rig.ours, b"file", ROOT, keep=keep, called_ns=called_ns))
        await raw.submit(ops.Create(rig.ours, b"file", 0o644, True, ROOT))
    assert id in dict(trash.of_name(rig.tables, rig.ours, b"file"))


@case(
    (versions.thin_out, "if transaction.is_limited", "if False"),
    (restoring.restore_name, "twins | ", ""),
)
async def test_renames_do_not_thin_out_the_versions_of_other_files(rig: Rig):
    raw = await rig.raw()
    for name in (b"a", b"b", b"c") * 2:
        await save(rig, name)
    [(id, _)] = trash.of_name(rig.tables, rig.ours, b"b")
    await rig.clock.sleep(10)
    for name in (b"a", b"c"):
        await raw.submit(ops.Rename(rig.ours, name, rig.ours, b"b", 0, ROOT))
    found = dict(trash.of_name(rig.tables, rig.ours, b"b"))
    assert id in found
    brought = next(id for id, lost in found.items() if lost.origin)
    await raw.ask(BringBack(rig.ours, b"b", brought, rig.ours, b"back", ROOT))
    assert trash.of_name(rig.tables, rig.ours, b"a")


@case((restored_versions.clone_for_trash, "clone.data_version = 0", "pass"))
async def test_a_truncation_after_a_restore_leaves_the_version_alone(rig: Rig):
    raw = await rig.raw(rig.theirs)
    await rig.clock.sleep(5)  # younger contents are not kept
    truncation = ops.SetAttributes(rig.secret, ROOT, size_bytes=0)
    await raw.submit(truncation)
    [(id, _)] = trash.of_name(rig.tables, rig.secret, b"")
    await raw.ask(
        BringBack(rig.secret, b"", id, rig.theirs, b"secret", ROOT, replaces=True, in_place=True)
    )
    await raw.submit(truncation)
    found = trash.of_name(rig.tables, rig.secret, b"")
    assert [inode_record(rig.tables, lost.inode).extents for _, lost in found] == [1, 1]


@case(constants=((restored_versions, "CHUNKS_MAX", 0),))
async def test_a_file_that_is_too_large_to_leave_a_version_needs_the_cluster_key(rig: Rig):
    client = await rig.honest(rig.theirs)
    await discard(rig.client, rig.theirs, b"secret")
    assert await outcome(Restore(client, ROOT).path(b"/secret")) == "EPERM"
    await Restore(rig.client, ROOT).path(b"/theirs/secret")


@case((losses._record, "needed_ns > 0 and", "False and"))
async def test_a_directory_without_a_trash_does_not_swallow_that_of_another(rig: Rig):
    raw = await rig.raw()
    scratch = await mkdir(rig.client, rig.ours, b"scratch")
    await rig.client.cluster_call(SetKeep(directory=scratch, days=0, caller=ROOT))
    folder = await mkdir(rig.client, rig.ours, b"folder")
    await put(rig.client, folder, b"file")
    await discard(rig.client, folder, b"file")
    await raw.submit(ops.Rename(rig.ours, b"folder", scratch, b"folder", 0, ROOT))
    await raw.submit(ops.RemoveDirectory(scratch, b"folder", ROOT))
    assert trash.leads_to(rig.tables, folder)


@case(
    (trash.records.charged_to_volume, "volume=volume", "volume=0"),
    (trash_limits.TrashLimits._batch, "gained += 1", "pass"),
    logs="left the trash early|cannot add data",
    constants=((trash_limits, "NAMES_MAX", 6),),
)
async def test_a_mass_removal_displaces_only_itself(rig: Rig):
    raw = await rig.raw()
    await discard(rig.client, rig.theirs, b"secret")
    older = await put(rig.client, rig.ours, b"older")
    await raw.submit(ops.Unlink(rig.ours, b"older", Credentials(7, 7), keep=ops.Keep.ALONE))
    for name in (b"a", b"b", b"c"):
        chain = [rig.ours]
        for _ in range(3):
            chain.append(await mkdir(rig.client, chain[-1], name))
        await rig.client.commit()
        for parent in reversed(chain[:-1]):
            await raw.submit(ops.RemoveDirectory(parent, name, ROOT, keep=ops.Keep.ALONE))
    await rig.clock.sleep(5 * trash_limits.LOOK_S)
    # Two directories of "b" stay beyond the limit, since the name in them is within it.
    assert trash.count(rig.tables) == 6 + 2
    assert trash.leads_to(rig.tables, rig.secret)
    assert trash.leads_to(rig.tables, older)
    assert await outcome(raw.submit(ops.MakeDirectory(rig.ours, b"d", 0o755, ROOT))) == "EDQUOT"
    assert (await rig.client.cluster_call(FindLossesOf(7))).directories == (rig.ours,)
    assert all(isinstance(event, int) for event in TrashRecords(rig.tables).check())
