"""Programs that use a mount in the background, while a test harms the hardware."""

import ctypes
import itertools
import os
import random
import threading
from collections.abc import Callable
from pathlib import Path

from tests.waiting import until

CLONE_FILES = 0x400
PATIENCE_S = 120.0


def content(path: Path, size: int) -> bytes:
    """The data of a file of that name, which does not compress."""
    return random.Random(path.name).randbytes(size)


def write_synced(path: Path, size: int, mode: str = "wb") -> None:
    with open(path, mode) as file:
        file.write(content(path, size))
        file.flush()
        os.fsync(file.fileno())


class Programs:
    """Within `with`, each function is called again and again in a thread of its own.

    Each call gets a new number. An error of any call fails the block.
    """

    def __init__(self, *calls: Callable[[int], object], pause_s: float = 0.0) -> None:
        self.completed = [0] * len(calls)  # the calls of each function
        self._pause_s, self._numbers = pause_s, itertools.count()
        self._errors: list[Exception] = []
        self._ready, self._stopping = threading.Barrier(len(calls) + 1), threading.Event()
        self._threads = [
            threading.Thread(target=self._repeat, args=one, daemon=True) for one in enumerate(calls)
        ]

    def __enter__(self) -> Programs:
        for thread in self._threads:
            thread.start()
        self._ready.wait()
        return self

    def __exit__(self, kind: object, *_: object) -> None:
        self._stopping.set()
        if kind is None:
            until(lambda: not any(thread.is_alive() for thread in self._threads), PATIENCE_S)
            self._raise_errors()

    def advance(self, calls: int = 1, patience_s: float = PATIENCE_S) -> None:
        """Wait until each program has completed so many more calls."""
        goals = [count + calls for count in self.completed]

        def have_advanced() -> bool:
            self._raise_errors()
            return all(count >= goal for count, goal in zip(self.completed, goals, strict=True))

        until(have_advanced, patience_s)

    def _raise_errors(self) -> None:
        if self._errors:
            raise self._errors[0]

    def _repeat(self, index: int, call: Callable[[int], object]) -> None:
        # A child process closes the files that it inherits, and that would wait for the mount.
        ctypes.CDLL(None).unshare(CLONE_FILES)
        self._ready.wait()
        try:
            while not self._stopping.wait(self._pause_s):
                call(next(self._numbers))
                self.completed[index] += 1
        except (OSError, AssertionError) as error:
            self._errors.append(error)
