"""dfs on modelled spinning disks of 8 ms, beside ext4 and MooseFS. Needs root.

    spindles.py                                   all rows and systems
    spindles.py --rows copy,large --with ext4,dfs,dfs@COMMIT
    spindles.py --rows server,master --with dfs --illness link

    copy     `cp -r` of 400 files of 100 KiB to three servers, until they are durable
    large    a file of 256 MiB on disks of 50 MB/s: written until durable, and read without caches
    server   synced writes of new files 30 s after one of six chunkservers falls ill
    master   the same after the leader of three masters falls ill
    seeks    those of one disk for each of 400 small replicas, from writing to deleting; only dfs
    start    from the start of a chunkserver with cold caches until five of its files are read

Each figure is one run on a new cluster. Masters have such disks, too, except in `start`. Its
replicas are small and new, so they lie closer together than on a disk that has been in use.
They are written through the mount, which takes longer than all other rows; see `--replicas`.
"""

import argparse
import json
import os
import random
import re
import shutil
import signal
import sys
import time
from contextlib import suppress
from functools import partial
from pathlib import Path
from tempfile import TemporaryDirectory

from spindle_systems import running
from workloads.place import Refused, run, timed

from tests.hardware.disks import MB_PER_S
from tests.hardware.machines import lacking
from tests.hardware.programs import Programs, write_synced
from tests.waiting import until

Figures = dict[str, float]
MIB = 1 << 20
FILES, FILE_BYTES, LARGE_MIB = 400, 100 << 10, 256
WRITERS, WARM_UP_S, MEASURED_S, NOTICE_S = 8, 2, 8, 30
REPLICA_BYTES, IN_A_DIRECTORY, PROBES = 17 << 10, 1000, 5
START_PATIENCE_S = 1800
SYSTEMS = "ext4,dfs,moosefs,moosefs+sync"
ILLNESSES = {
    "hang": lambda system, host: system.disks[host][0].hang(),
    "slow": lambda system, host: system.disks[host][0].spin(seek_ms=400),
    "link": lambda system, host: system.links.limit(host, mbit=1),
}


def copy(name: str, options: argparse.Namespace) -> Figures:
    with (
        TemporaryDirectory() as source,
        running(name, mb_per_s=MB_PER_S, masters=3, modelled=options.modelled) as system,
    ):
        for number in range(FILES):
            Path(source, str(number)).write_bytes(os.urandom(FILE_BYTES))
        began = time.monotonic()
        run("cp", "-r", source, system.mount / "copy")
        system.make_durable(system.mount / "copy")
        return {"cp -r until durable, files/s": FILES / (time.monotonic() - began)}


def large(name: str, options: argparse.Namespace) -> Figures:
    def write() -> None:
        with open(path, "wb") as file:
            file.writelines([block] * LARGE_MIB)
        system.make_durable(path.parent)

    def read() -> None:
        with open(path, "rb") as file:
            if any(file.read(MIB) != block for _ in range(LARGE_MIB)):
                raise Refused(f"{name} has returned wrong data")

    with running(name, mb_per_s=50, masters=3, modelled=options.modelled) as system:
        path, block, size_mb = system.mount / "large/file", os.urandom(MIB), LARGE_MIB * MIB / 1e6
        path.parent.mkdir()
        figures = {"large file written, MB/s": size_mb / timed(write)}
        system.empty_caches()
        return figures | {"large file read, MB/s": size_mb / timed(read)}


def falling_ill(role: str, name: str, options: argparse.Namespace) -> Figures:
    if name == "ext4" or (role == "master" and name.startswith("moosefs")):
        return {}

    def create(number: int) -> None:
        write_synced(system.mount / str(number), FILE_BYTES)

    def rate_after(seconds: float) -> float:
        time.sleep(seconds)
        before = sum(programs.completed)
        time.sleep(MEASURED_S)
        return (sum(programs.completed) - before) / MEASURED_S

    with running(name, masters=3, chunkservers=6, modelled=("c", "m")) as system:
        system.spin()
        victim = system.leader() if role == "master" else "c1"
        with Programs(*[create] * WRITERS) as programs:
            healthy = rate_after(WARM_UP_S)
            ILLNESSES[options.illness](system, victim)
            ill = rate_after(NOTICE_S)
            system.heal()
    return {
        f"before a {role} falls ill, files/s": healthy,
        f"30 s after a {role} falls ill, share of that": ill / healthy,
    }


def seeks(name: str, options: argparse.Namespace) -> Figures:
    if not name.startswith("dfs"):
        return {}

    def write() -> None:
        for path in paths:
            path.write_bytes(os.urandom(FILE_BYTES))
        system.remount()

    def read() -> None:
        for path in random.sample(paths, FILES):
            path.read_bytes()

    def scrub() -> None:
        system.dfs("scrub", "start")
        until(lambda: f"is complete: {FILES} replicas" in system.log("c1"), START_PATIENCE_S)

    def pack() -> None:
        system.dfs("class", "create", "cold")
        system.dfs("class", "set", "-r", "cold", "/")
        system.dfs("class", "apply", "/")

    def delete() -> None:
        until(lambda: len(disk.replicas()) < FILES / 10, START_PATIENCE_S)

    with running(name, mb_per_s=MB_PER_S, chunkservers=1) as system:
        disk, figures = system.disks["c1"][0], {}
        paths = [system.mount / f"{number:03}" for number in range(FILES)]
        for step in (write, read, scrub, pack, delete):
            disk.evict()
            before = disk.counters()
            step()
            disk.sync()
            figures[f"seeks to {step.__name__} one"] = disk.counters().since(before).seeks / FILES
        return figures


def start(name: str, options: argparse.Namespace) -> Figures:
    if name in ("ext4", "moosefs+sync"):  # the variants of MooseFS start alike
        return {}
    data = os.urandom(REPLICA_BYTES)

    def fill(numbers: range) -> Path:
        (directory := system.mount / str(numbers[0])).mkdir()
        for number in numbers:
            (path := directory / str(number)).write_bytes(data)
        return path

    def is_served(path: Path) -> bool:
        with suppress(OSError):
            return system.is_worth_reading(path) and path.read_bytes() == data
        return False

    def serve() -> None:
        disk.spin()
        system.start("c1")
        for path in probes:
            until(partial(is_served, path), START_PATIENCE_S)
        disk.heal()

    with running(name, chunkservers=1) as system:
        disk, numbers = system.disks["c1"][0], range(options.replicas)
        lasts = list(map(fill, (numbers[at:][:IN_A_DIRECTORY] for at in numbers[::IN_A_DIRECTORY])))
        probes = lasts[:: -max(1, len(lasts) // PROBES)]
        system.remount()
        system.stop("c1")
        disk.reboot()
        figures = {f"cold start with {options.replicas:,} replicas, s": timed(serve)}
        system.make_durable(fill(range(options.replicas, options.replicas + FILES)).parent)
        system.remount()
        system.cut_power("c1")
        return figures | {f"the same after {FILES} more and a power cut, s": timed(serve)}


ROWS = {
    "copy": copy,
    "large": large,
    "server": partial(falling_ill, "server"),
    "master": partial(falling_ill, "master"),
    "seeks": seeks,
    "start": start,
}


def table(results: dict[str, Figures], systems: list[str]) -> str:
    """As Markdown, with the ratio to ext4 in parentheses."""

    def cell(figures: Figures, name: str) -> str:
        if name not in figures:
            return ""
        has_ratio = "ext4" in figures and name != "ext4"
        ratio = f" ({figures[name] / figures['ext4']:.2g})" if has_ratio else ""
        return f"{figures[name]:.3g}{ratio}"

    rows = [["", *systems], ["---", *["---:"] * len(systems)]]
    rows += [
        [line, *(cell(figures, name) for name in systems)] for line, figures in results.items()
    ]
    return "\n".join(f"| {' | '.join(row)} |" for row in rows)


def arguments() -> argparse.Namespace:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    words = partial(str.split, sep=",")
    parser.add_argument("--rows", type=words, default=list(ROWS))
    parser.add_argument(
        "--with", dest="systems", type=words, default=SYSTEMS, help=f"of {SYSTEMS},dfs@COMMIT"
    )
    parser.add_argument(
        "--illness",
        choices=ILLNESSES,
        default="hang",
        help="the disk hangs, it seeks in 400 ms, or the link has 1 Mbit/s",
    )
    parser.add_argument("--replicas", type=int, default=100_000, help="for the row `start`")
    parser.add_argument(
        "--fast-masters", action="store_true", help="in memory, for `copy` and `large`"
    )
    parser.add_argument("--json", action="store_true")
    options = parser.parse_args()
    options.modelled = ("c",) if options.fast_masters else ("c", "m")
    for row in options.rows:
        if row not in ROWS:
            parser.error(f"{row} is none of the rows {', '.join(ROWS)}")
    for name in options.systems:
        if name not in words(SYSTEMS) and not re.fullmatch("dfs@.+", name):
            parser.error(f"{name} is none of {SYSTEMS},dfs@COMMIT")
    if options.replicas < 1:
        parser.error("--replicas must be at least 1")
    return options


def main() -> None:
    options, results = arguments(), dict[str, Figures]()
    if reason := lacking():
        raise Refused(reason)
    if any(name.startswith("moosefs") for name in options.systems) and not shutil.which(
        "mfsmaster"
    ):
        raise Refused("install moosefs-master, -chunkserver and -client, or use --with ext4,dfs")
    for row in options.rows:
        for name in options.systems:
            for line, figure in ROWS[row](name, options).items():
                print(f"  {name}: {line}: {figure:.3g}", file=sys.stderr)
                results.setdefault(line, {})[name] = figure
    print(json.dumps(results) if options.json else table(results, options.systems))


if __name__ == "__main__":
    signal.signal(signal.SIGTERM, signal.default_int_handler)  # so that the mounts are removed
    try:
        main()
    except Refused as refusal:
        sys.exit(f"spindles.py: {refusal}")
