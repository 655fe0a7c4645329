#!/usr/bin/env python3
"""The first sync of an encrypted folder beside that of a plain one, on loopback in one run.

    encrypted.py [--runs N] [--files N] [--large-mb N] [--tree DIR] [--work DIR]

One device uploads a tree with `dfs drive run --once`, and a second downloads it. The trees are many
files of 4 KiB, one large file, and a copy of DIR: by default the libraries of this Python. Plain
and encrypted take turns. A speed is the median of the runs' ratios.
Processor time and peak memory are the client's.
Exit code 1 if a speed is below 0.7, or a client has needed over 100 MB more than the plain one.
"""

import argparse
import os
import shutil
import statistics
import subprocess
import sys
import sysconfig
import tempfile
import time
from collections.abc import Callable
from contextlib import ExitStack
from pathlib import Path
from random import Random
from typing import NamedTuple

from drive import DFS, call, cluster, make_files, turn_dumps_off
from table import markdown, shown

SPEED_MIN, MORE_MAX_MB = 0.7, 100
WAYS = "upload", "download"


class Sync(NamedTuple):
    seconds: float
    peak_mb: float
    processor_s: float


def sync(variables: dict[str, str]) -> Sync:
    os.sync()
    began_s = time.monotonic()
    with subprocess.Popen(
        [*DFS, "run", "--once", "-q"], env=variables, stdout=subprocess.DEVNULL
    ) as client:
        _, status, usage = os.wait4(client.pid, 0)
    assert not status, "the sync has failed"
    return Sync(
        time.monotonic() - began_s, usage.ru_maxrss * 1024 / 1e6, usage.ru_utime + usage.ru_stime
    )


def up_and_down(
    tree: Path, gateway: tuple[int, str], name: str, *, is_encrypted: bool
) -> list[Sync]:
    work, (port, token) = tree.with_name(name), gateway
    shutil.copytree(tree, work / WAYS[0])
    found = []
    for way in WAYS:
        variables = os.environ | {"XDG_CONFIG_HOME": str(work / f"{way}.config")}
        call(*DFS, "login", f"http://127.0.0.1:{port}", "--token", token, env=variables)
        if is_encrypted:
            verb, option = (
                ("create", "--output") if way == WAYS[0] else ("unlock", "--passphrase-file")
            )
            call(*DFS[:-1], "crypt", verb, "it", name, option, work / "pass", env=variables)
        path = "crypt://it" if is_encrypted else name
        call(*DFS, "add", work / way, path, "--create", env=variables)
        found.append(sync(variables))
    call("diff", "-r", "-x", ".dfs", *(work / way for way in WAYS))
    shutil.rmtree(work)
    return found


def make_large(top: Path, megabytes: int) -> None:
    top.mkdir()
    random = Random(1)
    with (top / "large").open("wb") as file:
        file.writelines(random.randbytes(10**6) for _ in range(megabytes))


def compare(work: Path, makers: dict[str, Callable[[Path], object]], runs: int) -> bool:
    rows, is_met = [], True
    for number, (title, make) in enumerate(makers.items()):
        make(tree := work / "tree")
        found = {False: list[list[Sync]](), True: list[list[Sync]]()}
        with ExitStack() as stack:
            gateway = cluster(stack, work)
            turn_dumps_off(work / "root")
            # Indexing would slow down only the plain side.
            call(*DFS[:-1], "search", "ignore", "/home", "--config", work / "root/client.toml")
            for run in range(runs):
                print(f"measuring {title}, run {run + 1} …", file=sys.stderr)
                for is_encrypted in (False, True) if run % 2 else (True, False):
                    name = f"{number}-{run}-{is_encrypted}"
                    found[is_encrypted].append(
                        up_and_down(tree, gateway, name, is_encrypted=is_encrypted)
                    )
        shutil.rmtree(tree)
        for index, way in enumerate(WAYS):
            plain, encrypted = ([run[index] for run in side] for side in found.values())
            speeds = [a.seconds / b.seconds for a, b in zip(plain, encrypted, strict=True)]
            times = [statistics.median(one.seconds for one in side) for side in (plain, encrypted)]
            peaks = [max(one.peak_mb for one in side) for side in (plain, encrypted)]
            used = [
                statistics.median(one.processor_s for one in side) for side in (plain, encrypted)
            ]
            speed = statistics.median(speeds)
            spread = f"{speed:.2f} ({min(speeds):.2f} to {max(speeds):.2f})"
            rows.append([f"{title}: {way}", *map(shown, times), spread, *map(shown, used + peaks)])
            is_met &= speed >= SPEED_MIN and peaks[1] - peaks[0] <= MORE_MAX_MB
    head = ["", "plain, s", "encrypted, s", "speed"]
    head += ["plain, processor s", "encrypted, processor s", "plain, MB", "encrypted, MB"]
    print(markdown([head, ["---", *["---:"] * 7], *rows]))
    return is_met


def main() -> int:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--runs", type=int, default=3)
    parser.add_argument("--files", type=int, default=10_000, help="small ones; 0 for none")
    parser.add_argument("--large-mb", type=int, default=500, help="0 for none")
    parser.add_argument(
        "--tree", default=sysconfig.get_path("stdlib"), metavar="DIR", help="'' for none"
    )
    parser.add_argument("--work", type=Path, metavar="DIR", help="where the folders are")
    wanted = parser.parse_args()
    makers: dict[str, Callable[[Path], object]] = {}
    if wanted.files:
        makers[f"{wanted.files:,} small files"] = lambda top: make_files(top, wanted.files)
    if wanted.large_mb:
        makers[f"a file of {wanted.large_mb:,} MB"] = lambda top: make_large(top, wanted.large_mb)
    if wanted.tree:
        others = shutil.ignore_patterns("site-packages")
        makers["a real tree"] = lambda top: shutil.copytree(
            wanted.tree, top, ignore=others, ignore_dangling_symlinks=True
        )
    with tempfile.TemporaryDirectory(dir=wanted.work) as work:
        return not compare(Path(work), makers, wanted.runs)


if __name__ == "__main__":
    sys.exit(main())
