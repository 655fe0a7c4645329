"""Reads go to the nearest good replica. Neither a sick replica nor a sick cache holds a reader."""

import errno
from pathlib import Path

import pytest
import trio

from dfs.client.chunks import hedging
from dfs.client.disk_cache import health as disk_cache_health
from dfs.client.disk_cache import updater
from dfs.client.disk_cache.health import AVOID_MIN_S, BAD_READS, CacheHealth
from dfs.client.metrics import ClientMetrics
from dfs.client.prefetch import whole_chunks
from dfs.messages.common import ROOT
from tests.conftest import ExpectedLogs
from tests.simulation.cluster import CACHE_DIR, SimCluster
from tests.simulation.faults.sick_reads import (
    DATA,
    READER,
    SLOW_S,
    first_server,
    ill_disk,
    read_times_s,
    reader,
)
from tests.simulation.mutants.directed_runs import check_found, names_in
from tests.simulation.taps import Taps
from tests.support import sim_disk_cache
from tests.support.scenarios import simulate, write_file

SERVERS = [f"chunkserver-{n}" for n in (1, 2, 3)]  # by default these are their zones, too


def with_file(work):
    """Make a test of a scenario that gets a cluster and the inode of a file with `DATA`."""

    async def main(cluster: SimCluster) -> None:
        async with cluster.client() as writer:
            await cluster.until_registered(writer, 3)
            inode = await write_file(writer, b"f", DATA, sync=True)
        await work(cluster, inode)

    def test(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
        expected_logs("nothing is added to the disk cache")
        simulate(tmp_path, main, masters=1)

    return test


async def asked_servers(cluster: SimCluster, reading) -> list[str]:
    before = {name: cluster.storing[name].store.client_bytes for name in SERVERS}
    await reading
    return [name for name in SERVERS if cluster.storing[name].store.client_bytes > before[name]]


async def fetch_batch(client, inode: int) -> None:
    (location,) = (await client.chunk_map(inode, 0, 1)).chunks
    chunks = [whole_chunks.Chunk(location, size_bytes) for size_bytes in (1000, 2000)]
    await whole_chunks.fetch(client.shared, chunks, ahead=True)
    assert [chunk.data for chunk in chunks] == [DATA[:1000], DATA[:2000]]


def metric(client, name: str) -> float:
    (found,) = (one for one in ClientMetrics(client).collect() if one.name == f"dfs_client_{name}")
    return found.samples[0].value


@with_file
async def test_reads_stay_in_their_zone(cluster: SimCluster, inode: int) -> None:
    for zone in SERVERS:
        async with reader(cluster, zone=zone) as client:
            assert await asked_servers(cluster, read_times_s(client, inode, 5)) == [zone]
            assert await asked_servers(cluster, fetch_batch(client, inode)) == [zone]
            assert metric(client, "hedged_reads") == 0
    async with reader(cluster, zone="nowhere") as client:
        await read_times_s(client, inode, 1)


@with_file
async def test_a_late_replica_is_left_and_taken_back(cluster: SimCluster, inode: int) -> None:
    near = SERVERS[0]
    async with reader(cluster, zone=near) as client:
        await read_times_s(client, inode, 20)
        cluster.world.delay_link(near, READER, SLOW_S)
        assert sum(await read_times_s(client, inode, 20)) < SLOW_S
        assert metric(client, "hedged_reads") == metric(client, "won_hedges") == 1
        cluster.world.heal()
        await cluster.world.clock.sleep(2.0)
        assert await asked_servers(cluster, read_times_s(client, inode, 5)) == [near]


@with_file
async def test_a_late_batch_is_hedged(cluster: SimCluster, inode: int) -> None:
    async with reader(cluster, zone=SERVERS[0]) as client:
        await fetch_batch(client, inode)
        cluster.world.partition(SERVERS[0], READER)
        await fetch_batch(client, inode)
        assert metric(client, "won_hedges") == 1


def test_a_late_read_of_a_pack_is_hedged(tmp_path: Path) -> None:
    async def scenario(s) -> None:
        await s.write(b"f", DATA, sync=True)
        await s.apply()
        async with reader(s.cluster) as client:
            inode = (await client.lookup(client.root_inode, b"f")).inode
            assert (await client.chunk_map(inode, 0, 1)).chunks[0].recipe
            s.world.partition(await first_server(client, inode), READER)
            assert sum(await read_times_s(client, inode, 3)) < SLOW_S
            assert metric(client, "won_hedges") == 1

    sim_disk_cache.simulate(tmp_path, scenario)


@with_file
async def test_a_hung_local_replica_holds_no_reader(cluster: SimCluster, inode: int) -> None:
    async with reader(cluster, SERVERS[0], local_replicas=8) as client:
        with ill_disk(cluster.world, SERVERS[0], "hung"):
            assert max(await read_times_s(client, inode, 30)) < SLOW_S
        await cluster.world.clock.sleep(2.0)
        file = await client.open_file(inode, ROOT, write=False)
        await read_times_s(client, inode, 20)
        assert client.shared.local_replicas.open_count
        with ill_disk(cluster.world, SERVERS[0], "hung"):
            assert max(await read_times_s(client, inode, 100)) < SLOW_S
        await file.close()


@with_file
async def test_equally_slow_servers_get_few_hedges(cluster: SimCluster, inode: int) -> None:
    async with reader(cluster) as client:
        for name in SERVERS:
            cluster.world.delay_link(name, READER, 0.15)
        await read_times_s(client, inode, 40)
        assert metric(client, "hedged_reads") <= 2  # connecting takes several round trips


@with_file
async def test_hedges_that_do_not_help_have_a_budget(cluster: SimCluster, inode: int) -> None:
    async with reader(cluster) as client, trio.open_nursery() as nursery:
        await read_times_s(client, inode, 20)
        for name in SERVERS:
            cluster.world.delay_link(name, READER, SLOW_S)
        for _ in range(15):
            nursery.start_soon(fetch_batch, client, inode)
        await cluster.world.clock.sleep(1.0)
        assert metric(client, "hedged_reads") == hedging.TOKENS_MAX


@with_file
async def test_hedging_can_be_turned_off(cluster: SimCluster, inode: int) -> None:
    async with reader(cluster, zone=SERVERS[0], hedge_after_s=0.0) as client:
        await read_times_s(client, inode, 1)
        cluster.world.delay_link(SERVERS[0], READER, SLOW_S)
        await read_times_s(client, inode, 2)
        assert metric(client, "hedged_reads") == 0


async def check_cache(cluster: SimCluster, inode: int, illness: str) -> None:
    clock = cluster.world.clock
    async with reader(cluster, cache_dir=CACHE_DIR) as client:
        await read_times_s(client, inode, 16)
        await clock.sleep(1.0)
        assert metric(client, "disk_cache_stored_bytes")
        with ill_disk(cluster.world, READER, illness):
            assert sum(await read_times_s(client, inode, 40)) < 5 * SLOW_S
            await clock.sleep(20.0)
            assert metric(client, "disk_cache_bypassed") == 1
            assert max(await read_times_s(client, inode, 20)) < 0.05
        await clock.sleep(12.0)
        hit_bytes = metric(client, "disk_cache_hit_bytes")
        await read_times_s(client, inode, 8)
        assert metric(client, "disk_cache_bypassed") == 0
        assert metric(client, "disk_cache_hit_bytes") > hit_bytes


@with_file
async def test_a_slow_cache_is_bypassed_until_it_is_well(cluster: SimCluster, inode: int) -> None:
    await check_cache(cluster, inode, "slow")


@with_file
async def test_a_hung_cache_is_bypassed_until_it_is_well(cluster: SimCluster, inode: int) -> None:
    await check_cache(cluster, inode, "hung")


@with_file
async def test_a_failing_cache_is_bypassed(cluster: SimCluster, inode: int) -> None:
    await check_cache(cluster, inode, "failing")


@with_file
async def test_a_cache_that_hangs_from_the_start_is_named(cluster: SimCluster, inode: int) -> None:
    with ill_disk(cluster.world, READER, "hung"):
        async with reader(cluster, cache_dir=CACHE_DIR) as client:
            assert sum(await read_times_s(client, inode, 10)) < 1.0
            await cluster.world.clock.sleep(11.0)
            assert metric(client, "disk_cache_bypassed") == 1


@with_file
async def test_a_fast_index_does_not_hide_slow_data(cluster: SimCluster, inode: int) -> None:
    health = CacheHealth(cluster.world.env(READER), cluster.client_config())
    for _ in range(BAD_READS):
        assert not health.is_sick()
        health.note_read(0.001, is_data=False)
        health.note_read(SLOW_S, is_data=True)
    assert health.is_sick()


@with_file
async def test_a_failing_cache_is_probed_seldom(cluster: SimCluster, inode: int) -> None:
    probes = []

    def fail(*_) -> None:
        probes.append(cluster.world.clock.monotonic())
        raise OSError(errno.EIO, "the disk fails")

    health = CacheHealth(cluster.world.env(READER), cluster.client_config())
    health.condemn("it fails")
    with Taps() as taps:
        taps.replace(disk_cache_health, "probe", fail)
        for _ in range(10):
            await cluster.world.clock.sleep(AVOID_MIN_S / 4)
            await health.probe_if_due()
    assert len(probes) == 2


@with_file
async def test_a_hung_close_of_the_cache_stops_no_unmount(cluster: SimCluster, inode: int) -> None:
    clock, media = cluster.world.clock, cluster.world.disk(READER)

    async def hang() -> None:
        media.hang(updater._CLOSING_LANE)
        await clock.sleep(10.0)
        media.go_on()

    async with trio.open_nursery() as nursery:
        async with reader(cluster, cache_dir=CACHE_DIR) as client:
            await read_times_s(client, inode, 4)
            nursery.start_soon(hang)
            began = clock.monotonic()
        took_s = clock.monotonic() - began
    assert client.shared.limits.cache_dir_timeout_s <= took_s < 5.0


@pytest.mark.long
@pytest.mark.parametrize("name", names_in("sick_reads"))
def test_a_mutant_is_found(name: str, tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    check_found(name, globals(), tmp_path, expected_logs)
