"""File system workloads, one operation at a time, for `dfs bench` and scripts/bench.

Each function works until its `turns` end. A turn is one operation, so the caller decides whether
the work ends after a number of them or after some seconds. What is to be durable is synced before
the function returns.
"""

import os
import random
import sqlite3
from collections.abc import Iterable, Iterator
from contextlib import closing
from pathlib import Path

SMALL_BYTES = 4096
FILES_IN_A_DIRECTORY = 100
Turns = Iterable[int]  # 0, 1, 2 and so on


def write_blocks(path: Path, turns: Turns, block_bytes: int) -> None:
    """Write a new file from its beginning, and sync it."""
    block = os.urandom(block_bytes)
    with open(path, "wb", buffering=0) as file:
        for _ in turns:
            file.write(block)
        os.fsync(file.fileno())


def read_blocks(path: Path, turns: Turns, block_bytes: int) -> None:
    """Read a file from its beginning, at most to its end."""
    with open(path, "rb", buffering=0) as file:
        for _ in turns:
            if not file.read(block_bytes):
                break


def read_at_random(path: Path, turns: Turns) -> None:
    """Read small blocks anywhere in a file: the same ones each time."""
    with open(path, "rb", buffering=0) as file:
        for place in _places(file.fileno(), turns):
            os.pread(file.fileno(), SMALL_BYTES, place)


def overwrite_at_random(path: Path, turns: Turns) -> None:
    """Overwrite small blocks anywhere in a file, and sync it."""
    data = os.urandom(SMALL_BYTES)
    with open(path, "r+b", buffering=0) as file:
        for place in _places(file.fileno(), turns):
            os.pwrite(file.fileno(), data, place)
        os.fsync(file.fileno())


def _places(descriptor: int, turns: Turns) -> Iterator[int]:
    """Yield the offset of a small block in an open file for each turn."""
    blocks = os.fstat(descriptor).st_size // SMALL_BYTES
    randomness = random.Random(blocks)
    for _ in turns:
        yield randomness.randrange(blocks) * SMALL_BYTES


def synced_writes(path: Path, turns: Turns) -> None:
    """Append small blocks to a new file, and sync it after each."""
    data = os.urandom(SMALL_BYTES)
    with open(path, "wb", buffering=0) as file:
        for _ in turns:
            file.write(data)
            os.fsync(file.fileno())


def transactions(path: Path, turns: Turns) -> None:
    """Insert rows into a new database, a transaction for each, as safe as sqlite is by default."""
    with closing(sqlite3.connect(path)) as database:
        database.execute("create table numbers (number integer)")
        for number in turns:
            with database:
                database.execute("insert into numbers values (?)", (number,))


def create_files(directory: Path, turns: Turns) -> None:
    """Write small files into new directories of a hundred each."""
    data = os.urandom(SMALL_BYTES)
    for number in turns:
        path = small_file(directory, number)
        if number % FILES_IN_A_DIRECTORY == 0:
            path.parent.mkdir(parents=True)
        path.write_bytes(data)


def list_files(directory: Path, turns: Turns) -> None:
    """Ask for the attributes of what `create_files` made, as `ls -l` does."""
    for _, entry in zip(turns, _files(directory), strict=False):
        entry.stat()


def read_files(directory: Path, turns: Turns) -> None:
    """Read what `create_files` made."""
    for _, entry in zip(turns, _files(directory), strict=False):
        Path(entry.path).read_bytes()


def remove_files(directory: Path, turns: Turns) -> None:
    """Remove what `create_files` made, but for the directories."""
    for _, entry in zip(turns, _files(directory), strict=False):
        os.unlink(entry.path)


def _files(directory: Path) -> Iterator[os.DirEntry[str]]:
    """Yield the entries of the directories in this one, in the order of the file system.

    Turns come first in `zip`. They count one as taken when they are asked for the next.
    """
    for below in list(os.scandir(directory)):
        yield from list(os.scandir(below.path))


def small_file(directory: Path, number: int) -> Path:
    """Return the path of one of the files that `create_files` makes."""
    return directory / str(number // FILES_IN_A_DIRECTORY) / str(number)
