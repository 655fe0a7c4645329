#!/usr/bin/env python3
"""Several machines on the same files and directories: ours beside others, between hosts. As root.

    nodes.py --with dfs,moosefs,dfs@COMMIT
    nodes.py --with dfs,moosefs --nodes 16 --only stripes,records,appends,one_directory
    nodes.py --with dfs+late,moosefs --only listed_writer,followed_writer
    nodes.py --with dfs,moosefs --only mpi_independent,mpi_collective,mpi_hdf5

The systems are those of `peers.py --hosts`, with a client host and a mount for each node. The
mounts of `dfs+late` have `follow_sizes = "late"`. The systems take turns, and the first one is
compared with the others. A rate is that of all nodes together, and includes the last fsync. The
table has its median, the longest single call of all runs, and the median of the ratios with the
least and the greatest. Paced workloads make about 20 calls a second on each node; their rate is the
one that a node could reach at its mean latency. Those on trees ignore --seconds.

The workloads `mpi_*` are C programs whose ranks write interleaved records of 47,008 bytes into one
file: with MPI_File_write_at, with MPI_File_write_at_all, and as collective hyperslabs of HDF5. They
are timed from open to close, with a mount for each rank and with all ranks on one mount. They need
the packages openmpi-bin, libopenmpi-dev and libhdf5-openmpi-dev, and use Open MPI with ROMIO, over
shared memory and loopback. Ranks that spin would starve the servers. So `mpi_yield_when_idle` is
set, and the programs turn each yield into a sleep of at most 1 ms.

Each result is checked through the last node's mount, or with one node through a second mount.
If a check or a run fails, the figure is marked as wrong, and the exit code is 1.

Each workload gets new clusters, and gets new ones again after a round that leaves more than 12 GiB
in them. Before each run the disk is synced, and the servers get up to 2 s to become quiet.
"""

import argparse
import json
import math
import signal
import sys
import tempfile
from dataclasses import asdict
from pathlib import Path
from typing import Any

from sharing import MPI_WORKLOADS, WORKLOADS, report
from sharing.clusters import Clusters
from sharing.node import Settings
from sharing.turns import Row, measure
from workloads.place import Refused

MOST_NODES = 16


def names(text: str) -> list[str]:
    return list(dict.fromkeys(text.split(",")))


def options(words: list[str] | None = None) -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    add, default = parser.add_argument, "default: %(default)s"
    add("--with", dest="systems", type=names, required=True, metavar="NAME[,NAME]")
    add("--nodes", type=int, default=Settings.nodes, help=f"up to {MOST_NODES}; {default}")
    add("--seconds", type=float, default=Settings.seconds, help=f"of a run; {default}")
    add("--runs", type=int, default=5, help=default)
    add("--mpi-writes", type=int, default=Settings.mpi_writes, help=f"of each rank; {default}")
    every = f"default: {', '.join(WORKLOADS)}"
    add("--only", type=names, default=list(WORKLOADS), metavar="NAME[,NAME]", help=every)
    add("--work", type=Path, metavar="DIR", help="where the systems keep their data")
    add("--json", type=Path, metavar="FILE", help="written anew after each workload")
    return parser.parse_args(words)


def validate(chosen: argparse.Namespace) -> None:
    for name in chosen.only:
        if name not in WORKLOADS:
            raise Refused(f"no workload is called {name!r}; --help lists them")
    if not 1 <= chosen.nodes <= MOST_NODES:
        raise Refused(f"--nodes must be from 1 to {MOST_NODES}")
    if not 0 < chosen.seconds < math.inf:
        raise Refused("--seconds must be positive")
    if chosen.runs < 1:
        raise Refused("--runs must be 1 or more")
    if chosen.mpi_writes < 1:
        raise Refused("--mpi-writes must be 1 or more")
    if chosen.json and not chosen.json.parent.is_dir():
        raise Refused(f"--json: {chosen.json.parent} is no directory")
    for name in reversed(MPI_WORKLOADS):  # the last one needs all packages, and so names them all
        if name in chosen.only:
            MPI_WORKLOADS[name].build()


def show(name: str, apart: Row, together: Row) -> dict[str, Any]:
    """Print the rows of a workload. Returns the same for programs."""
    unit = WORKLOADS[name].unit
    print(report.line(f"{name}, {unit}", apart), flush=True)
    if not together:
        return report.summary(apart)
    print(report.line(f"{name} on one mount, {unit}", together))
    title = f"{name}, times as long as on one mount"
    print(report.slowdown_line(title, apart, together), flush=True)
    return report.summary(apart) | report.slowdown_summary(apart, together)


def compare(chosen: argparse.Namespace, clusters: Clusters) -> int:
    """Measure and print. Returns the exit code."""
    settings, all_right = Settings(chosen.nodes, chosen.seconds, chosen.mpi_writes), True
    found: dict[str, Any] = {}
    for name in chosen.only:
        apart, together = measure(name, clusters, settings, chosen.runs)
        if not found:
            print(report.head(chosen.systems, chosen.nodes))
        found[name] = show(name, apart, together)
        all_right &= all(map(report.is_right, [*apart.values(), *together.values()]))
        if chosen.json:
            whole = {**asdict(settings), "workloads": found}
            chosen.json.write_text(json.dumps(whole, indent=2) + "\n")
    return 0 if all_right else 1


def main() -> int:
    chosen = options()
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # and take all down
    try:
        validate(chosen)
        if chosen.work:
            chosen.work.mkdir(parents=True, exist_ok=True)
        with tempfile.TemporaryDirectory(prefix="dfs-bench-", dir=chosen.work) as directory:
            work = Path(directory).resolve()
            work.chmod(0o755)  # daemons may have a user of their own
            with Clusters(chosen.systems, work, chosen.nodes) as clusters:
                return compare(chosen, clusters)
    except Refused as refused:
        print(f"nodes.py: {refused}", file=sys.stderr)
        return 2


if __name__ == "__main__":
    sys.exit(main())
