"""The rules against modified clients cost an unmodified one no change that it has answered."""

from dfs.client.rows.leases import Leases
from dfs.messages import operations as ops
from dfs.messages.common import ROOT
from dfs.messages.metadata import CloseSession
from dfs.messages.rows import GetRows, Wanted
from dfs.rules.namespace.records import key
from master.access.scope import Scope
from master.leases.gate import Gate
from master.tables import INODES, QUOTAS
from tests.support.sim_trash import ALICE
from tests.volumes.rig import LARGE, Rig, case, get, mkdir, outcome, put

DAMAGED = "cannot read its own state|heartbeat"


async def close(rig: Rig, folder: int) -> None:
    await rig.client.perform(ops.SetAttributes(folder, ROOT, mode=0o700))
    await rig.client.commit()


@case(
    (Leases._begin_turn, "rows.proofs.get(inode,", "{}.get(inode,"),
    (Scope._has_path, "self._is_owned(number)", "False"),
    masters=3,
    logs="cannot be confirmed",  # by a chunkserver that finds the new leader after the client
)
async def test_changes_below_a_newly_closed_directory_survive_a_failover(rig: Rig):
    closed = await mkdir(rig.client, rig.ours, b"closed")
    folder = await mkdir(rig.client, closed, b"folder")
    inode = await put(rig.client, folder, b"file", LARGE, 0o666)
    client = await rig.honest(user=ALICE)
    for name in (b"a", b"b"):
        await mkdir(client, folder, name)
    file = await client.open_file(inode, ALICE, write=True)
    await file.write(0, b"a")
    await close(rig, closed)
    await file.write(1, b"b")
    await mkdir(client, folder, b"unsynced")
    assert client.shared.sessions.commits.uncommitted
    await rig.fail_over()
    assert await outcome(client.commit()) == "ok"
    assert await outcome(file.sync()) == "ok"
    await file.close()
    assert await get(rig.client, b"/ours/closed/folder/file") == b"ab" + LARGE[2:]
    await rig.tree.find(b"/ours/closed/folder/unsynced")


@case()
async def test_a_proof_of_ownership_serves_one_session_and_one_inode(rig: Rig):
    async with rig.cluster.client("gone") as gone:
        folder = await mkdir(gone, rig.ours, b"folder")
        used, other = [await put(gone, folder, name, mode=0o666) for name in (b"used", b"other")]
    raw = await rig.raw(user=ALICE)
    proof = (await raw.ask(GetRows(raw.number, (Wanted(used, own=True),)))).proofs[used]
    await close(rig, folder)
    await raw.report()
    await raw.report(owned=[used], proofs={used: proof})
    assert not rig.leases.table.owner(used)
    for expected in ([used], []):
        rig.cluster.leadership().sessions.find(raw.number).confirmed = False  # as at a new leader
        await raw.report(owned=[used, other], proofs={used: proof, other: proof})
        assert [inode for inode in (used, other) if rig.leases.owns(raw.number, inode)] == expected
        await raw.ask(CloseSession(raw.number))
        await raw.open()


def spoil(rig: Rig, table: str, inode: int) -> bytes:
    """Make a row unreadable for the leader. Returns what it was."""
    row = rig.tables.get(table, key(inode))
    rig.tables.put(table, key(inode), b"\x63" + row[1:])
    return row


async def with_unsynced_directory(rig: Rig):
    client = await rig.honest()
    file = await put(client, rig.ours, b"file")
    await mkdir(client, rig.ours, b"first")
    await client.commit()
    await mkdir(client, rig.ours, b"unsynced")
    assert client.shared.sessions.commits.uncommitted
    return client, file


@case((Gate._refusal, "failure.detail != CRASHED", "False"), masters=3, logs=DAMAGED)
async def test_a_leader_that_cannot_read_a_row_leaves_the_commit_to_the_others(rig: Rig):
    client, _ = await with_unsynced_directory(rig)
    spoil(rig, QUOTAS, rig.ours)
    assert await outcome(client.commit()) == "ok"
    await rig.tree.find(b"/ours/unsynced")


@case(masters=3, logs=DAMAGED)
async def test_a_leader_that_cannot_read_a_row_leaves_the_report_to_the_others(rig: Rig):
    client, file = await with_unsynced_directory(rig)
    rig.leases.table.end(client.session)  # as a new leader
    spoil(rig, INODES, file)
    client.shared.leader.reset_introduction()
    assert await outcome(client.commit()) == "ok"
    await rig.tree.find(b"/ours/unsynced")


@case()
async def test_an_unreadable_row_of_the_last_master_does_not_spoil_a_report(rig: Rig):
    client, file = await with_unsynced_directory(rig)
    rig.leases.table.end(client.session)  # as a new leader
    row = spoil(rig, INODES, file)
    client.shared.leader.reset_introduction()
    assert await outcome(client.commit()) == "ok"
    rig.tables.put(INODES, key(file), row)
