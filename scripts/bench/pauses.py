#!/usr/bin/env python3
"""How long a snapshot takes on a real cluster, and how long it holds up writers.

    pauses.py [--files 1000000] [--work DIR]

The cluster is filled as by `namespace.py`. One client then takes snapshots: first of the idle
cluster, then while a second client makes small files, then while it overwrites blocks of a full
chunk. Each line has the median and the worst of five snapshots.
"""

import argparse
import signal
import statistics
import sys
import tempfile
import time
from collections.abc import Awaitable, Callable
from itertools import count
from pathlib import Path

import trio
from directory import local
from namespace import Figures, connected, fill

from dfs.client import Client, snapshots
from dfs.messages.common import ROOT
from dfs.messages.operations import Create

TIMES = 5
BETWEEN_S = 2.0  # before and after each snapshot
STEP_EVERY_S = 0.005
BLOCK = bytes(range(256)) * 16
CHUNK_BLOCKS = 16_384

Step = Callable[[int], Awaitable[None]]


def main() -> None:
    parser = argparse.ArgumentParser(
        description=__doc__, formatter_class=argparse.RawDescriptionHelpFormatter
    )
    parser.add_argument("--files", type=int, default=100_000, help="default: %(default)s")
    parser.add_argument("--work", type=Path, help="where the cluster keeps its data")
    chosen = parser.parse_args()
    signal.signal(signal.SIGTERM, lambda number, _: sys.exit(128 + number))  # and take all down
    with tempfile.TemporaryDirectory(prefix="dfs-pauses-", dir=chosen.work) as work:
        root = Path(work).resolve() / "root"
        try:
            local(root, "up")
            trio.run(fill, Figures(root, chosen.files, {"masters": 0.0}), 0)
            trio.run(measure, root)
        finally:
            local(root, "down", "--force", "--purge", "--yes")


async def measure(root: Path) -> None:
    async with connected(root) as operator:
        await trio.sleep(BETWEEN_S)
        show("idle: the snapshot returns", [await timed(operator) for _ in range(TIMES)])
        async with connected(root, sync=False) as writer:
            await beside("small files", operator, making_files(writer))
            await beside("a full chunk", operator, await overwriting(writer))


def making_files(client: Client) -> Step:
    async def step(number: int) -> None:
        file = await client.create_file(
            Create(client.root_inode, b"%d" % number, 0o644, True, ROOT)
        )
        await file.write(0, BLOCK)
        await file.close()

    return step


async def overwriting(client: Client) -> Step:
    file = await client.create_file(Create(client.root_inode, b"chunk", 0o644, True, ROOT))
    await file.write(0, BLOCK * CHUNK_BLOCKS)
    await file.sync()

    async def step(number: int) -> None:
        await file.write(number * 7919 % CHUNK_BLOCKS * len(BLOCK), BLOCK)
        await file.sync()

    return step


async def beside(what: str, operator: Client, step: Step) -> None:
    """Take snapshots while a writer takes steps."""
    steps_s: list[float] = []
    returns_s, longest_s = [], []

    async def write() -> None:
        for number in count():
            began = time.monotonic()
            with trio.CancelScope(shield=True):
                await step(number)
            steps_s.append(time.monotonic() - began)
            await trio.sleep(STEP_EVERY_S)

    async with trio.open_nursery() as nursery:
        nursery.start_soon(write)
        for _ in range(TIMES):
            await trio.sleep(BETWEEN_S)
            steps_s.clear()
            returns_s.append(await timed(operator))
            await trio.sleep(BETWEEN_S)
            longest_s.append(max(steps_s))
        nursery.cancel_scope.cancel()
    show(f"{what}: the snapshot returns", returns_s)
    show(f"{what}: the writer's longest step", longest_s)


async def timed(operator: Client) -> float:
    began = time.monotonic()
    await snapshots.create(operator, b"%d" % time.monotonic_ns())
    return time.monotonic() - began


def show(what: str, times_s: list[float]) -> None:
    print(f"{what}: {statistics.median(times_s):.3f} s, at worst {max(times_s):.3f} s", flush=True)


if __name__ == "__main__":
    main()
