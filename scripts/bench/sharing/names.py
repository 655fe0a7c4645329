"""Workloads in which nodes make and move names at the same time.

Targets refer to their system calls and sizes, so those must not change. A check counts all names,
and reads a sample of the files.
"""

import os
import random
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from workloads.place import sync

from sharing.node import SMALL_FILE_BYTES, Forked, Node, piece

SAMPLE = 200


def sample[T](items: list[T]) -> list[T]:
    return random.Random(1).sample(items, min(SAMPLE, len(items)))


@dataclass
class Creates(Forked):
    """Each node makes small files: all in one directory, or each in its own."""

    shared: bool = True
    pace_s: float = 0.0
    in_step: bool = False
    unit = "files/s"

    def work(self, node: Node) -> None:
        if not self.shared:
            (node.folder / str(node.rank)).mkdir()
        for number in node.steps(pace_s=self.pace_s, in_step=self.in_step):
            self._path(node.folder, node.rank, number).write_bytes(piece(number, SMALL_FILE_BYTES))
        sync(node.folder)

    def is_right(self, folder: Path, counts: list[int]) -> bool:
        made = [(rank, number) for rank, count in enumerate(counts) for number in range(count)]
        if sum(len(files) for _, _, files in os.walk(folder)) != len(made):
            return False
        return all(
            self._path(folder, rank, number).read_bytes() == piece(number, SMALL_FILE_BYTES)
            for rank, number in sample(made)
        )

    def _path(self, folder: Path, rank: int, number: int) -> Path:
        return folder / (f"{rank}-{number}" if self.shared else f"{rank}/{number}")


class Queue(Forked):
    """Each node adds a job by a rename, lists the queue, and takes a job of another node."""

    unit = "jobs/s"

    def prepare(self, folder: Path) -> None:
        for stage in ("tmp", "new", "done"):
            (folder / stage).mkdir()

    def work(self, node: Node) -> None:
        tmp, new, done = node.folder / "tmp", node.folder / "new", node.folder / "done"
        chance, own = random.Random(node.rank), f"{node.rank}-"
        for number in node.steps():
            job = f"{own}{number}"
            (tmp / job).write_bytes(job.encode())
            os.rename(tmp / job, new / job)
            if offered := [name for name in os.listdir(new) if not name.startswith(own)]:
                taken = chance.choice(offered)
                with suppress(FileNotFoundError):  # another node has taken it
                    os.rename(new / taken, done / taken)
                    (done / taken).read_bytes()

    def is_right(self, folder: Path, counts: list[int]) -> bool:
        jobs = [job for stage in ("new", "done") for job in (folder / stage).iterdir()]
        if len(jobs) != sum(counts):
            return False
        return all(job.read_bytes() == job.name.encode() for job in sample(jobs))
