"""The measurements of `dfs bench`, in order: each uses the files that earlier ones have left.

Each ends after some seconds, or earlier once it has done enough. So all of them together take about
as long on every file system, and need at most `SPACE_BYTES` of it.
"""

import os
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from dataclasses import dataclass
from functools import partial
from pathlib import Path

from dfs.cli import workloads
from dfs.cli.workloads import Turns

BLOCK_BYTES = 1 << 20
BLOCKS = 256  # of all large files together
FILES = 5000
OPERATIONS = 10_000
PROGRAMS = 4
SPACE_BYTES = 2 * BLOCKS * BLOCK_BYTES + (FILES + OPERATIONS) * workloads.SMALL_BYTES


class Limited:
    """Yields up to `most` iterations, until the time is over. There is always at least one."""

    def __init__(self, seconds: float, most: int) -> None:
        self._seconds, self.most = seconds, most
        self.taken = 0  # those that have ended

    def __iter__(self) -> Iterator[int]:
        end = time.monotonic() + self._seconds
        while self.taken == 0 or (self.taken < self.most and time.monotonic() < end):
            yield self.taken
            self.taken += 1


@dataclass(frozen=True)
class Measurement:
    """Work on a file or directory of this name, by one program or by several with one each."""

    name: str
    unit: str
    place: str
    work: Callable[[Path, Turns], None]
    most: int = OPERATIONS
    programs: int = 1

    def rate(self, directory: Path, seconds: float) -> float:
        """Measure it once; in the measurement's unit. Raises OSError, which names a path."""
        drop_cached_pages(directory)
        paths = [directory / f"{self.place}-{number}" for number in range(self.programs)]
        turns = [Limited(seconds, self.most) for _ in paths]
        began = time.monotonic()
        try:
            self._work(paths, turns)
        except OSError as error:  # of an open file, which has no name
            raise OSError(error.errno, error.strerror, error.filename or str(directory)) from None
        took_s = time.monotonic() - began
        done = sum(one.taken for one in turns) / took_s
        return done * BLOCK_BYTES / 1e6 if self.unit == "MB/s" else done

    def _work(self, paths: list[Path], turns: list[Limited]) -> None:
        with ThreadPoolExecutor(self.programs) as pool:
            try:
                list(pool.map(self.work, paths, turns))
            except KeyboardInterrupt:
                for one in turns:
                    one.most = 0
                raise


def drop_cached_pages(directory: Path) -> None:
    """Have the kernel drop what it has cached of the files here. That needs no privilege."""
    for path in directory.iterdir():
        if path.is_file():
            descriptor = os.open(path, os.O_RDONLY)
            os.posix_fadvise(descriptor, 0, 0, os.POSIX_FADV_DONTNEED)
            os.close(descriptor)


_write = partial(workloads.write_blocks, block_bytes=BLOCK_BYTES)
_read = partial(workloads.read_blocks, block_bytes=BLOCK_BYTES)
_EACH = BLOCKS // PROGRAMS

MEASUREMENTS = (
    Measurement("write a large file", "MB/s", "large", _write, BLOCKS),
    Measurement("read a large file", "MB/s", "large", _read),
    Measurement("read 4 KiB at random", "/s", "large", workloads.read_at_random),
    Measurement("overwrite 4 KiB at random", "/s", "large", workloads.overwrite_at_random),
    Measurement("write four files at once", "MB/s", "several", _write, _EACH, PROGRAMS),
    Measurement("read four files at once", "MB/s", "several", _read, programs=PROGRAMS),
    Measurement("write 4 KiB and fsync", "/s", "journal", workloads.synced_writes),
    Measurement("sqlite transactions", "/s", "database", workloads.transactions),
    Measurement("create small files", "/s", "small", workloads.create_files, FILES),
    Measurement("list small files", "/s", "small", workloads.list_files),
    Measurement("read small files", "/s", "small", workloads.read_files),
    Measurement("remove small files", "/s", "small", workloads.remove_files),
)
