"""The cache file on a real disk: its limits, what it admits, and what survives damage."""

import os
import random
import statistics
from pathlib import Path

import pytest

from dfs.client.disk_cache import writing
from dfs.client.disk_cache.file import CacheFile
from dfs.client.disk_cache.format import FILE_NAME, PACKED, UNFROZEN, Layout
from dfs.client.disk_cache.writing import Batch, Blocks, Update
from dfs.layout import BLOCK_BYTES
from dfs.rules.chunk.checksums import piece_checksums
from dfs.runtime.disk import DiskSpace
from dfs.runtime.real.disk import RealDisk

MIB = 1 << 20
LIMIT_BYTES = 8 * MIB
FITTING = Layout(LIMIT_BYTES).segments_max * Layout(LIMIT_BYTES).segment_bytes // BLOCK_BYTES


class Reader:
    """Reads chunks of one block through the file, ten in a second."""

    def __init__(self, directory: Path) -> None:
        self.path = directory / "cache" / FILE_NAME
        self.cache = CacheFile(RealDisk(), str(self.path.parent))
        self.space = DiskSpace(total_bytes=1000 * MIB, free_bytes=500 * MIB)
        self.now_ms = 10**12
        self.warming_since_ms = 0

    def apply(self, batch: Batch) -> Update:
        self.now_ms += 100
        with writing.locked(self.cache):
            header = self.cache.header() or writing.empty(self.cache, LIMIT_BYTES)
            update = Update(self.cache, header, self.space, self.now_ms, self.warming_since_ms)
            update.apply(batch)
        return update

    def offer(self, key: bytes, data: bytes, stamp: bytes = PACKED) -> int:
        blocks = Blocks(key, 0, stamp, memoryview(data), piece_checksums(data, 0))
        return self.apply(Batch([blocks])).stored_bytes

    def read(self, chunk: int, length_bytes: int = BLOCK_BYTES) -> bool:
        """Returns whether it was a hit."""
        key = b"chunk %10d" % chunk
        data, found = key * (length_bytes // len(key)), bytearray(length_bytes)
        entries = self.cache.find(key, 0, length_bytes, wait=True)
        if not (entries and self.cache.read(entries, memoryview(found), wait=True)):
            self.offer(key, data)
            return False
        assert found == data
        batch = Batch()
        batch.read_bytes[self.cache.layout.segment_at(entries[0].position)] += length_bytes
        self.apply(batch)
        return True

    def hit_rate(self, chunks) -> float:
        return sum(map(self.read, chunks)) / len(chunks)


@pytest.fixture
def reader(tmp_path: Path) -> Reader:
    return Reader(tmp_path)


@pytest.mark.parametrize("shuffled", [False, True])
def test_a_loop_over_twice_the_size_gets_about_half(reader: Reader, shuffled: bool) -> None:
    chunks, chance, rates = list(range(2 * FITTING)), random.Random(1), []
    for _ in range(5):
        if shuffled:
            chance.shuffle(chunks)
        rates.append(reader.hit_rate(chunks))
    assert statistics.mean(rates[1:]) > 0.43
    assert reader.path.stat().st_size <= LIMIT_BYTES


def test_a_scan_displaces_nothing_and_a_new_working_set_does(reader: Reader) -> None:
    old, new = range(FITTING - 2), range(1000, 1000 + FITTING // 4)
    reader.hit_rate(old)
    reader.hit_rate(range(2000, 2000 + 2 * FITTING))
    assert reader.hit_rate(old) == 1
    assert [reader.hit_rate(new) for _ in range(3)] == [0, 0, 1]


@pytest.mark.parametrize("days", [2, -2])
def test_what_is_idle_for_days_gives_way_at_once(reader: Reader, days: int) -> None:
    reader.hit_rate(range(FITTING))
    reader.now_ms += days * writing.IDLE_MS
    assert [reader.hit_rate(range(1000, 1020)) for _ in range(2)] == [0, 1]


def test_warming_displaces_all_but_its_own_blocks(reader: Reader) -> None:
    reader.hit_rate(range(FITTING))
    reader.warming_since_ms = reader.now_ms + 1
    reader.hit_rate(range(1000, 1000 + 2 * FITTING))
    assert reader.hit_rate(range(1000, 1000 + FITTING - 2)) == 1


def test_a_block_that_keeps_changing_is_not_stored(reader: Reader) -> None:
    versions = b"one", b"two", b"six", b"six"
    assert [reader.offer(b"k" * 16, data, UNFROZEN) for data in versions] == [3, 0, 0, 3]


def test_the_file_shrinks_when_its_disk_runs_out_of_space(reader: Reader) -> None:
    reader.hit_rate(range(FITTING))
    before_bytes = reader.path.stat().st_size
    reader.space = DiskSpace(total_bytes=1000 * MIB, free_bytes=97 * MIB)
    reader.apply(Batch())
    reader.space = DiskSpace(total_bytes=1000 * MIB, free_bytes=100 * MIB)
    assert 0.5 < reader.hit_rate(range(FITTING)) < 0.6
    assert reader.path.stat().st_size <= before_bytes - 3 * MIB + BLOCK_BYTES


def test_a_full_index_keeps_the_newest_entries(reader: Reader) -> None:
    for chunk in range(1500):
        reader.read(chunk, 16)
    assert all(reader.read(chunk, 16) for chunk in range(1400, 1500))


def test_openers_take_turns_and_see_each_others_blocks(reader: Reader, tmp_path: Path) -> None:
    reader.read(0)
    other = Reader(tmp_path)
    assert [other.read(0), other.read(1), reader.read(1)] == [True, False, True]
    with writing.locked(reader.cache):
        with pytest.raises(BlockingIOError):
            other.apply(Batch())
        writing.empty(reader.cache, 2 * LIMIT_BYTES)
    assert [other.read(0), other.read(0), reader.read(0)] == [False, True, True]


@pytest.mark.parametrize("seed", range(5))
def test_noise_anywhere_gives_misses_and_passes(reader: Reader, seed: int) -> None:
    chance, chunks = random.Random(seed), range(FITTING // 4)
    reader.hit_rate(chunks)
    with reader.path.open("r+b") as file:
        for end in (6000, 70_000, reader.path.stat().st_size):
            for _ in range(10):
                os.pwrite(file.fileno(), chance.randbytes(200), chance.randrange(end))
    assert reader.hit_rate(chunks) < 1
    reader.hit_rate(chunks)
    assert reader.hit_rate(chunks) == 1
