"""The table: a row for each figure, how ours compares with the others', and what it should be.

Systems are compared run by run, since a run measures them right after each other: what slows the
machine down for longer changes both figures, and hardly their ratio.
"""

import statistics
from collections.abc import Mapping, Sequence
from dataclasses import asdict, dataclass
from itertools import product
from typing import Any

from workloads.lines import AGES, BLOCKS, CHANGES, STATES, change_line
from workloads.place import Results

Runs = dict[str, list[Results]]  # by system; all have as many runs
Targets = Mapping[str, tuple[float, float]]  # by line
MOOSEFS, GLUSTERFS = "moosefs", "glusterfs"
SLOWER = 0.95  # a line is marked when ours is less than this many times as fast
# How many times as fast as MooseFS: what it must be, and what we aim at.
TARGETS = {
    "create small files, /s": (1.5, 3),
    "untar, s": (1.1, 2),
    "cp -a, s": (1.2, 2),
    "git add, s": (1, 1.5),
    "stat small files with a cold client, /s": (1.5, 3),
    "read small files with a cold client, /s": (1.5, 3),
    "create in a large directory, /s": (1, 1.5),
    "list a large directory, /s": (1.5, 3),
    "mkdir, p50 µs": (1, 2),
    "create, p50 µs": (1, 2),
    "rename, p50 µs": (1, 2),
    "unlink, p50 µs": (1, 2),
    "missing name, p50 µs": (0.8, 1.2),
    "rm -rf, s": (1, 1.5),
    "rm -rf right after cp -a, s": (1, 1.5),
    "rsync with nothing to do, s": (0.8, 1.2),
    "git status, s": (0.8, 1.2),
    "open, append, close, /s": (1, 2),
    "random 4 KiB overwrites, /s": (1, 1.5),
    "random 4 KiB reads, /s": (1.1, 1.5),
    "write by 1 MiB, MB/s": (0.9, 1.3),
    "write by 128 KiB, MB/s": (0.9, 1.3),
    "write by 4 KiB, MB/s": (1.5, 2.5),
    **{f"read by {size}, all caches dropped, MB/s": (1.2, 2) for size in BLOCKS},
    **{f"read by {size}, the client's dropped, MB/s": (0.9, 2) for size in BLOCKS},
    "four writers, MB/s": (1.5, 2),
    "four readers, the client's dropped, MB/s": (0.8, 2),
    "four readers, MB/s": (0.8, 2),
    "two mounts creating, a directory each, /s": (1.2, 2),
    "untar Python's library, s": (1.2, 2),
    "packed stream, MiB/s": (0.8, 1.1),
    "packed streams by four, MiB/s": (0.8, 1.1),
    "packed random reads, /s": (0.65, 1),
    "packed random reads by eight, /s": (0.65, 1),
    "fresh streams by four, MiB/s": (0.95, 1.2),
    "fresh random reads, /s": (1.1, 1.5),
    "fresh random reads by eight, /s": (1, 1.4),
    **{f"{state} photos in order, /s": (1, 2) for state in AGES},
    **{f"{state} photos shuffled, /s": (0.8, 1.2) for state in AGES},
    **{f"{state} grep -r, files/s": (1.1, 2) for state in AGES},
}
# The same between hosts with a delay. They were set for a round trip of 0.7 ms.
DELAYED_TARGETS = TARGETS | {
    "untar, s": (4.6, 6),
    **{f"{state} photos in order, /s": (3, 6) for state in AGES},
    "sqlite transactions, /s": (1.2, 2),
    "sqlite transactions in 1 MB, /s": (1.2, 2),
    "4 KiB write + fsync, /s": (1.4, 3),
    "random 4 KiB reads, /s": (0.8, 1),
    "fresh random reads, /s": (0.8, 1),
    "write by 1 MiB, MB/s": (1.2, 1.6),
    "write by 128 KiB, MB/s": (1.2, 1.6),
    **{f"read by {size}, the client's dropped, MB/s": (1.2, 2) for size in BLOCKS},
    "four readers, the client's dropped, MB/s": (1.3, 2),
    "four readers, MB/s": (1.3, 2),
}
GLUSTERFS_TARGETS = {"4 KiB write + fsync, /s": (1, 1)}  # it syncs as dfs does; MooseFS does not
CHANGE_TARGETS = {  # relative to fresh files
    "random overwrites": (0.3, 0.7),
    "synced overwrites": (0.6, 0.8),
    "synced appends to logs": (0.6, 0.8),
}


def targets(other: str, rtt_ms: float) -> Targets:
    """Those against that system, if there are any."""
    known = {MOOSEFS: DELAYED_TARGETS if rtt_ms else TARGETS, GLUSTERFS: GLUSTERFS_TARGETS}
    return known.get(other, {})


@dataclass(frozen=True)
class Ratio:
    """How many times as fast ours is: the median of the runs, the least and the greatest."""

    median: float
    min: float
    max: float

    @property
    def slower(self) -> bool:
        return self.median < SLOWER

    def __str__(self) -> str:
        spread = f" ({shown(self.min)} to {shown(self.max)})" if self.min < self.max else ""
        return shown(self.median) + spread


def table(runs: Runs, rtt_ms: float = 0) -> str:
    """Markdown. The system named first is ours; it is compared with each of the others."""
    ours, *others = runs
    head, wanted = ["workload", *runs], {other: targets(other, rtt_ms) for other in others}
    for other in others:
        judgement = ["must", "aim", "reached"] if wanted[other] else ["more than 5 % slower"]
        head += [f"times as fast as {other}", *judgement]
    rows = [head, ["---", *("---:" for _ in head[1:])]]
    for what in lines(runs[ours]):
        rows.append([what, *(shown(median(what, runs[name])) for name in runs)])
        for other in others:
            ratio = times_as_fast(what, runs[ours], runs[other])
            rows[-1] += [str(ratio or "–"), *judged(what, ratio, wanted[other])]
    return markdown(rows)


def relative_to_fresh(runs: list[Results]) -> dict[tuple[str, str], Ratio]:
    """How fast older files are changed, by state and change, run by run."""
    fresh, *older = STATES
    found = {}
    for state, change in product(older, CHANGES):
        what = change_line(state, change)
        baselines = [{what: run.get(change_line(fresh, change), 0.0)} for run in runs]
        if ratio := times_as_fast(what, runs, baselines):
            found[state, change] = ratio
    return found


def changes_table(runs: Runs) -> str:
    """Markdown; empty without such figures. The peers' columns show only how much runs vary."""
    found = [relative_to_fresh(one) for one in runs.values()]
    head = ["relative to fresh files", *runs, "must", "aim", "reached"]
    rows = []
    for (state, change), ours in found[0].items():
        ratios = (str(one.get((state, change), "–")) for one in found)
        rows.append([change_line(state, change), *ratios, *judged(change, ours, CHANGE_TARGETS)])
    return markdown([head, ["---", *("---:" for _ in head[1:])], *rows]) if rows else ""


def changes_summary(runs: Runs) -> dict[str, dict[str, dict[str, float]]]:
    """The same for programs: by system and line."""
    return {
        name: {change_line(*key): asdict(ratio) for key, ratio in relative_to_fresh(one).items()}
        for name, one in runs.items()
    }


def markdown(rows: list[list[str]]) -> str:
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def summary(runs: Runs) -> dict[str, Any]:
    """The table for programs: the medians by system, and how ours compares with each other one."""
    ours, *others = runs
    medians = {
        name: {what: median(what, runs[name]) for what in lines(runs[name])} for name in runs
    }
    compared: dict[str, dict[str, Any]] = {other: {} for other in others}
    for other in others:
        for what in lines(runs[ours]):
            if ratio := times_as_fast(what, runs[ours], runs[other]):
                compared[other][what] = {**asdict(ratio), "slower": ratio.slower}
    return {**medians, "times as fast as": compared}


def lines(runs: Sequence[Mapping[str, object]]) -> list[str]:
    """All that a system has figures for, in the order of the workloads."""
    return list(dict.fromkeys(what for run in runs for what in run))


def median(what: str, runs: list[Results]) -> float | None:
    values = [run[what] for run in runs if what in run]
    return statistics.median(values) if values else None


def times_as_fast(what: str, ours: list[Results], theirs: list[Results]) -> Ratio | None:
    """Each run of ours against the same run of theirs; None where there is nothing to compare."""
    pairs = [(one.get(what), other.get(what)) for one, other in zip(ours, theirs, strict=True)]
    ratios = [one / other for one, other in pairs if one and other]
    if not what.endswith("/s"):  # the less the better
        ratios = [1 / ratio for ratio in ratios]
    return Ratio(statistics.median(ratios), min(ratios), max(ratios)) if ratios else None


def judged(what: str, ratio: Ratio | None, wanted: Targets) -> list[str]:
    """The columns after a ratio: the target reached, or without any whether ours is slower."""
    if not wanted:
        return ["**slower**" if ratio and ratio.slower else ""]
    if ratio is None or what not in wanted:
        return ["", "", ""]
    must, aim = wanted[what]
    reached = "aim" if ratio.median >= aim else "must" if ratio.median >= must else "**no**"
    return [f"{must:g}", f"{aim:g}", reached]


def shown(value: float | None) -> str:
    """Three digits that matter."""
    if value is None:
        return "–"
    return f"{value:,.0f}" if value >= 100 else f"{value:.3g}"
