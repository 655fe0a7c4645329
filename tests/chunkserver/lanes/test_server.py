"""A real chunkserver's threads give the answers of its Python, also while replicas change."""

import logging
import sys
from random import Random

import pytest
import trio
from msgspec.structs import replace

from chunkserver import server
from dfs.errors import Code
from dfs.layout import BLOCK_BYTES
from dfs.runtime.real import RealEnv
from tests.chunkserver.cluster import real_site
from tests.support.server_lanes import MIB, PACK_KEY, NewPack, descriptors_of, rig_on, sample

HOLE_AT, HOLE_END = BLOCK_BYTES, 3 * BLOCK_BYTES
DATA = sample(HOLE_AT) + bytes(HOLE_END - HOLE_AT) + sample(MIB + 70_001)
LENGTHS = 1, 4096, BLOCK_BYTES - 1, BLOCK_BYTES, 200_000, MIB


def ranges():
    random = Random(1)
    borders = HOLE_END, HOLE_END + BLOCK_BYTES - 1, len(DATA) - 4096, len(DATA) - 1
    offsets = *borders, *(random.randrange(HOLE_END, len(DATA)) for _ in range(3))
    return [(0, 10), (0, HOLE_AT), *((at, length) for at in offsets for length in LENGTHS)]


@pytest.mark.parametrize("form", ["replica", "frames", "old items", "mixed with a key"])
def test_a_thread_answers_as_python_does(tmp_path, form):
    async def store(rig):
        if form == "replica":
            await rig.write(7, DATA[:HOLE_AT])
            return await rig.write(7, DATA[HOLE_END:], HOLE_END)
        packs = {
            "frames": [NewPack(1)],
            "old items": [NewPack(1, frame_bytes=0)],
            "mixed with a key": [NewPack(1, PACK_KEY), NewPack(2, PACK_KEY, frame_bytes=0)],
        }
        return await rig.pack(7, DATA, *packs[form])

    async def main(site):
        async with rig_on(site) as rig:
            whole = await store(rig)
            lane, plain = await rig.dial(encrypts=form != "frames"), await rig.dial(is_lane=False)
            for offset, length in ranges():
                read = replace(whole, offset=offset, length_bytes=length)
                is_equal = await lane.by_thread(read) == await plain.ask(read)
                is_right = await lane.read(read) == DATA[offset : offset + length]
                assert (is_equal, is_right) == (True, True), read
            over_hole = replace(whole, offset=HOLE_AT - 5, length_bytes=100_000)
            if form == "replica":
                assert await lane.by_thread(over_hole) == await plain.ask(over_hole)
            else:
                assert await lane.by_python(over_hole) == DATA[HOLE_AT - 5 :][:100_000]
            assert await lane.by_python(replace(whole, offset=2 * MIB, length_bytes=9)) == b""

    real_site(tmp_path).run(main)


def test_reads_beside_writes_are_whole_and_a_deleted_file_is_closed(tmp_path):
    length_bytes, rounds, written = 4 * BLOCK_BYTES, 40, [0]

    async def keep_reading(lane, read):
        while (at_least := written[-1]) < rounds:
            data = await lane.read(read)
            assert data[0] >= at_least
            assert data.count(data[0]) == length_bytes

    async def main(site):
        async with rig_on(site) as rig:
            read = await rig.write(7, bytes(length_bytes))
            lane, *others = [await rig.dial() for _ in range(3)]
            async with trio.open_nursery() as nursery:
                for other in others:
                    nursery.start_soon(keep_reading, other, read)
                for number in range(1, rounds + 1):
                    await rig.write(7, bytes([number]) * length_bytes)
                    written.append(number)
                    await lane.by_thread(read)
            path = rig.store.find(7).directory.replica_path(7)
            assert descriptors_of(path)
            async with rig.store.turns.enter(7):
                await rig.store.delete(7)
            assert await lane.by_python(read) is Code.NO_REPLICA
        assert not descriptors_of(path)

    real_site(tmp_path).run(main)


def test_a_server_says_when_it_lacks_the_extension(monkeypatch, caplog):
    assert server._compiled_engine(RealEnv("cs")) is not None
    monkeypatch.setitem(sys.modules, "chunkserver.lanes.compiled", None)
    with caplog.at_level(logging.INFO):
        assert server._compiled_engine(RealEnv("cs")) is None
    assert "slower without lanes" in caplog.text
