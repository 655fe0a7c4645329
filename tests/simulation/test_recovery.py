"""A cluster without masters is founded anew from one of them or a dump; files stay readable."""

import copy
import errno
from dataclasses import replace
from itertools import product
from pathlib import Path

import pytest
import trio

from dfs.cli.operators.fsck_client import Checks
from dfs.client import Client, snapshots
from dfs.errors import Code, Failure
from dfs.messages.cluster import AddMaster, ServerMode, SetServerMode
from dfs.messages.common import ROOT
from dfs.messages.metadata import Numbered, Submit, SubmitDone
from dfs.messages.operations import DropReplicas, MakeDirectory, Unlink
from dfs.net.rpc import Request
from master.backup import actions as meta_work
from master.backup import refounding, survivor
from master.backup.format import Header, frames
from master.state import queries
from master.state.recovery import JUMP
from tests.conftest import ExpectedLogs
from tests.master.state.memory_tables import MemoryTables
from tests.simulation.cluster import SYNC_CHUNKS, SimCluster
from tests.support.scenarios import content, names, read_file, simulate, write_file
from tests.support.sim_recovery import (
    DUMP,
    found_anew,
    load,
    lose_masters,
    make_dump,
    recovery,
    start_master,
    the_noise_of_lost_masters,
    until_reported,
)
from tests.support.sim_replicas import chunks, overwrite

pytestmark = pytest.mark.three_masters


async def lose_all_but_a_dump(cluster: SimCluster) -> bytes:
    """It has `file`; the masters' disks are gone, the chunkservers live."""
    async with cluster.client("client-1") as client:
        await cluster.until_registered(client, 3)
        await write_file(client, b"file", content(1, 1000), sync=True)
        dump = await make_dump(cluster)
    await lose_masters(cluster, 1, 2, 3, disks=True)
    return dump


async def grow(cluster: SimCluster, client: Client, *numbers: int) -> None:
    """Bring the group to more masters, on empty disks."""
    for n in numbers:
        cluster.world.disk(f"master-{n}").wipe()
        await start_master(cluster, n)
        await client.cluster_call(AddMaster(n, cluster.masters[n]))


def test_a_dump_brings_back_a_cluster_whose_masters_are_all_gone(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    the_noise_of_lost_masters(expected_logs)

    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        before, after = content(1, 300_000), content(2, 300_000)
        async with cluster.client("client-1") as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"kept", before, sync=True)
            await write_file(client, b"changed", before, sync=True)
            dump = await make_dump(cluster)
            world.crash("chunkserver-3", power_loss=False)
            await write_file(client, b"changed", after, sync=True)  # a new version, without 3
            await write_file(client, b"made later", after, sync=True)
            await cluster.until_agreed()
        await lose_masters(cluster, 1, 2, 3, disks=True)
        world.restart("chunkserver-3")
        world.crash("chunkserver-2", power_loss=False)
        await load(cluster, 1, dump)
        async with cluster.client("client-2") as client:
            await until_reported(cluster, client, 2)
            world.restart("chunkserver-2")
            status = await until_reported(cluster, client, 3)
            changed = await client.lookup(client.root_inode, b"changed")
            (chunk,) = (await client.chunk_map(changed.inode, 0, 1)).chunks
            assert sorted(replica.server for replica in chunk.replicas) == [1, 2]
            assert status.under_way
            assert status.adopted == 1
            assert status.missing_chunks == 0
            unknown = {row[0]: row[3] for row in status.servers}
            assert unknown == {1: 1, 2: 1, 3: 0}
            assert await names(client) == [b"changed", b"kept"]
            assert await read_file(client, b"kept") == before
            assert await read_file(client, b"changed") == after
            await refused(cluster, client)
            assert not (await recovery(client, finish=True)).under_way
            await cluster.until_registered(client, 3)
            await write_file(client, b"new", after)
            assert await read_file(client, b"new") == after
            await grow(cluster, client, 2, 3)
            await cluster.until_agreed()
            await cluster.until_clean()
            cluster.check_invariants()
            assert await read_file(client, b"changed") == after

    simulate(tmp_path, scenario, knobs=replace(SYNC_CHUNKS, rest_after_s=3.0))


async def refused(cluster: SimCluster, client: Client) -> None:
    """Nothing can be changed while the cluster recovers."""
    leading = cluster.leading()
    session = client.session
    connection = next(one for one in leading._shared.endpoint.inbound if one.peer.role == "client")
    operation = MakeDirectory(client.root_inode, b"not now", 0o755, ROOT)
    for kind in (Submit, SubmitDone):  # asked for, and answered by the client already
        message = kind(session, 1, (Numbered(1, operation),))
        handler = leading.handlers()[kind]
        with pytest.raises(Failure, match="dfs meta recovered") as caught:
            handler(Request(message, memoryview(b""), connection))
        assert caught.value.code is Code.UNAVAILABLE


def test_who_lost_a_change_with_its_session_can_read_while_the_cluster_recovers(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """The change was on its way when the masters died, and nothing can be changed for now."""
    the_noise_of_lost_masters(expected_logs)
    expected_logs("session .* has expired|changes of names and attributes are lost|data was lost")

    async def scenario(cluster: SimCluster) -> None:
        clock = cluster.world.clock
        async with cluster.client("client-1", sync=False) as client:
            await cluster.until_registered(client, 3)
            dump = await make_dump(cluster)
            await client.perform(MakeDirectory(client.root_inode, b"first", 0o755, ROOT))
            await client.commit()
            await client.perform(MakeDirectory(client.root_inode, b"lost", 0o755, ROOT))
            await lose_masters(cluster, 1, disks=True)
            await clock.sleep(2.0)
            await load(cluster, 1, dump)
            lost = client.session
            while client.session in (0, lost):
                await clock.sleep(0.1)
            asked = client.shared.meter.row_misses
            with clock.fail_after(5.0):
                assert await names(client) == []
            assert client.shared.meter.row_misses < asked + 3
            assert client.shared.sessions.commits.uncommitted == 0
            with pytest.raises(Failure, match="has expired"):
                await client.commit()
            await recovery(client, finish=True)
            await client.perform(MakeDirectory(client.root_inode, b"new", 0o755, ROOT))
            with clock.fail_after(5.0):
                await client.commit()

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS, masters=1)


def test_what_was_made_after_the_dump_is_never_taken_for_something_new(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    the_noise_of_lost_masters(expected_logs)

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("client-1") as client:
            await cluster.until_registered(client, 3)
            inode = await write_file(client, b"grows", b"x" * 1000, sync=True)
            dump = await make_dump(cluster)
            file = await client.open_file(inode, ROOT, write=True)
            await file.write(1000, b"y" * 1000)  # within the same chunk, beyond the dump's size
            await file.sync()
            await file.close()
            lost = await write_file(client, b"lost", b"z" * 1000, sync=True)
        await lose_masters(cluster, 1, disks=True)
        await load(cluster, 1, dump)
        async with cluster.client("client-2") as client:
            await until_reported(cluster, client, 3)
            await recovery(client, finish=True)
            await cluster.until_registered(client, 3)
            file = await client.open_file(inode, ROOT, write=True)
            await file.write(3000, b"w")
            await file.sync()
            await file.close()
            wanted = b"x" * 1000 + bytes(2000) + b"w"
            assert await read_file(client, b"grows") == wanted
            new = await write_file(client, b"new", b"n" * 1000)
            assert new >= JUMP
            assert lost < JUMP
            chunks = (await client.chunk_map(new, 0, 1)).chunks
            assert chunks[0].handle >= JUMP
            await cluster.until_clean()
            cluster.check_invariants()

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS, masters=1)


def test_masters_on_empty_disks_do_not_have_the_data_deleted(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """They begin a new cluster of the old name, which knows no chunk: nobody may obey it."""
    the_noise_of_lost_masters(expected_logs)

    async def scenario(cluster: SimCluster) -> None:
        dump = await lose_all_but_a_dump(cluster)
        for n in cluster.masters:
            await start_master(cluster, n)
        await cluster.until_leader()
        await cluster.world.clock.sleep(20.0)
        assert all(cluster.storing[f"chunkserver-{n}"].store.handles() for n in (1, 2, 3))
        await lose_masters(cluster, 1, 2, 3, disks=True)
        await load(cluster, 1, dump)
        async with cluster.client("client-2") as client:
            await until_reported(cluster, client, 3)
            assert await read_file(client, b"file") == content(1, 1000)

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


def test_masters_on_old_disks_do_not_have_deleted_what_was_made_since(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    the_noise_of_lost_masters(expected_logs)

    async def scenario(cluster: SimCluster) -> None:
        world, data = cluster.world, content(1, 1000)
        async with cluster.client("client-1") as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"old", data, sync=True)
            await cluster.until_agreed()
        disks = {n: world.disk(f"master-{n}") for n in cluster.masters}
        await lose_masters(cluster, *disks, disks=False)
        old = {n: copy.deepcopy(disk._names) for n, disk in disks.items()}
        for n in disks:
            await start_master(cluster, n)
        async with cluster.client("client-2") as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"new", data, sync=True)
        await world.clock.sleep(6.0)  # its replicas are at rest
        await lose_masters(cluster, *disks, disks=True)
        for n, disk in disks.items():
            disk._names = old[n]
            await start_master(cluster, n)
        await cluster.until_leader()
        await world.clock.sleep(20.0)
        assert all(len(cluster.storing[f"chunkserver-{n}"].store.handles()) == 2 for n in disks)
        await lose_masters(cluster, *disks, disks=False)
        await found_anew(cluster, 1, refounding.recover)
        async with cluster.client("client-3") as client:
            status = await until_reported(cluster, client, 3)
            assert {row[3] for row in status.servers} == {1}
            assert await read_file(client, b"old") == data

    simulate(tmp_path, scenario, knobs=replace(SYNC_CHUNKS, rest_after_s=3.0))


def test_a_dump_can_be_loaded_twice(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    """What was made after the first time has the handles that would be given out next."""
    the_noise_of_lost_masters(expected_logs)

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("client-1") as client:
            await cluster.until_registered(client, 3)
            dump = await make_dump(cluster)
        handles = []
        for n in range(2):
            await lose_masters(cluster, 1, disks=True)
            await load(cluster, 1, dump)
            async with cluster.client(f"again-{n}") as client:
                await until_reported(cluster, client, 3)
                await recovery(client, finish=True)
                await cluster.until_registered(client, 3)
                inode = await write_file(client, b"new", content(n, 1000), sync=True)
                assert await read_file(client, b"new") == content(n, 1000)
                (chunk,) = (await client.chunk_map(inode, 0, 1)).chunks
                handles.append(chunk.handle)
        assert handles[0] < handles[1]

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS, masters=1)


@pytest.mark.parametrize(("applied", "term"), [(1, 0), (2, 1)])
def test_a_group_founded_with_the_state_of_a_new_cluster_can_grow(
    applied: int, term: int, tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """The log must not begin where that of a new master does: it would never ask for the state."""
    the_noise_of_lost_masters(expected_logs)

    async def scenario(cluster: SimCluster) -> None:
        await lose_masters(cluster, 1, 2, 3, disks=True)
        header = Header("sim", 1, applied, term, 1)
        await load(cluster, 1, b"".join(frames(header, MemoryTables(), 500)))
        async with cluster.client("client-1") as client:
            await recovery(client, finish=True)
            await grow(cluster, client, 2)
            await cluster.until_agreed()
            cluster.check_invariants()

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


def test_a_check_mends_nothing_while_the_cluster_recovers(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """What a check has the leader told is no server's report of what it has."""
    the_noise_of_lost_masters(expected_logs)

    async def scenario(cluster: SimCluster) -> None:
        dump = await lose_all_but_a_dump(cluster)
        store = cluster.storing["chunkserver-2"].store
        await store.delete(*store.handles())
        await load(cluster, 1, dump)
        async with cluster.client("client-2") as client:
            before = await until_reported(cluster, client, 3)
            checked = await cluster.fsck(client)
            assert [f.kind for f in checked.repairable] == ["missing-replica"]
            checks = Checks(cluster.world.env("fsck"), client)
            (refused,) = await checks.repair(checked, checked.repairable, lambda _: None)
            assert "dfs meta recovered" in refused.text
            assert (await recovery(client)).servers == before.servers

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


@pytest.mark.seeds(0)
def test_one_surviving_master_is_made_a_cluster_again(
    tmp_path: Path, seed: int, expected_logs: ExpectedLogs
) -> None:
    the_noise_of_lost_masters(expected_logs)
    expected_logs("replaced by one founded anew")

    async def scenario(cluster: SimCluster) -> None:
        world, data = cluster.world, content(3, 1 << 20)
        async with cluster.client("client-1") as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"file", data, sync=True)
            await cluster.until_agreed()
        last = int(cluster.leader()[-1])
        others = [n for n in cluster.masters if n != last]
        world.crash(f"master-{last}")
        with pytest.raises(Failure, match="is alive"):
            await survivor.check_alone(world.env(f"master-{last}"), cluster._master_config(last))
        await lose_masters(cluster, last, *others, disks=False)
        founded = await found_anew(cluster, last, refounding.recover)
        assert founded.inodes == 2
        assert world.env(f"master-{last}").disk.exists(founded.replaced)
        async with cluster.client("client-2") as client:
            status = await until_reported(cluster, client, 3)
            assert (status.adopted, status.missing_chunks) == (0, 0)
            assert {row[3] for row in status.servers} == {0}
            await recovery(client, finish=True)
            await cluster.until_registered(client, 3)
            assert await read_file(client, b"file") == data
            # The old ones come back, and are told that their time is over.
            for n in others:
                await start_master(cluster, n)
            while any(world.is_alive(f"master-{n}") for n in others):
                await world.clock.sleep(0.1)
            told = [reason for name, reason in world.endings if name != f"master-{last}"]
            assert sum("replaced by one founded anew" in reason for reason in told) == 2
            assert cluster.leader() == f"master-{last}"
            await grow(cluster, client, *others)
            await write_file(client, b"more", data)
            await cluster.until_agreed()
            await cluster.until_clean()
            cluster.check_invariants()

    simulate(tmp_path, scenario, seed, knobs=SYNC_CHUNKS)


def test_a_dump_of_a_master_that_was_killed_has_what_was_acknowledged_last(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """It is in the log, but the state on disk may be a moment older."""
    the_noise_of_lost_masters(expected_logs)
    expected_logs("session not closed")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("client-1") as client:
            await cluster.until_registered(client, 3)
            await client.perform(MakeDirectory(client.root_inode, b"last", 0o755, ROOT))
            leader = int(cluster.leader().removeprefix("master-"))
            await lose_masters(cluster, 1, 2, 3, disks=False)
        env, config = cluster.world.env(f"master-{leader}"), cluster._master_config(leader)
        env.disk.make_directory("/data-of-the-operator")
        await meta_work.dump_offline(env, config, DUMP)
        dump = env.disk.read_file(DUMP)
        cluster.world.disk(f"master-{leader}").wipe()
        cluster.world.crash(f"master-{leader}", power_loss=False)
        await load(cluster, leader, dump)
        async with cluster.client("client-2") as client:
            assert await names(client) == [b"last"]

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


def test_a_recovery_without_room_takes_none(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    """Else the master could not even be started as it was: it needs room for its log."""
    the_noise_of_lost_masters(expected_logs)

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("client-1") as client:
            await cluster.until_registered(client, 3)
            await cluster.until_agreed()
        await lose_masters(cluster, 1, 2, 3, disks=False)
        media, before = cluster.world.disk("master-1"), cluster.world.disk("master-1").files("/")
        media.fail("/data/state.mdb.replaced", errno.ENOSPC)
        with pytest.raises((OSError, Failure), match="No space left"):
            await found_anew(cluster, 1, refounding.recover)
        assert media.files("/") == before

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


def test_chunkservers_obey_the_new_group_even_where_the_old_one_has_a_majority(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    the_noise_of_lost_masters(expected_logs)

    async def scenario(cluster: SimCluster) -> None:
        world, data = cluster.world, content(4, 1 << 20)
        async with cluster.client("client-1") as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"file", data, sync=True)
            await cluster.until_agreed()
        for n in cluster.masters:
            world.crash(f"master-{n}")
        await found_anew(cluster, 1, refounding.recover)
        async with cluster.client("client-2") as client:
            await until_reported(cluster, client, 3)
            await recovery(client, finish=True)
            await cluster.until_registered(client, 3)
            await write_file(client, b"new", data)
        # Now master 1 is away, and the two others lead again, as they did before.
        world.crash("master-1")
        cluster.running.pop("master-1")
        for n in (2, 3):
            await start_master(cluster, n)
        old = cluster.running[await cluster.until_leader()]
        for n in cluster.chunkservers:
            world.restart(f"chunkserver-{n}")
        await world.clock.sleep(20.0)
        assert old.leadership is not None
        assert old.leadership.chunkservers.alive() == []
        assert all(len(cluster.replicas(n)) == 2 for n in cluster.chunkservers)
        assert queries.counts(old.tables).chunks == 1  # it would have had the new one deleted

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


def test_a_load_needs_an_empty_directory_and_the_right_cluster(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        dump = await make_dump(cluster)
        disk = world.env("elsewhere").disk
        disk.make_directory("/data-of-the-operator")
        disk.write_file(DUMP, dump)
        config = cluster._master_config(1)
        await refounding.load(world.env("elsewhere"), config, DUMP)
        world.crash("elsewhere")
        with pytest.raises(Failure, match="holds a master's state already") as caught:
            await refounding.load(world.env("elsewhere"), config, DUMP)
        assert caught.value.code is Code.CONFIG

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


async def unlink(client: Client, name: bytes) -> None:
    await client.perform(Unlink(client.root_inode, name, ROOT))


def test_nobody_waits_for_a_server_that_was_drained_and_is_gone(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    the_noise_of_lost_masters(expected_logs)

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("client-1") as client:
            await cluster.until_registered(client, 4)
            await write_file(client, b"file", content(1, 100_000), sync=True)
            await client.cluster_call(SetServerMode(4, ServerMode.DRAINING))
            while queries.held(cluster.leading().tables).get(4):
                await cluster.world.clock.sleep(0.5)
            dump = await make_dump(cluster)
        cluster.world.crash("chunkserver-4")
        await lose_masters(cluster, 1, disks=True)
        await load(cluster, 1, dump)
        async with cluster.client("client-2") as client:
            status = await until_reported(cluster, client, 3)
            assert meta_work.unreported(status) == []
            assert await read_file(client, b"file") == content(1, 100_000)

    simulate(tmp_path, scenario, chunkservers=4, knobs=SYNC_CHUNKS, masters=1)


def test_what_was_deleted_after_the_dump_is_listed_as_missing(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    the_noise_of_lost_masters(expected_logs)

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client("client-1") as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"kept", content(2, 1 << 20), sync=True)
            await snapshots.create(client, b"sound")
            inode = await write_file(client, b"deleted later", content(1, 1 << 20), sync=True)
            await snapshots.create(client, b"damaged")
            (chunk,) = (await client.chunk_map(inode, 0, 1)).chunks
            dump = await make_dump(cluster)
            await snapshots.remove(client, (await snapshots.listed(client)).snapshots[0])
            await unlink(client, b"deleted later")
            while any(chunk.handle in cluster.replicas(n) for n in cluster.chunkservers):
                await cluster.world.clock.sleep(0.5)
        await lose_masters(cluster, 1, disks=True)
        await load(cluster, 1, dump)
        async with cluster.client("client-2") as client:
            status = await until_reported(cluster, client, 3)
            assert (status.chunks, status.missing_chunks) == (2, 1)
            assert status.missing == ((inode, 0, chunk.handle),)
            report = "\n".join(meta_work.recovery_report(status))
            assert f"inode {inode} chunk 0 (handle {chunk.handle:x})" in report
            assert status.damaged_snapshots == ("damaged",)
            assert report.endswith("\n  damaged")
            assert await read_file(client, b"kept") == content(2, 1 << 20)

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS, masters=1)


def test_file_data_waits_for_the_last_chunkserver(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    the_noise_of_lost_masters(expected_logs)

    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        async with cluster.client("client-1") as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"file", b"old" * 1000, sync=True)
            dump = await make_dump(cluster)
            world.crash("chunkserver-3", power_loss=False)
            await write_file(client, b"file", b"new" * 1000, sync=True)
            await world.clock.sleep(6)  # the replicas come to rest: a stop leaves no doubts
        await lose_masters(cluster, 1, disks=True)
        # Only the server that was left behind is there, and its version is the map's.
        for n in (1, 2):
            world.crash(f"chunkserver-{n}", power_loss=False)
        world.restart("chunkserver-3")
        await load(cluster, 1, dump)
        async with cluster.client("client-2") as client:
            status = await until_reported(cluster, client, 1)
            assert meta_work.unreported(status) == [1, 2]
            with trio.move_on_after(5):
                await read_file(client, b"file")
                raise AssertionError("what was left behind has been read")
            for n in (1, 2):
                world.restart(f"chunkserver-{n}")
            await until_reported(cluster, client, 3)
            assert await read_file(client, b"file") == b"new" * 1000

    simulate(tmp_path, scenario, knobs=replace(SYNC_CHUNKS, rest_after_s=3.0), masters=1)


def test_a_recovery_goes_on_after_a_restart_and_holds_all_deletions(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    the_noise_of_lost_masters(expected_logs)

    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        async with cluster.client("client-1") as client:
            await cluster.until_registered(client, 3)
            inode = await write_file(client, b"open", content(1, 1 << 20), sync=True)
            file = await client.open_file(inode, ROOT, write=False)
            await unlink(client, b"open")  # an orphan, for as long as it is open
            dump = await make_dump(cluster)
            await file.close()
        await lose_masters(cluster, 1, disks=True)
        await load(cluster, 1, dump)
        async with cluster.client("client-2") as client:
            await until_reported(cluster, client, 3)
            await start_master(cluster, 1)
            await cluster.until_leader()
            await until_reported(cluster, client, 3)
            await world.clock.sleep(30.0)
            assert queries.orphans(cluster.leading().tables, 10) == (inode,)
            await recovery(client, finish=True)
            await cluster.until_registered(client, 3)
            await cluster.until_clean()
            assert queries.counts(cluster.leading().tables).chunks == 0

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS, masters=1)


def test_replicas_of_a_newer_version_are_kept_though_the_master_restarts_between_their_reports(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    the_noise_of_lost_masters(expected_logs)

    async def scenario(cluster: SimCluster) -> None:
        world = cluster.world
        async with cluster.client("client-1") as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"file", content(1, 300_000), sync=True)
            dump = await make_dump(cluster)
            world.crash("chunkserver-3", power_loss=False)
            await overwrite(client, b"file", content(2, 300_000))
        await lose_masters(cluster, 1, disks=True)
        world.crash("chunkserver-2", power_loss=False)
        await load(cluster, 1, dump)
        async with cluster.client("client-2") as client:
            await until_reported(cluster, client, 1)
            assert [chunk.servers for chunk in chunks(cluster)] == [(1,)]
            await start_master(cluster, 1)
            await cluster.until_leader()
            world.restart("chunkserver-2")
            await until_reported(cluster, client, 2)
            assert [chunk.servers for chunk in chunks(cluster)] == [(1, 2)]

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS, masters=1)


def test_who_was_away_when_a_recovery_ended_holds_no_version_that_is_given_out_now(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """It would be read from and written to, with other bytes than the chunk's other replicas."""
    the_noise_of_lost_masters(expected_logs)
    expected_logs("not read|not resynced")

    async def scenario(cluster: SimCluster) -> None:
        world, data = cluster.world, content(1, 300_000)
        async with cluster.client("client-1") as client:
            await cluster.until_registered(client, 3)
            await write_file(client, b"file", data, sync=True)
            dump = await make_dump(cluster)
            world.crash("chunkserver-3", power_loss=False)
            await overwrite(client, b"file", content(2, 300_000))
            assert [c.version for c in chunks(cluster)] == [2]  # on the other two
        await lose_masters(cluster, 1, disks=True)
        for server, master in product((1, 2), cluster.masters):
            world.partition(f"chunkserver-{server}", f"master-{master}")
        world.restart("chunkserver-3")
        await load(cluster, 1, dump)
        async with cluster.client("client-2") as client:
            await until_reported(cluster, client, 1)
            await recovery(client, finish=True)
            await cluster.until_registered(client, 1)
            (old,) = chunks(cluster)
            await client.perform(DropReplicas(old.inode, 0, old.handle, old.version, (2,)))
            (new,) = chunks(cluster)
            assert sorted(new.servers) == [1, 3]
            await read_often(cluster, data)
            world.heal()
            await read_often(cluster, data)
            assert await cluster.until_redundant(120.0)
            await read_often(cluster, data)

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS, masters=1)


async def read_often(cluster: SimCluster, data: bytes) -> None:
    """From one server and from another."""
    for n in range(4):
        async with cluster.client(f"reader-{n}") as reader:
            assert await read_file(reader, b"file") == data
