#!/usr/bin/env python3
"""What a mount keeps in memory: while programs are busy, and after a minute of rest.

    memory.py [--files 300000] [--small 20000] [--gib 2]

Starts a local cluster. Another client makes the files, so that the mount meets them for the first
time. Prints the mount's anonymous memory in MiB for each kind of work: the most that was seen
meanwhile, and what is left after a minute without any. A mount may use what `cache_bytes`,
`dirty_bytes` and `buffer_pool_bytes` allow, and 150 MiB beside.
"""

from __future__ import annotations

import argparse
import json
import os
import tempfile
import threading
import time
from collections.abc import Callable
from pathlib import Path

import trio
from directory import REGULAR, local, resident_mib

from dfs import config
from dfs.client import Client, open_client
from dfs.layout import CONTENTS_MAX_BYTES
from dfs.messages.common import ROOT, Attributes
from dfs.messages.operations import MakeDirectory, MakeNode
from dfs.runtime.real import RealEnv

PER_DIRECTORY = 1000
REST_S = 60.0
LOOK_S = 0.2
MIB = 1 << 20


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--files", type=int, default=300_000)
    parser.add_argument("--small", type=int, default=20_000)
    parser.add_argument("--gib", type=int, default=2)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="dfs-memory-") as name:
        root, mount = Path(name) / "root", Path(name) / "mnt"
        try:
            local(root, "up", "--mount", str(mount))
            trio.run(fill, root, options.files)
            work = {
                f"list and stat {options.files} files": lambda: look_at_all(mount),
                f"write, read, remove {options.small} files": lambda: churn(mount, options.small),
                f"write and read {options.gib} GiB": lambda: stream(mount / "large", options.gib),
            }
            measure(mount_pid(root), work)
        finally:
            local(root, "down", "--force", "--purge", "--yes")


def mount_pid(root: Path) -> int:
    status = json.loads(local(root, "status", "--json"))
    return int(next(p["pid"] for p in status["processes"] if p["role"] == "mount"))


def measure(pid: int, work: dict[str, Callable[[], None]]) -> None:
    print("| work | most, MiB | after a minute, MiB |\n|---|---:|---:|")
    print(f"| none yet | | {resident_mib(pid):.0f} |", flush=True)
    for name, do in work.items():
        worker = threading.Thread(target=do)
        worker.start()
        most = 0.0
        while worker.is_alive():
            most = max(most, resident_mib(pid))
            worker.join(LOOK_S)
        time.sleep(REST_S)
        print(f"| {name} | {most:.0f} | {resident_mib(pid):.0f} |", flush=True)


async def fill(root: Path, files: int) -> None:
    settings = config.load(config.Client, str(root / "client.toml"))
    async with open_client(RealEnv("bench"), settings, "bench") as client:
        client.shared.sync = False
        async with trio.open_nursery() as nursery:
            for directory in range(-(-files // PER_DIRECTORY)):
                count = min(PER_DIRECTORY, files - directory * PER_DIRECTORY)
                nursery.start_soon(fill_directory, client, b"%d" % directory, count)


async def fill_directory(client: Client, name: bytes, count: int) -> None:
    made = await client.perform(MakeDirectory(client.root_inode, name, 0o755, ROOT))
    assert isinstance(made, Attributes)
    for number in range(count):
        await client.perform(MakeNode(made.inode, b"file-%d" % number, REGULAR, 0, ROOT))


def look_at_all(mount: Path) -> None:
    for directory in os.scandir(mount):
        for entry in os.scandir(directory):
            os.stat(entry.path)


def stream(path: Path, gib: int) -> None:
    block = os.urandom(MIB)
    with path.open("wb") as file:
        for _ in range(gib << 10):
            file.write(block)
    with path.open("rb") as file:
        while file.read(MIB):
            pass


def churn(mount: Path, count: int) -> None:
    """The files are the largest that the masters store themselves."""
    place = mount / "churn"
    place.mkdir()
    paths = [place / f"{number}" for number in range(count)]
    for path in paths:
        path.write_bytes(os.urandom(CONTENTS_MAX_BYTES))
    for path in paths:
        path.read_bytes()
    for path in paths:
        path.unlink()


if __name__ == "__main__":
    main()
