"""File systems as programs see them, side by side: ours, MooseFS, others, in one run.

    peers.py --with dfs,moosefs [--quick] [--workloads commits,stream] [--work DIR]
    peers.py --with dfs,dfs@COMMIT --runs 5           this checkout beside another commit of it
    peers.py --with dfs,dfs@COMMIT --runs 10 --only "git add,fsync"       these lines again
    peers.py --with dfs,dfs+disks,dfs+disks@COMMIT    servers that must expect a disk to hang
    peers.py --with dfs+key,dfs --only "MB/s"         a storage class with a key
    peers.py --with dfs,moosefs,glusterfs --hosts --rtt-ms 0.7 --headlines       between hosts
    peers.py NAME=DIRECTORY[,SECOND_MOUNT] ...        what is mounted already

`--with` sets up and takes down what `systems.py` knows, with the scripts of --peers-dir. All are
up at once, and each workload is run on them in turn, so that whatever else the machine does
meanwhile hits all of them; before the next one begins, what was done is synced. The table gives
medians of the runs, and of their ratios also the least and the greatest. An idle cluster of ours
takes a few hundredths of a core from the others.

With `--hosts` each system has three servers and two clients in network namespaces (`hosted.py`). As
in a real cluster, dfs then encrypts and reads through its servers. This needs root and the peers'
packages, but no scripts. `--rtt-ms` adds a delay; the round trip that results is printed. `--mbit`
limits the links of the clients. More systems exist between hosts: `dfs+cache` has a cache on the
client's disk, as `seaweedfs` has, and `dfs+coded` has six chunkservers and packs with the code 4+2.
`moosefs-sync` syncs its chunks and its change log, which MooseFS by default does not.

A second table has the processor time of an operation, by role. It hardly depends on what else the
machine does, so `--quick --only NAME` compares two commits by it within a minute. A third has the
time that a MiB takes the event loops of dfs. A fourth compares changes after a snapshot, and of
packed files, with those of fresh files.

`dfs@COMMIT` is installed in ~/.cache/dfs/bench when it is first used. A later run removes it from
there when it was not used for a week. All else that a run makes is removed at its end.

A cold client is a mount made anew. Where that cannot be done (a directory that was mounted by
somebody else) only the kernel's caches are dropped, if that is permitted.
"""

import argparse
import json
import os
import shutil
import signal
import sys
import tempfile
from contextlib import ExitStack
from dataclasses import fields, replace
from itertools import product
from pathlib import Path

from builds import REPOSITORY
from hosted import hosted
from processes import Shares, idle_shares
from processor_time import Spent, loop_summary, loop_table, processor_summary, processor_table
from systems import System, system
from table import Runs, changes_summary, changes_table, summary, table
from workloads import WORKLOADS
from workloads.lines import HEADLINES, Plan, phases, plan
from workloads.place import QUICK, Costs, Place, Refused, Results, Sizes, sync


def measure(
    systems: dict[str, System], kept: dict[str, Path], wanted: Plan, sizes: Sizes, runs: int
) -> tuple[Runs, Spent]:
    """The figures of each run, by system, and the processor time behind them."""
    found: Runs = {name: [{} for _ in range(runs)] for name in systems}
    spent: Spent = {name: [{} for _ in range(runs)] for name in systems}
    idle = idle_shares({name: system.serving() for name, system in systems.items()})
    for phase, number in product(phases(wanted), range(runs)):
        for workload, lines in phase.items():
            for name in sorted(systems, reverse=bool(number % 2)):
                results, costs = perform(
                    workload, lines, systems[name], sizes, idle[name], kept[name]
                )
                found[name][number] |= {what: results[what] for what in lines if what in results}
                spent[name][number] |= {what: costs[what] for what in lines if what in costs}
                print(f"  run {number + 1}: {workload} on {name}", file=sys.stderr, flush=True)
    return found, spent


def perform(
    workload: str, lines: tuple[str, ...], system: System, sizes: Sizes, idle: Shares, kept: Path
) -> tuple[Results, Costs]:
    """One workload in a directory of its own, of which nothing is left afterwards."""
    second = system.second or system.first
    here = Path(tempfile.mkdtemp(prefix="bench-", dir=system.first))  # a name nobody has cached
    there, wants = second / here.name, lines.__contains__
    place = Place(
        here,
        there,
        system.renew,
        system.remount,
        system.serving,
        idle,
        wants,
        kept=kept,
        pack=system.pack,
        snapshot=system.snapshot,
        flush=os.sync,
        keep_in_memory=system.keep_in_memory,
    )
    try:
        sync(system.first)
        os.sync()  # or the disk would still be busy with what another system has not synced
        return WORKLOADS[workload](place, sizes), place.costs
    finally:
        shutil.rmtree(here)
        sync(system.first)
        sync(second)


def mounted(argument: str) -> tuple[str, System]:
    """What NAME=DIRECTORY[,SECOND_MOUNT] means."""
    name, _, directories = argument.rpartition("=")
    first, _, second = directories.partition(",")
    return name or first, System(Path(first), Path(second) if second else None)


def options() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("mounted", nargs="*", type=mounted, metavar="NAME=DIRECTORY[,SECOND]")
    parser.add_argument("--with", dest="systems", default="", metavar="NAMES")
    parser.add_argument("--peers-dir", default=os.environ.get("PEERS_DIR", "."), type=Path)
    parser.add_argument("--hosts", action="store_true", help="servers and clients on five hosts")
    parser.add_argument("--rtt-ms", type=float, default=0, help="added to their round trips")
    parser.add_argument("--mbit", type=int, default=0, help="the speed of the clients' links")
    parser.add_argument("--work", type=Path, help="where --with keeps its data")
    parser.add_argument("--workloads", default=",".join(WORKLOADS), help="default: %(default)s")
    parser.add_argument(
        "--only",
        default="",
        metavar="NAME[,NAME]",
        help="only lines of the table with this in their names, and the workloads they need",
    )
    parser.add_argument(
        "--headlines",
        dest="only",
        action="store_const",
        const=",".join(HEADLINES),
        help="only nine lines: streams, random blocks, fsync, sqlite and untar",
    )
    parser.add_argument("--runs", type=int, help="default: 3, and 1 with --quick")
    parser.add_argument("--quick", action="store_true", help="all of it in a few minutes")
    for field in fields(Sizes):
        if isinstance(field.default, int | float):
            flag = f"--{field.name.replace('_', '-')}"
            parser.add_argument(flag, type=type(field.default), help=f"{field.default}")
    parser.add_argument(
        "--folders",
        type=lambda names: tuple(names.split(",")),
        help="of this repository, as the source tree; default: all",
    )
    parser.add_argument("--json", type=Path, metavar="FILE")
    chosen = parser.parse_args()
    if not chosen.mounted and not chosen.systems:
        parser.error("nothing to measure: give NAME=DIRECTORY or --with")
    if chosen.runs is not None and chosen.runs < 1:
        parser.error("--runs must be 1 or more")
    return chosen


def sizes_of(chosen: argparse.Namespace) -> Sizes:
    given = {field.name: getattr(chosen, field.name, None) for field in fields(Sizes)}
    sizes = QUICK if chosen.quick else Sizes()
    return replace(sizes, **{name: value for name, value in given.items() if value is not None})


def compare(chosen: argparse.Namespace) -> None:
    """Set up the systems, measure them, print the results, and take them down. Raises Refused."""
    wanted = plan(chosen.workloads, chosen.only)
    for folder in chosen.folders or ():
        if not (folder and (REPOSITORY / folder).is_dir()):
            raise Refused(f"--folders: {REPOSITORY} has no folder {folder!r}")
    if not 0 <= chosen.rtt_ms <= 100:
        raise Refused("--rtt-ms must be from 0 to 100")
    if chosen.rtt_ms and not chosen.hosts:
        raise Refused("--rtt-ms delays packets between hosts: add --hosts")
    if chosen.mbit < 0 or (chosen.mbit and (chosen.rtt_ms or not chosen.hosts)):
        raise Refused("--mbit must be positive, and needs --hosts without --rtt-ms")
    if chosen.work:
        chosen.work.mkdir(parents=True, exist_ok=True)
    with (
        tempfile.TemporaryDirectory(prefix="dfs-bench-", dir=chosen.work) as work,
        ExitStack() as up,
    ):
        os.chmod(work, 0o755)  # daemons may have a user of their own
        known = {}  # all of them before the first one starts: a name may be wrong
        for number, name in enumerate(dict.fromkeys(filter(None, chosen.systems.split(",")))):
            directory = Path(work).resolve() / str(number)
            directory.mkdir()
            if chosen.hosts:
                known[name] = hosted(name, directory, chosen.rtt_ms, chosen.mbit)
            else:
                known[name] = system(name, directory, chosen.peers_dir.resolve())
        systems = dict(chosen.mounted)
        systems |= {name: up.enter_context(one) for name, one in known.items()}
        runs = chosen.runs or (1 if chosen.quick else 3)
        kept = {}
        for name, one in systems.items():
            kept[name] = Path(tempfile.mkdtemp(prefix="bench-", dir=one.first))
            if name not in known:  # the others are removed as a whole
                up.callback(shutil.rmtree, kept[name])
        found, spent = measure(systems, kept, wanted, sizes_of(chosen), runs)
        report(chosen, found, spent)  # now, since taking down takes long and may fail


def main() -> None:
    chosen = options()
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # and take all down
    try:
        compare(chosen)
    except Refused as refused:
        print(f"peers.py: {refused}", file=sys.stderr)
        sys.exit(2)


def report(chosen: argparse.Namespace, runs: Runs, spent: Spent) -> None:
    tables = (
        table(runs, chosen.rtt_ms),
        processor_table(spent),
        loop_table(spent),
        changes_table(runs),
    )
    print(*filter(None, tables), sep="\n\n", flush=True)
    if chosen.json:
        found = {**summary(runs), "processor ms": processor_summary(spent)}
        found |= {"loop ms": loop_summary(spent), "hosts": chosen.hosts, "rtt ms": chosen.rtt_ms}
        found["relative to fresh files"] = changes_summary(runs)
        chosen.json.write_text(json.dumps(found, indent=2) + "\n")


if __name__ == "__main__":
    main()
