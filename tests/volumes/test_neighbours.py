"""One tenant cannot hold up the others, or displace their history."""

import trio

from dfs.admin import volumes
from dfs.client.restore import Restore
from dfs.client.trash import TrashCan
from dfs.config import ChunkserverLimits
from dfs.messages import operations as ops
from dfs.messages.cluster import GetClusterStatus
from dfs.messages.common import ROOT
from dfs.messages.locks import ChangeLocks, Lock, LockKind
from dfs.messages.metadata import MoveAway, OpenSession, RegisterOpens, TakeChunks
from dfs.messages.rows import Recall, Wanted
from dfs.messages.snapshots import HandOver
from dfs.rules.levels import OURS
from master.access import holdings, service, space, stalls
from master.access.changes import ChangeRules
from master.access.holdings import HoldingRules
from master.history import trash_limits
from master.history.snapshots import taking
from master.state import (
    queries,
    trash,
)
from master.state.commands import ChangeReplicas, ReplicaChange
from tests.simulation.cluster import Knobs
from tests.support.raw_session import RawSession
from tests.support.sim_snapshots import take
from tests.volumes.rig import LARGE, Rig, case, discard, outcome, put

ENDED = "is ended"
SOON = ((stalls, "STALL_S", 12.0), (taking, "STALL_S", 12.0))
NO_GRACE = ((space, "GRACE_S", 2.0),)


@case((stalls.Stalls.look, "debt.owed_s >= STALL_S", "False"), logs=ENDED, constants=SOON)
async def test_a_session_that_ignores_recalls_is_ended_despite_heartbeats(rig: Rig):
    raw = await rig.raw()
    assert await raw.own(rig.ours)
    del raw.answers[Recall]
    with rig.clock.move_on_after(20):
        await rig.client.attributes(rig.ours)
    assert await outcome(raw.report()) == "NO_SESSION"


@case((stalls.Stalls.look, " and self.can_write()", ""), constants=SOON, logs="chunkserver")
async def test_it_is_not_ended_while_chunkservers_take_no_writes(rig: Rig):
    raw = await rig.raw()
    assert await raw.own(rig.ours)
    del raw.answers[Recall]
    for server in (1, 2):
        await rig.cluster.stop(f"chunkserver-{server}")
    with rig.clock.move_on_after(16):
        await rig.client.attributes(rig.ours)
    assert await outcome(raw.report()) == "ok"


@case(
    (taking.Taking._outwait, "if not left or", "if True or"),
    (service.VolumeAccess._register, "message.introduces and is_new", "False"),
    logs=ENDED,
    constants=SOON,
)
async def test_a_tenant_cannot_prevent_a_snapshot(rig: Rig):
    raw = await rig.raw()
    assert await outcome(raw.ask(OpenSession("claims release 0.1"))) == "CONFIG"

    async def open_stalling_sessions() -> None:
        await rig.clock.sleep(20.5)  # until the first one has proved to be slow
        assert await outcome(rig.raw(rig.theirs)) == "ok"
        number = (await raw.ask(OpenSession("next", OURS))).session
        report = RegisterOpens(number, (), 1, release=OURS)
        assert await outcome(raw.ask_once(report)) == "OVERLOADED"

    del raw.answers[HandOver]
    async with trio.open_nursery() as nursery:
        nursery.start_soon(open_stalling_sessions)
        taken = await outcome(take(rig.client, b"one"))
        assert taken == "ok"


@case((stalls.Stalls.look, "self._end_unconfirmed()", "pass"), logs=ENDED, constants=SOON)
async def test_a_session_that_never_confirms_its_open_files_is_ended(rig: Rig):
    raw = RawSession(rig.cluster, (await rig.raw()).name, rig.nursery)
    await raw.open()
    await rig.cluster.stop("master-1")
    rig.cluster.world.restart("master-1")
    await rig.clock.sleep(0.01)  # until it listens
    await raw.dial()
    for _ in range(15):
        last = await outcome(raw.report())
        await rig.clock.sleep(1)
    assert last == "NO_SESSION"


@case(
    (HoldingRules.has_lease_space, "return self", "return True or self"),
    (HoldingRules._count_locks, "more <= 0", "True"),
    knobs=Knobs(max_leases=20),
    constants=((holdings, "LOCKS_MAX", 4),),
)
async def test_leases_and_locks_are_bounded(rig: Rig):
    raw = await rig.raw()
    made = [
        (await raw.submit(ops.MakeDirectory(rig.ours, b"%d" % n, 0o755, ROOT))).inode
        for n in range(22)
    ]
    assert sum([(await raw.rows(Wanted(inode)))[inode].leased for inode in made]) == 10
    assert sum([await raw.own(inode) for inode in made]) == 20
    assert await outcome(raw.rows(Wanted(made[-1], waits=True))) == "OVERLOADED"
    lock = Lock(LockKind.WHOLE, 1, True)
    found = [
        await outcome(raw.ask(ChangeLocks(raw.number, inode, 2, wanted=lock))) for inode in made[:5]
    ]
    assert found == [*["ok"] * 4, "ENOLCK"]
    await raw.ask(ChangeLocks(raw.number, made[0], 4, keeps=False))
    await rig.clock.sleep(2 * holdings.RECOUNT_S)
    await raw.ask(ChangeLocks(raw.number, made[4], 2, wanted=lock))


@case(
    (space.SpaceGuard._excess, "< retained.total_bytes", "< 0"),
    (space.SpaceGuard.check_chunks, "self.is_stopped(volume)", "False"),
    (ChangeRules._checked_answered, "if is_stopped and", "if False and"),
    logs="cannot add data|is in error|it is ended",
    constants=NO_GRACE,
)
async def test_too_much_history_stops_only_that_volume_until_it_is_freed(rig: Rig):
    await volumes.create(rig, b"/ours", retained=len(LARGE) // 2)
    client, neighbour, raw = await rig.honest(), await rig.honest(rig.theirs), await rig.raw()
    await put(client, rig.ours, b"small")
    await put(client, rig.ours, b"large", LARGE)
    await discard(client, rig.ours, b"large")
    await rig.clock.sleep(15)
    assert await outcome(put(client, rig.ours, b"new")) == "EDQUOT"
    assert await outcome(put(client, rig.ours, b"small", LARGE)) == "EDQUOT"
    assert await outcome(raw.ask(TakeChunks(raw.number, 1))) == "EDQUOT"
    assert await raw.own(rig.ours)
    assert await outcome(raw.done(ops.SetXattr(rig.ours, b"user.a", b"", 0, ROOT))) == "NO_SESSION"
    assert [bool(one.blocked) for one in await volumes.listed(rig.client)] == [True, False]
    assert (await rig.client.cluster_call(GetClusterStatus())).blocked_volumes == 1
    await put(neighbour, rig.theirs, b"new", LARGE)
    await discard(client, rig.ours, b"small")
    await TrashCan(rig.client, ROOT).empty(b"/ours")
    await rig.clock.sleep(15)
    await put(client, rig.ours, b"new", LARGE)


@case(
    (space.SpaceGuard.look, "CLUSTER_FULL if is_full", "CLUSTER_FULL if False"),
    logs="cannot add data|full",
)
async def test_a_tenant_on_full_disks_has_nothing_evicted(rig: Rig):
    raw = await rig.raw()
    await discard(rig.client, rig.theirs, b"secret")
    file = await raw.submit(ops.Create(rig.ours, b"file", 0o644, True, ROOT))
    for server in (1, 2, 3):
        disk = rig.cluster.world.disk(f"chunkserver-{server}")
        disk.capacity_bytes = ChunkserverLimits().reserve_bytes + len(LARGE)
    await rig.clock.sleep(4)
    for message in (TakeChunks(raw.number, 1), MoveAway(0, (1, 2, 3))):
        assert await outcome(raw.ask(message)) == "EDQUOT"
    for inode in (file.inode, rig.theirs):  # under the number of an answered operation
        assert await raw.submit(ops.AllocateChunks(inode, 0, 1), sequence=1) == file
    await rig.clock.sleep(2 * trash_limits.LOOK_S)
    assert trash.count(rig.tables) == 1


@case((space.SpaceGuard.check_chunks, "volume in self._overdrawn", "False"), constants=NO_GRACE)
async def test_writes_beyond_the_quota_end_the_supply_of_chunks(rig: Rig):
    await volumes.create(rig, b"/ours", size=1 << 20)
    raw = await rig.raw()
    file = await put(rig.client, rig.ours, b"file", b"")
    for index in range(2):
        await raw.submit(ops.AllocateChunks(file, index, 1))
        await raw.submit(ops.CommitWrite(file, 1, ROOT, blocks=(index, 1024, 0)))
    await rig.clock.sleep(4)
    assert await outcome(raw.submit(ops.AllocateChunks(file, 2, 1))) == "EDQUOT"


@case((space.SpaceGuard._excess, "> size_max", "< 0"), logs="cannot add data")
async def test_the_volume_that_fills_the_cluster_leaves_space_for_the_others(rig: Rig):
    large, small = await rig.raw(), await rig.honest(rig.theirs)
    await discard(rig.client, rig.theirs, b"secret")
    file = await put(rig.client, rig.ours, b"file", b"")
    await large.submit(ops.AllocateChunks(file, 0, 1))
    await large.submit(ops.CommitWrite(file, 1, ROOT, blocks=(0, 1024, 0)))  # 64 MiB
    rig.cluster.leadership().chunkservers.space = lambda: (78 << 20, 14 << 20)
    await rig.clock.sleep(2)
    assert [one.blocked for one in await volumes.listed(rig.client)] == [space.TOO_LARGE, ""]
    await put(small, rig.theirs, b"new", LARGE)


@case(logs="cannot add data", constants=((space, "MARGIN", 1e9),))
async def test_restores_do_not_fill_the_last_space_of_the_masters(rig: Rig):
    client = await rig.honest(rig.theirs)
    await discard(rig.client, rig.theirs, b"secret")
    assert await outcome(Restore(client, ROOT).path(b"/secret")) == "EDQUOT"


@case((stalls.Stalls.look, "is_excused(session)", "False"), constants=SOON, logs=ENDED + "|chunk")
async def test_an_unwritable_chunk_excuses_only_the_session_that_writes_it(rig: Rig):
    idle, writer = await rig.raw(), await rig.raw(rig.theirs)
    [chunk] = queries.chunk_map(rig.tables, rig.secret, 0, 1).chunks
    change = ReplicaChange(chunk.handle, chunk.version, (1,), False)
    await rig.cluster.stop("chunkserver-1")
    await rig.leases.propose(ChangeReplicas((change,)))
    writer.opens = (rig.secret,)
    with rig.clock.move_on_after(25):
        async with trio.open_nursery() as nursery:
            for raw, inode in ((idle, rig.ours), (writer, rig.secret)):
                assert await raw.own(inode)
                del raw.answers[Recall]
                nursery.start_soon(rig.client.attributes, inode)
    assert [await outcome(raw.report()) for raw in (idle, writer)] == ["NO_SESSION", "ok"]
