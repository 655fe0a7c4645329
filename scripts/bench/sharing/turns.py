"""The runs of one workload on all systems in turn, and the checks of their results.

Each run has a new directory. It is checked through the last mount, once caches with a time limit
have expired. The checks come after the runs, so that this wait is needed at most once for each set
of clusters. A run that has failed is wrong, and has no figures.
"""

import secrets
import sys
import time
from dataclasses import dataclass
from itertools import product
from pathlib import Path

from sharing import MPI_WORKLOADS, WORKLOADS
from sharing.clusters import Clusters
from sharing.node import Failed, Outcome, Settings, Workload


@dataclass
class Run:
    """`folder` is its directory on the mount that checks it."""

    system: str
    folder: Path
    outcome: Outcome | None
    ended: float
    is_right: bool = False


Row = dict[str, list[Run]]  # by system; all have as many runs


def measure(name: str, clusters: Clusters, settings: Settings, runs: int) -> tuple[Row, Row]:
    """The runs with a mount for each node, and those with all on one mount, if it has any.

    Begins with new clusters, and replaces them between two rounds if they are full.
    """
    workload, unchecked = WORKLOADS[name], list[Run]()
    apart, together = Row(), Row()
    placements = [(apart, list(range(settings.nodes)))]  # the mount of each node
    if name in MPI_WORKLOADS:
        placements.append((together, [0] * settings.nodes))
    for number in range(runs):
        if number == 0 or clusters.is_full():
            check(workload, unchecked, clusters.caches_s)
            clusters.renew()
        turns = list(product(clusters.systems, placements))
        for system, (row, placement) in reversed(turns) if number % 2 else turns:
            clusters.settle()
            run = perform(workload, system, clusters.systems[system].mounts, placement, settings)
            row.setdefault(system, []).append(run)
            unchecked.append(run)
    check(workload, unchecked, clusters.caches_s)
    return apart, together


def perform(
    workload: Workload, system: str, mounts: list[Path], placement: list[int], settings: Settings
) -> Run:
    folder, outcome = f"run-{secrets.token_hex(4)}", None
    try:
        (mounts[0] / folder).mkdir()
        outcome = workload.run([mounts[number] / folder for number in placement], settings)
    except (Failed, OSError) as error:
        print(f"a run on {system} has failed: {error}", file=sys.stderr)
    return Run(system, mounts[-1] / folder, outcome, time.monotonic())


def check(workload: Workload, unchecked: list[Run], caches_s: float) -> None:
    """Empties the list, oldest first."""
    while unchecked:
        run = unchecked.pop(0)
        if run.outcome:
            time.sleep(max(0.0, run.ended + caches_s - time.monotonic()))
            try:
                run.is_right = workload.is_right(run.folder, run.outcome.counts)
            except OSError as error:
                print(f"a check on {run.system} has failed: {error}", file=sys.stderr)
