"""Workloads in which each node makes and syncs a tree, and then uses that of the next node.

Only the use is timed, with an fsync at its end. It covers the whole tree, however long that takes.
A use yields once for each file. Targets refer to its system calls, so those must not change.
"""

import os
import time
from collections.abc import Callable, Iterator
from dataclasses import dataclass
from pathlib import Path

from workloads.place import sync

from sharing.names import sample
from sharing.node import SMALL_FILE_BYTES, Failed, Forked, Node, piece

FILES, FILES_IN_FOLDER = 1000, 100
NAMES = [f"{number // FILES_IN_FOLDER}/{number}" for number in range(FILES)]
ADDED = b"more"


def contents(number: int) -> bytes:
    return piece(number, SMALL_FILE_BYTES - number % 100)


def walk(tree: Path) -> Iterator[tuple[str, int]]:
    """The path and the number of each file, from listings."""
    for folder in os.listdir(tree):
        for name in os.listdir(tree / folder):
            yield f"{tree}/{folder}/{name}", int(name)


def check_size(path: str, number: int) -> None:
    if os.stat(path).st_size != len(contents(number)):
        raise Failed(f"{path} has a wrong size")


def listed(tree: Path) -> Iterator[None]:
    """Like `ls -lR` and `du`."""
    for path, number in walk(tree):
        check_size(path, number)
        yield


def looked_up(tree: Path) -> Iterator[None]:
    """Like `make` and mdtest, which know the names without a listing."""
    for number, name in enumerate(NAMES):
        check_size(f"{tree}/{name}", number)
        yield


def read(tree: Path) -> Iterator[None]:
    for path, number in walk(tree):
        with open(path, "rb", buffering=0) as file:
            if file.read() != contents(number):
                raise Failed(f"{path} has wrong contents")
        yield


def chmod(tree: Path) -> Iterator[None]:
    for path, _ in walk(tree):
        os.chmod(path, 0o600)
        yield


def changed(tree: Path) -> Iterator[None]:
    for path, _ in walk(tree):
        with open(path, "ab", buffering=0) as file:
            file.write(ADDED)
        yield


def moved(tree: Path) -> Iterator[None]:
    (tree / "moved").mkdir()
    for number, name in enumerate(NAMES):
        os.rename(f"{tree}/{name}", f"{tree}/moved/{number}")
        yield


def removed(tree: Path) -> Iterator[None]:
    """Like `rm -r`."""
    for folder in os.listdir(tree):
        for name in os.listdir(tree / folder):
            os.unlink(f"{tree}/{folder}/{name}")
            yield
        os.rmdir(tree / folder)
    os.rmdir(tree)


@dataclass
class Trees(Forked):
    """The use begins after `idle_s`. With `own`, each node returns to the tree that it has made."""

    use: Callable[[Path], Iterator[None]]
    idle_s: float = 0.0
    own: bool = False
    unit = "files/s"

    def work(self, node: Node) -> None:
        self._make(node.folder / str(node.rank))
        sync(node.folder)
        node.team.barrier.wait()
        time.sleep(self.idle_s)
        maker = node.rank if self.own else (node.rank + 1) % node.team.size
        node.begin()
        before = time.monotonic()
        for _ in self.use(node.folder / str(maker)):
            node.count(before, units=1)
            before = time.monotonic()
        sync(node.folder)

    def is_right(self, folder: Path, counts: list[int]) -> bool:
        if set(counts) != {FILES}:
            return False
        if self.use is removed:
            return not os.listdir(folder)
        wanted = self._numbers_by_path(folder, len(counts))
        found = {f"{parent}/{name}" for parent, _, names in os.walk(folder) for name in names}
        if found != wanted.keys():
            return False
        if self.use is chmod and any(os.stat(path).st_mode & 0o77 for path in found):
            return False
        added = ADDED if self.use is changed else b""
        chosen = sample(sorted(wanted.items()))
        return all(Path(path).read_bytes() == contents(number) + added for path, number in chosen)

    def _make(self, tree: Path) -> None:
        for number, name in enumerate(NAMES):
            if number % FILES_IN_FOLDER == 0:
                (tree / name).parent.mkdir(parents=True)
            (tree / name).write_bytes(contents(number))

    def _numbers_by_path(self, folder: Path, nodes: int) -> dict[str, int]:
        names = [f"moved/{number}" for number in range(FILES)] if self.use is moved else NAMES
        ranks = range(nodes)
        return {f"{folder}/{rank}/{name}": n for rank in ranks for n, name in enumerate(names)}
