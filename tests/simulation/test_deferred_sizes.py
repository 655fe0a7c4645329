"""What a program has synced is in the file, though only chunkservers knew the file's end."""

from collections.abc import Callable
from pathlib import Path

import pytest

from chunkserver.disk.replica import Replica
from dfs.layout import CHUNK_BYTES
from dfs.messages.cluster import Settled
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, Unlink
from master.leases import size_recovery
from master.leases.size_recovery import SizeRecovery
from master.state.commands import KeepLost
from master.state.files import deferred_sizes
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import Knobs, SimCluster
from tests.support import sim_recovery
from tests.support.deferred_sizes import FIRST, Log, kill_writer, run
from tests.support.scenarios import names, simulate, write_file


def test_another_client_sees_the_end_while_the_writer_lives(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("writer: session not closed")

    async def meanwhile(log: Log) -> None: ...

    run(tmp_path, meanwhile)


@pytest.mark.three_masters
def test_the_writer_is_killed(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs("")
    run(tmp_path, kill_writer)


def test_a_file_of_several_chunks(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs("")
    run(tmp_path, kill_writer, start=CHUNK_BYTES + 5000)


@pytest.mark.three_masters
def test_the_writer_and_the_leader_are_killed(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs("")

    async def meanwhile(log: Log) -> None:
        log.cluster.world.crash("writer")
        log.cluster.world.crash(log.cluster.leader())
        await log.cluster.until_leader()

    run(tmp_path, meanwhile)


def test_a_resync_that_a_client_waits_for_goes_on_when_its_servers_have_reported(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """A new leader may begin to recover a size before any chunkserver has registered."""
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"f", bytes(100_000), sync=True)
        [handle], world = cluster.replicas(1), cluster.world
        for name in cluster.storing:
            world.isolate(name)
        world.restart("master-1")
        await world.clock.sleep(0.1)
        await cluster.until_leader()
        await world.clock.sleep(0.1)
        cluster.leadership().resync.doubt(handle, 1)
        await world.clock.sleep(0.1)
        world.heal(reset=True)
        assert await cluster.leadership().resync.until_resynced((handle,), 5.0)

    simulate(tmp_path, scenario, masters=1)


@pytest.mark.parametrize("victim", [1, 2, 3])
def test_the_writer_and_a_chunkserver_are_killed(
    tmp_path: Path, victim: int, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def meanwhile(log: Log) -> None:
        log.cluster.world.crash("writer")
        log.cluster.world.crash(f"chunkserver-{victim}")

    run(tmp_path, meanwhile)


def test_settling_takes_longer_than_the_leader_waits(
    tmp_path: Path, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")
    monkeypatch.setattr(size_recovery, "AGAIN_S", 0.002)
    run(tmp_path, kill_writer)


@pytest.mark.three_masters
def test_all_machines_lose_power(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs("")

    async def meanwhile(log: Log) -> None:
        world = log.cluster.world
        world.crash("writer")
        servers = [*log.cluster.running, *log.cluster.storing]
        for name in servers:
            world.crash(name)
        for name in servers:
            world.restart(name)
        await log.cluster.until_leader()

    run(tmp_path, meanwhile)


def test_a_file_whose_end_was_deleted_after_a_dump_can_be_deleted_after_the_recovery(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            await cluster.world.start("writer", Log(cluster, 20).write)
            dump = await sim_recovery.make_dump(cluster)
            cluster.world.crash("writer")
            await cluster.leading().raft.propose(KeepLost(client.root_inode, 0))
            await client.perform(Unlink(client.root_inode, b"log", ROOT))
        while cluster.replicas(1) | cluster.replicas(2) | cluster.replicas(3):
            await cluster.world.clock.sleep(1.0)
        await sim_recovery.lose_masters(cluster, 1, disks=True)
        await sim_recovery.load(cluster, 1, dump)
        async with cluster.client("heir") as heir:
            assert (await sim_recovery.until_reported(cluster, heir, 3)).missing_chunks == 1
            await sim_recovery.recovery(heir, finish=True)
            await heir.perform(Unlink(heir.root_inode, b"log", ROOT))
            assert await names(heir) == []

    simulate(tmp_path, scenario, masters=1)


def test_a_directory_can_be_listed_while_nobody_knows_the_end(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def meanwhile(log: Log) -> None:
        world, storing = log.cluster.world, [*log.cluster.storing]
        for name in ("writer", *storing):
            world.crash(name)
        async with log.cluster.client("other", sync=False) as client:
            found = await client.lookup(client.root_inode, b"log")
            assert found.size_bytes >= FIRST
            page = await client.read_directory(client.root_inode, 0, 10)
            assert b"log" in [entry.name for entry in page.entries]
            with world.clock.move_on_after(30) as scope:
                await client.open_file(found.inode, ROOT, write=False)
            assert scope.cancelled_caught, "the file was opened without what was synced"
            for name in storing:
                world.restart(name)
            await (await client.open_file(found.inode, ROOT, write=False)).close()
            await log.check(client)

    run(tmp_path, meanwhile)


async def forget(*_: object) -> Settled:
    return Settled(0, 0, 0)


FAULTS: dict[str, Callable[[pytest.MonkeyPatch], None]] = {
    "the leader asks no chunk": lambda patch: patch.setattr(SizeRecovery, "_ask", forget),
    "the leader keeps no file": lambda patch: patch.setattr(
        SizeRecovery, "owned_by", lambda *_: []
    ),
    "replicas keep no end": lambda patch: patch.setattr(
        Replica, "store_deferred_size", lambda *_: None
    ),
    "the note is not awaited": lambda patch: patch.setattr(deferred_sizes, "find", lambda *_: 0),
}


@pytest.mark.parametrize("fault", FAULTS)
def test_each_part_is_needed(
    tmp_path: Path, fault: str, monkeypatch: pytest.MonkeyPatch, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")
    FAULTS[fault](monkeypatch)
    with pytest.raises(AssertionError, match="synced is missing"):
        run(tmp_path, kill_writer)


def test_a_size_is_recovered_from_a_newer_version_than_the_dump_has(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        log = Log(cluster, 20)
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            await cluster.world.start("writer", log.write)
            dump = await sim_recovery.make_dump(cluster)
            cluster.world.crash("writer")
            await log.check(client)
        await cluster.world.clock.sleep(6.0)  # until a restart leaves no replica in doubt
        await sim_recovery.lose_masters(cluster, 1, disks=True)
        for name in list(cluster.storing):
            cluster.world.crash(name, power_loss=False)
        await sim_recovery.load(cluster, 1, dump)
        await cluster.world.clock.sleep(15.0)  # the size is asked for before any server reports
        for n in (1, 2, 3):
            cluster.world.restart(f"chunkserver-{n}")
        async with cluster.client("heir") as heir:
            await sim_recovery.until_reported(cluster, heir, 3)
            await sim_recovery.recovery(heir, finish=True)
            await cluster.world.clock.sleep(10.0)  # until then a look-up shows the committed size
            await log.check(heir)

    simulate(tmp_path, scenario, masters=1, knobs=Knobs(rest_after_s=3.0))


@pytest.mark.parametrize("syncs", [2, 3, 6])
def test_a_removed_journal_leaves_no_task_behind(tmp_path: Path, syncs: int) -> None:
    """SQLite makes, syncs and removes a journal for each transaction."""

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("writer", sync=False) as client:

            async def tasks_after(transactions: int) -> list[str]:
                for _ in range(transactions):
                    file = await client.create_file(
                        Create(client.root_inode, b"j", 0o600, True, ROOT)
                    )
                    for _ in range(syncs):
                        await file.append(bytes(FIRST), ROOT)
                        await file.sync()
                    await file.close()
                    await client.perform(Unlink(client.root_inode, b"j", ROOT))
                await cluster.world.clock.sleep(30)
                tasks = (task.name for task in client.shared.nursery.child_tasks)
                return sorted(name for name in tasks if name.startswith("dfs.client."))

            await cluster.until_registered(client, 3)
            assert await tasks_after(1) == await tasks_after(5)

    simulate(tmp_path, scenario)
