"""If an old copy of a chunkserver's disk is put back, nobody reads from it until it is repaired."""

import copy
import errno
from dataclasses import dataclass, field, replace
from pathlib import Path

import pytest

from chunkserver.disk.moving import ReplicaMover
from dfs.config import ChunkserverLimits, MasterLimits
from dfs.errors import Failure
from dfs.messages.cluster import ServerMode, SetServerMode
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import Knobs, SimCluster
from tests.simulation.world.inode import Inode
from tests.support.scenarios import content, read_file, simulate, write_file
from tests.support.short_waits import short_retries, with_defaults
from tests.support.sim_replicas import chunks, overwrite

SIZE_BYTES = 300_000
EPOCHS_S = 13.0  # in which each disk has begun one, at the least
DISKS = ("/disk-a", "/disk-b")
FILES = [b"file %d" % n for n in range(6)]
SYNC = Knobs(sync=True, rest_after_s=3.0)
NO_OPERATOR = replace(SYNC, accept_empty_disks=True)  # a new disk is used at once


@pytest.fixture(autouse=True)
def _short_epochs():
    with with_defaults(ChunkserverLimits, epoch_s=6.0):
        yield


@dataclass
class Snapshot:
    """What stands on some disks of a server; by default nothing: they are new."""

    files: dict[str, Inode] = field(default_factory=dict)
    directories: list[str] = field(default_factory=list)


def snapshot(cluster: SimCluster, server: int, *disks: str) -> Snapshot:
    disk = cluster.world.disk(f"chunkserver-{server}")
    files = {path: inode for path, inode in disk._names.items() if path.startswith(disks)}
    directories = [path for path in disk._directories if path.startswith(disks)]
    return Snapshot(copy.deepcopy(files), directories)


async def put_back(cluster: SimCluster, server: int, old: Snapshot, *disks: str) -> None:
    """Stop the server in order, and start it with that on these disks."""
    name = f"chunkserver-{server}"
    await cluster.stop(name)
    cluster.world.crash(name, power_loss=False)
    start_with(cluster, server, old, *disks)


def start_with(cluster: SimCluster, server: int, old: Snapshot, *disks: str) -> None:
    name = f"chunkserver-{server}"
    disk = cluster.world.disk(name)
    disk._unsynced_names.clear()
    for each in disks:
        disk.wipe(each)
    disk._names.update(old.files)
    disk._directories.update(dict.fromkeys(old.directories))
    cluster.world.restart(name)


def digests(cluster: SimCluster) -> list[dict[int, int]]:
    """By chunk, what each server has."""
    found = []
    for server in cluster.storing.values():
        store, here = server.store, {}
        for handle in store.handles():
            entry = store.find(handle)
            replica = entry.directory.open(handle, known=entry.state)
            here[handle] = replica.blocks.digest()
            replica.close()
        found.append(here)
    return found


async def read_all(cluster: SimCluster, wanted: list[bytes]) -> None:
    """By clients that know nothing: each file from another server first."""
    for n, data in enumerate(wanted):
        async with cluster.client(f"reader-{n}") as reader:
            assert await read_file(reader, FILES[n]) == data


@pytest.mark.long_except("disks0")
@pytest.mark.parametrize("disks", [DISKS, DISKS[:1], DISKS[1:]])
def test_an_old_copy_of_a_disk_is_never_read_from(
    tmp_path: Path, expected_logs: ExpectedLogs, disks: tuple[str, ...]
) -> None:
    """Nor is the server's other disk distrusted."""
    expected_logs("has confirmed its disk yet|yet to be resynced|the request names")
    for disk in disks:
        expected_logs(f"{disk} is an old copy")

    async def scenario(cluster: SimCluster) -> None:
        before = [content(n, SIZE_BYTES) for n in range(len(FILES))]
        after = [content(100 + n, SIZE_BYTES) for n in range(len(FILES))]
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            for name, data in zip(FILES, before, strict=True):
                await write_file(client, name, data, sync=True)
            await cluster.world.clock.sleep(EPOCHS_S)
            old = snapshot(cluster, 3, *disks)
            concerned = sum("/replicas/" in path for path in old.files)
            assert concerned
            for name, data in zip(FILES, after, strict=True):
                await overwrite(client, name, data)
            versions = [c.version for c in chunks(cluster)]
            await cluster.world.clock.sleep(EPOCHS_S)
            await put_back(cluster, 3, old, *disks)
            for _ in range(4):
                await read_all(cluster, after)
            assert await cluster.until_redundant(120.0)
            await read_all(cluster, after)
            first, second, third = digests(cluster)
            assert first == second == third
            assert len(first) == len(FILES)
            raised = [c.version > v for c, v in zip(chunks(cluster), versions, strict=True)]
            assert sum(raised) == concerned
            assert not any(c.losses for c in chunks(cluster))

    simulate(tmp_path, scenario, masters=1, knobs=SYNC)


@short_retries
@with_defaults(MasterLimits, lost_wait_s=6.0)
@pytest.mark.parametrize("for_good", [False, pytest.param(True, marks=pytest.mark.long)])
def test_an_old_copy_is_no_source_while_the_others_may_return(
    tmp_path: Path, expected_logs: ExpectedLogs, *, for_good: bool
) -> None:
    expected_logs("is an old copy|not read|unreadable")
    expected_logs("every replica lost power|chain broken")

    async def scenario(cluster: SimCluster) -> None:
        world, before, after = cluster.world, content(0, SIZE_BYTES), content(100, SIZE_BYTES)
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            await write_file(client, FILES[0], before, sync=True)
            await world.clock.sleep(EPOCHS_S)
            old = snapshot(cluster, 3, *DISKS)
            await overwrite(client, FILES[0], after)
            await world.clock.sleep(EPOCHS_S)
        for n in (1, 2):
            world.crash(f"chunkserver-{n}")
        await put_back(cluster, 3, old, *DISKS)
        await world.clock.sleep(40.0)
        world.crash("chunkserver-3", power_loss=False)  # that it is old is remembered
        world.restart("chunkserver-3")
        await world.clock.sleep(20.0)
        async with cluster.client("reader") as reader:
            with pytest.raises(Failure, match="unreadable"):
                await read_file(reader, FILES[0])
            if for_good:
                for n in (1, 2):
                    await reader.cluster_call(SetServerMode(n, ServerMode.DRAINING))
                await world.clock.sleep(20.0)
            else:
                world.restart("chunkserver-1")
            assert await read_file(reader, FILES[0]) == (before if for_good else after)
            assert [c.losses for c in chunks(cluster)] == [int(for_good)]
            for n in (1, 2):  # who was given up has no say any more
                if not world.is_alive(f"chunkserver-{n}"):
                    world.restart(f"chunkserver-{n}")
                await reader.cluster_call(SetServerMode(n, ServerMode.IN_SERVICE))
            assert await cluster.until_redundant(120.0)
            assert await read_file(reader, FILES[0]) == (before if for_good else after)
        first, second, third = digests(cluster)
        assert first == second == third

    simulate(tmp_path, scenario, masters=1, knobs=SYNC)


def test_a_server_that_comes_back_from_a_crash_has_no_old_disks(tmp_path: Path) -> None:
    """Nothing is settled for one that was killed, nothing copied for one that lost power."""

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            for n, name in enumerate(FILES):
                await write_file(client, name, content(n, SIZE_BYTES), sync=True)
            await cluster.world.clock.sleep(EPOCHS_S)
            versions = [c.version for c in chunks(cluster)]
            for power_loss in (False, False, True, True):
                cluster.world.crash("chunkserver-3", power_loss=power_loss)
                cluster.world.restart("chunkserver-3")
                await cluster.world.clock.sleep(5.0)
                assert await cluster.until_redundant(60.0)
                assert power_loss or [c.version for c in chunks(cluster)] == versions
            assert not cluster.leadership().resync.copied_bytes

    simulate(tmp_path, scenario, masters=1, knobs=SYNC)


def test_a_power_loss_at_any_moment_makes_no_old_copy(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """No log says that there is one: an epoch is durable before anybody is told of it."""
    expected_logs("during the handshake")

    async def scenario(cluster: SimCluster) -> None:
        world, name = cluster.world, "chunkserver-3"
        crashes = 0
        for nth in range(1, 60):
            world.disk(name).crash_at_operation(nth)
            await world.clock.sleep(3.0)
            if not world.is_alive(name):
                crashes += 1
                world.restart(name)
        assert crashes > 20

    simulate(tmp_path, scenario, masters=1, knobs=SYNC)


def test_a_new_disk_is_none_and_one_that_was_away_is_brought_up_to_date(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """No log says of the new one that it is an old copy."""
    expected_logs("has lost its replica|stands in both|not read")

    async def scenario(cluster: SimCluster) -> None:
        after = [content(100 + n, SIZE_BYTES) for n in range(len(FILES))]
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            for n, name in enumerate(FILES):
                await write_file(client, name, content(n, SIZE_BYTES), sync=True)
            await cluster.world.clock.sleep(EPOCHS_S)
            away = snapshot(cluster, 3, "/disk-a")
            await put_back(cluster, 3, Snapshot(), "/disk-a")
            assert await cluster.until_redundant(120.0)
            for name, data in zip(FILES, after, strict=True):
                await overwrite(client, name, data)
            await cluster.world.clock.sleep(EPOCHS_S)
            expected_logs("/disk-a is an old copy, or was away")
            await put_back(cluster, 3, away, "/disk-a")
            await read_all(cluster, after)
            assert await cluster.until_redundant(120.0)
            await read_all(cluster, after)
            await cluster.world.clock.sleep(10.0)
            disk = cluster.world.disk("chunkserver-3")
            files = [path for each in DISKS for path in disk.files(f"{each}/replicas/")]
            assert len(files) == len(FILES), "older replicas take the returned disk's room"

    simulate(tmp_path, scenario, masters=1, knobs=NO_OPERATOR)


def test_a_disk_that_was_away_does_not_bring_old_data_back(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    """Its replicas were made anew on other disks, and written to; then it comes back alone."""
    expected_logs("has lost its replica|is an old copy, or was away|not read")

    async def scenario(cluster: SimCluster) -> None:
        world, after = cluster.world, content(100, SIZE_BYTES)
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            await write_file(client, FILES[0], content(0, SIZE_BYTES), sync=True)
            await world.clock.sleep(EPOCHS_S)
            away = snapshot(cluster, 3, *DISKS)
            await put_back(cluster, 3, Snapshot(), *DISKS)
            assert await cluster.until_redundant(120.0)
            await overwrite(client, FILES[0], after)
            await world.clock.sleep(EPOCHS_S)
        for name in ("chunkserver-1", "chunkserver-2"):
            await cluster.stop(name)
            world.crash(name, power_loss=False)
        await put_back(cluster, 3, away, *DISKS)
        await world.clock.sleep(10.0)
        for name in ("chunkserver-1", "chunkserver-2"):
            world.restart(name)
        async with cluster.client("reader") as reader:
            await cluster.until_registered(reader, 3)
            assert await cluster.until_redundant(120.0)
            assert await read_file(reader, FILES[0]) == after
        assert not any(c.losses for c in chunks(cluster))

    simulate(tmp_path, scenario, masters=1, knobs=NO_OPERATOR)


@pytest.mark.long_except("moved")
@pytest.mark.parametrize("how", ["moved", "made anew"])
def test_an_old_disk_does_not_displace_the_last_good_replica_on_another_disk(
    tmp_path: Path, expected_logs: ExpectedLogs, how: str
) -> None:
    """The old one is SETTLED, and the good one UNSETTLED. After a move they have one version."""
    expected_logs("")

    async def scenario(cluster: SimCluster) -> None:
        world, after = cluster.world, content(100, SIZE_BYTES)
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            await write_file(client, FILES[0], content(0, SIZE_BYTES), sync=True)
            await world.clock.sleep(EPOCHS_S)
            store = cluster.storing["chunkserver-3"].store
            [entry] = map(store.find, store.handles())
            first = entry.directory
            old = snapshot(cluster, 3, first.path)
            if how == "moved":
                [other] = [one for one in store.directories if one is not first]
                await ReplicaMover(store.env, store._limits, store)._move(entry, first, other)
            else:
                await put_back(cluster, 3, Snapshot(), first.path)
            await world.clock.sleep(EPOCHS_S)
            store = cluster.storing["chunkserver-3"].store
            assert store.find(entry.handle).directory.path != first.path
            await overwrite(client, FILES[0], after)
        for server in (1, 2, 3):
            world.crash(f"chunkserver-{server}", power_loss=False)
        start_with(cluster, 3, old, first.path)
        await world.clock.sleep(30.0)
        await read_all(cluster, [after])

    simulate(tmp_path, scenario, masters=1, knobs=SYNC)


def test_an_old_replica_that_cannot_be_deleted_stays_listed_as_old(
    tmp_path: Path, expected_logs: ExpectedLogs, monkeypatch: pytest.MonkeyPatch
) -> None:
    """It has the version of the current one, so the next start could not tell them apart."""
    expected_logs("")
    expected_logs("an older replica of .* stays", required=True)

    def refuse(*_: object) -> None:
        raise OSError(errno.EBUSY, "the file is busy")

    async def scenario(cluster: SimCluster) -> None:
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            await write_file(client, FILES[0], content(0, SIZE_BYTES), sync=True)
            await cluster.world.clock.sleep(EPOCHS_S)
            store = cluster.storing["chunkserver-3"].store
            [entry] = map(store.find, store.handles())
            first = entry.directory
            [other] = [one for one in store.directories if one is not first]
            old = snapshot(cluster, 3, first.path)
            await ReplicaMover(store.env, store._limits, store)._move(entry, first, other)
            await cluster.world.clock.sleep(EPOCHS_S)
        monkeypatch.setattr(type(first), "remove", refuse)
        await put_back(cluster, 3, old, first.path)
        await cluster.world.clock.sleep(10.0)
        store = cluster.storing["chunkserver-3"].store
        [first] = [one for one in store.directories if one.path == first.path]
        await store.delete_spares()
        assert store.still_old(first) == {entry.handle}
        monkeypatch.undo()
        await store.delete_spares()
        assert not store.still_old(first)

    simulate(tmp_path, scenario, knobs=SYNC)
