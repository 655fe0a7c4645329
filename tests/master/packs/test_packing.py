"""Packing, deduplication and compaction on whole simulated clusters."""

import os
from contextlib import suppress
from dataclasses import replace

import pytest
import trio

from chunkserver.packs import packing
from dfs.client import classes
from dfs.errors import Failure
from dfs.layout import BLOCK_BYTES, CHUNK_BYTES
from dfs.messages.classes import NEVER
from dfs.messages.common import ROOT
from dfs.rules.chunk.recipes import Recipe
from master.state import queries
from master.tables import SETTINGS
from tests.simulation.cluster import CHUNKS
from tests.support.scenarios import content, read_file
from tests.support.sim_packs import Packs, simulate, text
from tests.support.sim_snapshots import take

MIB = 1 << 20


async def location(p: Packs, inode: int):
    await p.client.commit()
    return (await p.client.chunk_map(inode, 0, 1)).chunks[0]


def test_files_are_stored_once_and_compressed_and_leave_nothing_behind(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        data = text(1, 3 * MIB)
        await p.write(b"a", data)
        await p.write(b"same job", data)
        await p.write(b"small", content(2, 20_000))
        await p.apply()
        once = p.on_disks(of_packs=True)
        assert p.on_disks(of_packs=False) == 0
        assert once < 3 * len(data) / 3
        await p.write(b"later, shifted", data[:MIB] + b"inserted" + data[MIB:])
        await p.apply()
        assert p.on_disks(of_packs=True) < 1.15 * once
        use = await p.use()
        assert (use.plain_bytes, use.waiting_bytes) == (sum(map(len, p.files.values())), 0)
        assert use.stored_bytes == pytest.approx(p.on_disks(of_packs=True), rel=0.01)
        await p.check()
        for name in list(p.files):
            await p.remove(name)
        await p.until(lambda: not p.on_disks(of_packs=True))
        rows = [key for key, _ in p.tables.scan(SETTINGS, b"pack ", b"pack!")]
        assert [key for key in rows if not key.startswith(b"pack c")] == []
        assert queries.counts(p.tables).chunks == 0

    simulate(tmp_path, 3, scenario)


def test_a_chunk_is_packed_when_it_is_frozen_and_old_enough(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.change(after_s=20)
        frozen = await p.write(b"frozen", text(1, 100_000))
        await take(p.client, b"s")
        live = await p.write(b"live", text(2, 100_000))
        await p.world.clock.sleep(15)
        assert not p.packs()
        await p.until(p.packs, 15)
        await p.world.clock.sleep(10)
        assert (await location(p, frozen)).recipe is not None
        assert (await location(p, live)).recipe is None

    simulate(tmp_path, 3, scenario, knobs=replace(CHUNKS, pack_interval_s=4.0))


def test_holes_stay_holes_and_ranges_are_read_from_anywhere(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        inode = await p.write(b"f", text(1, 70_000))
        file = await p.client.open_file(inode, ROOT, write=True)
        data = bytearray(p.files[b"f"].ljust(3 * MIB + 11, b"\0"))
        for at, length in ((MIB + 5, 300_000), (3 * MIB, 11)):
            data[at : at + length] = content(at, length)
            await file.write(at, bytes(data[at : at + length]))
        await file.close()
        p.files[b"f"] = bytes(data)
        await p.apply()
        async with p.cluster.client("other") as other:
            file = await other.open_file(inode, ROOT, write=False)
            assert await file.seek(0, os.SEEK_HOLE) == 2 * BLOCK_BYTES
            assert await file.seek(2 * BLOCK_BYTES, os.SEEK_DATA) == MIB
            for at, length in ((3 * MIB - 7, 99), (69_990, 70_000), (MIB - 1, 7), (1, 1)):
                assert bytes(await file.read(at, length)) == data[at : at + length]
            await file.close()

    simulate(tmp_path, 3, scenario)


def test_a_write_to_a_packed_chunk_makes_an_overlay_that_is_packed_in_turn(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        data = bytearray(content(1, 2 * MIB + 100))
        inode = await p.write(b"db", bytes(data))
        file = await p.client.open_file(inode, ROOT, write=True)
        await p.apply()
        before = p.on_disks(of_packs=True)
        for at in (500_000, 1_500_000):
            data[at : at + 4096] = content(at, 4096)
            await file.write(at, bytes(data[at : at + 4096]))
            await file.sync()
            p.files[b"db"] = bytes(data)
            assert [one.base.recipe is not None for one in (await location(p, inode)).bases] == [
                True
            ]
            await p.check()
            await p.apply()
            assert (await location(p, inode)).bases == ()
            assert bytes(await file.read(0, len(data))) == data
        await file.close()
        assert p.on_disks(of_packs=False) == 0
        assert p.on_disks(of_packs=True) < 1.3 * before

    simulate(tmp_path, 3, scenario)


def test_dead_items_leave_by_themselves_above_the_limit_and_by_compact_below_it(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        for n, size in enumerate((20_000, 400_000, *[20_000] * 28)):
            await p.write(b"f%d" % n, content(n, size))
        await p.apply()
        [pack] = p.packs()
        await p.remove(b"f0")
        await p.world.clock.sleep(10)
        assert [one.body for one in p.packs()] == [pack.body]
        assert (await p.use()).dead_bytes > 0
        await p.compact()
        assert p.packs()[0].body.length_bytes < pack.body.length_bytes - 20_000
        assert (await p.use()).dead_bytes == 0
        await p.check()
        await p.remove(b"f1")
        await p.until(lambda: p.packs()[0].body.length_bytes < 600_000, 20)

    simulate(tmp_path, 3, scenario, knobs=replace(CHUNKS, pack_interval_s=3.0))


def test_deleted_bytes_are_erased_within_the_time_of_their_class(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.change(erase_within_s=40)
        for n in range(30):
            await p.write(b"f%d" % n, content(n, 20_000))
        await p.apply()
        before = p.on_disks(of_packs=True)
        await p.remove(b"f7")
        await p.world.clock.sleep(20)
        assert p.on_disks(of_packs=True) == before
        await p.until(lambda: p.on_disks(of_packs=True) < before - 3 * 20_000, 20)

    simulate(tmp_path, 3, scenario, knobs=replace(CHUNKS, pack_interval_s=3.0))


def test_a_class_that_stops_packing_gets_replicas_again(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        inode = await p.write(b"f", text(1, 300_000) + bytes(200_000) + b"end")
        await p.apply()
        await p.change(after_s=NEVER)
        await p.apply()
        assert not p.packs()
        assert await p.cluster.check_replicas(p.client, inode, 1) == 1
        assert len((await location(p, inode)).replicas) == 3

    simulate(tmp_path, 3, scenario)


def test_a_busy_chunk_is_unpacked_and_packed_again_when_it_is_quiet(tmp_path) -> None:
    async def scenario(p: Packs) -> None:
        await p.change(after_s=0)
        busy, backed_up = [await p.write(n, text(len(n), 100_000)) for n in (b"busy", b"nightly")]
        await p.apply()
        for hour in range(6):
            async with p.cluster.client("other") as other:
                for name in (b"busy", b"nightly")[: 1 + (hour < 3)]:
                    assert await read_file(other, name) == p.files[name]
            await p.world.clock.sleep(2)
        assert (await location(p, busy)).recipe is None
        assert (await location(p, backed_up)).recipe is not None
        await p.world.clock.sleep(30)
        assert (await location(p, busy)).recipe is not None

    simulate(
        tmp_path,
        3,
        scenario,
        knobs=replace(CHUNKS, busy_hour_s=2.0, quiet_s=20.0, pack_interval_s=3.0),
    )


def test_nothing_is_packed_while_a_copy_would_be_missing(tmp_path, expected_logs) -> None:
    expected_logs("chunkserver-|dfs.client")

    async def scenario(p: Packs) -> None:
        await p.write(b"f", text(1, 100_000))
        await classes.freeze(p.client)
        p.world.crash("chunkserver-3")
        with pytest.raises(Failure, match="class standard needs 3 chunkservers for 3 copies"):
            await classes.apply(p.client, None)
        assert not p.packs()
        assert [one.kind for one in (await p.status()).packs.problems] == ["jobs"]
        p.world.restart("chunkserver-3")
        await p.apply()
        assert (await p.status()).packs.problems == ()

    simulate(tmp_path, 3, scenario)


def test_a_job_with_bad_memory_replaces_nothing(tmp_path, monkeypatch, expected_logs) -> None:
    expected_logs("is not packed")
    encode, faults = Recipe.encode, [1]

    def swapped(recipe: Recipe) -> bytes:
        if faults and faults.pop():
            recipe.parts = recipe.parts[::-1]
        return encode(recipe)

    monkeypatch.setattr(Recipe, "encode", swapped)

    async def scenario(p: Packs) -> None:
        await p.write(b"f", content(1, 500_000))
        await p.apply()
        assert not faults
        assert len(p.packs()) == 1

    simulate(tmp_path, 3, scenario)


def test_status_forgets_a_failure_with_its_file(tmp_path, monkeypatch, expected_logs) -> None:
    expected_logs("is not packed")
    encode = Recipe.encode

    def swapped(recipe: Recipe) -> bytes:
        recipe.parts = recipe.parts[::-1]
        return encode(recipe)

    monkeypatch.setattr(Recipe, "encode", swapped)

    async def scenario(p: Packs) -> None:
        await p.write(b"f", content(1, 500_000))
        with trio.move_on_after(2), suppress(Failure):
            await p.apply()
        await p.world.clock.sleep(120)
        assert "PACKING_FAILS" in [one.code for one in (await p.health()).problems]
        await p.remove(b"f")
        for _ in range(3):
            await p.world.clock.sleep(10)
            health = await p.health()
        assert not health.problems

    simulate(tmp_path, 3, scenario, knobs=replace(CHUNKS, pack_interval_s=600.0))


@pytest.mark.long_except("64")
@pytest.mark.parametrize("divisor", [64, 1])
def test_a_full_chunk_that_does_not_compress_takes_two_packs(
    tmp_path, monkeypatch, divisor
) -> None:
    monkeypatch.setattr(packing, "BODY_MAX_BYTES", packing.BODY_MAX_BYTES // divisor)

    async def scenario(p: Packs) -> None:
        await p.write(b"f", content(1, CHUNK_BYTES // divisor))
        await p.apply()
        assert len(p.packs()) == 2

    simulate(tmp_path, 3, scenario, knobs=replace(CHUNKS, pack_bytes=CHUNK_BYTES))
