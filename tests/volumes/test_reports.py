"""What administrators learn about volumes: usage, the audit trail, and fsck."""

import pytest

from dfs.admin import top, usage
from dfs.client.restore import Restore
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES, ROOT_INODE
from dfs.messages import operations as ops
from dfs.messages.audit import AuditSettings
from dfs.messages.chunks import WriteChunk
from dfs.messages.common import ROOT
from dfs.messages.usage import GetUsage, SpaceSample
from dfs.messages.volumes import SetVolume, VolumeStep
from dfs.rules.chunk.checksums import piece_checksums
from dfs.rules.namespace.records import key
from master.check.state import check_state
from master.scanning.findings import Found
from master.state.activity import audit
from master.state.chunks import space_samples
from master.state.volumes import credentials, reservations, volume_rows
from master.tables import SETTINGS
from tests.master.state.machine_driver import Driver
from tests.support.sim_snapshots import take
from tests.support.sim_trash import ALICE
from tests.volumes.rig import Rig, case, discard, outcome, put

BLOCKS = bytes(range(256)) * (BLOCK_BYTES // 256) * 8


@case()
async def test_usage_counts_what_only_history_holds_once(rig: Rig):
    admin = rig.client
    for name in (b"changed", b"removed"):
        await put(admin, rig.ours, name, BLOCKS, caller=ALICE)
    old_ns = admin.now_ns() - 40 * usage.DAY_NS
    await admin.perform(ops.SetAttributes(rig.secret, ROOT, mtime_ns=old_ns))
    await take(admin, b"one")
    await take(admin, b"two")
    await put(admin, rig.ours, b"changed", b"one block")
    await put(admin, rig.ours, b"later", BLOCKS)
    for name in (b"removed", b"later"):
        await discard(admin, rig.ours, name)
    count = (await usage.fresh(admin, lambda _: None)).count
    ours, theirs, outside = count.volumes
    assert (ours.name, ours.files, ours.size_bytes) == (b"/ours", 2, len(BLOCKS))
    assert (ours.trash_bytes, ours.snapshot_bytes) == (2 * len(BLOCKS), BLOCK_BYTES)
    assert (theirs.trash_bytes, theirs.snapshot_bytes, outside.files) == (0, 0, 1)
    assert [(one.key, one.files) for one in count.owners] == [(ALICE.uid, 1), (0, 4)]
    assert list(map(usage.age_label, count.ages)) == ["up to 1 day", "30 to 90 days"]
    assert list(map(usage.class_label, count.classes)) == ["standard"]
    await rig.clock.sleep(1)
    assert len(space_samples.listed(rig.tables)) == 1


@case()
async def test_a_credential_of_a_volume_gets_no_usage(rig: Rig):
    client = await rig.honest()
    request = GetUsage(0, disks_since_ns=0)
    assert await outcome(rig.client.cluster_call(request)) == "ok"
    with pytest.raises(Failure, match="credential"):
        await client.cluster_call(request)


def test_the_forecast_follows_the_last_two_weeks():
    samples = [SpaceSample(day * usage.DAY_NS, 1000, max(0, day - 10) * 10) for day in range(31)]
    assert usage.forecast(samples) == (10, 80)
    assert usage.outlook(samples).endswith("full in 80 days.")
    assert usage.forecast(samples[:9]) == (0, None)
    assert usage.forecast(samples[:1]) is None


def test_samples_are_bounded_and_those_of_a_wrong_clock_go(monkeypatch):
    monkeypatch.setattr(space_samples, "SAMPLES_MAX", 3)
    state = Driver()
    state.batch(*(SpaceSample(at_ns, 1, 1) for at_ns in (1, 99, 2, 3, 4)))
    assert [one.at_ns for one in space_samples.listed(state.tables)] == [2, 3, 4]


@case()
async def test_the_audit_trail_names_the_credential(rig: Rig):
    client = await rig.honest()
    await rig.client.cluster_call(AuditSettings(is_on=True))
    await put(client, rig.ours, b"file")
    await discard(client, rig.ours, b"file")
    await Restore(client, ROOT).path(b"/file")
    lines = [one for one in audit.lines_after(rig.tables, 0, 99, 1 << 20) if b"/ours/file" in one]
    assert all(b"credential tenant-1" in line for line in lines)
    assert b"create" in lines[0]
    assert b"restore" in lines[-1]


@case()
async def test_fsck_reports_understated_blocks_but_no_holes(rig: Rig):
    client, raw = await rig.honest(), await rig.raw()
    sparse = await client.open_file(await put(client, rig.ours, b"sparse"), ROOT, write=True)
    await sparse.write(len(BLOCKS), b"end")
    await sparse.sync()
    await sparse.close()
    file = await put(client, rig.ours, b"file", BLOCKS)
    await raw.submit(ops.CommitWrite(file, 0, ROOT, blocks=(0, 0, 8)))
    found = (await rig.cluster.fsck(rig.client)).findings
    assert [(one.kind, one.path) for one in found] == [("uncounted-blocks", b"/ours/file")]


def test_fsck_reports_a_link_across_the_border():
    state = Driver()
    volume = state.directory(b"volume")
    state.perform(ops.MakeLink(state.file(b"inside", volume), ROOT_INODE, b"outside", ROOT))
    state.done(ops.SetQuota(volume, 0, 0, 0, ROOT))
    state.done(ops.InheritQuota(volume, 0, 99))
    state.batch(SetVolume(volume, VolumeStep.BEGIN), SetVolume(volume, VolumeStep.FINISH))
    found = [(one.kind, one.name) for one in check_state(state.tables) if isinstance(one, Found)]
    assert found == [("volume-border", (ROOT_INODE, b"outside"))]


@case()
async def test_a_deep_fsck_reports_replicas_that_a_client_has_made_differ(rig: Rig):
    client = await rig.honest(rig.theirs)
    [chunk] = (await client.chunk_map(rig.secret, 0, 1)).chunks
    sums = piece_checksums(b"junk", 0)
    write = WriteChunk(
        chunk.handle, chunk.version, chunk.generation, 0, sums, (), session=7, token=chunk.token
    )
    await client.shared.pool.call(chunk.replicas[1].address, write, [b"junk"], timeout_s=5)
    found = (await rig.cluster.fsck(rig.client, deep=True)).findings
    assert [(one.kind, one.path) for one in found] == [("differing-replica", b"/theirs/secret")]


@case(logs="fsck|check")
async def test_fsck_finds_and_drops_bad_records_of_credentials_and_volumes(rig: Rig):
    client = await rig.honest()
    await put(client, rig.ours, b"file", BLOCKS)
    own_session = rig.tables.get(SETTINGS, credentials.BY_SESSION + key(client.session))
    own_record = rig.tables.get(SETTINGS, credentials.BY_NAME + b"tenant-1")
    bad = {
        credentials.BY_NAME + b"broken": b"\x01junk",
        credentials.BY_NAME + b"misnamed": own_record,
        credentials.BY_SESSION + key(99): own_session,
        reservations.PREFIX + key(99) + b"i": b"\x63",
        volume_rows.VOLUMES + key(1): b"\x01junk",
        volume_rows.KEPT + key(99): b"\x01",
    }
    for at, value in bad.items():
        rig.tables.put(SETTINGS, at, value)
    kinds = sorted(one.kind for one in (await rig.cluster.fsck(rig.client)).findings)
    assert kinds == ["credential-record"] * 2 + ["unreadable-record"] * 4
    for found in [one for one in check_state(rig.tables) if isinstance(one, Found)]:
        await rig.leases.propose(found.remedy)
    assert not (await rig.cluster.fsck(rig.client)).findings
    await put(client, rig.ours, b"later", BLOCKS)


@case()
async def test_top_names_a_volume_that_appears_while_it_runs(rig: Rig):
    paths = {rig.ours: "/ours"}
    await rig.honest(rig.theirs)
    await top.name_new_volumes(rig, await top.take_sample(rig.client), paths)
    assert paths[rig.theirs] == "/theirs"
