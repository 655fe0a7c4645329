"""What `ageing.py` measures, and how it judges a series of measurements.

A quantity's name is `GROUP: WHAT`. A group has one unit, and one panel in the chart. Rows and the
gateways' records have a quantity for each kind, so that a slow leak is not lost in a large sum.
"""

import math
import os
import re
import statistics
from collections import Counter
from collections.abc import Callable, Iterator
from contextlib import suppress
from dataclasses import dataclass
from pathlib import Path

from ageing_cluster import KIB, MIB, Cluster, total
from directory import resident_mib

from dfs.gateway.web.jobs import job_records
from master.backup.format import Reader
from master.state.chunks import space_samples
from master.tables import SETTINGS

Sample = dict[str, float]  # the quantities, `DAY`, and `IS_WORKING`
DAY, IS_WORKING = "day", "is_working"

DISKS, FILES, ROWS, RECORDS = "disks, MiB", "files", "rows", "gateways' records"
HEAPS, DESCRIPTORS, THREADS = "heaps, MiB", "descriptors", "threads"
LOGS, RAFT = "logs, KiB a day", "Raft log"
GROUPS = DISKS, FILES, ROWS, RECORDS, HEAPS, DESCRIPTORS, THREADS, LOGS, RAFT
# A change below this is noise, however small the quantity is.
NOISE = {DISKS: 0.1, DESCRIPTORS: 2, THREADS: 2, LOGS: 1}
# These count things that come by chance, like the index's segments. Such a count varies by its
# square root. Twice that is noise, which exceeds a tenth for counts below 400.
COUNTS = FILES, ROWS, RECORDS
# The index is up to three times as large until its next purge, which comes in real time. So a mean
# follows the machine's load. A leak would raise the lowest value as well, and that one is judged.
SAWTEETH = (f"{DISKS}: search index",)
GROWTH_MAX = 0.1
MEAN_DAYS = 28  # covers what happens weekly, and the scrub
SETTLED_DAYS = 90
ROLES = "master", "chunkserver", "mount", "s3", "web", "search"

# These must only stay within their bounds, and are left out of the sums. The first two are kept by
# number, for longer than four weeks of this work.
BOUNDS: dict[str, float] = {
    f"{ROWS}: space sample": space_samples.SAMPLES_MAX,
    f"{RECORDS}: jobs": job_records.KEPT + 2,  # with a new one, and their folder
    f"{ROWS}: deletions": 50,  # a queue, which a dump finds empty, or with a day's replicas in it
}
# After all has expired, these may be so far above their start.
LEFT_MAX: dict[str, float] = {
    f"{DISKS}: chunkservers": 0.5,
    f"{DISKS}: masters' state": 3 * 5,  # each keeps up to 4 MiB of free pages
    f"{DISKS}: search index": 0.5,
    f"{FILES}: chunkservers": 10,
    f"{FILES}: chunkservers' directories": 3,
    f"{ROWS}: chunks": 0,
    f"{ROWS}: deletions": 0,
    f"{ROWS}: lost n": 0,
    f"{ROWS}: inodes": job_records.KEPT + 50,  # the last jobs, and the gateways' other records
    # Idle gateways rewrite their samples and turns. Snapshots and the feed keep a week of that.
    f"{ROWS}: all": 2500,
}

_KIND_OF_SETTING = re.compile(rb"space sample|reserved|evicted|epoch|[a-z]+( [a-z])?|")


class Meter:
    def __init__(self, cluster: Cluster) -> None:
        self._cluster = cluster
        self._logged = Counter[str]()
        self._day = 0

    def sample(self, day: int, dump: Path, *, is_working: bool) -> Sample:
        groups = {
            DISKS: self._disks(),
            FILES: self._files(),
            ROWS: _with_sum(ROWS, _rows(dump)),
            RECORDS: _with_sum(RECORDS, self._records()),
            HEAPS: self._by_role(resident_mib),
            DESCRIPTORS: self._by_role(lambda pid: len(os.listdir(f"/proc/{pid}/fd"))),
            THREADS: self._by_role(lambda pid: len(os.listdir(f"/proc/{pid}/task"))),
            LOGS: self._logs(day),
            RAFT: {"entries": total(self._cluster.leader_metrics(), "dfs_raft_log_entries")},
        }
        return {DAY: day, IS_WORKING: is_working} | {
            f"{group}: {what}": round(value, 3)
            for group, found in groups.items()
            for what, value in found.items()
        }

    def _disks(self) -> dict[str, float]:
        patterns = {
            "chunkservers": "chunkserver-*/**",
            "masters' state": "master-*/state.mdb*",
            "masters' dumps": "master-*/snapshots/*.dump",
            "search index": "search-1/*",
        }
        root = self._cluster.root
        return {what: sum(map(_used_bytes, root.glob(p))) / MIB for what, p in patterns.items()}

    def _files(self) -> dict[str, float]:
        def count(pattern: str) -> int:
            return len(list(self._cluster.root.glob(pattern)))

        directories = count("chunkserver-*/**/")
        return {
            "chunkservers": count("chunkserver-*/**") - directories,
            "chunkservers' directories": directories,
            "masters": count("master-*/**"),
            "search index": count("search-1/*"),
        }

    def _records(self) -> dict[str, float]:
        kinds = (self._cluster.mount / ".dfs-s3").iterdir()
        return {
            kind.name: sum(len(folders) + len(files) for _, folders, files in kind.walk())
            for kind in kinds
        }

    def _by_role(self, measure: Callable[[int], float]) -> dict[str, float]:
        of_role = self._cluster.of_role
        return {r: statistics.fmean(measure(one["pid"]) for one in of_role(r)) for r in ROLES}

    def _logs(self, day: int) -> dict[str, float]:
        """Logs are rotated, by the journal or by `dfs local`. So only their rate must level off."""
        logs = self._cluster.root / "logs"
        logged = Counter({r: sum(f.stat().st_size for f in logs.glob(f"{r}-*")) for r in ROLES})
        new, days = logged - self._logged, max(1, day - self._day)
        self._logged, self._day = logged, day
        return {role: new[role] / KIB / days for role in ROLES}


def _used_bytes(path: Path) -> int:
    with suppress(FileNotFoundError):
        return path.stat().st_blocks * 512
    return 0


def _rows(dump: Path) -> dict[str, float]:
    """By table, and those of `settings` by the prefix of their keys."""
    found = Counter[str]()
    with open(dump, "rb") as file:
        for table, pairs in Reader(file.read, str(dump)).batches():
            found.update(_kind(key) if table == SETTINGS else table for key, _ in pairs)
    return dict(found)


def _with_sum(group: str, counts: dict[str, float]) -> dict[str, float]:
    return {
        "all": sum(n for kind, n in counts.items() if f"{group}: {kind}" not in BOUNDS),
        **counts,
    }


def _kind(key: bytes) -> str:
    match = _KIND_OF_SETTING.match(key)
    assert match is not None
    return match[0].decode()


@dataclass(frozen=True)
class Verdict:
    """`level` is the mean up to the half of the run, and `highest` the highest mean after it."""

    name: str
    is_settled: bool  # whether the first half was long enough for all to reach its level
    start: float
    level: float
    highest: float
    end: float

    def problems(self) -> Iterator[str]:
        group = self.name.partition(":")[0]
        noise = 2 * math.sqrt(max(1, self.level)) if group in COUNTS else NOISE.get(group, 0)
        allowed = BOUNDS.get(self.name, self.level + max(GROWTH_MAX * self.level, noise))
        if self.is_settled and self.highest > allowed:
            yield f"{self.name} grows from {self.level:.1f} to {self.highest:.1f}"
        if self.name in LEFT_MAX and self.end > self.start + LEFT_MAX[self.name]:
            yield f"{self.name} began at {self.start:.1f}, and ends at {self.end:.1f}"


def last_working_day(series: list[Sample]) -> float:
    return max(one[DAY] for one in series if one[IS_WORKING])


def verdicts(series: list[Sample]) -> list[Verdict]:
    working = [one for one in series if one[IS_WORKING]]
    half = last_working_day(series) / 2
    days = [one[DAY] for one in working if one[DAY] >= half]

    def mean(name: str, day: float) -> float:
        window = (one for one in working if day - MEAN_DAYS < one[DAY] <= day)
        values = [one.get(name, 0) for one in window]
        return min(values) if name in SAWTEETH else statistics.fmean(values)

    def verdict(name: str) -> Verdict:
        means = [mean(name, day) for day in days]
        return Verdict(
            name,
            is_settled=half >= SETTLED_DAYS,
            start=series[0].get(name, 0),
            level=means[0],
            highest=max(means),
            end=series[-1].get(name, 0),
        )

    return list(map(verdict, sorted({name for one in series for name in one} - {DAY, IS_WORKING})))
