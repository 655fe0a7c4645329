#!/usr/bin/env python3
"""`dfs mirror` beside rsync, over one slow link. It needs root, for network namespaces.

    mirror.py [--files N [N]] [--mib N] [--parts NAME ...] [--servers 3] [--mbit 20] [--rtt-ms 100]
              [--loss 0.01] [--work DIR]

The source has N small files and a large one. With two numbers it grows from the first to the
second, and the cost of a round is measured at both. Bytes are all that the sending host puts on the
link until the mirror shows the change. rsync copies the same tree from the source's mount to a
local directory at the other site; its time is that of one call. Bulk data has a link without loss.
Exit code 1 if a figure misses its target.
"""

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
from functools import partial
from itertools import pairwise
from pathlib import Path
from random import Random
from typing import NamedTuple

from hosts import address
from table import markdown, shown
from two_sites import Site, two_sites
from workloads.place import Refused, timed

MIB, PATIENCE_S, WRITE_S = 1 << 20, 3600.0, 8.0
ROUNDS, CHANGED, PACE_S = 7, 200, 5.0  # files that a measured round changes; its pause before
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


def until_latest(mirror: Site, text: str) -> None:
    until(lambda: (mirror.mount / "latest").read_text() == text)


def arrival_s(source: Site, mirror: Site) -> float:
    """Write a small file, and return when the mirror has it, and so all earlier changes."""
    text = os.urandom(8).hex()
    (source.mount / "latest").write_text(text)
    return timed(partial(until_latest, mirror, text))


def path_of(top: Path, number: int) -> Path:
    return top / "tree" / str(number // 1000) / str(number)


def fill(top: Path, numbers: range) -> None:
    for number in numbers:
        if not number % 1000:
            path_of(top, number).parent.mkdir(parents=True)
        path_of(top, number).write_bytes(b"file %d\n" % number)


def write_large(path: Path, mib: int) -> None:
    """All but the MiB in the middle compresses, so that the first copy is short."""
    chance = Random(1)
    with open(path, "wb") as file:
        for number in range(mib):
            random_bytes = MIB if number == mib // 2 else 1 << 10
            file.write(chance.randbytes(random_bytes) * (MIB // random_bytes))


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


COSTS = "time, s", "processor time of both sites, s", "KiB"


def cost_of_a_round(a: Site, b: Site, files: int) -> tuple[float, ...]:
    """Return the medians of `COSTS`, for changes of files all over the tree."""
    chance, rounds = Random(files), list[tuple[float, ...]]()
    for _ in range(ROUNDS):
        b.dfs("mirror", "pause")
        time.sleep(PACE_S)  # the last request for a mark has ended, too
        for number in chance.sample(range(files), CHANGED):
            path_of(a.mount, number).write_bytes(b"changed")
        (a.mount / "latest").write_text(text := os.urandom(8).hex())
        b.dfs("mirror", "resume")
        before = a.processor_s() + b.processor_s(), a.sent_bytes()
        took_s = timed(partial(until_latest, b, text))
        spent_s = a.processor_s() + b.processor_s() - before[0]
        rounds.append((took_s, spent_s, (a.sent_bytes() - before[1]) / 1024))
    return tuple(map(statistics.median, zip(*rounds, strict=True)))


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
    for order in ("pause", "resume", "resume", "pause") * 5:
        b.dfs("mirror", order)
        with committing(a.mount / "database") as times:
            time.sleep(WRITE_S)
            rates[order].append(len(times))
            lags += [b.status()["lag_s"]] if order == "resume" else []
    b.dfs("mirror", "resume")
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


PARTS = {"changes": changes, "writers": writers, "roles": roles}


def measure(work: Path, chosen: argparse.Namespace) -> Iterator[Figure]:
    (first := work / "lossy").mkdir()
    servers = f"--masters={chosen.servers}", f"--chunkservers={chosen.servers}"
    with two_sites(first, chosen.rtt_ms, chosen.mbit, chosen.loss, *servers) as (a, b):
        serve_rsync(b, first)
        write_large(a.mount / "large", chosen.mib)
        costs = list[tuple[float, ...]]()
        for start, files in pairwise((0, *chosen.files)):
            fill(a.mount, range(start, files))
            b.dfs("mirror", "resume" if start else "follow")
            yield Figure(f"the copy of {files - start:,} files, s", arrival_s(a, b), rsync(a)[0])
            costs.append(cost_of_a_round(a, b, files))
            for what, cost in zip(COSTS, costs[-1], strict=True):
                yield Figure(f"{CHANGED} of {files:,} files change: {what}", cost)
            b.dfs("mirror", "pause")
        b.dfs("mirror", "resume")
        for what, few, many in zip(COSTS, costs[0], costs[-1], strict=True):
            yield from [Figure(f"… {what}, many / few", many / few, most=1.25)] * (len(costs) > 1)
        for name in PARTS:
            yield from PARTS[name](a, b) if name in chosen.parts else ()
    if "bulk" in chosen.parts:
        (second := work / "clean").mkdir()
        yield bulk(second, chosen)


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parts = [*PARTS, "bulk"]
    parser.add_argument("--files", type=int, nargs="+", default=[10_000])
    parser.add_argument("--parts", nargs="*", choices=parts, default=parts)
    parser.add_argument("--servers", type=int, default=3, help="masters and chunkservers of a site")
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
