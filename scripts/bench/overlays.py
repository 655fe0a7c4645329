#!/usr/bin/env python3
"""What a write of 4 KiB after each snapshot costs on a real cluster: disk space and time.

    overlays.py [--snapshots 100] [--work DIR]

The file is one full chunk. The writes go to random places, then to its end, and each is synced.
Then the random ones go to a chunk that is packed. All snapshots are kept, so the growth of the
replicas' files is what was written to all three disks. Exit code 1 if that is above 2 MiB on
average.
"""

import argparse
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Sequence
from pathlib import Path
from random import Random

import trio
from directory import local
from namespace import connected

from dfs.client import Client, classes, snapshots
from dfs.layout import CHUNK_BYTES
from dfs.messages.common import ROOT
from dfs.messages.operations import Create

MIB, WRITE_BYTES = 1 << 20, 4096
BUDGET_BYTES = 2 * MIB


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--snapshots", type=int, default=100, help="default: %(default)s")
    parser.add_argument("--work", type=Path, help="where the cluster keeps its data")
    chosen = parser.parse_args()
    if not 0 < chosen.snapshots <= 400:
        parser.error("give from 1 to 400 snapshots")
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # and take all down
    with tempfile.TemporaryDirectory(prefix="dfs-overlays-", dir=chosen.work) as work:
        root = Path(work).resolve() / "root"
        try:
            local(root, "up")
            worst_bytes = trio.run(measure, root, chosen.snapshots)
        finally:
            local(root, "down", "--force", "--purge", "--yes")
    sys.exit(worst_bytes > BUDGET_BYTES)


async def measure(root: Path, count: int) -> float:
    places = Random(1).choices(range(0, CHUNK_BYTES, WRITE_BYTES), k=count)
    ends = range(CHUNK_BYTES - count * WRITE_BYTES, CHUNK_BYTES, WRITE_BYTES)
    async with connected(root, sync=False) as client:
        return max(
            await series(root, client, "overwrite", CHUNK_BYTES, places),
            await series(root, client, "append", ends[0], ends),
            await series(root, client, "packed", CHUNK_BYTES, places),
        )


async def series(
    root: Path, client: Client, name: str, size_bytes: int, places: Sequence[int]
) -> float:
    """Print the figures of one file. Returns the bytes on disks for each write."""
    random, times_s = Random(2), []
    file = await client.create_file(Create(client.root_inode, name.encode(), 0o644, True, ROOT))
    await file.write(0, random.randbytes(size_bytes))
    await file.sync()
    if name == "packed":
        await classes.freeze(client)
        await classes.apply(client, [file.inode])
    before = stored_bytes(root)
    for number, place in enumerate(places):
        await snapshots.create(client, f"{name}-{number}".encode())
        begun_s = time.perf_counter()
        await file.write(place, random.randbytes(WRITE_BYTES))
        await file.sync()
        times_s.append(time.perf_counter() - begun_s)
    await file.close()
    each_bytes = sum(size for path, size in stored_bytes(root).items() if path not in before)
    each_bytes /= len(places)
    median_ms = statistics.median(times_s) * 1e3
    print(f"{name:10}{each_bytes / MIB:8.2f} MiB on disks{median_ms:8.0f} ms", flush=True)
    return each_bytes


def stored_bytes(root: Path) -> dict[Path, int]:
    return {path: path.stat().st_blocks * 512 for path in root.glob("**/replicas/*/*")}


if __name__ == "__main__":
    main()
