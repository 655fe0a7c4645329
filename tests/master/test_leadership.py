"""Where one leadership ends and the next begins: what requests are answered, and what is left."""

from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager
from pathlib import Path
from typing import Any

import msgspec
import pytest
import trio

from dfs.config import MasterLimits, Rpc
from dfs.errors import Code, Failure
from dfs.messages.checking import StartCheck
from dfs.messages.cluster import (
    ClusterStatus,
    GetClusterStatus,
    GetMasters,
    GetRepairStatus,
    Heartbeat,
    ReportReplicas,
    SettleChunk,
)
from dfs.messages.metadata import ChunkMap, Numbered, OpenSession, Submit, Submitted
from dfs.messages.operations import DropReplicas
from dfs.messages.recovery import GetRecovery
from dfs.messages.rows import GetRows
from dfs.net.rpc import Connection, Endpoint, Identity, connect
from dfs.net.rpc.codec import Message
from dfs.rules.levels import OURS
from master.leadership import Leadership
from master.server import MasterServer
from master.state import queries
from tests.conftest import ExpectedLogs
from tests.master.chunks.fake_servers import KEY, FakeCluster, FakeWriter
from tests.simulation.world import World

Scenario = Callable[[FakeCluster, FakeWriter], Awaitable[None]]

LIMITS = MasterLimits(raise_timeout_s=60.0, repair_interval_s=1e6, snapshot_interval_s=0.0)
FOR_LEADERS = (
    GetRows(0, ()),
    Submit(1, 1, ()),
    GetMasters(),
    GetRepairStatus(),
    GetRecovery(),
    StartCheck(1),
    Heartbeat(1, (), 0.0, 0, 0),
    ReportReplicas(1, (), last=True),
)


def simulate(directory: Path, scenario: Scenario) -> None:
    world = World(1)

    async def main() -> None:
        cluster = FakeCluster(world, directory, "aaa", masters=3, limits=LIMITS)
        await cluster.start()
        async with cluster.client() as writer:
            await scenario(cluster, writer)

    world.run(main)


@asynccontextmanager
async def line(cluster: FakeCluster, master: str) -> AsyncIterator[Connection]:
    """A connection to that master, whether it leads or not."""
    endpoint = Endpoint(cluster.world.env("asker"), KEY, Identity("client", 0, ""), Rpc())
    async with trio.open_nursery() as nursery:
        yield await connect(endpoint, cluster.masters[int(master[-1])], nursery)
        nursery.cancel_scope.cancel()


async def ask(connection: Connection, message: Message) -> Any:
    return (await connection.call(message, timeout_s=30.0)).message


async def refusal(connection: Connection, message: Message) -> Failure:
    with pytest.raises(Failure) as caught:
        await ask(connection, message)
    return caught.value


def leading(cluster: FakeCluster) -> tuple[str, MasterServer]:
    (found,) = [(n, s) for n, s in cluster.running.items() if s.raft.may_read()]
    return found


async def next_leader(cluster: FakeCluster) -> MasterServer:
    """Have another master lead."""
    old = leading(cluster)[1]
    await old.raft.transfer(0)
    await cluster.until(lambda: cluster.leader() not in (None, old))
    return leading(cluster)[1]


def test_a_follower_names_the_leader_to_whoever_needs_one(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        leader = leading(cluster)[0]
        follower = next(name for name in cluster.running if name != leader)
        tables = cluster.running[follower].tables  # a spare follower gets entries a moment later
        await cluster.until(lambda: len(list(queries.servers(tables))) == 3)
        async with line(cluster, follower) as connection:
            for message in FOR_LEADERS:
                failure = await refusal(connection, message)
                assert failure.code is Code.NOT_LEADER, message
                assert failure.detail == cluster.masters[int(leader[-1])]
            status: ClusterStatus = await ask(connection, GetClusterStatus())
            assert [server.alive for server in status.servers] == [False] * 3

    simulate(tmp_path, scenario)


def test_a_leader_that_nobody_hears_answers_no_reads_and_then_does_not_lead(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("gone silent")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        name, leader = leading(cluster)
        beat = msgspec.structs.replace(FOR_LEADERS[-2], disks=cluster.servers[1].disk_reports())
        async with line(cluster, name) as connection:
            for other in cluster.running:
                if other != name:
                    cluster.world.partition(name, other)
            await cluster.until(lambda: not leader.raft.may_read())
            assert leader.leadership is not None
            failure = await refusal(connection, GetRows(0, ()))
            assert (failure.code, "no lease" in failure.message) == (Code.UNAVAILABLE, True)
            assert (await refusal(connection, beat)).code is Code.NOT_LEADER  # after a wait
            await cluster.until(lambda: leader.leadership is None)
            for message in (GetRows(0, ()), beat):
                assert (await refusal(connection, message)).code is Code.NOT_LEADER

    simulate(tmp_path, scenario)


def test_who_waits_for_a_chunk_to_be_settled_is_answered_when_the_leadership_ends(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("not resynced|resync of chunk")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        for server in cluster.servers.values():
            server.hanging.append(SettleChunk)
        answers: list[Submitted] = []
        async with line(cluster, leading(cluster)[0]) as connection:
            session = (await ask(connection, OpenSession("asker", OURS))).session
            drop = DropReplicas(writer.inode, 0, chunk.handle, chunk.version, (3,))

            async def submit() -> None:
                answers.append(await ask(connection, Submit(session, 1, (Numbered(1, drop),))))

            async with trio.open_nursery() as nursery:
                nursery.start_soon(submit)
                ordered = [s.orders for s in cluster.servers.values()]
                await cluster.until(lambda: any(SettleChunk in map(type, o) for o in ordered))
                assert not answers
                await next_leader(cluster)
                await cluster.until(lambda: answers, timeout_s=0.1)
        (answer,) = answers[0].answers
        assert isinstance(answer, ChunkMap)
        assert answer.chunks[0].version == chunk.version + 1

    simulate(tmp_path, scenario)


def test_nothing_of_a_leadership_is_left_when_the_same_master_leads_again(
    tmp_path: Path, expected_logs: ExpectedLogs, monkeypatch: pytest.MonkeyPatch
) -> None:
    expected_logs("not resynced|resync of chunk")
    original, ended = Leadership.run, list[Leadership]()

    async def run(leadership: Leadership) -> None:
        await original(leadership)
        ended.append(leadership)

    monkeypatch.setattr(Leadership, "run", run)

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        first = leading(cluster)[1]
        old = cluster.leadership()
        assert [server.id for server in old.chunkservers.alive()] == [1, 2, 3]
        while await next_leader(cluster) is not first:
            assert old in ended
            assert first.leadership is None
        new = cluster.leadership()
        assert new is not old
        assert new not in ended
        assert not new.chunkservers.alive()
        await cluster.until(lambda: len(new.chunkservers.alive()) == 3)
        await writer.make()

    simulate(tmp_path, scenario)


def test_a_leadership_names_the_connections_that_were_forgotten(tmp_path, monkeypatch) -> None:
    shared, create = [], Leadership.__init__

    def noting(leadership, given) -> None:
        shared.append(given)
        create(leadership, given)

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        monkeypatch.setattr(Leadership, "_connect_packs", lambda _: None)
        with pytest.raises(RuntimeError) as refusal:
            Leadership(shared[-1])
        refusal.match(r"Maintenance\.check_drain")
        refusal.match(r"Erasure\.freeze")

    monkeypatch.setattr(Leadership, "__init__", noting)
    simulate(tmp_path, scenario)
