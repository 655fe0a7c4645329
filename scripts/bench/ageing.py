#!/usr/bin/env python3
"""Ages a cluster by half a year of steady work, and checks that all that it keeps levels off.

    ageing.py run SERIES [--days 180] [--stride 1] [--work DIR]
    ageing.py judge SERIES
    ageing.py chart SERIES > docs/operate/growth.svg

The cluster has real processes: three masters, three chunkservers, a mount, both gateways and
search, with the audit trail on. Each day has a shift of work, and one in a week has two. Files and
the oldest snapshot are compared with a model. At the end all is removed, and left to expire.
SERIES gets a line of JSON for each day, with all quantities.

The exit status is 1 if a file is wrong, if a quantity's mean over four weeks grows by more than a
tenth in the second half of the work, or if disks and rows do not return to near their start.
A run of under 180 days is not judged for growth.

Time passes in steps of the wall clock (`ageing_clock.py`), and that distorts:

- What is made every hour, like dumps and samples of the used space, is made once a shift.
- Waits in real time take a larger part of a day, so dead data leaves the disks later.
- Caches are smaller than their defaults (`ageing_cluster.SETTINGS`), and the trail is kept for 30
  days. So these reach their limits within the first half of the run.
"""

import argparse
import json
import shutil
import signal
import sys
import tempfile
import time
from collections.abc import Iterator
from itertools import count
from pathlib import Path

from ageing_chart import chart
from ageing_cluster import DAY_S, HOUR_S, Cluster, Failed
from ageing_quantities import DAY, Meter, Sample, verdicts
from ageing_work import KINDS, Model
from table import markdown

AUDIT_DAYS = 30
HIDDEN = "/.dfs-s3"  # the gateways' records and unfinished uploads
TWO_SHIFTS_EVERY, CHECK_EVERY = 7, 30  # days of work
# The steps after the removal, in days. First the trash and the trail expire. Comments and shares
# go when no snapshot is older than that. Snapshots and the feed then have those for another week.
EXPIRY_STEPS = (5,) * 7 + (1,) * 24


class Life:
    """The days of one cluster. Only one day in each `stride` has work."""

    def __init__(self, cluster: Cluster, stride: int) -> None:
        self._cluster, self._stride = cluster, stride
        self._meter = Meter(cluster)
        self._model: Model = {}
        self._past: dict[str, Model] = {}  # by snapshot, the oldest first
        self._day = 0

    def samples(self, days: int) -> Iterator[Sample]:
        cluster = self._cluster
        cluster.dfs("audit", "on", "--reads", "--keep", str(AUDIT_DAYS))
        cluster.dfs("meta", "dump", str(cluster.work / "first.dump"))
        yield self._meter.sample(0, cluster.work / "first.dump", is_working=True)
        works = [kind(cluster, self._model) for kind in KINDS]
        shifts = count()
        for number in range(days // self._stride):
            hours = [HOUR_S] if number % TWO_SHIFTS_EVERY == 0 else []
            for pause_s in (*hours, self._stride * DAY_S - sum(hours)):
                shift = next(shifts)
                for work in works:
                    work.shift(shift)
                self._step(pause_s)
            yield self._end_day(self._stride, is_working=True)
            if number % CHECK_EVERY == 0:
                self._check()
        self._check()
        cluster.dfs("fsck", "--deep")
        for work in works:
            work.remove_all()
        for step_days in EXPIRY_STEPS:
            self._step(step_days * DAY_S)
            yield self._end_day(step_days, is_working=False)
        self._check()
        cluster.dfs("fsck")

    def _step(self, seconds: int) -> None:
        self._past |= {name: dict(self._model) for name in self._cluster.step(seconds)}
        kept = self._cluster.snapshots()
        self._past = {name: model for name, model in self._past.items() if name in kept}

    def _end_day(self, days: int, *, is_working: bool) -> Sample:
        self._day += days
        self._cluster.settle()
        return self._meter.sample(self._day, self._cluster.fresh_dump(), is_working=is_working)

    def _check(self) -> None:
        """Compare the present and the oldest snapshot. That one may be about to expire."""
        self._compare("/", self._model)
        for name, model in self._past.items():
            try:
                return self._compare(f"/.snapshots/{name}/", model)
            except Failed:
                if name in self._cluster.snapshots():
                    raise
        raise Failed(f"on day {self._day}, no snapshot is left")

    def _compare(self, top: str, model: Model) -> None:
        """A new client reads the files, so no cache answers."""
        copy = self._cluster.work / "copy"
        self._cluster.dfs("get", "-r", top, str(copy))
        paths = (path for path in copy.rglob("*") if path.is_file() and HIDDEN not in str(path))
        found = {str(path.relative_to(copy)): path.read_bytes() for path in paths}
        shutil.rmtree(copy)
        if wrong := sorted(name for name in found | model if found.get(name) != model.get(name)):
            raise Failed(f"on day {self._day}, {top} differs from the model in {wrong}")


def run(chosen: argparse.Namespace) -> None:
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # and take all down
    work = Path(tempfile.mkdtemp(prefix="dfs-ageing-", dir=chosen.work)).resolve()
    cluster, began = Cluster(work), time.monotonic()
    try:
        with open(chosen.series, "w", buffering=1) as file, cluster.running(chosen.base_port):
            for sample in Life(cluster, chosen.stride).samples(chosen.days):
                print(json.dumps(sample), file=file)
                print(f"day {sample[DAY]} after {time.monotonic() - began:.0f} s", file=sys.stderr)
    except Failed as failure:
        sys.exit(f"{failure}\nThe cluster's files and logs stay in {work}")
    if not chosen.keep:
        shutil.rmtree(work)


def judge(series: list[Sample]) -> list[str]:
    """Print the table, and return the problems."""
    found = verdicts(series)
    head = ["", "at the start", "at half time", "highest after that", "after the expiry"]
    rows = [
        [one.name, *(f"{value:,.1f}" for value in (one.start, one.level, one.highest, one.end))]
        for one in found
    ]
    print(markdown([head, ["---", *("---:" for _ in head[1:])], *rows]))
    return [problem for one in found for problem in one.problems()]


def positive(text: str) -> int:
    if int(text) < 1:
        raise argparse.ArgumentTypeError("must be 1 or more")
    return int(text)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("action", choices=("run", "judge", "chart"))
    parser.add_argument("series", type=Path, metavar="SERIES")
    parser.add_argument("--days", type=positive, default=180, help="of work")
    parser.add_argument("--stride", type=positive, default=1, help="work on one in so many days")
    parser.add_argument("--work", type=Path, help="where the cluster keeps its data; best a tmpfs")
    parser.add_argument("--base-port", type=int, help="as for `dfs local up`")
    parser.add_argument("--keep", action="store_true", help="keep the cluster's files and logs")
    chosen = parser.parse_args()
    if chosen.days < chosen.stride:
        parser.error("--days must be at least --stride")
    try:
        if chosen.action == "run":
            run(chosen)
        series = [json.loads(line) for line in chosen.series.read_text().splitlines()]
    except (OSError, ValueError) as error:
        parser.error(str(error))
    if not series:
        parser.error(f"{chosen.series} is empty: fill it with `ageing.py run`")
    if chosen.action == "chart":
        print(chart(series))
    elif problems := judge(series):
        sys.exit("\n".join(problems))


if __name__ == "__main__":
    main()
