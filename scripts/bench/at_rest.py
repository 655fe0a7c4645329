#!/usr/bin/env python3
"""What packs cost and save on a real cluster, beside borg in the same run.

    at_rest.py [--code 4+2] [--memory MIB] [--work DIR] [DIRECTORY ...]

Each directory is a data set. Its files above 16 KiB go into a borg repository (`zstd,3`), and into
a new cluster with as many chunkservers as the code needs. There they are read, packed, compacted,
and read again: as they are, and with m servers killed. A second copy is packed last, all of whose
segments are known. Reads go over the network, one file after the other, by a new client.

With --memory, so many MiB of made-up data are packed, and then ten times as many.
Exit code 1 if a figure misses its target.
"""

import argparse
import dataclasses
import json
import logging
import math
import os
import shutil
import signal
import statistics
import subprocess
import sys
import tempfile
import time
from collections.abc import AsyncIterator, Iterator, Sequence
from contextlib import asynccontextmanager, contextmanager
from pathlib import Path
from random import Random

import lmdb
import processes
import trio
from directory import local
from msgspec.structs import replace
from table import markdown

from dfs import config
from dfs.client import Client, classes, open_client
from dfs.layout import CHUNK_BYTES, CONTENTS_MAX_BYTES
from dfs.messages.common import ROOT
from dfs.messages.operations import Create
from dfs.rules.chunk import segments
from dfs.runtime.real import RealEnv

MIB = 1 << 20
READ_BYTES, READ_RUNS = 256 * MIB, 3  # of the largest files
FEW_CHUNKS = 16  # the masters' tables grow by pages, so fewer say nothing
# The lines of the table: how they are shown, and their least and greatest values.
LINES = {
    "plain, MB": ("{:.0f}", None, None),
    "borg, MB": ("{:.1f}", None, None),
    "on the disks, MB": ("{:.1f}", None, None),
    "… against borg times the code's factor": ("{:.2f}", None, 1.15),
    "processor time for a new MiB, ms": ("{:.1f}", None, 35),
    "… for a known MiB, ms": ("{:.1f}", None, 10),
    "… of borg for a MiB of the set, ms": ("{:.1f}", None, None),
    "… of dfs for a MiB of the set, ms": ("{:.1f}", None, None),
    "hot reads, MiB/s": ("{:.0f}", None, None),
    "packed reads against hot ones": ("{:.2f}", 1 / 3, None),
    "degraded reads against packed ones": ("{:.2f}", 0.5, None),
    "masters' bytes more for a packed chunk": ("{:.0f}", None, 1536),
}


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("sets", nargs="*", type=Path, metavar="DIRECTORY")
    parser.add_argument("--code", default="4+2", choices=("2+2", "4+2", "3+3", "4+3", "6+3"))
    parser.add_argument("--memory", type=int, default=0, metavar="MIB")
    parser.add_argument("--work", type=Path, help="where the cluster keeps its data")
    chosen = parser.parse_args()
    if not (chosen.sets or chosen.memory):
        parser.error("give a directory, or --memory")
    if chosen.sets and not shutil.which("borg"):
        parser.error("borg is missing: apt-get install borgbackup")
    if empty := [str(one) for one in chosen.sets if not files_of(one)]:
        parser.error(f"{empty[0]} has no file above 16 KiB")
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # and take all down
    logging.disable(logging.WARNING)  # of the client, about the servers that are killed
    k, m = map(int, chosen.code.split("+"))
    found = {}
    for one in chosen.sets:
        print(f"measuring {one} …", file=sys.stderr, flush=True)
        with cluster(chosen.work, k + m) as root:
            found[one.resolve().name] = trio.run(measure, root, files_of(one), k, m)
    has_missed = bool(found) and report(found)
    if chosen.memory:
        with cluster(chosen.work, k + m) as root:
            has_missed |= trio.run(measure_memory, root, chosen.memory, k, m)
    sys.exit(has_missed)


def report(found: dict[str, Sequence[float]]) -> bool:
    """Print the table. Returns whether a target is missed."""
    rows, has_missed = [["", *found, "target"], ["---", *["---:"] * (len(found) + 1)]], False
    for at, (line, (form, least, most)) in enumerate(LINES.items()):
        values = [figures[at] for figures in found.values()]
        missed = [value < (least or value) or value > (most or value) for value in values]
        cells = [form.format(value) + " !" * bad for value, bad in zip(values, missed, strict=True)]
        cells = [cell.replace("nan", "–") for cell in cells]
        target = f"≥ {least:.2f}" if least else f"≤ {most}" if most else ""
        rows.append([line, *cells, target])
        has_missed |= any(missed)
    print(markdown(rows), flush=True)
    return has_missed


def files_of(directory: Path) -> list[Path]:
    found = (path for path in sorted(directory.rglob("*")) if not path.is_symlink())
    return [p for p in found if p.is_file() and p.stat().st_size > CONTENTS_MAX_BYTES]


# -- the cluster


@contextmanager
def cluster(work: Path | None, servers: int) -> Iterator[Path]:
    """One master, which has old replicas deleted at once. There is no repair and no scrub."""
    with tempfile.TemporaryDirectory(prefix="dfs-at-rest-", dir=work) as directory:
        root = Path(directory).resolve() / "root"
        try:
            local(root, "up", "--masters", "1", "--chunkservers", str(servers))
            local(root, "down")
            with (root / "master-1.toml").open("a") as file:
                file.write("\n[limits]\ndeletion_grace_s = 0\nrepair_grace_s = 3600\n")
            for path in root.glob("chunkserver-*.toml"):
                with path.open("a") as file:
                    file.write("\n[limits]\nscrub_bytes_per_s = 0\nrest_after_s = 1\n")
            local(root, "up")
            yield root
        finally:
            local(root, "down", "--force", "--purge", "--yes")


@asynccontextmanager
async def connected(root: Path) -> AsyncIterator[Client]:
    """A new client that does not read the files of replicas, as if it were on another machine."""
    settings = config.load(config.Client, str(root / "client.toml"))
    limits = dataclasses.replace(settings.limits, local_replicas=0)
    remote = dataclasses.replace(settings, limits=limits)
    async with open_client(RealEnv("bench"), remote, "bench") as client:
        yield client


async def choose_code(client: Client, k: int, m: int) -> None:
    standard = (await classes.listed(client)).classes[0]
    await classes.define(client, replace(standard, k=k, m=m), ROOT, creates=False)


async def put(client: Client, name: str, parts: Iterator[bytes]) -> int:
    file = await client.create_file(Create(client.root_inode, name.encode(), 0o644, True, ROOT))
    offset = 0
    for part in parts:
        await file.write(offset, part)
        offset += len(part)
    await file.close()
    return file.inode


def parts_of(path: Path, size_bytes: int = MIB) -> Iterator[bytes]:
    with path.open("rb") as file:
        while part := file.read(size_bytes):
            yield part


async def pack(client: Client, root: Path) -> float:
    """Pack and compact all, and wait for the old replicas to go. Returns the processor time."""
    await classes.freeze(client)
    await trio.sleep(3)  # so that the servers are done with what was written
    serving = processes.of_cluster(root)
    before = processes.read(serving)
    await classes.apply(client, None)
    await classes.compact(client, [0])
    used_s = sum(processes.used(serving, before).values())
    while any(path.name.startswith("0") for path in replicas(root)):  # noqa: ASYNC110
        await trio.sleep(0.5)
    return used_s


def replicas(root: Path) -> list[Path]:
    return list(root.glob("**/replicas/*/*"))


def disk_bytes(paths: Sequence[Path]) -> int:
    return sum(path.stat().st_blocks * 512 for path in paths)


def masters_bytes(root: Path) -> int:
    """The pages of the tables that packing changes. A master writes all of them when it stops."""
    local(root, "down")
    [path] = root.glob("**/master-1/*.mdb")
    with lmdb.open(str(path), subdir=False, readonly=True, max_dbs=2) as state:
        tables = [state.open_db(name, create=False) for name in (b"chunks", b"settings")]
        with state.begin() as reading:
            found = [reading.stat(table) for table in tables]
    local(root, "up")
    kinds = "branch_pages", "leaf_pages", "overflow_pages"
    return sum(one["psize"] * one[kind] for one in found for kind in kinds)


# -- a data set


async def measure(root: Path, paths: list[Path], k: int, m: int) -> Sequence[float]:
    sizes = [path.stat().st_size for path in paths]
    plain, chunks = sum(sizes), sum(-(-size // CHUNK_BYTES) for size in sizes)
    new = distinct_bytes(paths)
    borg_bytes, borg_s = borg(root.parent / "borg", paths)
    async with connected(root) as client:
        await choose_code(client, k, m)
        inodes = [await put(client, f"a{n}", parts_of(path)) for n, path in enumerate(paths)]
    largest, before = (
        sorted(zip(sizes, inodes, paths, strict=True), reverse=True),
        masters_bytes(root),
    )
    hot = await read_speed(root, largest)
    async with connected(root) as client:
        first_s = await pack(client, root)
    stored, more = disk_bytes(replicas(root)), masters_bytes(root) - before
    packed = await read_speed(root, largest)
    async with connected(root) as client:
        for n, path in enumerate(paths):
            await put(client, f"b{n}", parts_of(path))
        known_ms = await pack(client, root) * 1000 / (plain / MIB)
    kill(root, m)
    degraded = await read_speed(root, largest)
    new_ms = (first_s * 1000 - known_ms * (plain - new) / MIB) / (new / MIB)
    each = more / chunks if chunks >= FEW_CHUNKS else math.nan
    space = plain / 1e6, borg_bytes / 1e6, stored / 1e6, stored / (borg_bytes * (k + m) / k)
    times = new_ms, known_ms, borg_s * 1000 / (plain / MIB), first_s * 1000 / (plain / MIB)
    return (*space, *times, hot, packed / hot, degraded / packed, each)


def distinct_bytes(paths: Sequence[Path]) -> int:
    """The bytes of all different segments."""
    chunks = (part for path in paths for part in parts_of(path, CHUNK_BYTES))
    lengths = {mark: len(data) for chunk in chunks for mark, data in segments.cut(chunk)}
    return sum(lengths.values())


def borg(directory: Path, paths: Sequence[Path]) -> tuple[int, float]:
    """Return the bytes of a repository with these files, and the processor time for it."""
    environment = {**os.environ, "BORG_BASE_DIR": str(directory)}
    repository, names = directory / "repository", b"\n".join(map(os.fsencode, paths))
    directory.mkdir()
    init = ["borg", "init", "--encryption=none", str(repository)]
    subprocess.run(init, env=environment, check=True, capture_output=True)
    create = ["borg", "create", "--compression=zstd,3", "--paths-from-stdin", f"{repository}::set"]
    before = os.times()
    subprocess.run(create, input=names, env=environment, check=True)
    return disk_bytes(list(repository.rglob("*"))), sum(os.times()[2:4]) - sum(before[2:4])


async def read_speed(root: Path, largest: Sequence[tuple[int, int, Path]]) -> float:
    """Return the median MiB/s of some runs. One more run before them compares the bytes."""
    speeds = []
    for run in range(READ_RUNS + 1):
        async with connected(root) as client:
            began, total = time.perf_counter(), 0
            for size, inode, path in largest:
                file = await client.open_file(inode, ROOT, write=False)
                expected = parts_of(path)
                for offset in range(0, min(size, READ_BYTES - total), MIB):
                    data = await file.read(offset, MIB)
                    if not run and bytes(data) != next(expected):
                        sys.exit(f"{path} reads back wrong at {offset}")
                    total += len(data)
                await file.close()
                if total >= READ_BYTES:
                    break
            speeds.append(total / MIB / (time.perf_counter() - began))
    return statistics.median(speeds[1:])


def kill(root: Path, count: int) -> None:
    for number in range(1, count + 1):
        pid = json.loads((root / "run" / f"chunkserver-{number}.json").read_text())["pid"]
        os.kill(pid, signal.SIGKILL)


# -- memory


async def measure_memory(root: Path, mebibytes: int, k: int, m: int) -> bool:
    """Print the peak of the chunkservers. Returns whether it has grown by more than a quarter."""
    servers = [pid for pid, role in processes.of_cluster(root).items() if role == "chunkservers"]
    random, peaks = Random(1), []
    async with connected(root) as client:
        await choose_code(client, k, m)
        for size in (mebibytes, 10 * mebibytes):
            await put(client, f"f{size}", (random.randbytes(MIB) for _ in range(size)))
            await pack(client, root)
            peaks.append(max(map(peak_bytes, servers)))
            print(f"peak memory of a chunkserver for {size} MiB: {peaks[-1] / MIB:.0f} MiB")
    return peaks[1] > 1.25 * peaks[0]


def peak_bytes(process: int) -> int:
    status = Path(f"/proc/{process}/status").read_text()
    return int(status.partition("VmHWM:")[2].split()[0]) << 10


if __name__ == "__main__":
    main()
