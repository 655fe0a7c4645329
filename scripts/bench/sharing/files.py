"""Workloads in which nodes write to the same file, or watch one that grows.

Targets refer to their system calls and sizes, so those must not change. A shared file is made
beforehand, since on MooseFS opens with O_CREAT can fail when they race.
"""

import fcntl
import os
import time
from collections.abc import Callable
from dataclasses import dataclass
from pathlib import Path

from sharing.node import MIB, Forked, Node, piece, sync_and_close

Layout = Callable[[int, int, int], int]  # rank, nodes, number of the call -> index in the file
MOST_MIB = 128  # that a node writes in pieces
LINE_BYTES, COUNTER_BYTES = 100, 20
WATCHED_PIECE_BYTES, WATCHED_PIECES, TAIL_BYTES, WATCH_EVERY_S = 128 * 1024, 4096, 4096, 0.1


def in_order(rank: int, nodes: int, number: int) -> int:
    return number


def in_regions(rank: int, nodes: int, number: int) -> int:
    """For pieces of a MiB."""
    return MOST_MIB * rank + number


def interleaved(rank: int, nodes: int, number: int) -> int:
    return nodes * number + rank


@dataclass
class Pieces(Forked):
    """Each node writes pieces of one size, where the layout says."""

    size: int
    layout: Layout
    shared: bool = True
    in_step: bool = False
    flags: int = os.O_WRONLY
    unit = "MiB/s"

    def prepare(self, folder: Path) -> None:
        (folder / "file").touch()

    def work(self, node: Node) -> None:
        file, size = node.open(self._name(node.rank), self.flags), self.size
        for number in node.steps(size / MIB, MOST_MIB * MIB // size, in_step=self.in_step):
            index = self.layout(node.rank, node.team.size, number)
            os.pwrite(file, piece(index, size), index * size)
        sync_and_close(file)

    def is_right(self, folder: Path, counts: list[int]) -> bool:
        return all(self._has_pieces(folder, rank, counts) for rank in range(len(counts)))

    def _has_pieces(self, folder: Path, rank: int, counts: list[int]) -> bool:
        indexes = (self.layout(rank, len(counts), number) for number in range(counts[rank]))
        size = self.size
        with open(folder / self._name(rank), "rb", buffering=0) as file:
            return all(os.pread(file.fileno(), size, i * size) == piece(i, size) for i in indexes)

    def _name(self, rank: int) -> str:
        return "file" if self.shared else f"file{rank}"


@dataclass
class Appends(Forked):
    """All append lines to one log. Each keeps it open, even if it opens it again for a line."""

    reopens: bool = False
    pace_s: float = 0.0
    unit = "lines/s"

    def prepare(self, folder: Path) -> None:
        (folder / "log").touch()

    def work(self, node: Node) -> None:
        flags = os.O_WRONLY | os.O_APPEND
        log = node.open("log", flags)
        for number in node.steps(pace_s=self.pace_s):
            if self.reopens:
                again = node.open("log", flags)
                os.write(again, log_line(node.rank, number))
                os.close(again)
            else:
                os.write(log, log_line(node.rank, number))
        sync_and_close(log)

    def is_right(self, folder: Path, counts: list[int]) -> bool:
        found = (folder / "log").read_bytes().splitlines(keepends=True)
        written = (log_line(rank, n) for rank, count in enumerate(counts) for n in range(count))
        return sorted(found) == sorted(written)


def log_line(rank: int, number: int) -> bytes:
    return (b"%d %d " % (rank, number)).ljust(LINE_BYTES - 1, b"x") + b"\n"


class Counter(Forked):
    """All increment a number in a file, under flock."""

    unit = "increments/s"

    def prepare(self, folder: Path) -> None:
        (folder / "counter").write_bytes(b"%*d" % (COUNTER_BYTES, 0))

    def work(self, node: Node) -> None:
        for _ in node.steps():
            with open(node.folder / "counter", "r+b", buffering=0) as file:
                fcntl.flock(file, fcntl.LOCK_EX)
                value = int(file.read())
                os.pwrite(file.fileno(), b"%*d" % (COUNTER_BYTES, value + 1), 0)

    def is_right(self, folder: Path, counts: list[int]) -> bool:
        return (folder / "counter").read_bytes() == b"%*d" % (COUNTER_BYTES, sum(counts))


@dataclass
class Watched(Forked):
    """The first node writes a file. The others hold it open, and look ten times a second.

    They read its end if they `follow` it, and otherwise list its directory with attributes. Only
    the writer's bytes count, but the longest call may be a watcher's.
    """

    follow: bool
    unit = "MiB/s"

    def prepare(self, folder: Path) -> None:
        (folder / "file").touch()

    def work(self, node: Node) -> None:
        if node.rank == 0:
            self._write(node)
        else:
            self._watch(node)

    def is_right(self, folder: Path, counts: list[int]) -> bool:
        size = WATCHED_PIECE_BYTES
        with open(folder / "file", "rb") as file:
            return all(file.read(size) == piece(number, size) for number in range(counts[0]))

    def _write(self, node: Node) -> None:
        file = node.open("file")
        for number in node.steps(WATCHED_PIECE_BYTES / MIB, WATCHED_PIECES):
            os.write(file, piece(number, WATCHED_PIECE_BYTES))
        sync_and_close(file)
        node.team.last.value = 0

    def _watch(self, node: Node) -> None:
        with open(node.folder / "file", "rb", buffering=0) as file:
            node.begin()
            while node.team.last.value < 0:
                before = time.monotonic()
                self._look(node.folder, file.fileno())
                node.count(before, units=0)
                time.sleep(WATCH_EVERY_S)

    def _look(self, folder: Path, file: int) -> None:
        if self.follow:
            size = os.fstat(file).st_size
            os.pread(file, TAIL_BYTES, max(0, size - TAIL_BYTES))
        else:
            for entry in os.scandir(folder):
                entry.stat()
