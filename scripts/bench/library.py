#!/usr/bin/env python3
"""Reads one large file through the Python library and through a mount, in turns.

    library.py [--runs 5] [--mib 1024] [--block-kib 1024] [--work DIR]

Both use one local cluster. Before each read the kernel drops the pages that it has of the mount's
file; the chunkservers' files stay cached for both. The table has the median and the range in MiB/s.
"""

import argparse
import os
import statistics
import tempfile
import time
from collections.abc import Callable
from pathlib import Path
from typing import IO

from directory import local

import dfs

MIB = 1 << 20


def rate(opening: Callable[[], IO[bytes]], mib: int, block_bytes: int) -> float:
    """Return the MiB/s of opening, reading and closing."""
    block, done, began = bytearray(block_bytes), 0, time.perf_counter()
    with opening() as file:
        while count := file.readinto(block):
            done += count
    assert done == mib * MIB
    return mib / (time.perf_counter() - began)


def measure(root: Path, mount: Path, asked: argparse.Namespace) -> dict[str, list[float]]:
    with dfs.connect(root / "client.toml") as fs:
        with fs.replace("/large") as file:
            file.writelines([os.urandom(MIB)] * asked.mib)
        readers = {
            "library": lambda: fs.open("/large", buffering=0),
            "mount": lambda: open(mount / "large", "rb", buffering=0),  # noqa: SIM115
        }
        rates: dict[str, list[float]] = {name: [] for name in readers}
        for run in range(asked.runs):
            for name in sorted(readers, reverse=bool(run % 2)):
                with readers["mount"]() as file:
                    os.posix_fadvise(file.fileno(), 0, 0, os.POSIX_FADV_DONTNEED)
                rates[name].append(rate(readers[name], asked.mib, asked.block_kib << 10))
    return rates


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--runs", type=int, default=5)
    parser.add_argument("--mib", type=int, default=1024)
    parser.add_argument("--block-kib", type=int, default=1024)
    parser.add_argument("--base-port", help="as for `dfs local up`")
    parser.add_argument("--work", help="the directory for the cluster's data")
    asked = parser.parse_args()
    ports = ("--base-port", asked.base_port) if asked.base_port else ()
    with tempfile.TemporaryDirectory(dir=asked.work) as work:
        root, mount = Path(work, "root"), Path(work, "mnt")
        local(root, "up", "--mount", str(mount), *ports)
        try:
            rates = measure(root, mount, asked)
        finally:
            local(root, "down", "--force", "--purge", "--yes")
    print("| reader | MiB/s | lowest | highest |\n|---|---|---|---|")
    for name, found in rates.items():
        print(f"| {name} | {statistics.median(found):.0f} | {min(found):.0f} | {max(found):.0f} |")


if __name__ == "__main__":
    main()
