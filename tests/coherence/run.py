"""Programs on many mounts share files and names, and all their calls are checked.

The scenes take turns, in rounds. Exit code 1: a violation; 2: the run could not be made. After a
violation, the round's history and all logs are saved. A stuck program ends the run; then the
mounts' tasks and the kernel's stacks are saved as well.
"""

import argparse
import importlib
import json
import math
import os
import signal
import sys
import tempfile
import traceback
from collections import Counter, defaultdict
from dataclasses import asdict, dataclass, field
from functools import partial
from pathlib import Path

from tests.coherence.checker import violations
from tests.coherence.cluster import MOUNTS_MAX, Cluster, Outcome, Shape, running
from tests.coherence.faults import FAULTS, Faults
from tests.coherence.history import CHANGES, NEVER, History
from tests.coherence.mounts import scrape, why_nobody_cannot_mount
from tests.coherence.programs import Limits, Place
from tests.coherence.scenes import ALL_SCENES, FOR_OLD_MOUNTS, SCENES, play

MIB, GIB = 1 << 20, 1 << 30
ROUND_S = 20.0
SAVED_HISTORIES = 10
VIOLATED, NOT_MADE = 1, 2
BENCH = Path(__file__).resolve().parents[2] / "scripts/bench"


@dataclass
class Tally:
    """Of one round, or of all rounds of a scene."""

    calls: int = 0
    changes: int = 0
    longest_s: float = 0
    violations: Counter[str] = field(default_factory=Counter)

    def add(self, outcome: Outcome) -> Tally:
        returned = [call for call in outcome.history.calls if call.ended != NEVER]
        self.calls += len(returned)
        self.changes += sum(call.act in CHANGES for call in returned)
        self.longest_s = max([self.longest_s, *(call.ended - call.began for call in returned)])
        self.violations.update(found.kind for found in outcome.violations)
        return self

    def line(self, name: str) -> str:
        found = ", ".join(f"{count} {kind}" for kind, count in sorted(self.violations.items()))
        return f"{name:10}{self.calls:10}{self.changes:9}{self.longest_s:9.2f} s  {found or 'none'}"


HEADING = f"{'scene':10}{'calls':>10}{'changes':>9}{'longest':>11}  violations"


class Report:
    def __init__(self) -> None:
        self._scenes: dict[str, Tally] = defaultdict(Tally)
        print(HEADING, flush=True)

    def add(self, name: str, outcome: Outcome) -> None:
        self._scenes[name].add(outcome)
        print(Tally().add(outcome).line(name))
        for found in {found.kind: found for found in reversed(outcome.violations)}.values():
            print(f"    {found}")
        sys.stdout.flush()

    def finish(self) -> int:
        print(f"\nAll rounds:\n{HEADING}")
        for name, tally in self._scenes.items():
            print(tally.line(name))
        return VIOLATED if any(tally.violations for tally in self._scenes.values()) else 0


def parse(arguments: list[str] | None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(prog="scripts/coherence", description=__doc__)
    add = parser.add_argument
    add("--minutes", type=float, default=2, help="for all scenes together, without set-up (2)")
    add("--mounts", type=int, default=4, help=f"2 to {MOUNTS_MAX} (4)")
    add("--only", nargs="+", choices=ALL_SCENES, metavar="SCENE", help=", ".join(ALL_SCENES))
    add("--sqlite", action="store_true", help="only that scene, on one database for all the time")
    add("--faults", nargs="*", choices=FAULTS, metavar="FAULT", help="all, or " + ", ".join(FAULTS))
    add("--csi", action="store_true", help="mounts of the CSI driver, a node for each")
    add("--unprivileged", type=int, default=0, metavar="N", help="N mounts are the user nobody's")
    add("--old", metavar="COMMIT", help="some mounts run its code, in the scenes that suit them")
    add("--old-mounts", type=int, metavar="N", help="so many (half of the mounts)")
    add("--directory", type=Path, help="check the scenes themselves, in this local directory")
    add("--stuck-seconds", type=float, default=60, help="without progress of a program (60)")
    add("--disk-gib", type=float, default=12, help="end the run if the cluster takes more (12)")
    add("--evidence", type=Path, help="where to save it (a new temporary directory)")
    add("--base-port", type=int, help="as for `dfs local up` (free ones)")
    options = parser.parse_args(arguments)
    if not 2 <= options.mounts <= MOUNTS_MAX:
        parser.error(f"--mounts takes a number from 2 to {MOUNTS_MAX}")
    if not 0 < options.minutes < math.inf:
        parser.error("--minutes takes a positive number")
    if not 0 <= options.unprivileged <= options.mounts:
        parser.error("--unprivileged takes a number from 0 to that of --mounts")
    if options.csi and (options.unprivileged or os.geteuid() != 0):
        parser.error("only root has CSI mounts: run --csi as root, without --unprivileged")
    if options.directory and (options.faults is not None or options.csi or options.unprivileged):
        parser.error("--directory has no cluster: leave out --faults, --csi and --unprivileged")
    _settle_old_mounts(parser, options)
    if options.unprivileged and (reason := why_nobody_cannot_mount()):
        parser.error(f"the user nobody must be able to run dfs and to open /dev/fuse: {reason}")
    return options


def _settle_old_mounts(parser: argparse.ArgumentParser, options: argparse.Namespace) -> None:
    if options.old is None:
        if options.old_mounts is not None:
            parser.error("--old-mounts needs --old")
        options.old_mounts = 0
        return
    if options.csi or options.directory:
        parser.error("--old is for plain mounts: leave out --csi and --directory")
    if options.old_mounts is None:
        options.old_mounts = options.mounts // 2
    if not 1 <= options.old_mounts <= options.mounts - options.unprivileged:
        parser.error("--old-mounts takes a number from 1 to that of --mounts less --unprivileged")


def _built(commit: str) -> Path | None:
    """Its tree, ready to run. If there is none, this says why."""
    sys.path.append(str(BENCH))  # its modules find each other as those of a program do
    builds = importlib.import_module("builds")
    try:
        return builds.built(builds.commit_named(commit))
    except builds.Refused as refusal:
        print(refusal, file=sys.stderr)
        return None


def plan(options: argparse.Namespace) -> tuple[list[str], Limits]:
    """The scene of each round, and the limits of a round."""
    seconds = options.minutes * 60
    names = options.only or list(FOR_OLD_MOUNTS if options.old_mounts else SCENES)
    rounds = ["sqlite"] if options.sqlite else names * math.ceil(seconds / len(names) / ROUND_S)
    return rounds, Limits(seconds=seconds / len(rounds), stuck_s=options.stuck_seconds)


def in_directory(options: argparse.Namespace) -> int:
    report, (rounds, limits) = Report(), plan(options)
    for name in rounds:
        with tempfile.TemporaryDirectory(dir=options.directory) as folder:
            places = [Place(mount, Path(folder)) for mount in range(options.mounts)]
            history = History(play(ALL_SCENES[name](places), limits, places.copy))
        report.add(name, Outcome(history, violations(history)))
    return report.finish()


def on_cluster(cluster: Cluster, options: argparse.Namespace) -> int:
    report, (rounds, limits) = Report(), plan(options)
    faults = Faults(cluster, options.faults or FAULTS)
    disturb = None if options.faults is None else partial(faults.disturb, seconds=limits.seconds)
    disk_bytes, failed = 0, 0
    for number, name in enumerate(rounds, 1):
        outcome = cluster.play(ALL_SCENES[name], limits, disturb)
        report.add(name, outcome)
        if outcome.violations:
            failed += 1
            cluster.save_logs()
            if failed <= SAVED_HISTORIES:
                _save(outcome, faults.diary, cluster.evidence / f"round-{number}-{name}")
        disk_bytes = max(disk_bytes, cluster.disk_bytes())
        if outcome.is_stuck or disk_bytes > options.disk_gib * GIB:
            break
    code = report.finish()
    print(f"\n{_paths_used(cluster)}")
    print("faults:", ", ".join(f"{n} {name}" for name, n in sorted(faults.done.items())) or "none")
    print("lost sessions:", sum(mount.lost_sessions() for mount in cluster.mounts))
    print(f"most disk space: {disk_bytes / GIB:.1f} GiB")
    if disk_bytes > options.disk_gib * GIB:
        print("the run ended early, since that is more than --disk-gib")
        return code or NOT_MADE
    return code


def _save(outcome: Outcome, faults: list[str], stem: Path) -> None:
    history = outcome.history
    lines = [*faults, *history.stops, f"losses: {history.losses}", f"deaths: {history.deaths}"]
    lines += outcome.violations
    stem.with_suffix(".txt").write_text("".join(f"{line}\n" for line in lines))
    with stem.with_suffix(".jsonl").open("w") as file:
        for call in sorted(history.calls, key=lambda call: call.began):
            print(json.dumps(asdict(call)), file=file)


def _paths_used(cluster: Cluster) -> str:
    if cluster.shape.csi:  # such mounts have no metrics
        servers = sum((scrape(p["metrics"]) for p in cluster.servers("chunkserver")), Counter())
        lanes = f"{servers['dfs_chunkserver_lane_reads_total']:.0f} at the running chunkservers"
        hit_bytes = sum(mount.cache_hit_bytes() for mount in cluster.mounts if mount.has_cache)
    else:
        mounts = sum((mount.metrics() for mount in cluster.mounts), Counter())
        lanes = f"{mounts['dfs_fuse_lane_reads_total']:.0f}"
        hit_bytes = mounts["dfs_client_disk_cache_hit_bytes_total"]
    return f"reads on lanes: {lanes}\nread from disk caches: {hit_bytes / MIB:.1f} MiB"


def main(arguments: list[str] | None = None) -> int:
    options = parse(arguments)
    if options.directory:
        return in_directory(options)
    old_code = None
    if options.old_mounts:
        if (old_code := _built(options.old)) is None:
            return NOT_MADE
        print(f"the first {options.old_mounts} of {options.mounts} mounts run {old_code.name}")
    has_faults = options.faults is not None
    shape = Shape(
        mounts=options.mounts,
        unprivileged=options.unprivileged,
        csi=options.csi,
        masters=3 if has_faults else 1,
        chunkservers=4 if has_faults else 3,
        base_port=options.base_port,
        old=options.old_mounts,
        old_code=old_code,
    )
    evidence = options.evidence or Path(tempfile.gettempdir(), f"dfs-evidence-{os.getpid()}")
    try:
        with running(shape, evidence) as cluster:
            return on_cluster(cluster, options)
    finally:
        if evidence.exists():
            print(f"the evidence is in {evidence}")


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that it cleans up
    try:
        sys.exit(main())
    except Exception, KeyboardInterrupt:  # noqa: BLE001 -- Python's own exit code would be 1
        traceback.print_exc()
        sys.exit(NOT_MADE)
