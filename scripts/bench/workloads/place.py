"""Where a workload works, how much it does, and what all of them measure with.

A workload is a function of a `Place` and `Sizes`. It returns its figures by name; a name ends with
the unit, and a unit of `/s` says that more is better.
"""

import contextlib
import os
import subprocess
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass, field
from pathlib import Path

from processes import Serving, Shares, read, read_loops, used, used_by_loops

Results = dict[str, float]
Costs = dict[str, Shares]  # ms of processor time for an operation, by figure and role or loop
Snapshot = Callable[[], contextlib.AbstractContextManager[None]]  # one exists within the context


class Refused(Exception):
    """What was asked for cannot be done; the text tells the user why."""


@dataclass(frozen=True)
class Place:
    """An empty directory, as one mount shows it and as another one does.

    After `remount` the client of the first mount knows as little as can be brought about, and after
    `renew` the machine has nothing in its caches either. A workload may leave out the lines that
    nobody `wants`. What it puts into `kept` stays for later runs. `pack` brings a directory into
    the form that it would have after a day. `flush` waits until the disk has nothing left to write.
    `keep_in_memory` locks what the servers have stored into their page cache.
    """

    here: Path
    there: Path
    renew: Callable[[], None]
    remount: Callable[[], None] = lambda: None
    serving: Callable[[], Serving] = dict
    idle: Shares = field(default_factory=dict)
    wants: Callable[[str], bool] = lambda _: True
    costs: Costs = field(default_factory=dict)
    kept: Path | None = None
    pack: Callable[[Path], None] = lambda _: None
    snapshot: Snapshot = contextlib.nullcontext
    flush: Callable[[], None] = lambda: None
    keep_in_memory: Callable[[], None] = lambda: None

    def timed(self, what: str, work: Callable[[], object], operations: int = 1) -> float:
        """The seconds that it takes; what its operations cost the servers is noted besides."""
        with self.metered(what, operations):
            return timed(work)

    @contextlib.contextmanager
    def metered(self, what: str, operations: int = 1) -> Iterator[None]:
        """Note the processor time that is used until all that was done in here is synced.

        What an idle system would have used meanwhile is not counted: on a busy machine the same
        work takes longer, and has more of that beside it.
        """
        serving = self.serving()
        before_s, loops_s, began = read(serving), read_loops(serving), time.perf_counter()
        yield
        sync(self.here)
        took_s = time.perf_counter() - began
        shares = used(serving, before_s) | used_by_loops(serving, loops_s)
        self.costs[what] = {
            role: max(0.0, used_s - took_s * self.idle.get(role, 0.0)) * 1e3 / operations
            for role, used_s in shares.items()
        }


@dataclass(frozen=True)
class Sizes:
    """How much of everything."""

    mib: int = 512  # in blocks of 1 MiB; a quarter of it in smaller ones
    files: int = 2000  # small ones, in directories of 100
    large_directory: int = 5000
    operations: int = 1000  # of those whose latency is measured one by one
    blocks: int = 2000  # small ones, read or overwritten at random
    commits: int = 300  # transactions, appends, synced writes
    turns: int = 200  # between two mounts
    folders: tuple[str, ...] = (".",)  # of this repository: the source tree
    idle_s: float = 10.0
    aged_mib: int = 192  # of the large file that is read fresh and packed
    aged_reads: int = 2000  # at random places of it; with fewer, connecting would dominate
    pictures: int = 800
    library_folder: str = "."  # of Python's standard library
    image_mib: int = 128  # of each disk image that is changed fresh, after a snapshot, and packed
    overwrites: int = 500  # of such an image
    synced_overwrites: int = 100
    logs: int = 60  # each gets one line
    rows: int = 30_000  # of the database
    updates: int = 30  # transactions in it


QUICK = Sizes(
    mib=96,
    files=300,
    large_directory=1000,
    operations=200,
    blocks=400,
    commits=60,
    turns=40,
    folders=("dfs", "fuse"),
    idle_s=2.0,
    aged_mib=64,
    aged_reads=200,
    pictures=200,
    image_mib=32,
    overwrites=125,
    synced_overwrites=25,
    logs=20,
    rows=8000,
    updates=8,
)


def timed(work: Callable[[], object]) -> float:
    """The seconds that it takes."""
    began = time.perf_counter()
    work()
    return time.perf_counter() - began


def percentile(values: list[float], fraction: float) -> float:
    return sorted(values)[min(len(values) - 1, int(len(values) * fraction))]


def run(
    *command: str | Path, environment: dict[str, str] | None = None, cwd: Path | None = None
) -> None:
    """A program that has to succeed, and whose words are of no interest."""
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL, env=environment, cwd=cwd)


def sync(directory: Path) -> None:
    """Return when what was done in the directory is durable, as far as its file system goes."""
    descriptor = os.open(directory, os.O_RDONLY)
    try:
        os.fsync(descriptor)
    finally:
        os.close(descriptor)


def drop_caches() -> None:
    """The kernel forgets clean pages, names and attributes; without the right to, they stay."""
    with contextlib.suppress(PermissionError):
        Path("/proc/sys/vm/drop_caches").write_text("3\n")
