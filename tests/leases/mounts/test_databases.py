"""Databases that keep a part of their state in a shared mapping, on two mounts."""

import os
import signal
import sqlite3
import subprocess
import sys
from contextlib import ExitStack, closing, contextmanager

import pytest

from fuse.lifecycle import mountpoints

pytestmark = pytest.mark.mount

# Each program commits the next number for every line of its input, and prints that number.
SQLITE = """
import sqlite3, sys
database = sqlite3.connect(sys.argv[1], isolation_level=None, timeout=600)
database.execute("pragma synchronous = normal")
for _ in sys.stdin:
    database.execute("begin immediate")
    (number,) = database.execute("select count(*) from numbers").fetchone()
    database.execute("insert into numbers values (?, zeroblob(500))", [number])
    database.execute("commit")
    print(number, flush=True)
"""
LMDB = """
import fcntl, lmdb, os, sys
def commit(database):
    with database.begin(write=True) as change:
        number = change.stat(database.open_db(txn=change))["entries"]
        change.put(b"%06d" % number, bytes(500))
    print(number, flush=True)
"""
LMDB_WITH_MUTEXES = f"""{LMDB}
try:
    database = lmdb.open(sys.argv[1], subdir=False)
except lmdb.Error as error:
    sys.exit(print(error))
for _ in sys.stdin:
    commit(database)
"""
LMDB_UNDER_FLOCK = f"""{LMDB}
turn = os.open(sys.argv[1] + ".turn", os.O_RDWR | os.O_CREAT)
fcntl.flock(turn, fcntl.LOCK_EX)
database = lmdb.open(sys.argv[1], subdir=False, lock=False, sync=False, writemap=True)
fcntl.flock(turn, fcntl.LOCK_UN)
for _ in sys.stdin:
    fcntl.flock(turn, fcntl.LOCK_EX)
    commit(database)
    fcntl.flock(turn, fcntl.LOCK_UN)
"""
COMMITS = pytest.mark.parametrize("commits", [12, 2000])


@contextmanager
def running(text, *paths):
    pipes = {"stdin": subprocess.PIPE, "stdout": subprocess.PIPE, "text": True, "bufsize": 1}
    with ExitStack() as stack:
        commands = ([sys.executable, "-c", text, path] for path in paths)
        yield [stack.enter_context(subprocess.Popen(command, **pipes)) for command in commands]


def commit(program):
    program.stdin.write("\n")
    return int(program.stdout.readline())


def commit_all(programs, commits):
    """The first half strictly in turn, and the second at the same time. Returns their numbers."""
    each = commits // 2 // len(programs)
    numbers = [commit(program) for program in programs * each]
    for program in programs:
        program.stdin.write("\n" * each)
        program.stdin.close()
    return sorted(numbers + [int(line) for program in programs for line in program.stdout])


def create(path, journal_mode):
    with closing(sqlite3.connect(path)) as database:
        database.execute(f"pragma journal_mode = {journal_mode}")
        database.execute("create table numbers (number primary key, filling)")


def stored_numbers(path):
    with closing(sqlite3.connect(path, timeout=60)) as database:
        assert database.execute("pragma integrity_check").fetchall() == [("ok",)]
        return [number for (number,) in database.execute("select number from numbers order by 1")]


@pytest.mark.timeout(1800)
@pytest.mark.long_except("12")
@COMMITS
def test_sqlite_in_wal_mode_loses_no_commit(sides, commits):
    create(sides[0] / "db", "wal")
    with running(SQLITE, *(side / "db" for side in sides)) as programs:
        assert commit_all(programs, commits) == list(range(commits))
    assert stored_numbers(sides[1] / "db") == list(range(commits))


@pytest.mark.timeout(1800)
@pytest.mark.long_except("12")
@COMMITS
def test_lmdb_under_flock_loses_no_commit(sides, commits):
    with running(LMDB_UNDER_FLOCK, *(side / "db" for side in sides)) as programs:
        assert commit_all(programs, commits) == list(range(commits))


@pytest.mark.timeout(1800)
@pytest.mark.long_except("12")
@COMMITS
def test_lmdb_with_its_own_mutexes_is_open_on_one_mount_at_a_time(sides, commits):
    here, there = (side / "db" for side in sides)
    with running(LMDB_WITH_MUTEXES, here) as (first,):
        assert commit(first) == 0
        with running(LMDB_WITH_MUTEXES, there, here) as (refused, second):
            assert "No locks available" in refused.stdout.readline()
            assert commit_all([first, second], commits) == list(range(1, commits + 1))
    with running(LMDB_WITH_MUTEXES, there) as (later,):
        assert commit(later) == commits + 1


@pytest.mark.long(covered_by="simulation/kernel/test_mappings.py")
def test_a_mount_that_stands_still_has_lost_no_commit(sides):
    here, there = (side / "db" for side in sides)
    create(here, "delete")
    pid = mountpoints.describe(str(sides[0].parent))["pid"]
    with running(SQLITE, here) as (program,):
        numbers = [commit(program) for _ in range(10)]
        os.kill(pid, signal.SIGSTOP)
        try:
            assert stored_numbers(there) == numbers
        finally:
            os.kill(pid, signal.SIGCONT)
