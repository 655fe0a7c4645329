"""What saves seeks loses nothing: the index of headers, parallel starts, and group commits."""

import errno
import random
from collections import Counter
from contextlib import closing, contextmanager, suppress

import pytest
import trio

from chunkserver.disk import format as layout
from chunkserver.disk.blocks import Blocks
from chunkserver.disk.changes import Part
from chunkserver.disk.datadir import DataDir
from chunkserver.disk.format import new_header
from chunkserver.disk.group_commit import GroupCommit, NewReplica
from chunkserver.disk.header_index import SLOT_BYTES
from chunkserver.disk.headers import headers_after_stop
from chunkserver.disk.incoming import IncomingReplicas
from chunkserver.disk.indexing import update_index
from chunkserver.disk.store import Store
from chunkserver.scrub import state as scrub_state
from dfs.errors import Code, Failure
from dfs.messages.chunks import ReplicaState, WriteChunk
from dfs.messages.scrubbing import ControlScrub, ScrubAction
from dfs.rules.chunk.checksums import piece_checksums
from dfs.runtime import DiskSpace
from tests.chunkserver.disk.stores import get, put, store_on
from tests.client.scene import Scene, play
from tests.client.small_files import check, unpack, write_like_tar
from tests.simulation.mutants.kinds import DIRECTED
from tests.simulation.taps import Taps
from tests.simulation.world import World
from tests.simulation.world.disk import SimDisk, SimFile
from tests.simulation.world.env import NodeEnded
from tests.support.scenarios import content, read_file, simulate, write_file

pytestmark = pytest.mark.three_masters

NODE = "node"
INDEX = "/a/arriving/0"
GIB = 1 << 30


@pytest.fixture(autouse=True)
def _faults_are_logged(expected_logs):
    expected_logs("")


@contextmanager
def until_the_node_ends():
    with suppress(NodeEnded):
        yield


async def started(world: World, *paths: str, **limits: float) -> Store:
    store = store_on(world.env(NODE), *paths or ("/a",), index_after_replicas=1, **limits)
    await store.start()
    return store


async def index_all(store: Store) -> None:
    await update_index(store.env, store.directories[0], store.turns, at_least=1)


async def with_indexed_replicas(world: World, replicas: int) -> Store:
    store = await started(world)
    for handle in range(1, replicas + 1):
        await put(store, handle, 0, b"old")
        await store.syncs.sync(handle, clean=True)
    await index_all(store)
    return store


def new_replica(handle: int, version: int = 1) -> NewReplica:
    data = content(handle, 5000)
    return NewReplica(
        new_header(handle, version), Part(0, memoryview(data), piece_checksums(data, 0))
    )


def check_against_headers(store: Store) -> None:
    """The start has found what reading every header would find."""
    disk = store.env.disk
    for entry in map(store.find, store.handles()):
        with closing(entry.directory.open_apart(entry.handle)) as file:
            header, _ = headers_after_stop(file, "")[0]
            assert entry.length_bytes == layout.true_length(header, file.size())
        assert (entry.version, entry.generation) == (header.version, header.generation)
        assert entry.state is layout.state_after_stop(header, disk.boot())


def calls_of(taps: Taps, cls: type, method: str) -> list[tuple]:
    calls = []

    def note(original, _, *arguments):
        calls.append(arguments)
        return original(_, *arguments)

    taps.around(cls, method, note)
    return calls


# -- the index


async def change_at_random(store: Store, chance: random.Random) -> None:
    directory = store.directories[0]
    for _ in range(8):
        handle = chance.randint(1, 3)
        step = chance.choice(("append", "truncate", "resync", "replace", "replace in a batch"))
        if step == "append" or not store.has(handle):
            await put(store, handle, chance.randrange(9000), b"new")
        async with store.turns.enter(handle):
            entry = store.find(handle)
            version = entry.version + 1
            if step == "truncate":
                await store.truncate(entry, entry.generation + 1, entry.length_bytes // 2)
            elif step == "resync":
                await store.change(entry, lambda r: r.fence(r.version + 1, ReplicaState.UNSETTLED))
                await store.change(entry, lambda r: r.serve(r.generation))
            elif step == "replace":
                await store.delete(handle)
                await store.create(handle, version, 0)
            elif step == "replace in a batch":
                await store.delete(handle)
                [replica] = await GroupCommit(store.env, directory).create(
                    [new_replica(handle, version)]
                )
                store.add_created(directory, replica)
        await store.syncs.sync(handle, clean=chance.random() < 0.7)


async def live_until_crash(world: World, chance: random.Random) -> None:
    async def keep_indexing() -> None:
        with until_the_node_ends():
            while True:
                await index_all(store)
                await world.clock.sleep(chance.uniform(0, 0.003))

    store = await started(world)
    check_against_headers(store)
    power_loss = chance.random() < 0.6
    world.disk(NODE).crash_at_operation(chance.randint(1, 150), power_loss=power_loss)
    async with trio.open_nursery() as nursery:
        nursery.start_soon(keep_indexing)
        with until_the_node_ends():
            await change_at_random(store, chance)
            world.crash(NODE, power_loss=power_loss)
        nursery.cancel_scope.cancel()
    world.disk(NODE).crash_at_operation(0)


def crash_again_and_again(seed: int) -> None:
    world, chance = World(seed), random.Random(seed)

    async def main() -> None:
        await with_indexed_replicas(world, 3)
        world.crash(NODE)
        for _ in range(6):
            await live_until_crash(world, chance)

    world.run(main)


def test_the_index_agrees_with_the_headers_after_any_crash(tmp_path):
    for seed in range(25):
        crash_again_and_again(seed)


@pytest.mark.seeds(25)
def test_the_index_survives_more_crashes(seed):
    crash_again_and_again(seed)


def test_a_replica_from_a_batch_does_not_inherit_a_record(tmp_path):
    world = World(1)

    async def main() -> None:
        store = await with_indexed_replicas(world, 1)
        await store.delete(1)
        await commit_batches(store, 1)
        world.crash(NODE)
        check_against_headers(await started(world))

    world.run(main)


def test_a_record_that_a_killed_process_has_erased_does_not_return(tmp_path):
    async def main() -> None:
        store = await with_indexed_replicas(world, 1)
        with closing(store.env.disk.open(INDEX, write=True)) as file:
            file.pwrite([bytes(SLOT_BYTES)], SLOT_BYTES)
        world.crash(NODE, power_loss=False)
        await put(await started(world), 1, 3, b"new")
        world.crash(NODE)
        check_against_headers(await started(world))

    for seed in range(8):
        world = World(seed)
        world.run(main)


@pytest.mark.parametrize(
    ("damage", "headers_read"), [("none", 1), ("record", 2), ("magic", 10), ("sector", 10)]
)
def test_a_start_reads_only_headers_without_a_valid_record(damage, headers_read):
    world = World(1)

    async def main() -> None:
        await put(await with_indexed_replicas(world, 10), 1, 3, b"new")
        world.crash(NODE)
        if damage == "sector":
            world.disk(NODE).spoil(INDEX, 0, 512)
        elif damage != "none":
            world.disk(NODE).flip_bit(INDEX, 9 if damage == "magic" else 5 * SLOT_BYTES + 15)
        with Taps() as taps:
            reads = calls_of(taps, DataDir, "scan_file")
            store = await started(world)
        assert len(reads) == headers_read
        assert len(store.handles()) == 10
        assert store.directories[0].writable
        check_against_headers(store)

    world.run(main)


def test_a_file_that_was_replaced_from_outside_is_not_served_as_indexed(tmp_path):
    world = World(1)

    async def main() -> None:
        store = await with_indexed_replicas(world, 1)
        path = store.directories[0].replica_path(1)
        backup = store.env.disk.read_file(path)
        await put(store, 1, 0, b"newer")
        await store.stop()
        store.env.disk.write_file(path, backup)
        world.crash(NODE)
        store = await started(world)
        with pytest.raises(Failure) as refusal:
            await get(store, 1, 0, 5)
        assert refusal.value.code is Code.STALE_VERSION
        assert store.take_unreported() == [1]
        world.crash(NODE)
        check_against_headers(await started(world))

    world.run(main)


def test_a_start_notices_many_damaged_files_despite_the_index(tmp_path):
    world = World(1)

    async def main() -> None:
        await with_indexed_replicas(world, 40)
        world.crash(NODE)
        with Taps() as taps:
            reads = calls_of(taps, DataDir, "scan_file")
            store = await started(world)
        assert not reads
        for path in world.disk(NODE).files("/a/replicas/")[20:]:
            store.env.disk.write_file(path, bytes(5000))
        world.crash(NODE)
        with pytest.raises(Failure, match="20 of 40 replicas have no valid header"):
            await started(world)

    world.run(main)


def test_a_bad_sector_in_the_index_costs_only_the_index(tmp_path):
    world = World(1)

    def pwrite(original, file, *arguments):
        if file._path == INDEX:
            raise OSError(errno.EIO, "a bad sector")
        original(file, *arguments)

    async def main() -> None:
        store = await with_indexed_replicas(world, 3)
        with Taps() as taps:
            taps.around(SimFile, "pwrite", pwrite)
            await put(store, 1, 3, b"new")
            await put(store, 2, 3, b"new")
        assert store.directories[0].writable
        world.crash(NODE)
        check_against_headers(await started(world))

    world.run(main)


# -- all disks at once


@pytest.mark.parametrize(("steps_per_s", "is_left_behind"), [(1, True), (50, False)])
def test_a_start_waits_for_a_long_scan_unless_the_disk_limps(steps_per_s, is_left_behind):
    world = World(1)

    async def main() -> None:
        store = store_on(world.env(NODE), "/a", "/b")
        world.disk(NODE).hang("/a")  # a simulated thread does all its work in one moment
        async with trio.open_nursery() as nursery:
            nursery.start_soon(store.start)
            for _ in range(60):
                store.directories[0].scan_steps += steps_per_s
                await world.clock.sleep(1)
            world.disk(NODE).go_on()
        assert [disk.is_missing for disk in store.directories] == [is_left_behind, False]

    world.run(main)


def test_a_server_starts_without_a_hung_disk_and_adds_it_later(tmp_path):
    async def scenario(cluster) -> None:
        world, name = cluster.world, "chunkserver-1"
        async with cluster.client() as client:
            await cluster.until_registered(client, 3)
            files = {b"%d" % n: content(n, 50_000) for n in range(4)}
            for path, data in files.items():
                await write_file(client, path, data, sync=True)
            world.crash(name)
            world.disk(name).hang("/disk-a")
            world.restart(name)
            await world.clock.sleep(20)
            hung, sound = cluster.storing[name].store.directories
            reported = hung.report()
            assert sound.vouched
            pause = ControlScrub(ScrubAction.PAUSE)
            await client.shared.pool.call(cluster.chunkservers[1], pause, timeout_s=1.0)
            world.disk(name).go_on()
            assert not reported.healthy
            await world.clock.sleep(5)
            assert hung.vouched
            assert hung.writable
            stored = world.env(name).disk.read_file("/disk-a/scrub.json")
            assert scrub_state.decode(stored).paused
            assert await cluster.until_redundant(100)
            assert {path: await read_file(client, path) for path in files} == files

    simulate(tmp_path, scenario, 1, masters=1)


def test_a_start_sets_aside_an_arriving_replica_that_it_cannot_read(tmp_path):
    world, path = World(1), f"/a/arriving/{7:016x}"

    async def main() -> None:
        store = await started(world)
        IncomingReplicas(store.env, store.directories[0]).begin(7, 1, 0, b"").close()
        world.crash(NODE, power_loss=False)
        world.disk(NODE).spoil(path, 0, layout.HEADER_BYTES)
        store = await started(world)
        assert list(store.directories[0].quarantine.handles()) == [7]

    world.run(main)


def test_a_hung_disk_keeps_no_other_from_syncing(tmp_path):
    world = World(1)

    async def main() -> None:
        store = await started(world, "/a", "/b", rest_after_s=1)
        for handle in range(1, 9):
            await put(store, handle, 0, b"data")
        world.disk(NODE).hang("/a")
        async with trio.open_nursery() as nursery:
            nursery.start_soon(store.syncs.bring_to_rest)
            await world.clock.sleep(2)
            unsynced = [store.find(handle).directory.path for handle in store.syncs.in_use()]
            world.disk(NODE).go_on()
            nursery.cancel_scope.cancel()
        assert unsynced == ["/a"] * 4

    world.run(main)


def test_disks_take_turns_by_their_free_space_up_to_a_cap(tmp_path):
    free_gib = {"/a": 100, "/b": 100, "/c": 100, "/emptier": 200, "/new": 1000, "/full": 0}
    world = World(1)

    async def main() -> None:
        store = await started(world, *free_gib, reserve_bytes=0, pack_reserve_bytes=0)
        chosen = Counter(store.place(handle).path for handle in range(1, 81))
        assert chosen == {"/a": 10, "/b": 10, "/c": 10, "/emptier": 20, "/new": 30}

    with Taps() as taps:
        taps.replace(SimDisk, "space", lambda _, path: DiskSpace(1000 * GIB, free_gib[path] * GIB))
        world.run(main)


def test_sequential_reads_reach_a_spinning_disk_in_order(tmp_path):
    world, offsets = World(1), range(0, 8 << 20, 1 << 20)

    async def main() -> None:
        store = await with_indexed_replicas(world, 1)
        store.directories[0].sync_times_s.append(0.01)
        async with trio.open_nursery() as nursery:
            for offset in offsets:
                nursery.start_soon(store.warm, store.find(1), offset, offsets.step)
                await world.clock.sleep(1e-6)

    with Taps() as taps:
        reads = calls_of(taps, Blocks, "warm")
        world.run(main)
    assert [offset for offset, _ in reads] == list(offsets)


# -- group commits


async def commit_batches(store: Store, batches: int) -> list[int]:
    """Create batches of two replicas at the same time. Returns the acknowledged handles."""
    commit, acknowledged = GroupCommit(store.env, store.directories[0]), []

    async def create(*handles: int) -> None:
        with until_the_node_ends(), suppress(Failure):
            await commit.create([new_replica(handle) for handle in handles])
            if not store.env.dead:
                acknowledged.extend(handles)

    async with trio.open_nursery() as nursery:
        for batch in range(batches):
            nursery.start_soon(create, 2 * batch + 1, 2 * batch + 2)
    return acknowledged


def test_a_power_cut_in_a_group_commit_leaves_no_damage(tmp_path):
    async def main() -> bool:
        store = await started(world)
        world.disk(NODE).crash_at_operation(operation, power_loss=operation % 3 > 0)
        acknowledged = await commit_batches(store, 2)
        world.disk(NODE).crash_at_operation(0)
        if store.env.dead:
            await started(world)
        world.crash(NODE)
        store = await started(world)
        assert not store.directories[0].unreadable
        assert not world.disk(NODE).files("/a/arriving/")
        for handle in acknowledged:
            assert store.has(handle)
            assert await get(store, handle, 0, 5000) == content(handle, 5000)
        return len(acknowledged) == 4

    for operation in range(1, 100):
        world = World(operation)
        is_complete = world.run(main)
    assert is_complete


def test_waiting_batches_share_a_commit_and_fail_alone(tmp_path):
    world = World(1)

    async def main() -> None:
        store = await started(world)
        world.disk(NODE).fail(f"/a/arriving/{4:016x}", errno.ENOSPC, "write")
        with Taps() as taps:
            commits = calls_of(taps, DataDir, "sync_entries")
            assert sorted(await commit_batches(store, 4)) == [1, 2, 5, 6, 7, 8]
        assert len(commits) == 1
        assert len(world.disk(NODE).files("/a/replicas/")) == 6
        assert not world.disk(NODE).files("/a/arriving/")

    world.run(main)


def test_a_batch_is_awaited_while_slow_disks_advance(tmp_path):
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            files = await unpack(s, client, 5)
            for server in s.servers:
                s.world.disk(server).sync_delay_s = 0.2
                for disk in s.cluster.storing[server].store.directories:
                    disk.lane._inline_below_s = 0  # as after slow work
            began = s.clock.monotonic()
            await client.sync_all()
            assert s.doors.count(WriteChunk) == len(s.servers)  # the first file
            assert s.clock.monotonic() - began > client.shared.limits.data_timeout_s
            assert all(
                server.store.syncs.in_use_count <= 3 for server in s.cluster.storing.values()
            )
            await check(s, files)

    play(tmp_path, scene)


def test_files_stay_in_batches_while_the_disks_are_behind(tmp_path):
    async def scene(s: Scene) -> None:
        async with s.mount() as client:
            files = await unpack(s, client, 3)
            for server in s.servers:
                s.world.disk(server).sync_delay_s = 0.2
            for number in range(20):
                data = content(number, 30_000)
                files[await write_like_tar(client, b"late %d" % number, data)] = data
                await s.clock.sleep(0.15)
            await client.sync_all()
            assert s.doors.count(WriteChunk) == len(s.servers)  # the first file
            await check(s, files)

    play(tmp_path, scene)


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name, one in DIRECTED.items() if one.area == "seeks"])
def test_a_mutant_is_found(name, tmp_path):
    with Taps() as taps:
        DIRECTED[name].plant(taps)
        with pytest.raises(BaseException) as caught:  # noqa: PT011
            globals()[DIRECTED[name].test](tmp_path)
    assert BaseExceptionGroup("", [caught.value]).subgroup((AssertionError, pytest.fail.Exception))
