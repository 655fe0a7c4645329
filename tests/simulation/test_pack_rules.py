"""Rules of packs that need an order of events which seeds rarely reach, and their mutants."""

import random
from collections.abc import AsyncIterator, Awaitable, Callable
from contextlib import asynccontextmanager, suppress
from dataclasses import replace
from pathlib import Path
from typing import Any

import pytest
import trio

from chunkserver.packs import reader
from dfs.client import classes, snapshots
from dfs.client.chunks.fetching import ChunkFetcher
from dfs.client.prefetch import whole_chunks
from dfs.config import ChunkserverLimits
from dfs.errors import Code, Failure
from dfs.layout import BLOCK_BYTES
from dfs.messages.chunks import ReplicaState
from dfs.messages.classes import NEVER
from dfs.messages.common import ROOT
from dfs.messages.operations import Create
from dfs.messages.packs import PackChunks, VerifyBodies
from dfs.messages.scrubbing import ControlScrub, ScrubAction
from dfs.messages.snapshots import Schedule, SetSchedule
from dfs.messages.trash import SetKeep
from dfs.rules.chunk import segments
from dfs.rules.chunk.checksums import piece_checksums
from dfs.rules.chunk.recipes import Recipe
from dfs.rules.namespace.records import key2
from master.packs.jobs import Jobs
from master.packs.upkeep import Upkeep
from master.state import queries
from master.state.packs import packing
from master.state.packs.pack_commands import CommitPacked, CutTail, ReplaceBody
from master.state.records import Chunk
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import BUCKETS_DIR, CHUNKS, KEYS_DIR, SYNC_CHUNKS
from tests.simulation.job_steps import JobSteps
from tests.simulation.mutants.kinds import DIRECTED
from tests.simulation.taps import Taps
from tests.support import sim_bucket, sim_recovery
from tests.support.deferred_sizes import Log
from tests.support.scenarios import content, read_file, write_file
from tests.support.sim_packs import Packs, simulate, text

KIB = 1 << 10
Scenario = Callable[[Packs, Taps], Awaitable[None]]


@pytest.fixture(autouse=True)
def _noise(expected_logs: ExpectedLogs) -> None:
    expected_logs("")


def play(directory: Path, servers: int, scenario: Scenario, **more: Any) -> None:
    with Taps() as taps:
        simulate(directory, servers, lambda p: scenario(p, taps), **more)


class Gate:
    """Holds up the first call of a method whose last argument is of that type."""

    def __init__(self, taps: Taps, owner: type, name: str, kind: type = object) -> None:
        self.reached, self.opened, self.argument = trio.Event(), trio.Event(), None

        async def wait(original: Callable[..., Awaitable[Any]], *arguments: Any) -> Any:
            if isinstance(arguments[-1], kind) and not self.reached.is_set():
                self.argument = arguments[-1]
                self.reached.set()
                await self.opened.wait()
            return await original(*arguments)

        taps.around(owner, name, wait)


@asynccontextmanager
async def before(p: Packs, gate: Gate) -> AsyncIterator[Any]:
    """The body runs while the gate holds a job up."""
    await p.until(gate.reached.is_set)
    yield gate.argument
    gate.opened.set()
    await p.world.clock.sleep(1.0)


async def pack_soon(p: Packs) -> None:
    await p.change(after_s=0)
    await classes.freeze(p.client)


async def chunk_of(p: Packs, inode: int) -> Chunk:
    await p.client.commit()
    handle = (await p.client.chunk_map(inode, 0, 1)).chunks[0].handle
    return queries.chunk_by_handle(p.tables, handle)


async def overwrite(p: Packs, server: int, handle: int) -> None:
    """Give a replica other bytes, with valid checksums."""
    store, data = p.cluster.storing[f"chunkserver-{server}"].store, memoryview(b"x" * 100)
    await store.write(store.find(handle), 0, data, piece_checksums(data, 0))
    await store.syncs.sync(handle, clean=True)


async def use_a_bucket(p: Packs) -> sim_bucket.SimBucket:
    outside = sim_bucket.SimBucket()
    await p.world.start(sim_bucket.NODE, outside.run)
    p.put_key("key")
    for server in p.cluster.chunkservers:
        disk = p.world.env(f"chunkserver-{server}").disk
        disk.make_directory(BUCKETS_DIR)
        disk.write_file(f"{BUCKETS_DIR}/outside.toml", sim_bucket.SETTINGS_FILE)
    one = await p.create("far", after_s=0, key="key", bucket="outside")
    await classes.set_class(p.client, p.client.root_inode, one.number, ROOT)
    return outside


async def coded(p: Packs, k: int, m: int, size: int = 300 * KIB):
    await p.change(k=k, m=m)
    await p.write(b"f", content(1, size))
    await p.apply()
    return p.packs()[0]


def bad_memory(taps: Taps, memory: str) -> JobSteps:
    steps = JobSteps()
    steps.attach(taps)
    steps.bad_memory[memory] = random.Random(1)
    return steps


# -- what is packed


def test_replicas_that_differ_are_not_packed(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        inode = await p.write(b"f", text(1, 100 * KIB))
        await classes.freeze(p.client)
        first, gate = await chunk_of(p, inode), Gate(taps, Jobs, "commit")
        await overwrite(p, first.servers[-1], first.handle)
        await p.change(after_s=0)
        async with before(p, gate):
            assert (await chunk_of(p, inode)).version > first.version
            await p.cluster.check_replicas(p.client, inode, 1)
        p.files.clear()  # the resync may have chosen either

    play(tmp_path, 3, scenario)


def test_a_chunk_is_not_packed_while_a_replica_is_away(tmp_path: Path) -> None:
    async def scenario(p: Packs, _: Taps) -> None:
        inode = await p.write(b"f", text(1, 100 * KIB))
        await classes.freeze(p.client)
        name = f"chunkserver-{(await chunk_of(p, inode)).servers[0]}"
        p.world.crash(name)
        await p.world.clock.sleep(1.0)
        await p.change(after_s=0)
        await p.world.clock.sleep(8.0)
        assert not p.packs()
        p.world.restart(name)
        await p.until(p.packs)

    play(tmp_path, 4, scenario)


def test_a_chunk_with_a_deferred_size_is_not_packed(tmp_path: Path) -> None:
    """A snapshot ends deferred sizes first, unless that is stuck. So this asks the rule itself."""

    async def scenario(p: Packs, _: Taps) -> None:
        log = Log(p.cluster, 20)
        await p.world.start("writer", log.write)
        chunk = queries.chunk_by_handle(p.tables, max(p.cluster.replicas(1)))
        assert not packing.may_pack(p.tables, chunk, 0)
        p.world.crash("writer")
        await p.apply()
        assert p.packs()
        await log.check(p.client)

    play(tmp_path, 3, scenario, knobs=replace(CHUNKS, small_files=True))


# -- failed and slow jobs


def test_a_job_that_loses_its_leader_leaves_nothing_behind(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        outside = await use_a_bucket(p)
        for name in (b"outside", b"inside"):
            gate = Gate(taps, Jobs, "commit")
            await p.write(name, text(1, 100 * KIB))
            await pack_soon(p)
            await p.until(gate.reached.is_set)
            p.world.crash("master-1")
            p.world.restart("master-1")
            await p.cluster.until_leader()
            await p.apply()
            await p.remove(name)
            await classes.set_class(p.client, p.client.root_inode, 0, ROOT)
        await p.until(lambda: len(outside.objects) == 1 and not p.on_disks(of_packs=True), 30)

    play(tmp_path, 3, scenario, knobs=replace(CHUNKS, unknown_grace_s=600.0))


def test_a_slow_job_keeps_its_body_in_the_bucket(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        await use_a_bucket(p)
        gate = Gate(taps, Jobs, "commit")
        await p.write(b"f", text(1, 100 * KIB))
        await pack_soon(p)
        async with before(p, gate):
            await p.world.clock.sleep(3 * CHUNKS.deletion_grace_s)
        assert p.packs()

    play(tmp_path, 3, scenario)


def test_a_job_is_not_committed_if_a_server_has_lost_its_disks(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        gate = Gate(taps, Jobs, "commit")
        await p.change(k=2, m=2)
        chunk = await chunk_of(p, await p.write(b"f", content(1, 100 * KIB)))
        [server] = {*p.cluster.chunkservers} - {*chunk.servers}
        await pack_soon(p)
        async with before(p, gate):
            p.world.crash(name := f"chunkserver-{server}")
            p.world.disk(name).wipe()
            p.world.restart(name)
            await p.world.clock.sleep(1.0)
            await p.cluster.until_registered(p.client, 4)
            assert await p.cluster.until_redundant(60.0)
        await p.until(p.packs)
        assert p.cluster.replicas(server) >= p.cluster.wanted_replicas(server)

    play(tmp_path, 4, scenario, knobs=replace(CHUNKS, accept_empty_disks=True, sync=True))


@pytest.mark.parametrize("code", [(0, 0), (2, 2)])
def test_damage_that_is_found_before_the_commit_is_not_forgotten(
    tmp_path: Path, code: tuple[int, int]
) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        gate = Gate(taps, Jobs, "commit")
        await p.change(k=code[0], m=code[1])
        await p.write(b"f", content(1, 100 * KIB))
        await pack_soon(p)
        async with before(p, gate) as command:
            place = command.bodies[0].place
            replica, handle = place.replicas[0][0], place.body.handles[0]
            await p.world.clock.sleep(3 * CHUNKS.unknown_grace_s)  # new replicas are reported once
            p.damage(replica.server, handle, 0)
            await p.client.shared.pool.call(
                replica.address, ControlScrub(ScrubAction.START), timeout_s=2.0
            )
            store = p.cluster.storing[f"chunkserver-{replica.server}"].store
            await p.until(lambda: any(one.damaged for one in store.reports()))
            await p.world.clock.sleep(1.0)
        await p.until(lambda: p.packs() and not any(one.damaged for one in store.reports()), 60)

    play(tmp_path, 4, scenario)


def test_an_unpacked_chunk_survives_a_power_cut(tmp_path: Path) -> None:
    async def scenario(p: Packs, _: Taps) -> None:
        for n in range(8):  # a power cut keeps some of what was not synced
            await p.write(b"%d" % n, text(n, 20 * KIB))
        await p.apply()
        await p.change(after_s=NEVER)
        await p.until(lambda: not p.packs())
        for name in p.cluster.storing:
            p.world.crash(name, power_loss=True)
            p.world.isolate(name)  # or a resync completes a replica before it is looked at
            p.world.restart(name)
        await p.world.clock.sleep(0.1)
        states = [r.state for one in p.cluster.storing.values() for r in one.store.reports()]
        assert len(states) >= 3 * len(p.files)
        assert ReplicaState.JOINING not in states
        p.world.heal()

    play(tmp_path, 3, scenario)


# -- the read-back


def test_another_server_reads_a_body_back(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        servers: dict[type, int] = {}

        def order(original: Callable[..., Any], jobs: Jobs, server: int, message: object) -> Any:
            servers[type(message)] = server
            return original(jobs, server, message)

        taps.around(Jobs, "order", order)
        await coded(p, 0, 0, 20 * KIB)
        assert servers[PackChunks] != servers[VerifyBodies]

    play(tmp_path, 3, scenario)


def test_a_rewrite_with_bad_memory_replaces_nothing(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        await coded(p, 0, 0)
        steps = bad_memory(taps, "item")
        await p.change(k=2, m=2)
        await p.until(lambda: p.packs()[0].body.m)
        assert not steps.bad_memory

    play(tmp_path, 4, scenario)


def test_segments_that_are_taken_over_in_a_wrong_order_replace_nothing(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        await coded(p, 0, 0, 1000 * KIB)
        await p.overwrite(b"f", 0, b"new")
        swapped: list[Recipe] = []

        def encode(original: Callable[[Recipe], bytes], recipe: Recipe) -> bytes:
            if not swapped:
                swapped.append(recipe)
                at = len(recipe.parts) // 2
                recipe.parts[at : at + 2] = reversed(recipe.parts[at : at + 2])
            return original(recipe)

        taps.around(Recipe, "encode", encode)
        await p.apply()
        assert swapped

    play(tmp_path, 3, scenario)


def test_wrong_parity_is_not_committed(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        steps = bad_memory(taps, "parity")
        servers = p.servers(await coded(p, 2, 2))
        assert not steps.bad_memory
        for server in servers[:2]:
            p.world.crash(f"chunkserver-{server}")

    play(tmp_path, 4, scenario)


# -- races with the commit


async def half_dead(p: Packs) -> None:
    """Make a pack in which only the file `a` uses the segments of `content(1, ...)`."""
    await p.write(b"one", content(2, 20 * KIB))
    await p.write(b"a", content(1, 200 * KIB))
    await p.write(b"another", content(3, 20 * KIB))
    await p.apply()


def test_a_chunk_is_not_committed_if_a_rewrite_has_dropped_its_segments(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        await half_dead(p)
        gate = Gate(taps, Jobs, "propose", CommitPacked)
        await p.write(b"b", p.files[b"a"])
        await pack_soon(p)
        async with before(p, gate):
            await p.remove(b"a")
            await p.world.clock.sleep(3.0)
            await classes.compact(p.client, [0])
            assert p.packs()[0].body.length_bytes < 100 * KIB
        await p.apply()

    play(tmp_path, 3, scenario)


def test_a_rewrite_is_not_committed_if_its_pack_has_got_new_uses(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        await half_dead(p)
        commit, rewriting = (Gate(taps, Jobs, "propose", c) for c in (CommitPacked, ReplaceBody))
        await p.write(b"b", p.files[b"a"])
        await pack_soon(p)
        await p.until(commit.reached.is_set)
        await p.remove(b"a")
        async with before(p, rewriting), before(p, commit):
            assert len(p.packs()) == 1
        await p.cluster.until_clean()

    play(tmp_path, 3, scenario, knobs=replace(CHUNKS, pack_interval_s=2.0))


def test_a_chunk_is_not_committed_if_its_version_has_changed(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        gate = Gate(taps, Jobs, "propose", CommitPacked)
        inode = await p.write(b"f", text(1, 100 * KIB))
        await pack_soon(p)
        async with before(p, gate) as command:
            [read] = command.chunks
            p.cluster.leadership().resync.doubt(read.handle, read.version)
            await p.world.clock.sleep(3.0)
            assert (await chunk_of(p, inode)).version > read.version
        await p.until(p.packs)
        assert (await chunk_of(p, inode)).packing.pack != read.pack

    play(tmp_path, 3, scenario)


def test_nothing_is_deduplicated_against_a_degraded_pack(tmp_path: Path) -> None:
    async def scenario(p: Packs, _: Taps) -> None:
        first = await coded(p, 2, 2)
        p.world.crash(f"chunkserver-{p.servers(first)[0]}")
        await p.world.clock.sleep(1.0)
        inode = await p.write(b"again", p.files[b"f"])
        await classes.freeze(p.client)
        await classes.apply(p.client, None)
        assert first.number not in (await chunk_of(p, inode)).packing.packs

    play(tmp_path, 5, scenario, knobs=replace(CHUNKS, repair_grace_s=600.0))


def test_a_late_fsync_needs_no_replicas_and_reports_a_loss(tmp_path: Path) -> None:
    async def scenario(p: Packs, _: Taps) -> None:
        files = []
        for name in (b"lost", b"kept"):
            files.append(await p.client.create_file(Create(1, name, 0o644, True, ROOT)))
            await files[-1].write(0, content(1, 100 * KIB))
            await files[-1].flush()
            await p.client.commit()
            for server in p.cluster.storing if name == b"lost" else ():
                p.world.crash(server, power_loss=True)
                p.world.restart(server)
            await p.world.clock.sleep(2.0)
            assert await p.cluster.until_redundant(60.0)
        await p.apply()
        await files[1].sync()
        with pytest.raises(Failure) as caught:
            await files[0].sync()
        assert caught.value.code is Code.DISK
        for file in files:
            with suppress(Failure):
                await file.close()

    play(tmp_path, 3, scenario)


# -- reading and repair


def test_a_read_with_bad_memory_gives_no_wrong_bytes(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        await coded(p, 0, 0)
        faults = [1]

        def decompress(item: bytes) -> bytes:
            data = bytes(segments.decompress(item))
            return data[::-1] if len(data) > 10 * KIB and faults and faults.pop() else data

        taps.replace(reader, "decompress", decompress)
        # An older client leaves the decompression to the server.
        taps.replace(ChunkFetcher, "_travels_compressed", lambda *_: False)
        taps.replace(whole_chunks, "is_plain", lambda *_: False)
        await p.check()
        assert not faults

    play(tmp_path, 3, scenario)


def test_a_client_with_bad_memory_reads_no_wrong_bytes(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        await coded(p, 0, 0)
        faults, extract = [1], segments.extract

        def extract_badly(*arguments) -> bytes:
            return extract(*arguments)[:: -1 if faults and faults.pop() else 1]

        taps.replace(segments, "extract", extract_badly)
        await p.check()
        assert not faults

    play(tmp_path, 3, scenario)


def test_a_piece_with_wrong_bytes_and_valid_checksums_is_passed_over(tmp_path: Path) -> None:
    async def scenario(p: Packs, _: Taps) -> None:
        pack = await coded(p, 2, 2)
        await overwrite(p, p.servers(pack)[0], pack.body.handles[0])

    play(tmp_path, 4, scenario)


def test_an_item_that_is_gone_is_a_stale_version(tmp_path: Path) -> None:
    async def scenario(p: Packs, _: Taps) -> None:
        await half_dead(p)
        chunk = await chunk_of(p, (await p.client.lookup(1, b"a")).inode)
        packs = p.cluster.storing["chunkserver-1"].metrics.packs.reader
        recipe = await packs.recipe(chunk.handle, chunk.packing[:2])
        await p.remove(b"a")
        await p.compact()
        with pytest.raises(Failure) as caught:
            await packs.read(recipe, 0, 100)
        assert caught.value.code is Code.STALE_VERSION

    play(tmp_path, 3, scenario)


def test_a_server_that_cannot_learn_the_new_place_of_a_pack_does_not_call_it_lost(
    tmp_path: Path,
) -> None:
    async def scenario(p: Packs, _: Taps) -> None:
        await half_dead(p)
        inode = (await p.client.lookup(1, b"a")).inode
        chunk = await chunk_of(p, inode)
        for server in p.cluster.storing.values():
            await server.metrics.packs.reader.recipe(chunk.handle, chunk.packing[:2])
        await p.remove(b"one")
        await p.compact()

        async def heal() -> None:
            await p.world.clock.sleep(20.0)
            p.world.heal()

        for server in p.cluster.storing:
            p.world.partition(server, "master-1")
            p.world.reset_links(server, "master-1")
        async with trio.open_nursery() as nursery, p.cluster.client("other") as other:
            nursery.start_soon(heal)
            assert await read_file(other, b"a") == p.files[b"a"]

    play(tmp_path, 3, scenario)


def test_a_rebuild_with_bad_memory_replaces_nothing(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        servers = p.servers(await coded(p, 2, 2))
        steps = bad_memory(taps, "decoded")
        p.world.crash(f"chunkserver-{servers[0]}")
        await p.until(lambda: servers[0] not in p.servers(p.packs()[0]))
        assert not steps.bad_memory
        for server in servers[2:]:
            p.world.crash(f"chunkserver-{server}")

    play(tmp_path, 5, scenario, knobs=replace(CHUNKS, repair_grace_s=2.0))


def test_scattered_damage_in_all_pieces_is_decoded(tmp_path: Path) -> None:
    async def scenario(p: Packs, _: Taps) -> None:
        pack = await coded(p, 2, 2, 600 * KIB)
        for piece, server in enumerate(p.servers(pack)):
            p.damage(server, pack.body.handles[piece], piece * BLOCK_BYTES)

    play(tmp_path, 4, scenario)


# -- space, keys and classes


def test_a_writer_gets_the_space_of_a_packed_file_that_no_trash_keeps(tmp_path: Path) -> None:
    async def scenario(p: Packs, _: Taps) -> None:
        await p.client.cluster_call(SetKeep(p.client.root_inode, 0, ROOT))
        await p.write(b"dead", content(2, 3000 * KIB))
        await p.write(b"live", content(3, 100 * KIB))
        await p.apply()
        for snapshot in (await snapshots.listed(p.client)).snapshots:
            await snapshots.remove(p.client, snapshot)
        for server in p.cluster.storing:
            media = p.world.disk(server)
            used_bytes = media.capacity_bytes - media.free_bytes()
            media.capacity_bytes = (used_bytes + ChunkserverLimits().reserve_bytes) * 50 // 49
        await p.world.clock.sleep(30.0)
        await p.remove(b"dead")
        await p.write(b"new", content(4, 1000 * KIB), sync=True)

    play(tmp_path, 3, scenario, knobs=replace(CHUNKS, pack_bytes=4 << 20))


def test_a_full_cluster_compacts_and_keeps_its_snapshots(tmp_path: Path) -> None:
    async def scenario(p: Packs, taps: Taps) -> None:
        await p.write(b"held", content(1, 100 * KIB))
        await p.client.cluster_call(SetSchedule(Schedule(60, 10, 0)))
        await p.world.clock.sleep(122.0)
        await p.remove(b"held")
        await p.write(b"dead", content(2, 3000 * KIB))
        await p.write(b"live", content(3, 700 * KIB))
        await p.apply()
        kept, gate = (await snapshots.listed(p.client)).snapshots, Gate(taps, Upkeep, "_rewrite")
        assert len(kept) > 1
        await p.remove(b"dead")
        await p.until(lambda: p.packs()[0].users == 2)
        for server in p.cluster.storing:
            media = p.world.disk(server)
            used_bytes = media.capacity_bytes - media.free_bytes()
            media.capacity_bytes = (used_bytes + ChunkserverLimits().reserve_bytes) * 50 // 49
        await p.world.clock.sleep(3.0)

        async def write() -> None:
            for n in range(16):
                await write_file(p.client, b"%d" % n, content(n, 100 * KIB), sync=True)

        async with trio.open_nursery() as nursery:
            nursery.start_soon(write)
            await p.world.clock.sleep(6.0)
            gate.opened.set()
        assert len((await snapshots.listed(p.client)).snapshots) >= len(kept)

    play(tmp_path, 3, scenario, knobs=replace(CHUNKS, pack_bytes=4 << 20))


def test_a_key_is_used_once_all_servers_have_it_and_hides_the_hooks(tmp_path: Path) -> None:
    async def scenario(p: Packs, _: Taps) -> None:
        p.put_key("key")
        one = await p.create("secret", after_s=0, key="key")
        await classes.set_class(p.client, p.client.root_inode, one.number, ROOT)
        p.world.env("chunkserver-4").disk.unlink(f"{KEYS_DIR}/key.key")
        await p.world.clock.sleep(12.0)
        inode = await p.write(b"f", content(1, 10 * KIB))
        await classes.freeze(p.client)
        await p.world.clock.sleep(20.0)
        assert not p.packs()
        p.put_key("key")
        await p.until(p.packs)
        plain = segments.probes(one.fingerprint for one in segments.cut(p.files[b"f"]))
        assert plain != (await chunk_of(p, inode)).packing.hooks

    play(tmp_path, 4, scenario)


def test_a_tail_stays_as_far_as_a_copy_or_a_snapshot_has_it(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        data = content(1, 300_000)
        inode = await p.write(b"f", data)
        await p.clone(b"f", b"copy")
        await p.apply()
        await snapshots.create(p.client, b"before")
        await p.truncate(b"f", 100)
        await p.truncate(b"copy", 200_000)
        [chunk] = (await p.client.chunk_map(inode, 0, 1)).chunks
        outdated = CutTail(chunk.handle, (key2(inode, 0),) * 4, len(data))
        await p.cluster.leading().raft.propose(outdated)
        [keeper] = (await classes.compact(p.client, [0])).keepers
        assert "snapshots" in keeper
        await p.cluster.until_clean()
        assert p.is_on_disks(data[200_000:200_032])
        for snapshot in (await snapshots.listed(p.client)).snapshots:
            await snapshots.remove(p.client, snapshot)
        await p.compact()
        assert not p.is_on_disks(data[200_000:200_032])

    simulate(tmp_path, 3, scenario)


def test_a_clone_does_not_change_the_class_of_its_source(tmp_path: Path) -> None:
    async def scenario(p: Packs, _: Taps) -> None:
        weak, inode = await p.create("weak"), await p.write(b"f", text(1, 100 * KIB))
        source = await p.client.open_file(inode, ROOT, write=False)
        clone = await p.client.create_file(Create(1, b"clone", 0o644, True, ROOT))
        assert await clone.clone(source, 0, 0, 100 * KIB)
        await classes.set_class(p.client, clone.inode, weak.number, ROOT)
        assert (await chunk_of(p, inode)).storage_class == 0
        await source.close()
        await clone.close()

    play(tmp_path, 3, scenario)


# -- old dumps


@asynccontextmanager
async def recovered(p: Packs, dump: bytes, servers: int = 3) -> AsyncIterator[None]:
    """The body has a new client, of a cluster that was founded from the dump."""
    await sim_recovery.lose_masters(p.cluster, 1, disks=True)
    await sim_recovery.load(p.cluster, 1, dump)
    async with p.cluster.client(f"heir-{p.world.clock.monotonic()}") as p.client:
        await sim_recovery.until_reported(p.cluster, p.client, servers)
        await sim_recovery.recovery(p.client, finish=True)
        yield


async def change_block(p: Packs, name: bytes, block: int) -> int:
    """Returns the handle of the chunk that has got the change."""
    inode, at = (await p.client.lookup(1, name)).inode, block * BLOCK_BYTES
    p.files[name] = p.files[name][:at] + b"new" + p.files[name][at + 3 :]
    file = await p.client.open_file(inode, ROOT, write=True)
    await file.write(at, b"new")
    await file.sync()
    await file.close()
    return (await chunk_of(p, inode)).handle


def test_an_overlay_keeps_what_was_written_after_the_dump(tmp_path: Path) -> None:
    async def scenario(p: Packs, _: Taps) -> None:
        await p.write(b"f", content(1, 5 * BLOCK_BYTES))
        await classes.freeze(p.client)
        await change_block(p, b"f", 0)
        dump = await sim_recovery.make_dump(p.cluster)
        await change_block(p, b"f", 2)
        async with recovered(p, dump):
            await p.check()

    play(tmp_path, 3, scenario, knobs=SYNC_CHUNKS)


def test_no_handle_gets_other_bytes_when_a_dump_is_loaded_twice(tmp_path: Path) -> None:
    async def scenario(p: Packs, _: Taps) -> None:
        handles = [(await chunk_of(p, await p.write(b"f", content(1, 20 * KIB)))).handle]
        await p.write(b"other", content(2, 20 * KIB))
        dump, files = await sim_recovery.make_dump(p.cluster), dict(p.files)
        for name in files:
            async with recovered(p, dump):
                handles.append(await change_block(p, name, 0))
                await p.remove(name)
                await p.until(
                    lambda: all(handles[-1] not in p.cluster.replicas(n) for n in (1, 2, 3))
                )
        assert handles == sorted(set(handles))
        p.files.clear()

    play(tmp_path, 3, scenario, knobs=SYNC_CHUNKS)


def test_an_unknown_piece_waits_for_a_late_server(tmp_path: Path) -> None:
    async def scenario(p: Packs, _: Taps) -> None:
        await p.change(k=2, m=2)
        await p.write(b"f", content(1, 100 * KIB))
        dump = await sim_recovery.make_dump(p.cluster)
        await p.apply()
        for server in (2, 3, 4):
            p.world.crash(f"chunkserver-{server}")
        async with recovered(p, dump, 1):
            await p.world.clock.sleep(40.0)
            p.world.restart("chunkserver-2")
            await p.until(p.packs, 30)

    play(tmp_path, 4, scenario, knobs=SYNC_CHUNKS)


@pytest.mark.long
@pytest.mark.parametrize("name", [name for name, one in DIRECTED.items() if one.test in globals()])
def test_a_directed_mutant_is_found(name: str, tmp_path: Path) -> None:
    with Taps() as taps:
        DIRECTED[name].plant(taps)
        with pytest.raises(
            (AssertionError, Failure, KeyError, ExceptionGroup, pytest.fail.Exception)
        ):
            globals()[DIRECTED[name].test](tmp_path)
