"""What is raced between two mounts: `a` and `b` are the same directory, seen through each.

Each function runs so many rounds and asserts that nothing old or wrong was told. Where the order
matters one thread does both sides, so whatever comes later has to know of what came before.
"""

import ctypes
import errno
import os
import subprocess
import sys
from collections.abc import Callable
from concurrent.futures import ThreadPoolExecutor
from itertools import cycle
from pathlib import Path
from threading import Barrier, Event

from tests.leases.mounts.pace import Pace

PAGE = 4096
ORDINARY_USER = 1234
_LIBC = ctypes.CDLL(None)
Race = Callable[[Path, Path, Pace], None]


def write_then_read(a: Path, b: Path, pace: Pace) -> None:
    """Neither side ever closes the file; it stays a small one."""
    _write_then_read(a, b, pace, 300)


def write_then_read_chunks(a: Path, b: Path, pace: Pace) -> None:
    """The same with a file whose data is on chunkservers."""
    _write_then_read(a, b, pace, 150_000)


def _write_then_read(a: Path, b: Path, pace: Pace, length: int) -> None:
    files = [os.open(side / "file", os.O_CREAT | os.O_RDWR) for side in (a, b)]
    try:
        for number in pace:
            writer, reader = files if number % 3 else reversed(files)
            data = b"%09d." % number * (length // 10)
            assert os.pwrite(writer, data, 0) == len(data)
            assert os.pread(reader, length + 1, 0) == data, number
            assert os.pread(writer, length + 1, 0) == data, number
    finally:
        for file in files:
            os.close(file)


def append(a: Path, b: Path, pace: Pace) -> None:
    """Both append at the same time, with descriptors kept: a record a round, none lost."""

    def write(side: Path, mark: bytes) -> None:
        file = os.open(side / "log", os.O_CREAT | os.O_WRONLY | os.O_APPEND)
        for number in Pace(pace.rounds // 2, pace.patience_s):
            os.write(file, b"%s%014d\n" % (mark, number))
        os.close(file)

    _together(lambda: write(a, b"a"), lambda: write(b, b"b"))
    for side in (a, b):
        records = (side / "log").read_bytes().splitlines()
        for mark in (b"a", b"b"):
            numbers = [int(record[1:]) for record in records if record[:1] == mark]
            assert numbers == list(range(pace.rounds // 2)), (side, mark, len(numbers))


def create_exclusively(a: Path, b: Path, pace: Pace) -> None:
    """One of them creates each file, the other is told that it exists, and finds it."""
    line = Barrier(2)

    def create(side: Path) -> list[int]:
        mine = []
        for number in pace:
            line.wait(pace.patience_s + 60)
            try:
                os.close(os.open(side / f"x{number}", os.O_CREAT | os.O_EXCL | os.O_WRONLY))
                mine.append(number)
            except FileExistsError:
                assert (side / f"x{number}").exists(), number
        return mine

    first, second = _together(lambda: create(a), lambda: create(b))
    assert sorted(first + second) == list(range(pace.rounds))


def claim_by_rename(a: Path, b: Path, pace: Pace) -> None:
    """Both give each file the same new name, and only one of them succeeds.

    Every other name is new. The others replace a file that both kernels know.
    """
    line = Barrier(2)

    def claim(side: Path) -> list[int]:
        mine = []
        for number in pace:
            if side is a:
                (a / f"job{number}").touch()
            (taken := side / f"taken{number // 2}").exists()
            line.wait(pace.patience_s + 60)
            try:
                os.rename(side / f"job{number}", taken)
                mine.append(number)
            except OSError as error:
                if error.errno not in (errno.ENOENT, errno.ESTALE):  # as the guarantees say
                    raise
        return mine

    first, second = _together(lambda: claim(a), lambda: claim(b))
    assert sorted(first + second) == list(range(pace.rounds))


def create_or_open(a: Path, b: Path, pace: Pace) -> None:
    """Without O_EXCL both have the same new file, whoever was first, and not only for root."""
    a.chmod(0o777)
    line, flags = Barrier(2), os.O_CREAT | os.O_RDWR | os.O_APPEND

    def write(side: Path, mark: bytes) -> None:
        directory = os.open(side, os.O_RDONLY)  # what is above it is closed to others
        _LIBC.setfsuid(ORDINARY_USER)  # of this thread
        try:
            for number in pace:
                line.wait(pace.patience_s + 60)
                file = os.open(f"o{number}", flags, dir_fd=directory)
                os.write(file, mark)
                line.wait(pace.patience_s + 60)
                assert sorted(os.pread(file, 3, 0)) == sorted(b"ab"), number
                os.close(file)
        finally:
            _LIBC.setfsuid(0)
            os.close(directory)

    _together(lambda: write(a, b"a"), lambda: write(b, b"b"))


def change_beside(a: Path, b: Path, pace: Pace) -> None:
    """Each removes a name that the other has looked at, in the same directory at the same time."""
    line = Barrier(2)

    def remove(side: Path, mine: str) -> None:
        for number in pace:
            (side / f"{mine}{number}").touch()
            line.wait(pace.patience_s + 60)
            assert {"a", "b"} == {n for n in "ab" if (side / f"{n}{number}").exists()}, number
            line.wait(pace.patience_s + 60)
            (side / f"{mine}{number}").unlink()
            line.wait(pace.patience_s + 60)
            assert not any((side / f"{n}{number}").exists() for n in "ab"), number

    _together(lambda: remove(a, "a"), lambda: remove(b, "b"))


def rename(a: Path, b: Path, pace: Pace) -> None:
    """The old name is gone and the new one there, for both, into another directory and back."""
    (a / "d").mkdir()
    (a / "f0").write_bytes(b"moved")
    old = "f0"
    for number in pace:
        mover, other = (a, b) if number % 3 else (b, a)
        new = f"d/f{number + 1}" if number % 2 else f"f{number + 1}"
        assert not (other / new).exists(), number
        (mover / old).rename(mover / new)
        for side in (other, mover):
            assert not (side / old).exists(), number
            assert (side / new).read_bytes() == b"moved", number
        old = new


def replace(a: Path, b: Path, pace: Pace) -> None:
    """A new file takes the old one's place, as editors save; the other side reads the new one."""
    (a / "saved").write_bytes(b"0")
    for number in pace:
        saver, reader = (a, b) if number % 3 else (b, a)
        (saver / "new").write_bytes(b"%d" % number)
        (saver / "new").rename(saver / "saved")
        assert (reader / "saved").read_bytes() == b"%d" % number
        assert os.listdir(reader) == ["saved"], number


def truncate(a: Path, b: Path, pace: Pace) -> None:
    """The size is the same for both at once, whichever side has it open."""
    with (a / "cut").open("wb") as kept:
        for number in pace:
            cutter, other = (a, b) if number % 3 else (b, a)
            size = number * 7919 % 200_000
            if number % 2:
                os.truncate(cutter / "cut", size)
            else:
                os.ftruncate(kept.fileno(), size)
            seen = (other / "cut").stat().st_size
            assert seen == size, f"{seen} for {size} in round {number}"
            assert (cutter / "cut").stat().st_size == size, number
            if not number % 8:
                assert (other / "cut").read_bytes() == bytes(size), number


def absent_then_made(a: Path, b: Path, pace: Pace) -> None:
    """Who was told that a name does not exist finds it as soon as the other side has made it."""
    for number in pace:
        maker, other = (a, b) if number % 3 else (b, a)
        assert not (other / f"n{number}").exists()
        assert not (maker / f"n{number}").exists()
        if number % 2:
            (maker / f"n{number}").mkdir()
        else:
            (maker / f"n{number}").write_bytes(b"made")
        assert (other / f"n{number}").is_dir() == bool(number % 2), number
        if number % 4:
            _remove(other / f"n{number}")
            assert not (maker / f"n{number}").exists(), number


def _remove(path: Path) -> None:
    if path.is_dir():
        path.rmdir()
    else:
        path.unlink()


def attributes(a: Path, b: Path, pace: Pace) -> None:
    """Mode, times and extended attributes are seen elsewhere at once."""
    (a / "file").touch()
    (a / "directory").mkdir()
    for number in pace:
        changer, other = (a, b) if number % 3 else (b, a)
        name = ("file", "directory")[number % 2]
        os.chmod(changer / name, 0o500 + number % 64)
        assert (other / name).stat().st_mode & 0o777 == 0o500 + number % 64, number
        os.utime(changer / name, ns=(number, number * 10**9))
        assert (other / name).stat().st_mtime_ns == number * 10**9, number
        os.setxattr(changer / name, "user.n", b"%d" % number)
        assert os.getxattr(other / name, "user.n") == b"%d" % number


def unlink_while_reading(a: Path, b: Path, pace: Pace) -> None:
    """A file whose last name goes elsewhere stays whole for who has it open."""
    for number in pace:
        remover, reader = (a, b) if number % 3 else (b, a)
        data = b"%d," % number * (10, 20_000)[number % 2]
        (remover / "file").write_bytes(data)
        with (reader / "file").open("rb", buffering=0) as file:
            begins = file.read(4)
            assert begins == data[:4], (number, begins, os.fstat(file.fileno()))
            (remover / "file").unlink()
            assert not (reader / "file").exists(), number
            assert os.fstat(file.fileno()).st_nlink == 0, number
            assert os.pread(file.fileno(), len(data) + 1, 0) == data, number


_MAPPED = """
import mmap, os, sys
file = os.open(sys.argv[1], os.O_RDONLY)
mapped = mmap.mmap(file, 4096, prot=mmap.PROT_READ)
for line in sys.stdin:
    print(mapped[:10].decode(), flush=True)
"""


def mapped_reader(a: Path, b: Path, pace: Pace) -> None:
    """Who has mapped the file sees in his memory what is written elsewhere."""
    (a / "mapped").write_bytes(b"-" * PAGE)
    with subprocess.Popen(
        [sys.executable, "-c", _MAPPED, str(b / "mapped")],
        stdin=subprocess.PIPE,
        stdout=subprocess.PIPE,
        text=True,
    ) as reader:
        assert reader.stdin is not None
        assert reader.stdout is not None
        file = os.open(a / "mapped", os.O_WRONLY)
        for number in pace:
            os.pwrite(file, b"%010d" % number, 0)
            reader.stdin.write("\n")
            reader.stdin.flush()
            assert reader.stdout.readline() == f"{number:010d}\n"
        os.close(file)


def one_page(a: Path, b: Path, pace: Pace) -> None:
    """Each writes its own byte of the same page, at the same time; neither undoes the other's."""
    (a / "page").write_bytes(bytes(PAGE))
    line = Barrier(2)

    def write(side: Path, offset: int) -> None:
        file = os.open(side / "page", os.O_RDWR)
        for number in pace:
            byte = bytes([number % 251 + 1])
            os.pwrite(file, byte, offset)
            line.wait(pace.patience_s + 60)
            assert os.pread(file, 2, 100) == byte * 2, number
            line.wait(pace.patience_s + 60)
        os.close(file)

    _together(lambda: write(a, 100), lambda: write(b, 101))


def list_in_a_storm(a: Path, b: Path, pace: Pace) -> None:
    """What is there all the time is listed once, whatever comes and goes around it."""
    kept = {f"kept{number}" for number in range(50)}
    for name in kept:
        (a / name).touch()
    over = Event()

    def storm() -> None:
        try:
            for number in pace:
                (a / f"gust{number}").touch()
                if number >= 20:
                    (a / f"gust{number - 20}").unlink()
        finally:
            over.set()

    def look() -> int:
        looks = 0
        while not over.is_set():
            names = os.listdir(b)
            assert len(names) == len(set(names)), sorted(names)
            assert kept <= set(names), sorted(kept - set(names))
            looks += 1
        return looks

    _, looks = _together(storm, look)
    assert looks
    assert sorted(os.listdir(a)) == sorted(os.listdir(b))


def git_in_turn(a: Path, b: Path, pace: Pace) -> None:
    """Each commits on top of the other's work, in one working tree."""
    _git(a, "init", "-q")
    sides = cycle((a, b))
    for number in pace:
        side = next(sides)
        (side / f"file{number % 7}").write_text(f"{number}\n" * (number % 50 + 1))
        _git(side, "add", "-A")
        _git(side, "commit", "-q", "-m", f"{number}")
        assert _git(next(sides), "status", "--porcelain") == "", number
        assert _git(side, "log", "-1", "--format=%s") == f"{number}\n"
    for side in (a, b):
        assert _git(side, "rev-list", "--count", "HEAD") == f"{pace.rounds}\n"
        _git(side, "fsck", "--strict")


def _git(where: Path, *words: str) -> str:
    settings = ("-c", "user.name=t", "-c", "user.email=t@t", "-c", "safe.directory=*")
    command = ["git", *settings, "-c", "gc.auto=0", *words]
    done = subprocess.run(command, cwd=where, capture_output=True, text=True, check=False)
    assert done.returncode == 0, (words, done.stdout, done.stderr)
    return done.stdout


def _together[A, B](first: Callable[[], A], second: Callable[[], B]) -> tuple[A, B]:
    """Both at the same time."""
    with ThreadPoolExecutor(2) as pool:
        one, other = pool.submit(first), pool.submit(second)
        return one.result(), other.result()
