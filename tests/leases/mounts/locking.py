"""The three kinds of file locks, as programs take them; and programs that hold one."""

import fcntl
import os
import signal
import struct
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from multiprocessing import get_context
from multiprocessing.context import ForkProcess
from pathlib import Path

from tests.waiting import until

KINDS = ("flock", "fcntl", "ofd")
F_OFD_SETLK, F_OFD_SETLKW = 37, 38
_FLOCK = "hhqqi4x"  # struct flock
PATIENCE_S = 60.0

processes = get_context("fork")


def take(
    file: int,
    kind: str,
    *,
    exclusive: bool = True,
    waits: bool = False,
    start: int = 0,
    length: int = 0,
) -> None:
    """Raises BlockingIOError when somebody else has it."""
    if kind == "flock":
        operation = fcntl.LOCK_EX if exclusive else fcntl.LOCK_SH
        fcntl.flock(file, operation | (0 if waits else fcntl.LOCK_NB))
        return
    wanted = struct.pack(
        _FLOCK, fcntl.F_WRLCK if exclusive else fcntl.F_RDLCK, os.SEEK_SET, start, length, 0
    )
    if kind == "ofd":
        fcntl.fcntl(file, F_OFD_SETLKW if waits else F_OFD_SETLK, wanted)
    else:
        fcntl.fcntl(file, fcntl.F_SETLKW if waits else fcntl.F_SETLK, wanted)


def give_up(file: int, kind: str, *, start: int = 0, length: int = 0) -> None:
    if kind == "flock":
        fcntl.flock(file, fcntl.LOCK_UN)
        return
    what = struct.pack(_FLOCK, fcntl.F_UNLCK, os.SEEK_SET, start, length, 0)
    fcntl.fcntl(file, F_OFD_SETLK if kind == "ofd" else fcntl.F_SETLK, what)


def is_free(path: Path, kind: str, *, exclusive: bool = True) -> bool:
    """Whether another program could lock the whole file."""
    if kind != "fcntl":  # such a lock belongs to the open file, so this needs no fork
        return _try(path, kind, exclusive)
    with program(lambda: os._exit(0 if _try(path, kind, exclusive) else 1)) as trying:
        trying.join(PATIENCE_S)
        assert trying.exitcode in (0, 1), trying.exitcode
        return bool(trying.exitcode == 0)


def until_free(path: Path, kind: str) -> None:
    """Wait for that: a mount hears that a file is closed after close(2) has returned."""
    until(lambda: is_free(path, kind), PATIENCE_S)


def _try(path: Path, kind: str, exclusive: bool) -> bool:
    file = os.open(path, os.O_RDWR)
    try:
        take(file, kind, exclusive=exclusive)
    except BlockingIOError:
        return False
    else:
        give_up(file, kind)  # now, not when the mount hears that the file is closed
        return True
    finally:
        os.close(file)


@contextmanager
def program(work: Callable[[], None]) -> Iterator[ForkProcess]:
    """Another process that does this; killed at the end, if it still runs."""
    process = processes.Process(target=work, daemon=True)
    process.start()
    try:
        yield process
    finally:
        process.kill()
        process.join(PATIENCE_S)


@contextmanager
def holder(path: Path, kind: str, *, exclusive: bool = True) -> Iterator[ForkProcess]:
    """Another process that holds a lock of the file until it is killed."""
    ready = processes.Event()

    def hold() -> None:
        file = os.open(path, os.O_RDWR)
        take(file, kind, exclusive=exclusive, waits=True)
        ready.set()
        signal.pause()

    with program(hold) as process:
        assert ready.wait(PATIENCE_S)
        yield process
