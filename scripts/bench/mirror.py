#!/usr/bin/env python3
"""`dfs mirror` beside rsync, over one slow link. It needs root, for network namespaces.

    mirror.py [--files N] [--mib N] [--mbit 20] [--rtt-ms 100] [--loss 0.01] [--work DIR]

The source has N small files and a large one. Bytes are all that the sending host puts on the link
until the mirror shows the change. rsync copies the same tree from the source's mount to a local
directory at the other site; its time is that of one call. Bulk data has a link without loss.
Exit code 1 if a figure misses its target.
"""

from __future__ import annotations

import argparse
import math
import os
import sqlite3
import statistics
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from contextlib import closing, contextmanager, suppress
from pathlib import Path
from random import Random
from typing import NamedTuple

from hosts import address
from table import markdown, shown
from two_sites import Site, two_sites
from workloads.place import Refused, timed

MIB, PATIENCE_S, WRITE_S = 1 << 20, 1800.0, 15.0
RSYNC_PORT = 8730


class Figure(NamedTuple):
    what: str
    ours: float
    rsync: float | None = None
    most: float = math.inf
    least: float = 0


def until(holds: Callable[[], object]) -> None:
    deadline = time.monotonic() + PATIENCE_S
    while time.monotonic() < deadline:
        with suppress(FileNotFoundError):
            if holds():
                return
        time.sleep(0.05)
    raise Refused(f"the mirror has not caught up within {PATIENCE_S:.0f} s")


def arrival_s(source: Site, mirror: Site) -> float:
    """Write a small file, and return when the mirror has it, and so all earlier changes."""
    text = os.urandom(8).hex()
    (source.mount / "latest").write_text(text)
    return timed(lambda: until(lambda: (mirror.mount / "latest").read_text() == text))


def fill(top: Path, files: int, mib: int) -> None:
    for number in range(files):
        folder = top / "tree" / str(number // 1000)
        if not number % 1000:
            folder.mkdir(parents=True)
        (folder / str(number)).write_bytes(b"file %d\n" % number)
    chance = Random(1)
    with open(top / "large", "wb") as file:
        for _ in range(mib):
            file.write(chance.randbytes(1 << 10) * (1 << 10))  # compresses, so the link is quick


def overwrite(path: Path, offset: int, data: bytes) -> None:
    with open(path, "r+b") as file:
        os.pwrite(file.fileno(), data, offset)
        os.fsync(file.fileno())


def serve_rsync(site: Site, work: Path) -> None:
    (work / "copy").mkdir()
    module = f"use chroot = no\nuid = 0\n[copy]\npath = {work}/copy\nread only = no\n"
    (work / "rsyncd.conf").write_text(module)
    options = f"--config={work}/rsyncd.conf", f"--port={RSYNC_PORT}", f"--address={address(2)}"
    site.start("rsyncd", "rsync", "--daemon", "--no-detach", *options)


def rsync(source: Site) -> tuple[float, int]:
    """Return the seconds and bytes of one call."""
    before, target = source.sent_bytes(), f"rsync://{address(2)}:{RSYNC_PORT}/copy"
    took_s = timed(lambda: source.run("rsync", "-az", "--delete", f"{source.mount}/", target))
    return took_s, source.sent_bytes() - before


def changes(a: Site, b: Site) -> Iterator[Figure]:
    arrivals = [arrival_s(a, b) for _ in range(5)]  # one after the other: each waits for the pace
    yield Figure("a small file arrives after, s", statistics.median(arrivals), rsync(a)[0], 10)
    middle = (a.mount / "large").stat().st_size // 2
    for what, change, most in (
        (
            "4 KiB changed send, KiB",
            lambda: overwrite(a.mount / "large", middle, os.urandom(4096)),
            100,
        ),
        ("a renamed tree sends, KiB", lambda: (a.mount / "tree").rename(a.mount / "moved"), 10),
    ):
        before = a.sent_bytes()
        change()
        arrival_s(a, b)
        yield Figure(what, (a.sent_bytes() - before) / 1024, rsync(a)[1] / 1024, most)


@contextmanager
def committing(path: Path) -> Iterator[list[float]]:
    """A database commits all the time. The list gets the time of each commit."""
    times, stop = list[float](), threading.Event()

    def commit() -> None:
        with closing(sqlite3.connect(path, isolation_level=None)) as database:
            database.execute("create table if not exists rows (text)")
            while not stop.is_set():
                database.execute("insert into rows values (randomblob(1000))")
                times.append(time.monotonic())

    thread = threading.Thread(target=commit)
    thread.start()
    try:
        yield times
    finally:
        stop.set()
        thread.join()


def writers(a: Site, b: Site) -> Iterator[Figure]:
    rates, lags = {"pause": list[int](), "resume": list[int]()}, list[float]()
    for _ in range(3):
        for order, found in rates.items():
            b.dfs("mirror", order)
            with committing(a.mount / "database") as times:
                time.sleep(WRITE_S)
                found.append(len(times))
                lags += [b.status()["lag_s"]] if order == "resume" else []
    ratios = (on / off for off, on in zip(*rates.values(), strict=True))
    yield Figure(
        "a database's commits, % of those without", 100 * statistics.median(ratios), least=90
    )
    yield Figure("… and its lag, s", max(lags), most=60)


def roles(a: Site, b: Site) -> Iterator[Figure]:
    arrival_s(a, b)
    took_s = timed(lambda: (a.dfs("mirror", "demote"), b.dfs("mirror", "promote")))
    yield Figure("switching over, s", took_s, most=30)
    arrival_s(b, a)
    yield Figure(
        "a forced promotion, s", timed(lambda: a.dfs("mirror", "promote", "--force")), most=10
    )
    (a.mount / "new").write_bytes(changed := os.urandom(2 * MIB))
    stored = (a.mount / "large").stat().st_size
    before = a.sent_bytes()
    b.dfs("mirror", "follow", "--set-aside")
    arrival_s(a, b)
    beyond = a.sent_bytes() - before - len(changed)
    yield Figure(
        "failing back sends beyond the changes, % of the data", 100 * beyond / stored, most=1
    )


def bulk(work: Path, chosen: argparse.Namespace) -> Figure:
    with two_sites(work, chosen.rtt_ms, chosen.mbit) as (a, b):
        serve_rsync(b, work)
        b.dfs("mirror", "follow")
        arrival_s(a, b)
        b.dfs("mirror", "pause")
        size_bytes = int(chosen.mbit * 1e6 / 8 * 40)
        (a.mount / "bulk").write_bytes(os.urandom(size_bytes))
        time.sleep(5)  # the pace
        b.dfs("mirror", "resume")
        times_s = timed(lambda: until((b.mount / "bulk").exists)), rsync(a)[0]
    ours, theirs = (100 * 8 * size_bytes / took_s / (chosen.mbit * 1e6) for took_s in times_s)
    return Figure("bulk data fills, % of the link", ours, theirs, least=80)


def measure(work: Path, chosen: argparse.Namespace) -> Iterator[Figure]:
    (first := work / "lossy").mkdir()
    with two_sites(first, chosen.rtt_ms, chosen.mbit, chosen.loss) as (a, b):
        serve_rsync(b, first)
        fill(a.mount, chosen.files, chosen.mib)
        b.dfs("mirror", "follow")
        yield Figure("the first copy, s", arrival_s(a, b), rsync(a)[0])
        for part in (changes, writers, roles):
            yield from part(a, b)
    (second := work / "clean").mkdir()
    yield bulk(second, chosen)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--files", type=int, default=10_000)
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--mbit", type=float, default=20)
    parser.add_argument("--rtt-ms", type=float, default=100)
    parser.add_argument("--loss", type=float, default=0.01)
    parser.add_argument("--work", type=Path)
    chosen = parser.parse_args()
    rows, has_missed = [["", "dfs", "rsync", "target"], ["---", "---:", "---:", "---:"]], False
    with tempfile.TemporaryDirectory(prefix="dfs-mirror-", dir=chosen.work) as work:
        for one in measure(Path(work), chosen):
            is_met = one.least <= one.ours <= one.most
            target = f"≥ {one.least:g}" if one.least else f"≤ {one.most:g}" * (one.most < math.inf)
            ours = shown(one.ours) if is_met else f"**{shown(one.ours)}**"
            rows.append([one.what, ours, shown(one.rsync), target])
            print(" ", *rows[-1][:3], file=sys.stderr, flush=True)
            has_missed |= not is_met
    print(markdown(rows))
    return int(has_missed)


if __name__ == "__main__":
    try:
        sys.exit(main())
    except Refused as refusal:
        sys.exit(f"mirror.py: {refusal}")
