"""The rules of `chunkserver.lanes`, on simulated chunkservers, and their mutants."""

import dataclasses
import errno

import pytest
import trio
from msgspec.structs import replace

from chunkserver.disk.format import DATA_OFFSET
from chunkserver.lanes.engine import Kind
from chunkserver.packs.reader import PLACE_S
from dfs.config import Rpc
from dfs.errors import Code
from dfs.layout import BLOCK_BYTES
from dfs.messages.batched_reads import ReadChunks
from dfs.messages.chunks import ReadChunk
from dfs.messages.credentials import DRAIN_NS, LimitCredential, RateLimits, RevokeCredential
from dfs.messages.health import STUCK_S
from dfs.messages.load import GetLoad
from dfs.rules.chunk.handles import BODY, PIECE
from dfs.rules.chunk.recipes import Recipe
from dfs.runtime.env import Usage
from tests.chunkserver.cluster import simulated_site
from tests.credentials.tenant import play, send
from tests.simulation.mutants.directed_runs import check_found, names_in
from tests.simulation.taps import Taps
from tests.simulation.world import disk
from tests.simulation.world.env import SimEnv
from tests.support.scenarios import write_file
from tests.support.server_lanes import (
    MIB,
    PACK_KEY,
    LaneClient,
    NewPack,
    recipe_of,
    rig_on,
    sample,
)

DATA, OTHER = sample(2 * BLOCK_BYTES), sample(2 * BLOCK_BYTES, seed=1)


def on_server(logs="^$", descriptors=0, **options):
    """Make a test of a scenario that gets a `Rig` and a lane. All data is in the page cache."""

    def decorate(scenario):
        async def main(site):
            async with rig_on(site, **options) as rig:
                await scenario(rig, await rig.dial())

        def test(tmp_path, expected_logs):
            expected_logs(logs)
            with Taps() as taps:
                taps.replace(disk, "_NOT_CACHED_PROBABILITY", 0)
                taps.replace(SimEnv, "usage", lambda _: Usage(max_open_files=descriptors))
                simulated_site().run(main)

        return test

    return decorate


def small(read, offset=0):
    return replace(read, offset=offset, length_bytes=10)


def published(rig, kind):
    return [number for found, number in rig.engine.sources if found is kind]


def rot(rig, handle, offset):
    path = rig.store.find(handle).directory.replica_path(handle)
    rig.site.world.disk("cs").flip_bit(path, DATA_OFFSET + offset)


def during_next_read(engine, work):
    async def pause():
        engine.pause = trio.lowlevel.checkpoint
        await work()

    engine.pause = pause


# -- files


@on_server()
async def test_a_lane_sees_each_change(rig, lane):
    read = await rig.write(7, DATA)
    await lane.by_thread(read)
    await rig.write(7, OTHER)
    assert await lane.read(read) == OTHER
    await lane.by_thread(read)
    during_next_read(rig.engine, lambda: rig.write(7, DATA))
    assert await lane.read(read) == DATA
    await lane.by_thread(read)
    assert await lane.by_python(replace(read, version=2)) is Code.STALE_VERSION
    await rig.store.fence_until_resync(7, 1)
    assert await lane.by_python(read) is Code.STALE_VERSION


@on_server("is damaged")
async def test_a_lane_leaves_a_damaged_replica_to_python(rig, lane):
    read = await rig.write(7, DATA)
    await lane.by_thread(read)
    rot(rig, 7, 5000)
    assert await lane.by_python(small(read)) is Code.CORRUPT
    assert await lane.by_python(small(read, BLOCK_BYTES)) == DATA[BLOCK_BYTES:][:10]
    assert await lane.by_python(read) is Code.CORRUPT


@on_server(max_open_replicas=4)
async def test_the_files_that_lanes_read_stay_open_and_no_others(rig, lane):
    hot, cold = await rig.write(1, b"hot"), await rig.write(2, b"cold")
    for read in (hot, cold):
        await lane.by_thread(read)
    for handle in range(3, 9):
        await lane.by_thread(hot)
        await rig.write(handle, b"new")
        assert 1 in published(rig, Kind.FILE)
    assert published(rig, Kind.FILE) == [1]
    assert await lane.read(cold) == b"cold"


@on_server("read-only|not synced")
async def test_lanes_leave_a_sick_disk(rig, lane):
    read, media = await rig.write(7, b"data"), rig.site.world.disk("cs")
    await lane.by_thread(read)
    media.hang("/data/disk")
    rig.nursery.start_soon(rig.store.measure)
    await rig.env.clock.sleep(STUCK_S + 1)
    try:
        assert await lane.by_python(read) == b"data"
    finally:
        media.go_on()
    await rig.env.clock.sleep(1)
    await lane.by_thread(read)
    rig.store.directories[0].failure(OSError(errno.EIO, "broken"))
    await rig.env.clock.sleep(1)
    assert await lane.by_python(read) == b"data"


@on_server("is damaged")
async def test_a_cold_read_revokes_nothing(rig, lane):
    read, turns = await rig.write(7, DATA), []
    await lane.by_thread(read)
    loaded = []

    def load(original, *arguments):
        loaded.append(True)
        turns.extend(rig.store.turns.handles())

    def read_cached(original, *arguments):
        return original(*arguments) if loaded else None

    with Taps() as taps:
        taps.around(disk.SimFile, "load", load)
        taps.around(disk.SimFile, "pread_cached", read_cached)
        assert await lane.read(read) == DATA
        assert (loaded, turns, published(rig, Kind.FILE)) == ([True], [], [7])
        loaded.clear()
        rot(rig, 7, 5000)
        assert await lane.read(small(read)) is Code.CORRUPT


# -- packs


@on_server()
async def test_a_withdrawn_key_leaves_the_lanes(rig, lane):
    read = small(await rig.pack(7, DATA, NewPack(1, PACK_KEY)))
    await lane.by_thread(read)
    rig.env.disk.unlink(rig.key_file)
    await rig.packs.storage.load()
    assert published(rig, Kind.PACK) == published(rig, Kind.RECIPE) == []
    assert await lane.by_python(read) is Code.DISK


@on_server()
async def test_a_lane_relies_on_a_place_no_longer_than_python(rig, lane):
    erased = small(await rig.pack(7, DATA, NewPack(1)))
    kept = small(await rig.pack(8, DATA, NewPack(2)))
    for read in (erased, kept):
        await lane.by_thread(read)
    del rig.leader.places[1]
    await rig.env.clock.sleep(PLACE_S)
    assert await lane.by_python(erased) is Code.STALE_VERSION
    await lane.by_thread(kept)
    async with rig.store.turns.enter(BODY | 2):
        await rig.store.delete(BODY | 2)
    assert await lane.by_python(kept) is Code.CORRUPT


@on_server()
async def test_a_lane_tells_the_forms_of_a_chunk_apart(rig, lane):
    await lane.by_thread(await rig.write(7, b"a replica"))
    for number, data in enumerate((DATA, OTHER), 1):
        read = small(await rig.pack(7, data, NewPack(number)))
        assert await lane.read(read) == data[:10]
        await lane.by_thread(read)
    assert await lane.by_python(replace(read, handle=8)) is Code.STALE_VERSION


@on_server("is damaged")
async def test_a_lane_leaves_a_faulty_pack_to_python(rig, lane):
    read = small(await rig.pack(7, DATA, NewPack(1)))
    await lane.by_thread(read)
    rot(rig, BODY | 1, 500)
    assert await lane.by_python(read) is Code.CORRUPT
    pack = NewPack(2)
    right = recipe_of(8, DATA, [pack])
    read = await rig.store_recipe(Recipe(8, right.shape, 2 * right.parts), pack)
    assert await lane.by_python(small(read)) == DATA[:10]


@on_server()
async def test_lanes_get_only_idle_pieces_that_serve(rig, lane):
    data, second = sample(600_000), PIECE | 101
    read = await rig.pack(7, data, NewPack(1, k=2))
    assert await lane.by_python(read) == data  # an item lies in both pieces
    async with rig.store.turns.enter(second):
        await lane.by_thread(small(read))
        assert second not in published(rig, Kind.FILE)
    await lane.by_thread(small(read, 599_990))
    await rig.store.fence_until_resync(second, 1)
    assert await lane.by_python(small(read, 599_990)) == data[-10:]


# -- limits and counters


@on_server(max_lanes=1)
async def test_python_serves_the_lanes_beyond_the_limit(rig, lane):
    read = await rig.write(7, b"data")
    await lane.by_thread(read)
    assert await (await rig.dial()).by_python(read) == b"data"
    lane.connection.close()
    await rig.env.clock.sleep(1)
    await (await rig.dial()).by_thread(read)
    assert rig.store.meter.lanes == 1


@on_server(max_lanes=1)
async def test_a_thread_that_a_disk_holds_keeps_its_place(rig, lane):
    read = await rig.write(7, b"data")
    await lane.by_thread(read)
    (thread,) = (one.lane.thread for one in rig.server._endpoint.inbound if one.lane)
    thread.is_held = True
    lane.connection.close()
    await rig.env.clock.sleep(1)
    assert await (await rig.dial()).by_python(read) == b"data"
    thread.is_held = False
    await (await rig.dial()).by_thread(read)


@on_server(rpc=dataclasses.replace(Rpc(), max_payload_bytes=MIB))
async def test_a_server_with_small_messages_has_no_lanes(rig, lane):
    assert await lane.by_python(await rig.write(7, b"data")) == b"data"


@on_server(descriptors=16, pack_cache_bytes=6000)
async def test_the_oldest_sources_give_way(rig, lane):
    for number in (1, 2, 3):
        await lane.by_thread(await rig.pack(10 + number, b"data", NewPack(number)))
    assert [published(rig, kind) for kind in Kind] == [[BODY | 2, BODY | 3], [2, 3], [12, 13]]


@on_server()
async def test_a_lanes_reads_count_like_those_of_python(rig, lane):
    reads = await rig.write(7, DATA), small(await rig.pack(8, DATA, NewPack(1)))
    plain, requests = await rig.dial(is_lane=False), rig.server._endpoint.meter.requests[ReadChunks]

    async def counters():
        loads = (await send(plain.connection, GetLoad())).clients
        [metric] = (m for m in rig.server.metrics.collect() if m.name.endswith("server_read_bytes"))
        return (
            sum(load.requests.get("ReadChunks", 0) for load in loads),
            sum(load.sent_bytes for load in loads),
            rig.store.client_bytes,
            rig.packs.read_bytes,
            requests.count,
            metric.samples[0].value,
        )

    async def rise(client):
        before = await counters()
        rig.packs.busy._end_hour()
        for read in reads:
            await client.read(read)
        after = await counters()
        assert list(rig.packs.busy._used) == [7, 8]
        return [new - old for new, old in zip(after, before, strict=True)]

    for read in reads:
        await lane.by_thread(read)
    expected = await rise(plain)
    assert all(expected)
    assert await rise(lane) == expected
    await lane.read(reads[0])
    lane.connection.close()
    await rig.env.clock.sleep(1)
    assert lane.lane_reads == 5


# -- credentials


def as_tenant(scenario):
    """The scenario gets a `Tenant`, a server, a lane to it, and a read that its thread answers."""

    async def main(t):
        inode = await write_file(t.client, b"file", DATA, sync=True)
        (chunk,) = (await t.client.chunk_map(inode, 0, 1)).chunks
        read = ReadChunk(chunk.handle, chunk.version, 0, 10, None, chunk.token)
        lane = await tenants_lane(t)
        await lane.by_thread(read)
        await scenario(t, t.cluster.storing["chunkserver-1"], lane, read)

    def test(tmp_path, expected_logs):
        expected_logs("revoked|session|chunkserver|master|build: ")
        with Taps() as taps:
            taps.replace(disk, "_NOT_CACHED_PROBABILITY", 0)
            play(tmp_path, main)

    return test


async def tenants_lane(t, name="build"):
    connection = await t.dial(t.cluster.chunkservers[1], name, _open_lane=lambda *_: None)
    return LaneClient(t.cluster.storing["chunkserver-1"], connection)


@as_tenant
async def test_each_lane_shows_a_token_for_each_chunk(t, server, lane, read):
    await t.another("other")
    assert await (await tenants_lane(t, "other")).by_python(read) is Code.STALE_VERSION
    assert await (await tenants_lane(t)).by_python(replace(read, token=b"")) is Code.STALE_VERSION
    server._endpoint.keyring.keys += (b"a further key of the cluster",)
    await t.clock.sleep(2)
    assert await lane.by_python(replace(read, token=b"")) is Code.STALE_VERSION
    await lane.by_thread(read)


@as_tenant
async def test_a_lane_lasts_until_its_credential_gets_a_rate_limit(t, server, lane, read):
    await t.admin.cluster_call(LimitCredential("build", RateLimits(bytes_per_s=10 * MIB)))
    await t.clock.sleep(DRAIN_NS / 1e9 - 2)
    await lane.by_thread(read)
    await t.clock.sleep(4)
    assert await lane.by_python(read) == DATA[:10]


@as_tenant
async def test_a_lane_that_is_cut_off_ends_with_its_lease(t, server, lane, read):
    is_revoked = trio.Event()

    async def revoke():
        await t.admin.cluster_call(RevokeCredential("build"), may_last=True)
        is_revoked.set()

    t.cluster.world.partition("chunkserver-1", "master-1")
    t.nursery.start_soon(revoke)
    await t.clock.sleep(4)
    during_next_read(server._lane_engine, is_revoked.wait)
    assert await lane.by_python(read) is Code.OVERLOADED
    assert is_revoked.is_set()


@pytest.mark.long
@pytest.mark.parametrize("name", names_in("server_lanes"))
def test_a_mutant_is_found(name, tmp_path, expected_logs):
    check_found(name, globals(), tmp_path, expected_logs)
