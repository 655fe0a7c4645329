"""The rules of a mount's grants, on a whole cluster, with the carrier's twin."""

import errno
from contextlib import asynccontextmanager
from dataclasses import dataclass

import pytest
import trio
from msgspec.structs import replace

from chunkserver.data_path import DataPath
from dfs.client import Client, OpenFile, snapshots
from dfs.client.chunks.hedging import LARGE_BYTES
from dfs.client.file.snapshot_file import SnapshotFile
from dfs.client.lanes import granting, pool, stream_speed
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.common import ROOT
from dfs.messages.credentials import RateLimits
from dfs.messages.operations import SetAttributes
from dfs.runtime.env import Usage
from tests.simulation.faults.sick_reads import READER, SLOW_S, first_server, reader
from tests.simulation.lane import TwinLane
from tests.simulation.mount_lanes import Kernel, TwinReadLane, kernel_of
from tests.simulation.mutants.directed_runs import check_found, names_in
from tests.simulation.server_lane import TwinServerLane
from tests.simulation.taps import Taps
from tests.simulation.world.disk import SimFile
from tests.support import sim_packs
from tests.support.scenarios import content, write_file
from tests.support.sim_credentials import limited_client, make_credential, make_volume

PAGE = 4096
DATA = content(3, 10 * BLOCK_BYTES)
LOW, HIGH = 4 * BLOCK_BYTES, 9 * BLOCK_BYTES  # too far apart for a stream
NEW = b"n" * PAGE


@dataclass
class Scene:
    """`file` has `DATA`, and is open on `client`. `other` works through another client."""

    other: sim_packs.Packs
    client: Client
    file: OpenFile
    kernel: Kernel

    async def read(self, offset, length_bytes=PAGE, **how):
        return bytes(await self.kernel.read(self.file, offset, length_bytes, **how))

    async def on_lane(self, offset, length_bytes=PAGE, **how):
        return await self.kernel.read_on_lane(self.file, offset, length_bytes, **how)

    async def grant(self):
        """Read until a run reuses a grant."""
        before = self.kernel.meter.run_reads
        for offset in (HIGH, LOW) * 20:
            self.client.shared.cache.drop(self.file.inode)
            assert await self.read(offset) == self.other.files[b"f"][offset : offset + PAGE]
            if self.kernel.meter.run_reads > before:
                return
            await self.kernel.clock.sleep(0.02)
        raise AssertionError("no lane was used")

    @asynccontextmanager
    async def returning(self, cause, held_s=0.5):
        """The body runs while a lane holds a good answer, which must not reach the kernel."""

        async def read():
            assert await self.on_lane(LOW) is None

        await self.grant()
        before = self.kernel.meter.returned_reads[cause]
        async with trio.open_nursery() as nursery:
            self.kernel.verifying_s = held_s
            nursery.start_soon(read)
            await self.kernel.clock.sleep(0.05)
            self.kernel.verifying_s = 0.0
            yield
        assert self.kernel.meter.returned_reads[cause] == before + 1

    async def stream(self, gap_s=0.0):
        """Read two large parts with a new handle. Returns how many went on lanes, and in a run."""
        await self.file.close()
        self.client.shared.cache.drop(self.file.inode)
        self.file = await self.client.open_file(self.file.inode, ROOT, write=False)
        await self.read(HIGH, 1, is_far_ahead=False)  # for the chunk's location
        self.kernel.pool.collect()
        meter = self.kernel.meter
        reads, run_reads = meter.reads, meter.run_reads
        for offset in (0, LARGE_BYTES):
            assert await self.read(offset, LARGE_BYTES) == DATA[offset : offset + LARGE_BYTES]
            await self.kernel.clock.sleep(gap_s)
        self.kernel.pool.collect()
        return meter.reads - reads, meter.run_reads - run_reads

    async def truncate(self, size_bytes):
        await self.client.set_attributes(
            SetAttributes(self.file.inode, ROOT, size_bytes=size_bytes)
        )


def spied(function, note):
    def spy(*arguments):
        note(*arguments)
        return function(*arguments)

    return spy


def scenario(*, lanes=16, stream_bytes_per_s=0, **limits):
    """By default no read is ever late."""
    usual = {"cache_bytes": 128 << 20, "packet_bytes": BLOCK_BYTES}
    limits = usual | {"hedge_after_s": 0, "read_timeout_s": 30.0} | limits

    def make_test(work):
        async def main(other):
            inode = await other.write(b"f", DATA, sync=True)
            async with (
                reader(other.cluster, **limits) as client,
                kernel_of(client, lanes=lanes, stream_bytes_per_s=stream_bytes_per_s) as kernel,
            ):
                file = await client.open_file(inode, ROOT, write=True)
                await work(Scene(other, client, file, kernel))
            other.files.clear()

        def test(tmp_path, expected_logs):
            expected_logs("not read|session")
            sim_packs.simulate(tmp_path, 3, main)

        return test

    return make_test


@scenario()
async def test_changes_of_other_clients_revoke_grants(s):
    async with s.returning("revoked"):
        await s.other.overwrite(b"f", LOW, NEW)
    assert await s.read(LOW) == NEW
    async with s.returning("revoked"):
        await s.other.truncate(b"f", HIGH + PAGE)
    async with s.returning("revoked", held_s=3.0):
        await snapshots.create(s.other.client, b"now")


@scenario()
async def test_own_changes_revoke_grants(s):
    await s.file.write(0, NEW)
    await s.file.flush()
    async with s.returning("revoked"):
        await s.file.write(BLOCK_BYTES, NEW)
        assert await s.read(BLOCK_BYTES) == NEW
    await s.file.flush()
    async with s.returning("revoked"):
        assert s.client.shared.leases.writes.begin(s.file.inode)  # as if it waited for quota
        assert await s.on_lane(HIGH) is None
        s.client.shared.leases.writes.end(s.file.inode)
    async with s.returning("revoked"):
        await s.truncate(HIGH + PAGE)
    async with s.returning("revoked"):
        operation = SetAttributes(s.file.inode, ROOT, mode=0o600)
        await s.client.shared.sessions.set_attributes(operation)  # at the leader
    async with s.returning("revoked"):
        await s.file.close()
    assert s.file.settled() is None


@scenario()
async def test_a_grant_ends_with_its_lease(s):
    async with s.returning("expired", held_s=4.6):
        s.other.world.partition(READER, "master-1")
    assert s.file.settled() is None
    s.other.world.heal()
    await s.client.shared.leases.until_valid()
    await s.grant()


@scenario()
async def test_a_stale_handle_gets_no_grant(s):
    await s.grant()
    of_removed = replace(s.file.attributes, clones=s.file.attributes.clones + 1)
    for attributes, is_granted in ((s.file.attributes, True), (of_removed, False)):
        handle = SnapshotFile(s.file.state, attributes, ROOT, unchanged=True, write=False)
        assert bool(handle.settled()) == is_granted
    s.client.lose_files(())
    await s.client.open_file(s.file.inode, ROOT, write=False)  # which shares the file's history
    assert s.file.settled() is None


@scenario()
async def test_a_grant_covers_only_bytes_of_the_file(s):
    """The replica has valid bytes in each case, as a writer that died may leave them."""
    await s.grant()
    state = s.file.state
    known, row = state.locations._known, s.client.shared.leases.held._inodes[s.file.inode]
    location, attributes = known[0], row.shown

    async def is_granted():
        s.kernel.carrier.revoke(s.file.inode)
        return await s.on_lane(HIGH) is not None

    for changes in ({"cut_bytes": HIGH + 1}, {"fresh": True}, {"replicas": ()}):
        known[0] = replace(location, **changes)
        assert not await is_granted()
    known[0], row.shown = location, replace(attributes, size_bytes=HIGH + 1)
    assert not await is_granted()
    row.shown = attributes
    assert await is_granted()
    state.small._learn(b"inline")
    assert not await is_granted()


@scenario()
async def test_lanes_read_packs_and_overlays(s):
    await s.grant()
    await s.other.apply()
    await s.grant()
    await s.other.overwrite(b"f", HIGH, NEW)
    await s.grant()
    await s.grant()
    assert s.file.state.locations.known(0).bases
    assert await s.on_lane(HIGH - 1, 2) is None
    await s.kernel.clock.sleep(granting.REUSE_S)
    s.kernel.round_trip_s = pool.FAR_S
    assert await s.on_lane(LOW) is None
    await s.read(0)  # or the next read would continue an earlier one
    assert await s.on_lane(HIGH) == NEW


@scenario()
async def test_a_failed_read_returns_and_pauses_its_file(s):
    async with s.returning("disconnected"):
        for lane in s.kernel.pool._lanes.values():
            lane.connection.close()
    async with s.returning("failed", held_s=granting.REUSE_S):
        s.kernel.in_transit = lambda answer: answer._replace(payload=answer.payload[::-1])
    assert await s.on_lane(HIGH) is None
    assert s.kernel.meter.returned_reads["failed"] == 1
    s.kernel.in_transit = lambda answer: answer
    await s.other.truncate(b"f", 2 * len(DATA))
    await s.other.overwrite(b"f", 0, NEW)  # which carries out the truncation
    await s.grant()
    assert await s.read(len(DATA) - 1, 2) == DATA[-1:] + b"\0"
    assert s.kernel.meter.returned_reads["failed"] == 2


@scenario(hedge_after_s=0.05)
async def test_lanes_leave_a_late_server(s):
    for _ in range(60):  # until their usual time is known
        await s.grant()
    await s.kernel.clock.sleep(granting.REUSE_S)
    await s.grant()
    late, began = await first_server(s.client, s.file.inode), s.kernel.clock.monotonic()
    s.other.world.delay_link(late, READER, SLOW_S)
    assert await s.read(LOW) == DATA[LOW : LOW + PAGE]
    assert s.kernel.clock.monotonic() - began < SLOW_S / 2
    assert s.kernel.meter.returned_reads["late"] == s.client.shared.meter.won_hedges == 1
    s.client.shared.servers.read_last = lambda: (int(late[-1]),)
    await s.kernel.clock.sleep(granting.REUSE_S)
    await s.grant()
    assert (s.kernel.meter.lanes, s.kernel.meter.returned_reads["late"]) == (2, 1)


@scenario(hedge_after_s=0.05)
async def test_a_late_read_is_cancelled_at_its_server(s):
    waiting = []

    async def wait_for_disk(_, read):
        waiting.append(read)
        try:
            await trio.sleep_forever()
        finally:
            waiting.remove(read)

    for _ in range(60):  # until their usual time is known
        await s.grant()
    with Taps() as taps:
        taps.replace(SimFile, "pread_cached", lambda *_: None)
        taps.replace(DataPath, "read_uncached", wait_for_disk)
        async with trio.open_nursery() as nursery:
            nursery.start_soon(s.on_lane, LOW)
            await s.kernel.clock.sleep(0.02)
            assert waiting
        await s.kernel.clock.sleep(0.02)
        assert not waiting


@scenario()
async def test_a_stream_stays_where_it_gets_enough_read_ahead(s):
    async def lane_reads(**how):
        await s.file.close()
        s.client.shared.cache.drop(s.file.inode)
        s.file = await s.client.open_file(s.file.inode, ROOT, write=False)
        s.kernel.pool.collect()
        reads, fetched_bytes = s.kernel.meter.reads, s.client.shared.meter.fetched_bytes
        for offset in range(0, len(DATA), BLOCK_BYTES):
            assert await s.read(offset, BLOCK_BYTES, **how) == DATA[offset : offset + BLOCK_BYTES]
        s.kernel.pool.collect()
        assert s.client.shared.meter.fetched_bytes - fetched_bytes == len(DATA)
        return s.kernel.meter.reads - reads

    await s.grant()
    assert await lane_reads() == 9
    assert await lane_reads(is_far_ahead=False) == 0
    s.kernel.round_trip_s = pool.FAR_S
    assert await lane_reads() == 0
    assert (await s.stream())[1] == 0


@scenario(stream_bytes_per_s=8 << 20)
async def test_runs_carry_a_stream_unless_it_waits(s):
    env = s.client.shared.env

    def without_descriptors():
        raise OSError(errno.EMFILE, "Too many open files")

    async def crawl():
        for _ in range(8):
            await s.stream(gap_s=stream_speed.GAP_MAX_S)

    await s.grant()
    assert await s.stream() == (2, 1)
    env.usage = without_descriptors
    await crawl()
    assert await s.stream() in ((0, 0), (1, 0))  # its first read is no stream yet
    await s.kernel.clock.sleep(stream_speed.SLOW_S)
    env.usage = lambda: Usage(cpu_s=env.clock.boottime())  # a mount that is always computing
    await crawl()
    assert await s.stream() == (2, 1)


@scenario()
async def test_a_packed_stream_takes_turns_on_two_lanes(s):
    await s.other.apply()
    await s.grant()
    await s.stream(gap_s=0.1)
    threads = []
    s.kernel.carrier.submit = spied(
        s.kernel.carrier.submit, lambda _, turns, __: threads.append(turns[0])
    )
    assert await s.stream() == (2, 1)
    assert len(set(threads)) == s.kernel.meter.lanes == 2
    s.other.world.reset_links(READER, await first_server(s.client, s.file.inode))
    await s.kernel.clock.sleep(0.1)
    assert s.kernel.meter.lanes == 0
    await s.stream()


@scenario()
async def test_a_stream_opens_its_lanes_ahead(s):
    await s.other.overwrite(b"f", CHUNK_BYTES, NEW)
    await s.file.read(len(DATA) + CHUNK_BYTES, 1)  # for the lease, without a location
    assert await s.on_lane(0, LARGE_BYTES) is None
    await s.kernel.clock.sleep(0.1)
    assert s.kernel.meter.lanes == 1
    await s.stream(gap_s=0.1)
    assert s.kernel.meter.lanes == 2


@scenario()
async def test_lanes_do_not_wait_long_for_the_location_of_a_stream(s):
    await s.file.read(len(DATA), 1)  # for the lease, without a location
    s.other.world.isolate(READER)
    assert await s.on_lane(0, LARGE_BYTES) is None
    await s.kernel.clock.sleep(granting.LOCATE_S + 0.1)
    s.other.world.heal()
    await s.kernel.clock.sleep(1.0)
    assert s.kernel.meter.lanes == 0
    await s.grant()


@scenario(lanes=1, avoid_server_s=0.5)
async def test_lanes_are_bounded_and_give_their_memory_back(s):
    cache, first = s.client.shared.cache, await first_server(s.client, s.file.inode)
    await s.read(LOW, is_far_ahead=False)
    all_bytes = s.client.shared.limits.cache_bytes
    assert cache.reserve(all_bytes)
    assert await s.on_lane(HIGH) is None
    cache.unreserve(all_bytes)
    await s.grant()
    assert not cache.reserve(all_bytes - pool.LANE_BYTES + 1)
    s.client.shared.servers.read_last = lambda: (int(first[-1]),)
    await s.kernel.clock.sleep(granting.REUSE_S)
    assert await s.on_lane(HIGH) is None
    await s.kernel.clock.sleep(pool.REPLACED_AFTER_S)
    assert s.kernel.meter.lanes == 1
    await s.grant()
    s.other.world.reset_links(READER, await first_server(s.client, s.file.inode))
    await s.kernel.clock.sleep(0.1)
    assert s.kernel.meter.lanes == 0
    assert cache.reserve(all_bytes)


@scenario()
async def test_a_credential_has_lanes_unless_its_rate_is_limited(s):
    cluster, admin = s.other.cluster, s.other.client
    volume = await make_volume(admin, b"volume")
    await make_credential(cluster, admin, "tenant", volume, limits=RateLimits(connections=1))
    async with limited_client(cluster, "tenant") as client, kernel_of(client) as kernel:
        inode = await write_file(client, b"f", DATA, sync=True)
        tenant = Scene(s.other, client, await client.open_file(inode, ROOT, write=False), kernel)
        client.shared.cache.drop(inode)
        for _ in range(2):
            await tenant.read(LOW)
            await s.kernel.clock.sleep(0.1)
        assert await tenant.on_lane(LOW) == DATA[LOW : LOW + PAGE]
        await s.kernel.clock.sleep(granting.REUSE_S)
        client.shared.sessions.rate_limits = RateLimits(bytes_per_s=1 << 30)
        assert await tenant.on_lane(LOW) is None


@scenario(local_replicas=8)
async def test_a_lane_that_cannot_be_opened_costs_no_read(s):
    attempts = []
    s.kernel.pool._open_lane = lambda *_: attempts.append(None)
    for offset in (LOW, HIGH) * 5:
        assert await s.read(offset) == DATA[offset : offset + PAGE]
        await s.kernel.clock.sleep(0.05)
    assert (len(attempts), s.client.shared.meter.failed_reads) == (1, 0)


def test_a_lane_without_a_thread_is_not_opened_again_at_once(tmp_path, expected_logs):
    attempts = []

    async def fail(lane):
        attempts.append(lane)
        raise OSError(errno.EAGAIN, "no thread is left")

    async def work(s):
        for offset in (LOW, HIGH) * 5:
            s.client.shared.cache.drop(s.file.inode)
            assert await s.read(offset) == DATA[offset : offset + PAGE]
            await s.kernel.clock.sleep(0.05)
        assert len(attempts) == 1
        await s.kernel.clock.sleep(s.client.shared.limits.avoid_server_s)
        taps.replace(side, "run", TwinLane.run)
        await s.grant()

    for side in (TwinReadLane, TwinServerLane):
        attempts.clear()
        with Taps() as taps:
            taps.replace(side, "run", fail)
            (directory := tmp_path / side.__name__).mkdir()
            scenario()(work)(directory, expected_logs)


@pytest.mark.long
@pytest.mark.parametrize("name", names_in("mount_lanes"))
def test_a_mutant_is_found(name, tmp_path, expected_logs):
    check_found(name, globals(), tmp_path, expected_logs)
