"""No call uses a size that another mount has changed, though nobody calls fstat in between."""

import ctypes
import errno
import mmap
import os
import random
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

import pytest

from dfs.layout import CHUNK_BYTES
from tests.support.syscalls import RWF_APPEND, copy_file_range, opened, pwrite_with, refused

pytestmark = pytest.mark.mount

PAGE = mmap.PAGESIZE
MOST = 300_000  # bytes of a file in the random test
FSYNC = 4  # MS_SYNC

libc = ctypes.CDLL(None, use_errno=True)
libc.mmap.restype = ctypes.c_void_p
libc.mmap.argtypes = [ctypes.c_void_p, ctypes.c_size_t, *[ctypes.c_int] * 3, ctypes.c_long]


@contextmanager
def scratch() -> Iterator[int]:
    with opened(Path(os.environ.get("TMPDIR", "/tmp")), os.O_TMPFILE | os.O_RDWR) as file:
        yield file


@contextmanager
def mapped(file: int, offset: int, length: int) -> Iterator[ctypes.Array[ctypes.c_char]]:
    """Python's own mmap would call fstat. Only system calls touch it: SIGBUS is EFAULT then."""
    start = offset - offset % PAGE
    size, access = offset + length - start, mmap.PROT_READ | mmap.PROT_WRITE
    address = libc.mmap(None, size, access, mmap.MAP_SHARED, file, start)
    place = ctypes.c_void_p(address), ctypes.c_size_t(size)
    try:
        yield (ctypes.c_char * length).from_address(address + offset - start)
        assert libc.msync(*place, FSYNC) == 0
    finally:
        libc.munmap(*place)


def by_mapping(file: int, offset: int, length: int) -> bytes:
    with scratch() as copy, mapped(file, offset, length) as memory:
        return os.pread(copy, os.write(copy, memory), 0)


def by_sendfile(file: int, offset: int, length: int) -> bytes:
    with scratch() as copy:
        return os.pread(copy, os.sendfile(copy, file, offset, length), 0)


def by_splice(file: int, offset: int, length: int) -> bytes:
    found, (out, into) = b"", os.pipe()
    try:
        while count := os.splice(file, into, length - len(found), offset + len(found)):
            found += os.read(out, count)
    finally:
        os.close(out)
        os.close(into)
    return found


def by_copy(file: int, offset: int, length: int) -> bytes:
    """Into a file of the same mount."""
    directory = Path(os.readlink(f"/proc/self/fd/{file}")).parent
    with opened(directory / "copy", os.O_RDWR | os.O_CREAT | os.O_TRUNC) as copy:
        return os.pread(copy, copy_file_range(file, copy, length, offset, 0), 0)


READERS = (by_mapping, by_sendfile, by_splice, by_copy)


def by_clone(path: Path, size: int) -> None:
    source = path.with_name("source")
    source.write_bytes(b"c" * PAGE)
    os.truncate(source, size)
    with opened(source, os.O_RDONLY) as whole, opened(path, os.O_WRONLY) as file:
        assert copy_file_range(whole, file, size) == size


def through(flags: int, change: Callable[[int, int], object]) -> Callable[[Path, int], None]:
    def grow(path: Path, size: int) -> None:
        with opened(path, flags) as file:
            change(file, size)

    return grow


GROWTH = {
    "write": through(os.O_WRONLY, lambda file, size: os.pwrite(file, bytes(9), size - 9)),
    "cached write": through(os.O_RDWR, lambda file, size: os.pwrite(file, bytes(9), size - 9)),
    "append": through(
        os.O_WRONLY | os.O_APPEND, lambda file, size: os.write(file, bytes(size - 5))
    ),
    "ftruncate": through(os.O_WRONLY, os.ftruncate),
    "truncate": os.truncate,
    "fallocate": through(os.O_WRONLY, lambda file, size: os.posix_fallocate(file, 0, size)),
    "clone": by_clone,
}


@pytest.mark.long_except("ftruncate")
@pytest.mark.parametrize("growth", GROWTH)
def test_an_open_file_has_the_bytes_that_another_mount_has_added(
    sides: tuple[Path, Path], growth: str
) -> None:
    size = CHUNK_BYTES if growth == "clone" else 3 * PAGE + 1
    for read in READERS:
        here, there = (side / read.__name__ for side in sides)
        there.write_bytes(b"first")
        with opened(here, os.O_RDWR) as file:
            assert read(file, 0, 5) == b"first"
            GROWTH[growth](there, size)
            assert read(file, size - 9, 9) == bytes(9), read.__name__


def test_a_mapping_follows_a_file_that_is_cut_and_extended(sides: tuple[Path, Path]) -> None:
    here, there = (side / "f" for side in sides)
    here.write_bytes(bytes(20_000))
    with opened(here, os.O_RDWR) as file, scratch() as copy, mapped(file, 9000, 1) as memory:
        for letter in (b"a", b"b", b"c"):
            os.truncate(there, 0)
            with refused(errno.EFAULT):
                os.write(copy, memory)
            there.write_bytes(letter * 20_000)
            os.pwrite(copy, memory, 0)
            assert os.pread(copy, 1, 0) == letter


@pytest.mark.parametrize("size", [10, 50_000])
def test_an_append_leaves_the_position_at_the_end(sides: tuple[Path, Path], size: int) -> None:
    here, there = (side / "f" for side in sides)
    here.write_bytes(bytes(20_000))
    with opened(here, os.O_WRONLY | os.O_APPEND) as file:
        os.truncate(there, size)
        os.write(file, b"end")
        assert os.lseek(file, 0, os.SEEK_CUR) == size + 3
    with opened(here, os.O_WRONLY) as file:
        there.write_bytes(bytes(size))
        pwrite_with(RWF_APPEND, file, b"end", 0)
    assert there.read_bytes() == bytes(size) + b"end"


class Exercise:
    """Random calls on one file, through the descriptors of two mounts, beside a model."""

    def __init__(self, seed: int) -> None:
        self.chance, self.model = random.Random(seed), bytearray()

    def step(self, file: int, appender: int) -> None:
        offset, length = self.chance.randrange(MOST), self.chance.randrange(1, 40_000)
        data = self.chance.randbytes(length)
        steps = (self.write, self.truncate, self.allocate, self.store, self.copy, self.seek)
        step = self.chance.choice((*steps, *steps, self.append, *[self.read] * 8))
        step(appender if step == self.append else file, offset, data)

    def put(self, offset: int, data: bytes) -> None:
        self.model += bytes(max(0, offset - len(self.model)))
        self.model[offset : offset + len(data)] = data

    def within(self, offset: int, data: bytes) -> tuple[int, int]:
        offset %= len(self.model) or 1
        return offset, min(len(data), len(self.model) - offset)

    def write(self, file: int, offset: int, data: bytes) -> None:
        os.pwrite(file, data, offset)
        self.put(offset, data)

    def append(self, file: int, _: int, data: bytes) -> None:
        os.write(file, data)
        self.model += data
        assert os.lseek(file, 0, os.SEEK_CUR) == len(self.model)

    def truncate(self, file: int, offset: int, _: bytes) -> None:
        os.ftruncate(file, offset)
        self.put(offset, b"")
        del self.model[offset:]

    def allocate(self, file: int, offset: int, data: bytes) -> None:
        os.posix_fallocate(file, offset, len(data))
        self.put(offset + len(data), b"")

    def store(self, file: int, offset: int, data: bytes) -> None:
        offset, length = self.within(offset, data)
        if length:
            with scratch() as source, mapped(file, offset, length) as memory:
                os.write(source, data)
                assert os.preadv(source, [memory], 0) == length
            self.put(offset, data[:length])

    def copy(self, file: int, offset: int, data: bytes) -> None:
        offset, length = self.within(offset, data)
        if length and len(self.model) < MOST:
            assert copy_file_range(file, file, length, offset, len(self.model)) == length
            self.model += self.model[offset : offset + length]

    def seek(self, file: int, *_: object) -> None:
        if self.chance.random() < 0.5:
            assert os.lseek(file, 0, os.SEEK_END) == len(self.model)
        elif self.model:
            assert len(self.model) - os.lseek(file, len(self.model) - 1, os.SEEK_HOLE) in (0, 1)

    def read(self, file: int, offset: int, data: bytes) -> None:
        """Near the end, and beyond it."""
        read, length = self.chance.choice(READERS), len(data)
        offset = max(0, len(self.model) - offset % (2 * length))
        if read is by_mapping:
            offset, length = self.within(offset, data)
        if length:
            assert read(file, offset, length) == self.model[offset : offset + length], read


@pytest.mark.timeout(1200)
@pytest.mark.parametrize(
    ("seed", "steps"), [(1, 150), pytest.param(2, 1000, marks=pytest.mark.long)]
)
def test_random_calls_on_two_mounts_agree_with_a_model(
    sides: tuple[Path, Path], seed: int, steps: int
) -> None:
    here, there = (side / "f" for side in sides)
    exercise, appending = Exercise(seed), os.O_WRONLY | os.O_APPEND
    with (
        opened(here, os.O_RDWR | os.O_CREAT) as one,
        opened(here, appending) as one_appender,
        opened(there, os.O_RDWR) as two,
        opened(there, appending) as two_appender,
    ):
        for _ in range(steps):
            exercise.step(*exercise.chance.choice([(one, one_appender), (two, two_appender)]))
    assert here.read_bytes() == there.read_bytes() == exercise.model
