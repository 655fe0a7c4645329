#!/usr/bin/env python3
"""What a mount keeps in memory: while programs are busy, and after a minute of rest.

    memory.py [--files 300000] [--small 20000] [--gib 2]

Starts a local cluster, and a mount that reads through the servers as it would on another host.
Other clients make the files, so that the mount meets them for the first time. Prints the mount's
anonymous memory in MiB for each kind of work: the most that was seen meanwhile, and what is left
after a minute without any. A mount may use what `cache_bytes`, `dirty_bytes` and
`buffer_pool_bytes` allow, and 150 MiB beside.
"""

import argparse
import os
import sys
import tempfile
import threading
import time
from collections.abc import Callable, Iterator
from concurrent.futures import ThreadPoolExecutor
from contextlib import contextmanager
from pathlib import Path

import trio
from directory import REGULAR, local, resident_mib
from processes import serving
from workloads.aged import read_shuffled, read_streams, write_parts
from workloads.place import Sizes, run
from workloads.samples import write_libraries, write_pictures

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
AS_ON_ANOTHER_HOST = "limits.local_replicas = 0", "rpc.encrypt_loopback = true"


def main() -> None:
    parser = argparse.ArgumentParser(description=__doc__.splitlines()[0])
    parser.add_argument("--files", type=int, default=300_000)
    parser.add_argument("--small", type=int, default=20_000)
    parser.add_argument("--gib", type=int, default=2)
    options = parser.parse_args()
    with tempfile.TemporaryDirectory(prefix="dfs-memory-") as name:
        root, near, mount = Path(name, "root"), Path(name, "near"), Path(name, "mnt")
        try:
            local(root, "up", "--mount", str(near))
            trio.run(fill, root, options.files)
            write_packed(root, near / "packed")
            work = {
                f"list and stat {options.files} files": lambda: look_at_all(mount),
                "read packed streams and photos together": lambda: read_packed(mount / "packed"),
                f"write, read, remove {options.small} files": lambda: churn(mount, options.small),
                f"write and read {options.gib} GiB": lambda: stream(mount / "large", options.gib),
            }
            with mounted_remotely(root, mount) as pid:
                measure(pid, work)
        finally:
            local(root, "down", "--force", "--purge", "--yes")


def dfs(settings: Path, *words: str | Path) -> None:
    run(sys.executable, "-m", "dfs.cli.main", f"--config={settings}", *words)


@contextmanager
def mounted_remotely(root: Path, mount: Path) -> Iterator[int]:
    """Yields the mount's process."""
    usual = (root / "client.toml").read_text().splitlines()
    kept = [line for line in usual if not line.startswith("metrics_listen")]
    settings = mount.with_suffix(".toml")
    settings.write_text("\n".join([*AS_ON_ANOTHER_HOST, *kept]))
    mount.mkdir()
    dfs(settings, "mount", mount)
    try:
        pid = serving(mount)
        assert pid is not None
        yield pid
    finally:
        dfs(settings, "umount", mount)


def write_packed(root: Path, folder: Path) -> None:
    folder.mkdir()
    write_libraries(folder / "large", Sizes())
    write_parts(folder / "large", folder / "parts")
    write_pictures(folder / "pictures", Sizes())
    dfs(root / "client.toml", "class", "apply", f"/{folder.name}")


def read_packed(folder: Path) -> None:
    """Lanes and prefetched files share the read cache."""
    with ThreadPoolExecutor(1) as pool:
        photos = pool.submit(read_shuffled, folder / "pictures")
        read_streams(folder / "parts", Sizes().aged_mib)
        photos.result()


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
