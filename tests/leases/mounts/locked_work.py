"""What programs do under locks: each function is the work of one process, on its own mount."""

import errno
import fcntl
import os
import sqlite3
import time
from collections.abc import Callable, Iterable
from pathlib import Path

from tests.leases.mounts.locking import give_up, processes, take

WORK_S = 600.0
BUSY_S = 60.0


def all_do(work: Iterable[Callable[[], None]]) -> None:
    """Each in a process of its own, at the same time; all must succeed."""
    running = [processes.Process(target=each, daemon=True) for each in work]
    for process in running:
        process.start()
    give_up_at = time.monotonic() + WORK_S
    try:
        for process in running:
            process.join(max(0.0, give_up_at - time.monotonic()))
            assert process.exitcode == 0, process.exitcode
    finally:
        for process in running:
            process.kill()


def count(path: Path, kind: str, times: int) -> None:
    """Raise the number in the file by one, so many times."""
    file = os.open(path, os.O_RDWR | os.O_CREAT)
    for _ in range(times):
        take(file, kind, waits=True)
        number = int(os.pread(file, 20, 0) or b"0")
        os.pwrite(file, b"%020d" % (number + 1), 0)
        give_up(file, kind)
    os.close(file)


def count_synced(path: Path, kind: str, times: int, done: Path) -> None:
    """As `count`, each number durable before others see it; `done` gets a byte for each.

    Ends early when its mount is killed.
    """
    with done.open("ab", buffering=0) as log:
        try:
            file = os.open(path, os.O_RDWR)
            for _ in range(times):
                take(file, kind, waits=True)
                number = int(os.pread(file, 20, 0))
                os.pwrite(file, b"%020d" % (number + 1), 0)
                os.fsync(file)
                log.write(b".")
                give_up(file, kind)
        except OSError as error:
            if error.errno not in (errno.ENOTCONN, errno.ECONNABORTED, errno.EIO):
                raise


def insert(path: Path, mark: int, times: int) -> None:
    """A transaction of sqlite each, in its usual mode (a rollback journal)."""
    database = sqlite3.connect(path, timeout=BUSY_S, isolation_level=None)
    for number in range(times):
        database.execute("begin immediate")
        [before] = database.execute("select count(*) from rows").fetchone()
        database.execute("insert into rows values (?, ?, ?)", (mark, number, before))
        database.execute("commit")
    database.close()


def deliver(path: Path, mark: int, times: int) -> None:
    """Append mails to a mailbox as mail programs do: a dot lock, and an fcntl lock."""
    dot = path.with_name(path.name + ".lock")
    for number in range(times):
        while True:
            try:
                os.close(os.open(dot, os.O_CREAT | os.O_EXCL))
                break
            except FileExistsError:
                os.sched_yield()
        with open(path, "ab") as mailbox:
            fcntl.lockf(mailbox, fcntl.LOCK_EX)
            mailbox.write(b"From %d %d\n\ntext\n\n" % (mark, number))
        dot.unlink()
