"""Unreadable rows never end so many masters that the cluster stops."""

import errno
from contextlib import suppress
from pathlib import Path
from types import SimpleNamespace

import pytest

from chunkserver.disk.format import DATA_OFFSET
from chunkserver.scrub.walk import verify
from dfs.client import Client
from dfs.client.snapshots import create as create_snapshot
from dfs.client.snapshots import schedule
from dfs.errors import Failure
from dfs.messages.cluster import ServerMode, SetServerMode
from dfs.messages.common import ROOT, Attributes, Credentials
from dfs.messages.feed import GetChanges
from dfs.messages.operations import (
    DropReplicas,
    Keep,
    MakeDirectory,
    RemoveDirectory,
    Rename,
    SetAttributes,
    Unlink,
)
from dfs.messages.trash import SetKeep
from dfs.rules.namespace.records import key
from master import tables as names
from master.history.feed import PRUNE_EVERY_S
from master.state import snapshots, trash
from master.state.activity import feed
from master.state.snapshots import past
from tests.conftest import ExpectedLogs
from tests.marks import always
from tests.simulation.cluster import PORT, SYNC_CHUNKS, SimCluster
from tests.support.scenarios import simulate, write_file
from tests.support.short_waits import advance_wall_time
from tests.support.sim_leases import let_leader_decide
from tests.support.sim_trash import until_kept

pytestmark = pytest.mark.three_masters


async def spoil(cluster: SimCluster, inode: int, *masters: str) -> None:
    """The inode is of no format that these know."""
    for master in masters:
        server = cluster.running[master]
        row = server.tables.get(names.INODES, key(inode))
        assert row is not None
        server.tables.put(names.INODES, key(inode), b"\x63" + row[1:])
        await server.raft.flush_applied()


async def spoil_all(
    cluster: SimCluster, table: str, prefix: bytes = b"", *, cuts: bool = False
) -> None:
    """No master can read any record of the table whose key begins like that."""
    await cluster.until_agreed()
    for server in cluster.running.values():
        for row_key, row in list(server.tables.scan(table)):
            if row_key.startswith(prefix):
                server.tables.put(table, row_key, row[:-1] if cuts else b"\x63" + row[1:])
        await server.raft.flush_applied()


async def make_directory(client: Client, name: bytes) -> int:
    made = await client.perform(MakeDirectory(client.root_inode, name, 0o755, ROOT))
    assert isinstance(made, Attributes)
    return made.inode


def alive(cluster: SimCluster) -> list[bool]:
    return [cluster.world.is_alive(f"master-{n}") for n in cluster.masters]


def test_who_alone_cannot_read_a_row_leaves_it_to_the_others(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("cannot read its own state|heartbeat")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            let_leader_decide(client)
            await cluster.until_registered(client, 3)
            inode = await make_directory(client, b"d")
            await cluster.until_agreed()
            await spoil(cluster, inode, cluster.leader())
            changed = await client.perform(SetAttributes(inode, ROOT, mode=0o700))
            assert isinstance(changed, Attributes)
            assert sorted(alive(cluster)) == [False, True, True]

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


def test_a_change_of_a_row_that_no_master_can_read_is_refused(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """In the log it would end them all, and again at each start."""
    expected_logs("cannot read its own state|cannot be read|heartbeat")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            let_leader_decide(client)
            await cluster.until_registered(client, 3)
            inode = await make_directory(client, b"d")
            await cluster.until_agreed()
            await spoil(cluster, inode, *cluster.running)
            for _ in range(3):
                with pytest.raises(Failure, match="damaged") as refused:
                    await client.perform(SetAttributes(inode, ROOT, mode=0o700))
                assert refused.value.errno == errno.EIO
            await make_directory(client, b"e")
            assert sorted(alive(cluster)) == [False, True, True]

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


def test_a_file_whose_chunks_no_master_can_read_harms_nothing_else(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """It cannot be cut; when it is removed its room stays taken, and servers keep what they have.

    A leader tries all that by itself, again and again: it would be the end of one after the other.
    """
    expected_logs(
        "cannot read its own state|cannot be read|heartbeat|lost|silent|settle|resync|register"
    )

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            inode = await write_file(client, b"f", b"x" * 100_000, sync=True)
            await spoil_all(cluster, names.CHUNKS)
            await client.perform(Unlink(client.root_inode, b"f", ROOT))
            await write_file(client, b"g", b"y" * 100_000, sync=True)
            gone = (await client.lookup(client.root_inode, b"g")).inode
            await client.perform(Unlink(client.root_inode, b"g", ROOT))
            cluster.world.crash("chunkserver-1")
            await cluster.start_chunkserver(1)
            await cluster.until_registered(client, 3)
            leader = cluster.running[cluster.leader()]
            with cluster.world.clock.fail_after(60):
                while leader.tables.get(names.INODES, key(gone)):
                    await cluster.world.clock.sleep(0.1)
            assert leader.tables.get(names.INODES, key(inode))
            assert alive(cluster) == [True, True, True]

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


@pytest.mark.parametrize("table", [names.CHUNKS, names.REPLICA_SETS, names.ORPHANS, names.COUNTERS])
def test_what_needs_a_record_that_no_master_can_read_ends_one_at_most(
    tmp_path: Path, expected_logs: ExpectedLogs, table: str
) -> None:
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            inode = await write_file(client, b"f", b"x" * 100_000, sync=True)
            file = await client.open_file(inode, ROOT, write=False)
            await client.perform(Unlink(client.root_inode, b"f", ROOT))
            await spoil_all(cluster, table)
            for _ in range(3):
                with suppress(Failure):
                    await client.perform(SetAttributes(inode, ROOT, size_bytes=0))
            await file.close()
            await cluster.world.clock.sleep(10)  # for what leaders do by themselves
            assert sum(alive(cluster)) >= 2

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


async def write_files(client: Client, count: int) -> list[int]:
    """Their inodes; each has a chunk."""
    data = b"x" * 100_000
    return [await write_file(client, b"%d" % n, data, sync=True) for n in range(count)]


async def spoil_chunk(cluster: SimCluster, client: Client, inode: int) -> int:
    """No master can read the record of a file's only chunk; its handle."""
    (chunk,) = (await client.chunk_map(inode, 0, 1)).chunks
    await cluster.until_agreed()
    for server in cluster.running.values():
        record = server.tables.get(names.CHUNKS, key(chunk.handle))
        assert record is not None
        server.tables.put(names.CHUNKS, key(chunk.handle), b"\x63" + record[1:])
        await server.raft.flush_applied()
    return chunk.handle


def test_a_failed_disk_is_emptied_of_all_but_a_chunk_that_no_master_can_read(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs(
        "cannot read its own state|cannot be read|read-only|silent|heartbeat|settled|resync"
    )

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            cluster.chunkservers[4] = f"chunkserver-4:{PORT}"
            await cluster.start_chunkserver(4)
            await cluster.until_registered(client, 4)
            inodes = await write_files(client, 9)
            store = cluster.storing["chunkserver-1"].store
            disk, here = store.directories[0], list[int]()
            for inode in inodes:
                (chunk,) = (await client.chunk_map(inode, 0, 1)).chunks
                if store.has(chunk.handle) and store.find(chunk.handle).directory is disk:
                    here.append(inode)
            assert len(here) > 1
            handle = await spoil_chunk(cluster, client, here[0])
            cluster.world.disk("chunkserver-1").fail(disk.path, errno.EROFS, "write")
            disk.failure(OSError(errno.EROFS, "read-only"))
            await cluster.world.clock.sleep(20)
            assert alive(cluster) == [True, True, True]
            for inode in here[1:]:
                (chunk,) = (await client.chunk_map(inode, 0, 1)).chunks
                assert 1 not in [replica.server for replica in chunk.replicas]
            assert store.has(handle)

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


def test_replicas_are_deleted_beside_those_of_a_chunk_that_no_master_can_read(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    expected_logs("cannot read its own state|cannot be read|silent|heartbeat|settled|resync")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            inodes = await write_files(client, 3)
            (chunk,) = (await client.chunk_map(inodes[0], 0, 1)).chunks
            left = chunk.replicas[0].server
            drop = DropReplicas(inodes[0], 0, chunk.handle, chunk.version, (left,))
            await client.perform(drop)
            handle = await spoil_chunk(cluster, client, inodes[0])
            for n in (1, 2):
                await client.perform(Unlink(client.root_inode, b"%d" % n, ROOT))
            await cluster.world.clock.sleep(20)
            assert [cluster.replicas(n) for n in cluster.chunkservers] == [{handle}] * 3

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


def test_damage_is_mended_beside_a_chunk_that_no_master_can_read(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """Servers tell of both in one message."""
    expected_logs("cannot read its own state|cannot be read|damaged|not reported|set aside")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            inodes = await write_files(client, 2)
            unreadable = await spoil_chunk(cluster, client, inodes[0])
            store = cluster.storing["chunkserver-1"].store
            disk = cluster.world.disk("chunkserver-1")
            for handle in store.handles():
                entry = store.find(handle)
                disk.flip_bit(entry.directory.replica_path(handle), DATA_OFFSET + 5)
                await verify(store, handle, 1)
            await cluster.world.clock.sleep(20)
            (mended,) = [handle for handle in store.handles() if handle != unreadable]
            assert store.damage.blocks(unreadable)
            assert not store.damage.blocks(mended)

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


@pytest.mark.parametrize("table", [names.DELETIONS, names.MODES, names.SERVERS, names.SETTINGS])
def test_chunks_are_repaired_without_what_no_master_can_read_of_servers(
    tmp_path: Path, expected_logs: ExpectedLogs, table: str
) -> None:
    """Where they are is written again when they register, the rest is for fsck."""
    expected_logs("cannot read its own state|heartbeat|silent|settled|resync|epochs")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            (inode,) = await write_files(client, 1)
            await client.cluster_call(SetServerMode(2, ServerMode.DRAINING, "/disk-a"))
            (chunk,) = (await client.chunk_map(inode, 0, 1)).chunks
            drop = DropReplicas(inode, 0, chunk.handle, chunk.version, (1,))
            await client.perform(drop)
            await spoil_all(cluster, table)
            cluster.world.crash(cluster.leader())
            for n in cluster.chunkservers:
                cluster.world.crash(f"chunkserver-{n}", power_loss=False)
                cluster.world.restart(f"chunkserver-{n}")
            await cluster.until_registered(client, 3)
            await cluster.world.clock.sleep(15)
            (chunk,) = (await client.chunk_map(inode, 0, 1)).chunks
            assert len([replica.address for replica in chunk.replicas if replica.address]) == 3
            assert sum(alive(cluster)) == 2

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


@pytest.mark.parametrize("record", [trash.COUNT, feed.ON, snapshots.CATALOG, past.PAST])
def test_a_damaged_record_of_history_ends_one_master_at_most(
    tmp_path: Path, expected_logs: ExpectedLogs, record: bytes
) -> None:
    """Plain changes of names read these records, though their rules do not."""
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await until_kept(cluster, client)
            root = client.root_inode
            inode = await make_directory(client, b"d")
            for name in (b"e", b"f"):
                await make_directory(client, name)
            await write_file(client, b"old", b"x", sync=True)
            await advance_wall_time(cluster.world.clock, 30)
            await client.perform(RemoveDirectory(root, b"e", ROOT, keep=Keep.ALONE))
            if record == feed.ON:
                await client.cluster_call(GetChanges())
            elif record != trash.COUNT:
                await create_snapshot(client, b"s")
                await client.perform(SetAttributes(inode, ROOT, mode=0o750))
            await spoil_all(cluster, names.SETTINGS, record)
            chmod = SetAttributes(inode, ROOT, mode=0o700)
            removal = RemoveDirectory(root, b"f", ROOT, keep=Keep.ALONE)
            creation = MakeDirectory(inode, b"g", 0o755, ROOT)
            for operation in (chmod, creation, Unlink(root, b"old", ROOT), removal):
                with suppress(Failure):
                    await client.perform(operation)
            await cluster.world.clock.sleep(10)
            assert sum(alive(cluster)) >= 2

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


@pytest.mark.parametrize("record", [trash.COUNT, trash.KEEPS, b"lost o", b"lost r", b"lost n"])
def test_a_removal_that_needs_a_damaged_record_of_the_trash_ends_one_master_at_most(
    tmp_path: Path, expected_logs: ExpectedLogs, record: bytes
) -> None:
    """The leader does not try out the first removal of a name, but reads what it needs."""
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await until_kept(cluster, client)
            root = client.root_inode
            await client.cluster_call(SetKeep(root, 1, ROOT))
            await write_files(client, 3)
            await advance_wall_time(cluster.world.clock, 30)
            await client.perform(Unlink(root, b"0", ROOT))
            await client.perform(Rename(root, b"1", root, b"0", 0, ROOT))
            await client.commit()
            tables = cluster.running[cluster.leader()].tables
            assert any(at.startswith(record) for at, _ in tables.scan(names.SETTINGS))
            await spoil_all(cluster, names.SETTINGS, record)
            with pytest.raises(Failure):  # noqa: PT012
                await client.perform(Unlink(root, b"0" if record == b"lost n" else b"2", ROOT))
                await client.commit()
            await cluster.world.clock.sleep(10)
            assert sum(alive(cluster)) >= 2

    simulate(tmp_path, scenario)


async def make_history(cluster: SimCluster, client: Client) -> None:
    """Let the masters have every kind of record of the trash, the feed and snapshots."""
    root = client.root_inode
    await until_kept(cluster, client)
    await client.cluster_call(GetChanges())
    await client.cluster_call(SetKeep(root, 1, ROOT))
    await write_files(client, 2)
    await write_file(client, b"small", b"x", sync=True)
    await schedule(client, 60, 1)
    await create_snapshot(client, b"s")
    await advance_wall_time(cluster.world.clock, 30)
    await client.perform(Rename(root, b"1", root, b"moved", 0, ROOT))
    for name in (b"0", b"small"):
        await client.perform(Unlink(root, name, ROOT))


async def let_history_expire(cluster: SimCluster) -> None:
    """Under a new leader, which has nothing cached."""
    cluster.world.crash(leader := cluster.leader())
    cluster.world.restart(leader)
    await cluster.world.clock.sleep(PRUNE_EVERY_S)
    for _ in range(3):
        await advance_wall_time(cluster.world.clock, 270)
        await cluster.world.clock.sleep(PRUNE_EVERY_S)


def test_undamaged_history_expires_in_that_time(tmp_path: Path) -> None:
    """So the leader of the next test gets to the damaged records."""

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await make_history(cluster, client)
        assert trash.count(cluster.leading().tables)
        began_ns = cluster.world.clock.wall_ns()
        await let_history_expire(cluster)
        tables = cluster.leading().tables
        assert not trash.count(tables)
        scheduled, _named = (one.to_message(tables) for one in snapshots.up_to(tables))
        assert scheduled.taken_ns > began_ns + 500 * 10**9

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


HISTORY = [f"lost {c}" for c in "cdimnotw"] + [f"feed {c}" for c in "gkno"]
HISTORY += [f"snap {c}" for c in "cefilnps"]


@pytest.mark.parametrize("damage", always(("format", "length"), "length"))
@pytest.mark.parametrize("prefix", always(HISTORY, "feed o"))
def test_a_leader_goes_on_beside_damaged_records_of_history(
    tmp_path: Path, expected_logs: ExpectedLogs, prefix: str, damage: str
) -> None:
    """It prunes the trash and the feed, and takes and removes snapshots, all by itself."""
    expected_logs(".")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await make_history(cluster, client)
        tables = cluster.running[cluster.leader()].tables
        assert any(at.startswith(prefix.encode()) for at, _ in tables.scan(names.SETTINGS))
        await spoil_all(cluster, names.SETTINGS, prefix.encode(), cuts=damage == "length")
        await let_history_expire(cluster)
        assert sum(alive(cluster)) >= 2

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


def test_a_damaged_cursor_or_count_of_repairs_stops_nothing(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await make_history(cluster, client)
        await spoil_all(cluster, names.SETTINGS, snapshots.CURSORS, cuts=True)
        tables = cluster.running[cluster.leader()].tables
        assert {one.to_message(tables).cursor for one in snapshots.up_to(tables)} == {None}
        assert feed.repairs(SimpleNamespace(get=lambda table, at: b"\x01")) != feed.repairs(tables)

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)


def test_a_caller_whose_uid_no_record_can_hold_harms_no_master(tmp_path: Path) -> None:
    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await until_kept(cluster, client)
            root = client.root_inode
            await client.perform(SetAttributes(root, ROOT, mode=0o777))
            await make_directory(client, b"d")
            stranger = Credentials(1 << 32, 0)
            await client.perform(RemoveDirectory(root, b"d", stranger, keep=Keep.ALONE))
            await cluster.until_agreed()
            assert alive(cluster) == [True, True, True]
            assert trash.count(cluster.running[cluster.leader()].tables) == 1

    simulate(tmp_path, scenario, knobs=SYNC_CHUNKS)
