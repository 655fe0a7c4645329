#!/usr/bin/env python3
"""What grows with the number of files: a cluster is filled step by step, and measured at each.

    namespace.py [--files 10000,100000,1000000] [--work DIR] [--json FILE] [--keep]

Files are made by one client through the client library, 1,000 in a directory. One of these has a
chunk, and the others are empty. Scheduled dumps are off. Where work grows
with the files, the table has the cost of one: all rows but the memory and the state's size should
stay as they are. `cpu` is processor time, which hardly depends on what else the machine does: of
the masters, or of the one that starts.

A million files take about five minutes on two cores. Ten million take an hour, and 20 GB.
"""

import argparse
import json
import os
import random
import shutil
import signal
import socket
import subprocess
import sys
import tempfile
import time
import tomllib
from collections.abc import Iterator
from contextlib import AbstractAsyncContextManager, contextmanager
from dataclasses import dataclass, field
from pathlib import Path
from typing import Any

import tomli_w
import trio
from directory import REGULAR, leader_pid, local, resident_mib
from processes import Serving, Shares, idle_shares, of_cluster, processor_s, read, used
from table import markdown, shown
from workloads.place import run

from dfs import config
from dfs.client import Client, open_client
from dfs.messages.common import ROOT
from dfs.messages.operations import MakeDirectory, MakeNode, SetAttributes
from dfs.runtime.real import RealEnv

DFS = (sys.executable, "-m", "dfs.cli.main")
A_DIRECTORY = 1000
TASKS = 8
LOOKUPS = 10_000
LISTED = 20  # directories
PAGE = 1000
CHUNK_BYTES = 32 << 10
CHANGED = 100  # files, between two snapshots


@dataclass
class Figures:
    """Of one step."""

    root: Path
    files: int
    idle: Shares  # what the masters use anyway
    found: dict[str, float] = field(default_factory=dict)

    @contextmanager
    def measured(self, what: str, count: int = 1) -> Iterator[None]:
        """Wall time, and processor time of the masters that run all the while."""
        masters = serving(self.root)
        before_s, began = read(masters), time.monotonic()
        yield
        took_s = time.monotonic() - began
        worked_s = used(masters, before_s)["masters"] - took_s * self.idle["masters"]
        self.note(what, took_s, max(0.0, worked_s), count)

    def dfs(self, *words: object) -> None:
        run(*DFS, *map(str, words), f"--config={self.root}/client.toml")

    def note(self, what: str, took_s: float, processor_s: float, count: int = 1) -> None:
        unit, factor = ("s", 1.0) if count == 1 else ("µs for one", 1e6 / count)
        self.found[f"{what}, {unit}"] = took_s * factor
        self.found[f"{what}, {unit}, cpu"] = processor_s * factor
        text = f"  {self.files} files: {what}, {took_s:.1f} s, cpu {processor_s:.2f} s"
        print(text, file=sys.stderr, flush=True)


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--files", default="10000,100000", help="default: %(default)s")
    parser.add_argument("--work", type=Path, help="where the cluster keeps its data")
    parser.add_argument("--json", type=Path, metavar="FILE")
    parser.add_argument("--keep", action="store_true", help="leave the cluster's data at the end")
    chosen = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # and take all down
    root = Path(tempfile.mkdtemp(prefix="dfs-namespace-", dir=chosen.work)).resolve() / "root"
    try:
        local(root, "up")
        local(root, "down")
        for path in root.glob("master-*.toml"):
            path.write_text(f"{path.read_text()}\n[limits]\nsnapshot_interval_s = 0\n")
        local(root, "up")
        steps = list(measure(root, [int(files) for files in chosen.files.split(",")]))
    finally:
        local(root, "down", "--force")
        if chosen.keep:
            print(f"the cluster is kept in {root}", file=sys.stderr)
        else:
            shutil.rmtree(root.parent)
    print(table(steps))
    if chosen.json:
        chosen.json.write_text(json.dumps({one.files: one.found for one in steps}, indent=2) + "\n")


def measure(root: Path, steps: list[int]) -> Iterator[Figures]:
    idle = idle_shares({"": serving(root)})[""]  # while empty: idle work that grows is to count
    for before, files in zip([0, *steps], steps, strict=False):
        figures = Figures(root, files, idle)
        trio.run(fill, figures, before)
        trio.run(look, figures)
        figures.found["state of a master, MiB"] = size_mib(root / "master-1")
        figures.found["memory of the leader, MiB"] = resident_mib(leader_pid(root))
        dump_and_check(figures)
        snapshot_and_pack(figures, before)
        figures.found["memory of the leader after all that, MiB"] = resident_mib(leader_pid(root))
        print(table([figures]), file=sys.stderr, flush=True)
        add_master(figures, 4 + steps.index(files))
        restart(figures)
        trio.run(fail_over, figures)
        local(root, "up")
        print(table([figures]), file=sys.stderr, flush=True)
        yield figures


def serving(root: Path) -> Serving:
    return {process: role for process, role in of_cluster(root).items() if role == "masters"}


def connected(root: Path, *, sync: bool = True) -> AbstractAsyncContextManager[Client]:
    """A client that knows nothing yet."""
    settings = config.load(config.Client, str(root / "client.toml"))
    return open_client(RealEnv("bench"), settings, "bench", sync=sync)


async def fill(figures: Figures, before: int) -> None:
    """Make the files that there are to be more."""
    async with connected(figures.root, sync=False) as client:
        with figures.measured("create", figures.files - before):
            numbers = iter(range(before // A_DIRECTORY, figures.files // A_DIRECTORY))
            async with trio.open_nursery() as nursery:
                for _ in range(TASKS):
                    nursery.start_soon(fill_directories, client, numbers)
            await client.commit()


async def fill_directories(client: Client, numbers: Iterator[int]) -> None:
    for number in numbers:
        made = await client.perform(
            MakeDirectory(client.root_inode, directory_name(number), 0o755, ROOT)
        )
        for file in range(A_DIRECTORY):
            await client.perform(MakeNode(made.inode, b"file-%d" % file, REGULAR, 0, ROOT))
        data = await client.open_file(
            (await client.lookup(made.inode, b"file-0")).inode, ROOT, write=True
        )
        await data.write(0, os.urandom(CHUNK_BYTES // 2).hex().encode())
        await data.close()


def directory_name(number: int) -> bytes:
    return b"directory-%06d" % number


async def look(figures: Figures) -> None:
    """Ask for names here and there, then for whole directories: each time by a new client."""
    directories = figures.files // A_DIRECTORY
    chance = random.Random(figures.files)
    load_page_cache(figures.root)
    async with connected(figures.root) as client:
        known = [await found(client, number) for number in range(directories)]
        with figures.measured("look up", LOOKUPS):
            for file in chance.sample(range(figures.files), LOOKUPS):
                directory, number = divmod(file, A_DIRECTORY)
                await client.lookup(known[directory], b"file-%d" % number)
    async with connected(figures.root) as client:
        listed = chance.sample(range(directories), min(directories, LISTED))
        with figures.measured("list", len(listed) * A_DIRECTORY):
            for number in listed:
                directory = await found(client, number)
                page = await client.read_directory(directory, 0, PAGE)
                while not page.complete:
                    page = await client.read_directory(directory, page.entries[-1].cookie, PAGE)


def load_page_cache(root: Path) -> None:
    """Read the leader's state, so that every step begins alike."""
    leader = next(one["id"] for one in masters(root) if one["leader"])
    for path in (root / f"master-{leader}").rglob("*.mdb"):
        with path.open("rb") as file:
            while file.read(1 << 20):
                pass


async def found(client: Client, number: int) -> int:
    return (await client.lookup(client.root_inode, directory_name(number))).inode


def dump_and_check(figures: Figures) -> None:
    with figures.measured("dump", figures.files):
        figures.dfs("meta", "dump", dump := figures.root / "dump")
    figures.found["a dump, MiB"] = dump.stat().st_size / (1 << 20)
    for path in (dump, *figures.root.glob("master-*/*/*.dump")):
        path.unlink()
    with figures.measured("fsck", figures.files):
        figures.dfs("fsck")


def snapshot_and_pack(figures: Figures, before: int) -> None:
    with figures.measured("take a snapshot"):
        figures.dfs("snapshot", "create", "one")
    trio.run(change, figures)
    figures.dfs("snapshot", "create", "two")
    with figures.measured("compare two snapshots", figures.files):
        figures.dfs("snapshot", "diff", "one", "two")
    with figures.measured("remove two snapshots"):
        figures.dfs("snapshot", "remove", "one", "two")
    with figures.measured("pack a chunk", (figures.files - before) // A_DIRECTORY):
        figures.dfs("class", "apply", "/")


async def change(figures: Figures) -> None:
    async with connected(figures.root) as client:
        for number in range(CHANGED):
            directory = await found(client, number * figures.files // A_DIRECTORY // CHANGED)
            file = await client.lookup(directory, b"file-%d" % number)
            await client.perform(SetAttributes(file.inode, ROOT, mtime_now=True))


def add_master(figures: Figures, id: int) -> None:
    """Until an empty master has the state and votes. It is then removed again."""
    root, path = figures.root, figures.root / "new.toml"
    with socket.create_server(("127.0.0.1", 0)) as free:
        address = f"127.0.0.1:{free.getsockname()[1]}"
    values = tomllib.loads((root / "master-1.toml").read_text())
    values |= {"id": id, "listen": address, "data_dir": str(root / "new"), "metrics_listen": ""}
    values["masters"][str(id)] = address
    path.write_text(tomli_w.dumps(values))
    (root / "new").mkdir()
    with subprocess.Popen(
        [*DFS, "master", "run", f"--config={path}"], stderr=subprocess.DEVNULL
    ) as new:
        try:
            with figures.measured("a new master catches up", figures.files):
                figures.dfs("master", "add", id, address)
            own_us = processor_s(new.pid) * 1e6 / figures.files
            figures.found["a new master catches up, µs for one, cpu"] += own_us
            figures.found["memory of the new master, MiB"] = resident_mib(new.pid)
            figures.dfs("master", "remove", id)
        finally:
            new.terminate()
    shutil.rmtree(root / "new")


def restart(figures: Figures) -> None:
    """Of a master that was killed, until the cluster is complete again."""
    killed = next(one for one in masters(figures.root) if not one["leader"])
    os.kill(killed["pid"], signal.SIGKILL)
    began = time.monotonic()
    local(figures.root, "up")
    took_s = time.monotonic() - began
    started = next(one for one in masters(figures.root) if one["id"] == killed["id"])
    figures.note("restart of a master", took_s, processor_s(started["pid"]))
    figures.found["memory of the restarted master, MiB"] = resident_mib(started["pid"])


async def fail_over(figures: Figures) -> None:
    """From the death of the leader to the next change that is durable."""
    async with connected(figures.root) as client:
        await client.lookup(client.root_inode, directory_name(0))
        leader = leader_pid(figures.root)
        began = time.monotonic()
        os.kill(leader, signal.SIGKILL)
        name = b"after the failover at %d" % figures.files
        await client.perform(MakeDirectory(client.root_inode, name, 0o755, ROOT))
        await client.commit()
        figures.found["failover, s"] = time.monotonic() - began


def masters(root: Path) -> list[dict[str, Any]]:
    processes = json.loads(local(root, "status", "--json"))["processes"]
    return [one for one in processes if one["role"] == "master"]


def size_mib(directory: Path) -> float:
    """Of the blocks that its files have."""
    return sum(path.lstat().st_blocks for path in directory.rglob("*")) * 512 / (1 << 20)


def table(steps: list[Figures]) -> str:
    rows = [["", *(f"{one.files:,} files" for one in steps)], ["---", *("---:" for _ in steps)]]
    for what in steps[0].found:
        rows.append([what, *(shown(one.found[what]) for one in steps)])
    return markdown(rows)


if __name__ == "__main__":
    main()
