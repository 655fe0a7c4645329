"""A program that writes and verifies through a mount while things happen to its cluster."""

import itertools
import os
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path
from types import TracebackType

FILES = 16
LOG = "log"
LOG_ROUNDS = 50  # for as many the log stays open
PAUSE_S = 0.05  # between rounds, which leaves processor time for what happens meanwhile


def content(number: int) -> bytes:
    """What the round of that number writes: 8 bytes to 312 KB, which begin with the number."""
    return b"%08d" % number * (number % 40 * 1000 + 1)


class Calls:
    """Makes system calls, and remembers the one that took longest."""

    def __init__(self) -> None:
        self.longest_s, self.name = 0.0, ""

    def __call__[**P, T](self, call: Callable[P, T], *given: P.args, **named: P.kwargs) -> T:
        began = time.monotonic()
        try:
            return call(*given, **named)
        finally:
            took_s = time.monotonic() - began
            if took_s > self.longest_s:
                self.longest_s, self.name = took_s, call.__name__

    def forget(self) -> None:
        self.longest_s, self.name = 0.0, ""


class Writer:
    """Writes and reads back below a directory for as long as the block lasts.

    The first call that fails, or that returns other bytes than were written, ends it, and is raised
    at the end of the block. With `other`, a writer on another mount and where its directory is seen
    on this one, it also reads what that one writes.
    """

    def __init__(self, directory: Path) -> None:
        self._directory = directory
        self.problem: BaseException | None = None
        self._ends, self._turn = threading.Event(), threading.Lock()
        self._written: dict[str, int] = {}  # by name: the round
        self._lines, self._log = 0, -1
        self._thread = threading.Thread(target=self._run)
        self.other: tuple[Writer, Path] | None = None
        self.rounds, self.calls = 0, Calls()
        self._progress = threading.Condition()

    def __enter__(self) -> Writer:
        self._directory.mkdir()
        self._thread.start()
        return self

    def __exit__(
        self,
        kind: type[BaseException] | None,
        error: BaseException | None,
        at: TracebackType | None,
    ) -> None:
        self._ends.set()
        self._thread.join()
        if self.problem is not None:
            raise self.problem

    @contextmanager
    def pause(self) -> Iterator[None]:
        """Meanwhile nothing is written, and no file is open."""
        with self._turn:
            self._close_log()
            yield

    def _run(self) -> None:
        try:
            for number in itertools.count():
                with self._turn:
                    self._write(number)
                    self._append(number)
                    self.check(f"{number * 7 % FILES}")
                    self._check_other(f"{number * 5 % FILES}")
                with self._progress:
                    self.rounds = number + 1
                    self._progress.notify_all()
                if self._ends.wait(PAUSE_S):
                    break
            self._close_log()
        except BaseException as problem:  # noqa: BLE001  raised again at the end of the block
            with self._progress:
                self.problem = problem
                self._progress.notify_all()

    def goes_on_to(self, rounds: int, timeout_s: float) -> bool:
        """Wait until so many rounds are done. False if a call has failed, or after the timeout."""
        with self._progress:
            self._progress.wait_for(lambda: self.rounds >= rounds or self.problem, timeout_s)
            return self.rounds >= rounds and self.problem is None

    def _write(self, number: int) -> None:
        """A file written anew and renamed over the old one."""
        new, name = self._directory / "new", f"{number % FILES}"
        file = self.calls(os.open, new, os.O_WRONLY | os.O_CREAT | os.O_TRUNC)
        data = content(number)
        assert self.calls(os.write, file, data) == len(data)
        self.calls(os.fsync, file)
        self.calls(os.close, file)
        self.calls(os.rename, new, self._directory / name)
        self._written[name] = number

    def _append(self, number: int) -> None:
        """A line at the end of a log, which stays open for some time."""
        if self._log < 0:
            flags = os.O_WRONLY | os.O_CREAT | os.O_APPEND
            self._log = self.calls(os.open, self._directory / LOG, flags)
        self.calls(os.write, self._log, b"%08d\n" % number)
        self._lines = number + 1
        if self._lines % LOG_ROUNDS == 0:
            self.calls(os.fsync, self._log)
            self._close_log()

    def _close_log(self) -> None:
        if self._log >= 0:
            file, self._log = self._log, -1
            self.calls(os.close, file)

    def _read(self, path: Path) -> bytes:
        file = self.calls(os.open, path, os.O_RDONLY)
        try:
            return b"".join(iter(lambda: self.calls(os.read, file, 1 << 20), b""))
        finally:
            self.calls(os.close, file)

    def check(self, name: str) -> None:
        if name in self._written:
            assert self._read(self._directory / name) == content(self._written[name]), name

    def _check_other(self, name: str) -> None:
        """What the other mount has finished is here, or something newer."""
        if self.other is None or name not in self.other[0]._written:
            return
        least = self.other[0]._written[name]
        found = self._read(self.other[1] / name)
        number = int(found[:8])
        assert number >= least, f"{name} is of round {number}, and {least} was written"
        assert found == content(number), name

    def check_all(self, directory: Path | None = None) -> None:
        """What is there is what was written, to the last byte. `directory`: on another mount."""
        directory = directory or self._directory
        assert {p.name for p in directory.iterdir()} == {*self._written, LOG}
        for name, number in self._written.items():
            assert (directory / name).read_bytes() == content(number), name
        lines = b"".join(b"%08d\n" % number for number in range(self._lines))
        assert (directory / LOG).read_bytes() == lines
