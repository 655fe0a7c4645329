"""Small changes of one file, each of which a program wants to be sure of."""

import sqlite3
import time
from collections.abc import Iterator
from contextlib import closing
from pathlib import Path

from dfs.cli.workloads import synced_writes, transactions
from workloads.place import Place, Results, Sizes, percentile

LINE = b"x" * 99 + b"\n"
SLOWEST = "4 KiB write + fsync, p99 ms"


def commits(place: Place, sizes: Sizes) -> Results:
    """One process after the other: a database, a log that is opened for each line, a journal."""
    count, laps_s = sizes.commits, list[float]()
    work = {
        "sqlite transactions, /s": lambda: transactions(place.here / "database", range(count)),
        "sqlite in WAL mode, synchronous=NORMAL, /s": lambda: logged(place.here / "wal", count),
        "open, append, close, /s": lambda: appends(place.here / "log", count),
        "4 KiB write + fsync, /s": lambda: synced_writes(
            place.here / "journal", laps(count, laps_s)
        ),
    }
    results = {
        what: count / place.timed(what, do, count)
        for what, do in work.items()
        if place.wants(what) or ("fsync" in what and place.wants(SLOWEST))
    }
    return results | ({SLOWEST: percentile(laps_s, 0.99) * 1e3} if laps_s else {})


def database(place: Place, sizes: Sizes) -> Results:
    """Transactions in a database that is too large for the masters of dfs to keep."""
    path, what = place.here / "database", "sqlite transactions in 1 MB, /s"
    with closing(sqlite3.connect(path)) as filling:
        filling.execute("create table ballast as select randomblob(1000000)")
    took_s = place.timed(what, lambda: transactions(path, range(sizes.commits)), sizes.commits)
    return {what: sizes.commits / took_s}


def logged(path: Path, count: int) -> None:
    """Transactions in WAL mode, which sync only at checkpoints."""
    with closing(sqlite3.connect(path, autocommit=True)) as database:
        database.execute("pragma journal_mode = wal")
        database.execute("pragma synchronous = normal")
        database.execute("create table numbers (number integer)")
        for number in range(count):
            database.execute("insert into numbers values (?)", (number,))


def appends(path: Path, count: int) -> None:
    for _ in range(count):
        with open(path, "ab", buffering=0) as file:
            file.write(LINE)


def laps(count: int, taken_s: list[float]) -> Iterator[int]:
    """As many turns; the seconds that each took are added to the list."""
    for turn in range(count):
        began = time.perf_counter()
        yield turn
        taken_s.append(time.perf_counter() - began)
