"""Reads of data that the kernel has cached, by a program that has opened the file for writing."""

import mmap
import os
import random
import sqlite3
from contextlib import closing
from pathlib import Path

from workloads.lines import LINES
from workloads.place import Place, Results, Sizes

PAGE, PAGES, ROWS = 4096, 4096, 20_000
TIMES = 50  # as many operations as `Sizes.blocks`, since these take microseconds


def cached(place: Place, sizes: Sizes) -> Results:
    """Each line is run twice, and the first run fills the cache."""
    file, database = place.here / "file", place.here / "database"
    file.write_bytes(os.urandom(PAGES * PAGE))
    with closing(sqlite3.connect(database)) as filling, filling:
        filling.execute("create table rows (id integer primary key, data)")
        filling.executemany("insert into rows values (?, randomblob(500))", zip(range(ROWS)))
    work = (
        (preads, file, sizes.blocks * TIMES),
        (selects, database, sizes.blocks * 2),
        (mappings, file, sizes.turns),
    )
    results = {}
    for what, (read, path, count) in zip(LINES["cached"], work, strict=True):
        read(path, count)
        results[what] = count / place.timed(what, lambda: read(path, count), count)  # noqa: B023
    return results


def preads(path: Path, count: int) -> None:
    chance = random.Random(0)
    with open(path, "r+b", buffering=0) as file:
        for _ in range(count):
            os.pread(file.fileno(), PAGE, chance.randrange(PAGES) * PAGE)


def selects(path: Path, count: int) -> None:
    chance = random.Random(0)
    with closing(sqlite3.connect(path)) as database:
        for _ in range(count):
            database.execute("select * from rows where id = ?", [chance.randrange(ROWS)]).fetchall()


def mappings(path: Path, count: int) -> None:
    """Map the file anew each time, and read a byte of each page."""
    for _ in range(count):
        with open(path, "r+b") as file, mmap.mmap(file.fileno(), 0) as mapping:
            mapping[::PAGE]
