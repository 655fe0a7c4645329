"""Settling: real masters and fake chunkservers. Whatever happens, replicas are equal again."""

import dataclasses
from collections.abc import Awaitable, Callable
from pathlib import Path

import pytest
import trio

from dfs.cli.operators.fsck_client import Checks
from dfs.config import MasterLimits
from dfs.errors import Code, Failure
from dfs.layout import ROOT_INODE
from dfs.messages.chunks import ReplicaState
from dfs.messages.cluster import DeleteReplicas, ReportSuspicions, SettleChunk, Suspicion
from dfs.messages.metadata import ChunkLocation
from dfs.messages.operations import DropReplicas
from dfs.net.rpc import Request
from dfs.runtime import Env
from master.state import queries
from master.state.commands import ChangeReplicas, KeepLost
from tests.conftest import ExpectedLogs
from tests.master.chunks.fake_servers import (
    FakeCluster,
    FakeReplica,
    FakeServer,
    FakeWriter,
    servers_of,
)
from tests.simulation.world import World

Scenario = Callable[[FakeCluster, FakeWriter], Awaitable[None]]
SETTLED, UNSETTLED, LOST, JOINING = ReplicaState
NO_REPAIR = MasterLimits(repair_grace_s=100_000.0, repair_rejoin_s=100_000.0)


def simulate(
    directory: Path,
    scenario: Scenario,
    *,
    zones: str = "aaa",
    masters: int = 1,
    limits: MasterLimits = NO_REPAIR,
) -> None:
    world = World(1)

    async def main() -> None:
        cluster = FakeCluster(world, directory, zones, masters=masters, limits=limits)
        await cluster.start()
        async with cluster.client() as writer:
            await scenario(cluster, writer)

    world.run(main)


def orders_of[Sent](cluster: FakeCluster, kind: type[Sent]) -> list[tuple[int, Sent]]:
    return [(s.id, o) for s in cluster.servers.values() for o in s.orders if isinstance(o, kind)]


@pytest.mark.parametrize("victim", [0, 1, 2])
def test_a_dropped_replica_leaves_the_others_settled_before_the_answer(
    tmp_path: Path, victim: int, expected_logs: ExpectedLogs
) -> None:
    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        dead = servers_of(chunk)[victim]
        # What was on its way when the link broke: some have it, others not.
        servers = [s for s in servers_of(chunk) if s != dead]
        cluster.servers[servers[0]].replicas[chunk.handle].content += " and more"
        cluster.kill(dead)
        began = cluster.world.clock.monotonic()
        after = await writer.drop(chunk, dead)
        assert cluster.world.clock.monotonic() - began < 0.5  # C6
        assert (after.version, servers_of(after)) == (2, servers)
        assert writer.is_resynced(after)
        assert len(orders_of(cluster, SettleChunk)) == 1

    simulate(tmp_path, scenario)


def test_a_dropped_replica_leaves_the_others_settled_though_the_client_is_dead(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs
) -> None:
    """It dies after its request is in the log, and nobody else asks for the chunk."""
    expected_logs("")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        world, leader = cluster.world, cluster.leader()
        assert leader is not None
        submit = leader.raft.submit

        def submit_and_die(command: object) -> object:
            waiter = submit(command)
            if any(
                isinstance(n.operation, DropReplicas) for n in getattr(command, "operations", ())
            ):
                world.crash("doomed", power_loss=False)
            return waiter

        async def doomed(env: Env) -> None:
            async with cluster.client(env) as dying:
                chunks.extend(await dying.make())
                await dying.drop(chunks[0], servers_of(chunks[0])[0])

        chunks: list[ChunkLocation] = []
        monkeypatch.setattr(leader.raft, "submit", submit_and_die)
        for master in cluster.masters:
            world.disk(f"master-{master}").sync_delay_s = 0.1  # the end of a connection is faster
        world.spawn("doomed", doomed)
        await cluster.until(lambda: chunks and not world.is_alive("doomed"))
        await world.clock.sleep(10)
        chunk = queries.chunk_by_handle(leader.tables, chunks[0].handle)
        assert chunk is not None
        assert len(chunk.servers) == 2
        versions = [cluster.servers[s].replicas[chunk.handle].version for s in chunk.servers]
        assert versions == [chunk.version] * 2

    simulate(tmp_path, scenario, masters=3)


def test_a_member_that_dies_and_returns_while_others_are_settled_is_settled_again(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """The source's answer tells of the time before."""
    ordered = FakeServer._ordered

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        async def answered_late(server: FakeServer, request: Request) -> object:
            answer = await ordered(server, request)
            if isinstance(request.message, SettleChunk):
                settled.append(server.id)
                await cluster.world.clock.sleep(1)
            return answer

        settled: list[int] = []
        monkeypatch.setattr(FakeServer, "_ordered", answered_late)
        (chunk,) = await writer.make()
        cluster.kill(1, 2, 3)
        for server in cluster.servers.values():
            server.replicas[chunk.handle].state = UNSETTLED
        await cluster.back(1, 2, 3)
        await cluster.until(lambda: settled)
        member = next(s for s in cluster.servers if s != settled[0])
        cluster.kill(member)
        replica = cluster.servers[member].replicas[chunk.handle]
        replica.state, replica.content = UNSETTLED, replica.content + " and a tail"
        await cluster.back(member)
        assert len(settled) == 1, "the answer is still to come"
        await writer.until_settled(timeout_s=30)

    simulate(tmp_path, scenario)


def test_nothing_is_settled_without_need(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        await writer.make(5)
        for server in cluster.servers.values():
            await server.report()
        cluster.kill(1)
        await cluster.world.clock.sleep(30)
        await cluster.back(1)
        await cluster.world.clock.sleep(30)
        assert orders_of(cluster, SettleChunk) == []

    simulate(tmp_path, scenario)


def test_after_a_kill_of_everything_the_replicas_are_made_equal(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        chunks = await writer.make(40)
        cluster.kill(1, 2, 3)
        for server in cluster.servers.values():
            for handle, replica in server.replicas.items():
                replica.state = UNSETTLED
                replica.content += f" tail {server.id}" if handle % 2 else ""
        await cluster.back(1, 2, 3)
        after = await writer.until_settled(timeout_s=5)
        assert [set(servers_of(c)) for c in after] == [{1, 2, 3}] * 40
        assert [c.losses for c in after] == [0] * 40
        assert all(c.version == 2 for c in after), "each is raised and settled once"
        assert [c.handle for c in after] == [c.handle for c in chunks]

    simulate(tmp_path, scenario)


def test_a_version_that_is_on_its_way_is_settled_whatever_is_said_of_the_one_before(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch
) -> None:
    """As when a client hears once more what became of a drop that an earlier leader committed."""

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        cluster.kill(1, 2, 3)
        for server in cluster.servers.values():
            server.replicas[chunk.handle].state = UNSETTLED
        settling = cluster.leadership().resync
        propose = settling._raft.propose

        async def commit_slowly(command: object) -> object:
            """Whoever waits may give up; the command is on its way all the same."""
            if not isinstance(command, ChangeReplicas):
                return await propose(command)
            done, answers = trio.Event(), list[object]()

            async def commit() -> None:
                await cluster.world.clock.sleep(0.5)
                answers.append(await propose(command))
                done.set()

            nursery.start_soon(commit)
            await cluster.world.clock.sleep(0.1)
            settling.changed(chunk.handle, 1, urgent=True)
            await done.wait()
            return answers[0]

        monkeypatch.setattr(settling._raft, "propose", commit_slowly)
        async with trio.open_nursery() as nursery:
            await cluster.back(1, 2, 3)
            await cluster.world.clock.sleep(5)
            (after,) = await writer.until_settled(timeout_s=20)
            assert after.version > 1

    simulate(tmp_path, scenario)


def test_a_server_that_stays_away_is_not_waited_for_and_catches_up_later(
    tmp_path: Path,
) -> None:
    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        cluster.kill(1, 2, 3)
        for server in cluster.servers.values():
            server.replicas[chunk.handle].state = UNSETTLED
            server.replicas[chunk.handle].content += f" tail {server.id}"
        await cluster.back(1, 2)
        await cluster.until(
            lambda: all(cluster.servers[s].replicas[chunk.handle].state == SETTLED for s in (1, 2)),
            timeout_s=5,
        )
        assert cluster.servers[3].replicas[chunk.handle].version == 1
        assert 3 in servers_of(await writer.chunk()), "it has all that was acknowledged"
        await cluster.back(3)
        await writer.until_settled(timeout_s=5)

    simulate(tmp_path, scenario)


def test_replicas_that_lost_power_are_settled_from_one_that_did_not(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        first, second, third = servers_of(chunk)
        cluster.kill(first, second)
        for server in (first, second):
            cluster.servers[server].replicas[chunk.handle] = FakeReplica(1, "torn", LOST)
        await cluster.back(first, second)
        (after,) = await writer.until_settled(timeout_s=5)
        assert servers_of(after)[0] == third
        assert after.losses == 0
        assert cluster.servers[first].replicas[chunk.handle].content.startswith("data")

    simulate(tmp_path, scenario)


def test_when_all_lost_power_the_loss_is_counted(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("every replica lost power")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        cluster.kill(1, 2, 3)
        for server in cluster.servers.values():
            server.replicas[chunk.handle].state = LOST
        await cluster.back(1, 2, 3)
        (after,) = await writer.until_settled(timeout_s=5)
        assert (after.version, after.losses) == (2, 1)

    simulate(tmp_path, scenario)


def test_replicas_that_lost_power_wait_long_for_the_others(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("every replica lost power|cannot reach")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        first, second = await writer.make(2)
        cluster.kill(1, 2, 3)
        for server in (1, 2):
            for replica in cluster.servers[server].replicas.values():
                replica.state, replica.content = LOST, "torn"
        await cluster.back(1, 2)
        await cluster.world.clock.sleep(50)
        assert [c.version for c in await writer.chunks()] == [1, 1]
        await cluster.back(3)
        assert [c.losses for c in await writer.until_settled(timeout_s=5)] == [0, 0]
        assert cluster.servers[1].replicas[first.handle].content == f"data of {first.handle}"
        cluster.kill(1, 2, 3)
        cluster.servers[1].replicas[second.handle].state = LOST
        await cluster.back(1)
        await cluster.world.clock.sleep(70)
        assert [c.losses for c in await writer.chunks()] == [0, 1]

    simulate(tmp_path, scenario)


def test_a_damaged_replica_is_mended_from_a_good_one(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("has damaged blocks")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        bad = cluster.servers[servers_of(chunk)[0]]
        bad.replicas[chunk.handle].damaged = True
        bad.replicas[chunk.handle].content = "rot"
        assert bad.connection is not None
        told = ReportSuspicions(bad.id, (Suspicion(chunk.handle, 1, damaged=True),))
        await bad.connection.call(told, timeout_s=1)
        (after,) = await writer.until_settled(timeout_s=5)
        assert bad.replicas[chunk.handle].content == f"data of {chunk.handle}"
        assert set(servers_of(after)) == {1, 2, 3}

    simulate(tmp_path, scenario)


def test_a_replica_whose_header_cannot_be_read_leaves_the_set_at_once(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        bad = cluster.servers[servers_of(chunk)[0]]
        del bad.replicas[chunk.handle]
        told = ReportSuspicions(bad.id, (Suspicion(chunk.handle, 0, damaged=True),))
        await bad.connection.call(told, timeout_s=1)
        await cluster.world.clock.sleep(2)
        assert set(servers_of(await writer.chunk())) == {1, 2, 3} - {bad.id}

    simulate(tmp_path, scenario)


def test_what_is_damaged_everywhere_is_said_once_and_not_tried_for_ever(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("has damaged blocks|damaged in every replica")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        for server in cluster.servers.values():
            server.replicas[chunk.handle].damaged = True
            await server.report()
        await cluster.world.clock.sleep(100)
        assert len(orders_of(cluster, SettleChunk)) <= 3
        assert set(servers_of(await writer.chunk())) == {1, 2, 3}

    simulate(tmp_path, scenario)


def test_a_member_that_the_source_cannot_reach_leaves_the_set(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("not resynced .* cannot reach")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        first, second, third = servers_of(chunk)
        for server in (first, second):
            cluster.servers[server].unreachable.append(third)
        suspicion = ReportSuspicions(first, (Suspicion(chunk.handle, 1),))
        connection = cluster.servers[first].connection
        assert connection is not None
        await connection.call(suspicion, timeout_s=1)
        await cluster.world.clock.sleep(5)
        (after,) = await writer.until_settled(timeout_s=5)
        assert servers_of(after) == [first, second]

    simulate(tmp_path, scenario)


def test_a_set_never_gets_smaller_than_it_must_be(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("not resynced .* cannot reach")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        first, second, third = servers_of(chunk)
        cluster.kill(third)
        after = await writer.drop(chunk, third)
        assert servers_of(await writer.drop(after, second)) == [first, second]
        cluster.servers[first].unreachable.append(second)
        connection = cluster.servers[first].connection
        assert connection is not None
        suspicion = ReportSuspicions(first, (Suspicion(chunk.handle, after.version),))
        await connection.call(suspicion, timeout_s=1)
        await cluster.world.clock.sleep(20)
        last = await writer.chunk()
        assert set(servers_of(last)) == {first, second}
        serving = cluster.servers[first].replicas[chunk.handle]
        assert (serving.version, serving.state) == (last.version, SETTLED), "it can be read"
        cluster.servers[first].unreachable.clear()
        await writer.until_settled(timeout_s=40)

    simulate(tmp_path, scenario)


def test_a_member_without_its_replica_leaves_while_enough_are_there(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("not resynced .* none here")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        first, second, third = servers_of(chunk)
        del cluster.servers[second].replicas[chunk.handle]
        cluster.kill(third)
        after = await writer.drop(chunk, third)
        # Two have to be members, so the one without a replica stays; the other serves.
        assert servers_of(after) == [first, second]
        serving = cluster.servers[first].replicas[chunk.handle]
        assert (serving.version, serving.state) == (after.version, SETTLED)

    simulate(tmp_path, scenario)


def test_a_fresh_chunk_gets_its_missing_replicas(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("not resynced .* none here")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        chunk, untouched = await writer.make(2, written=False)
        first, second, third = servers_of(chunk)
        cluster.servers[second].replicas[chunk.handle] = FakeReplica(1, "the first packet")
        cluster.kill(third)
        after = await writer.drop(chunk, third)
        assert servers_of(after) == [first, second]
        await cluster.world.clock.sleep(2)
        after = await writer.chunk()
        assert set(servers_of(after)) == {first, second}
        assert writer.is_resynced(after)
        # Nobody has written to this one yet: there is nothing to settle.
        bare = await writer.drop(untouched, third)
        assert [writer.replicas(bare)] == [[None, None]]
        await cluster.world.clock.sleep(2)
        # Or the first writer would make replicas that nobody may read.
        assert (await writer.chunk(untouched.index)).version == bare.version

    simulate(tmp_path, scenario)


def test_suspicions_of_an_older_version_are_ignored(tmp_path: Path) -> None:
    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        first, second, third = servers_of(chunk)
        connection = cluster.servers[first].connection
        assert connection is not None
        told = ReportSuspicions(first, (Suspicion(chunk.handle, 1, address="x:1"),))
        await connection.call(told, timeout_s=1)
        cluster.kill(third)
        await writer.drop(chunk, third)  # the client itself does something, as it mostly does
        await connection.call(told, timeout_s=1)
        await cluster.world.clock.sleep(10)
        assert (await writer.chunk()).version == 2
        assert len(orders_of(cluster, SettleChunk)) == 1
        again = ReportSuspicions(first, (Suspicion(chunk.handle, 2), Suspicion(99, 1)))
        await connection.call(again, timeout_s=1)
        await cluster.world.clock.sleep(10)
        assert (await writer.chunk()).version == 3  # the client died: somebody has to
        assert servers_of(await writer.chunk()) == [first, second]

    simulate(tmp_path, scenario)


def test_another_source_gets_another_version(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs("not resynced at version 2")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        first, second, third = servers_of(chunk)
        failure = Failure(Code.DISK, "its disk is gone", detail=cluster.servers[first].address)
        cluster.servers[first].failing[SettleChunk] = failure
        cluster.kill(third)
        await writer.drop(chunk, third)
        await cluster.world.clock.sleep(3)
        orders = [(s, o.version) for s, o in orders_of(cluster, SettleChunk)]
        assert (first, 2) in orders
        assert (second, 3) in orders
        assert (second, 2) not in orders
        after = await writer.chunk()
        assert servers_of(after)[0] == second
        assert writer.is_resynced(after)

    simulate(tmp_path, scenario)


def test_a_new_leader_finds_out_what_is_left_to_settle(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("not resynced|resync of chunk")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        chunks = await writer.make(3)
        for server in cluster.servers.values():
            server.hanging.append(SettleChunk)
        cluster.kill(3)
        for chunk in chunks:
            await writer.drop(chunk, 3)
        for server in cluster.servers.values():
            server.hanging.clear()
        (leader,) = [n for n, s in cluster.running.items() if s.raft.is_leader()]
        cluster.world.crash(leader)
        after = await writer.until_settled(timeout_s=10)
        assert [set(servers_of(c)) for c in after] == [{1, 2}] * 3

    simulate(tmp_path, scenario, masters=3)


def test_a_replica_that_is_ahead_of_the_metadata_is_kept_and_not_served(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("they are older than the data")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        ahead = cluster.servers[2]
        ahead.replicas[chunk.handle].version = 7
        await ahead.report()
        await cluster.world.clock.sleep(100)
        assert ahead.deletes == ()
        assert ahead.replicas[chunk.handle].version == 7
        assert 2 in servers_of(await writer.chunk())

    simulate(tmp_path, scenario)


def test_a_replica_ahead_of_the_metadata_is_kept_where_they_know_of_none(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("they are older than the data")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        (stranger,) = (s for n, s in cluster.servers.items() if n not in servers_of(chunk))
        stranger.replicas[chunk.handle] = FakeReplica(7, "written after the dump was made")
        await stranger.report()
        assert chunk.handle not in stranger.deletes
        stranger.replicas[chunk.handle].version = 1
        await stranger.report()
        assert chunk.handle in stranger.deletes

    simulate(tmp_path, scenario, zones="aaaa")


def test_a_server_has_not_reported_because_a_check_has_a_replica_mended(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """Until its own last page is in, its other replicas may have lost what was acknowledged."""
    expected_logs("has lost its replica")

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        lost, _ = await writer.make(2)
        del cluster.servers[2].replicas[lost.handle]
        checks = Checks(cluster.world.env("fsck"), writer.client)
        checked = await checks.check(lambda _: None, deep=False, inode=0)
        assert [f.kind for f in checked.repairable] == ["missing-replica"]
        reported = []

        async def mend() -> None:
            assert await checks.repair(checked, checked.repairable, lambda _: None) == []
            live = cluster.leadership().chunkservers.find(2)
            assert live is not None
            reported.append(live.reported)

        cluster.kill(2)
        cluster.servers[2].while_reporting = mend
        await cluster.back(2)
        assert reported == [False]

    simulate(tmp_path, scenario)


def test_replicas_of_a_deleted_file_go_after_their_grace(tmp_path: Path) -> None:
    limits = dataclasses.replace(NO_REPAIR, deletion_grace_s=30.0)

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        await writer.remove()
        await cluster.world.clock.sleep(5)
        server = cluster.servers[2]
        await server.report()
        assert server.deletes == (), "the state knows of it: it has a grace of its own"
        await cluster.world.clock.sleep(22)
        assert chunk.handle in server.replicas
        await cluster.until(lambda: chunk.handle not in server.replicas, timeout_s=10)
        assert (2, (chunk.handle,)) in deletions(cluster)

    simulate(tmp_path, scenario, limits=limits)


def test_a_dropped_replica_stays_while_its_chunk_lacks_one(tmp_path: Path) -> None:
    limits = dataclasses.replace(NO_REPAIR, deletion_grace_s=5.0)

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        await writer.drop(chunk, 2)
        await cluster.world.clock.sleep(4 * limits.deletion_grace_s)
        assert chunk.handle in cluster.servers[2].replicas
        await cluster.leadership().leases.propose(KeepLost(ROOT_INODE, 0))  # nothing in the trash
        await writer.remove()
        await cluster.until(lambda: not cluster.servers[2].replicas, timeout_s=30)

    simulate(tmp_path, scenario, limits=limits)


def test_many_deletions_go_in_batches(tmp_path: Path) -> None:
    limits = dataclasses.replace(NO_REPAIR, deletion_grace_s=5.0, reap_batch=8)

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        await writer.make(30)
        await writer.remove()
        await cluster.until(lambda: not any(s.replicas for s in cluster.servers.values()))
        sizes = [len(handles) for server, handles in deletions(cluster) if server == 2]
        assert sum(sizes) == 30
        assert max(sizes) <= 8
        await cluster.world.clock.sleep(10)
        assert cluster.leadership().deletions.waiting == 0

    simulate(tmp_path, scenario, limits=limits)


def deletions(cluster: FakeCluster) -> list[tuple[int, tuple[int, ...]]]:
    return [
        (server, tuple(handle for handle, _ in order.replicas))
        for server, order in orders_of(cluster, DeleteReplicas)
    ]


def test_servers_that_were_silent_for_a_moment_are_looked_for_when_they_are_back(
    tmp_path: Path,
) -> None:
    """Nobody was there to settle the chunk; that is tried again at once, not a minute later."""

    async def scenario(cluster: FakeCluster, writer: FakeWriter) -> None:
        (chunk,) = await writer.make()
        dead, *silent = servers_of(chunk)
        names = [cluster.servers[server].name for server in silent]
        for name in names:
            cluster.world.pause(name)
        await cluster.world.clock.sleep(2.9)
        cluster.kill(dead)
        await writer.drop(chunk, dead)
        for name in names:
            cluster.world.resume(name)
        (after,) = await writer.until_settled(timeout_s=5)
        assert servers_of(after) == silent

    simulate(tmp_path, scenario)
