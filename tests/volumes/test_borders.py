"""Nothing outside of a volume exists for its credentials."""

from dfs.admin import quota_trees, volumes
from dfs.client.restore import Restore
from dfs.layout import ROOT_INODE
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.messages.locks import ChangeLocks, FileLocks, Lock, LockKind
from dfs.messages.metadata import GetChunks, MoveAway, OpenInode, ReportAccess, TakeInodes
from dfs.messages.rows import Recall, Recalled, Wanted
from dfs.rules.namespace.queries import inode_record
from dfs.rules.namespace.snapshot_inodes import listing_of
from master.access import rows, service
from master.access.changes import ChangeRules
from master.access.holdings import HoldingRules
from master.leases.leases import Leases
from master.state.quotas import quota_rules
from master.state.trash import restoring
from master.state.volumes import volume_borders
from tests.volumes.rig import LARGE, Rig, case, discard, get, mkdir, outcome, put

ENDED = "is in error|it is ended"
LOCK = Lock(LockKind.WHOLE, 1, True)


@case()
async def test_a_client_sees_its_volume_as_the_root(rig: Rig):
    inner = await mkdir(rig.client, rig.ours, b"inner")
    await quota_trees.set_quota(rig, b"/ours/inner", 1 << 30, None)
    client = await rig.honest()
    await put(client, inner, b"file", LARGE)
    await mkdir(client, rig.ours, b"a")
    await client.perform(
        ops.Rename(rig.ours, b"a", await mkdir(client, rig.ours, b"b"), b"a", 0, ROOT)
    )
    assert await get(client, b"/../../b/a/../../inner/file") == LARGE
    assert await get(rig.client, b"/ours/inner/file") == LARGE
    assert (await client.stat_fs()).inodes_used == 5


@case(
    (rows.VolumeRows.get, "Inode.quota_of(value) != volume and", "False and"),
    (service._with_data, "scope.require_data(request.message.inode)", "pass"),
    (ChangeRules._check_inodes, "scope.require(inode)", "pass"),
    (ChangeRules.move_away, "chunk is not None and", "False and"),
    (HoldingRules.change_locks, "scope.require_data(inode)", "pass"),
)
async def test_foreign_inodes_do_not_exist_and_are_not_recalled(rig: Rig):
    raw = await rig.raw()
    mine = await put(rig.client, rig.ours, b"mine", b"")
    [chunk] = (await rig.client.chunk_map(rig.secret, 0, 1)).chunks
    assert rig.leases.owns(rig.client.session, rig.secret)
    for inode in (ROOT_INODE, rig.theirs, rig.secret, listing_of(rig.theirs)):
        for along in (False, True):
            assert not await raw.rows(
                Wanted(inode, (b"..",), 9, own=True, along=along, location=True)
            )
    assert list(await raw.rows(Wanted(rig.ours, (b"..",)))) == [rig.ours]
    for message in (
        GetChunks(rig.secret, 0, 1),
        OpenInode(raw.number, rig.secret),
        ChangeLocks(raw.number, rig.secret, 2, wanted=LOCK),
        MoveAway(chunk.handle, (1,)),
    ):
        assert await outcome(raw.ask(message)) == "ENOENT", message
    for operation in (
        ops.Create(rig.theirs, b"secret", 0, False, ROOT),
        ops.SetAttributes(rig.secret, ROOT, size_bytes=0),
        ops.Rename(rig.ours, b"mine", rig.theirs, b"secret", 0, ROOT),
        ops.MakeLink(rig.secret, rig.ours, b"link", ROOT),
        ops.CloneChunks(rig.secret, mine, 0, 0, 1, len(LARGE), ROOT),
        ops.DropReplicas(rig.secret, 0, chunk.handle, chunk.version, (1,)),
        ops.TakeRoom(rig.theirs, 1, 1),
    ):
        assert await outcome(raw.submit(operation)) == "ENOENT", operation
    assert rig.leases.owns(rig.client.session, rig.secret)


@case(
    (
        service.VolumeAccess._registered,
        "await self._holdings.filter_report(scope, request)",
        "[]",
    ),
    (service.VolumeAccess._report_access, " and inode in inside", ""),
    (Leases._note_opens, "connection.credential is not None", "False"),
)
async def test_reports_claim_nothing_foreign(rig: Rig):
    async with rig.cluster.client("gone") as gone:
        unleased = await put(gone, rig.theirs, b"unleased")
    raw = await rig.raw()
    uncommitted = (await raw.ask(TakeInodes(raw.number, 1))).first
    locks = (FileLocks(unleased, True, (LOCK,)),)
    await raw.report([unleased, uncommitted, uncommitted + 1], opens=(unleased,), locks=locks)
    assert list(rig.leases.table.held_by(raw.number)) == [uncommitted]
    raw.answers[Recall] = Recalled(opens=(unleased,))
    assert await raw.own(rig.ours)
    await mkdir(rig.client, rig.ours, b"recalls")
    assert not rig.cluster.leadership().sessions.is_open(unleased)
    assert not rig.cluster.leadership().lock_table.files
    before = inode_record(rig.tables, unleased)
    await raw.ask(ReportAccess(raw.number, (unleased, before.atime_ns + 1, before.ctime_ns)))
    assert inode_record(rig.tables, unleased) == before


@case((HoldingRules.overrule, "if not liars or", "if True or"), masters=3, logs=ENDED)
async def test_a_false_report_to_a_new_leader_does_not_end_the_true_owner(rig: Rig):
    raw = await rig.raw(read_only=True)
    writer = await rig.honest()
    file = await put(writer, rig.ours, b"file")
    await mkdir(writer, rig.ours, b"takes ownership")
    session = writer.session
    rig.cluster.world.isolate("tenant-2")
    uncommitted = await mkdir(writer, rig.ours, b"uncommitted")
    await rig.fail_over()
    await raw.dial()
    await raw.report(cached=[file])
    rig.cluster.world.heal()
    assert await outcome(writer.commit()) == "ok"
    assert writer.session == session
    assert (await rig.tree.find(b"/ours/uncommitted")).inode == uncommitted
    assert await outcome(raw.report()) == "NO_SESSION"


@case(
    (volumes.prepare, "raise _refusal(crossing)", "pass"),
    (restoring.restore_name, " and is_same_volume", ""),
    (
        quota_rules.set_quota,
        "volume_rows.must_not_be_volume(transaction.tables, operation.inode)",
        "pass",
    ),
)
async def test_no_hard_link_crosses_the_border(rig: Rig):
    admin = rig.client
    old = await mkdir(admin, ROOT_INODE, b"old")
    file = await put(admin, old, b"file")
    await admin.perform(ops.MakeLink(file, await mkdir(admin, old, b"sub"), b"inside", ROOT))
    await admin.perform(ops.MakeLink(file, ROOT_INODE, b"outside", ROOT))
    assert await outcome(volumes.create(rig, b"/old")) == "EXDEV"
    assert await outcome(rig.raw(old)) == "CONFIG"
    await discard(admin, ROOT_INODE, b"outside")
    assert await volumes.create(rig, b"/old") == old
    await rig.raw(old)
    assert await outcome(Restore(admin, ROOT).path(b"/outside")) == "EXDEV"
    assert await outcome(quota_trees.remove_quota(rig, b"/old")) == "CONFIG"
    assert await outcome(volumes.remove(rig, b"/old")) == "CONFIG"
    await volumes.remove(rig, b"/theirs")
    await quota_trees.remove_quota(rig, b"/theirs")
    assert [one.path for one in await volumes.listed(admin)] == [b"/old", b"/ours"]


@case((volume_borders.check_clone, "if volume and", "if False and"))
async def test_an_administrator_copies_into_a_volume_and_clones_out_of_it(rig: Rig):
    for directory, expected in ((rig.ours, "ENOTSUP"), (rig.theirs, "ok"), (ROOT_INODE, "ok")):
        target = await put(rig.client, directory, b"copy", b"")
        clone = ops.CloneChunks(rig.secret, target, 0, 0, 1, len(LARGE), ROOT)
        assert await outcome(rig.client.perform(clone)) == expected
