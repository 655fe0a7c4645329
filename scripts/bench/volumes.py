#!/usr/bin/env python3
"""Measures what a volume's credential costs in processor time, beside the cluster key. As root.

    volumes.py [--runs 5] [--files 10000] [--work DIR]

Each kind of mount gets a cluster of its own in each run, so the one with the cluster key has no
quota anywhere. Look-ups are of missing names in a large directory, after a new mount, so each goes
to the leader. The table has medians, in microseconds for an operation.
"""

from __future__ import annotations

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import contextmanager
from pathlib import Path

from directory import local

from fuse import mountpoints
from fuse.mountpoints import SYNC_NAME

RIGHTS = {"cluster key": None, "credential": (), "one user": ("--user", "1000:1000")}
WRITES_PER_FILE = 10


def dfs(*words: object) -> None:
    command = [sys.executable, "-m", "dfs.cli.main", *map(str, words)]
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)


def spent_ns(pid: int) -> int:
    threads = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads)


def create(mount: Path, files: int) -> int:
    for number in range(files):
        os.close(os.open(f"{mount}/{number}", os.O_CREAT | os.O_WRONLY, 0o644))
    return files


def look_up(mount: Path, files: int) -> int:
    return sum(not os.path.exists(f"{mount}/missing-{number}") for number in range(files))


def write(mount: Path, files: int) -> int:
    block = os.urandom(4096)
    with (mount / "large").open("wb", buffering=0) as file:
        for _ in range(WRITES_PER_FILE * files):
            file.write(block)
    return WRITES_PER_FILE * files


WORKLOADS: dict[str, Callable[[Path, int], int]] = {
    "create": create,
    "look-up": look_up,
    "write of 4 KiB": write,
}


@contextmanager
def mounted(place: Path, config: Path) -> Iterator[int]:
    """Yield the pid of the mount's process."""
    place.mkdir(exist_ok=True)
    dfs("mount", place, "--config", config, "--log-file", f"{place}.log")
    try:
        about = mountpoints.describe(str(place))
        assert about is not None
        yield int(about["pid"])
    finally:
        dfs("umount", place)


def measure(
    root: Path, rights: tuple[str, ...] | None, files: int
) -> Iterator[tuple[str, list[float]]]:
    """Yield the time of the mount, the master and the chunkserver for each workload."""
    config, place = root / "client.toml", root.parent / "mount"
    if rights is not None:
        admin, config = ("--config", config), root.parent / "tenant.toml"
        dfs(*admin, "volume", "create", "/volume", "--owner", "1000:1000")
        dfs(
            *admin,
            "credential",
            "create",
            "tenant",
            "--volume",
            "/volume",
            "--client-config",
            config,
            *rights,
        )
    servers = {
        one["role"]: one["pid"] for one in json.loads(local(root, "status", "--json"))["processes"]
    }
    for name, work in WORKLOADS.items():
        with mounted(place, config) as mount:
            pids = mount, servers["master"], servers["chunkserver"]
            before = list(map(spent_ns, pids))
            count = work(place, files)
            os.getxattr(place, SYNC_NAME)
            after = list(map(spent_ns, pids))
        yield name, [(end - start) / count / 1000 for start, end in zip(before, after, strict=True)]


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--files", type=int, default=10_000)
    parser.add_argument("--base-port", help="as for `dfs local up`")
    parser.add_argument("--work", help="the directory for the cluster's data")
    asked = parser.parse_args()
    ports = ("--base-port", asked.base_port) if asked.base_port else ()
    found = defaultdict[tuple[str, str], list[list[float]]](list)
    for kind in list(RIGHTS) * asked.runs:
        with tempfile.TemporaryDirectory(dir=asked.work) as work:
            root = Path(work, "root")
            local(root, "up", "--masters", "1", "--chunkservers", "1", *ports)
            try:
                for name, times in measure(root, RIGHTS[kind], asked.files):
                    found[name, kind].append([*times, sum(times)])
            finally:
                local(root, "down", "--force", "--purge", "--yes")
    print(
        "| operation | with | mount | master | chunkserver | all |\n|---|---|---:|---:|---:|---:|"
    )
    for (name, kind), runs in sorted(found.items()):
        medians = (f"{statistics.median(column):.1f}" for column in zip(*runs, strict=True))
        print(f"| {name} | {kind} | {' | '.join(medians)} |")


if __name__ == "__main__":
    main()
