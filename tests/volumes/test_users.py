"""Read-only credentials, root squash, and credentials of one user."""

from msgspec.structs import replace

from dfs.client import classes, snapshots
from dfs.client.rights import ClientRights
from dfs.client.tree import Tree
from dfs.messages import operations as ops
from dfs.messages.common import ROOT, Credentials
from dfs.messages.locks import ChangeLocks, Lock, LockKind
from dfs.messages.metadata import CloseSession, GetChunks, ReportAccess, TakeChunks, TakeInodes
from dfs.messages.rows import Wanted
from dfs.messages.trash import RestorePage, RestoreStep
from dfs.rules.chunk.checksums import checksum
from dfs.rules.namespace import rights
from dfs.rules.namespace.queries import inode_record
from dfs.rules.namespace.snapshot_inodes import in_slot, listing_of, slot_of
from fuse.handlers.own_keys import OwnKeys, _Protection
from master.access import rows, service
from master.access.changes import ChangeRules
from master.access.holdings import HoldingRules
from master.access.scope import Scope
from master.state.volumes.confinement import Confinement
from tests.support.sim_packs import Packs
from tests.support.sim_snapshots import take
from tests.support.sim_trash import ALICE, BOB
from tests.volumes.rig import LARGE, Rig, case, discard, get, mkdir, outcome, put

ENDED = "is in error|it is ended"


@case((ClientRights.checked, "self.mapped(operation)", "operation"))
async def test_a_client_maps_its_callers_before_it_answers(rig: Rig):
    for limits, caller, uid in (
        ({"root_squash": True}, ROOT, rights.NOBODY),
        ({"root_squash": True}, BOB, BOB.uid),
        ({"user": ALICE}, BOB, ALICE.uid),
    ):
        client = await rig.honest(**limits)
        for data in (b"small", b"answered here", LARGE):
            name = b"%d-%d" % (uid, len(data))
            assert await outcome(put(client, rig.ours, name, data, 0o444, caller)) == "ok"
            assert (await rig.tree.find(b"/ours/" + name)).uid == uid
            assert await get(rig.client, b"/ours/" + name) == data


@case((ChangeRules._check_content, "scope.check_caller(caller)", "pass"), logs=ENDED)
async def test_a_false_caller_ends_the_session(rig: Rig):
    raw = await rig.raw(root_squash=True)
    for caller in (
        ROOT,
        Credentials(5, 0),
        Credentials(5, 5, (0,)),
        replace(BOB, actor=7),
        replace(BOB, origin=(7, "")),
    ):
        assert await outcome(raw.submit(ops.MakeDirectory(rig.ours, b"a", 0, caller))) == "EPERM"
    file = await put(rig.client, rig.ours, b"file", caller=BOB)
    await raw.open()
    assert await raw.own(file)
    assert await outcome(raw.done(ops.SetAttributes(file, ROOT, mode=0))) == "NO_SESSION"
    assert inode_record(rig.tables, file).mode & 0o777 == 0o644


@case((ChangeRules._checked_answered, "not earliest_ns <= sent.at_ns <= latest_ns", "False"))
async def test_a_change_with_a_wrong_time_is_kept_and_gets_the_masters_time(rig: Rig):
    """An honest client has such a time after the masters' clocks were set."""
    raw = await rig.raw(root_squash=True)
    file = await put(rig.client, rig.ours, b"file", caller=BOB)
    made_ns = inode_record(rig.tables, file).ctime_ns
    assert await raw.own(file)
    for mode, at_ns in ((0o600, 1), (0o640, 2**62)):
        change = ops.SetAttributes(file, BOB, mode=mode)
        assert await outcome(raw.done(change, at_ns=at_ns)) == "ok"
        row = inode_record(rig.tables, file)
        assert row.mode & 0o777 == mode
        assert made_ns <= row.ctime_ns < made_ns + 60 * 10**9


@case((ChangeRules._check_content, "rights.check_operation(scope.credential, operation)", "pass"))
async def test_root_of_a_volume_changes_no_limits_and_no_records_of_gateways(rig: Rig):
    raw = await rig.raw()
    for operation in (
        ops.SetXattr(rig.ours, b"trusted.s3", b"{}", 0, ROOT),
        ops.RemoveXattr(rig.ours, b"trusted.dfs.volume", ROOT),
        ops.SetQuota(rig.ours, 0, 0, 0, ROOT),
        ops.InheritQuota(rig.ours, 0, 9),
        ops.SetBirthTimes(rig.ours, ((rig.ours, 0),)),
        ops.SetClass(rig.ours, 0, ROOT),
        ops.ChargeDirectory(rig.ours, -1),
    ):
        assert await outcome(raw.submit(operation)) == "EPERM"
    await raw.submit(ops.SetXattr(rig.ours, b"trusted.overlay.opaque", b"y", 0, ROOT))


@case((ChangeRules._check_inodes, "_check_class(scope, operation)", "pass"))
async def test_only_an_empty_file_gets_a_class_and_only_a_key_of_its_volume(rig: Rig):
    packs = Packs(rig.cluster, rig.client, {})
    packs.put_key("key")
    keyed, plain = await packs.create("keyed", key="key"), await packs.create("plain")
    files = {name: await put(rig.client, rig.ours, name, b"") for name in (b"a", b"b", b"new")}
    a, b, new, full = *files.values(), await put(rig.client, rig.ours, b"full", b"data")
    for inode, one in ((a, keyed), (b, plain), (rig.secret, keyed)):
        await classes.set_class(rig.client, inode, one.number, ROOT)
    raw = await rig.raw()
    for inode, one, like, expected in (
        (new, plain, b, "EPERM"),
        (new, keyed, b, "EPERM"),
        (new, keyed, rig.secret, "ENOENT"),
        (full, keyed, a, "EPERM"),
        (rig.ours, keyed, a, "EPERM"),
        (new, keyed, a, "ok"),
    ):
        change = ops.SetClass(inode, one.number, ROOT, like=like)
        assert await outcome(raw.submit(change)) == expected


@case(
    (rights.check_writable, "if credential.read_only", "if False"),
    (rights.may_write, "if credential.read_only", "if False"),
)
async def test_a_read_only_credential_only_reads_and_reports_use(rig: Rig):
    raw, file = await rig.raw(rig.theirs, read_only=True), rig.secret
    assert not await raw.own(file)
    await raw.report(owned=[file])
    assert not rig.leases.table.owner(file)
    assert await outcome(raw.submit(ops.Unlink(rig.theirs, b"secret", ROOT))) == "EROFS"
    for message in (
        TakeInodes(raw.number, 1),
        TakeChunks(raw.number, 1),
        RestorePage(RestoreStep(rig.theirs), ROOT, since_ns=1),
        ChangeLocks(raw.number, file, 2, held=(Lock(LockKind.RANGE, 1, True),)),
    ):
        assert await outcome(raw.ask(message)) == "EROFS"
    row = inode_record(rig.tables, file)
    await raw.ask(ReportAccess(raw.number, (file, row.atime_ns + 1, row.ctime_ns)))
    assert inode_record(rig.tables, file).atime_ns == row.atime_ns + 1
    client = await rig.honest(rig.theirs, read_only=True)
    assert await get(client, b"/secret") == LARGE
    await client.locking.take(file, Lock(LockKind.RANGE, 1, False), waits=False)
    assert (
        await outcome(client.locking.take(file, Lock(LockKind.RANGE, 1, True), waits=False))
        == "EROFS"
    )
    assert await outcome(client.open_file(file, ROOT, write=True)) == "EROFS"
    assert await outcome(put(client, rig.theirs, b"new")) == "EROFS"


@case(
    (Scope.require_data, "if not self", "if False and self"),
    (rows._without_secrets, "rows if may_read else", "rows if True else"),
    (rows._is_shown, "return may_read", "return True"),
    (rows._for_user, "neighbours=False, ", ""),
    (Confinement._must_write, "if not rights", "if False and rights"),
)
async def test_the_leader_checks_what_a_kernel_would(rig: Rig):
    admin = rig.client
    folder = await mkdir(admin, rig.ours, b"unlisted", 0o711)
    small = await put(admin, folder, b"small", b"private", 0o640)
    large = await put(admin, folder, b"large", LARGE, 0o640)
    public = await put(admin, folder, b"public", b"public")
    await admin.perform(ops.SetXattr(large, b"user.note", b"private", 0, ROOT))
    for limits in ({"user": ALICE}, {"root_squash": True}):
        raw = await rig.raw(**limits)
        assert await outcome(raw.rows(Wanted(small, contents=True))) == "EACCES"
        assert list(
            await raw.rows(Wanted(public, contents=True), Wanted(small, contents=True))
        ) == [public]
        assert await outcome(raw.rows(Wanted(folder, listing=9))) == "EACCES"
        found = await raw.rows(Wanted(folder, (b"large",), neighbours=True, location=True))
        assert sorted(found) == sorted((folder, large))
        assert (found[large].location, found[large].xattrs) == (None, ())
        assert await outcome(raw.ask(GetChunks(large, 0, 1))) == "EACCES"
        assert not await raw.own(public)
        mine = await put(admin, rig.ours, b"mine", b"", caller=ALICE)
        for operation in (
            ops.SetContents(public, b"x", 1, checksum(b"x"), ALICE),
            ops.SetAttributes(public, ALICE, size_bytes=0, through_handle=True),
            ops.CommitWrite(public, 9, ALICE),
            ops.AllocateChunks(large, 0, 1),
            ops.CloneChunks(large, mine, 0, 0, 1, len(LARGE), ALICE),
        ):
            assert await outcome(raw.submit(operation)) == "EACCES", operation


@case(
    (Scope.require, "self.limits_users and", "False and"),
    (HoldingRules._may_own, "scope.reaches(inode)", "True"),
)
async def test_a_guessed_number_does_not_bypass_a_closed_directory(rig: Rig):
    async with rig.cluster.client("gone") as gone:
        folder = await mkdir(gone, await mkdir(gone, rig.ours, b"closed", 0o700), b"open")
        file = await put(gone, folder, b"file", LARGE, 0o666)
    slot = slot_of((await take(rig.client, b"one")).root)
    raw = await rig.raw(user=ALICE)
    for inode in (folder, file, in_slot(slot, folder), in_slot(slot, file), listing_of(folder)):
        assert await outcome(raw.rows(Wanted(inode))) == "EACCES"
    assert await outcome(raw.submit(ops.Unlink(folder, b"file", ALICE))) == "EACCES"
    await raw.report(owned=[file])
    assert not rig.leases.table.owner(file)
    await rig.client.perform(ops.MakeLink(file, rig.ours, b"link", ROOT))
    await rig.client.commit()
    assert await raw.own(file)


@case((service.VolumeAccess._registered, "and scope.limits_users", "and False"), masters=3)
async def test_a_user_reads_the_files_of_others_in_snapshots_across_a_failover(rig: Rig):
    await put(rig.client, rig.ours, b"file", b"old")
    await take(rig.client, b"one")
    client = await rig.honest(user=ALICE)
    await Tree(client, ALICE).find(b"/.snapshots/one/file")
    await rig.fail_over()
    await rig.clock.sleep(4)
    assert await outcome(get(client, b"/.snapshots/one/file")) == "ok"
    await snapshots.set_access(rig.client, root_only=True)
    other = await rig.honest(user=ALICE)
    assert await outcome(get(other, b"/.snapshots/one/file")) == "EACCES"


@case((Scope._states, "[inode, now] if", "[inode] if"))
async def test_the_leader_closes_the_past_of_what_has_been_closed(rig: Rig):
    folder = await mkdir(rig.client, rig.ours, b"letters")
    file = await put(rig.client, rig.ours, b"salaries", b"secret")
    slot = slot_of((await take(rig.client, b"one")).root)
    for inode in (folder, file):
        await rig.client.perform(ops.SetAttributes(inode, ROOT, mode=0o700))
    await rig.client.commit()
    raw = await rig.raw(user=ALICE)
    await raw.rows(Wanted(in_slot(slot, rig.ours), (b"salaries",)))
    for wanted in (
        Wanted(in_slot(slot, file), contents=True),
        Wanted(in_slot(slot, folder), listing=9),
    ):
        assert await outcome(raw.rows(wanted)) == "EACCES"


@case()
async def test_a_writer_who_loses_the_permission_keeps_the_session_and_earlier_writes(rig: Rig):
    client = await rig.honest(rig.theirs, user=ALICE)
    file = await client.open_file(rig.secret, ALICE, write=True)
    await file.write(0, b"accepted")
    await rig.client.perform(ops.SetAttributes(rig.secret, ROOT, mode=0o644))
    assert await outcome(file.write(0, b"refused")) == "EACCES"
    await file.sync()
    await file.close()
    assert await get(client, b"/secret") == b"accepted" + LARGE[8:]
    await discard(client, rig.theirs, b"secret")


@case((OwnKeys._encrypt, " or failure.detail == INSUFFICIENT", ""))
async def test_a_save_that_cannot_keep_the_key_of_a_file_fails(rig: Rig):
    client = await rig.honest()
    new = await client.attributes(await put(client, rig.ours, b"new"))
    assert await outcome(OwnKeys(client)._encrypt(new, _Protection(1 << 16), ROOT)) == "EPERM"


@case((HoldingRules.filter_report, "inode in disowned or ", ""), masters=3)
async def test_ownership_that_a_new_leader_does_not_accept_is_recalled(rig: Rig):
    folder = await mkdir(rig.client, rig.ours, b"folder")
    inode = await put(rig.client, folder, b"file", mode=0o666)
    client = await rig.honest(user=ALICE)
    file = await client.open_file(inode, ALICE, write=True)
    await file.write(0, b"a")
    await file.sync()
    await rig.client.perform(ops.SetAttributes(folder, ROOT, mode=0o700))
    await rig.client.commit()
    session = client.session
    client.shared.leases.proofs = dict  # as in release 0.12.0
    await rig.fail_over()
    await rig.clock.sleep(4)
    assert await outcome(file.write(0, b"b")) == "EACCES"
    await file.close()
    assert client.session == session


@case(
    (HoldingRules._may_cache, "if inode not in", "if True or inode not in"), logs=ENDED + "|chunk"
)
async def test_a_reader_cannot_end_the_recovery_of_a_dead_writers_size(rig: Rig):
    writer, reader = await rig.raw(rig.theirs), await rig.raw(rig.theirs, read_only=True)
    assert await writer.own(rig.secret)
    await writer.done(ops.CommitWrite(rig.secret, len(LARGE), ROOT, open_ended=True))
    for server in (1, 2, 3):
        await rig.cluster.stop(f"chunkserver-{server}")
    await writer.ask(CloseSession(writer.number))
    await reader.report(cached=[rig.secret])
    assert rig.secret in rig.leases.size_recovery
