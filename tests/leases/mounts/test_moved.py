"""What one mount has moved or written the other one's kernel takes as it is."""

import fcntl
import os
import subprocess
from collections.abc import Callable
from functools import partial
from pathlib import Path

import pytest

from tests.local.driver import Local
from tests.support.syscalls import opened

pytestmark = pytest.mark.mount

LENGTH = 100_000  # more than a small file


def test_a_directory_that_the_other_has_moved_is_moved_on(sides: tuple[Path, Path]) -> None:
    """The kernel knew it in its old place, and would not let go of that within a rename."""
    a, b = sides
    for name in ("in/job", "work", "done"):
        (a / name).mkdir(parents=True)
    for number in range(20):
        assert os.listdir(b / "in") == ["job"], number
        os.rename(a / "in/job", a / "work/job")
        os.rename(b / "work/job", b / "done/job")
        os.rename(a / "done/job", a / "in/job")


def test_a_file_stays_as_it_was_when_it_was_closed(sides: tuple[Path, Path]) -> None:
    """tar says "file changed as we read it" otherwise; its data is on its way all the time."""
    for side in sides:
        for number in range(5):
            path = side / f"file{number}"
            path.write_bytes(bytes(LENGTH))
            before = path.stat()
            descriptor = os.open(path, os.O_RDONLY)
            os.fsync(descriptor)
            os.close(descriptor)
            after = path.stat()
            assert (before.st_mtime_ns, before.st_ctime_ns) == (
                after.st_mtime_ns,
                after.st_ctime_ns,
            )


@pytest.mark.parametrize("size", [2, 100_000])
@pytest.mark.parametrize("access", [os.O_RDWR, os.O_WRONLY])
def test_who_turns_to_appending_finds_the_end_that_others_made(
    sides: tuple[Path, Path], access: int, size: int
) -> None:
    """As make(1) does with its output."""
    with opened(sides[0] / "log", os.O_CREAT | access) as one:
        fcntl.fcntl(one, fcntl.F_SETFL, os.O_APPEND)
        with opened(sides[1] / "log", os.O_WRONLY | os.O_APPEND) as two:
            for file, letter in ((one, b"a"), (two, b"b"), (one, b"c"), (two, b"d"), (one, b"e")):
                os.write(file, letter * size)
    for side in sides:
        assert (side / "log").read_bytes()[::size] == b"abcde"


def test_the_write_of_a_stranger_ends_setuid_whoever_writes_next(sides: tuple[Path, Path]) -> None:
    for length in (10, LENGTH):
        path = sides[0] / f"setuid{length}"
        path.write_bytes(bytes(length))
        path.chmod(0o4777)
        descriptor = os.open(path, os.O_RDWR)
        if not (child := os.fork()):
            try:
                os.chdir(sides[0])  # above it he may not go
                os.setgroups([])
                os.setgid(1002)
                os.setuid(1002)
                written = os.write(os.open(path.name, os.O_WRONLY), b"evil")
                os._exit(written != len(b"evil"))
            finally:
                os._exit(1)
        assert os.waitpid(child, 0)[1] == 0
        os.pwrite(descriptor, b"x", 5)
        os.fsync(descriptor)
        os.close(descriptor)
        assert [side.joinpath(path.name).stat().st_mode & 0o7777 for side in sides] == [0o777] * 2


def test_a_program_keeps_its_directory_while_others_work_beside_it(
    sides: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    """getcwd(2) knows no directory whose name the kernel was told to drop; git ends then."""
    a, b = sides
    for number in range(3):
        (a / f"{number}/src").mkdir(parents=True)
        monkeypatch.chdir(a / f"{number}/src")
        for file in range(3):
            (b / f"{number}/file{file}").touch()
            assert os.getcwd() == str(a / f"{number}/src"), (number, file)


def test_a_program_keeps_its_directory_while_that_is_moved_to_where_others_work(
    sides: tuple[Path, Path], monkeypatch: pytest.MonkeyPatch
) -> None:
    a, b = sides
    for number in range(3):
        (a / f"{number}/shared").mkdir(parents=True)
        (a / f"{number}/own/src").mkdir(parents=True)
        for side in (a, b, a, b):
            (side / f"{number}/shared/{side.parent.name}").touch()
        monkeypatch.chdir(a / f"{number}/own/src")
        os.rename(a / f"{number}/own/src", a / f"{number}/shared/src")
        for side in (a, b, a, b):
            (side / f"{number}/shared/later").touch()
            assert os.getcwd() == str(a / f"{number}/shared/src"), number


def test_a_program_keeps_its_directory_though_another_one_had_that_name(
    sides: tuple[Path, Path], cluster: Local, monkeypatch: pytest.MonkeyPatch
) -> None:
    """And was renamed by the masters, since others change names beside it all the time."""
    a, b = sides
    for number in range(10):
        (a / f"{number}/work").mkdir(parents=True)
        busy = ["sh", "-c", "while true; do n=$((n + 1)); : >$0/$n; done", str(b / f"{number}")]
        child = subprocess.Popen(busy)
        try:
            cluster.until(partial(Path.exists, b / f"{number}/20"))
            os.rename(a / f"{number}/work", a / f"{number}/done")
            (a / f"{number}/work").mkdir()
            monkeypatch.chdir(a / f"{number}/work")
            (a / f"{number}/done").stat()
            assert os.getcwd() == str(a / f"{number}/work"), number
        finally:
            child.kill()
            child.wait()


@pytest.mark.parametrize("make", [Path.touch, Path.mkdir])
def test_a_renamed_file_is_found_right_after_a_look_at_its_old_name(
    sides: tuple[Path, Path], make: Callable[[Path], None]
) -> None:
    """The mount refuses that look-up once, and the program must not notice."""
    a, b = sides
    make(a / "0")
    with opened(b, os.O_PATH) as directory:
        for number in range(20):
            inode = os.stat(str(number), dir_fd=directory).st_ino
            os.rename(a / str(number), a / str(number + 1))
            assert os.stat(str(number + 1), dir_fd=directory).st_ino == inode


def test_a_rename_onto_a_hard_link_of_the_same_file_does_nothing(sides: tuple[Path, Path]) -> None:
    a, b = sides
    (a / "one").touch()
    os.link(a / "one", a / "two")
    os.rename(b / "one", b / "two")
    assert sorted(os.listdir(a)) == ["one", "two"]
