"""Read-ahead across files: what it saves, what it wastes, and that it never shows old bytes."""

import gc
import random
import weakref
from dataclasses import replace

import pytest
import trio

from chunkserver.disk.format import DATA_OFFSET
from dfs.client import classes, open_client
from dfs.client.file.state import FileState
from dfs.client.prefetch.prefetcher import UNUSED_S
from dfs.config import ClientLimits
from dfs.messages.batched_reads import ChunksUsed, ReadChunks
from dfs.messages.chunks import ReadChunk
from dfs.messages.common import ROOT
from dfs.messages.metadata import GetChunks
from dfs.messages.operations import MakeDirectory, Rename, SetAttributes
from dfs.messages.rows import GetRows, Wanted
from tests.client.scene import MIB, Scene, create, damage, play
from tests.simulation.cluster import CACHE_DIR
from tests.support import sim_disk_cache
from tests.support.sim_packs import text

SIZE = 20_000


async def fill(s: Scene, count: int, size: int = SIZE) -> dict[bytes, bytes]:
    """Create files in another order than that of their names. Returns them in that order."""
    numbers = random.Random(1).sample(range(count), count)
    files = {b"%04d" % number: text(number, SIZE).ljust(size)[:size] for number in numbers}
    async with s.mount("writer") as client:
        for name, data in files.items():
            file = await create(client, name, exclusive=True)
            await file.write(0, data)
            await file.close()
        await client.sync_all()
    return files


async def read(client, name: bytes, length_bytes: int = 4 * MIB) -> bytes:
    inode = (await client.lookup(client.root_inode, name)).inode
    file = await client.open_file(inode, ROOT, write=False)
    data = bytes(file.read_at_once(0, length_bytes) or await file.read(0, length_bytes))
    await file.close()
    return data


async def check(client, files, names) -> None:
    for name in names:
        assert await read(client, name) == files[name], name


async def overwrite(client, files, name: bytes) -> None:
    file = await create(client, name)
    await file.write(0, b"new")
    await file.flush()
    await file.close()
    files[name] = b"new" + files[name][3:]


async def pack(s: Scene) -> None:
    async with s.command() as client:
        await classes.freeze(client)
        await classes.apply(client, None)
    await s.cluster.until_clean()


@pytest.mark.long_except("packed")
@pytest.mark.parametrize("form", ["inline", "replicated", "packed"])
def test_many_files_take_few_requests(tmp_path, form) -> None:
    async def main(s: Scene) -> None:
        files = await fill(s, 100, 5000 if form == "inline" else SIZE)
        if form == "packed":
            await pack(s)
        for names in (list(files), sorted(files), random.Random(2).sample(list(files), 100)):
            async with s.mount() as client:
                s.doors.asked.clear()
                await check(client, files, names)
                assert sum(map(s.doors.count, (GetRows, GetChunks, ReadChunk, ReadChunks))) <= 30
                most_bytes = 100 * SIZE // (3 if form == "packed" else 1)
                assert client.shared.meter.fetched_bytes <= most_bytes

    play(tmp_path, main)


@pytest.mark.parametrize("count", [200, pytest.param(1500, marks=pytest.mark.long)])
def test_one_file_in_a_hundred_fetches_no_others(tmp_path, count) -> None:
    async def main(s: Scene) -> None:
        files = await fill(s, count)
        sample = random.Random(2).sample(list(files), count // 100)
        for names in (list(files)[::100], sorted(files)[::100], sample, sorted(sample)):
            async with s.mount() as client:
                page = await client.read_directory(client.root_inode, 0, count)
                while not page.complete:
                    cookie = page.entries[-1].cookie
                    page = await client.read_directory(client.root_inode, cookie, count)
                await check(client, files, names)
                await s.clock.sleep(1)
                assert client.shared.meter.fetched_bytes == len(names) * SIZE

    play(tmp_path, main)


@pytest.mark.parametrize("who", ["the reader", "another client"])
@pytest.mark.parametrize("pause_s", [0, 1], ids=["in flight", "fetched"])
def test_changes_of_prefetched_files_are_seen(tmp_path, who, pause_s) -> None:
    async def main(s: Scene) -> None:
        files = await fill(s, 10)
        names = list(files)
        async with s.mount() as client, s.mount("other") as other:
            writer = client if who == "the reader" else other
            await check(client, files, names[:5])
            await s.clock.sleep(pause_s)
            await overwrite(writer, files, names[9])
            inode = (await writer.lookup(writer.root_inode, names[8])).inode
            for size_bytes in (17_000, SIZE):
                await writer.set_attributes(SetAttributes(inode, ROOT, size_bytes=size_bytes))
            files[names[8]] = files[names[8]][:17_000].ljust(SIZE, b"\0")
            await classes.freeze(other)  # the old chunk stays readable
            await overwrite(writer, files, names[7])
            assert client.shared.meter.prefetched_bytes >= 5 * SIZE
            await check(client, files, names[5:])

    play(tmp_path, main)


def test_a_walk_through_a_tree_finds_the_next_directory_fetched(tmp_path) -> None:
    async def main(s: Scene) -> None:
        files = await fill(s, 60, 100)
        async with s.mount("writer") as client:
            for number, name in enumerate(files):
                if number % 12 == 0:
                    folder = await client.perform(MakeDirectory(1, b"d" + name, 0o755, ROOT))
                await client.perform(Rename(1, name, folder.inode, name, 0, ROOT))
        async with s.mount() as client:
            for folder in (await client.read_directory(1, 2, 100)).entries:
                s.doors.asked.clear()
                for entry in (await client.read_directory(folder.attributes.inode, 2, 100)).entries:
                    file = await client.open_file(entry.attributes.inode, ROOT, write=False)
                    assert await file.read(0, 100) == files[entry.name]
                    await file.close()
                    await s.clock.sleep(0.01)
            assert not s.doors.count(GetRows)

    play(tmp_path, main)


def test_overlays_and_truncated_chunks_are_not_taken_for_their_files(tmp_path) -> None:
    async def main(s: Scene) -> None:
        files = await fill(s, 6, 15 * SIZE)
        *_, overlay, truncated = files
        async with s.command() as writer:
            await classes.freeze(writer)
            await overwrite(writer, files, overlay)
            inode = (await writer.lookup(1, overlay)).inode
            assert (await writer.chunk_map(inode, 0, 1)).chunks[0].bases
            inode = (await writer.lookup(1, truncated)).inode
            for size_bytes in (SIZE, 2 * SIZE):
                await writer.set_attributes(SetAttributes(inode, ROOT, size_bytes=size_bytes))
            files[truncated] = files[truncated][:SIZE] + bytes(SIZE)
        async with s.mount() as client:
            await check(client, files, files)
            assert client.shared.meter.prefetched_bytes

    play(tmp_path, main)


def test_a_file_that_was_read_is_freed_without_the_garbage_collector(tmp_path) -> None:
    async def main(s: Scene) -> None:
        [(name, data)] = (await fill(s, 1)).items()
        async with s.mount() as client:
            inode = (await client.lookup(client.root_inode, name)).inode
            file = await client.open_file(inode, ROOT, write=False)
            state = weakref.ref(file.state)
            assert await file.read(0, SIZE) == data
            assert file.lease.is_held
            await file.close()
            del file
            assert state() is None

    gc.disable()
    try:
        play(tmp_path, main)
    finally:
        gc.enable()


def test_a_read_finds_damage_in_a_pack_that_is_open(tmp_path, expected_logs) -> None:
    expected_logs("block 0 is damaged", required=True)
    expected_logs("damaged|checksum mismatch|resync")

    async def main(s: Scene) -> None:
        files = await fill(s, 1)
        await pack(s)
        async with s.mount() as client:
            s.doors.asked.clear()
            await check(client, files, files)
        [server] = {server for server, one in s.doors.asked if isinstance(one, ReadChunks)}
        media = s.world.disk(server)
        [body] = [path for path in media.files("/disk-") if "/replicas/" in path]
        media.flip_bit(body, DATA_OFFSET + 1000)
        async with s.mount() as client:
            await check(client, files, files)
            assert not client.shared.meter.checksum_mismatches

    play(tmp_path, main)


def test_a_prefetch_recalls_no_owner(tmp_path) -> None:
    async def main(s: Scene) -> None:
        files = await fill(s, 10)
        names = list(files)
        async with s.mount() as client, s.mount("other") as other:
            inode = (await client.lookup(client.root_inode, names[7])).inode
            file = await other.open_file(inode, ROOT, write=True)
            await file.write(0, b"new")
            await check(client, files, names[:7])
            await s.clock.sleep(1)
            assert client.shared.meter.prefetched_bytes
            assert other.shared.leases.is_ours(inode)
            assert await read(client, names[7], 3) == b"new"
            await file.close()

    play(tmp_path, main)


def test_reading_only_the_beginnings_ends_the_prefetching(tmp_path) -> None:
    async def main(s: Scene) -> None:
        files = await fill(s, 24, MIB)
        async with s.mount(limits=ClientLimits(cache_bytes=8 * MIB, contents_along=2)) as client:
            for name, data in files.items():
                assert await read(client, name, 100) == data[:100]
            assert 0 < client.shared.meter.prefetched_bytes <= 10 * MIB

    play(tmp_path, main)


def test_unread_files_keep_their_budget_and_expire(tmp_path) -> None:
    limits = ClientLimits(cache_bytes=8 * SIZE)

    async def main(s: Scene) -> None:
        files = await fill(s, 30)
        names = list(files)
        async with s.mount(limits=limits) as client:
            meter = client.shared.meter
            await check(client, files, names[:10])
            await s.clock.sleep(UNUSED_S + 2)
            assert meter.fetched_bytes == 14 * SIZE
            notices = [one for _, one in s.doors.asked if isinstance(one, ChunksUsed)]
            used = sum(len(notice.handles) for notice in notices)
            assert used * SIZE == meter.prefetched_bytes - 4 * SIZE > 0
            assert meter.prefetch_unused_bytes == 4 * SIZE
        async with s.mount(limits=replace(limits, contents_along=0)) as client:
            await check(client, files, names)
            assert not client.shared.meter.prefetched_bytes

    play(tmp_path, main)


@pytest.mark.parametrize("fault", ["damaged", "silent"])
def test_files_of_a_failed_batch_come_from_other_servers(tmp_path, fault, expected_logs) -> None:
    expected_logs("damaged|checksum mismatch|not read|resync")

    async def main(s: Scene) -> None:
        files = await fill(s, 40)
        async with s.mount() as client:
            await check(client, files, list(files)[:4])
            if fault == "damaged":
                damage(s, s.servers[:2])
            else:
                s.doors.stuck = s.servers[:2]
            began = s.clock.monotonic()
            await check(client, files, list(files)[4:])
            meter = client.shared.meter
            assert meter.checksum_mismatches if fault == "damaged" else meter.won_hedges
            assert s.clock.monotonic() - began < 2 * 3  # C6, for each of the two servers

    play(tmp_path, main)


def test_no_file_waits_long_for_the_others_of_its_batch(tmp_path) -> None:
    async def main(s: Scene) -> None:
        files = await fill(s, 10)
        s.doors.fault = lambda _, one: trio.Event().wait() if getattr(one, "ahead", 0) else None
        async with s.mount(limits=ClientLimits(read_timeout_s=10)) as client:
            began = s.clock.monotonic()
            await check(client, files, list(files)[:4])
            assert client.shared.meter.prefetch_unused_bytes
            assert s.clock.monotonic() - began < 2

    play(tmp_path, main)


def test_a_random_read_of_packed_data_keeps_its_block(tmp_path) -> None:
    async def main(s: Scene) -> None:
        ((name, data),) = (await fill(s, 1, 5 * MIB)).items()
        await pack(s)
        async with s.mount() as client:
            file = await create(client, name)
            await file.read(4 * MIB, 10)
            s.doors.asked.clear()
            for offset in (MIB + 50_000, MIB + 100):
                assert await file.read(offset, 10) == data[offset : offset + 10]
            assert s.doors.count(ReadChunks) == 1
            await file.write(MIB + 200, b"new")
            assert await file.read(MIB + 200, 3) == b"new"
            await file.close()

    play(tmp_path, main)


def test_a_first_read_that_a_writer_overtakes_caches_no_old_bytes(tmp_path, monkeypatch) -> None:
    async def main(p) -> None:
        inode = await p.write(b"a", text(1, SIZE), sync=True)
        await p.apply()
        await sim_disk_cache.read_all(p)
        config = replace(
            p.cluster.client_config(),
            cache_dir=CACHE_DIR,
            cache_dir_bytes=sim_disk_cache.LIMIT_BYTES,
        )
        async with open_client(p.world.env(sim_disk_cache.NODE), config, "", sync=False) as client:
            await read(client, b"a")  # opens the disk cache
            reader = await client.open_file(inode, ROOT, write=False)
            writers = []

            async def look_slowly(state):
                monkeypatch.undo()
                monkeypatch.setattr("tests.simulation.world.disk._NOT_CACHED_PROBABILITY", 0)
                writers.append(await client.open_file(inode, ROOT, write=True))
                await writers[0].write(0, b"new")
                await client.shared.rows.fetch_along([Wanted(inode, along=True, location=True)])
                location = client.shared.leases.held.location(inode)
                assert location
                assert client.shared.disk_cache.read_at_once(location, 0, SIZE)
                return await state.look()

            monkeypatch.setattr(FileState, "look_at_once", lambda state: None)
            monkeypatch.setattr(FileState, "look", look_slowly)
            await reader.read(0, 3)
            assert bytes(await writers[0].read(0, 3)) == b"new"
            await writers[0].close()
            await reader.close()
        p.files[b"a"] = b"new" + p.files[b"a"][3:]

    sim_disk_cache.simulate(tmp_path, main)


def test_a_packed_block_is_fetched_once_for_its_small_reads(tmp_path) -> None:
    async def main(s: Scene) -> None:
        [(name, data)] = (await fill(s, 1, 3 * MIB)).items()
        await pack(s)
        async with s.mount() as client:
            inode = (await client.lookup(client.root_inode, name)).inode
            file = await client.open_file(inode, ROOT, write=False)
            await file.read(MIB // 2, 1)  # the client learns that the chunk is packed
            s.doors.asked.clear()
            for offset in (2 * MIB + 40_000, 2 * MIB + 20_000, 2 * MIB):
                assert await file.read(offset, 100) == data[offset : offset + 100]
            assert s.doors.count(ReadChunks) == 1
            await file.close()

    play(tmp_path, main, masters=1)
