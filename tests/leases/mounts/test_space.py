"""Holes, and room that was asked for: the same on two mounts, and with real chunkservers."""

import errno
import mmap
import os
import subprocess
from collections.abc import Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from tests.fuse.space import (
    COLLAPSE_RANGE,
    KEEP_SIZE,
    PUNCH_HOLE,
    ZERO_RANGE,
    data_of,
    fallocate,
    used_bytes,
)

pytestmark = pytest.mark.mount

K, M = 1 << 10, 1 << 20
BLOCK = 64 * K
CHUNK = 64 * M


@contextmanager
def both(sides: tuple[Path, Path]) -> Iterator[tuple[int, int]]:
    """One new file, open on two mounts."""
    here = os.open(sides[0] / "file", os.O_CREAT | os.O_RDWR)
    there = os.open(sides[1] / "file", os.O_RDWR)
    try:
        yield here, there
    finally:
        os.close(here)
        os.close(there)


def test_what_was_never_written_is_a_hole(sides: tuple[Path, Path]) -> None:
    with both(sides) as files:
        os.ftruncate(files[0], 1 << 40)
        os.pwrite(files[0], b"x" * M, 10 * M)
        os.pwrite(files[1], b"y" * 10, 3 * CHUNK + 5 * BLOCK + 7)
        start = 3 * CHUNK + 5 * BLOCK
        for file in files:
            assert data_of(file) == [(10 * M, 11 * M), (start, start + BLOCK)]
            assert used_bytes(file) == M + BLOCK


def test_a_punched_hole_gives_back_room(sides: tuple[Path, Path]) -> None:
    data = os.urandom(M)
    with both(sides) as files:
        os.pwrite(files[0], data, 0)
        assert data_of(files[1]) == [(0, M)]
        fallocate(files[1], PUNCH_HOLE | KEEP_SIZE, BLOCK - 10, 2 * BLOCK + 20)
        holed = data[: BLOCK - 10] + bytes(2 * BLOCK + 20) + data[3 * BLOCK + 10 :]
        for file in files:
            assert os.pread(file, 2 * M, 0) == holed
            assert data_of(file) == [(0, BLOCK), (3 * BLOCK, M)]
            assert used_bytes(file) == M - 2 * BLOCK
        os.pwrite(files[0], b"x", 2 * BLOCK)
        assert os.pread(files[1], 3, 2 * BLOCK - 1) == b"\0x\0"
        assert used_bytes(files[1]) == M - BLOCK


def test_room_is_made_and_zeros_are_put(sides: tuple[Path, Path]) -> None:
    with both(sides) as files:
        fallocate(files[0], KEEP_SIZE, 0, M)
        assert [os.fstat(file).st_size for file in files] == [0, 0]
        assert used_bytes(files[1]) == M
        fallocate(files[0], 0, 0, 2 * M + 5)
        for file in files:
            assert os.fstat(file).st_size == 2 * M + 5
            assert os.pread(file, 3 * M, 0) == bytes(2 * M + 5)
        os.pwrite(files[0], b"x" * M, 0)
        fallocate(files[1], ZERO_RANGE, 100, M - 200)
        assert os.pread(files[0], M, 0) == b"x" * 100 + bytes(M - 200) + b"x" * 100
        fallocate(files[1], 0, 0, M)  # what is there stays
        assert os.pread(files[0], 101, 0) == b"x" * 100 + b"\0"
        with pytest.raises(OSError, match="not supported") as refused:
            fallocate(files[0], COLLAPSE_RANGE, 0, BLOCK)
        assert refused.value.errno == errno.EOPNOTSUPP


def test_small_files_have_room_and_holes(sides: tuple[Path, Path]) -> None:
    with both(sides) as files:
        os.pwrite(files[0], b"x" * 1000, 0)
        fallocate(files[1], PUNCH_HOLE | KEEP_SIZE, 100, 10_000)
        assert os.pread(files[0], 2000, 0) == b"x" * 100 + bytes(900)
        fallocate(files[0], 0, 0, 5000)
        assert os.pread(files[1], 9000, 0) == b"x" * 100 + bytes(4900)


def test_sparse_files_are_copied_sparsely(sides: tuple[Path, Path]) -> None:
    with both(sides) as files:
        os.ftruncate(files[0], 160 * M)
        os.pwrite(files[0], b"x" * BLOCK, 100 * M)
    for command in (["cp"], ["rsync", "-S"]):
        copy = sides[1] / command[0]
        subprocess.run([*command, sides[1] / "file", copy], check=True)
        assert copy.stat().st_size == 160 * M
        assert copy.stat().st_blocks * 512 == BLOCK
    used = subprocess.run(["du", "-sk", sides[0]], capture_output=True, text=True, check=True)
    assert int(used.stdout.split()[0]) < 4 * BLOCK // K


def test_what_is_written_through_a_mapping_is_no_hole(sides: tuple[Path, Path]) -> None:
    with both(sides) as files:
        os.ftruncate(files[0], 4 * M)
        with mmap.mmap(files[0], 4 * M) as mapped:
            mapped[M : M + 5] = b"bytes"
            subprocess.run(["cp", sides[0] / "file", sides[0] / "copy"], check=True)
            assert (sides[1] / "copy").read_bytes()[M : M + 5] == b"bytes"


def test_small_files_are_cleared_from_their_start(sides: tuple[Path, Path]) -> None:
    for mode in (PUNCH_HOLE | KEEP_SIZE, ZERO_RANGE):
        with both(sides) as files:
            os.pwrite(files[0], b"x" * 1000, 0)
            fallocate(files[0], mode, 0, BLOCK)
            for file in files:
                size = os.fstat(file).st_size
                assert size == (1000 if mode & KEEP_SIZE else BLOCK)
                assert os.pread(file, BLOCK, 0) == bytes(size)
        (sides[0] / "file").unlink()


def test_a_dense_file_has_its_only_hole_at_its_end(sides: tuple[Path, Path]) -> None:
    with both(sides) as files:
        for chunk in range(3):
            fallocate(files[0], 0, chunk * CHUNK, CHUNK)
        assert os.lseek(files[1], 0, os.SEEK_HOLE) == 3 * CHUNK
        fallocate(files[0], PUNCH_HOLE | KEEP_SIZE, 2 * CHUNK, BLOCK)
        assert os.lseek(files[1], 10, os.SEEK_HOLE) == 2 * CHUNK
        fallocate(files[0], PUNCH_HOLE | KEEP_SIZE, 0, 1 << 62)  # ends soon
        assert data_of(files[1]) == []


def test_room_behind_the_end_goes_with_a_truncate(sides: tuple[Path, Path]) -> None:
    with both(sides) as files:
        os.pwrite(files[0], b"x" * M, 0)
        fallocate(files[0], KEEP_SIZE, M, M)
        assert used_bytes(files[1]) == 2 * M
        os.ftruncate(files[0], M)
        assert used_bytes(files[1]) == M
