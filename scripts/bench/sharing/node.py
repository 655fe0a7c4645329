"""What a workload of several nodes is, and how one run of it is timed and counted.

A node is a process with a directory of its own: the same one as the others', through its own mount.
A run lasts from the moment when the first node begins until the last one has ended, so it includes
the last fsync. A node that fails or hangs ends the run, which then has no figures.
"""

import multiprocessing
import os
import random
import statistics
import time
from collections.abc import Iterator
from contextlib import ExitStack
from dataclasses import dataclass, field
from multiprocessing.connection import Connection, wait
from multiprocessing.process import BaseProcess
from pathlib import Path
from typing import NamedTuple, Protocol

MIB = 1 << 20
RECORD_BYTES, SMALL_FILE_BYTES = 47_008, 3901  # as in the hard phases of the IO500
PATIENCE_S = 300.0  # for a run, beyond the time that it is meant to take
KILLED_WITHIN_S = 1.0
FORK = multiprocessing.get_context("fork")
NOISE = random.Random(0).randbytes(4 * MIB)


class Failed(Exception):
    """A run has not ended as it should."""


@dataclass(frozen=True)
class Settings:
    """How large a run is."""

    nodes: int = 4
    seconds: float = 3.0
    mpi_writes: int = 250  # of each rank


class Outcome(NamedTuple):
    """The figures of a run, and the number of calls that each node has made."""

    rate: float
    longest_ms: float
    counts: list[int]


class Workload(Protocol):
    unit: str

    def run(self, folders: list[Path], settings: Settings) -> Outcome:
        """In an empty directory, with a path to it for each node. Raises Failed or OSError."""

    def is_right(self, folder: Path, counts: list[int]) -> bool:
        """Whether the directory has what so many calls must leave. May raise OSError instead."""


@dataclass
class Tally:
    """What one node has done, and when."""

    began: float = 0.0
    ended: float = 0.0
    units: float = 0.0
    calls_s: list[float] = field(default_factory=list)


class Team:
    """What the nodes of a run share. `last` is negative until one of them ends the run."""

    def __init__(self, size: int, seconds: float) -> None:
        self.size, self.seconds = size, seconds
        self.barrier = FORK.Barrier(size)
        self.last = FORK.Value("i", -1)


class Node:
    def __init__(self, rank: int, folder: Path, team: Team) -> None:
        self.rank, self.folder, self.team = rank, folder, team
        self.tally = Tally()

    def begin(self) -> None:
        """Start the clock, together with the others."""
        self.team.barrier.wait()
        self.tally.began = time.monotonic()

    def steps(
        self, units: float = 1, most: int = 10**9, pace_s: float = 0, in_step: bool = False
    ) -> Iterator[int]:
        """Numbers from 0, until the time is over. Each is a call that is worth `units`.

        `pace_s` is the mean pause before a call. With `in_step` the nodes wait for each other
        before each call, as the ranks of an MPI program do, and all make as many calls.
        """
        self.begin()
        pauses = random.Random(self.rank)
        for number in range(most):
            is_late = number > 0 and time.monotonic() > self.tally.began + self.team.seconds
            if self._all_stop(number, is_late) if in_step else is_late:
                return
            if pace_s:
                time.sleep(pauses.uniform(0, 2 * pace_s))
            before = time.monotonic()
            yield number
            self.count(before, units)

    def count(self, since: float, units: float) -> None:
        """Note a call that has just returned."""
        self.tally.calls_s.append(time.monotonic() - since)
        self.tally.units += units

    def open(self, name: str, flags: int = os.O_WRONLY) -> int:
        return os.open(self.folder / name, flags | os.O_CREAT, 0o644)

    def _all_stop(self, number: int, is_late: bool) -> bool:
        """The first node decides. It may be a step ahead when another one reads its decision."""
        if is_late and self.rank == 0:
            self.team.last.value = number
        self.team.barrier.wait()
        return bool(0 <= self.team.last.value <= number)


class Forked:
    """The base of workloads whose nodes are forks of this process."""

    pace_s: float = 0.0

    def prepare(self, folder: Path) -> None:
        """Make what the nodes expect, through the first mount."""

    def work(self, node: Node) -> None:
        raise NotImplementedError

    def run(self, folders: list[Path], settings: Settings) -> Outcome:
        self.prepare(folders[0])
        team = Team(len(folders), settings.seconds)
        with ExitStack() as cleanup:
            pipes = [self._start(Node(*one, team), cleanup) for one in enumerate(folders)]
            tallies = gathered(pipes, settings.seconds + PATIENCE_S)
        calls_s = [call_s for tally in tallies for call_s in tally.calls_s]
        took_s = max(tally.ended for tally in tallies) - min(tally.began for tally in tallies)
        rate = sum(tally.units for tally in tallies) / took_s
        if self.pace_s:
            rate = 1 / statistics.mean(calls_s)
        return Outcome(rate, 1e3 * max(calls_s), [len(tally.calls_s) for tally in tallies])

    def _start(self, node: Node, cleanup: ExitStack) -> Connection:
        receiver, sender = FORK.Pipe(duplex=False)
        cleanup.enter_context(receiver)
        with sender:  # only the node keeps it, so that its death closes the pipe
            process = FORK.Process(target=self._report, args=(node, sender), daemon=True)
            process.start()
        cleanup.callback(end, process)
        return receiver

    def _report(self, node: Node, pipe: Connection) -> None:
        self.work(node)
        node.tally.ended = time.monotonic()
        pipe.send(node.tally)


def gathered(pipes: list[Connection], patience_s: float) -> list[Tally]:
    """Raises Failed as soon as any node has died, since the others may wait for it."""
    deadline, tallies = time.monotonic() + patience_s, dict[Connection, Tally]()
    while missing := [pipe for pipe in pipes if pipe not in tallies]:
        ready = wait(missing, deadline - time.monotonic())
        if not ready:
            raise Failed(f"{len(missing)} nodes have not ended within {patience_s:.0f} s")
        for pipe in filter(ready.__contains__, missing):
            try:
                tallies[pipe] = pipe.recv()
            except EOFError:
                raise Failed(f"node {pipes.index(pipe)} has failed") from None
    return [tallies[pipe] for pipe in pipes]


def end(process: BaseProcess) -> None:
    """One that waits for a hung mount dies only with that mount."""
    process.kill()
    process.join(KILLED_WITHIN_S)


def piece(index: int, size: int) -> bytes:
    """Bytes that cannot be compressed, and differ from those of the indexes nearby."""
    offset = 7919 * index % (len(NOISE) - size)
    return NOISE[offset : offset + size]


def sync_and_close(descriptor: int) -> None:
    os.fsync(descriptor)
    os.close(descriptor)
