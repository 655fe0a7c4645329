"""File locks of programs on two mounts exclude each other as on one machine.

That another mount is refused shows that the file system has seen the lock: the kernel would grant
it.
"""

import errno
import fcntl
import os
import signal
import sqlite3
import struct
from contextlib import closing
from functools import partial
from pathlib import Path

import pytest

from tests.leases.mounts.locked_work import all_do, count, deliver, insert
from tests.leases.mounts.locking import (
    KINDS,
    PATIENCE_S,
    give_up,
    holder,
    is_free,
    processes,
    program,
    take,
    until_free,
)

pytestmark = pytest.mark.mount

COUNTS = 12  # of each program
ROWS, MAILS = 10, 12


@pytest.fixture
def paths(sides: tuple[Path, Path]) -> tuple[Path, Path]:
    """One file, seen through two mounts."""
    (sides[0] / "file").write_bytes(b"content")
    return sides[0] / "file", sides[1] / "file"


@pytest.mark.parametrize("kind", KINDS)
def test_a_lock_holds_everywhere_until_it_is_given_up(kind: str, paths: tuple[Path, Path]) -> None:
    for here, there in (paths, paths[::-1], paths):
        file = os.open(here, os.O_RDWR)
        take(file, kind)
        assert not is_free(there, kind)
        assert not is_free(here, kind)
        assert not is_free(there, kind, exclusive=False)
        give_up(file, kind)
        assert is_free(there, kind)
        take(file, kind, exclusive=False)
        assert is_free(there, kind, exclusive=False)
        assert not is_free(there, kind)
        os.close(file)
        until_free(there, kind)


@pytest.mark.parametrize("kind", KINDS)
def test_it_ends_with_the_program(kind: str, paths: tuple[Path, Path]) -> None:
    with holder(paths[0], kind) as other:
        assert not is_free(paths[1], kind)
        file = os.open(paths[1], os.O_RDWR)
        other.kill()
        take(file, kind, waits=True)
        assert not is_free(paths[0], kind)
        os.close(file)


@pytest.mark.parametrize("kind", KINDS)
def test_who_waits_gets_it_when_it_is_free(kind: str, paths: tuple[Path, Path]) -> None:
    file = os.open(paths[0], os.O_RDWR)
    take(file, kind)
    has_it, begins = processes.Event(), processes.Event()

    def wait() -> None:
        mine = os.open(paths[1], os.O_RDWR)
        begins.set()
        take(mine, kind, waits=True)
        has_it.set()
        signal.pause()

    with program(wait):
        assert begins.wait(PATIENCE_S)
        assert not has_it.wait(0.3)
        give_up(file, kind)
        assert has_it.wait(PATIENCE_S)
        with pytest.raises(BlockingIOError):
            take(file, kind)
    take(file, kind, waits=True)
    os.close(file)


@pytest.mark.parametrize("kind", KINDS)
def test_a_signal_ends_the_waiting_and_leaves_nothing(kind: str, paths: tuple[Path, Path]) -> None:
    def wait() -> None:
        signal.signal(signal.SIGALRM, lambda *_: os._exit(7))
        signal.setitimer(signal.ITIMER_REAL, 0.2)
        take(os.open(paths[1], os.O_RDWR), kind, waits=True)

    with holder(paths[0], kind):
        with program(wait) as waiting:
            waiting.join(PATIENCE_S)
            assert waiting.exitcode == 7
        with program(lambda: take(os.open(paths[1], os.O_RDWR), kind, waits=True)) as killed:
            killed.join(0.2)
            killed.kill()
            killed.join(PATIENCE_S)
            assert killed.exitcode == -signal.SIGKILL
    until_free(paths[0], kind)


def test_ranges_and_who_holds_them(paths: tuple[Path, Path]) -> None:
    file = os.open(paths[0], os.O_RDWR)
    take(file, "fcntl", start=10, length=10)

    def look() -> None:
        mine = os.open(paths[1], os.O_RDWR)
        take(mine, "fcntl", length=10)
        take(mine, "fcntl", start=20)
        asked = struct.pack("hhqqi4x", fcntl.F_RDLCK, os.SEEK_SET, 0, 0, 0)
        found = struct.unpack("hhqqi4x", fcntl.fcntl(mine, fcntl.F_GETLK, asked))
        os._exit(found != (fcntl.F_WRLCK, os.SEEK_SET, 10, 10, os.getppid()))

    with program(look) as looking:
        looking.join(PATIENCE_S)
        assert looking.exitcode == 0
    os.close(file)


def test_who_would_wait_for_himself_is_told(paths: tuple[Path, Path]) -> None:
    """Over two files and two mounts: fcntl(2) promises EDEADLK."""
    second = [path.with_name("second") for path in paths]
    second[0].touch()
    has_second = processes.Event()

    def cross() -> None:
        take(os.open(second[1], os.O_RDWR), "fcntl")
        has_second.set()
        take(os.open(paths[1], os.O_RDWR), "fcntl", waits=True)
        os._exit(0)

    file, other = os.open(paths[0], os.O_RDWR), os.open(second[0], os.O_RDWR)
    take(file, "fcntl")
    with program(cross) as crossing:
        assert has_second.wait(PATIENCE_S)
        crossing.join(0.3)  # it waits by now, most probably; else it is told instead of us
        with pytest.raises(OSError, match="deadlock") as told:
            take(other, "fcntl", waits=True)
        assert told.value.errno == errno.EDEADLK
        give_up(file, "fcntl")
        crossing.join(PATIENCE_S)
        assert crossing.exitcode == 0
    os.close(file)
    os.close(other)


@pytest.mark.parametrize("kind", KINDS)
def test_a_counter_misses_nobody(kind: str, sides: tuple[Path, Path]) -> None:
    all_do(partial(count, side / "counter", kind, COUNTS) for side in sides for _ in range(2))
    assert int((sides[0] / "counter").read_bytes()) == 4 * COUNTS


def test_sqlite_is_written_from_two_mounts(sides: tuple[Path, Path]) -> None:
    with closing(sqlite3.connect(sides[0] / "db")) as database:
        database.execute("create table rows (mark, number, before)")
    all_do(partial(insert, side / "db", mark, ROWS) for mark, side in enumerate(sides))
    for side in sides:
        with closing(sqlite3.connect(side / "db")) as database:
            assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
            before = database.execute("select before from rows order by before").fetchall()
            assert before == [(number,) for number in range(2 * ROWS)]


def test_a_mailbox_gets_every_mail(sides: tuple[Path, Path]) -> None:
    all_do(partial(deliver, side / "box", mark, MAILS) for mark, side in enumerate(sides))
    mails = (sides[0] / "box").read_bytes().split(b"From ")[1:]
    wanted = [b"%d %d\n\ntext\n\n" % (m, number) for m in (0, 1) for number in range(MAILS)]
    assert sorted(mails) == sorted(wanted)
