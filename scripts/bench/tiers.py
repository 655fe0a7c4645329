#!/usr/bin/env python3
"""Cold reads with one-way and two-way tiers, by replaying public traces through dfs's policy.

    tiers.py [--lhcb CSV] [--dandi SUMMARIES SIZES]

The data is not part of dfs. Check out these repositories from GitHub:

    CSV        hushchyn-mikhail/CERN_Time_Series, by Mikhail Hushchyn: weekly reads of LHCb's data
               sets, in F._TimeSeriesAsFeatures/time_series_reg_910days.csv
    SUMMARIES  dandi/access-summaries, by the DANDI Archive: daily downloads of its data sets
    SIZES      magland/ai_generated_dandiset_summaries, by Jeremy Magland: it quotes their sizes

Each data set is one file, which is created at its first read. LHCb has no sizes, so each has 1 TiB.
A read is a day (LHCb: a week) on which a file is used, weighted by the file's size. The figures are
of a trace's second half. Every decision is made by the code that the leader runs. This script only
stands in for the tables and the clock: each day has its reads, then the returns, then a walk.

Policies are compared at equal mean hot space, by interpolating between fixed idle times. With a
fixed time the hot tier grows with the data, so `auto` runs with a growing size and a constant one.
"""

import argparse
import csv
import re
from bisect import bisect_left
from collections import Counter, defaultdict
from dataclasses import dataclass, field
from datetime import date
from functools import cache
from itertools import takewhile
from pathlib import Path
from typing import NamedTuple

from msgspec.structs import replace

from dfs.admin.formatting import human_bytes, table
from dfs.messages.classes import AUTO_IDLE_S, UNLIMITED, Returns, StorageClass
from master.packs.tiering import learning, returning
from master.packs.tiering.heat import after_use
from master.state.packs.idleness import DAY_S, due_after_s, grain_s
from master.state.packs.tiering_records import Demand, Heat

FREE = Returns(budget_bytes=UNLIMITED, has_guard=False)
VOLUME = 0
IDLE_DAYS_MAX = 256


@dataclass(eq=False)
class Trace:
    name: str
    sizes: list[int]
    reads: list[list[int]]  # the files of each day
    idle_days: tuple[int, ...]  # the settings to report


class Result(NamedTuple):
    cold_share: float
    hot_bytes: float  # the mean
    peak_bytes: int
    hot_share: float
    left_bytes: float  # in a day
    returned_bytes: float


def lhcb(path: Path) -> Trace:
    weeks = 104
    with path.open() as lines:
        rows = list(csv.DictReader(lines))
    reads: list[list[int]] = [[] for _ in range(7 * weeks)]
    for week in range(weeks):
        reads[7 * week] = [file for file, row in enumerate(rows) if float(row[str(week + 1)])]
    return Trace("LHCb", [1 << 40] * len(rows), reads, idle_days=(28, 91))


def dandi(summaries: Path, descriptions: Path) -> Trace:
    sizes, by_day = list[int](), defaultdict[int, list[int]](list)
    for described in sorted(descriptions.glob("dandisets/*/summary_prompt.md")):
        size = re.search(r"'numberOfBytes': ([1-9]\d*)", described.read_text())
        days = summaries / "content/summaries" / described.parent.name / "by_day.tsv"
        if size and days.exists():
            for row in csv.DictReader(days.read_text().splitlines(), delimiter="\t"):
                by_day[date.fromisoformat(row["date"]).toordinal()].append(len(sizes))
            sizes.append(int(size[1]))
    reads = [by_day[day] for day in range(min(by_day), max(by_day) + 1)]
    return Trace("DANDI", sizes, reads, idle_days=(7, 30))


@dataclass
class Tiers:
    """The files of one class, as the masters' tables would have them."""

    one: StorageClass
    sizes: list[int]
    hot: dict[int, float] = field(default_factory=dict)  # access times, the oldest first
    heats: dict[int, Heat] = field(default_factory=dict)
    demands: dict[int, Demand] = field(default_factory=dict)
    totals: Counter[str] = field(default_factory=Counter)  # bytes
    hot_bytes: int = 0
    all_bytes: int = 0

    def __post_init__(self) -> None:
        self._table = learning.usable(None, 0)
        self._grain_s = grain_s(self.one)

    def read(self, files: list[int], now_s: float) -> None:
        cells = Counter[int]()
        for file in files:
            before = self.heats.get(file, Heat())
            self.heats[file] = after_use(before, now_s, self._grain_s) or before
            if not before.count:
                self.all_bytes += self.sizes[file]
                self._enter(file, now_s)
                continue
            cells[learning.cell_of(before, now_s, self._grain_s)] += 1
            self.totals["read"] += self.sizes[file]
            if file in self.hot:
                del self.hot[file]
                self.hot[file] = now_s
                continue
            self.totals["cold"] += self.sizes[file]
            demand = self.demands.get(file, Demand())
            if heat := after_use(demand.heat, now_s, returning.gap_s(self.one)):
                self.demands[file] = Demand(heat, demand.paid_bytes)
        if self.one.hot_bytes:
            self._table = learning.with_uses(self._table, cells)

    def walk(self, now_s: float) -> None:
        latest_s = now_s - due_after_s(self.one)
        idle = list(takewhile(lambda file: self.hot[file] <= latest_s, self.hot))
        for file in self._surplus(idle, now_s) if self.one.hot_bytes else idle:
            del self.hot[file]
            self.hot_bytes -= self.sizes[file]
            self.totals["left"] += self.sizes[file]

    def _surplus(self, movable: list[int], now_s: float) -> list[int]:
        @cache
        def cell_of(heat: Heat) -> int:
            return learning.cell_of(heat, now_s, self._grain_s)

        found = learning.Occupancy()
        for file, heat in self.heats.items():
            found.add(cell_of(heat), self.sizes[file])
        self._table = learning.with_census(self._table, found, now_s, self._grain_s)
        cells = {file: cell_of(Heat(self.hot[file], self.heats[file].count)) for file in movable}
        for file, cell in cells.items():
            found.movable_bytes[cell] += self.sizes[file]
        surplus = learning.Surplus(self._table, found, self.hot_bytes, self.one.hot_bytes)
        return [file for file in sorted(cells) if surplus.take(cells[file], self.sizes[file])]

    def bring_back(self, returns: Returns, now_s: float) -> None:
        round = returning.Round(returns, {VOLUME: len(self.heats) - len(self.hot)}, now_s)
        for file, demand in list(self.demands.items()):
            if returning.has_faded(demand, now_s):
                del self.demands[file]
            else:
                round.add(VOLUME, returning.Candidate(file, self.sizes[file], demand))
        for payment in round.payments(self.all_bytes - self.hot_bytes, spent_bytes=0):
            file, size_bytes, demand = payment.file
            self.demands[file] = Demand(demand.heat, demand.paid_bytes + payment.amount_bytes)
            if payment.is_last:
                del self.demands[file]
                self._enter(file, now_s)
                self.totals["returned"] += size_bytes

    def _enter(self, file: int, now_s: float) -> None:
        self.hot[file] = now_s
        self.hot_bytes += self.sizes[file]


@cache
def replay(trace: Trace, idle_days: int, returns: Returns | None, hot_share: float = 0.0) -> Result:
    """With a `hot_share`, the size of the hot tier is always that share of all data."""
    one = StorageClass(0, "hot", then=1, idle_s=idle_days * DAY_S, returns=returns)
    tiers, half, hot = Tiers(one, trace.sizes), len(trace.reads) // 2, list[int]()
    for day, files in enumerate(trace.reads):
        if day == half:
            tiers.totals.clear()
            hot.clear()
        tiers.read(files, day * DAY_S)
        if returns is not None:
            tiers.bring_back(returns, day * DAY_S + returning.gap_s(one))
            if hot_share:
                size_bytes = max(1, int(hot_share * tiers.all_bytes))
                tiers.one = replace(one, returns=replace(returns, hot_bytes=size_bytes))
        tiers.walk((day + 0.5) * DAY_S)
        hot.append(tiers.hot_bytes)
        tiers.totals["all"] += tiers.all_bytes
    totals = tiers.totals
    return Result(
        cold_share=totals["cold"] / totals["read"],
        hot_bytes=sum(hot) / len(hot),
        peak_bytes=max(hot),
        hot_share=sum(hot) / totals["all"],
        left_bytes=totals["left"] / len(hot),
        returned_bytes=totals["returned"] / len(hot),
    )


def fixed_at(trace: Trace, returns: Returns | None, hot_bytes: float) -> tuple[int, Result]:
    """Return the fixed time that has this mean hot space, and its interpolated result."""
    times = range(IDLE_DAYS_MAX)
    days = bisect_left(times, hot_bytes, 2, key=lambda n: replay(trace, n, returns).hot_bytes)
    below, above = replay(trace, days - 1, returns), replay(trace, days, returns)
    part = (hot_bytes - below.hot_bytes) / (above.hot_bytes - below.hot_bytes or 1)
    return days, Result._make(a + part * (b - a) for a, b in zip(below, above, strict=True))


def line(label: str, result: Result, base: Result) -> list[str]:
    shares = (f"{100 * share:.2f} %" for share in (result.hot_share, result.cold_share))
    sizes = result.peak_bytes, result.left_bytes, result.returned_bytes
    change = "" if result is base else f"{100 * (result.cold_share / base.cold_share - 1):+.1f} %"
    return [label, *shares, change, *(human_bytes(int(size)) for size in sizes)]


def report(trace: Trace, idle_days: int) -> list[str]:
    free = replay(trace, idle_days, FREE)
    days, one_way = fixed_at(trace, None, free.hot_bytes)
    rows = [
        [trace.name, "hot", "cold reads", "change", "hot at most", "out a day", "back a day"],
        line(f"one way, {days} d", one_way, one_way),
        line(f"  no guard or budget, {idle_days} d", free, one_way),
    ]
    for label, returns in (("no guard", Returns(has_guard=False)), ("defaults", Returns())):
        days, result = fixed_at(trace, returns, free.hot_bytes)
        rows.append(line(f"  {label}, {days} d", result, one_way))
    for label, like in (("no guard or budget", FREE), ("defaults", Returns())):
        returns = replace(like, hot_bytes=int(free.hot_bytes))
        for sizing, share in (("constant size", 0.0), ("size grows with the data", free.hot_share)):
            learned = replay(trace, AUTO_IDLE_S // DAY_S, returns, share)
            days, fixed = fixed_at(trace, like, learned.hot_bytes)
            rows.append(line(f"{label}, {days} d", fixed, fixed))
            rows.append(line(f"  auto, {sizing}", learned, fixed))
    return table(rows, right=frozenset(range(1, 7)))


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--lhcb", type=Path, metavar="CSV")
    parser.add_argument("--dandi", type=Path, nargs=2, metavar=("SUMMARIES", "SIZES"))
    given = parser.parse_args()
    traces = [lhcb(given.lhcb)] if given.lhcb else []
    traces += [dandi(*given.dandi)] if given.dandi else []
    if not traces:
        parser.error("name at least one trace")
    for trace in traces:
        print(f"{trace.name}: {len(trace.sizes)} files, {len(trace.reads)} days")
        for idle_days in trace.idle_days:
            print(*report(trace, idle_days), "", sep="\n", flush=True)


if __name__ == "__main__":
    main()
