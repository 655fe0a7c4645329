#!/usr/bin/env python3
"""Measures what a volume's credential costs in processor time, beside the cluster key. As root.

    volumes.py [--runs 20] [--files 1000] [--older PYTHON] [--work DIR]

Each kind of mount has a cluster of its own, so the one with the cluster key has no quota anywhere.
They take turns, so that all meet the same noise. The caller is the same user everywhere, and owns
the mounted directory: for anybody else the kernel asks for its ACL at each call. Look-ups are of
missing names in a large directory, after a new mount, so each goes to the leader.

The table has medians, in microseconds for an operation, and the median ratio to the first kind.
"""

import argparse
import json
import os
import statistics
import subprocess
import sys
import tempfile
from collections import defaultdict
from collections.abc import Callable, Iterator
from contextlib import ExitStack, contextmanager
from functools import partial
from itertools import product
from pathlib import Path
from typing import NamedTuple

from dfs.local.state import PORTS
from fuse.lifecycle import mountpoints
from fuse.lifecycle.mountpoints import SYNC_NAME

USER = 1000
OWNER = f"{USER}:{USER}"
WRITES_PER_FILE = 10


class Kind(NamedTuple):
    name: str
    rights: tuple[str, ...] | None = None  # options of its credential
    python: str = sys.executable

    def dfs(self, *words: object) -> bytes:
        command = [self.python, "-P", "-m", "dfs.cli.main", *map(str, words)]
        return subprocess.check_output(command)


KINDS = (Kind("cluster key"), Kind("credential", ()), Kind("one user", ("--user", OWNER)))


def spent_ns(pid: int) -> int:
    threads = Path(f"/proc/{pid}/task").glob("*/schedstat")
    return sum(int(thread.read_text().split()[0]) for thread in threads)


def create(prefix: Path, files: int) -> int:
    for number in range(files):
        os.close(os.open(f"{prefix}-{number}", os.O_CREAT | os.O_WRONLY, 0o644))
    return files


def look_up(prefix: Path, files: int) -> int:
    return sum(not os.path.exists(f"{prefix}-missing-{number}") for number in range(files))


def write(path: Path, files: int) -> int:
    block = os.urandom(4096)
    with path.open("wb", buffering=0) as file:
        for _ in range(WRITES_PER_FILE * files):
            file.write(block)
    return WRITES_PER_FILE * files


Workload = Callable[[Path, int], int]
WORKLOADS: dict[str, Workload] = {"create": create, "look-up": look_up, "write of 4 KiB": write}


class Cluster:
    """One master, one chunkserver and one mount, all in a directory."""

    def __init__(self, kind: Kind, directory: Path) -> None:
        self.kind = kind
        self._root = directory / "root"
        self._place = directory / "mount"
        self._config = self._root / "client.toml"
        self._pids: dict[str, int] = {}

    def start(self, *options: object) -> None:
        self._place.mkdir(parents=True)
        self._local("up", "--masters", "1", "--chunkservers", "1", *options)
        for process in json.loads(self._local("status", "--json"))["processes"]:
            self._pids[process["role"]] = process["pid"]
        if self.kind.rights is not None:
            as_admin = partial(self.kind.dfs, "--config", self._config)
            self._config = self._root.parent / "tenant.toml"
            as_admin("volume", "create", "/volume", "--owner", OWNER)
            limits = ("--volume", "/volume", *self.kind.rights)
            as_admin("credential", "create", "tenant", "--client-config", self._config, *limits)

    def stop(self) -> None:
        self._local("down", "--force", "--purge", "--yes")

    def _local(self, verb: str, *words: object) -> bytes:
        return self.kind.dfs("local", verb, "--root", self._root, *words)

    @contextmanager
    def mounted(self) -> Iterator[None]:
        place = self._place
        self.kind.dfs("mount", place, "--config", self._config, "--log-file", f"{place}.log")
        try:
            about = mountpoints.describe(str(place))
            assert about is not None
            self._pids["mount"] = int(about["pid"])
            os.chown(place, USER, USER)
            yield
        finally:
            self.kind.dfs("umount", place)

    def measure(self, work: Workload, run: int, files: int) -> list[float]:
        """Return the times of the mount, the master and the chunkserver, and their sum."""
        pids = [self._pids[role] for role in ("mount", "master", "chunkserver")]
        before = list(map(spent_ns, pids))
        with as_user():
            count = work(self._place / str(run), files)
        os.getxattr(self._place, SYNC_NAME)
        after = list(map(spent_ns, pids))
        times = [(end - start) / count / 1000 for start, end in zip(before, after, strict=True)]
        return [*times, sum(times)]


@contextmanager
def as_user() -> Iterator[None]:
    os.setegid(USER)
    os.seteuid(USER)
    try:
        yield
    finally:
        os.seteuid(0)
        os.setegid(0)


def compare(clusters: list[Cluster], workload: str, *, runs: int, files: int) -> None:
    """Print a row of the table for each cluster."""
    found = defaultdict[Cluster, list[list[float]]](list)
    with ExitStack() as mounts:
        for cluster in clusters:
            mounts.enter_context(cluster.mounted())
        for run, cluster in product(range(runs), clusters):
            found[cluster].append(cluster.measure(WORKLOADS[workload], run, files))
    for cluster, times in found.items():
        medians = (f"{statistics.median(column):.1f}" for column in zip(*times, strict=True))
        pairs = zip(times, found[clusters[0]], strict=True)
        ratio = statistics.median(own[-1] / first[-1] for own, first in pairs)
        print(f"| {workload} | {cluster.kind.name} | {' | '.join(medians)} | {ratio:.2f} |")


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runs", type=int, default=20)
    parser.add_argument("--files", type=int, default=1000, help="in each run")
    parser.add_argument("--older", metavar="PYTHON", help="the interpreter of another installation")
    parser.add_argument("--base-port", type=int, help="of the first cluster; the others follow")
    parser.add_argument("--work", help="the directory for the clusters' data")
    asked = parser.parse_args()
    kinds = (Kind("older", python=asked.older), *KINDS) if asked.older else KINDS
    with tempfile.TemporaryDirectory(dir=asked.work) as work, ExitStack() as running:
        os.chmod(work, 0o755)
        clusters = [Cluster(kind, Path(work, str(number))) for number, kind in enumerate(kinds)]
        for number, cluster in enumerate(clusters):
            ports = ("--base-port", asked.base_port + number * PORTS) if asked.base_port else ()
            running.callback(cluster.stop)
            cluster.start(*ports)
        print("| operation | with | mount | master | chunkserver | all | ratio |")
        print("|---|---|---:|---:|---:|---:|---:|")
        for workload in WORKLOADS:
            compare(clusters, workload, runs=asked.runs, files=asked.files)


if __name__ == "__main__":
    main()
