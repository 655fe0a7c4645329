"""Copies that move no data: files that share chunks never see each other's changes."""

import os
import random
import subprocess
from pathlib import Path

import pytest

from tests.fuse.space import used_bytes
from tests.support.syscalls import copy_file_range, opened

pytestmark = pytest.mark.mount

K, M = 1 << 10, 1 << 20
CHUNK = 64 * M
FLAGS = os.O_RDWR | os.O_CREAT
Sides = tuple[Path, Path]


def copy(source: int, target: int, start: int, at: int, length_bytes: int) -> int:
    """All that can be had; how many bytes.

    The kernel goes by the size that it knows: like cp we have it look first.
    """
    os.fstat(source)
    done = 0
    while done < length_bytes:
        more = copy_file_range(source, target, length_bytes - done, start + done, at + done)
        if not more:
            break
        done += more
    return done


def test_a_clone_is_made_at_once_and_stays_as_it_was(sides: Sides) -> None:
    data = os.urandom(3 * M)
    with opened(sides[0] / "source", FLAGS) as source, opened(sides[0] / "clone", FLAGS) as clone:
        os.pwrite(source, data, 0)
        os.pwrite(source, data, 2 * CHUNK)
        size = 2 * CHUNK + 3 * M
        assert copy_file_range(source, clone, 1 << 40, 0, 0) == size  # in one go: no data moved
        assert used_bytes(clone) == used_bytes(source) == 6 * M
        os.pwrite(source, b"new", 10)
        os.pwrite(clone, b"other", 2 * CHUNK + 5)
        os.fsync(clone)
    for side in sides:
        with opened(side / "source", os.O_RDONLY) as source:
            assert os.pread(source, 3 * M, 0) == data[:10] + b"new" + data[13:]
            assert os.pread(source, 3 * M, 2 * CHUNK) == data
        with opened(side / "clone", os.O_RDONLY) as clone:
            assert os.pread(clone, 3 * M, 0) == data
            assert os.pread(clone, 3 * M, 2 * CHUNK) == data[:5] + b"other" + data[10:]


def test_cp_clones(sides: Sides) -> None:
    data = os.urandom(5 * M)
    (sides[0] / "f").write_bytes(data)
    subprocess.run(["cp", sides[0] / "f", sides[0] / "g"], check=True)
    (sides[1] / "f").write_bytes(b"gone")
    assert (sides[1] / "g").read_bytes() == data


class Model:
    """What a file should hold: bytes at few places of few chunks."""

    def __init__(self) -> None:
        self.size, self.data = 0, dict[int, bytes]()  # by multiples of PLACE

    def clone(self, other: Model, start: int, at: int, length: int) -> None:
        stop = min(start + length, other.size)
        if stop <= start:
            return
        end = at + stop - start
        self.data = {p: d for p, d in self.data.items() if not at <= p < end}
        self.data |= {p - start + at: d for p, d in other.data.items() if start <= p < stop}
        self.size = max(self.size, end)


PLACE = 8 * M
WIDTH = 100 * K


def test_at_random_on_two_mounts(sides: Sides) -> None:
    """Writes, clones and cuts of three files, from both sides, against a model."""
    choose = random.Random(7)
    models = [Model() for _ in range(3)]
    files = [[os.open(side / f"f{n}", FLAGS) for n in range(3)] for side in sides]
    for step in range(30):
        side, n = choose.choice(files), choose.randrange(3)
        model, what = models[n], choose.random()
        if what < 0.5:
            at = choose.randrange(3 * CHUNK // PLACE) * PLACE
            data = choose.randbytes(WIDTH)
            os.pwrite(side[n], data, at)
            model.data[at] = data
            model.size = max(model.size, at + WIDTH)
        elif what < 0.85:
            other, start, at = choose.randrange(3), choose.randrange(2), choose.randrange(2)
            if other == n:
                continue
            length = choose.choice((CHUNK, 2 * CHUNK, 1 << 40))
            length = min(length, models[other].size - start * CHUNK)
            if length <= 0:
                continue
            copy(side[other], side[n], start * CHUNK, at * CHUNK, length)
            model.clone(models[other], start * CHUNK, at * CHUNK, length)
        else:
            size = choose.randrange(4) * CHUNK // 2
            os.ftruncate(side[n], size)
            model.data = {p: d for p, d in model.data.items() if p < size}
            model.size = size
        for number, there in enumerate(choose.choice(files)):
            check(there, models[number], f"step {step}, file {number}")
    for file in files[0] + files[1]:
        os.close(file)


def check(file: int, model: Model, about: str) -> None:
    assert os.fstat(file).st_size == model.size, about
    for at in range(0, 4 * CHUNK, PLACE):
        found = os.pread(file, WIDTH + 10, at)
        wanted = model.data.get(at, b"")
        expected = wanted.ljust(WIDTH + 10, b"\0")[: max(0, model.size - at)]
        assert found == expected, f"{about} at {at}"
