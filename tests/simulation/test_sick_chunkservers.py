"""Slow, hung and unsteady chunkservers are named, avoided and taken back. Busy ones are not."""

import errno
import itertools
import math
from contextlib import asynccontextmanager

import pytest
import trio
from msgspec.structs import replace

from chunkserver.disk.store import Store
from chunkserver.writes.next_links import NextLinks
from dfs.client.chunks import holes
from dfs.client.chunks.write_batches import _IN_FLIGHT
from dfs.config import Rpc
from dfs.errors import Code, Failure
from dfs.messages.chunks import ReadChunk, ReplicaState, WriteChunk
from dfs.messages.cluster import DiskState
from dfs.messages.common import ROOT
from dfs.messages.health import LINK_TEST_S, LinkTime
from dfs.messages.new_chunks import CreateChunks
from dfs.messages.packs import DescribeReplicas
from dfs.messages.snapshots import SyncFrozen
from master.chunks.resync_plan import Member, Patience, Wait, decide
from master.health.links import Fault, LinkTests, locate
from master.health.verdicts import HOLD_MIN_S, Verdicts, outliers
from master.state import queries
from master.state.chunks import chunkmap
from tests.chunkserver.cluster import cluster, simulated_site
from tests.client.small_files import write_like_tar
from tests.mistakes.site import at_site
from tests.simulation.faults.sick_chunkservers import SLOW_SEEK_S, ill, overload, spin
from tests.simulation.mutants.directed_runs import check_found, names_in
from tests.simulation.taps import Taps
from tests.simulation.world.env import SimEnv
from tests.simulation.world.network import Fabric
from tests.support.scenarios import content, read_file, write_file
from tests.support.sim_snapshots import take

SICK, NODE = 2, "chunkserver-2"
DATA = content(1, 70_000)
long = pytest.mark.long


class Ward:
    """A cluster of spinning disks, and a client with some files."""

    def __init__(self, site, client):
        self.site, self.client, self.world = site, client, site.world
        self.files = {}  # names -> inodes

    async def create(self, count):
        names = [b"%d" % (len(self.files) + n) for n in range(count)]
        for name in names:
            self.files[name] = await write_file(self.client, name, DATA, sync=True)
        return names

    async def rewrite(self, name, client=None, data=DATA[:4096]):
        file = await (client or self.client).open_file(self.files[name], ROOT, write=True)
        await file.write(0, data)
        await file.sync()
        await file.close()

    async def rewrite_all(self):
        async with trio.open_nursery() as nursery:
            for name in self.files:
                nursery.start_soon(self.rewrite, name)

    def chunk(self, name):
        return queries.chunk_map(self.site.leading().tables, self.files[name], 0, 1).chunks[0]

    def servers(self, name):
        return [replica.server for replica in self.chunk(name).replicas]

    @property
    def store(self):
        return self.site.storing[NODE].store

    def on_first_disk(self):
        first = self.store.directories[0]
        return [name for name in self.files if self.store.disk_of(self.chunk(name).handle) is first]

    async def findings(self, code=""):
        return [f.text for f in (await self.site.status()).findings if f.code.startswith(code)]

    async def until_named(self, code, *, writing=True):
        async with self.within(45):
            while not (found := await self.findings(code)):
                if writing:
                    await self.rewrite_all()
                await self.site.wait(1.0)
        return found

    async def until(self, holds, seconds=30):
        async with self.within(seconds):
            while not holds():
                await self.site.wait(0.2)

    async def recovers(self):
        await self.site.until(lambda health: not health.findings, 120)
        async with self.site.client("reader") as reader:
            for name, inode in self.files.items():
                assert await read_file(reader, name) == DATA
                await self.site.check_replicas(reader, inode, 1)

    @asynccontextmanager
    async def within(self, seconds):
        with self.world.clock.move_on_after(seconds) as scope:
            yield
        assert not scope.cancelled_caught, f"not within {seconds} s"


def scenario(chunkservers=4, masters=1):
    def made(body):
        def test(tmp_path, expected_logs):
            async def main(site):
                for name in site.storing:
                    spin(site, name)
                await site.wait(2.0)
                async with site.client(hard=True) as client:
                    ward = Ward(site, client)
                    try:
                        await ward.create(8)
                        await body(ward)
                    finally:
                        for name in site.storing:
                            site.world.disk(name).go_on()

            expected_logs("")
            at_site(tmp_path, main, masters=masters, chunkservers=chunkservers)

        return test

    return made


# -- slow and unsteady


async def is_avoided(w, illness, code, text):
    async with ill(w.site, NODE, illness):
        found = await w.until_named(code)
        assert all(line.startswith("chunkserver 2") and text in line for line in found), found
        await w.site.wait(w.client.shared.limits.place_s + 1)
        assert not any(SICK in w.servers(name) for name in await w.create(6))
        assert w.client.shared.servers.read_last() == (SICK,)
        async with w.within(1.0):
            await w.rewrite_all()
    await w.recovers()
    await w.site.wait(w.client.shared.limits.place_s)
    assert any(SICK in w.servers(name) for name in await w.create(6))


@scenario()
async def test_a_server_with_slow_disks_is_avoided(w):
    await is_avoided(w, "slow disks", "DISK_SLOW", "a request takes")


@scenario()
async def test_a_server_with_a_slow_link_is_avoided(w):
    async with ill(w.site, NODE, "slow link"):
        for number in range(4):
            await write_file(w.client, b"large %d" % number, DATA * 8, sync=True)
        await is_avoided(w, "slow link", "SERVER_SUSPECT", "10 Mbit/s")


@scenario()
async def test_one_of_two_servers_that_are_cut_apart_is_avoided(w):
    await is_avoided(w, "cut from a peer", "SERVER_SUSPECT", "between it and chunkserver 1")


@scenario()
async def test_an_unsteady_server_is_named(w):
    async with ill(w.site, NODE, "unsteady process"):
        assert "3 times" in (await w.until_named("SERVER_SUSPECT", writing=False))[0]
    await w.recovers()


@scenario()
async def test_an_unsteady_disk_is_named(w):
    async with ill(w.site, NODE, "unsteady disk"):
        assert "/disk-a: it has stopped" in (await w.until_named("DISK_SLOW", writing=False))[0]
    await w.recovers()


@scenario(chunkservers=3)
async def test_written_chunks_move_to_the_servers_other_disk(w):
    assert w.on_first_disk()
    async with ill(w.site, NODE, "slow disk"):
        await w.until_named("DISK_SLOW")
        await w.until(lambda: not w.on_first_disk())
        await w.create(4)
        assert not w.on_first_disk()
        assert {w.chunk(name).version for name in w.files} == {1}


@scenario(chunkservers=3)
async def test_a_slow_server_keeps_copies_that_have_no_other_place(w):
    async with ill(w.site, NODE, "slow disks"):
        await w.until_named("DISK_SLOW")
        await w.rewrite_all()
        await w.site.wait(5.0)
        await w.create(2)
        assert {(w.chunk(name).version, len(w.servers(name))) for name in w.files} == {(1, 3)}
        packer, tables = w.site.leadership().packs.packer, w.site.leading().tables
        chunks = [chunkmap.find_chunk(tables, w.chunk(name).handle) for name in w.files]
        assert {packer._locate(chunk).replicas[-1].server for chunk in chunks} == {SICK}


@scenario()
async def test_a_clients_complaint_is_shown_and_condemns_nobody(w):
    w.world.partition("client", NODE)
    await w.create(12)
    assert "clients on client" in (await w.until_named("SERVER_UNREACHED"))[0]
    await w.site.wait(15.0)
    async with w.within(2.0):
        assert not any(SICK in w.servers(name) for name in await w.create(6))
    assert not await w.findings("SERVER_SUSPECT")
    w.world.heal()
    await w.recovers()


@scenario(chunkservers=3)
async def test_an_unreached_server_is_used_again_at_its_new_address(w):
    old_address = w.site.leadership().chunkservers.connected(SICK).address
    new_address = f"{NODE}:7100"

    async def connect(original, fabric, node, target):
        if target == old_address:
            await trio.sleep_forever()
        return await original(fabric, node, target)

    w.world.partition("client", NODE)
    await w.create(12)
    await w.until_named("SERVER_UNREACHED")
    with Taps() as taps:
        taps.around(Fabric, "connect", connect)
        w.world.crash(NODE)
        w.site.restart(NODE, listen=new_address, advertise=new_address)
        w.world.heal()
        await w.site.wait(30.0)
        assert w.client.shared.servers.to_avoid() == ()
        for name in await w.create(6):
            assert new_address in [replica.address for replica in w.chunk(name).replicas]
        await w.recovers()


@scenario()
async def test_a_server_without_an_arp_reply_is_unreached_too(w):
    async def connect(original, fabric, node, target):
        if node != "client" or not target.startswith(f"{NODE}:"):
            return await original(fabric, node, target)
        # The kernel gives up on a neighbour every three seconds, for all that wait for it.
        await w.world.clock.sleep(3 - w.world.clock.monotonic() % 3)
        raise OSError(errno.EHOSTUNREACH, "No route to host")

    with Taps() as taps:
        taps.around(Fabric, "connect", connect)
        w.world.partition("client", NODE)
        await w.create(12)
        await w.site.wait(60.0)
        assert await w.findings("SERVER_UNREACHED")
        async with w.within(2.0):
            assert not any(SICK in w.servers(name) for name in await w.create(6))
    w.world.heal()
    await w.recovers()


# -- hung


@scenario(chunkservers=3)
async def test_a_synced_write_to_one_of_two_ssds_takes_one_thread(w):
    for name in w.site.storing:
        spin(w.site, name, 0.0001)
    await w.until(lambda: not any(disk.lane.needs_threads for disk in w.store.directories), 60)
    file, trips = await w.client.open_file(w.files[b"0"], ROOT, write=True), []

    async def commit(data):
        await file.write(0, data)
        await file.sync()

    def count(original, store, *arguments, **named):
        trips.append(store)
        return original(store, *arguments, **named)

    for _ in range(20):  # until the disks have proven fast
        await commit(b"overwritten")
    with Taps() as taps:
        taps.around(Store, "run", count)
        await commit(DATA[:100])
    assert trips.count(w.store) == 1
    await file.close()
    for name in w.site.storing:
        w.world.crash(name)
        w.site.restart(name)
    await w.recovers()


@scenario(chunkservers=3)
async def test_a_hung_disk_is_repaired_and_taken_back(w):
    async with ill(w.site, NODE, "hung disk"):
        assert "disk /disk-a" in (await w.until_named("STALLED", writing=False))[0]
        await w.site.wait(w.client.shared.limits.place_s)
        async with w.within(1.0):
            assert all(SICK in w.servers(name) for name in await w.create(3))
        async with w.within(1.0):
            await w.rewrite(w.on_first_disk()[0])
        await w.until_named("EMPTY_DISK_FAILED", writing=False)
        assert await w.site.until_redundant(30)
    await w.recovers()
    await w.until(lambda: not w.world.disk(NODE).files("/disk-a/replicas/"))
    await w.create(4)
    assert w.on_first_disk()


@scenario(chunkservers=3)
async def test_a_disk_that_has_hung_is_an_old_copy_after_a_reboot(w):
    async with ill(w.site, NODE, "hung disk"):
        await w.until_named("EMPTY_DISK_FAILED", writing=False)
        await w.site.wait(3.0)
        disk = w.store.directories[0]
        assert queries.epochs(w.site.leading().tables, SICK)[disk.identity] > disk.epoch + 1
        await w.rewrite_all()
        w.world.crash(NODE)
    w.site.restart(NODE)
    await w.recovers()


@scenario(chunkservers=3)
async def test_a_disk_that_hangs_with_all_its_threads_is_given_up(w):
    await w.create(24)
    async with ill(w.site, NODE, "hung disk"):
        await w.rewrite_all()
        await w.until_named("DISK_FAILED", writing=False)
        w.world.disk(NODE).fail("/disk-a", errno.EIO, "sync")
    await w.until(lambda: w.store.directories[0].state is DiskState.READ_ONLY)


@scenario()
async def test_a_hung_disk_becomes_empty_although_its_replicas_are_in_use(w):
    async with ill(w.site, NODE, "hung disk"):
        await w.rewrite_all()
        assert w.store.turns.handles()
        await w.until_named("EMPTY_DISK_FAILED", writing=False)
    await w.recovers()
    assert not w.world.disk(NODE).files("/disk-a/replicas/")


@scenario(chunkservers=3)
async def test_a_last_copy_is_taken_back_although_its_replacement_had_begun(w):
    async with ill(w.site, NODE, "hung disk"):
        for source in ("chunkserver-1", "chunkserver-3"):
            w.world.limit_link(source, NODE, 50e3)
        await w.until(w.store.joining, 60)
        w.world.crash("chunkserver-1")
        w.world.crash("chunkserver-3")
    await w.until(lambda: not w.store.joining(), 60)
    async with w.site.client("reader") as reader:
        assert all([await read_file(reader, name) == DATA for name in w.files])


def test_an_old_copy_does_not_replace_one_on_a_hung_disk(tmp_path, expected_logs):
    old = Member(1, alive=True, reported=True, version=1, state=ReplicaState.LOST, old=True)
    hung = Member(2, alive=True, reported=True, version=0, may_return=True)
    decision = decide([old, hung], fresh=False, least=2, waited_s=1e6, patience=Patience(1, 60))
    assert isinstance(decision, Wait)


async def restart_with_a_hang(w, at_access):
    """The first disk hangs from that access of a thread on. Returns whether the start got there."""
    media, accesses = w.world.disk(NODE), itertools.count()
    hung = []

    async def access(original, env, work, lane=""):
        paths = [lane]
        if lane == "masters" and env.name == NODE:
            paths = w.site.storing[NODE].metrics.control._remembered._directories
        if env.name == NODE and "/disk-a" in paths:
            if next(accesses) == at_access:
                media.hang("/disk-a")
                hung.append(work)
            if lane == "masters":
                with trio.CancelScope(shield=True):
                    await media.until_it_works("/disk-a")
        return await original(env, work, lane)

    w.world.crash(NODE, power_loss=False)
    with Taps() as taps:
        taps.around(SimEnv, "run_blocking", access)
        taps.around(SimEnv, "run_abandonable", access)
        before = w.store
        w.site.restart(NODE)
        await w.until(lambda: w.store is not before and w.store.directories[1].vouched, 20)
        await w.until(lambda: w.site.leadership().chunkservers.ready(SICK), 10)
    media.go_on()
    await w.until(lambda: w.store.directories[0].vouched)
    return bool(hung)


@scenario(chunkservers=3)
async def test_a_disk_may_hang_at_any_step_of_a_start(w):
    steps = 0
    while await restart_with_a_hang(w, steps):
        steps += 1
    assert steps > 5
    await w.site.until_redundant(60)
    async with w.site.client("reader") as reader:
        for name, inode in w.files.items():
            assert await read_file(reader, name) == DATA
            await w.site.check_replicas(reader, inode, 1)


@scenario(chunkservers=3)
async def test_a_dead_server_costs_all_batches_one_timeout(w):
    """A batch that was held back would otherwise wait for it again."""
    meter = w.client.shared.endpoint.meter
    w.world.pause(NODE)
    for number in range(12):
        await write_like_tar(w.client, b"new %d" % number, DATA)
        await w.site.wait(0.01 if number < 2 else 0.1)
    await w.client.sync_all()
    w.world.resume(NODE)
    assert 0 < meter.calls[CreateChunks].count <= _IN_FLIGHT


@scenario(masters=3)
async def test_a_hung_disk_stops_no_snapshot_and_no_failover(w):
    await w.rewrite_all()
    async with ill(w.site, NODE, "hung disk"):
        async with w.within(10.0):
            await take(w.client, b"while it hangs")
        w.world.crash(w.site.leader())
        await w.site.until_leader()
        await w.until(lambda: w.site.leadership().chunkservers.ready(SICK), 4.0)


@scenario(chunkservers=3)
async def test_a_dead_clients_write_at_a_hung_disk_holds_up_nobody(w):
    await w.create(16)
    name = next(name for name in w.on_first_disk() if w.servers(name)[0] == SICK)

    async def doomed(_):
        async with w.site.client("doomed") as client:
            await w.rewrite(name, client, b"late")

    async with ill(w.site, NODE, "hung disk"):
        w.world.spawn("doomed", doomed)
        await w.until(lambda: w.store.turns.busy(w.chunk(name).handle))
        w.world.crash("doomed")
        async with w.within(15.0):
            await w.rewrite(name)
    await w.recovers()


@scenario(chunkservers=3)
async def test_a_write_that_was_stuck_is_not_forwarded_later(w):
    await w.create(16)
    name = next(name for name in w.on_first_disk() if w.servers(name)[0] == SICK)

    async def doomed(_):
        async with w.site.client("doomed") as client:
            await w.rewrite(name, client, b"late")

    # The turn stands for earlier work on the chunk, which waits for the disk.
    async with w.store.turns.enter(w.chunk(name).handle), ill(w.site, NODE, "hung disk"):
        w.world.spawn("doomed", doomed)
        await w.site.wait(1.0)
        w.world.isolate("doomed")
        await w.site.wait(8.0)
    await w.site.wait(2.0)
    w.world.crash("doomed")
    await w.recovers()


@scenario(chunkservers=3)
async def test_writers_wait_while_all_disks_hang(w):
    for name in w.site.storing:
        w.world.disk(name).hang("/disk")
    async with trio.open_nursery() as nursery:
        nursery.start_soon(w.create, 1)
        await w.site.wait(w.site.knobs.repair_grace_s + 10)
        failed = await w.findings("DISK_FAILED")
        for name in w.site.storing:
            w.world.disk(name).go_on()
    assert not failed
    await w.recovers()


@scenario()
async def test_a_server_whose_event_loop_hangs_is_repaired(w):
    async with ill(w.site, NODE, "hung process"):
        await w.until(lambda: not any(SICK in w.servers(name) for name in w.files), 60)
    await w.recovers()


# -- busy


@scenario(chunkservers=3)
async def test_one_overloaded_server_loses_no_copy_and_is_not_blamed(w):
    for other in ("chunkserver-1", "chunkserver-3"):
        spin(w.site, other, 0.0001)  # and these have SSDs
    for _ in range(4):
        overload(w.site, NODE, 8.0)
        await w.rewrite_all()
        assert not await w.findings()
    assert not w.client.shared.meter.failed_writes


@scenario(chunkservers=3)
async def test_a_writer_waits_for_a_resync_on_busy_disks(w):
    overload(w.site, f"chunkserver-{w.servers(b'0')[-1]}", 8.0)  # not the source
    await w.site.leadership().resync.retire_version(w.chunk(b"0").handle)
    await w.site.wait(0.1)
    await w.rewrite(b"0")
    assert len(w.servers(b"0")) == 3
    assert not w.client.shared.meter.dropped_replicas


@scenario(chunkservers=3)
async def test_a_busy_ssd_does_not_count_as_spinning(w):
    disk = w.store.directories[0]
    await w.until(lambda: disk.seems_to_spin)
    spin(w.site, NODE, 0.0001)
    overload(w.site, NODE, 0.1)
    for _ in range(80):
        overload(w.site, NODE, 1.0)
        await w.site.wait(1.0)
    assert min(disk.sync_times_s) > 0.01
    assert not disk.seems_to_spin


@scenario(chunkservers=3)
async def test_batches_grow_while_a_disk_is_busy(w):
    meter = w.client.shared.endpoint.meter
    single_before = meter.calls[WriteChunk].count
    overload(w.site, NODE, 8.0)
    for number in range(40):
        name = b"new %d" % number
        w.files[name] = (await write_like_tar(w.client, name, DATA)).inode
        await w.site.wait(0.01 if number < 2 else 0.15)
    await w.client.sync_all()
    assert meter.calls[WriteChunk].count == single_before + 1  # the first file
    in_a_full_one = w.client.shared.limits.packet_bytes // len(DATA)
    assert 0 < meter.calls[CreateChunks].count <= _IN_FLIGHT + math.ceil(40 / in_a_full_one)
    assert not w.client.shared.meter.failed_writes
    await w.recovers()


@scenario(chunkservers=3)
async def test_the_leader_waits_for_deletions_on_a_busy_disk(w):
    async def delete(chunk):
        chunkservers = w.site.leadership().chunkservers
        left = await chunkservers.delete_replicas(SICK, ((chunk.handle, chunk.version),))
        assert left == ()
        return left

    await is_answered_by_a_busy_disk(w, delete)


async def is_answered_by_a_busy_disk(w, ask):
    """The request waits 8 s behind other work on its chunk."""
    chunk, failures = w.chunk(b"0"), []
    disk = w.store.disk_of(chunk.handle)

    async def asking():
        try:
            assert await ask(chunk) is not None
        except Failure as failure:
            failures.append(failure)

    overload(w.site, NODE, 8.0)
    async with trio.open_nursery() as nursery, w.store.turns.enter(chunk.handle):
        nursery.start_soon(asking)
        await disk.run(disk.probe, waits=True)
    assert not failures


@scenario(chunkservers=3)
async def test_snapshots_packing_and_holes_wait_for_a_busy_disk(w):
    async def sync_snapshot(chunk):
        order = SyncFrozen(chunk.handle + 1)
        return await w.site.leadership().chunkservers.order(SICK, order, timeout_s=2.0)

    async def describe(chunk):
        question = DescribeReplicas(((chunk.handle, chunk.version),))
        return await holes.ask_any(w.client.shared, only_there(chunk), question)

    async def find_holes(chunk):
        return await holes.stored_blocks(w.client.shared, only_there(chunk))

    def only_there(chunk):
        return replace(chunk, replicas=tuple(r for r in chunk.replicas if r.server == SICK))

    await w.rewrite(b"0")
    for ask in (sync_snapshot, describe, find_holes):
        await is_answered_by_a_busy_disk(w, ask)


@scenario(chunkservers=3)
async def test_a_link_test_that_times_out_still_knows_the_load(w):
    chunkservers = w.site.leadership().chunkservers
    tests = LinkTests(w.world.env("master-1"), chunkservers)
    w.world.partition("chunkserver-1", NODE)
    chunk = w.chunk(b"0")
    tester, target = map(chunkservers.connected, (1, SICK))

    async def read():
        await w.site.wait(0.5)
        question = ReadChunk(chunk.handle, chunk.version, 0, len(DATA))
        await w.client.shared.pool.call(target.address, question, timeout_s=1.0)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(read)
        result = await tests._time_with_load(tester, target)
    assert result.took_s == LINK_TEST_S
    assert result.bytes_per_s == pytest.approx(len(DATA) / LINK_TEST_S, rel=0.1)


def test_full_chains_in_a_circle_do_not_wait_for_each_other(tmp_path, expected_logs):
    async def main(site):
        async with cluster(site, timeout_s=30) as made:
            a, b, c = made.chain
            chains = [(a, b, c), (b, c, a), (c, a, b)]
            for handle, chain in enumerate(chains, 1):
                await made.client.write(chain, handle, 0, b"x")
            for one, other in itertools.permutations(made.chain, 2):
                site.world.limit_link(one.split(":")[0], other.split(":")[0], 100_000)
            with site.world.clock.move_on_after(20) as scope:
                async with trio.open_nursery() as nursery:
                    for offset, (handle, chain) in itertools.product(
                        range(200), enumerate(chains, 1)
                    ):
                        nursery.start_soon(made.client.write, chain, handle, offset, b"y")
            assert not scope.cancelled_caught

    simulated_site().run(main)


@scenario(chunkservers=3)
async def test_equally_slow_disks_are_not_blamed(w):
    for name in w.site.storing:
        spin(w.site, name, SLOW_SEEK_S)
    for _ in range(6):
        await w.rewrite_all()
    await w.site.wait(15.0)
    assert not await w.findings()


# -- the pure rules


def test_a_request_that_has_not_tried_a_link_does_not_count_against_it(tmp_path, expected_logs):
    """Otherwise each refused request would cause the refusal of the next one."""
    links = NextLinks(Rpc())
    links.blame(Failure(Code.TIMEOUT, "no answer"), "b:1", now=2.0)
    with pytest.raises(Failure) as refusal:
        links.must_not_have_failed("b:1", since=1.0)
    assert links.blame(refusal.value, "b:1", now=4.0).code is Code.CHAIN_BROKEN
    assert links.broken_at == {"b:1": 2.0}


def test_verdicts_are_capped_and_last_longer_after_a_relapse(tmp_path, expected_logs):
    assert list(outliers({1: 0.01, 2: 0.011, 3: 0.3, 4: 0.04}, floor_s=0.03)) == [3]
    verdicts = Verdicts()
    for began, hold_s in ((0, HOLD_MIN_S), (100, 2 * HOLD_MIN_S)):
        verdicts.update(began, dict.fromkeys("abc", "slow"), parts=6)
        verdicts.update(began + hold_s - 1, {}, parts=6)
        assert list(verdicts.suspects) == ["a", "b"]
        verdicts.update(began + hold_s, {}, parts=6)
        assert not verdicts.suspects


def test_a_third_server_tells_a_slow_link_from_a_busy_one(tmp_path, expected_logs):
    fast, slow, cut = LinkTime(0.004), LinkTime(0.4, bytes_per_s=1e6), LinkTime(LINK_TEST_S)
    assert locate(slow, of_tester=fast, of_target=slow) is Fault.TARGET
    assert locate(slow, of_tester=slow, of_target=fast) is Fault.TESTER
    assert locate(cut, of_tester=fast, of_target=fast) is Fault.PATH
    assert locate(slow, of_tester=slow, of_target=slow) is None
    for busy in (LinkTime(0.4, bytes_per_s=100e6), LinkTime(0.4, processor_share=0.9)):
        assert locate(busy, of_tester=fast, of_target=busy) is None


@long
@pytest.mark.parametrize("name", names_in("sick_chunkservers"))
def test_a_mutant_is_found(name, tmp_path, expected_logs):
    check_found(name, globals(), tmp_path, expected_logs)
