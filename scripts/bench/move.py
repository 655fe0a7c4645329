#!/usr/bin/env python3
"""Measures `dfs volume move`, beside `dfs cp` of the same files between the same shards.

    move.py [--tree /usr/include] [--large-mb 500] [--runs 3]
    move.py --files 100000 [--changes 100]

A local cluster has two shards, each with one master and three chunkservers. One volume has a tree
of small files, and another one large file. The volumes move back and forth.

With --files, one volume of so many small files moves once. Some of them are rewritten after the
last pass that finds it writable, which is the worst moment. It shows for how long it is read-only.
"""

import argparse
import os
import statistics
import subprocess
import sys
import tempfile
import time
from functools import partial
from pathlib import Path

from directory import local

from dfs.admin import volumes
from dfs.cli.target import CommandSession, Target
from dfs.client import open_client
from dfs.messages.common import ROOT
from dfs.messages.operations import Create, MakeDirectory
from dfs.volume_moves import steps
from dfs.volume_moves.copying import Progress

FILES_PER_DIRECTORY, FILE_BYTES = 100, 4096


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--tree", type=Path, default=Path("/usr/include"))
    parser.add_argument("--large-mb", type=int, default=500)
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--files", type=int)
    parser.add_argument("--changes", type=int, default=100)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory() as name:
        root, large = Path(name, "root"), Path(name, "large")
        large.mkdir()
        local(root, "up", "--shards", "2", "--masters", "1")
        try:
            if options.files:
                work = partial(measure_read_only, files=options.files, changes=options.changes)
                print(Target(str(root / "client.toml"), timeout_s=60).run(work))
                return
            (large / "file").write_bytes(os.urandom(options.large_mb * 10**6))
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
        moves_s.append(dfs(root, "volume", "move", volume, "--shard", other, "--yes"))
    sizes = [path.lstat().st_size for path in tree.rglob("*") if not path.is_dir()]
    times = " | ".join(f"{statistics.median(one):.1f}" for one in (copies_s, moves_s))
    return f"| {len(sizes):,} | {sum(sizes) / 10**6:.0f} | {times} |"


async def measure_read_only(session: CommandSession, files: int, changes: int) -> str:
    top, folders = await volumes.create(session, b"/volume", shard=0), []
    await session.client.commit()

    async def write(numbers: range) -> None:
        async with open_client(
            session.env, session.client.shared.config, "writer", sync=False
        ) as writer:
            for number in numbers:
                index, name = number // FILES_PER_DIRECTORY, b"%d" % number
                if index == len(folders):
                    folders.append(await writer.perform(MakeDirectory(top, name, 0o755, ROOT)))
                file = await writer.create_file(
                    Create(folders[index].inode, name, 0o644, False, ROOT)
                )
                await file.write(0, os.urandom(FILE_BYTES))
                await file.close()
            await writer.commit()

    copy_ahead, progress = steps.Mover._copy_ahead, Progress()

    async def copy_ahead_and_change(*arguments: object) -> None:
        await copy_ahead(*arguments)
        await write(range(0, files, max(1, files // changes)))

    steps.Mover._copy_ahead = copy_ahead_and_change
    await write(range(files))
    began = time.monotonic()
    await steps.move(session, b"/volume", 1, progress)
    took_s, held_s = time.monotonic() - began, progress.read_only_s
    return f"{files:,} files: {took_s:.1f} s, read-only for {held_s:.1f} s ({held_s / took_s:.1%})"


def dfs(root: Path, *words: str) -> float:
    """Run a command, and return its seconds."""
    command = [sys.executable, "-m", "dfs.cli.main", "--config", str(root / "client.toml"), *words]
    began = time.monotonic()
    subprocess.run(command, check=True, stdout=subprocess.DEVNULL)
    return time.monotonic() - began


if __name__ == "__main__":
    main()
