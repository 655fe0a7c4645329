#!/usr/bin/env python3
"""Measures `dfs volume move`, beside `dfs cp` of the same files between the same shards.

    move.py [--tree /usr/include] [--large-mb 500] [--runs 3]

A local cluster has two shards, each with one master and three chunkservers. One volume has a tree
of small files, and another one large file. The volumes move back and forth.
"""

from __future__ import annotations

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from pathlib import Path

from directory import local


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--tree", type=Path, default=Path("/usr/include"))
    parser.add_argument("--large-mb", type=int, default=500)
    parser.add_argument("--runs", type=int, default=3)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        root, large = Path(name, "root"), Path(name, "large")
        large.mkdir()
        (large / "file").write_bytes(os.urandom(options.large_mb * 10**6))
        local(root, "up", "--shards", "2", "--masters", "1")
        try:
            print("| files | MB | `dfs cp`, s | `dfs volume move`, s |\n|---:|---:|---:|---:|")
            for volume, tree in (("/small", options.tree), ("/large", large)):
                print(measure(root, volume, tree, options.runs), flush=True)
        finally:
            local(root, "down", "--force", "--purge", "--yes")


def measure(root: Path, volume: str, tree: Path, runs: int) -> str:
    """Return a row of the table, with the medians."""
    dfs(root, "volume", "create", volume, "--shard", "0")
    dfs(root, "put", "-r", str(tree), f"{volume}/tree")
    copies_s, moves_s = [], []
    for run in range(runs):
        other, copy = str(1 - run % 2), f"{volume}-copy-{run}"
        dfs(root, "volume", "create", copy, "--shard", other)
        copies_s.append(dfs(root, "cp", "-r", f"{volume}/tree", copy))
        moves_s.append(dfs(root, "volume", "move", volume, "--shard", other))
    sizes = [path.lstat().st_size for path in tree.rglob("*") if not path.is_dir()]
    times = " | ".join(f"{statistics.median(one):.1f}" for one in (copies_s, moves_s))
    return f"| {len(sizes):,} | {sum(sizes) / 10**6:.0f} | {times} |"


def dfs(root: Path, *words: str) -> float:
    """Run a command, and return its seconds."""
    command = [sys.executable, "-m", "dfs.cli.main", "--config", str(root / "client.toml"), *words]
    began = time.monotonic()
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return time.monotonic() - began


if __name__ == "__main__":
    main()
