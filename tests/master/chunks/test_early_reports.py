"""Work on a chunk waits for the reports of that chunk only, and silence is no good copy (S12)."""

from dataclasses import replace
from functools import partial

import pytest

from chunkserver.control.leader import ControlConnection
from chunkserver.data_path import DataPath
from dfs.messages.chunks import ReplicaState
from dfs.messages.cluster import FetchReplica, ReportChunk, SettleChunk
from master.chunks.early_reports import EarlyReports
from master.chunks.repair import Repair
from master.chunks.reports import Reports
from master.chunks.resync import Resync
from master.state import queries
from master.state.commands import ChangeReplicas, ReplicaChange
from tests.master.chunks.fake_servers import FakeCluster, FakeReplica, FakeWriter
from tests.simulation.cluster import SYNC_CHUNKS, SimCluster
from tests.support import fake_repair, scenarios
from tests.support.scenarios import read_file, write_file
from tests.volumes.rig import case

pytestmark = pytest.mark.three_masters

NEVER = 1e-5  # pages a second
LIMITS = replace(fake_repair.LIMITS, report_pages_per_s=NEVER)
LOGS = "chunkserver|heartbeat|not read|no leader"

with_fakes = partial(case, play=fake_repair.simulate, zones="aaaa", limits=LIMITS, logs=LOGS)


async def fail_over(writer: FakeWriter, replicas: dict[int, FakeReplica | None]) -> int:
    """Start everything anew, with one chunk at version 2 on these servers. Returns its handle."""
    cluster, (chunk,) = writer.cluster, await writer.make()
    cluster.kill(*cluster.servers)
    change = ReplicaChange(chunk.handle, chunk.version, tuple(replicas))
    await cluster.leader().raft.propose(ChangeReplicas((change,)))
    cluster.world.crash("master-1")
    for id, server in cluster.servers.items():
        server.page, server.replicas = 1, {1 << 40: FakeReplica(1, "for the last page")}
        if replica := replicas.get(id):
            server.replicas[chunk.handle] = replica
    cluster.world.restart("master-1")
    await cluster.back(*cluster.servers)
    return chunk.handle


def good() -> FakeReplica:
    return FakeReplica(2, "data")


async def members_later(cluster: FakeCluster, handle: int, after_s: float = 15.0) -> list[int]:
    await cluster.world.clock.sleep(after_s)
    return sorted(queries.chunk_by_handle(cluster.leader().tables, handle).servers)


def orders(cluster: FakeCluster, kind: type) -> list[int]:
    return [s.id for s in cluster.servers.values() for o in s.orders if isinstance(o, kind)]


@with_fakes(
    (Repair._turn, "if self._resync.early_reports.to_ask(chunk):", "if False:"),
    (Reports._judge_answer, "elif not chunk.fresh and", "elif False and"),
)
async def test_no_replica_is_removed_in_favour_of_a_missing_one(cluster, writer):
    handle = await fail_over(writer, {1: good(), 2: good(), 3: good(), 4: good()})
    await cluster.until(lambda: orders(cluster, SettleChunk))
    first_victim = set(cluster.servers) - set(await members_later(cluster, handle))
    for lacking in sorted(set(cluster.servers) - first_victim):  # the order of their return varies
        handle = await fail_over(writer, {**{id: good() for id in cluster.servers}, lacking: None})
        assert set(await members_later(cluster, handle, 3.0)) == set(cluster.servers) - {lacking}
    assert not orders(cluster, FetchReplica)


@with_fakes(
    (EarlyReports._ask, "live.answers_from = ", "live.answered.put(chunk.handle, True); _ = ")
)
async def test_silent_servers_are_no_reason_to_remove_a_replica(cluster, writer):
    for id in (1, 2):
        cluster.servers[id].hanging.append(ReportChunk)
    handle = await fail_over(writer, {1: None, 2: good(), 3: good(), 4: good()})
    assert await members_later(cluster, handle) == [1, 2, 3, 4]
    assert not orders(cluster, SettleChunk)
    for id in (1, 2):
        cluster.servers[id].hanging.clear()
    assert await members_later(cluster, handle) == [2, 3, 4]


@with_fakes(
    (Resync._members, "live.has_reported(chunk.handle)", "True"),
    (Resync._turn, "if self.early_reports.to_ask(chunk):", "if False:"),
)
async def test_a_silent_server_is_no_source_of_a_resync(cluster, writer):
    cluster.servers[1].hanging.append(ReportChunk)
    lost = FakeReplica(2, "", ReplicaState.LOST)
    handle = await fail_over(writer, {1: lost, 2: good(), 3: good()})
    cluster.leadership().resync.doubt(handle, 2)
    await cluster.world.clock.sleep(8.0)
    assert orders(cluster, SettleChunk)[:1] == [2]
    assert cluster.servers[2].replicas[handle].content == "data"


@with_fakes((EarlyReports._ask, "queries.readable_chunk(self._tables, chunk.handle) == chunk", "1"))
async def test_an_answer_about_an_earlier_state_of_the_chunk_does_not_count(cluster, writer):
    handle = await fail_over(writer, {1: good(), 2: good(), 3: good()})
    await cluster.world.clock.sleep(1.0)
    early = cluster.leadership().resync.early_reports
    chunk = queries.chunk_by_handle(cluster.leader().tables, handle)
    await cluster.leader().raft.propose(ChangeReplicas((ReplicaChange(handle, 2, (1, 2, 3)),)))
    await early.ask(chunk)
    assert len(early.to_ask(chunk)) == 3


# -- real chunkservers

SLOW = replace(SYNC_CHUNKS, report_page=1, report_pages_per_s=NEVER, repair_grace_s=1.0)
with_servers = partial(case, play=scenarios.simulate, knobs=SLOW, chunkservers=4, logs=LOGS)
NAMES = [b"%d" % number for number in range(6)]


async def write_files(cluster: SimCluster, client) -> list:
    await cluster.until_registered(client, 4)
    inodes = [await write_file(client, name, name * 100, sync=True) for name in NAMES]
    chunks = queries.chunks_after(cluster.leading().tables, 0, 100)
    return sorted(chunks, key=lambda chunk: inodes.index(chunk.inode))


async def kill_leader(cluster: SimCluster) -> None:
    cluster.world.crash(cluster.leader())
    await cluster.until_leader()


def have_reported(cluster: SimCluster) -> list[int]:
    return [live.id for live in cluster.leadership().chunkservers.alive() if live.reported]


@with_servers((Reports._take_page, "live.answers_from = ", "_ = "))
async def test_repair_and_writers_go_on_while_the_reports_arrive(cluster: SimCluster):
    async with cluster.client() as client:
        await write_files(cluster, client)
        cluster.world.crash("chunkserver-1")
        await kill_leader(cluster)
        await cluster.world.clock.sleep(15.0)
        sets = queries.replica_sets(cluster.leading().tables)
        assert [servers for _, servers, _ in sets] == [(2, 3, 4)]
        await write_file(client, b"new", b"x" * 100, sync=True)
        assert [await read_file(client, name) for name in NAMES] == [n * 100 for n in NAMES]
        assert not have_reported(cluster)


@with_servers((DataPath._with_version, "if version > entry.version:", "if False:"))
async def test_a_reader_need_not_wait_for_the_report_of_an_interrupted_resync(cluster: SimCluster):
    async with cluster.client() as client:
        chunk = (await write_files(cluster, client))[-1]
    change = ReplicaChange(chunk.handle, chunk.version, chunk.servers)
    await cluster.leading().raft.propose(ChangeReplicas((change,)))
    await kill_leader(cluster)
    async with cluster.client("reader") as reader:
        data = b""
        with cluster.world.clock.move_on_after(10.0):
            data = await read_file(reader, NAMES[-1])
        assert data == NAMES[-1] * 100
    assert not have_reported(cluster)


@with_servers((ControlConnection._full_report, "self._store.troubled()", "()"))
async def test_unsettled_replicas_are_reported_first(cluster: SimCluster):
    async with cluster.client() as client:
        chunk = (await write_files(cluster, client))[-1]
    entry = cluster.storing[f"chunkserver-{chunk.servers[0]}"].store.find(chunk.handle)
    entry.state = ReplicaState.UNSETTLED
    await kill_leader(cluster)
    await cluster.world.clock.sleep(5.0)
    assert (entry.state, entry.version) == (ReplicaState.SETTLED, chunk.version + 1)


@with_servers(
    (Reports._report, "if not message.is_extra:", "if True:"),
    knobs=replace(SLOW, report_pages_per_s=2.0),
)
async def test_extra_reports_do_not_hide_a_missing_replica(cluster: SimCluster):
    async with cluster.client() as client:
        chunk = (await write_files(cluster, client))[-1]
    server = cluster.storing[f"chunkserver-{chunk.servers[0]}"]
    await server.store.delete(chunk.handle)
    await kill_leader(cluster)
    while not server.store.is_reporting:
        await cluster.world.clock.sleep(0.01)
    for handle in server.store.handles():
        server.store.note_behind(handle)
    await cluster.world.clock.sleep(40.0)
    assert len(have_reported(cluster)) == 4
    assert sum(chunk.handle in cluster.replicas(id) for id in cluster.chunkservers) == 3
