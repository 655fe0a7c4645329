"""The disk cache never shows other bytes than the servers would, and its faults are misses."""

import errno
import functools
from pathlib import Path

import pytest

from dfs.client import classes
from dfs.client.disk_cache.format import Layout
from dfs.layout import BLOCK_BYTES
from dfs.messages.classes import NEVER
from dfs.messages.common import ROOT
from dfs.messages.operations import SetAttributes
from master.state import founding
from master.state.commands import TakeSnapshot
from tests.conftest import EVEN_BUGS, ExpectedLogs
from tests.simulation.cluster import CACHE_DIR, CHUNKS, SimCluster
from tests.simulation.mutants.kinds import DIRECTED
from tests.simulation.run import innermost
from tests.simulation.taps import Taps
from tests.support import sim_recovery
from tests.support.errnos import UNKNOWN_ERRNO
from tests.support.scenarios import read_file
from tests.support.sim_disk_cache import (
    CACHE_FILE,
    LIMIT_BYTES,
    NODE,
    cached,
    noise,
    read_all,
    simulate,
)
from tests.support.sim_packs import Packs

DATA = noise(0)
SIZE = len(DATA)
NOT_ADDED = "nothing is added to the disk cache"


def scenario(*logs: str):
    """Make a test of a scenario that begins with one synced file, `a`."""

    def decorate(work):
        async def main(s: Packs) -> None:
            await s.write(b"a", DATA, sync=True)
            await work(s)

        def test(tmp_path: Path, expected_logs: ExpectedLogs) -> None:
            for text in logs:
                expected_logs(text)
            simulate(tmp_path, main)

        return test

    return decorate


async def hits_and_validations(s: Packs, **settings: object) -> tuple[int, int]:
    meter = await read_all(s, **settings)
    return meter.hit_bytes, meter.validations


def is_in_cache(s: Packs, part: bytes) -> bool:
    return part in s.world.disk(NODE).inode(CACHE_FILE).read_all()


@scenario()
async def test_blocks_are_fetched_once_while_they_are_frozen_packed_and_unpacked(s: Packs) -> None:
    assert await hits_and_validations(s) == (0, 0)
    assert await hits_and_validations(s) == (SIZE, 1)
    assert await hits_and_validations(s) == (SIZE, 1)

    async def unpack() -> None:
        await s.change(after_s=NEVER)
        await s.apply()

    for change in (functools.partial(classes.freeze, s.client), s.apply, unpack):
        await change()
        assert await hits_and_validations(s) == (SIZE, 1)
        assert await hits_and_validations(s) == (SIZE, 0)


@scenario()
async def test_a_write_between_two_sessions_is_seen(s: Packs) -> None:
    await read_all(s)
    await s.overwrite(b"a", 70_000, b"new")
    await read_all(s)
    await read_all(s)
    assert (await read_all(s)).hit_bytes == SIZE
    await s.overwrite(b"a", 5, b"just before the snapshot")
    await s.apply()
    await read_all(s)


@scenario()
async def test_an_open_file_sees_the_writes_of_others(s: Packs) -> None:
    await read_all(s)
    async with cached(s.cluster) as client:
        file = await client.open_file(await s.inode(b"a"), ROOT, write=False)
        assert await file.read(0, 10) == DATA[:10]
        assert client.shared.disk_cache.meter.hit_bytes == 10
        await s.overwrite(b"a", 0, b"new")
        assert await file.read(0, 3) == b"new"
        await file.close()


@scenario()
async def test_an_open_file_sees_its_own_writes(s: Packs) -> None:
    await read_all(s)
    async with cached(s.cluster) as client:
        file = await client.open_file(await s.inode(b"a"), ROOT, write=True)
        for word in (DATA[:3], b"one", b"two", DATA[:3]):
            await file.write(0, word)
            await file.flush()
            assert await file.read(0, 10) == word + DATA[3:10]
        await file.close()


@scenario()
async def test_an_open_file_sees_its_own_truncation(s: Packs) -> None:
    await read_all(s)
    async with cached(s.cluster) as client:
        file = await client.open_file(await s.inode(b"a"), ROOT, write=True)
        assert await file.read(0, SIZE) == DATA
        for size_bytes in (100, SIZE):
            await client.set_attributes(SetAttributes(file.inode, ROOT, size_bytes=size_bytes))
        s.files[b"a"] = DATA[:100].ljust(SIZE, b"\0")
        assert await file.read(0, SIZE) == s.files[b"a"]
        await file.close()
    await read_all(s)


@scenario()
async def test_clones_overlays_and_truncations_share_the_blocks_of_one_chunk(s: Packs) -> None:
    await s.clone(b"a", b"whole")
    await s.clone(b"a", b"changed")
    await s.apply()
    await s.truncate(b"a", 70_000)
    await s.truncate(b"a", SIZE)
    await s.overwrite(b"changed", BLOCK_BYTES + 5, b"new")
    await read_all(s)
    assert (await read_all(s)).miss_bytes == 0
    await s.remove(b"whole")
    await s.apply()
    await s.compact()
    await read_all(s)


@scenario("")
async def test_a_frozen_chunk_that_loses_unsynced_data_is_fetched_again(s: Packs) -> None:
    """The power fails after the snapshot has entered the log, and before servers have synced."""
    file = await s.client.open_file(await s.inode(b"a"), ROOT, write=True)
    await file.write(0, noise(1))
    await file.flush()
    await file.close()
    s.files[b"a"] = noise(1)
    await s.cluster.leadership().leases.propose(TakeSnapshot(b"hidden", 0, 0))
    await read_all(s)
    assert await hits_and_validations(s) == (SIZE, 0)
    for server in s.cluster.storing:
        s.world.crash(server, power_loss=True)
    for server in s.cluster.storing:
        s.world.restart(server)
    await s.world.clock.sleep(5.0)
    assert await s.cluster.until_redundant(60)
    async with s.cluster.client("plain") as plain:
        s.files[b"a"] = await read_file(plain, b"a")
    assert s.files[b"a"] != noise(1)
    await read_all(s)


def test_two_clusters_with_one_name_share_a_directory(
    tmp_path: Path, expected_logs: ExpectedLogs
) -> None:
    async def main(s: Packs) -> None:
        (tmp_path / "b").mkdir()
        twin = SimCluster(s.world, tmp_path / "b", masters=1, knobs=CHUNKS, prefix="b-")
        await twin.start()
        await twin.until_leader()
        async with twin.client("b-client") as client:
            await twin.until_registered(client, 3)
            other, handles = Packs(twin, client, {}), set()
            assert founding.id_of(other.tables)
            for seed, scene in enumerate((s, other)):
                for name in (b"a", b"b", b"c"):
                    inode = await scene.write(name, noise(seed), sync=True)
                    handles.add((await scene.client.chunk_map(inode, 0, 1)).chunks[0].handle)
                await scene.apply()
                await read_all(scene)
            assert len(handles) < 6, "some handles are in both clusters"
            for scene in (s, other):
                assert await hits_and_validations(scene) == (3 * SIZE, 0)

    simulate(tmp_path, main)


@scenario("")
async def test_masters_from_an_old_dump_trust_nothing_that_was_cached(s: Packs) -> None:
    await s.apply()
    dump = await sim_recovery.make_dump(s.cluster)
    await read_all(s)
    for _ in range(2):
        await sim_recovery.lose_masters(s.cluster, 1, disks=True)
        await sim_recovery.load(s.cluster, 1, dump)
        async with s.cluster.client("operator") as operator:
            await sim_recovery.until_reported(s.cluster, operator, 3)
            await sim_recovery.recovery(operator, finish=True)
            await s.cluster.until_registered(operator, 3)
        assert await hits_and_validations(s) == (0, 0)
        assert await hits_and_validations(s) == (SIZE, 0)


@scenario()
async def test_a_file_that_gets_a_key_leaves_the_cache(s: Packs) -> None:
    s.put_key("secret")
    secret = await s.create("secret", key="secret")
    await read_all(s)
    assert is_in_cache(s, DATA[-100:])
    async with cached(s.cluster) as client:
        file = await client.open_file(await s.inode(b"a"), ROOT, write=False)
        assert await file.read(0, 10) == DATA[:10]
        await s.set_class(secret.number, b"a")
        assert await file.read(0, 10) == DATA[:10]
        await file.close()
    assert not is_in_cache(s, DATA[-100:])
    await s.apply()
    await read_all(s)
    assert not is_in_cache(s, DATA[-100:])
    await read_all(s, cache_dir_encrypted=True)
    assert await hits_and_validations(s, cache_dir_encrypted=True) == (SIZE, 0)


@scenario()
async def test_a_file_that_has_grown_and_got_a_key_leaves_the_cache(s: Packs) -> None:
    s.put_key("secret")
    secret = await s.create("secret", key="secret")
    data = noise(7, 20_000)
    await s.write(b"grows", data, sync=True)
    await read_all(s)
    assert is_in_cache(s, data[:100])
    await s.overwrite(b"grows", len(data), b"more")
    await s.set_class(secret.number, b"grows")
    await read_all(s)
    assert not is_in_cache(s, data[:100])


@scenario()
async def test_many_chunks_are_validated_at_once(s: Packs) -> None:
    for number in range(5):
        await s.write(b"%d" % number, noise(number, 20_000), sync=True)
    await read_all(s)
    await s.overwrite(b"3", 0, b"new")
    async with cached(s.cluster) as client:
        wanted = []
        for name, data in s.files.items():
            [chunk] = (await client.chunk_map(await s.inode(name), 0, 1)).chunks
            wanted.append((chunk, 0, len(data)))
        found = await client.shared.disk_cache.read_many(wanted)
    assert found == [None if name == b"3" else data for name, data in s.files.items()]


@scenario()
async def test_damage_is_a_miss_and_is_repaired(s: Packs) -> None:
    await s.apply()
    await read_all(s)
    s.world.disk(NODE).flip_bit(CACHE_FILE, Layout(LIMIT_BYTES).data_offset + 70_000)
    meter = await read_all(s)
    assert (meter.hit_bytes, meter.errors, meter.stored_bytes) == (0, 1, BLOCK_BYTES)
    assert await hits_and_validations(s) == (SIZE, 0)


@scenario()
async def test_a_power_cut_leaves_entries_without_their_data(s: Packs) -> None:
    limit_bytes, media = 1 << 30, s.world.disk(NODE)
    await read_all(s, cache_dir_bytes=limit_bytes)
    media.inode(CACHE_FILE).truncate(limit_bytes)  # so that the cut does not shorten it
    media.inode(CACHE_FILE).datasync()
    media.sync_names(CACHE_DIR)
    for number in range(16):
        await s.write(b"%d" % number, noise(number, 20_000))
    await read_all(s, cache_dir_bytes=limit_bytes)
    media.lose_power()
    meter = await read_all(s, cache_dir_bytes=limit_bytes)
    assert meter.hit_bytes >= SIZE
    assert meter.errors > 0


@scenario(NOT_ADDED)
async def test_any_kind_of_error_is_a_miss(s: Packs) -> None:
    await read_all(s)
    for code in (errno.EMFILE, errno.EDQUOT, errno.ESHUTDOWN, UNKNOWN_ERRNO):
        s.world.disk(NODE).fail(CACHE_DIR, code, "read")
        meter = await read_all(s)
        assert (meter.hit_bytes, meter.errors > 0) == (0, True), code


@scenario(NOT_ADDED)
async def test_a_disk_that_fails_or_hangs_is_a_miss(s: Packs) -> None:
    await read_all(s)
    media, clock = s.world.disk(NODE), s.world.clock
    media.fail(CACHE_DIR, errno.EIO)
    assert (await read_all(s)).errors > 0
    media.repair()
    media.hang(CACHE_DIR)
    began_s = clock.monotonic()
    assert (await read_all(s)).hit_bytes == 0
    assert clock.monotonic() - began_s < 5.0
    media.go_on()
    assert (await read_all(s)).hit_bytes == SIZE


@scenario()
async def test_a_deleted_cache_is_made_again_by_a_running_client(s: Packs) -> None:
    async with cached(s.cluster) as client:
        assert await read_file(client, b"a") == DATA
        await s.world.clock.sleep(1.0)
        s.world.disk(NODE).unlink(CACHE_FILE)
        await s.world.clock.sleep(6.0)
        assert await read_file(client, b"a") == DATA
        await s.world.clock.sleep(1.0)
        assert (await read_all(s)).hit_bytes == SIZE


@pytest.mark.long
@pytest.mark.parametrize("name", [n for n, one in DIRECTED.items() if one.area == "disk_cache"])
def test_a_mutant_is_found(name: str, tmp_path: Path, expected_logs: ExpectedLogs) -> None:
    expected_logs(EVEN_BUGS)
    with Taps() as taps:
        DIRECTED[name].plant(taps)
        with pytest.raises((AssertionError, BaseExceptionGroup)) as raised:
            globals()[DIRECTED[name].test](tmp_path, expected_logs)
    assert isinstance(innermost(raised.value), AssertionError)
