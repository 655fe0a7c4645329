#!/usr/bin/env python3
"""Measures how much of its rate a tenant keeps while another one sends all it can.

    tenants.py [--runs 3] [--seconds 3] [--requests-per-s 100] [--bytes-per-s 4M] [--work DIR]

Each tenant is a process with the library and a volume of one local cluster. The neighbour runs both
workloads in several threads, with the limits and without any. The table has medians.
"""

import argparse
import multiprocessing
import os
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager, nullcontext
from multiprocessing.synchronize import Event
from pathlib import Path

from directory import local

import dfs

WORKLOADS = {"files of 1 KiB": 1 << 10, "files of 1 MiB": 1 << 20}
THREADS = 4  # of the neighbour, for each workload
WARM_UP_S = 2.0  # in which the neighbour uses up its burst


def files_per_s(
    fs: dfs.FileSystem, path: str, size_bytes: int, seconds: float, stop: Event | None = None
) -> float:
    """Replace a file again and again, durably."""
    data = os.urandom(size_bytes)
    count = 0
    began = time.monotonic()
    while time.monotonic() < began + seconds and not (stop and stop.is_set()):
        with fs.replace(path) as file:
            file.write(data)
        count += 1
    return count / (time.monotonic() - began)


def flood(config: Path, seconds: float, started: Event, stop: Event) -> None:
    sizes = list(WORKLOADS.values()) * THREADS
    with dfs.connect(config) as fs, ThreadPoolExecutor(len(sizes)) as threads:
        running = [
            threads.submit(files_per_s, fs, f"/{number}", size_bytes, seconds, stop)
            for number, size_bytes in enumerate(sizes)
        ]
        started.set()
        for one in running:
            one.result()


@contextmanager
def neighbour(config: Path, most_s: float) -> Iterator[None]:
    context = multiprocessing.get_context("spawn")
    started, stop = context.Event(), context.Event()
    process = context.Process(target=flood, args=(config, most_s, started, stop))
    process.start()
    try:
        assert started.wait(60), "the neighbour has not connected"
        time.sleep(WARM_UP_S)
        yield
    finally:
        stop.set()
        process.join()
    assert process.exitcode == 0, "the neighbour has failed"


def make_tenant(root: Path, name: str, *limits: str) -> Path:
    config = root.parent / f"{name}.toml"
    command = (sys.executable, "-m", "dfs.cli.main", "--config", root / "client.toml")
    for words in (
        ("volume", "create", f"/{name}"),
        ("trash", "keep", f"/{name}", "--days", "0"),
        ("credential", "create", name, "--volume", f"/{name}", "--client-config", config, *limits),
    ):
        subprocess.run([*command, *words], check=True, stdout=subprocess.DEVNULL)
    return config


def measure(root: Path, asked: argparse.Namespace) -> dict[tuple[str, str], list[float]]:
    limits = ("--requests-per-s", asked.requests_per_s, "--bytes-per-s", asked.bytes_per_s)
    neighbours = {
        "none": None,
        "limited": make_tenant(root, "limited", *limits),
        "unlimited": make_tenant(root, "unlimited"),
    }
    rates = {(workload, name): [] for workload in WORKLOADS for name in neighbours}
    most_s = 30 + len(WORKLOADS) * asked.seconds
    with dfs.connect(make_tenant(root, "quiet")) as fs:
        for _ in range(asked.runs):
            for name, config in neighbours.items():
                with neighbour(config, most_s) if config else nullcontext():
                    for workload, size_bytes in WORKLOADS.items():
                        rate = files_per_s(fs, "/file", size_bytes, asked.seconds)
                        rates[workload, name].append(rate)
    return rates


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--seconds", type=float, default=3)
    parser.add_argument("--requests-per-s", default="100")
    parser.add_argument("--bytes-per-s", default="4M")
    parser.add_argument("--base-port", help="as for `dfs local up`")
    parser.add_argument("--work", help="the directory for the cluster's data")
    asked = parser.parse_args()
    ports = ("--base-port", asked.base_port) if asked.base_port else ()
    with tempfile.TemporaryDirectory(dir=asked.work) as work:
        root = Path(work, "root")
        local(root, "up", *ports)
        try:
            rates = measure(root, asked)
        finally:
            local(root, "down", "--force", "--purge", "--yes")
    print("| workload | neighbour | files/s | of the rate alone |\n|---|---|---:|---:|")
    for (workload, name), found in rates.items():
        rate, alone = statistics.median(found), statistics.median(rates[workload, "none"])
        print(f"| {workload} | {name} | {rate:.0f} | {rate / alone:.0%} |")


if __name__ == "__main__":
    main()
